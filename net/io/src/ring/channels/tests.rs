//! These tests join two `Channels` by a model of the kernel that takes and delivers random amounts.

use std::os::unix::net::UnixStream;

use super::trunk::{OUTPUT_BYTES_MAX, OUTPUT_PAUSE_BYTES};
use super::*;

/// One lane, with the bytes that its trunk has sent and its peer has not received.
struct End {
    channels: Channels,
    wire: Vec<u8>,
    is_receiving: bool,
    /// The kernel's completions for the next turn.
    reports: Vec<Completion>,
}

fn socket() -> Socket {
    UnixStream::pair().expect("two sockets").0.into()
}

fn id(index: usize) -> ConnectionId {
    ConnectionId { index: index as u32, generation: 1 }
}

impl End {
    fn new(is_own: bool) -> Self {
        let mut channels = Channels::default();
        channels.add_trunk(socket(), Vec::new(), is_own);
        (channels.current, channels.probe) = (is_own.then_some(0), Probe::Ended);
        Self { channels, wire: Vec::new(), is_receiving: false, reports: Vec::new() }
    }

    fn report(&mut self, token: Token, result: i32) {
        self.reports.push(Completion { token, result, buffer: None, more: false });
    }

    /// Sends and receives at most `bytes_max` bytes, and returns the completions of the channels.
    fn turn(&mut self, arriving: &mut Vec<u8>, bytes_max: usize) -> Vec<Completion> {
        self.channels.submit();
        for order in std::mem::take(self.channels.orders()) {
            match order {
                Order::TrySend(id, _, bytes, length) | Order::Send(id, _, bytes, length) => {
                    let taken = length.min(bytes_max);
                    // SAFETY: the trunk keeps the bytes until its send has ended.
                    self.wire.extend(unsafe { std::slice::from_raw_parts(bytes, taken) });
                    if taken < length || matches!(order, Order::Send(..)) {
                        self.report(Token::Send(id), taken as i32);
                    }
                }
                Order::Receive(..) => self.is_receiving = true,
                Order::CancelReceive(id) => {
                    self.is_receiving = false;
                    self.report(Token::Receive(id), -libc::ECANCELED);
                }
                Order::Register(..)
                | Order::CancelSend(_)
                | Order::Recycle(_)
                | Order::Forget(..) => {}
            }
        }
        let mut completions = std::mem::take(&mut self.reports);
        // The model has one buffer, so it waits until the trunk can decrypt that at once.
        let is_ready = self.channels.bundles.get(0).is_some_and(|it| !it.trunk.has_input());
        let length = if self.is_receiving && is_ready { arriving.len().min(bytes_max) } else { 0 };
        let bytes: Vec<u8> = arriving.drain(..length).collect();
        if length > 0 {
            let token = Token::Receive(ConnectionId::of_trunk(0));
            completions.push(Completion {
                token,
                result: length as i32,
                buffer: Some(0),
                more: true,
            });
        }
        self.channels.reap(&mut completions, true, |_, _| &bytes);
        completions
    }

    fn register(&mut self, socket: &Socket) {
        let place = channel_of(socket.as_raw_fd()).expect("a channel");
        self.channels.register(id(place), place);
    }

    fn open(&mut self) {
        let socket = self.channels.open(b"session").expect("the session is short");
        self.register(&socket);
    }

    fn accept(&mut self) {
        while let Some(opening) = self.channels.take_opening() {
            assert_eq!(opening.session, b"session");
            self.register(&opening.socket);
        }
    }
}

/// The two directions of one end of a channel.
#[derive(Clone, Default)]
struct Stream {
    sent: usize,
    is_sending: bool,
    received: usize,
    is_receiving: bool,
    has_ended: bool,
}

impl Stream {
    /// Sends a part of `text`, and begins or cancels the receive.
    fn act(&mut self, channels: &mut Channels, place: usize, text: &[u8], reads: bool) {
        if !self.is_sending && self.sent < text.len() {
            self.is_sending = true;
            channels.send(id(place), place, text[self.sent..].chunks(50_000).take(2), true);
        }
        if !reads {
            channels.cancel_receive(id(place));
        } else if !self.has_ended && !std::mem::replace(&mut self.is_receiving, true) {
            channels.receive(place);
        }
    }

    fn complete(&mut self, channels: &mut Channels, place: usize, text: &[u8], done: Completion) {
        if let Token::Send(_) = done.token {
            assert!(std::mem::take(&mut self.is_sending));
            self.sent += usize::try_from(done.result).unwrap_or(0);
            if self.sent == text.len() {
                channels.write(place, Frame::End);
            }
            return;
        }
        self.is_receiving &= done.more;
        self.has_ended |= done.result == 0;
        if let Some(buffer) = done.buffer {
            let bytes = channels.received(buffer);
            assert!(!self.has_ended && text[self.received..].starts_with(bytes));
            self.received += bytes.len();
            channels.recycle(buffer);
        }
    }
}

#[test]
fn every_stream_arrives_whole_beside_one_that_is_not_read() {
    const CHANNELS: usize = OPENINGS_MAX + 2;
    let all: Vec<u8> = (0..WINDOW_BYTES_MAX * 2).map(|at| (at % 251) as u8).collect();
    let text = |place: usize| &all[place..if place < 4 { all.len() } else { place * 1500 }];
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut ends = [End::new(true), End::new(false)];
        (0..CHANNELS).for_each(|_| ends[0].open());
        let mut streams = [(); 2].map(|()| vec![Stream::default(); CHANNELS]);
        let mut turns = 0;
        while !streams.iter().all(|it| it[1..].iter().all(|stream| stream.has_ended)) {
            turns += 1;
            assert!(turns < 10_000, "the streams of seed {seed} have stalled");
            let side = random.usize(..2);
            let mut arriving = std::mem::take(&mut ends[1 - side].wire);
            let end = &mut ends[side];
            for done in end.turn(&mut arriving, 1 << random.u32(..19)) {
                let (Token::Send(id) | Token::Receive(id)) = done.token else { panic!("{done:?}") };
                let place = id.index as usize;
                streams[side][place].complete(&mut end.channels, place, text(place), done);
            }
            end.accept();
            end.channels.set_room([Room::Ample, Room::Crowded, Room::Short][random.usize(..3)]);
            let open = end.channels.table.len();
            for (place, stream) in streams[side].iter_mut().enumerate().take(open) {
                let reads = place > 0 && random.u8(..8) > 0;
                stream.act(&mut end.channels, place, text(place), reads);
            }
            ends[1 - side].wire = arriving;
        }
        for streams in streams {
            assert!(streams[0].received <= WINDOW_BYTES_MIN);
            assert!((1..CHANNELS).all(|place| streams[place].received == text(place).len()));
        }
    }
}

fn frames(frames: &[(u32, Frame<'_>)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (number, frame) in frames {
        frame.write(*number, &mut bytes);
    }
    bytes
}

#[test]
fn a_peer_that_breaks_the_rules_loses_its_trunk() {
    let data = (1, Frame::Data(&[0; DATA_BYTES_MAX]));
    for mut wrong in [
        frames(&[data; WINDOW_BYTES_MIN / DATA_BYTES_MAX + 1]),
        frames(&[(1, Frame::End), data]),
        frames(&[(1, Frame::Open(b"again"))]),
        frames(&[(0, Frame::Ping)]).repeat(OUTPUT_BYTES_MAX / Frame::Pong.length() + 1),
        vec![0xFF; 9],
    ] {
        let mut end = End::new(false);
        end.turn(&mut frames(&[(1, Frame::Open(b"session"))]), usize::MAX);
        end.accept();
        end.turn(&mut wrong, usize::MAX);
        end.channels.send(id(0), 0, [&b"reply"[..]], false);
        assert_eq!(end.turn(&mut Vec::new(), 1)[0].result, -libc::EPIPE);
        end.turn(&mut Vec::new(), 1);
        assert!(end.channels.forget(id(0)) && !end.channels.is_active());
    }
}

#[test]
fn frames_wait_while_all_buffers_are_in_use() {
    let (mut end, count) = (End::new(true), usize::from(RECEIVE_BUFFERS));
    end.open();
    let mut arriving = frames(&[(1, Frame::Data(b"a"))]).repeat(count + 1);
    assert_eq!(end.turn(&mut arriving, usize::MAX).len(), count);
    assert!(!end.channels.submit(), "the lane may sleep");
    end.channels.recycle(FIRST_BUFFER);
    assert!(end.channels.submit());
    assert_eq!(end.turn(&mut arriving, usize::MAX).len(), 1);
}

#[test]
fn channels_open_only_after_an_answered_probe_and_while_there_is_room() {
    let mut end = End::new(true);
    end.open();
    end.channels.forget_ended_probe();
    assert!(end.channels.probe(Millis(0)) && !end.channels.can_open());
    assert!(end.channels.is_probe_overdue(Millis(PROBE_MS_MAX)));
    end.turn(&mut frames(&[(0, Frame::Pong)]), usize::MAX);
    assert!(
        end.channels.can_open() && end.channels.open(&vec![0; SESSION_BYTES_MAX + 1]).is_none()
    );
    assert!(end.channels.open(&vec![0; OUTPUT_PAUSE_BYTES]).is_some() && !end.channels.can_open());
}

#[test]
fn a_trunk_closes_after_its_last_channel_and_a_lane_has_only_so_many() {
    let mut end = End::new(true);
    end.open();
    end.channels.forget_ended_probe();
    end.turn(&mut Vec::new(), usize::MAX);
    end.channels.forget(id(0));
    for _ in 0..2 {
        end.turn(&mut Vec::new(), usize::MAX);
    }
    assert!(!end.channels.is_active() && !end.channels.probe(Millis(0)));
    (0..=TRUNKS_MAX).for_each(|_| end.channels.add_peers_trunk(Socket::of_channel(-2)));
    assert_eq!(end.channels.bundles.len(), TRUNKS_MAX);
}
