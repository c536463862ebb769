//! This file commits a change of users. It waits for the Raft log, so it never runs on a lane.
//!
//! A proposal applies only to the version on which it is based, and gets no answer, so it is repeated. Rules such as
//! `<password` must not apply twice. Each proposal therefore adds its random ID to the record `RECEIPTS`, which tells
//! the proposer whether its own change has won, even if other changes have followed.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlane_access::{DEFAULT_USER, Users};
use ringlane_base::Millis;
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::users::{ClusterUsers, USERS_BYTES_MAX, UsersChange};
use ringlane_settings::{LiveSettings, RECEIPTS, Settings};

use crate::access::changes::change::Change;
use crate::io::clock;
use crate::message::cluster_state::SharedClusterState;
use crate::message::returns::Finished;
use crate::message::shared::Shared;

const REPEAT: Duration = Duration::from_millis(250);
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

type Receipt = [u8; 8];

/// Makes a change. The deadline is by `clock::since_boot`, and the error is the client's reply.
pub fn commit(
    change: &Change,
    deadline: Millis,
    shared: &Shared,
    settings: &Settings,
) -> Result<Finished, String> {
    if let Some(cluster_state) = &shared.cluster_state {
        return propose(change, deadline, cluster_state, settings);
    }
    let changed = settings.update_users(|users| change.apply(users, &settings.live()));
    changed.map(|count| Finished::Changed { count }).map_err(|error| format!("ERR {error}"))
}

fn propose(
    change: &Change,
    deadline: Millis,
    cluster_state: &SharedClusterState,
    settings: &Settings,
) -> Result<Finished, String> {
    let receipt = fastrand::u64(..).to_le_bytes();
    let (mut based_on, mut count) = (None, None);
    while clock::since_boot() < deadline {
        let Some((logged, live)) = cluster_state.users().wait(based_on, REPEAT) else { continue };
        let version = logged.version();
        if receipts(&logged).contains(&receipt) {
            return Ok(Finished::Committed { version, count });
        }
        if based_on.is_some_and(|based_on| version.wrapping_sub(based_on) > RECEIPTS_MAX as u64) {
            break;
        }
        let (users, deleted) =
            change.apply(&live.users, &live).map_err(|error| format!("ERR {error}"))?;
        check_cluster_password(change, &live)?;
        check_protocol(&users, cluster_state)?;
        // The first change brings the configured users along.
        let writes_default =
            change.names_default_user() || (version == 0 && settings.declares_default_user());
        let entry = difference(&logged, &users, writes_default, receipt).ok_or_else(|| {
            format!("ERR The users of a cluster may take at most {USERS_BYTES_MAX} bytes")
        })?;
        cluster_state.report([Report::SetUsers(entry)]);
        (based_on, count) = (Some(version), deleted);
    }
    Err(if based_on.is_some() { NOT_CONFIRMED } else { NOT_PROPOSED }.to_owned())
}

/// A node disables a user whose rules it cannot read.
fn check_protocol(users: &Users, cluster_state: &SharedClusterState) -> Result<(), String> {
    let needed = users.iter().map(|user| user.protocol()).max().unwrap_or_default();
    let speaks = cluster_state.directory().is_some_and(|it| it.published.table.speaks(needed));
    if needed > 3 && !speaks { Err(NEEDS_UPGRADE.to_owned()) } else { Ok(()) }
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
