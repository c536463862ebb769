//! The role check decides from the role of this node whether a command may begin here, or has to wait for a primary. A
//! waiting command stays in its connection's input, so it can still run here, be relayed or be refused.
//!
//! `execute/role_check.rs` applies the verdicts, and `lane/turn/role_check.rs` ends the waits.

use indexmap::IndexSet;
use ringlane_base::Millis;
use ringlane_cluster_core::Member;
use ringlane_command::{Flags, Run, ServeCommand};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_settings::LiveSettings;

use crate::clients::connection::Connection;
use crate::clients::parked::{PrimaryWait, Wait};
use crate::clients::role_port;
use crate::execute::call::Call;
use crate::execute::scope::Scope;
use crate::nodes::role::Role;
use crate::nodes::role::title::Title;
use crate::nodes::state::Nodes;
use crate::shared::starting::Missing;

/// The errors that only a cluster gives, while it has no primary or a replica has no data.
const OUTAGE_ERRORS: [&[u8]; 3] = [b"-CLUSTERDOWN ", b"-TRYAGAIN ", b"-UNKNOWN "];

/// The result of the role check for one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Run,
    /// The command waits until this node may run it, or until its connection is relayed.
    Wait,
    /// The command is answered with MOVED.
    Redirect,
    /// The command is answered with CLUSTERDOWN, unless `closes_when_down` holds for its connection.
    Refuse,
    /// The connection is closed, because it has state on a node that is no longer the primary, or because its wait for
    /// newer ACL users has timed out.
    Close,
}

/// One lane's role check.
pub struct RoleCheck {
    role: Role,
    /// The role that the node reported at its role port when that port's connections were last checked.
    title: Title,
    /// Since when the node has had no lease, or the cluster no primary.
    down_since: Option<Millis>,
    /// `take_outage` has returned true since then.
    is_outage_taken: bool,
    /// Connections whose wait has timed out. The rest of their input is refused without another wait.
    overdue: IndexSet<ConnectionId>,
    has_new_waits: bool,
    /// The version of this node's ACL users. A relayed client waits until this reaches the version that authenticated
    /// it.
    users_version: u64,
    refusals: u64,
    relayed: u64,
}

impl RoleCheck {
    pub fn new(role: Role) -> Self {
        let (down_since, overdue) = Default::default();
        Self {
            role,
            title: if role == Role::Unrestricted { Title::Primary } else { Title::Detached },
            down_since,
            is_outage_taken: false,
            overdue,
            has_new_waits: false,
            users_version: 0,
            refusals: 0,
            relayed: 0,
        }
    }

    /// Whether every command may begin.
    #[inline]
    pub fn admits_all(&self) -> bool {
        matches!(self.role, Role::Unrestricted | Role::Primary)
    }

    #[inline]
    pub fn role(&self) -> Role {
        self.role
    }

    pub fn set_role(&mut self, role: Role, now: Millis) {
        self.role = role;
        (self.down_since, self.is_outage_taken) = ((role == Role::Down).then_some(now), false);
    }

    /// For how long the role has been `Role::Down`.
    pub fn down_ms(&self, now: Millis) -> u64 {
        self.down_since.map_or(0, |since| now.since(since))
    }

    pub fn title(&self) -> Title {
        self.title
    }

    /// Returns whether the title has changed.
    pub fn set_title(&mut self, title: Title) -> bool {
        std::mem::replace(&mut self.title, title) != title
    }

    pub fn set_users_version(&mut self, version: u64) {
        self.users_version = version;
    }

    /// Returns true, once for each outage, when the node has been down for `limit_ms`.
    pub fn take_outage(&mut self, limit_ms: u64, now: Millis) -> bool {
        self.down_since.is_some_and(|since| now.since(since) >= limit_ms)
            && !std::mem::replace(&mut self.is_outage_taken, true)
    }

    /// Returns the verdict on a command. If the command relies on this node being the primary, the session records
    /// that.
    pub fn judge(&self, connection: &mut Connection, call: &Call<'_>) -> Verdict {
        let session = &connection.session;
        if session.awaited_users() > self.users_version {
            return self.verdict_for_primary(connection);
        }
        if !session.authenticated || (session.uses_primary && self.admits_all()) {
            return Verdict::Run;
        }
        // A replica's role port refuses this command. Let it pass, so that `dispatch` checks the client's rights first
        // and then refuses it.
        if role_port::refusal(session, call.spec).is_some() {
            return Verdict::Run;
        }
        let is_local = match Scope::of(call.spec) {
            // Selecting a database other than 0 has to wait until the layout is known, because the number of databases
            // depends on it.
            Scope::Node => {
                !(call.spec.flags.contains(Flags::SELECTS_DATABASE)
                    && matches!(self.role, Role::Unknown | Role::Changing { .. })
                    && call.args.get(1) != Some(b"0"))
            }
            Scope::Clients => {
                self.relay_target(connection).is_none()
                    || session.speaks_for.is_some()
                    || session.port_role.is_some()
            }
            // At a lane port, CLIENT runs locally instead of being redirected. Cluster clients set up tracking on every
            // connection, even on one that only asks for the slot map.
            Scope::Primary => {
                matches!(call.spec.run, Run::Serve(ServeCommand::Client))
                    && session.port_kind == PortKind::Lane
                    && self.role.other_primary().is_some()
            }
        };
        if is_local {
            return Verdict::Run;
        }
        let verdict = match self.verdict_for_primary(connection) {
            // Accept MULTI, because otherwise the following commands could run outside a transaction. They are refused
            // instead, which aborts the transaction.
            Verdict::Redirect | Verdict::Refuse
                if matches!(call.spec.run, Run::Serve(ServeCommand::Multi)) =>
            {
                Verdict::Run
            }
            verdict => verdict,
        };
        connection.session.uses_primary |= self.role == Role::Primary;
        verdict
    }

    /// The verdict on a command that only a primary may run.
    pub fn verdict_for_primary(&self, connection: &Connection) -> Verdict {
        if connection.session.awaited_users() > self.users_version {
            return if self.overdue.contains(&connection.id) {
                Verdict::Close
            } else {
                Verdict::Wait
            };
        }
        let is_in_transaction =
            connection.transaction.is_some() || !connection.session.watched.is_empty();
        match self.role {
            Role::Unrestricted | Role::Primary => Verdict::Run,
            Role::Changing { can_finish: true } if is_in_transaction => Verdict::Run,
            Role::Replica(_) if is_redirected(connection) => Verdict::Redirect,
            _ if self.overdue.contains(&connection.id) => Verdict::Refuse,
            Role::Replica(_) if connection.depends_on_primary() => Verdict::Close,
            Role::Replica(_)
            | Role::Changing { .. }
            | Role::Unknown
            | Role::Parked
            | Role::Down => Verdict::Wait,
        }
    }

    /// The primary to which this connection can be relayed. A relayed connection is never relayed again.
    pub fn relay_target(&self, connection: &Connection) -> Option<Member> {
        let stays = is_redirected(connection) || connection.session.is_relayed;
        self.role.other_primary().filter(|_| !stays)
    }

    /// Returns the wait with which to park a connection.
    pub fn begin_wait(&mut self, missing: Option<Missing>, now: Millis) -> Wait {
        let has_stalled = missing.is_some() || self.role.other_primary().is_none();
        self.has_new_waits |= !has_stalled;
        Wait::Primary(PrimaryWait { since: now, has_stalled, missing })
    }

    pub fn begin_review(&mut self) {
        self.has_new_waits = false;
    }

    /// Whether a connection has begun to wait for a relay since the last `begin_review`.
    #[inline]
    pub fn has_new_waits(&self) -> bool {
        self.has_new_waits
    }

    /// Whether a connection's wait for a primary has timed out.
    pub fn is_overdue(&self, id: ConnectionId) -> bool {
        self.overdue.contains(&id)
    }

    pub fn note_overdue(&mut self, id: ConnectionId) {
        self.overdue.insert(id);
    }

    #[inline]
    pub fn retain_overdue(&mut self, has_input: impl FnMut(&ConnectionId) -> bool) {
        self.overdue.retain(has_input);
    }

    pub fn note_refusal(&mut self) {
        self.refusals += 1;
    }

    pub fn note_relay_begun(&mut self) {
        self.relayed += 1;
    }

    pub fn note_relay_ended(&mut self) {
        self.relayed -= 1;
    }

    pub fn refusals(&self) -> u64 {
        self.refusals
    }

    pub fn relayed(&self) -> u64 {
        self.relayed
    }
}

/// Whether a connection is closed during an outage instead of getting an error. Applications written for a single Redis
/// server reconnect, whereas many of them exit on an unknown error.
pub fn closes_when_down(
    connection: &Connection,
    live: &LiveSettings,
    nodes: Option<&Nodes>,
) -> bool {
    let session = &connection.session;
    let is_at_main_port = !is_redirected(connection) && session.speaks_for.is_none();
    // A node that has just started may not know the layout yet.
    let may_be_single = nodes.is_some_and(|nodes| {
        let topology = nodes.topology().filter(|it| it.has_begun());
        topology.is_none_or(|it| it.is_single() || it.layout().next().is_some())
    });
    may_be_single && (session.port_role.is_some() || (live.closes_when_down && is_at_main_port))
}

/// Whether a reply is an outage error. A command gets one if the outage began after it had passed the role check.
pub fn is_outage_error(reply: &[u8]) -> bool {
    OUTAGE_ERRORS.iter().any(|error| reply.starts_with(error))
}

/// Whether the connection gets MOVED instead of being relayed. Cluster clients find the primary themselves, and a
/// client that is a thread of this process has no socket to relay.
fn is_redirected(connection: &Connection) -> bool {
    connection.session.port_kind == PortKind::Lane || connection.caller.is_some()
}

#[cfg(test)]
mod tests {
    use ringlane_access::UserId;
    use ringlane_io::address::Address;
    use ringlane_session::{Claim, Session};

    use super::*;

    #[test]
    fn a_relayed_client_waits_for_its_users_until_it_is_overdue() {
        let mut session = Session::new(1, PortKind::Main, Address::LOCAL, Address::LOCAL, 0);
        session.set_claim(Claim::User { id: UserId::DEFAULT, version: Some(2) });
        let connection = Connection::new(ConnectionId { index: 0, generation: 1 }, None, session);
        let mut role_check = RoleCheck::new(Role::Primary);
        role_check.set_users_version(1);
        assert_eq!(role_check.verdict_for_primary(&connection), Verdict::Wait);
        role_check.note_overdue(connection.id);
        assert_eq!(role_check.verdict_for_primary(&connection), Verdict::Close);
        role_check.set_users_version(2);
        assert_eq!(role_check.verdict_for_primary(&connection), Verdict::Run);
    }
}
