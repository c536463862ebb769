//! This module lets the relayed clients of a lane share one connection to the primary, the *trunk*, so that one send
//! carries what all of them have in a turn. Each client has a *channel* on it. The ring treats a channel as a socket
//! with a negative descriptor, and gives the same completions for it (`docs/decisions/trunks.md`).
//!
//! ```text
//! client ─▶ upstream ─▶ channel ─┐             ┌─▶ channel ─▶ a connection of the primary
//! client ─▶ upstream ─▶ channel ─┴══ trunk ════┴─▶ channel ─▶ a connection of the primary
//! ```
//! A channel sends only as much as its peer has given it credit for, and gives credit only while it has a receive. So a
//! client that does not read delays no other. Data is never queued here: unlike a socket, a channel still delivers what
//! it has given credit for after its receive has ended.

mod frame;
#[cfg(test)]
mod tests;
mod trunk;

use std::collections::HashMap;
use std::os::fd::{AsRawFd, RawFd};

use crate::address::Address;
use crate::listeners;
use crate::ring::buffers::{LONG_RECEIVE_BUFFERS, RECEIVE_BUFFERS};
use crate::ring::completion::{Completion, ConnectionId, Token};
use crate::socket::Socket;
use frame::{DATA_BYTES_MAX, Frame, SESSION_BYTES_MAX};
use ringlane_base::Millis;
use ringlane_base::wire::Malformed;
use slab::Slab;
pub use trunk::Order;
use trunk::Trunk;

/// The number of the first buffer of channels. They have as many as sockets have.
pub const FIRST_BUFFER: u16 = RECEIVE_BUFFERS + LONG_RECEIVE_BUFFERS;
/// A channel's initial credit, which stays its window while the lane has little memory per client.
const WINDOW_BYTES_MIN: usize = 32 << 10;
/// A channel's window while memory is ample. The kernel reads as much from a socket at once. A sender that has used up
/// its credit waits for a round trip.
const WINDOW_BYTES_MAX: usize = 256 << 10;
/// The most channels that the lane is given to adopt in one turn.
const OPENINGS_MAX: usize = 32;
/// The most trunks of one lane. A further one is closed, with its clients.
const TRUNKS_MAX: usize = 1024;
/// A trunk that has not answered a probe in this time takes no further channels, and the lane opens another.
const PROBE_MS_MAX: u64 = 1000;

/// How much memory the lane has for what its channels receive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Room {
    Ample,
    /// A channel gets more than the least credit only for bytes that are waiting at its peer.
    Crowded,
    #[default]
    Short,
}

/// A channel that another node has opened. The lane either registers its socket or calls `refuse`.
pub struct Opening {
    pub socket: Socket,
    pub session: Vec<u8>,
    /// The peer and local addresses of the trunk.
    pub ends: (Address, Address),
    pub is_encrypted: bool,
}

struct Channel {
    /// None until its socket is registered.
    id: Option<ConnectionId>,
    /// The index of its trunk, or None once the peer has closed the channel or the trunk is lost.
    trunk: Option<usize>,
    number: u32,
    /// How many bytes it may send.
    credit: usize,
    /// How many bytes its peer may send.
    granted: usize,
    /// How many bytes wait at its peer for credit.
    wanted: usize,
    /// The result of a receive once the last data has arrived.
    end: Option<i32>,
    is_receiving: bool,
    /// A send waits for credit, or for room in the trunk.
    is_sending: bool,
    /// It has told its peer that it lacks credit.
    has_asked: bool,
}

/// A trunk with its channels.
struct Bundle {
    trunk: Trunk,
    /// This node has opened the trunk, and closes it after its last channel.
    is_own: bool,
    /// Maps channel numbers to indexes in `Channels::table`.
    places: HashMap<u32, usize>,
    last_number: u32,
    /// The indexes of channels whose sends wait for room, oldest first.
    waiting: Vec<usize>,
}

/// Whether the primary has just shown that it is running. Only then are further clients relayed, because a client that
/// has not been relayed can still go to the next primary.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Probe {
    #[default]
    None,
    Sent(Millis),
    /// The primary has answered, or the trunk is lost.
    Ended,
}

/// The trunks and channels of one lane.
#[derive(Default)]
pub struct Channels {
    bundles: Slab<Bundle>,
    table: Slab<Channel>,
    places: HashMap<ConnectionId, usize>,
    /// The index of the trunk that takes new channels.
    current: Option<usize>,
    probe: Probe,
    room: Room,
    /// The indexes of channels that may have to give credit.
    granting: Vec<usize>,
    openings: Vec<Opening>,
    completions: Vec<Completion>,
    orders: Vec<Order>,
    buffers: Vec<Vec<u8>>,
    free_buffers: Vec<u16>,
    /// The number of turns, which rotates the trunk that is read first.
    turns: usize,
}

/// Returns the index of a channel from its descriptor, or None for any other descriptor.
#[inline]
pub fn channel_of(descriptor: RawFd) -> Option<usize> {
    (descriptor < -1).then(|| (-2 - descriptor) as usize)
}

/// The interface of the lane.
impl Channels {
    /// Whether anything has to be done when the ring is entered.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.bundles.is_empty() || !self.completions.is_empty()
    }

    /// Takes a new connection to the primary as the trunk for new channels. `hello` is sent first.
    pub fn add_own_trunk(&mut self, socket: Socket, hello: Vec<u8>) {
        (self.current, self.probe) = (self.add_trunk(socket, hello, true), Probe::Ended);
    }

    /// Takes a trunk that another node has opened.
    pub fn add_peers_trunk(&mut self, socket: Socket) {
        self.add_trunk(socket, Vec::new(), false);
    }

    fn add_trunk(&mut self, socket: Socket, hello: Vec<u8>, is_own: bool) -> Option<usize> {
        if self.bundles.len() >= TRUNKS_MAX {
            return None;
        }
        let id = ConnectionId::of_trunk(self.bundles.vacant_key());
        self.orders.push(Order::Register(id, socket.as_raw_fd()));
        let (trunk, places) = (Trunk::new(id, socket, hello), HashMap::new());
        Some(self.bundles.insert(Bundle {
            trunk,
            is_own,
            places,
            last_number: 0,
            waiting: Vec::new(),
        }))
    }

    /// Opens no further channels on the current trunk.
    pub fn abandon_trunk(&mut self) {
        (self.current, self.probe) = (None, Probe::None);
    }

    pub fn is_probe_overdue(&self, now: Millis) -> bool {
        matches!(self.probe, Probe::Sent(at) if now.since(at) >= PROBE_MS_MAX)
    }

    /// Asks the primary whether it is running. Returns false if there is no trunk to ask on.
    pub fn probe(&mut self, now: Millis) -> bool {
        let Some(current) = self.current else { return false };
        if self.probe == Probe::None {
            self.probe = Probe::Sent(now);
            self.bundles[current].trunk.write(0, Frame::Ping);
        }
        true
    }

    #[inline]
    pub fn has_probe_ended(&self) -> bool {
        self.probe == Probe::Ended
    }

    /// Lets the next channels wait for another probe.
    pub fn forget_ended_probe(&mut self) {
        if self.has_probe_ended() {
            self.probe = Probe::None;
        }
    }

    pub fn can_open(&self) -> bool {
        let trunk = self.current.map(|current| &self.bundles[current].trunk);
        self.has_probe_ended() && trunk.is_some_and(|it| it.can_send() && it.has_room())
    }

    /// Opens a channel for the client with this session, if `can_open`. Returns None if the session is too long. The
    /// socket has to be registered.
    pub fn open(&mut self, session: &[u8]) -> Option<Socket> {
        let current = self.current.filter(|_| session.len() <= SESSION_BYTES_MAX)?;
        let bundle = &mut self.bundles[current];
        let number = bundle.last_number + 1;
        bundle.last_number = number;
        bundle.trunk.write(number, Frame::Open(session));
        if number == u32::MAX {
            self.current = None;
        }
        Some(self.add_channel(current, number))
    }

    fn add_channel(&mut self, trunk: usize, number: u32) -> Socket {
        let place = self.table.insert(Channel {
            id: None,
            trunk: Some(trunk),
            number,
            credit: WINDOW_BYTES_MIN,
            granted: WINDOW_BYTES_MIN,
            wanted: 0,
            end: None,
            is_receiving: false,
            is_sending: false,
            has_asked: false,
        });
        self.bundles[trunk].places.insert(number, place);
        Socket::of_channel(-2 - place as RawFd)
    }

    #[inline]
    pub fn take_opening(&mut self) -> Option<Opening> {
        (!self.openings.is_empty()).then(|| self.openings.remove(0))
    }

    /// Closes a channel that has not been registered, after one line for its client.
    pub fn refuse(&mut self, socket: &Socket, line: &str) {
        let Some(place) = channel_of(socket.as_raw_fd()) else { return };
        if !line.is_empty() {
            self.write(place, Frame::Data(line.as_bytes()));
        }
        self.remove_channel(place);
    }

    /// Shuts down the sending side of a channel.
    pub fn end(&mut self, socket: &Socket) {
        if let Some(place) = channel_of(socket.as_raw_fd()) {
            self.write(place, Frame::End);
        }
    }

    /// Frees the buffers for received data if none is in use. Returns the memory that remains.
    pub fn trim(&mut self) -> usize {
        if self.free_buffers.len() == self.buffers.len() {
            self.buffers.clear();
            self.free_buffers.clear();
        }
        let trunks: usize = self.bundles.iter().map(|(_, it)| it.trunk.memory_bytes()).sum();
        trunks + self.buffers.len() * DATA_BYTES_MAX + self.table.capacity() * size_of::<Channel>()
    }

    pub fn set_room(&mut self, room: Room) {
        self.room = room;
    }

    /// Returns the ids of the channels whose trunks are not encrypted.
    #[inline]
    pub fn plain(&self) -> impl Iterator<Item = ConnectionId> {
        let plain = self.bundles.iter().filter(|(_, it)| !it.trunk.socket().is_encrypted());
        plain.flat_map(|(_, it)| it.places.values()).filter_map(|place| self.table[*place].id)
    }

    /// Whether the kernel has everything that the channels have sent.
    #[inline]
    pub fn is_flushed(&self) -> bool {
        self.bundles.iter().all(|(_, bundle)| bundle.trunk.is_flushed())
    }
}

/// What the ring does for a channel instead of asking the kernel. A method that takes an id returns false if that is not
/// the id of a channel.
impl Channels {
    pub(super) fn register(&mut self, id: ConnectionId, place: usize) {
        self.table[place].id = Some(id);
        self.places.insert(id, place);
    }

    pub(super) fn forget(&mut self, id: ConnectionId) -> bool {
        let Some(place) = self.places.remove(&id) else { return false };
        self.remove_channel(place);
        true
    }

    fn remove_channel(&mut self, place: usize) {
        self.write(place, Frame::Close);
        let Channel { trunk, number, .. } = self.table.remove(place);
        if let Some(trunk) = trunk {
            self.bundles[trunk].places.remove(&number);
        }
    }

    pub(super) fn receive(&mut self, place: usize) {
        self.table[place].is_receiving = true;
        self.granting.push(place);
        self.report_end(place);
    }

    pub(super) fn cancel_receive(&mut self, id: ConnectionId) -> bool {
        let Some(&place) = self.places.get(&id) else { return false };
        if std::mem::take(&mut self.table[place].is_receiving) {
            self.complete(Token::Receive(id), -libc::ECANCELED);
        }
        true
    }

    pub(super) fn cancel_send(&mut self, id: ConnectionId) -> bool {
        let Some(&place) = self.places.get(&id) else { return false };
        self.end_send(place, libc::ECANCELED);
        true
    }

    /// Copies as much as the channel may send now. If that is nothing, a send that `waits` completes with `EAGAIN` once
    /// it is worth repeating. Any other send completes only if it leaves bytes behind.
    pub(super) fn send<'a>(
        &mut self,
        id: ConnectionId,
        place: usize,
        pieces: impl IntoIterator<Item = &'a [u8]>,
        waits: bool,
    ) {
        let channel = &mut self.table[place];
        let bundle = channel.trunk.map(|trunk| &mut self.bundles[trunk]);
        let Some(bundle) = bundle.filter(|it| it.trunk.can_send()) else {
            return self.complete(Token::Send(id), -libc::EPIPE);
        };
        let allowed =
            if bundle.trunk.has_room() { channel.credit.min(WINDOW_BYTES_MAX) } else { 0 };
        let (mut taken, mut length) = (0, 0);
        for piece in pieces {
            for bytes in piece[..piece.len().min(allowed - taken)].chunks(DATA_BYTES_MAX) {
                bundle.trunk.write(channel.number, Frame::Data(bytes));
                taken += bytes.len();
            }
            length += piece.len();
        }
        channel.credit -= taken;
        if taken < length && channel.credit == 0 && !std::mem::replace(&mut channel.has_asked, true)
        {
            let wanted = (length - taken).min(WINDOW_BYTES_MAX);
            bundle.trunk.write(channel.number, Frame::Wants(wanted as u32));
        }
        if waits && taken == 0 {
            channel.is_sending = true;
            if channel.credit > 0 {
                bundle.waiting.push(place);
            }
        } else if waits || taken < length {
            self.complete(Token::Send(id), taken as i32);
        }
    }

    #[inline]
    pub(super) fn received(&self, buffer: u16) -> &[u8] {
        &self.buffers[usize::from(buffer - FIRST_BUFFER)]
    }

    #[inline]
    pub(super) fn recycle(&mut self, buffer: u16) {
        self.free_buffers.push(buffer);
    }

    fn write(&mut self, place: usize, frame: Frame<'_>) {
        let Channel { trunk, number, .. } = self.table[place];
        if let Some(trunk) = trunk {
            self.bundles[trunk].trunk.write(number, frame);
        }
    }

    fn complete(&mut self, token: Token, result: i32) {
        self.completions.push(Completion { token, result, buffer: None, more: false });
    }

    /// Ends a send that waits, if the channel still exists and has one.
    fn end_send(&mut self, place: usize, error: i32) {
        if let Some(channel) = self.table.get_mut(place)
            && std::mem::take(&mut channel.is_sending)
            && let Some(id) = channel.id
        {
            self.complete(Token::Send(id), -error);
        }
    }

    /// Ends the receive of a channel to which no more data comes.
    fn report_end(&mut self, place: usize) {
        let channel = &mut self.table[place];
        if let (Some(id), Some(result)) = (channel.id, channel.end)
            && std::mem::take(&mut channel.is_receiving)
        {
            self.complete(Token::Receive(id), result);
        }
    }

    /// Separates a channel from its trunk. Its receive ends with this result, and its sends fail.
    fn detach(&mut self, place: usize, result: i32) {
        let channel = &mut self.table[place];
        channel.trunk = None;
        channel.end.get_or_insert(result);
        self.report_end(place);
        self.end_send(place, libc::EPIPE);
    }
}

/// The work on the trunks.
impl Channels {
    /// Gives credit and sends the trunks' output, before the ring is entered. The orders are to be taken next. Returns
    /// true if the lane must not wait for the kernel.
    pub(super) fn submit(&mut self) -> bool {
        while let Some(place) = self.granting.pop() {
            self.grant(place);
        }
        let mut is_due = false;
        for place in 0..self.bundles.capacity() {
            let Some(bundle) = self.bundles.get(place) else { continue };
            let is_probed = self.current == Some(place) && self.probe != Probe::None;
            if bundle.is_own && bundle.places.is_empty() && !is_probed {
                self.close_trunk(place);
            }
            let has_buffer = self.has_buffer();
            let Bundle { trunk, waiting, .. } = &mut self.bundles[place];
            is_due |= trunk.submit(&mut self.orders) || trunk.is_over();
            is_due |= has_buffer && trunk.has_input();
            if trunk.is_released() {
                self.orders.push(self.bundles.remove(place).trunk.into_last_order());
            } else if trunk.has_room() || !trunk.can_send() {
                for channel in std::mem::take(waiting) {
                    self.end_send(channel, libc::EAGAIN);
                }
            }
        }
        is_due || !self.completions.is_empty()
    }

    pub(super) fn orders(&mut self) -> &mut Vec<Order> {
        &mut self.orders
    }

    fn grant(&mut self, place: usize) {
        let Some(channel) = self.table.get_mut(place).filter(|it| it.is_receiving) else {
            return;
        };
        let wanted = std::mem::take(&mut channel.wanted);
        let window = match self.room {
            Room::Ample => WINDOW_BYTES_MAX,
            Room::Crowded => WINDOW_BYTES_MAX.min(WINDOW_BYTES_MIN + wanted),
            Room::Short => WINDOW_BYTES_MIN,
        };
        if channel.granted <= window / 2 {
            let credit = window - std::mem::replace(&mut channel.granted, window);
            self.write(place, Frame::Credit(credit as u32));
        }
    }

    /// Takes the kernel's completions for trunks out of `completions`, and adds those of the channels.
    pub(super) fn reap<'a>(
        &mut self,
        completions: &mut Vec<Completion>,
        is_settled: bool,
        received: impl Fn(u16, usize) -> &'a [u8] + Copy,
    ) {
        completions.retain(|completion| {
            let (Token::Receive(id) | Token::Send(id)) = completion.token else { return true };
            let Some(place) = id.trunk() else { return true };
            let trunk = &mut self.bundles[place].trunk;
            if completion.token == Token::Send(id) {
                trunk.on_sent(completion.result);
            } else {
                trunk.on_received(*completion);
            }
            false
        });
        self.turns = self.turns.wrapping_add(1);
        let count = self.bundles.capacity();
        for step in 0..count {
            let place = self.turns.wrapping_add(step) % count;
            let Some(Bundle { trunk, .. }) = self.bundles.get_mut(place) else { continue };
            if is_settled {
                trunk.on_settled();
            }
            if trunk.decrypt(received, &mut self.orders).is_err() || self.read_trunk(place).is_err()
            {
                tracing::warn!(
                    "Received invalid data on a relay from another node, and closed it."
                );
                self.close_trunk(place);
            } else if self.bundles[place].trunk.is_over() {
                self.close_trunk(place);
            }
        }
        completions.append(&mut self.completions);
    }

    fn close_trunk(&mut self, place: usize) {
        let bundle = &mut self.bundles[place];
        bundle.trunk.close();
        for channel in std::mem::take(&mut bundle.places).into_values() {
            self.detach(channel, -libc::ECONNRESET);
        }
        if self.current.take_if(|current| *current == place).is_some() && self.probe != Probe::None
        {
            self.probe = Probe::Ended;
        }
    }

    fn read_trunk(&mut self, trunk: usize) -> Result<(), Malformed> {
        let (input, mut start) = self.bundles[trunk].trunk.take_input();
        loop {
            match Frame::read(&input[start..]) {
                Ok((number, frame)) if self.take_frame(trunk, number, frame)? => {
                    start += frame.length();
                }
                Ok(_) | Err(Malformed::Short) => break,
                Err(error) => return Err(error),
            }
        }
        self.bundles[trunk].trunk.put_back(input, start);
        Ok(())
    }

    /// Returns false if the frame has to wait for a later turn.
    fn take_frame(
        &mut self,
        trunk: usize,
        number: u32,
        frame: Frame<'_>,
    ) -> Result<bool, Malformed> {
        let bundle = &mut self.bundles[trunk];
        match (frame, bundle.places.get(&number).copied()) {
            (Frame::Ping, _) => bundle.trunk.write(0, Frame::Pong),
            (Frame::Pong, _) if self.current == Some(trunk) => self.probe = Probe::Ended,
            (Frame::Open(_), place) if bundle.is_own || place.is_some() => {
                return Err(Malformed::Meaningless);
            }
            (Frame::Open(_), _) if self.openings.len() >= OPENINGS_MAX => return Ok(false),
            (Frame::Open(session), _) => {
                let own = bundle.trunk.socket();
                let ends = listeners::take_over(own).unwrap_or((Address::LOCAL, Address::LOCAL));
                let (is_encrypted, session) = (own.is_encrypted(), session.to_vec());
                let socket = self.add_channel(trunk, number);
                self.openings.push(Opening { socket, session, ends, is_encrypted });
            }
            // The channel has been closed here, which its peer did not know yet.
            (Frame::Pong, _) | (_, None) => {}
            (_, Some(place)) if self.table[place].id.is_none() => return Ok(false),
            (Frame::Data(bytes), Some(place)) => return self.deliver(place, bytes),
            (Frame::Credit(bytes), Some(place)) => {
                let channel = &mut self.table[place];
                channel.credit = channel.credit.saturating_add(bytes as usize);
                channel.has_asked = false;
                self.end_send(place, libc::EAGAIN);
            }
            (Frame::Wants(bytes), Some(place)) => {
                self.table[place].wanted = bytes as usize;
                self.granting.push(place);
            }
            (Frame::End, Some(place)) => {
                self.table[place].end.get_or_insert(0);
                self.report_end(place);
            }
            (Frame::Close, Some(place)) => {
                bundle.places.remove(&number);
                self.detach(place, 0);
            }
        }
        Ok(true)
    }

    fn has_buffer(&self) -> bool {
        !self.free_buffers.is_empty() || self.buffers.len() < usize::from(RECEIVE_BUFFERS)
    }

    /// Completes a receive with these bytes. Returns false if no buffer is free.
    fn deliver(&mut self, place: usize, bytes: &[u8]) -> Result<bool, Malformed> {
        if !self.has_buffer() {
            return Ok(false);
        }
        let channel = &mut self.table[place];
        let (Some(id), None, Some(granted)) =
            (channel.id, channel.end, channel.granted.checked_sub(bytes.len()))
        else {
            return Err(Malformed::Meaningless);
        };
        channel.granted = granted;
        self.granting.push(place);
        let number = self.free_buffers.pop().unwrap_or_else(|| {
            self.buffers.push(Vec::with_capacity(DATA_BYTES_MAX));
            FIRST_BUFFER + self.buffers.len() as u16 - 1
        });
        let buffer = &mut self.buffers[usize::from(number - FIRST_BUFFER)];
        buffer.clear();
        buffer.extend_from_slice(bytes);
        self.completions.push(Completion {
            token: Token::Receive(id),
            result: bytes.len() as i32,
            buffer: Some(number),
            more: channel.is_receiving,
        });
        Ok(true)
    }
}
