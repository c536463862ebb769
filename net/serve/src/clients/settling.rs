//! This module waits until the writes that a lane's connections have begun are finished, wherever they are: in a mailbox,
//! behind a lock, in the queue for the permit or on a helper thread. Their replies show that.
//!
//! They cannot be cancelled instead, because a later command of their pipeline may have run. The caller must already keep
//! further writes from beginning (`docs/decisions/settling.md`).

use ringlane_base::Millis;
use ringlane_command::{Flags, Run, ServeCommand};
use ringlane_message::ask::Settling;

use crate::clients::connection::Connection;
use crate::clients::parked::Reason;
use crate::lane::state::LaneState;
use crate::replies::fetch;

/// The most connections that one call of `advance` looks at.
const SETTLED_PER_SLICE: usize = 256;
/// The longest time for which a closed connection is kept. After that, nothing waits for its writes any more.
pub const LINGERING_MS_MAX: u64 = 60_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Pause,
    /// Only killed connections are awaited, and each is then closed.
    Kill,
    /// A single atomic command is not awaited, because a snapshot has all of it or nothing.
    Snapshot,
    /// A connection that misses the deadline is closed, so that no write is acknowledged after the last save.
    Shutdown,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// There are more connections to look at.
    More,
    /// A reply or the deadline has to come first.
    Waits,
    Done,
}

/// Continues the wait by one slice.
pub fn advance(state: &mut LaneState, settling: &mut Settling, purpose: Purpose) -> Progress {
    let places = state.clients.connections.places();
    for index in (settling.next..places).take(SETTLED_PER_SLICE) {
        let connection = state.clients.connections.at(index);
        if let Some(connection) = connection.filter(|it| it.is_killed || purpose != Purpose::Kill) {
            let (id, replies) = (connection.id, &connection.replies);
            let known = settling.awaited.filter(|(awaited, _)| *awaited == id);
            let (_, until) = *settling.awaited.insert(known.unwrap_or((id, replies.next_place())));
            let is_busy = replies.is_owed_before(until) && may_be_writing(connection, purpose);
            if is_busy && state.store.now().steady < settling.deadline {
                fetch::hurry(&mut state.clients, id);
                return Progress::Waits;
            }
            settling.has_timed_out |= is_busy;
            if purpose == Purpose::Kill {
                state.close(id);
            } else if is_busy && purpose == Purpose::Shutdown {
                state.close(id);
                state.clients.connections.running(id).lingers_until = Some(settling.deadline);
                state.clients.closing.push(id);
            }
        }
        settling.next = index + 1;
    }
    if settling.next < places { Progress::More } else { Progress::Done }
}

/// Returns true if a closed connection has to stay in its lane's table, because only its replies show when its writes
/// have finished. Its socket is closed at once. It does not stay while the memory of its buffers is needed.
pub fn linger(connection: &mut Connection, now: Millis) -> bool {
    let until = connection.lingers_until.unwrap_or(now.plus(LINGERING_MS_MAX));
    let lingers = now < until
        && !connection.awaits_last_save
        && !connection.is_memory_constrained
        && may_be_writing(connection, Purpose::Kill);
    if lingers {
        (connection.lingers_until, connection.socket) = (Some(until), None);
    }
    lingers
}

/// Whether an unanswered command of the connection may be a write that has to be awaited. Only the last command is known,
/// so all earlier ones count as writes.
pub fn may_be_writing(connection: &Connection, purpose: Purpose) -> bool {
    // The long polls of another region may take minutes.
    if connection.session.has_pulled {
        return false;
    }
    let is_last_harmless = || {
        connection.blocked.is_some()
            || connection.last_command().is_some_and(|spec| {
                let may_write = spec.may_replicate()
                    || spec.flags.contains(Flags::RUNS_QUEUED)
                    || matches!(spec.run, Run::Serve(ServeCommand::With));
                !may_write || (purpose == Purpose::Snapshot && !spec.merge.is_by_key())
            })
    };
    match connection.replies.commands_in_progress() {
        0 => false,
        1 if connection.parked.has(Reason::Command) => !is_last_harmless(),
        _ => true,
    }
}
