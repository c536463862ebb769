//! This file limits the *wide reads* that a lane runs at once. Those are the MGETs whose parts together are expected to take
//! more memory than a client may hold without being counted. The client budget counts a part only once it is fetched or its
//! reply is complete, so a burst of wide reads waits here, before it begins.

use ringlane_hooks::threshold::Threshold;
use ringlane_io::ring::{ConnectionId, TICK_MS};
use ringlane_memory::{SHORT_BYTES, SPARE_AFTER_MS, STALL_MS_MAX};

use crate::clients::connection::{Connection, Connections, Phase};
use crate::clients::parked::{Parked, Reason, Wait};
use crate::execute::call::{Admission, Call, Stop};
use crate::lane::state::{LaneClients, LaneState};
use crate::replies::allowance::UNASKED_BYTES_MIN;

/// An MGET that is expected to take more than this is a wide read.
const NARROW_BYTES_MAX: Threshold = Threshold::new(SHORT_BYTES, 1);
/// The most room that a lane has for wide reads.
pub const ROOM_BYTES_MAX: usize = 64 << 20;
/// A stalled queue is emptied within so many ticks, unless that would take more than one connection for each.
const DRAIN_TICKS: u64 = STALL_MS_MAX / TICK_MS;

/// The wide reads of a lane that have been admitted, and whose replies are not complete.
#[derive(Default)]
pub struct WideReads {
    admitted: Vec<Read>,
    /// The memory that they are expected to take.
    bytes: usize,
    /// The part of `bytes` for the reads that are expected to fetch nothing, and so never wait for the budget.
    prompt_bytes: usize,
    /// A further read is admitted while they take no more than this.
    room_bytes: usize,
    /// For this long, connections have waited and none has been admitted in its turn.
    stalled_ms: u64,
    /// The most connections that have waited at a tick since the queue was last empty.
    longest_queue: u64,
}

struct Read {
    connection: ConnectionId,
    /// The sequence number of its reply.
    sequence: u32,
    bytes: usize,
    is_prompt: bool,
    has_seen_tick: bool,
}

impl WideReads {
    /// Takes this lane's share of the client budget.
    pub fn set_budget(&mut self, bytes: usize) {
        self.room_bytes = bytes.min(ROOM_BYTES_MAX);
    }

    fn has_room(&self) -> bool {
        self.bytes <= self.room_bytes
    }

    /// Admits a connection's next command, or parks the connection behind those that wait.
    fn ask(&mut self, parked: &mut Parked, connection: &mut Connection, bytes: usize) -> Admission {
        let next = (connection.id, connection.replies.next_place());
        if self.admitted.iter().rev().any(|it| (it.connection, it.sequence) == next) {
            return Ok(());
        }
        let may_begin = if is_prompt(connection) {
            self.prompt_bytes <= self.room_bytes
        } else {
            self.has_room() && parked.count(Reason::WideReads) == 0
        };
        if !may_begin {
            parked.park(connection, Wait::WideRead { bytes });
            return Err(Stop::Parked);
        }
        self.admit(connection, bytes);
        Ok(())
    }

    fn admit(&mut self, connection: &Connection, bytes: usize) {
        let is_prompt = is_prompt(connection);
        let (connection, sequence) = (connection.id, connection.replies.next_place());
        self.admitted.push(Read { connection, sequence, bytes, is_prompt, has_seen_tick: false });
        self.bytes += bytes;
        self.prompt_bytes += if is_prompt { bytes } else { 0 };
    }

    fn forget_if(&mut self, is_over: impl FnMut(&mut Read) -> bool) {
        for read in self.admitted.extract_if(.., is_over) {
            self.bytes -= read.bytes;
            self.prompt_bytes -= if read.is_prompt { read.bytes } else { 0 };
        }
    }

    fn forget_finished(&mut self, connections: &mut Connections) {
        self.forget_if(|read| {
            connections.get(read.connection).is_none_or(|it| {
                let has_begun = it.replies.next_place() != read.sequence;
                it.phase == Phase::Closing || (has_begun && !it.replies.is_owed(read.sequence))
            })
        });
    }

    /// Counts a tick, and returns whether the queue has stood still for so long that a connection passes. The lanes that wait
    /// for the budget share one overdraft, so a short queue moves that many times as slowly without being stalled.
    fn is_overdue(&mut self, queue: usize, waiting_lanes: usize) -> bool {
        if queue == 0 {
            (self.stalled_ms, self.longest_queue) = (0, 0);
            return false;
        }
        self.stalled_ms += TICK_MS;
        self.longest_queue = self.longest_queue.max(queue as u64);
        let ticks = (DRAIN_TICKS / self.longest_queue).min(waiting_lanes as u64).max(1);
        let is_overdue = self.stalled_ms >= SPARE_AFTER_MS + ticks * TICK_MS;
        if is_overdue {
            self.stalled_ms = SPARE_AFTER_MS;
        }
        is_overdue
    }

    /// From its second tick on, a read counts only while it fetches parts, or waits for the budget to do so. A locked slot, a
    /// slow origin or a client that does not read therefore holds up nobody for long.
    fn forget_stuck(&mut self, connections: &mut Connections, now_ms: u64) {
        self.forget_if(|read| {
            std::mem::replace(&mut read.has_seen_tick, true)
                && connections.get(read.connection).is_none_or(|it| {
                    it.offered.is_none() || it.stalled_ms(now_ms) >= SPARE_AFTER_MS
                })
        });
    }
}

/// Whether the values of a connection's next MGET will probably fit into any allowance.
fn is_prompt(connection: &Connection) -> bool {
    connection.part_bytes() < UNASKED_BYTES_MIN
}

/// Decides whether an MGET of keys on several lanes begins now.
#[inline]
pub fn check(clients: &mut LaneClients, call: &Call<'_>) -> Admission {
    let connection = clients.connections.running(call.connection);
    let bytes = (call.args.len() - 1) * connection.part_bytes();
    if bytes <= NARROW_BYTES_MAX.get() {
        return Ok(());
    }
    clients.wide_reads.ask(&mut clients.parked, connection, bytes)
}

#[inline]
pub fn is_due(clients: &LaneClients) -> bool {
    clients.parked.count(Reason::WideReads) > 0 && clients.wide_reads.has_room()
}

/// Gives the room of finished reads to the connections that have waited longest.
#[inline]
pub fn end_turn(state: &mut LaneState) {
    let LaneClients { connections, wide_reads, .. } = &mut state.clients;
    if wide_reads.bytes > 0 {
        wide_reads.forget_finished(connections);
    }
    while is_due(&state.clients) {
        let LaneClients { connections, parked, wide_reads, .. } = &mut state.clients;
        wide_reads.stalled_ms = 0;
        let first = parked.unpark_next(Reason::WideReads, connections);
        resume(state, first);
    }
}

/// While the queue stands still, admits the connection that has waited least. The others have probably come with the stalled
/// reads.
pub fn tick(state: &mut LaneState) {
    let LaneClients { connections, parked, wide_reads, client_memory, .. } = &mut state.clients;
    wide_reads.forget_stuck(connections, state.store.now().steady.0);
    let waiting_lanes = client_memory.budget().waiting_lanes();
    if wide_reads.is_overdue(parked.count(Reason::WideReads), waiting_lanes) {
        let last = parked.unpark_last(Reason::WideReads, connections);
        resume(state, last);
    }
}

#[cold]
fn resume(state: &mut LaneState, unparked: Option<(ConnectionId, Wait)>) {
    if let Some((id, Wait::WideRead { bytes })) = unparked
        && let Some(connection) = state.clients.connections.get(id)
    {
        state.clients.wide_reads.admit(connection, bytes);
        state.clients.resume.push(id);
        state.mark_ready(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_queue_is_emptied_in_a_bounded_time_however_many_lanes_wait() {
        for (length, lanes, expected_ms) in
            [(1, 0, 250), (1, 16, 1000), (12, 16, 9800), (195, 9, 9950), (1000, 64, 50_200)]
        {
            let (mut reads, mut queue, mut waited_ms) = (WideReads::default(), length, 0);
            while queue > 0 {
                queue -= usize::from(reads.is_overdue(queue, lanes));
                waited_ms += TICK_MS;
            }
            assert_eq!(waited_ms, expected_ms, "{length} connections, {lanes} lanes");
        }
    }
}
