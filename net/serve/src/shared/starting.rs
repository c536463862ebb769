//! This file says what a server can answer while it starts. A cluster node needs its cluster's users before it accepts a
//! login, and a current table before it reports the map of slots. It does not need its own keys for either, nor to
//! forward and relay commands.
//!
//! A lane that is loading adopts tables only for routing, and its store is passive. A map of slots is whole, or the
//! command waits or fails.

use ringlane_cluster_copies::disk::Found;
use ringlane_command::{CommandSpec, Run, ServeCommand};
use ringlane_io::clock;
use ringlane_session::Session;

use crate::shared::state::Shared;

/// Logins wait for the cluster's users until this time after the start. Later ones fail at once, because a liveness
/// probe must get an answer from a node that cannot rejoin.
const LOGIN_WAIT_MS_MAX: u64 = 5000;

/// The subcommands of CLUSTER that report the map of slots.
const OF_SLOT_MAP: &[&str] = &["nodes", "shards", "slots"];

impl Shared {
    /// Whether no other node can run the commands of this server's clients while it loads. It then answers LOADING.
    pub fn cannot_forward(&self) -> bool {
        self.cluster_state.as_ref().is_none_or(|cluster_state| {
            self.disk.found.get().is_some_and(Found::is_donated)
                || cluster_state.directory().is_some_and(|it| it.awaits_journals())
        })
    }

    /// Whether a login that cannot be checked yet should wait.
    pub fn may_delay_login(&self) -> bool {
        clock::now().steady.since(self.started.steady) < LOGIN_WAIT_MS_MAX
    }

    fn has_slot_map(&self) -> bool {
        self.cluster_state
            .as_ref()
            .is_none_or(|it| it.directory().is_some_and(|it| it.is_current()))
    }
}

/// What a node that has just started lacks in order to answer a command itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    Users,
    SlotMap,
}

impl Missing {
    /// What this command should wait for. `knows_users` is the lane's `Logins::may_authenticate`.
    #[inline]
    pub fn for_command(
        spec: &CommandSpec,
        session: &Session,
        shared: &Shared,
        knows_users: bool,
    ) -> Option<Self> {
        let needed = match spec.run {
            _ if !session.authenticated => Self::Users,
            Run::Serve(ServeCommand::Cluster) if OF_SLOT_MAP.contains(&spec.short_name()) => {
                Self::SlotMap
            }
            Run::Serve(_) | Run::Store(_) => return None,
        };
        needed.is_awaited(shared, knows_users).then_some(needed)
    }

    /// Whether it is still missing, and worth waiting for.
    pub fn is_awaited(self, shared: &Shared, knows_users: bool) -> bool {
        match self {
            Self::Users => !knows_users && shared.may_delay_login(),
            Self::SlotMap => !shared.has_slot_map(),
        }
    }
}
