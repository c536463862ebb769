//! This module chooses the connections whose input is parsed next, and plans, executes and finishes a batch of their
//! commands.

use ringlane_io::ring::{ConnectionId, RECEIVE_BUFFER_BYTES};
use ringlane_memory::Standing;
use ringlane_store::thread_allocated;

use super::{Lane, long_values};
use crate::clients::connection::{Connection, Lists};
use crate::clients::parked::{Reason, Wait};
use crate::execute::batch::{InputBytes, Source};
use crate::lane::state::{LaneBudget, LaneState};
use crate::memory::intake::discard_long_commands;
use crate::wait::lease_tasks::LeaseTask;

/// Bytes that have arrived and wait for their batch.
pub(super) struct Arrival {
    pub(super) connection: ConnectionId,
    pub(super) buffer: u16,
    pub(super) length: usize,
    /// The turn in which they arrived.
    pub(super) turn: u64,
    /// The connection has received all pushes that were under way when these bytes arrived.
    pub(super) has_passed_barrier: bool,
    /// The bytes have waited for memory until the next measurement. They must now be copied out of the ring's buffer,
    /// which the links need.
    pub(super) is_overdue: bool,
}

impl Lane {
    /// Reacts to a new measurement of the process's memory, and resumes deferred input if the lane may allocate again.
    #[inline]
    pub(super) fn follow_account(&mut self) {
        let LaneState { budget: LaneBudget { credit, .. }, shared, lane, .. } = &mut self.state;
        let was_closed = credit.is_closed();
        if let Some(standing) = credit.follow(shared.memory.account(), shared.memory.lane(*lane))
            && (was_closed || standing >= Standing::Overdrawn)
        {
            self.resume_deferred_input(standing);
        }
    }

    #[cold]
    fn resume_deferred_input(&mut self, standing: Standing) {
        self.state.budget.pacer.request_settling();
        if standing == Standing::Exhausted {
            discard_long_commands(&mut self.state);
        }
        let is_closed = self.state.budget.credit.is_closed();
        // Without memory, a standalone server leaves the input in the ring's buffers. A cluster node must free them for
        // its links, which deliver the evictions that make room on a replica.
        if is_closed && self.state.cluster.nodes.is_none() {
            return;
        }
        while let Some(arrival) = self.deferred.pop_back() {
            self.arrivals.push_front(Arrival { is_overdue: is_closed, ..arrival });
        }
        if is_closed {
            return;
        }
        self.state.send_waiting_orders();
        let state = &mut self.state;
        while let Some((id, _)) =
            state.clients.parked.unpark_next(Reason::MemoryCredit, &mut state.clients.connections)
        {
            state.clients.resume.push(id);
        }
    }

    /// While requests are throttled, copies client input out of the ring's buffers, because the links need them.
    pub(super) fn free_receive_buffers(&mut self) {
        if self.state.cluster.nodes.is_some() && self.state.budget.pacer.must_wait() {
            self.tls.begin_batch();
            let source = self.next_arrived(true);
            debug_assert!(source.is_none(), "all input is kept");
        }
    }

    /// Whether input that was left over from earlier turns may run.
    #[inline]
    pub(super) fn may_run_left_overs(&self) -> bool {
        !self.state.budget.credit.is_closed()
    }

    /// Whether bytes of a connection are in the ring's buffers.
    pub(super) fn has_arrivals_of(&self, id: ConnectionId) -> bool {
        let mut here = self.arrivals.iter().chain(&self.deferred);
        here.any(|arrival| arrival.connection == id) || self.push_barrier.has_any_of(id)
    }

    /// Parses, prefetches and executes one batch. Returns false if there was nothing to do.
    pub(super) fn run_batch(&mut self) -> bool {
        if !self.push_barrier.is_empty() {
            self.catch_up();
        }
        if self.arrivals.is_empty() && self.state.clients.ready.is_empty() {
            self.state.end_run();
            return false;
        }
        self.tls.begin_batch();
        let mut batch = std::mem::take(&mut self.batch);
        while !batch.is_full()
            && batch.sources.len() < usize::from(ringlane_io::ring::RECEIVE_BUFFERS)
        {
            let Some(source) = self.next_source() else { break };
            batch.sources.push(source);
            let index = batch.sources.len() as u32 - 1;
            self.state.plan(&mut batch, index, &self.ring);
        }
        let any = !batch.sources.is_empty();
        self.state.prefetch(&mut batch, &self.ring);
        let allocated = self.state.budget.credit.is_closed().then(thread_allocated);
        let taken = self.state.execute_batch(&batch, &mut self.unfinished, &self.ring);
        if let Some(before) = allocated {
            self.state.budget.credit.note_short_commands(thread_allocated().wrapping_sub(before));
        }
        batch.fit(taken, self.state.config.batch_ticks);
        self.state.finish_batch(&mut batch, &mut self.unfinished, &mut self.ring);
        self.batch = batch;
        any
    }

    /// Returns the next input to parse. The connection that has waited for more turns comes first, so that neither
    /// single commands nor long pipelines starve the others.
    fn next_source(&mut self) -> Option<Source> {
        let left_over = self.state.clients.ready.front().map_or(u64::MAX, |(_, turn)| *turn);
        if self.arrivals.front().is_some_and(|arrival| arrival.turn <= left_over) {
            self.next_arrived(false).or_else(|| self.next_left_over())
        } else {
            self.next_left_over().or_else(|| self.next_arrived(false))
        }
    }

    /// Returns the next newly received input. With `keeps_all`, all such input is copied to its connections' buffers
    /// instead.
    fn next_arrived(&mut self, keeps_all: bool) -> Option<Source> {
        while let Some(arrival) = self.arrivals.pop_front() {
            let (id, buffer, length) = (arrival.connection, arrival.buffer, arrival.length);
            let Some(connection) = self.state.clients.connections.get(id) else {
                self.ring.recycle(buffer);
                continue;
            };
            if connection.receives_pushes() && !arrival.has_passed_barrier {
                self.check_push_barrier(arrival);
                continue;
            }
            connection.session.active_ms = self.state.store.now().steady.0;
            if length == RECEIVE_BUFFER_BYTES && long_values::begins(connection) {
                self.ring.cancel_receive(id);
            }
            let credit = &self.state.budget.credit;
            let lacks_credit = credit.is_closed()
                && (credit.stops_short_commands() || !is_short(connection, length));
            if lacks_credit {
                self.state.clients.parked.park_once(connection, Wait::MemoryCredit);
                if !arrival.is_overdue {
                    // Exempt this input from the push barrier. If the client began to receive pushes meanwhile, the
                    // barrier could queue it behind later input.
                    self.deferred.push_back(Arrival { has_passed_barrier: true, ..arrival });
                    continue;
                }
            }
            if connection.leaving_for.is_some() && !connection.receiving {
                // The connection's move to another lane may have been waiting for these bytes.
                self.state.clients.leaving.push(id);
            }
            self.state.clients.client_memory.tell(connection);
            let waits = !connection.input.is_empty()
                || !connection.may_execute()
                || lacks_credit
                || keeps_all;
            if connection.lists.contains(Lists::BATCH) {
                // Earlier bytes of the connection are in the current batch, so these wait for the next one.
                self.arrivals.push_front(arrival);
                break;
            }
            if connection.is_encoded() {
                if !self.tls.may_decrypt() {
                    self.arrivals.push_front(arrival);
                    break;
                }
                self.decode(id, Some(&arrival));
                self.ring.recycle(buffer);
                if !waits
                    && let Some(connection) = self.state.clients.connections.get(id)
                    && !connection.input.is_empty()
                {
                    return Some(kept_source(connection));
                }
            } else if waits {
                connection.input.push(self.ring.received(buffer, length));
                self.ring.recycle(buffer);
            } else {
                connection.lists.insert(Lists::BATCH);
                let bytes = InputBytes::Received { buffer, length };
                return Some(Source { connection: id, bytes, from: 0, starved: false });
            }
            self.state.clients.pause_reading_if_full(id, &mut self.ring);
            self.state.clients.count_input(id);
            self.state.clients.park_if_over_budget(id, &mut self.ring);
            self.state.mark_ready(id);
        }
        None
    }

    /// Returns the next input that was left over from an earlier turn.
    fn next_left_over(&mut self) -> Option<Source> {
        if !self.may_run_left_overs() {
            return None;
        }
        for _ in 0..self.state.clients.ready.len() {
            let (id, turn) = self.state.clients.ready.pop_front()?;
            let Some(connection) = self.state.clients.connections.get(id) else { continue };
            if connection.lists.contains(Lists::BATCH) {
                self.state.clients.ready.push_back((id, turn));
                continue;
            }
            connection.lists.remove(Lists::READY);
            self.state.clients.client_memory.tell(connection);
            if connection.input.is_empty() || !connection.may_execute() {
                // The client may be waiting for its own lease, while the SET that would end it is stuck in this input.
                // Count the input as a further command, which ends such waits.
                if connection.is_held_up_by_leases()
                    && connection.leases.note_command(None, connection.replies.next_place())
                {
                    self.state.watchers.blocked.lease_tasks().push(LeaseTask::Review(id));
                }
                if connection.upstream.is_some() {
                    self.relays.due.push(id);
                }
                if connection.parked.has(Reason::InputFull) {
                    // The connection may now be waiting for its client to read, in which case receiving must resume.
                    self.state.clients.resume.push(id);
                }
                continue;
            }
            return Some(kept_source(connection));
        }
        None
    }
}

/// Whether the new bytes fill less than a receive buffer and are the connection's only pending input. Such commands
/// take little memory, unless their replies are long.
fn is_short(connection: &Connection, length: usize) -> bool {
    length < RECEIVE_BUFFER_BYTES
        && !connection.parked.has(Reason::MemoryCredit)
        && connection.input.is_empty()
        && connection.input.parser.is_idle()
}

/// Lends a connection's buffered input to the batch.
fn kept_source(connection: &mut Connection) -> Source {
    connection.lists.insert(Lists::BATCH);
    let bytes = InputBytes::Kept(std::mem::take(&mut connection.input.bytes));
    let from = std::mem::take(&mut connection.input.start);
    connection.input.seen = 0;
    Source { connection: connection.id, bytes, from, starved: false }
}
