//! This file keeps a cluster client's SCAN, KEYS or flush from missing the keys of a shard that moves. The client sends
//! such a command to each primary in its slot map, and none of them can answer `MOVED`. They fail with `CLUSTERDOWN`
//! instead, on which clients read the map again (`docs/decisions/lane-ports.md`).

use std::collections::VecDeque;

use ringlane_base::{LaneId, Millis, Owners, Shard};
use ringlane_command::keys::keyspace::scan_cursor;
use ringlane_command::{Args, CommandError, CommandSpec, Merge};
use ringlane_session::Session;

/// For this long after a lane has lost a shard, even a new connection may come from a client with the old map.
const RECENT_MS: u64 = 500;
/// A connection that has sent so many commands since a loss would have met a `MOVED` if its map were outdated.
const PROVING_COMMANDS: u64 = 16;
/// A lane remembers so many unfinished scans. Those that have been idle for longest then continue unchecked.
const SCANS_MAX: usize = 1024;

const OUTDATED_MAP: CommandError = CommandError::Fixed(
    "CLUSTERDOWN Shards have left this primary, so the command could miss keys. Read the slot map again, and repeat the \
     command at every primary.",
);
const NO_PRIMARY: CommandError = CommandError::Fixed(
    "CLUSTERDOWN Some shards have no primary at the moment, so the command could miss keys. Read the slot map again, and \
     repeat the command at every primary.",
);
const OUTDATED_SCAN: CommandError = CommandError::Fixed(
    "CLUSTERDOWN Shards have moved during this scan, so it could miss keys. Read the slot map again, and restart the \
     scan at every primary.",
);

/// What one lane knows of the changes of owners.
#[derive(Default)]
pub struct ShardMoves {
    /// The number of times that any shard of the cluster has changed its owner.
    count: u64,
    lost_at: Option<Millis>,
    /// The next cursor of each unfinished scan, with the count at its beginning. The most recent one comes last.
    scans: VecDeque<(u64, u64)>,
}

impl ShardMoves {
    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn note_move(&mut self) {
        self.count += 1;
    }

    /// Notes that this lane has lost a shard, which the clients of its port may not know.
    pub fn note_loss<'a>(&mut self, sessions: impl Iterator<Item = &'a mut Session>, now: Millis) {
        self.lost_at = Some(now);
        sessions.for_each(|it| it.knows_map_after = it.commands + PROVING_COMMANDS);
    }

    /// Checks a command on whole databases at the lane's port.
    pub fn admit(
        &mut self,
        session: &mut Session,
        spec: &CommandSpec,
        args: Args<'_>,
        owners: &Owners,
        now: Millis,
    ) -> Result<(), CommandError> {
        // The slot map already names a lane for such a shard, perhaps this one.
        let check_owners = || {
            let is_whole = Shard::all().all(|it| owners.lane_of_shard(it) != LaneId::NOBODY);
            is_whole.then_some(()).ok_or(NO_PRIMARY)
        };
        match spec.merge {
            Merge::Cursor => match scan_cursor(&args[1]) {
                Ok(0) => check_owners().and_then(|()| self.check_map(session, now)),
                Ok(cursor) => {
                    self.continue_scan(cursor).inspect_err(|_| session.knows_map_after = 0)
                }
                Err(_) => Ok(()),
            },
            Merge::BroadcastJoin | Merge::BroadcastOk => {
                check_owners().and_then(|()| self.check_map(session, now))
            }
            Merge::Single
            | Merge::Ordered
            | Merge::Sum
            | Merge::Together
            | Merge::BroadcastSum
            | Merge::Pick => Ok(()),
        }
    }

    /// Ends a call of SCAN that has begun at this count.
    pub fn end_call(&mut self, count: u64, next_cursor: u64) -> Result<(), CommandError> {
        if count != self.count {
            return Err(OUTDATED_SCAN);
        }
        if next_cursor != 0 {
            if self.scans.len() == SCANS_MAX {
                self.scans.pop_front();
            }
            self.scans.push_back((next_cursor, count));
        }
        Ok(())
    }

    /// A connection is told only once, because its client has no other way to show that it has read the map.
    fn check_map(&self, session: &mut Session, now: Millis) -> Result<(), CommandError> {
        let is_outdated = session.commands < std::mem::take(&mut session.knows_map_after);
        let is_recent = self.lost_at.is_some_and(|at| now.since(at) < RECENT_MS);
        if is_outdated || is_recent { Err(OUTDATED_MAP) } else { Ok(()) }
    }

    /// An outdated scan is kept, so that it also fails if its client repeats the call.
    fn continue_scan(&mut self, cursor: u64) -> Result<(), CommandError> {
        match self.scans.iter().rposition(|(next, _)| *next == cursor) {
            Some(at) if self.scans[at].1 != self.count => Err(OUTDATED_SCAN),
            Some(at) => {
                self.scans.remove(at);
                Ok(())
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_io::address::Address;
    use ringlane_io::listeners::PortKind;

    use super::*;

    #[test]
    fn a_scan_fails_after_a_move_although_a_newer_one_passes_the_same_cursor() {
        let mut moves = ShardMoves::default();
        moves.end_call(0, 7).unwrap();
        moves.note_move();
        assert_eq!([(); 2].map(|()| moves.continue_scan(7).is_ok()), [false; 2]);
        assert!(moves.end_call(0, 0).is_err());
        moves.end_call(1, 7).unwrap();
        assert_eq!([(); 2].map(|()| moves.continue_scan(7).is_ok()), [true, false]);
    }

    #[test]
    fn the_oldest_of_too_many_scans_is_forgotten() {
        let mut moves = ShardMoves::default();
        (1..=SCANS_MAX as u64 + 1).for_each(|cursor| moves.end_call(0, cursor).unwrap());
        moves.note_move();
        assert_eq!([1, 2].map(|cursor| moves.continue_scan(cursor).is_ok()), [true, false]);
    }

    #[test]
    fn only_a_connection_that_has_been_quiet_since_a_loss_is_refused_later() {
        let connect = || Session::new(1, PortKind::Lane, Address::LOCAL, Address::LOCAL, 0);
        let (mut moves, mut quiet, mut busy) = (ShardMoves::default(), connect(), connect());
        moves.note_loss([&mut quiet, &mut busy].into_iter(), Millis(0));
        busy.commands += PROVING_COMMANDS;
        let passes = |session: &mut Session, ms| moves.check_map(session, Millis(ms)).is_ok();
        assert!(!passes(&mut connect(), RECENT_MS - 1));
        assert!(passes(&mut connect(), RECENT_MS) && passes(&mut busy, RECENT_MS));
        assert_eq!([(); 2].map(|()| passes(&mut quiet, RECENT_MS)), [false, true]);
    }
}
