//! This module chooses the connections whose input is parsed next, and plans, executes and finishes a batch of their
//! commands.

use std::collections::VecDeque;

use super::Lane;
use crate::clients::connection::Connection;
use crate::clients::waits::{Lists, WaitsFor};
use crate::execute::batch::{InputBytes, Source};
use crate::io::ring::{ConnectionId, RECEIVE_BUFFER_BYTES};

/// Bytes that have arrived and wait for their batch.
pub(super) struct Arrival {
    pub(super) connection: ConnectionId,
    pub(super) buffer: u16,
    pub(super) length: usize,
    /// The turn in which they arrived.
    pub(super) turn: u64,
    /// The connection has received all pushes that were under way when these bytes arrived.
    pub(super) has_passed_barrier: bool,
}

/// Input that waits until the lane has memory credit again.
#[derive(Default)]
pub(super) struct DeferredInput {
    /// In the order of their coming.
    arrivals: VecDeque<Arrival>,
    /// Connections whose receiving ended since all buffers were in use.
    pub(super) connections: Vec<ConnectionId>,
}

impl Lane {
    /// Takes up input that waited for memory credit, if the lane has credit again.
    pub(super) fn take_up_credit(&mut self) {
        if !self.state.memory_credit.open_if_looked(&self.state.shared) {
            return;
        }
        self.state.resume.append(&mut self.deferred.connections);
        while let Some(arrival) = self.deferred.arrivals.pop_back() {
            if let Some(connection) = self.state.connections.get(arrival.connection) {
                connection.waits_for.remove(WaitsFor::MEMORY);
            }
            self.arrivals.push_front(arrival);
        }
    }

    /// Whether bytes of a connection are in the ring's buffers.
    pub(super) fn has_arrivals_of(&self, id: ConnectionId) -> bool {
        let mut here = self.arrivals.iter().chain(&self.deferred.arrivals);
        here.any(|arrival| arrival.connection == id) || self.push_barrier.has_any_of(id)
    }

    /// Parses, fetches and executes one batch. False if there was nothing to do.
    pub(super) fn run_batch(&mut self) -> bool {
        if !self.push_barrier.is_empty() {
            self.catch_up();
        }
        self.tls.begin_batch();
        let mut batch = std::mem::take(&mut self.batch);
        while !batch.is_full()
            && batch.sources.len() < usize::from(crate::io::ring::RECEIVE_BUFFERS)
        {
            let Some(source) = self.next_source() else { break };
            batch.sources.push(source);
            let index = batch.sources.len() as u32 - 1;
            self.state.plan(&mut batch, index, &self.ring);
        }
        let any = !batch.sources.is_empty();
        self.state.prefetch(&mut batch, &self.ring);
        let taken = self.state.execute_batch(&batch, &self.ring);
        batch.fit(taken, self.state.batch_ticks);
        self.state.finish_batch(&mut batch, &mut self.ring);
        self.batch = batch;
        any
    }

    /// The next connection's bytes. The connection that has waited for more turns comes first, so
    /// that neither single commands nor pipelines of many batches starve the others.
    fn next_source(&mut self) -> Option<Source> {
        let left_over = self.state.ready.front().map_or(u64::MAX, |(_, turn)| *turn);
        if self.arrivals.front().is_some_and(|arrival| arrival.turn <= left_over) {
            self.next_arrived().or_else(|| self.next_left_over())
        } else {
            self.next_left_over().or_else(|| self.next_arrived())
        }
    }

    /// The next connection's bytes that have just arrived.
    fn next_arrived(&mut self) -> Option<Source> {
        while let Some(arrival) = self.arrivals.pop_front() {
            let (id, buffer, length) = (arrival.connection, arrival.buffer, arrival.length);
            let Some(connection) = self.state.connections.get(id) else {
                self.ring.recycle(buffer);
                continue;
            };
            if connection.is_told() && !arrival.has_passed_barrier {
                self.check_push_barrier(arrival);
                continue;
            }
            connection.session.active_ms = self.state.store.now().steady.0;
            // Input that fits into one buffer passes: it takes little.
            if self.state.memory_credit.is_closed()
                && (connection.waits_for.contains(WaitsFor::MEMORY)
                    || length == RECEIVE_BUFFER_BYTES
                    || !connection.input.is_empty()
                    || !connection.input.parser.is_idle())
            {
                connection.waits_for.insert(WaitsFor::MEMORY);
                // If its client begins to receive pushes, this must not wait behind later input.
                self.deferred.arrivals.push_back(Arrival { has_passed_barrier: true, ..arrival });
                continue;
            }
            self.state.client_memory.tell(connection);
            let waits = !connection.input.is_empty() || !connection.may_execute();
            if connection.lists.contains(Lists::BATCH) {
                // Earlier bytes of the connection are in this very batch: these wait for the next.
                self.arrivals.push_front(arrival);
                break;
            }
            if connection.is_encrypted() {
                if !self.tls.may_decrypt() {
                    self.arrivals.push_front(arrival);
                    break;
                }
                self.decrypt(id, Some(&arrival));
                self.ring.recycle(buffer);
                if !waits && let Some(connection) = self.state.connections.get(id) {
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
            self.state.pause_reading_if_full(id, &mut self.ring);
            self.state.count_input(id);
            self.state.hold_back_if_full(id, &mut self.ring);
            self.state.mark_ready(id);
        }
        None
    }

    /// The next connection's bytes that were left over from an earlier turn.
    fn next_left_over(&mut self) -> Option<Source> {
        for _ in 0..self.state.ready.len() {
            let (id, turn) = self.state.ready.pop_front()?;
            let Some(connection) = self.state.connections.get(id) else { continue };
            if connection.lists.contains(Lists::BATCH) {
                self.state.ready.push_back((id, turn));
                continue;
            }
            connection.lists.remove(Lists::READY);
            self.state.client_memory.tell(connection);
            if connection.input.is_empty() || !connection.may_execute() {
                if connection.upstream.is_some() {
                    self.relays.due.push(id);
                }
                if connection.waits_for.contains(WaitsFor::ROOM) {
                    // It may wait for its client now, and must then be read again.
                    self.state.resume.push(id);
                }
                continue;
            }
            return Some(kept_source(connection));
        }
        None
    }
}

/// Lends a connection's buffered input to the batch.
fn kept_source(connection: &mut Connection) -> Source {
    connection.lists.insert(Lists::BATCH);
    let bytes = InputBytes::Kept(std::mem::take(&mut connection.input.bytes));
    let from = std::mem::take(&mut connection.input.start);
    connection.input.seen = 0;
    Source { connection: connection.id, bytes, from, starved: false }
}
