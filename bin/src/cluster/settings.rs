//! This module presents the server's settings as the control plane sees them: passwords, TLS, timeouts, classes,
//! users, and the hash seed of a new cluster.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use ringlane_cluster_control::capacity::gauge::Goal;
use ringlane_cluster_control::{
    CommonSettings, FailureTimeout, Layout, LeaderOptions, LiveOptions, ScalingOptions, TlsPolicy,
    Topology, USERS_BYTES_MAX, UsersChange, Zone,
};
use ringlane_settings::{
    Catalog, LiveSettings, OriginKind, OriginSettings, Secret, Settings, Sources,
};
use ringlane_store::Class;
use ringlane_tls::node::Credentials;
use sha2::{Digest, Sha256};

use super::unapplied::Unapplied;
use crate::machine;

/// The settings that should be the same on all nodes, besides the origins.
const COMMON_SETTINGS: [&[u8]; 5] = [
    b"maxmemory-policy",
    b"cold-size",
    b"evict-on-shutdown",
    b"relieve-slow-nodes",
    b"abandon-shards-after",
];

#[derive(Debug)]
pub struct NodeSettings {
    settings: Arc<Settings>,
    /// The passwords that were set last, kept if other machines can reach the node port, so that it always needs one.
    last: Option<Mutex<Vec<Secret>>>,
    unapplied: Arc<Unapplied>,
    encoded_catalog: Option<Arc<[u8]>>,
    users: Option<UsersChange>,
    /// See `LiveOptions::configured_protocols`.
    protocols: [u16; 2],
    /// The origins as nodes compare them.
    origins: String,
    cores: f64,
}

impl NodeSettings {
    /// # Errors
    /// The configured users do not fit into the Raft log.
    pub fn new(settings: Arc<Settings>) -> Result<Self, String> {
        let is_open = settings.start().bind.iter().any(|it| !it.address.is_loopback());
        let last = is_open.then(|| Mutex::new(passwords(&settings.live())));
        let classes = settings.live().classes.clone();
        let catalog =
            Catalog { classes: classes.clone(), regions: settings.configured_regions().clone() };
        let encoded_catalog = (catalog != Catalog::default()).then(|| catalog.encode().into());
        let too_large = || {
            format!(
                "the users of a cluster may take at most {USERS_BYTES_MAX} bytes: remove some users or rules"
            )
        };
        let users = settings
            .configured_users()
            .map(|users| UsersChange::of_all(0, users).ok_or_else(too_large));
        let cores = machine::usable_cores(Path::new("/"));
        let (users, origins) = (users.transpose()?, describe(&settings.start().origins));
        let protocols = [
            classes.all().iter().map(Class::protocol).fold(3, u16::max),
            settings.live().users.iter().map(|user| user.protocol()).fold(3, u16::max),
        ];
        let unapplied = Arc::new(Unapplied::new(&settings));
        Ok(Self { settings, last, unapplied, encoded_catalog, users, protocols, origins, cores })
    }

    /// Keeps `unapplied` true when the files among these sources of the settings change.
    pub fn watch_files(&self, sources: Sources) -> std::io::Result<()> {
        self.unapplied.watch(&self.settings, sources)
    }
}

impl LiveOptions for NodeSettings {
    fn passwords(&self) -> Vec<String> {
        let mut passwords = passwords(&self.settings.live());
        if let Some(last) = &self.last {
            let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
            if passwords.is_empty() {
                passwords.clone_from(&last);
            }
            last.clone_from(&passwords);
        }
        if passwords.is_empty() {
            return vec![String::new()];
        }
        passwords.iter().map(|password| password.reveal().to_owned()).collect()
    }

    fn tls(&self) -> TlsPolicy {
        let (live, credentials) =
            (self.settings.live(), self.settings.tls().map(Credentials::Node));
        TlsPolicy { declines: !live.node_tls, checks_certificates: live.tls_cluster, credentials }
    }

    fn failure_timeout(&self) -> FailureTimeout {
        FailureTimeout::from_ms(self.settings.live().failure_timeout_ms)
            .expect("the setting has the same range")
    }

    fn common_settings(&self) -> CommonSettings {
        let mut common = self.settings.get(&COMMON_SETTINGS);
        common.push(("the origins".to_owned(), self.origins.clone()));
        CommonSettings::new(common)
    }

    fn leader_options(&self) -> LeaderOptions {
        let live = self.settings.live();
        LeaderOptions {
            evicts_on_shutdown: live.evicts_on_shutdown,
            relieves_slow_nodes: live.relieves_slow_nodes,
            abandon_after_seconds: live.abandon_shards_after_seconds,
        }
    }

    fn zone(&self) -> Zone {
        Zone::new(&self.settings.live().availability_zone)
    }

    fn scaling(&self) -> Option<ScalingOptions> {
        let live = self.settings.live();
        let hit_ratio = f64::from(live.scale_hit_percent) / 100.0;
        let goal = Goal { hit_ratio, window_seconds: live.scale_window_seconds.into() };
        Some(ScalingOptions { goal, cores: self.cores })
    }

    fn configured_classes(&self) -> Option<Arc<[u8]>> {
        self.encoded_catalog.clone()
    }

    fn unapplied(&self, table: &Topology) -> Vec<String> {
        self.unapplied.find(table, &self.settings)
    }

    fn differing_regions(&self, cluster: &[u8]) -> Vec<String> {
        let (own, cluster) = (
            self.settings.configured_regions(),
            Catalog::decode(cluster).unwrap_or_default().regions,
        );
        let Some(recorded) = cluster.name() else { return Vec::new() };
        let links =
            own.links().iter().filter(|it| !cluster.links().contains(it)).map(|it| &*it.name);
        own.name()
            .filter(|name| *name != recorded)
            .into_iter()
            .chain(links)
            .map(str::to_owned)
            .collect()
    }

    fn configured_users(&self) -> Option<UsersChange> {
        self.users.clone()
    }

    fn configured_protocols(&self) -> [u16; 2] {
        self.protocols
    }

    fn user_with_node_password(&self) -> Option<String> {
        let (live, passwords) = (self.settings.live(), self.passwords());
        let mut restricted = live.users.iter().filter(|user| !user.is_unrestricted());
        let user =
            restricted.find(|user| passwords.iter().any(|it| user.has_password(it.as_bytes())))?;
        Some(user.name().escape_ascii().to_string())
    }

    fn adopt_layout(&self, layout: Layout) {
        self.settings.show_layout(layout.name());
    }
}

/// Lists the origins with their kinds and statements. Their addresses may rightly differ between nodes, and can hold passwords.
fn describe(origins: &[OriginSettings]) -> String {
    let describe = |origin: &OriginSettings| match &origin.kind {
        OriginKind::Http { .. } => format!("{} (HTTP)", origin.name),
        OriginKind::Postgres { load, store, delete, listen, .. } => {
            let digest = Sha256::digest(format!("{:?}", (load, store, delete, listen)));
            format!(
                "{} (PostgreSQL, SQL with checksum {:02x}{:02x})",
                origin.name, digest[0], digest[1]
            )
        }
    };
    let sorted: BTreeSet<String> = origins.iter().map(describe).collect();
    format!("[{}]", Vec::from_iter(sorted).join(", "))
}

fn passwords(live: &LiveSettings) -> Vec<Secret> {
    if live.cluster_passwords.is_empty() {
        return live.requirepass.iter().cloned().collect();
    }
    live.cluster_passwords.clone()
}

/// Returns the hash seed for a cluster that has not recorded one. It is derived from a password to keep it secret.
/// Nodes of protocol 2 derive it from `requirepass`, so that password is preferred while the node port accepts it.
pub fn derived_hash_seed(live: &LiveSettings) -> u64 {
    let passwords = passwords(live);
    let shared = passwords.iter().find(|password| live.requirepass.as_ref() == Some(password));
    let password = shared.or(passwords.first()).map_or("", Secret::reveal);
    let hash = Sha256::new().chain_update("ringlane hash seed ").chain_update(password).finalize();
    u64::from_le_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use ringlane_settings::Machine;
    use ringlane_store::Classes;

    use super::*;

    fn settings(arguments: &[(&str, &str)]) -> Arc<Settings> {
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1 << 30 };
        let all = arguments.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        let sources = Sources { arguments: all.collect(), ..Sources::default() };
        Arc::new(Settings::load(machine, &sources).unwrap())
    }

    #[test]
    fn the_classes_of_the_start_are_offered_after_the_cluster_has_replaced_them() {
        let classes = |lines: [&str; 3]| {
            let parsed =
                lines.map(|line| Class::parse(&line.split(' ').collect::<Vec<_>>()).unwrap());
            parsed.into_iter().fold(Classes::default(), |all, class| all.with(class).unwrap())
        };
        let own = classes(["a a:", "b b: ttl 1s", "c c:"]);
        let cluster = classes(["a a:", "b b: ttl 2s", "d d:"]);
        let settings = settings(&[]);
        let without = NodeSettings::new(Arc::clone(&settings)).unwrap();
        assert_eq!(without.configured_classes(), None);

        settings.update_classes(|_| Ok(own.clone())).unwrap();
        let node = NodeSettings::new(Arc::clone(&settings)).unwrap();
        settings.update_classes(|_| Ok(cluster.clone())).unwrap();
        assert_eq!(node.configured_classes(), Some(own.encode().into()));
    }

    #[test]
    fn all_versions_have_the_same_seed() {
        let seed = |arguments| derived_hash_seed(&settings(arguments).live());
        assert_eq!(seed(&[]), 0x3654_c924_f69a_3bf5);
        let old = seed(&[("requirepass", "old")]);
        assert_eq!(seed(&[("requirepass", "old"), ("cluster-password", "new old")]), old);
        assert_eq!(seed(&[("requirepass", "other"), ("cluster-password", "old new")]), old);
    }

    #[test]
    fn a_node_port_that_other_machines_reach_keeps_its_last_password() {
        for (bind, expected) in [("*", "second"), ("127.0.0.1", "")] {
            let settings = settings(&[("bind", bind), ("requirepass", "first")]);
            let node = NodeSettings::new(Arc::clone(&settings)).unwrap();
            settings.set(&[("cluster-password", "'a b' c")]).unwrap();
            assert_eq!(node.passwords(), ["a b", "c"]);
            settings.set(&[("cluster-password", ""), ("requirepass", "second")]).unwrap();
            assert_eq!(node.passwords(), ["second"]);
            settings.set(&[("requirepass", "")]).unwrap();
            assert_eq!(node.passwords(), [expected]);
        }
    }

    #[test]
    fn the_table_of_settings_agrees_with_the_cluster() {
        for limit in [FailureTimeout::MIN, FailureTimeout::MAX] {
            let settings = settings(&[("failure-timeout", &limit.lease_ms().to_string())]);
            assert_eq!(NodeSettings::new(settings).unwrap().failure_timeout(), limit);
        }
    }
}
