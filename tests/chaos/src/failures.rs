//! This module decides which failures a client may see during an event, and reports the others.
//!
//! Planned work permits no error reply and no timeout. It may close only connections to a node that stops, and in
//! `single` those that used a primary which stops. A failure belongs to the event during which the client saw it;
//! `rounds.rs` ensures that no request spans the beginning or the end of planned work.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    faults::Event,
    history::Level,
    load::{Clock, Kind},
};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// An error reply, or bytes that are not a valid reply.
    Reply(String),
    /// Nothing listens at the node's port.
    Refused,
    Closed,
    NoAnswer,
}

impl Cause {
    /// The code of an error reply, or the whole description of another cause.
    pub fn kind(&self) -> &str {
        match self {
            Self::Reply(text) => text.split(' ').next().unwrap_or_default(),
            Self::Refused => "no connection",
            Self::Closed => "connection lost",
            Self::NoAnswer => "no answer",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if let Self::Reply(text) = self { text } else { self.kind() })
    }
}

/// A command that failed. Times are nanoseconds since the run began.
#[derive(Clone, Debug)]
pub struct Failure {
    pub at: u64,
    /// When the client sent the last request that was answered on this connection or, if there was none, when it began
    /// to connect.
    pub alive_at: u64,
    pub node: usize,
    pub kind: Kind,
    pub level: Level,
    pub command: String,
    pub cause: Cause,
}

/// The failures during an event, except for the attempts to connect to a node that is not running.
pub fn during<'a>(event: &'a Event, failures: &'a [Failure]) -> impl Iterator<Item = &'a Failure> {
    failures.iter().filter(|failure| {
        let is_stopped = !event.fault.is_planned()
            || event.stopping.as_ref().is_some_and(|stopping| failure.at >= stopping.start);
        let is_down = event.absent.contains(&failure.node)
            || (is_stopped && event.victims.contains(&failure.node));
        event.during.contains(&failure.at) && !(is_down && failure.cause == Cause::Refused)
    })
}

/// Describes the failures that an event must not cause, in one line for each cause, node and level.
pub fn violations(event: &Event, failures: &[Failure], clock: Clock) -> Vec<String> {
    let mut groups: BTreeMap<_, Vec<&Failure>> = BTreeMap::new();
    for failure in during(event, failures).filter(|failure| !is_permitted(event, failure)) {
        groups.entry((&failure.cause, failure.node, failure.level)).or_default().push(failure);
    }
    let line = |group: Vec<&Failure>| {
        let first = group.iter().min_by_key(|failure| failure.at).expect("a group has a failure");
        let Failure { at, node, kind, level, command, cause, .. } = first;
        let names: BTreeSet<&str> =
            group.iter().filter_map(|it| it.command.split(' ').next()).collect();
        format!(
            "{}: node {node}, {}, {kind}, `{command}`: {cause} ({} in all, of {}; first at {})",
            event.describe(),
            level.name(),
            group.len(),
            Vec::from_iter(names).join(", "),
            clock.describe(*at)
        )
    };
    groups.into_values().map(line).collect()
}

fn is_permitted(event: &Event, failure: &Failure) -> bool {
    if !event.fault.is_planned() {
        return true;
    }
    // A connection that still worked after the process had exited did not depend on it.
    let stopping = event.stopping.as_ref().filter(|stopping| failure.alive_at < stopping.end);
    let (Cause::Closed, Some(stopping)) = (&failure.cause, stopping) else { return false };
    // A drained primary hands over before it gets SIGTERM.
    let primary_stops = event.primary.is_some_and(|primary| event.victims.contains(&primary));
    let used_primary = failure.kind.may_be_relayed() || event.primary == Some(failure.node);
    (primary_stops && used_primary)
        || (event.victims.contains(&failure.node) && failure.at >= stopping.start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::Fault;

    /// Node 1 is drained from 100 on, gets SIGTERM at 200, and has exited at 300. Node 3 is not running.
    fn drain(primary: Option<usize>) -> Event {
        Event {
            during: 100..400,
            victims: vec![1],
            absent: vec![3],
            primary,
            stopping: Some(200..300),
            ..Event::new(Fault::Drain, 0)
        }
    }

    fn failure(node: usize, at: u64, cause: Cause) -> Failure {
        let command = "GET k".to_owned();
        Failure { at, alive_at: 1, node, kind: Kind::Cache, level: Level::Quorum, command, cause }
    }

    #[test]
    fn planned_work_closes_only_connections_to_a_stopping_node_or_a_former_primary() {
        let closed = |node, at| failure(node, at, Cause::Closed);
        let pinging = |node| Failure { kind: Kind::Ping, ..closed(node, 150) };
        let survivor = |node| Failure { alive_at: 310, ..closed(node, 320) };
        for (name, primary, failure, is_violation) in [
            ("the stopping node", None, closed(1, 250), false),
            ("noticed after its exit", None, closed(1, 350), false),
            ("before SIGTERM", None, closed(1, 150), true),
            ("its next process", None, survivor(1), true),
            ("another node", None, closed(0, 250), true),
            ("relayed to the former primary", Some(1), closed(0, 150), false),
            ("relayed to the new primary", Some(1), survivor(0), true),
            ("relayed to a primary that stays", Some(2), closed(0, 250), true),
            ("never relayed", Some(1), pinging(0), true),
            ("at the former primary", Some(1), pinging(1), false),
            ("refused while it is down", None, failure(1, 350, Cause::Refused), false),
            ("refused before SIGTERM", None, failure(1, 150, Cause::Refused), true),
            ("refused by another node", Some(1), failure(0, 250, Cause::Refused), true),
            ("refused by an absent node", None, failure(3, 150, Cause::Refused), false),
            ("a timeout", Some(1), failure(1, 250, Cause::NoAnswer), true),
            ("an error", Some(1), failure(1, 250, Cause::Reply("LOADING".into())), true),
            ("the event before", None, closed(0, 99), false),
            ("the event after", None, closed(0, 400), false),
        ] {
            let found = violations(&drain(primary), &[failure], Clock::start());
            assert_eq!(found.len(), usize::from(is_violation), "{name}: {found:?}");
        }
    }

    #[test]
    fn a_violation_names_its_circumstances_and_an_unplanned_fault_only_counts_errors() {
        let failures = [260, 250].map(|at| failure(0, at, Cause::Reply("UNKNOWN why".into())));
        let found = violations(&drain(Some(1)), &failures, Clock::start());
        let expected = "drained (node 1, primary): node 0, quorum, cache client, `GET k`: UNKNOWN why (2 in all";
        assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
        let kill = Event { fault: Fault::KillLeader, ..drain(None) };
        assert_eq!(violations(&kill, &failures, Clock::start()).len(), 0);
        assert_eq!(during(&kill, &failures).count(), 2);
    }
}
