//! This module holds the rules for connections to the role port: which commands a replica refuses, and when a
//! connection is closed because its node's role has changed. `admin/role_port.rs` reports the role.
//!
//! A client that is relayed from a replica's role port to the primary remains read-only there.

use ringlane_cluster_copies::fresh::{Reader, Reads};
use ringlane_command::{CommandError, CommandSpec, Run, ServeCommand};
use ringlane_script::run::READ_ONLY_REPLICA;
use ringlane_session::{DataUse, PortRole, Session};

use crate::nodes::role::title::Title;

const NO_WAIT: CommandError =
    CommandError::Fixed("ERR WAIT cannot be used with replica instances. Send it to the primary.");
const NO_WAIT_AOF: CommandError = CommandError::Fixed(
    "ERR WAITAOF cannot be used with replica instances. Send it to the primary.",
);
const NO_PAUSE: CommandError = CommandError::Fixed(
    "ERR This connection is relayed, so it would pause the primary. Send CLIENT PAUSE on a new connection.",
);

/// Sets the role of a new connection with `follow`, and returns whether it may stay open. A stopping node that is no
/// longer the primary rejects new connections to its role port. Its former clients reconnect at once, and would
/// otherwise get READONLY instead of looking for the new primary.
pub fn admit(session: &mut Session, title: Title, is_stopping: bool) -> bool {
    let is_here = session.port_role.is_some() && !session.is_relayed;
    follow(session, title) && !(is_here && is_stopping && title != Title::Primary)
}

/// Gives a session the role of its node. Returns false if that role has changed, so that the connection has to close. A
/// node that knows no primary (`Title::Detached`) may get its role back, so its connections stay open for now.
pub fn follow(session: &mut Session, title: Title) -> bool {
    use PortRole::{Detached, Primary, Replica, Undecided};
    // A relayed connection has the role of the node that relays it.
    let Some(role) = session.port_role.filter(|_| !session.is_relayed) else { return true };
    match (role, title) {
        (Replica | Detached, Title::Primary) | (Primary, Title::Replica(_)) => return false,
        (Undecided, Title::Primary) => session.port_role = Some(Primary),
        (Undecided | Detached, Title::Replica(_)) => {
            session.port_role = Some(Replica);
            choose_reads(session);
        }
        (Primary, Title::Primary) | (Replica, Title::Replica(_)) | (_, Title::Detached) => {}
    }
    true
}

/// Enables replica reads for a client of a replica's role port, without the client having to request them.
pub fn choose_reads(session: &mut Session) {
    if !session.is_of_replica() || !session.reader.reads().prefers_primary() {
        return;
    }
    let lag_ms_max = session.reader.lag_ms_max();
    if session.commands == 0 {
        // The client has run no command yet, so its first read has no earlier write to see and need not wait for the
        // primary.
        session.reader = Reader::new(Reads::Replica, lag_ms_max);
    } else {
        session.reader.choose(Reads::Replica, lag_ms_max);
    }
}

/// The error with which a replica refuses a command. A script is refused only when it tries to write.
#[inline]
pub fn refusal(session: &Session, spec: &CommandSpec) -> Option<CommandError> {
    if !session.is_of_replica() {
        return None;
    }
    match spec.run {
        Run::Serve(ServeCommand::Wait) => Some(NO_WAIT),
        Run::Serve(ServeCommand::WaitAof) => Some(NO_WAIT_AOF),
        Run::Serve(ServeCommand::Region) => Some(READ_ONLY_REPLICA),
        Run::Serve(ServeCommand::Client) if session.is_relayed && spec.short_name() == "pause" => {
            Some(NO_PAUSE)
        }
        Run::Serve(_) | Run::Store(_) => {
            let writes = DataUse::of(spec) == DataUse::Writes && !spec.runs_script();
            writes.then_some(READ_ONLY_REPLICA)
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::LaneId;
    use ringlane_cluster_core::{Member, NodeId, Start};
    use ringlane_io::address::Address;
    use ringlane_io::listeners::PortKind;

    use super::*;

    #[test]
    fn a_connection_outlives_a_lost_lease_but_no_change_of_role() {
        let of =
            |node| Title::Replica(Member { node: NodeId(node), start: Start(1), lane: LaneId(0) });
        for (titles, stays) in [
            (&[Title::Detached, Title::Primary, Title::Detached, Title::Primary][..], true),
            (&[Title::Detached, of(1), Title::Detached, of(2)], true),
            (&[Title::Primary, Title::Detached, of(1)], false),
            (&[of(1), Title::Detached, Title::Primary], false),
        ] {
            let mut session = Session::new(1, PortKind::Main, Address::LOCAL, Address::LOCAL, 0);
            session.port_role = Some(PortRole::Undecided);
            let has_stayed = titles.iter().all(|title| follow(&mut session, *title));
            assert_eq!(has_stayed, stays, "{titles:?}");
        }
    }
}
