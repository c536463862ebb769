//! Holds the current values, which all threads share. Lanes read them through an immutable snapshot, which they
//! fetch again when the version changes.

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Instant;

use ringlane_base::glob;
use ringlane_store::{Classes, NoticeClasses};
use ringlane_tls::Certificates;

use crate::catalog::Catalog;
use crate::ceilings::Ceiling;
use crate::cold::TestValues;
use crate::definitions::Definitions;
use crate::file::{self, Part, RewriteError};
use crate::kind::{BufferLimits, Invalid, Kind, Value};
use crate::live::{Bound, LiveSettings, StartSettings};
use crate::persistence::REPLICA_IN_CLUSTER;
use crate::regions::Regions;
use crate::regions::definition::RegionCredentials;
use crate::sources::{Differing, SourceError, Sources};
use crate::table::{Id, Machine, ROWS, Row, When, all_rows, is_unlisted, names_of, row_named};
use crate::tls;
use crate::users::{self, UserTable};

/// The whole configuration.
#[derive(Clone)]
pub(crate) struct Values {
    /// One value for each row, in the table's order.
    rows: Vec<Value>,
    pub definitions: Definitions,
    pub users: UserTable,
    pub test_switch: TestValues,
    pub is_script_memory_given: bool,
}

impl Values {
    pub(crate) fn defaults(machine: &Machine) -> Self {
        let value = |row: &Row| {
            let text = row.default.text(machine);
            row.kind.parse(&text, machine, None).expect("every default is valid, held by a test")
        };
        Self {
            rows: all_rows().map(value).collect(),
            definitions: Definitions::default(),
            users: UserTable::default(),
            test_switch: TestValues::default(),
            is_script_memory_given: false,
        }
    }

    pub(crate) fn value(&self, id: Id) -> &Value {
        &self.rows[id as usize]
    }

    pub(crate) fn of_row(&self, row: &Row) -> &Value {
        &self.rows[row.position]
    }

    /// Reads `text` into the row's place.
    pub(crate) fn put(&mut self, row: &Row, text: &str, machine: &Machine) -> Result<(), Invalid> {
        let value = row.kind.parse(text, machine, Some(self.of_row(row)))?;
        self.rows[row.position] = value;
        self.is_script_memory_given |= row.position == Id::ScriptMemoryLimit as usize;
        Ok(())
    }

    pub(crate) fn is_in_cluster(&self) -> bool {
        !self.text(Id::Join).is_empty()
    }

    pub(crate) fn flag(&self, id: Id) -> bool {
        matches!(self.value(id), Value::Flag(true))
    }

    pub(crate) fn integer(&self, id: Id) -> i64 {
        match (self.value(id), ROWS[id as usize].kind) {
            (&Value::Integer(number), Kind::ClampedInteger { min, max }) => number.clamp(min, max),
            (&Value::Integer(number), _) => number,
            (other, _) => unreachable!("{id:?} is no integer: {other:?}"),
        }
    }

    pub(crate) fn bytes(&self, id: Id) -> u64 {
        match (self.value(id), ROWS[id as usize].kind) {
            (&Value::Bytes(bytes), Kind::ClampedMemory { max }) => bytes.min(max),
            (&Value::Bytes(bytes), _) => bytes,
            (other, _) => unreachable!("{id:?} is no size: {other:?}"),
        }
    }

    pub(crate) fn bound(&self, id: Id) -> Bound {
        match self.value(id) {
            Value::Bytes(bytes) => Bound::Bytes(*bytes),
            Value::Share(percent) => Bound::Percent(*percent),
            other => unreachable!("{id:?} is no size: {other:?}"),
        }
    }

    pub(crate) fn choice(&self, id: Id) -> &'static str {
        match self.value(id) {
            Value::Choice(name) => name,
            other => unreachable!("{id:?} is no choice: {other:?}"),
        }
    }

    pub(crate) fn text(&self, id: Id) -> &str {
        match self.value(id) {
            Value::Text(text) => text,
            other => unreachable!("{id:?} is no text: {other:?}"),
        }
    }

    /// A path, which is relative to `dir`. It is None if the setting is empty.
    pub(crate) fn path(&self, id: Id) -> Option<PathBuf> {
        let path = Some(self.text(id)).filter(|text| !text.is_empty())?;
        let is_step = |part: &Component<'_>| *part != Component::CurDir;
        Some(Path::new(self.text(Id::Dir)).join(path).components().filter(is_step).collect())
    }

    pub(crate) fn notices(&self, id: Id) -> NoticeClasses {
        match self.value(id) {
            Value::Notices(classes) => *classes,
            other => unreachable!("{id:?} holds no classes of notices: {other:?}"),
        }
    }

    pub(crate) fn buffer_limits(&self, id: Id) -> BufferLimits {
        match self.value(id) {
            Value::BufferLimits(limits) => *limits,
            other => unreachable!("{id:?} holds no limits: {other:?}"),
        }
    }
}

/// Why `CONFIG SET` changed nothing; printed as the client gets it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    #[error("ERR Unknown option or number of arguments for CONFIG SET - '{name}'")]
    Unknown { name: String },
    #[error("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")]
    Refused { name: String, reason: String },
}

/// Called after every change with what now holds, on the thread that made the change.
type Listener = Box<dyn Fn(&LiveSettings) + Send + Sync>;

/// All settings of a process.
pub struct Settings {
    machine: Machine,
    /// Where REWRITE writes; None: started without a file.
    path: Option<PathBuf>,
    differing: Differing,
    configured_regions: Regions,
    values: Mutex<Values>,
    ceilings: Mutex<Vec<Ceiling>>,
    rewriting: Mutex<()>,
    certificates: Option<Arc<Certificates>>,
    /// This is held while certificates are read, so that those in use always match the settings.
    loading_tls: Mutex<()>,
    expects_cluster_users: AtomicBool,
    import_mode_set_at: Mutex<Option<Instant>>,
    live: RwLock<Arc<LiveSettings>>,
    version: AtomicU64,
    listeners: Mutex<Vec<Listener>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Values are replaced whole, so one left by a panic is as good as any.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Settings {
    /// Defaults of this machine, overridden by the sources in their order. It reads the certificates and the ACL file.
    pub fn load(machine: Machine, sources: &Sources) -> Result<Self, SourceError> {
        let mut settings = Self::load_for_client(machine, sources)?;
        let values = lock(&settings.values);
        if tls::is_used(&values) {
            let options = tls::checked_options(&values).map_err(SourceError::Unusable)?;
            let certificates = Certificates::load(&options)
                .map_err(|error| SourceError::Unusable(error.to_string()))?;
            settings.certificates = Some(Arc::new(certificates));
        }
        drop(values);
        settings.with_acl_file()
    }

    /// Adds the users of `aclfile`, if that is set, to what `load_for_client` has read.
    pub fn with_acl_file(self) -> Result<Self, SourceError> {
        let mut values = lock(&self.values);
        if values.path(Id::Aclfile).is_some() {
            let declared = users::read_acl_file(&values).map_err(SourceError::Unusable)?;
            values.users = UserTable::new(&declared, &values);
        }
        self.publish(values);
        Ok(self)
    }

    /// Like `load`, but without the files that only the server needs, which a client may not be allowed to read.
    pub fn load_for_client(machine: Machine, sources: &Sources) -> Result<Self, SourceError> {
        let mut values = Values::defaults(&machine);
        let differing = sources.apply(&mut values, &machine)?;
        let configured_regions = values.definitions.regions.clone();
        if values.is_in_cluster() {
            // They apply only once the Raft log has them.
            values.definitions.regions = Regions::default();
        }
        let live = RwLock::new(Arc::new(LiveSettings::of(&values)));
        Ok(Self {
            machine,
            path: sources.path.clone(),
            differing,
            configured_regions,
            values: Mutex::new(values),
            ceilings: Mutex::default(),
            rewriting: Mutex::default(),
            certificates: None,
            loading_tls: Mutex::default(),
            expects_cluster_users: AtomicBool::new(false),
            import_mode_set_at: Mutex::default(),
            live,
            version: AtomicU64::new(1),
            listeners: Mutex::default(),
        })
    }

    /// `CONFIG GET`: returns each name that a pattern matches, ignoring case, with its value. The names are in
    /// table order, and aliases follow the setting's own name.
    pub fn get(&self, patterns: &[&[u8]]) -> Vec<(String, String)> {
        let patterns: Vec<Vec<u8>> =
            patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
        let is_requested = |name: &str| {
            if is_unlisted(name) {
                patterns.iter().any(|pattern| pattern == name.as_bytes())
            } else {
                patterns.iter().any(|pattern| glob::matches(pattern, name.as_bytes()))
            }
        };
        let values = lock(&self.values);
        all_rows()
            .filter(|row| row.when != When::Load)
            .flat_map(|row| names_of(row).map(move |name| (name, row)))
            .filter(|(name, _)| is_requested(name))
            .map(|(name, row)| (name.to_owned(), values.of_row(row).to_string()))
            .collect()
    }

    /// `CONFIG SET`: all pairs, or none of them. A lane must not call it if `reads_files` holds for one of the names.
    pub fn set(&self, pairs: &[(&str, &str)]) -> Result<(), SetError> {
        let reading = pairs.iter().find(|(name, _)| self.reads_files(name));
        let _one_at_a_time = reading.map(|_| lock(&self.loading_tls));
        if let (Some((name, _)), Some(certificates)) = (reading, &self.certificates) {
            let changed = self.changed(&self.values(), pairs)?;
            let refused = |reason| SetError::Refused {
                name: (*name).to_owned(),
                reason: format!("Unable to update TLS configuration: {reason}"),
            };
            let options = tls::checked_options(&changed).map_err(refused)?;
            certificates.reload(&options).map_err(|error| refused(error.to_string()))?;
        }
        let mut values = self.values();
        *values = self.changed(&values, pairs)?;
        if pairs.iter().any(|(name, _)| row_named(name).is_some_and(|row| row.is(Id::ImportMode))) {
            *lock(&self.import_mode_set_at) = Some(Instant::now());
        }
        self.publish(values);
        Ok(())
    }

    /// Makes `set` refuse a size above `bytes` for this setting, which must allow that size. If the setting is above it
    /// now, it is lowered and its name is returned. `reason` is a clause that names the machine's limit.
    pub fn set_ceiling(&self, id: Id, bytes: u64, reason: &str) -> Option<&'static str> {
        let (ceiling, name) =
            (Ceiling { id, bytes, reason: reason.to_owned() }, ROWS[id as usize].name);
        let lowered = ceiling.lowered(lock(&self.values).value(id));
        lock(&self.ceilings).push(ceiling);
        self.set(&[(name, &lowered?)]).expect("the setting allows its ceiling");
        Some(name)
    }

    /// When `set` was last given `import-mode`, even with the value that it had. A running import keeps setting it.
    pub fn import_mode_set_at(&self) -> Option<Instant> {
        *lock(&self.import_mode_set_at)
    }

    /// Whether `set` reads the certificates for this setting. It does so even if the value stays the same.
    pub fn reads_files(&self, name: &str) -> bool {
        self.certificates.is_some() && row_named(name).is_some_and(tls::is_option)
    }

    /// Checks the names and values for `set`, without reading a file.
    pub fn check(&self, pairs: &[(&str, &str)]) -> Result<(), SetError> {
        self.changed(&self.values(), pairs).map(drop)
    }

    fn changed(&self, values: &Values, pairs: &[(&str, &str)]) -> Result<Values, SetError> {
        let mut changed = values.clone();
        let mut seen = Vec::with_capacity(pairs.len());
        for &(name, text) in pairs {
            let row = row_named(name)
                .filter(|row| row.when != When::Load)
                .ok_or_else(|| SetError::Unknown { name: name.to_owned() })?;
            let refused = |reason: String| SetError::Refused { name: name.to_owned(), reason };
            // Redis can change this port, so tools set it along with the certificates.
            let keeps_tls_port = row.is(Id::TlsPort) && text == values.of_row(row).to_string();
            if row.when == When::Start && !keeps_tls_port {
                return Err(refused("can't set immutable config".to_owned()));
            }
            if seen.contains(&row.position) {
                return Err(refused("duplicate parameter".to_owned()));
            }
            seen.push(row.position);
            changed.put(row, text, &self.machine).map_err(|Invalid(reason)| refused(reason))?;
            let refusal = |ceiling: &Ceiling| ceiling.refusal(row, changed.of_row(row));
            if let Some(reason) = lock(&self.ceilings).iter().find_map(refusal) {
                return Err(refused(reason));
            }
            if row.is(Id::Region) {
                changed.definitions.regions.set_name(text).map_err(refused)?;
            }
        }
        if changed.text(Id::Requirepass) != values.text(Id::Requirepass) {
            changed.users = values.users.with_requirepass(&changed);
        }
        Ok(changed)
    }

    /// `REPLICAOF`: changes `replicaof`, which `CONFIG SET` cannot do, as in Redis. It fails with the reason if the
    /// host is malformed or this server is a cluster node.
    pub fn set_replica_of(&self, primary: Option<(String, u16)>) -> Result<(), Invalid> {
        let mut values = lock(&self.values);
        if primary.is_some() && values.is_in_cluster() {
            return Err(Invalid(REPLICA_IN_CLUSTER.to_owned()));
        }
        let text = primary.map_or_default(|(host, port)| format!("{host} {port}"));
        values.put(&ROWS[Id::Replicaof as usize], &text, &self.machine)?;
        self.publish(values);
        Ok(())
    }

    /// Replaces the classes atomically, without checking that their origins exist. `change` runs under the lock of the
    /// settings, so it must not call any method here but `live` and `version`.
    pub fn update_classes(
        &self,
        change: impl FnOnce(&Classes) -> Result<Classes, String>,
    ) -> Result<(), String> {
        self.update_catalog(|it| Ok(Catalog { classes: change(&it.classes)?, ..it.clone() }))
    }

    /// Like `update_classes`, for the classes and the regions together.
    pub fn update_catalog(
        &self,
        change: impl FnOnce(&Catalog) -> Result<Catalog, String>,
    ) -> Result<(), String> {
        let mut values = lock(&self.values);
        let Definitions { classes, regions, .. } = &mut values.definitions;
        let before = Catalog { classes: classes.clone(), regions: regions.clone() };
        let after = change(&before)?;
        if after != before {
            (*classes, *regions) = (after.classes, after.regions);
            if let Some(name) = regions.name().map(str::to_owned) {
                values.rows[Id::Region as usize] = Value::Text(name);
            }
            self.publish(values);
        }
        Ok(())
    }

    /// The name and the links that this server was started with.
    pub fn configured_regions(&self) -> &Regions {
        &self.configured_regions
    }

    pub fn region_credentials(&self, region: &str) -> RegionCredentials {
        RegionCredentials::of(region, &self.values())
    }

    /// Makes changed values visible to readers, releases the lock, and calls the listeners.
    pub(crate) fn publish(&self, values: MutexGuard<'_, Values>) {
        let live = Arc::new(LiveSettings::of(&values));
        *self.live.write().unwrap_or_else(PoisonError::into_inner) = live;
        // This follows the snapshot, so a reader that sees the new version also finds the new values.
        self.version.fetch_add(1, Ordering::Release);
        drop(values);
        let listeners = lock(&self.listeners);
        // A later change may have reached the listeners first, and they must not end with older values.
        let live = self.live();
        for listener in listeners.iter() {
            listener(&live);
        }
    }

    /// `CONFIG REWRITE`: writes the current values to the file, and keeps its comments and order.
    pub fn rewrite(&self) -> Result<(), RewriteError> {
        self.rewrite_part(Part::All)
    }

    /// Writes the region's name and links to the file, and nothing else.
    pub fn rewrite_regions(&self) -> Result<(), RewriteError> {
        self.rewrite_part(Part::Regions)
    }

    fn rewrite_part(&self, part: Part) -> Result<(), RewriteError> {
        let path = self.path.as_deref().ok_or(RewriteError::NoFile)?;
        let _one_at_a_time = lock(&self.rewriting);
        // The values are cloned, so that other threads do not wait for the disk.
        let mut values = lock(&self.values).clone();
        if !values.is_in_cluster() && values.users.current().default_user().has_no_password() {
            // An ACL command has removed the password, and the next start must not restore it.
            values.rows[Id::Requirepass as usize] = Value::Text(String::new());
        }
        // An import sets these, and the next start has no import.
        values.rows[Id::ImportMode as usize] = Value::Flag(false);
        values.rows[Id::ImportFlavour as usize] = Value::Choice("none");
        file::rewrite(path, &values, part, &self.machine)
    }

    /// What holds now, as one consistent set.
    pub fn live(&self) -> Arc<LiveSettings> {
        Arc::clone(&self.live.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Grows with every change; a reader that remembers it fetches `live` only when it moved.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The certificates, if `tls-port` or `http-tls` is set. Reloads change their contents, not the `Arc`.
    pub fn tls(&self) -> Option<Arc<Certificates>> {
        self.certificates.clone()
    }

    /// Reads the TLS files again, so a lane must not call it. After an error the previous ones stay in use.
    /// Returns whether anything has changed.
    pub fn reload_tls(&self) -> Result<bool, String> {
        let Some(certificates) = &self.certificates else { return Ok(false) };
        let _one_at_a_time = lock(&self.loading_tls);
        certificates.reload(&self.live().tls).map_err(|error| error.to_string())
    }

    /// Notes that the Raft log holds users, so the configured ones must admit no client.
    pub fn expect_cluster_users(&self) {
        self.expects_cluster_users.store(true, Ordering::Release);
    }

    pub fn expects_cluster_users(&self) -> bool {
        self.expects_cluster_users.load(Ordering::Acquire)
    }

    pub(crate) fn values(&self) -> MutexGuard<'_, Values> {
        lock(&self.values)
    }

    /// What is read once.
    pub fn start(&self) -> StartSettings {
        StartSettings::of(&lock(&self.values), &self.machine)
    }

    /// The file that REWRITE writes, as INFO prints it.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Settings of Redis that were given at the start and have no effect here, each once.
    pub fn without_effect(&self) -> &[String] {
        &self.differing.without_effect
    }

    /// `name value` of each setting that was capped at startup, with the value that applies.
    pub fn capped(&self) -> &[String] {
        &self.differing.capped
    }

    /// Whether a file, a variable or an argument gave this setting at the start.
    pub fn was_given(&self, id: Id) -> bool {
        self.differing.was_given(id)
    }

    /// Whether the server was started with a file in Redis's format.
    pub fn has_redis_file(&self) -> bool {
        self.differing.has_redis_file
    }

    /// Whether `layout` was given at the start.
    pub fn was_layout_given(&self) -> bool {
        self.was_given(Id::Layout)
    }

    /// Whether `copies` was given at the start.
    pub fn was_copies_given(&self) -> bool {
        self.was_given(Id::Copies)
    }

    /// Makes CONFIG show the layout that the cluster has.
    pub fn show_layout(&self, name: &'static str) {
        lock(&self.values).rows[Id::Layout as usize] = Value::Choice(name);
    }

    /// Memory that the machine allows, in bytes.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Calls `listener` after every change from now on.
    pub fn on_change(&self, listener: impl Fn(&LiveSettings) + Send + Sync + 'static) {
        lock(&self.listeners).push(Box::new(listener));
    }

    /// Calls `listener` now and after every change. No change is missed in between.
    pub fn follow(&self, listener: impl Fn(&LiveSettings) + Send + Sync + 'static) {
        let mut listeners = lock(&self.listeners);
        listener(&self.live());
        listeners.push(Box::new(listener));
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Settings").field("path", &self.path).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    fn settings() -> Settings {
        let machine = Machine { cores: vec![0, 1], cpus: 2, memory_bytes: 1000 };
        Settings::load(machine, &Sources::default()).expect("defaults are valid")
    }

    fn get(settings: &Settings, pattern: &str) -> Vec<(String, String)> {
        settings.get(&[pattern.as_bytes()])
    }

    #[test]
    fn get_matches_patterns_and_names_each_once() {
        let settings = settings();
        assert_eq!(get(&settings, "maxmemory"), [("maxmemory".into(), "800".into())]);
        assert_eq!(get(&settings, "SAVE"), [("save".into(), String::new())]);
        assert_eq!(get(&settings, "nothing-*"), []);
        let known = all_rows().filter(|row| row.when != When::Load).count();
        assert_eq!(get(&settings, "*").len(), known + crate::table::ALIASES.len());
        assert_eq!(get(&settings, "user"), []);
        assert_eq!(get(&settings, "hash-max-*-entries").len(), 2);
        assert_eq!(settings.get(&[b"maxmemory*", b"maxmemory"]).len(), 5);
    }

    #[test]
    fn set_changes_all_or_nothing_and_says_why() {
        let settings = settings();
        for (pairs, error) in [
            (
                &[("maxclients", "5"), ("nope", "1")][..],
                "ERR Unknown option or number of arguments for CONFIG SET - 'nope'",
            ),
            (
                &[("maxclients", "5"), ("port", "1")],
                "ERR CONFIG SET failed (possibly related to argument 'port') - can't set immutable config",
            ),
            (
                &[("maxclients", "5"), ("MAXCLIENTS", "6")],
                "ERR CONFIG SET failed (possibly related to argument 'MAXCLIENTS') - duplicate parameter",
            ),
            (
                &[("maxclients", "5"), ("maxmemory", "x")],
                "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory or percent value",
            ),
            (
                &[("maxclients", "5"), ("min-replicas-to-write", "1")],
                "ERR CONFIG SET failed (possibly related to argument 'min-replicas-to-write') - only 0 is supported; to make writes wait for replicas in a cluster, use CLIENT CONSISTENCY quorum",
            ),
            (
                &[("rename-command", "flushall")],
                "ERR Unknown option or number of arguments for CONFIG SET - 'rename-command'",
            ),
        ] {
            let before = settings.version();
            let refused = settings.set(pairs).expect_err("refused");
            assert_eq!(refused.to_string(), error);
            assert_eq!(settings.version(), before);
            assert_eq!(settings.live().maxclients, 10_000);
        }
        let before = settings.version();
        let pairs = [("MaxMemory", "1gb"), ("requirepass", "secret"), ("save", "")];
        assert_eq!(settings.set(&pairs), Ok(()));
        assert!(settings.version() > before);
        let live = settings.live();
        assert_eq!(live.maxmemory, Some(1 << 30));
        assert!(live.requirepass.as_ref().is_some_and(|secret| secret.matches(b"secret")));
        assert_eq!(get(&settings, "requirepass")[0].1, "secret");
    }

    #[test]
    fn old_names_change_the_same_values() {
        let settings = settings();
        let pairs = [("hash-max-ziplist-entries", "7"), ("LIST-MAX-ZIPLIST-SIZE", "-1")];
        assert_eq!(settings.set(&pairs), Ok(()));
        assert_eq!(get(&settings, "hash-max-listpack-entries")[0].1, "7");
        assert_eq!(get(&settings, "list-max-ziplist-size")[0].1, "-1");
        let limits = settings.live().pack_limits;
        assert_eq!((limits.hash_max_listpack_entries, limits.list_max_listpack_size), (7, -1));
        let both = [("zset-max-ziplist-value", "1"), ("zset-max-listpack-value", "2")];
        let refused = settings.set(&both).expect_err("one setting twice").to_string();
        assert!(refused.ends_with("duplicate parameter"), "{refused}");
    }

    #[test]
    fn own_aliases_are_accepted_but_wildcards_list_the_released_names() {
        for (alias, released, wildcard) in [
            ("offload-elements", "aside-elements", "*-elements"),
            ("alert-replicas", "alert-copies", "alert-*"),
        ] {
            let settings = settings();
            for (name, value) in [(alias, "7"), (released, "8")] {
                assert_eq!(settings.set(&[(name, value)]), Ok(()));
                assert_eq!(get(&settings, released), [(released.into(), value.into())]);
                assert_eq!(get(&settings, &alias.to_uppercase()), [(alias.into(), value.into())]);
            }
            for pattern in ["*", wildcard] {
                let listed = get(&settings, pattern);
                assert!(listed.iter().any(|(name, _)| name == released), "{pattern}");
                assert!(listed.iter().all(|(name, _)| name != alias), "{pattern}");
            }
            for name in [alias, released] {
                let variables = vec![(crate::variable(name), "9".to_owned())];
                let arguments = vec![(name.to_owned(), "9".to_owned())];
                for sources in [
                    Sources { file: format!("{name} 9").into(), ..Sources::default() },
                    Sources { file: format!("{name} = 9").into(), ..Sources::default() },
                    Sources { variables, ..Sources::default() },
                    Sources { arguments, ..Sources::default() },
                ] {
                    assert_eq!(sources.unknown_variables(), [""; 0]);
                    let loaded = Settings::load(settings.machine.clone(), &sources).expect("valid");
                    assert_eq!(get(&loaded, released)[0].1, "9", "{sources:?}");
                }
            }
        }
    }

    #[test]
    fn rewrite_writes_the_released_name_unless_the_file_uses_the_alias() {
        let path = std::env::temp_dir().join(format!("ringlane-aliases-{}", std::process::id()));
        for (before, after) in [
            ("port = 1\n", "port = 1\naside-elements = 7\n"),
            ("aside-elements = 1\n", "aside-elements = 7\n"),
            ("offload-elements = 1\n", "offload-elements = 7\n"),
            ("port 1\n", "port 1\n\n# Generated by CONFIG REWRITE\naside-elements 7\n"),
            ("aside-elements 1\n", "aside-elements 7\n"),
            ("offload-elements 1\n", "offload-elements 7\n"),
        ] {
            std::fs::write(&path, before).expect("written");
            let sources =
                Sources { path: Some(path.clone()), file: before.into(), ..Sources::default() };
            let loaded = Settings::load(settings().machine, &sources).expect("valid");
            loaded.set(&[("offload-elements", "7")]).expect("valid");
            loaded.rewrite().expect("written");
            assert_eq!(std::fs::read_to_string(&path).expect("readable"), after);
        }
        std::fs::remove_file(&path).expect("removed");
    }

    #[test]
    fn settings_without_effect_keep_what_they_were_given() {
        let settings = settings();
        let pairs = [("HZ", "100"), ("slave-read-only", "no"), ("repl-backlog-size", "1mb")];
        assert_eq!(settings.set(&pairs), Ok(()));
        for (name, value) in
            [("hz", "100"), ("replica-read-only", "no"), ("repl-backlog-size", "1048576")]
        {
            assert_eq!(get(&settings, name), [(name.to_owned(), value.to_owned())]);
        }
        let refused = settings.set(&[("hz", "often")]).expect_err("no number").to_string();
        assert!(refused.ends_with("argument couldn't be parsed into an integer"), "{refused}");
    }

    #[test]
    fn listeners_are_notified_of_changes() {
        let settings = settings();
        let notified = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&notified);
        settings.on_change(move |live| {
            counter.store(live.slowlog_max_len, Ordering::Relaxed);
        });
        assert_eq!(settings.set(&[("slowlog-max-len", "7")]), Ok(()));
        assert_eq!(notified.load(Ordering::Relaxed), 7);
    }

    #[test]
    fn listeners_never_get_values_that_were_replaced_before_their_call() {
        let settings = &settings();
        let (sender, seen) = std::sync::mpsc::channel();
        settings.follow(move |live| sender.send(live.slowlog_max_len).expect("open"));
        std::thread::scope(|scope| {
            let _listeners = lock(&settings.listeners);
            for length in [7, 8] {
                scope.spawn(move || settings.set(&[("slowlog-max-len", &length.to_string())]));
                while settings.live().slowlog_max_len != length {
                    std::thread::yield_now();
                }
            }
        });
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), [128, 8, 8]);
    }

    #[test]
    fn lanes_are_pinned_where_they_fill_the_machine_or_were_told() {
        let whole = Machine { cores: vec![2, 3], cpus: 2, memory_bytes: 1000 };
        let by_quota = Machine { cores: vec![0, 1, 2, 3], cpus: 2, memory_bytes: 1000 };
        for (machine, arguments, expected) in [
            (&whole, &[][..], &[2, 3][..]),
            (&whole, &[("lanes", "4")], &[2, 3]),
            (&whole, &[("lanes", "1")], &[]),
            (&whole, &[("lanes", "1"), ("cores", "2")], &[2]),
            (&by_quota, &[], &[]),
            (&by_quota, &[("lanes", "4")], &[]),
            (&by_quota, &[("cores", "0-3")], &[0, 1, 2, 3]),
            (&by_quota, &[("cores", "auto")], &[]),
        ] {
            let arguments: Vec<(String, String)> = arguments
                .iter()
                .map(|(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned()))
                .collect();
            let sources = Sources { arguments: arguments.clone(), ..Sources::default() };
            let loaded = Settings::load(machine.clone(), &sources).expect("valid");
            assert_eq!(loaded.start().cores, expected, "{machine:?} {arguments:?}");
        }
    }

    #[test]
    fn lane_ports_follow_the_main_port_by_default() {
        for (port, base, expected) in [
            ("6379", "0", Some(7379)),
            ("0", "0", None),
            ("0", "9000", Some(9000)),
            ("6379", "9000", Some(9000)),
            // The second of two lanes gets port 65535, and there is no higher port.
            ("64534", "0", Some(65534)),
            ("64535", "0", None),
            ("65000", "0", None),
        ] {
            let sources = Sources {
                arguments: vec![
                    ("port".to_owned(), port.to_owned()),
                    ("lane-port-base".to_owned(), base.to_owned()),
                ],
                ..Sources::default()
            };
            let loaded = Settings::load(settings().machine, &sources).expect("valid");
            assert_eq!(loaded.start().lane_port_base, expected);
        }
    }
}
