//! This file limits the *wide reads* that a lane runs at once. Those are the MGETs whose parts together are expected to take
//! more memory than a client may hold without being counted. The client budget counts a part only once it is fetched or its
//! reply is complete, so a burst of wide reads waits here, before it begins.

use ringlane_hooks::threshold::Threshold;
use ringlane_io::ring::{ConnectionId, TICK_MS};
use ringlane_memory::{SHORT_BYTES, SPARE_AFTER_MS};

use crate::clients::connection::{Connection, Connections, Phase};
use crate::clients::parked::{Parked, Reason, Wait};
use crate::execute::call::{Admission, Call, Stop};
use crate::lane::state::{LaneClients, LaneState};

/// An MGET that is expected to take more than this is a wide read.
const NARROW_BYTES_MAX: Threshold = Threshold::new(SHORT_BYTES, 1);
/// The most room that a lane has for wide reads.
pub const ROOM_BYTES_MAX: usize = 64 << 20;

/// The wide reads of a lane that have been admitted, and whose replies are not complete.
#[derive(Default)]
pub struct WideReads {
    admitted: Vec<Read>,
    /// The memory that they are expected to take.
    bytes: usize,
    /// A further read is admitted while they take no more than this.
    room_bytes: usize,
    /// For this long, connections have waited and no read has finished.
    stalled_ms: u64,
}

struct Read {
    connection: ConnectionId,
    /// The sequence number of its reply.
    sequence: u32,
    bytes: usize,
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
        if !self.has_room() || parked.count(Reason::WideReads) > 0 {
            parked.park(connection, Wait::WideRead { bytes });
            return Err(Stop::Parked);
        }
        self.admit(connection, bytes);
        Ok(())
    }

    fn admit(&mut self, connection: &Connection, bytes: usize) {
        let (connection, sequence) = (connection.id, connection.replies.next_place());
        self.admitted.push(Read { connection, sequence, bytes, has_seen_tick: false });
        self.bytes += bytes;
    }

    /// Returns whether it has forgotten any read.
    fn forget_if(&mut self, is_over: impl FnMut(&mut Read) -> bool) -> bool {
        let bytes: usize = self.admitted.extract_if(.., is_over).map(|it| it.bytes).sum();
        self.bytes -= bytes;
        bytes > 0
    }

    fn forget_finished(&mut self, connections: &mut Connections) {
        let has_progressed = self.forget_if(|read| {
            connections.get(read.connection).is_none_or(|it| {
                let has_begun = it.replies.next_place() != read.sequence;
                it.phase == Phase::Closing || (has_begun && !it.replies.is_owed(read.sequence))
            })
        });
        if has_progressed {
            self.stalled_ms = 0;
        }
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
        let LaneClients { connections, parked, .. } = &mut state.clients;
        let first = parked.unpark_next(Reason::WideReads, connections);
        resume(state, first);
    }
}

/// While the admitted reads are stalled, each tick admits the connection that has waited least. The others have probably
/// come with the stalled ones.
pub fn tick(state: &mut LaneState) {
    let LaneClients { connections, parked, wide_reads, .. } = &mut state.clients;
    wide_reads.forget_stuck(connections, state.store.now().steady.0);
    let is_awaited = parked.count(Reason::WideReads) > 0;
    wide_reads.stalled_ms = if is_awaited { wide_reads.stalled_ms + TICK_MS } else { 0 };
    if wide_reads.stalled_ms > SPARE_AFTER_MS {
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
