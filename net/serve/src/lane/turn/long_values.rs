//! This module reads the rest of a long value from its socket straight into the value's own memory, which saves a copy
//! and a batch for each receive buffer. The ring must not receive from that socket meanwhile, so a connection that has
//! recently sent such a value uses single receives of one buffer each instead of a multishot receive.

use std::os::fd::RawFd;

use ringlane_io::ring::ConnectionId;

use super::Lane;
use crate::clients::connection::Connection;
use crate::lane::state::LaneState;

/// For shorter values, the saved copy is not worth the extra system call.
const VALUE_BYTES_MIN: usize = 48 << 10;

/// The maximum number of bytes that one turn reads directly into values.
pub(super) const TURN_BYTES_MAX: usize = 512 << 10;

/// While memory is plentiful, this much of a value is allocated before it has arrived, but at most twice as much as
/// the client has sent so far.
const RESERVED_BYTES_MAX: usize = 2 << 20;

/// The number of buffers without a long value after which a connection returns to multishot receives.
const SINGLE_RECEIVES: u8 = 8;

#[inline]
fn is_arriving(connection: &Connection) -> bool {
    connection.input.parser.arriving_blob_bytes().is_some_and(|it| it >= VALUE_BYTES_MIN)
        && !connection.is_encoded()
        && !connection.is_on_channel()
        && connection.session.speaks_for.is_none()
}

/// Checks for a long value when a buffer has arrived. Returns true if the connection's multishot receive has to be
/// cancelled.
#[inline]
pub(super) fn begins(connection: &mut Connection) -> bool {
    is_arriving(connection)
        && std::mem::replace(&mut connection.input.single_receives, SINGLE_RECEIVES) == 0
        && connection.receiving
}

/// Reads up to `bytes_max` available bytes into the spare capacity of `value`. Errors and the end of the input are left
/// for the next receive to report.
fn read_into(socket: RawFd, value: &mut Vec<u8>, bytes_max: usize) {
    let room = value.spare_capacity_mut();
    // SAFETY: the kernel writes only within the spare capacity, and returns how much of it is now initialised.
    unsafe {
        let read = libc::recv(
            socket,
            room.as_mut_ptr().cast(),
            room.len().min(bytes_max),
            libc::MSG_DONTWAIT,
        );
        value.set_len(value.len() + usize::try_from(read).unwrap_or(0));
    }
}

impl Lane {
    /// Reads more of a long value for a connection without an active receive, and deducts the bytes from `turn_bytes`.
    /// Returns true if reading must continue in the next turn.
    pub(super) fn read_long_value(&mut self, id: ConnectionId, turn_bytes: &mut usize) -> bool {
        let is_next =
            |it: &mut Connection| is_arriving(it) && it.input.is_empty() && it.may_execute();
        if !self.state.clients.connections.get(id).is_some_and(is_next) || self.has_arrivals_of(id)
        {
            return false;
        }
        let LaneState { clients, budget, metrics, config, store, .. } = &mut self.state;
        if budget.credit.is_closed()
            || budget.pacer.must_wait()
            || clients.client_memory.is_frugal()
        {
            return false;
        }
        let connection = clients.connections.running(id);
        let (socket, input) = (connection.socket(), &mut connection.input);
        let trusted =
            (connection.session.bytes_in as usize + 1).min(RESERVED_BYTES_MAX).next_power_of_two();
        let reserved = input.parser.arriving_blob_bytes().unwrap_or(0).min(trusted);
        if !clients.intake.has_ample_room_for(reserved) {
            return false;
        }
        input.single_receives = SINGLE_RECEIVES;
        if *turn_bytes > 0 {
            let read = input.parser.fill_blob(&config.limits, reserved, |value, missing| {
                read_into(socket, value, missing.min(*turn_bytes));
            });
            *turn_bytes -= read;
            input.received_turn = metrics.stats.turns;
            connection.session.active_ms = store.now().steady.0;
            connection.session.bytes_in += read as u64;
            metrics.stats.bytes_in += read as u64;
            metrics.stats.reads += 1;
            clients.count_input(id);
        }
        *turn_bytes == 0
    }
}
