//! This file defines the changes that clients can make to the users.
//!
//! Rules such as `<password` must not apply twice. Each change therefore adds its random ID to the record `RECEIPTS`, which
//! tells the proposer whether its own change has won, even if other changes have followed.

use std::collections::BTreeMap;

use ringlane_access::{AclError, DEFAULT_USER, Declarations, Users};
use ringlane_base::Millis;
use ringlane_cluster_core::Topology;
use ringlane_cluster_core::documents::{Document, DocumentChange};
use ringlane_cluster_core::users::{ClusterUsers, USERS_BYTES_MAX, UsersChange};
use ringlane_message::returns::Finished;
use ringlane_settings::{LiveSettings, RECEIPTS, Secret, Settings, with_declared};

use crate::documents::proposal::{Edit, Next, Outcome, Proposal};
use crate::shared::documents::Installed;
use crate::shared::state::Shared;

/// The number of changes whose IDs the log keeps.
const RECEIPTS_MAX: usize = 64;

const NOT_CONFIRMED: &str = "UNKNOWN The Raft leader has not confirmed the change of users, which may still apply. \
    Check it with ACL LIST.";
const NOT_PROPOSED: &str =
    "CLUSTERDOWN The users were not changed, because the cluster did not respond in time.";
const NEEDS_CLUSTER_PASSWORD: &str = "ERR Set cluster-password on every node before you change the user 'default'. \
    Without it the nodes authenticate each other with requirepass.";

const NEEDS_UPGRADE: &str = "TRYAGAIN Rules for tags need a cluster whose nodes all run this version or a later one: \
    see `ringlane cluster status`";

const LONG_RULES_NEED_UPGRADE: &str = "TRYAGAIN So many rules need a cluster whose nodes all run this version or a later \
    one: see `ringlane cluster status`";

type Receipt = [u8; 8];

/// It has no `Debug`, because it may hold passwords.
pub enum Change {
    Set {
        name: Vec<u8>,
        rules: Vec<Vec<u8>>,
    },
    Delete(Vec<Vec<u8>>),
    Load(Declarations),
    /// `CONFIG SET requirepass`, once the Raft log holds `default`.
    Requirepass(String),
}

impl Change {
    /// Returns the changed table and, for a deletion, the number of deleted users.
    fn apply(
        &self,
        users: &Users,
        live: &LiveSettings,
    ) -> Result<(Users, Option<usize>), AclError> {
        let changed = match self {
            Self::Set { name, rules } => users.with_rules(name, rules, live.acl_pubsub_default)?,
            Self::Delete(names) => {
                return users.without(names).map(|(users, count)| (users, Some(count)));
            }
            Self::Load(declared) => {
                with_declared(users, declared, live.requirepass.as_ref().map_or("", Secret::reveal))
            }
            Self::Requirepass(password) => users.with_requirepass(password.as_bytes()),
        };
        Ok((changed, None))
    }

    fn names_default_user(&self) -> bool {
        match self {
            Self::Set { name, .. } => name == DEFAULT_USER,
            Self::Delete(_) => false,
            Self::Load(declared) => declared.has_default(),
            Self::Requirepass(_) => true,
        }
    }
}

/// Makes a change. In a cluster it waits for the Raft log, so there it must not run on a lane.
pub fn commit(change: Change, deadline: Millis, shared: &Shared, settings: &Settings) -> Outcome {
    let Some(cluster_state) = &shared.cluster_state else {
        let changed = settings.update_users(|users| change.apply(users, &settings.live()));
        return changed
            .map(|count| Finished::Changed { count })
            .map_err(|error| format!("ERR {error}"));
    };
    let edit = UsersEdit {
        change,
        receipt: fastrand::u64(..).to_le_bytes(),
        is_default_configured: settings.declares_default_user(),
        count: None,
    };
    Proposal::new(Document::Users, edit, deadline).commit(cluster_state)
}

struct UsersEdit {
    change: Change,
    receipt: Receipt,
    is_default_configured: bool,
    /// The number of users that the last proposal deletes.
    count: Option<usize>,
}

impl Edit for UsersEdit {
    fn next(&mut self, installed: &Installed, based_on: Option<u64>) -> Result<Next, String> {
        let (table, live) = (&installed.published.table, &installed.live);
        let (logged, version) = (table.users(), table.users().version());
        if receipts(logged).contains(&self.receipt) {
            let (document, count) = (Document::Users, self.count);
            return Ok(Next::Finish(Finished::Committed { document, version, count }));
        }
        if based_on.is_some_and(|based_on| version.wrapping_sub(based_on) > RECEIPTS_MAX as u64) {
            return Err(NOT_CONFIRMED.to_owned());
        }
        let (users, count) =
            self.change.apply(&live.users, live).map_err(|error| format!("ERR {error}"))?;
        check_cluster_password(&self.change, live)?;
        check_protocol(&users, table)?;
        // The first change brings the configured users along.
        let writes_default =
            self.change.names_default_user() || (version == 0 && self.is_default_configured);
        let change = difference(logged, &users, writes_default, self.receipt).ok_or_else(|| {
            format!("ERR The users of a cluster may take at most {USERS_BYTES_MAX} bytes")
        })?;
        self.count = count;
        Ok(Next::Propose(DocumentChange::Users(change)))
    }

    fn timed_out(&self, was_proposed: bool) -> Outcome {
        Err(if was_proposed { NOT_CONFIRMED } else { NOT_PROPOSED }.to_owned())
    }
}

/// A node disables a user whose rules it cannot read.
fn check_protocol(users: &Users, table: &Topology) -> Result<(), String> {
    let needed = users.iter().map(|user| user.protocol()).max().unwrap_or_default();
    let refusal = if needed < 6 { NEEDS_UPGRADE } else { LONG_RULES_NEED_UPGRADE };
    if needed > 3 && !table.speaks(needed) { Err(refusal.to_owned()) } else { Ok(()) }
}

/// The log holds only hashes, and the node port needs a password itself.
fn check_cluster_password(change: &Change, live: &LiveSettings) -> Result<(), String> {
    let is_first = change.names_default_user() && !live.shares_default_user;
    if live.cluster_passwords.is_empty() && (is_first || matches!(change, Change::Requirepass(_))) {
        return Err(NEEDS_CLUSTER_PASSWORD.to_owned());
    }
    Ok(())
}

/// The IDs of the latest changes, the newest first.
fn receipts(logged: &ClusterUsers) -> &[Receipt] {
    logged.get(RECEIPTS).unwrap_or_default().as_chunks().0
}

/// The entry that turns `logged` into `users`. It is None if the users would be too large.
fn difference(
    logged: &ClusterUsers,
    users: &Users,
    writes_default: bool,
    receipt: Receipt,
) -> Option<UsersChange> {
    let mut records: BTreeMap<&[u8], Option<Vec<u8>>> =
        users.iter().map(|user| (user.name(), Some(user.encode()))).collect();
    for (name, rules) in logged.iter() {
        if records.entry(name).or_default().as_deref() == Some(rules) {
            records.remove(name);
        }
    }
    if !writes_default {
        records.remove(DEFAULT_USER);
    }
    // The record has a constant size, so that there is always room for a deletion.
    let mut latest = [&[receipt], receipts(logged)].concat();
    latest.resize(RECEIPTS_MAX, Receipt::default());
    records.insert(RECEIPTS, Some(latest.concat()));
    UsersChange::of_some(logged.version(), records).filter(|entry| logged.with(entry).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_keeps_the_latest_receipts_and_no_unnamed_default_user() {
        let mut logged = ClusterUsers::default();
        for id in 1..=RECEIPTS_MAX as u8 + 1 {
            logged = logged
                .with(&difference(&logged, &Users::default(), false, [id; 8]).unwrap())
                .unwrap();
        }
        assert!(receipts(&logged).contains(&[2; 8]) && !receipts(&logged).contains(&[1; 8]));
        assert_eq!(logged.get(DEFAULT_USER), None);
    }
}
