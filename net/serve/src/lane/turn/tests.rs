//! These tests run a single lane turn by turn, with their own sockets.

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use ringlane_base::{HashSeed, LaneId, Now};
use ringlane_command::{Args, CommandError};
use ringlane_io::clock;
use ringlane_io::reply_buffer::Stretch;
use ringlane_io::ring::{RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS};
use ringlane_memory::STALL_MS_MAX;
use ringlane_memory::{Grant, Standing, controller};
use ringlane_message::ask::Answer;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::lane_message::Offer;
use ringlane_message::mailbox;
use ringlane_message::mailer::MAILBOX_BLOCKS_MAX;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::slots::Release;
use ringlane_message::testing::{block_of, messages_of};
use ringlane_settings::{Machine, Settings, Sources};

use super::*;
use crate::clients::connection::{CONSTRAINED_OUTPUT_PAUSE_BYTES, SEND_BYTES_MAX};
use crate::execute::batch::BATCH_COMMANDS_MAX;
use crate::execute::call::{Call, Target};
use crate::lane::light_load::{LightLoad, Mode};
use crate::lanes::{Lanes, Pending};
use crate::shared::inbox::{Caller, MESSAGES_MAX};
use crate::shared::state::Shared;

/// The number of turns within which all pending work must finish.
const TURNS_MAX: usize = 20_000;

const CONNECTIONS_ELSEWHERE: usize = 100_000;

/// The first of two lanes. Messages for the second arrive at `other`, where a test may read them.
struct Bench {
    lane: Lane,
    /// The other lane's ends of the mailboxes.
    other: Peer,
    received: std::collections::VecDeque<LaneMessage>,
}

impl Bench {
    fn new(arguments: &[(&str, &str)]) -> Self {
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 4 << 30 };
        let of = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let arguments = arguments.iter().map(of).collect();
        let sources = Sources { arguments, ..Sources::default() };
        let settings = Arc::new(Settings::load(machine, &sources).expect("settings are right"));
        let names = vec![String::new(), String::new()];
        let shared = Shared::new(names, String::new(), HashSeed(1), Now::default(), 0, Vec::new());
        // The other lane appears to have more connections, so this lane hands over none unless a test makes it.
        shared.lines[1].main_connections.store(CONNECTIONS_ELSEWHERE, Ordering::Relaxed);
        let state = LaneState::new(LaneId(0), Arc::new(shared), settings, clock::now());
        let (to_other, from_lane) = mailbox::channel(MAILBOX_BLOCKS_MAX);
        let (to_lane, from_other) = mailbox::channel(MAILBOX_BLOCKS_MAX);
        let peers = vec![None, Some(Peer { sender: to_other, receiver: from_other })];
        let listeners = Listeners { listeners: Vec::new() };
        let ring = Ring::new(harness::io_backend()).expect("the kernel allows it");
        let mut lane = Lane::new(state, ring, listeners, peers).expect("descriptors are left");
        lane.start_ticks();
        let other = Peer { sender: to_lane, receiver: from_lane };
        Self { lane, other, received: std::collections::VecDeque::new() }
    }

    /// Connects a client. Returns the connection, which this lane serves, and the client's end.
    fn connect(&mut self) -> (ConnectionId, UnixStream) {
        let (client, server) = UnixStream::pair().expect("descriptors are left");
        client.set_nonblocking(true).expect("a socket");
        let address = "127.0.0.1:1".parse().expect("an address");
        let number = self.lane.state.shared.next_client_id();
        let mut session = Session::new(number, PortKind::Main, address, address, 0);
        crate::access::login::as_server(&mut session);
        let shared = &self.lane.state.shared;
        shared.clients.fetch_add(1, Ordering::Relaxed);
        shared.lines[0].main_connections.fetch_add(1, Ordering::Relaxed);
        self.lane.adopt(server.into(), session);
        let newest = self.lane.state.clients.connections.iter().max_by_key(|it| it.session.id);
        (newest.expect("just adopted").id, client)
    }

    /// Takes the kernel's completions, and executes nothing.
    fn only_reap(&mut self) {
        self.lane.ring.enter(false).expect("the ring works");
        self.lane.state.store.begin_turn(clock::now());
        self.lane.reap();
    }

    fn turn(&mut self) {
        // Pending upkeep keeps the turn from sleeping, even if no client sends anything.
        self.lane.store_is_due = true;
        assert!(self.lane.turn().expect("the ring works"));
    }

    /// Sends this lane a message from the other.
    fn post(&mut self, message: LaneMessage) {
        let mut block = block_of(message);
        self.other.sender.watermark(1);
        block.number = self.lane.state.shared.sequence.draw();
        assert!(self.other.sender.push(block).is_ok(), "there is room");
    }

    /// The next message that this lane has sent to the other.
    fn receive(&mut self) -> Option<LaneMessage> {
        self.received.extend(self.other.receiver.pop().into_iter().flat_map(messages_of));
        self.received.pop_front()
    }

    /// Runs turns until this lane sends a parcel to the other, and returns that parcel.
    fn parcel_for_other(&mut self) -> Box<Parcel> {
        for _ in 0..TURNS_MAX {
            match self.receive() {
                Some(LaneMessage::Requests(parcel) | LaneMessage::Answers(parcel)) => {
                    return parcel;
                }
                Some(_) => panic!("only parcels are expected"),
                None => self.turn(),
            }
        }
        panic!("nothing was sent");
    }

    /// Begins to hand a connection to the other lane, as `even_out` does.
    fn begin_to_move(&mut self, id: ConnectionId) {
        self.lane.ring.cancel_receive(id);
        let connection = self.lane.state.clients.connections.get(id).expect("it is open");
        connection.leaving_for = Some(LaneId(1));
    }

    /// Takes turns until the client has read `expected`.
    fn read(&mut self, client: &mut UnixStream, expected: &[u8]) {
        let mut seen = Vec::new();
        for _ in 0..TURNS_MAX {
            let mut bytes = [0; 64];
            match client.read(&mut bytes) {
                Ok(count) => seen.extend_from_slice(&bytes[..count]),
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
            if seen.len() >= expected.len() {
                break;
            }
            // Requests are throttled for a time. Without this sleep, a fast machine would use up its turns before
            // the pause ends.
            if self.lane.state.budget.pacer.must_wait() {
                std::thread::sleep(std::time::Duration::from_millis(1));
            }
            self.turn();
        }
        assert_eq!(seen.escape_ascii().to_string(), expected.escape_ascii().to_string());
    }
}

#[test]
fn input_that_arrives_during_a_move_is_answered() {
    let mut bench = Bench::new(&[]);
    let (id, mut client) = bench.connect();
    client.write_all(b"PING\r\n").expect("a socket");
    bench.read(&mut client, b"+PONG\r\n");
    client.write_all(b"PING\r\n").expect("a socket");
    // The command has arrived, and is not executed yet, when the move is decided.
    bench.only_reap();
    assert_eq!(bench.lane.arrivals.len(), 1);
    bench.begin_to_move(id);
    bench.read(&mut client, b"+PONG\r\n");
    let connection = bench.lane.state.clients.connections.get(id).expect("it stays");
    assert!(connection.leaving_for.is_none());
    client.write_all(b"PING\r\n").expect("a socket");
    bench.read(&mut client, b"+PONG\r\n");
}

#[test]
fn a_connection_does_not_move_while_it_has_the_overdraft() {
    let mut bench = Bench::new(&[]);
    bench.lane.state.shared.memory.client_budget().set_limit(1);
    let (id, mut client) = bench.connect();
    let value = "x".repeat(50_000);
    write!(client, "*2\r\n$6\r\nEXISTS\r\n$100000\r\n{value}").expect("a socket");
    (0..100).for_each(|_| bench.turn());
    assert!(bench.lane.state.clients.client_memory.has_overdraft(id));
    // A connection moves within a command only while connections are consolidated.
    let state = &mut bench.lane.state;
    state.light_load = LightLoad::new(Mode::ByLoad);
    state.light_load.configure(&state.config.live, true);
    bench.begin_to_move(id);
    (0..100).for_each(|_| bench.turn());
    assert!(bench.lane.state.clients.connections.get(id).is_some());
    assert!(bench.lane.state.clients.client_memory.has_overdraft(id));
}

#[test]
fn long_replies_count_after_their_batch_has_run_out_of_time() {
    const VALUE_BYTES: usize = 50_000;
    let mut bench = Bench::new(&[]);
    let mut clients = [(); 8].map(|()| bench.connect().1);
    write!(clients[0], "HSET key:0 field {}\r\n", "x".repeat(VALUE_BYTES)).expect("a socket");
    bench.read(&mut clients[0], b":1\r\n");
    (0..10).for_each(|_| bench.turn());
    for client in &mut clients {
        client.write_all(b"HGET key:0 field\r\n").expect("a socket");
    }
    while bench.lane.arrivals.len() < clients.len() {
        bench.only_reap();
    }
    bench.lane.state.shared.memory.client_budget().set_limit(2 * VALUE_BYTES);
    bench.lane.state.clients.client_memory.set_limit(1 << 30);
    bench.lane.state.config.batch_ticks = 0;
    assert!(bench.lane.run_batch());
    let connections = bench.lane.state.clients.connections.iter();
    let answered = connections.filter(|it| it.output_len() > VALUE_BYTES).count();
    assert!((1..=2).contains(&answered), "{answered}");
}

#[test]
fn client_kill_waits_for_a_moving_connection_and_lets_no_other_move() {
    let mut bench = Bench::new(&[]);
    let [(moving, _first), (staying, _second), (_, mut asking)] = [(); 3].map(|()| bench.connect());
    let victim = bench.lane.state.clients.connections.running(moving).session.id;
    let next_message = |bench: &mut Bench| {
        let message = (0..TURNS_MAX).find_map(|_| {
            bench.turn();
            bench.receive()
        });
        message.expect("the lane sends a message")
    };
    bench.begin_to_move(moving);
    let migrant = next_message(&mut bench);
    write!(asking, "CLIENT KILL ID {victim}\r\n").expect("a socket");
    let LaneMessage::Ask { gather, part, .. } = next_message(&mut bench) else {
        panic!("the other lane is asked")
    };
    bench.begin_to_move(staying);
    (0..10).for_each(|_| bench.turn());
    assert!(bench.lane.state.clients.connections.get(staying).is_some());
    bench.lane.state.on_answer(gather, part, Answer::Killed { count: 0, rest: None });
    bench.post(migrant);
    while bench.lane.state.shared.census.has_moves() {
        bench.turn();
    }
    bench.lane.state.work_on_own_questions();
    bench.read(&mut asking, b":1\r\n");
}

#[test]
fn a_client_that_disconnects_during_a_move_is_removed() {
    let mut bench = Bench::new(&[]);
    let (id, mut client) = bench.connect();
    client.write_all(b"PING\r\n").expect("a socket");
    bench.read(&mut client, b"+PONG\r\n");
    let connection = bench.lane.state.clients.connections.get(id).expect("it is open");
    connection.leaving_for = Some(LaneId(1));
    drop(client);
    for _ in 0..TURNS_MAX {
        if bench.lane.state.clients.connections.is_empty() {
            break;
        }
        bench.turn();
    }
    assert!(bench.lane.state.clients.connections.is_empty(), "its descriptor is kept");
}

#[test]
fn connections_for_which_no_receive_buffer_is_left_are_all_served() {
    const MORE: usize = 50;
    let mut bench = Bench::new(&[]);
    let mut clients: Vec<UnixStream> =
        (0..usize::from(RECEIVE_BUFFERS) + MORE).map(|_| bench.connect().1).collect();
    for round in 1..=3 {
        // This turn restarts the receives that found no buffer in the last round.
        bench.turn();
        let before = bench.lane.state.metrics.stats.receive_buffers_exhausted;
        for client in &mut clients {
            client.write_all(b"PING\r\n").expect("a socket");
        }
        // All clients have sent before the lane recycles any buffer. The kernel reports the completions in batches.
        for _ in 0..TURNS_MAX {
            bench.only_reap();
            if bench.lane.state.metrics.stats.receive_buffers_exhausted > before {
                break;
            }
        }
        assert!(
            bench.lane.state.metrics.stats.receive_buffers_exhausted > before,
            "in round {round}"
        );
        assert_eq!(bench.lane.arrivals.len(), usize::from(RECEIVE_BUFFERS), "in round {round}");
        for client in &mut clients {
            bench.read(client, b"+PONG\r\n");
        }
    }
}

#[test]
fn a_receive_that_ends_while_the_input_is_full_is_started_again() {
    const PINGS: usize = 20_000;
    let mut bench = Bench::new(&[]);
    let (id, mut client) = bench.connect();
    let is_read =
        |bench: &mut Bench| bench.lane.state.clients.connections.get(id).unwrap().receiving;
    bench.lane.ring.cancel_receive(id);
    while is_read(&mut bench) {
        bench.only_reap();
    }
    // Replies are turned off, because sending one would also restart the receive and hide the fault.
    let pipeline = format!("CLIENT REPLY OFF\r\n{}", "PING\r\n".repeat(PINGS));
    bench.lane.state.clients.connections.get(id).unwrap().input.push(pipeline.as_bytes());
    bench.lane.close_connections();
    assert!(!is_read(&mut bench));
    bench.lane.state.mark_ready(id);
    client.write_all(b"CLIENT REPLY ON\r\n").expect("a socket");
    bench.read(&mut client, b"+OK\r\n");
}

/// The size of a test value, which arrives in pieces of `PIECE_BYTES`.
const VALUE_BYTES: usize = 1 << 20;
const PIECE_BYTES: usize = 16 << 10;
const CLIENTS: usize = 40;

/// A command that sets a key of this lane to a value of `VALUE_BYTES`.
fn set_command(number: usize) -> Vec<u8> {
    let mut bytes = b"*3\r\n$3\r\nSET\r\n".to_vec();
    let key = format!("key:{{2}}:{number}");
    bytes.extend(format!("${}\r\n{key}\r\n${VALUE_BYTES}\r\n", key.len()).as_bytes());
    bytes.resize(bytes.len() + VALUE_BYTES, b'x');
    bytes.extend(b"\r\n");
    bytes
}

#[test]
fn a_connection_receives_one_buffer_at_a_time_while_memory_is_short() {
    const MUCH: usize = 10 * RECEIVE_BUFFER_BYTES;
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    bench.turn();
    let bring = |bench: &mut Bench, bytes: &[u8]| {
        let (_, mut client) = bench.connect();
        client.write_all(&bytes[..MUCH]).expect("a socket's buffer has room");
        bench.only_reap();
        bench.lane.arrivals.len()
    };
    let bytes = set_command(1);
    assert!(bring(&mut bench, &bytes) > 1, "there is room for all of it");
    while !bench.lane.arrivals.is_empty() {
        bench.turn();
    }
    // The bytes that have arrived are more than half of the limit.
    bench.lane.state.clients.intake.set_limit(MUCH);
    assert_eq!(bring(&mut bench, &bytes), 1);
}

#[test]
fn only_small_senders_are_read_continuously_when_all_could_exceed_the_budget() {
    const MUCH: usize = 10 * RECEIVE_BUFFER_BYTES;
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    // The budget covers what two connections can deliver at once, but not a third.
    let budget = 4 * 2 * 32 * RECEIVE_BUFFER_BYTES;
    bench.lane.state.shared.memory.lanes()[0].set_budget(budget);
    bench.turn();
    let bytes = set_command(1);
    let of = |bench: &Bench, id| {
        bench.lane.arrivals.iter().filter(|arrival| arrival.connection == id).count()
    };
    let brings = |bench: &mut Bench, (id, client): &mut (ConnectionId, UnixStream)| {
        client.write_all(&bytes[..MUCH]).expect("a socket's buffer has room");
        bench.only_reap();
        let at_once = of(bench, *id);
        while !bench.lane.arrivals.is_empty() {
            bench.turn();
        }
        at_once
    };
    let mut first = bench.connect();
    assert!(brings(&mut bench, &mut first) > 1, "there is room for all of it");
    let mut calm = bench.connect();
    let mut new = [bench.connect(), bench.connect()];
    for _ in 0..20 {
        calm.1.write_all(b"PING\r\n").expect("a socket");
        bench.read(&mut calm.1, b"+PONG\r\n");
    }
    assert_eq!(brings(&mut bench, &mut new[1]), 1, "its traffic is not known yet");
    assert!(brings(&mut bench, &mut calm) > 1, "it has brought little so far");
    let (mut rest, mut most) = (&bytes[MUCH..], 0);
    while !rest.is_empty() {
        match calm.1.write(rest) {
            Ok(count) => rest = &rest[count..],
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        bench.only_reap();
        most = most.max(of(&bench, calm.0));
        bench.turn();
    }
    assert_eq!(most, 1, "it has brought much since");
    bench.read(&mut calm.1, b"+OK\r\n");
}

/// Publishes a memory grant, as the memory controller would after a measurement.
fn grant(bench: &Bench, standing: Standing, room: usize) {
    let shared = &bench.lane.state.shared;
    let grant = Grant { standing, room, ..Grant::UNLIMITED };
    controller::publish(&**shared, shared.memory.account().begin_measurement(), grant);
}

#[test]
fn a_long_command_that_is_arriving_gets_oom_when_the_account_is_exhausted() {
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    let (_, mut client) = bench.connect();
    client.write_all(b"MULTI\r\n").expect("a socket");
    bench.read(&mut client, b"+OK\r\n");
    let mut set = set_command(0);
    let mut rest = set.split_off(set.len() - 100);
    while !set.is_empty() || bench.lane.state.clients.intake.bytes() < 16 << 10 {
        fill(&mut client, &mut set);
        bench.turn();
    }
    grant(&bench, Standing::Exhausted, 1 << 30);
    for _ in 0..100 {
        bench.turn();
    }
    assert!(bench.lane.state.clients.intake.bytes() < 1024);
    rest.extend(b"EXEC\r\nPING\r\n");
    client.write_all(&rest).expect("a socket");
    let discarded = "-EXECABORT Transaction discarded because of previous errors.";
    let replies = format!("-{}\r\n{discarded}\r\n+PONG\r\n", CommandError::OutOfMemory);
    bench.read(&mut client, replies.as_bytes());
}

#[test]
fn a_short_command_in_a_large_buffer_is_not_discarded_when_the_account_is_exhausted() {
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    let (id, mut client) = bench.connect();
    client.write_all(b"PING\r\n*1\r\n$5\r\nMU").expect("a socket");
    bench.read(&mut client, b"+PONG\r\n");
    // A long pipeline leaves such a buffer behind.
    let clients = &mut bench.lane.state.clients;
    clients.connections.get(id).expect("it is open").input.bytes.reserve(32 << 10);
    clients.count_input(id);
    assert!(clients.intake.bytes() >= 32 << 10);
    grant(&bench, Standing::Exhausted, 1 << 30);
    for _ in 0..100 {
        bench.turn();
    }
    client.write_all(b"LTI\r\nPING\r\nEXEC\r\n").expect("a socket");
    bench.read(&mut client, b"+OK\r\n+QUEUED\r\n*1\r\n+PONG\r\n");
}

#[test]
fn large_input_waits_while_the_account_is_overdrawn() {
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    let (_, mut small) = bench.connect();
    let mut large: Vec<UnixStream> =
        (0..usize::from(RECEIVE_BUFFERS)).map(|_| bench.connect().1).collect();
    bench.turn();
    assert!(!bench.lane.state.budget.credit.is_closed());
    grant(&bench, Standing::Overdrawn, 0);
    bench.turn();
    assert!(bench.lane.state.budget.credit.is_closed());
    // The first bytes of large values stay in the receive buffers, while other clients are served.
    for (number, client) in large[..9].iter_mut().enumerate() {
        client.write_all(&set_command(number)[..PIECE_BYTES]).expect("a socket");
    }
    for _ in 0..100 {
        bench.turn();
    }
    small.write_all(b"PING\r\n").expect("a socket");
    bench.read(&mut small, b"+PONG\r\n");
    assert_eq!(bench.lane.state.clients.intake.bytes(), 0);
    // If large values take all receive buffers, the lane sleeps until memory is granted.
    for client in &mut large[9..] {
        client.write_all(&set_command(0)[..PIECE_BYTES]).expect("a socket");
    }
    for _ in 0..100 {
        bench.turn();
    }
    assert!(bench.lane.state.metrics.stats.receive_buffers_exhausted > 0);
    assert_eq!(bench.lane.state.clients.intake.bytes(), 0);
    while bench.lane.is_upkeep_due() {
        bench.lane.upkeep();
    }
    assert!(bench.lane.prepare_to_wait(), "it has nothing to do before the next measurement");
    bench.lane.state.shared.lines[0].doze.awake();
    grant(&bench, Standing::Within, 1 << 30);
    let rung = rustix::io::read(&bench.lane.doorbell, &mut [0; 8]);
    assert_eq!(rung, Ok(8), "nothing would wake it");
    for client in &mut large {
        let mut rest = &set_command(0)[PIECE_BYTES..];
        while !rest.is_empty() {
            match client.write(rest) {
                Ok(count) => rest = &rest[count..],
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
            bench.turn();
        }
        bench.read(client, b"+OK\r\n");
    }
    assert!(!bench.lane.state.budget.credit.is_closed());
    assert_eq!(bench.lane.state.metrics.stats.looks_awaited, 1);
}

/// Writes as much of these bytes as the socket takes.
fn fill(client: &mut UnixStream, bytes: &mut Vec<u8>) {
    while !bytes.is_empty() {
        match client.write(bytes) {
            Ok(count) => drop(bytes.drain(..count)),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
                break;
            }
        }
    }
}

#[test]
fn a_small_sender_is_served_while_others_exhaust_the_receive_buffers() {
    /// Together, the sockets of these clients hold more than the lane's receive buffers.
    const SENDERS: usize = 32;
    /// Turns that a PING may take: one to learn that there is no buffer, one to receive, one to
    /// answer, and one more.
    const TURNS_PER_PING: usize = 4;
    const TURNS: usize = 200;
    let mut bench = Bench::new(&[]);
    // Each turn processes all received input, however long that takes.
    bench.lane.budget_us = u64::MAX;
    let mut senders: Vec<(UnixStream, Vec<u8>)> =
        (0..SENDERS).map(|_| (bench.connect().1, Vec::new())).collect();
    let (_, mut client) = bench.connect();
    let (mut waited, mut longest, mut answered) = (None, 0, 0);
    for turn in 0..TURNS {
        for (number, (sender, bytes)) in senders.iter_mut().enumerate() {
            if bytes.is_empty() {
                *bytes = set_command(number);
            }
            fill(sender, bytes);
        }
        // The PINGs begin once the lane has seen that the others send long values.
        if turn > 10 && waited.is_none() {
            client.write_all(b"PING\r\n").expect("a socket");
            waited = Some(turn);
        }
        bench.turn();
        let mut bytes = [0; 64];
        if let (Ok(7), Some(since)) = (client.read(&mut bytes), waited) {
            longest = longest.max(turn - since);
            answered += 1;
            waited = None;
        }
    }
    assert!(
        bench.lane.state.metrics.stats.receive_buffers_exhausted > 0,
        "there were buffers for all"
    );
    assert!(
        answered >= TURNS / 2 / TURNS_PER_PING && longest <= TURNS_PER_PING,
        "{answered} answered within {longest} turns"
    );
}

#[test]
fn concurrent_large_values_stay_within_their_memory_share_and_all_arrive() {
    const BUDGET: usize = 24 << 20;
    // The client budget is a quarter of that. The buffers of commands grow by doubling, so they take up to twice
    // that, and one value is always admitted whole. Without a limit, the values would take `CLIENTS * VALUE_BYTES`.
    const MOST: usize = BUDGET / 2 + 2 * VALUE_BYTES;
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    bench.lane.state.shared.memory.lanes()[0].set_budget(BUDGET);
    bench.lane.state.shared.memory.client_budget().set_limit(BUDGET / 4);
    let mut clients: Vec<(UnixStream, Vec<u8>)> =
        (0..CLIENTS).map(|number| (bench.connect().1, set_command(number))).collect();
    let (mut most, mut held_back) = (0, 0);
    for _ in 0..TURNS_MAX {
        for (client, bytes) in &mut clients {
            match client.write(&bytes[..PIECE_BYTES.min(bytes.len())]) {
                Ok(count) => drop(bytes.drain(..count)),
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
        }
        // All received input is processed first, so that no client gets ahead of the lane.
        loop {
            bench.turn();
            most = most.max(bench.lane.state.clients.intake.bytes());
            if bench.lane.arrivals.is_empty() {
                break;
            }
        }
        held_back += usize::from(bench.lane.state.clients.parked.count(Reason::Budget) > 0);
        if clients.iter().all(|(_, bytes)| bytes.is_empty()) {
            break;
        }
    }
    assert!(held_back > 0, "there was room for all");
    assert!(most <= MOST, "{most} bytes of {BUDGET}");
    for (client, bytes) in &mut clients {
        assert!(bytes.is_empty(), "it was never read to its end");
        bench.read(client, b"+OK\r\n");
    }
    assert_eq!(bench.lane.state.clients.intake.bytes(), 0);
}

#[test]
fn a_batch_over_its_time_budget_defers_the_rest_of_a_pipeline() {
    let mut bench = Bench::new(&[]);
    // Every command exceeds the time budget of a batch.
    bench.lane.state.config.batch_ticks = 0;
    let (_, mut client) = bench.connect();
    let large = "x".repeat(20_000);
    // The pipeline ends with a value that spans several buffers, a further command, and half of another.
    let last = format!("*3\r\n$3\r\nSET\r\n$3\r\nbar\r\n$20000\r\n{large}\r\nSTRLEN bar\r\nPI");
    let pipeline = "INCR {bar}n\r\nMULTI\r\nPING\r\nEXEC\r\n\r\n".repeat(20) + &last;
    let answers = |number| format!(":{number}\r\n+OK\r\n+QUEUED\r\n*1\r\n+PONG\r\n");
    let expected = (1..=20).map(answers).collect::<String>() + "+OK\r\n:20000\r\n";
    client.write_all(pipeline.as_bytes()).expect("a socket");
    bench.read(&mut client, expected.as_bytes());
    assert!(
        bench.lane.state.metrics.stats.batches_cut >= 60,
        "{}",
        bench.lane.state.metrics.stats.batches_cut
    );
    client.write_all(b"NG\r\n").expect("a socket");
    bench.read(&mut client, b"+PONG\r\n");
}

#[test]
fn a_long_pipeline_comes_to_its_end_though_others_never_stop_sending() {
    // About twenty rounds are enough, unless the machine is busy.
    const ROUNDS_MAX: usize = 10_000;
    const ANSWERS: usize = "+PONG\r\n".len() * BATCH_COMMANDS_MAX * 4;
    let mut bench = Bench::new(&[]);
    bench.lane.budget_us = 0; // A turn has time for one batch.
    let ping = "PING\r\n";
    let (_, mut long) = bench.connect();
    long.write_all(ping.repeat(BATCH_COMMANDS_MAX * 4).as_bytes()).expect("a socket");
    let mut others = [(); 3].map(|()| bench.connect().1);
    let (mut answered, mut bytes) = (0, vec![0; 1 << 16]);
    for _ in 0..ROUNDS_MAX {
        for other in &mut others {
            // Each client sends a full batch of commands, and discards its earlier replies.
            other.write_all(ping.repeat(BATCH_COMMANDS_MAX).as_bytes()).expect("a socket");
            while other.read(&mut bytes).is_ok() {}
        }
        bench.turn();
        answered += long.read(&mut bytes).unwrap_or(0);
        if answered == ANSWERS {
            return;
        }
    }
    panic!("{answered} of {ANSWERS} bytes were answered");
}

#[test]
fn a_lane_does_not_sleep_on_the_rest_of_a_long_reply() {
    const LONG: usize = 3 * SEND_BYTES_MAX.usual();
    let mut bench = Bench::new(&[]);
    let (id, mut client) = bench.connect();
    let set = format!("*4\r\n$4\r\nHSET\r\n$4\r\n{{2}}k\r\n$1\r\nf\r\n${LONG}\r\n");
    let bytes = [set.as_bytes(), &vec![b'x'; LONG], b"\r\n"].concat();
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        match client.write(rest) {
            Ok(count) => rest = &rest[count..],
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        bench.turn();
    }
    bench.read(&mut client, b":1\r\n");
    for (command, sleeps) in [("PING\r\n", true), ("HGET {2}k f\r\n", false)] {
        for _ in 0..100 {
            bench.turn();
        }
        client.write_all(command.as_bytes()).expect("a socket");
        // Runs turns until the reply has been submitted for sending.
        for _ in 0..TURNS_MAX {
            bench.turn();
            let connection = bench.lane.state.clients.connections.get(id).expect("it is open");
            if connection.pending_send.send_state == SendState::Tried {
                break;
            }
        }
        let connection = bench.lane.state.clients.connections.get(id).expect("it is open");
        assert_eq!(connection.pending_send.send_state, SendState::Tried, "{command}");
        while bench.lane.is_upkeep_due() {
            bench.lane.upkeep();
        }
        assert_eq!(bench.lane.prepare_to_wait(), sleeps, "{command}");
        bench.lane.state.shared.lines[0].doze.awake();
    }
}

#[test]
fn a_lane_does_not_sleep_with_input_behind_a_send_that_was_tried() {
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    // Buffer memory is scarce, so each request waits until the previous reply has been sent.
    bench.lane.state.shared.memory.lanes()[0].set_budget(1);
    let (id, mut client) = bench.connect();
    let long = "x".repeat(2 * CONSTRAINED_OUTPUT_PAUSE_BYTES);
    for (pipeline, sleeps) in [("", true), ("PING\r\n", false)] {
        for _ in 0..100 {
            bench.turn();
        }
        client.write_all(format!("ECHO {long}\r\n{pipeline}").as_bytes()).expect("a socket");
        let send_state = |bench: &mut Bench| {
            bench
                .lane
                .state
                .clients
                .connections
                .get(id)
                .expect("it is open")
                .pending_send
                .send_state
        };
        for _ in 0..TURNS_MAX {
            bench.turn();
            if send_state(&mut bench) == SendState::Tried {
                break;
            }
        }
        assert_eq!(send_state(&mut bench), SendState::Tried, "{pipeline}");
        while bench.lane.is_upkeep_due() {
            bench.lane.upkeep();
        }
        assert_eq!(bench.lane.prepare_to_wait(), sleeps, "{pipeline}");
        bench.lane.state.shared.lines[0].doze.awake();
        let replies = format!("${}\r\n{long}\r\n", long.len());
        bench.read(&mut client, (replies + &pipeline.replace("PING", "+PONG")).as_bytes());
    }
}

#[test]
fn without_memory_for_buffers_a_client_that_only_writes_is_closed() {
    let echo = format!("ECHO {}\r\n", "x".repeat(CONSTRAINED_OUTPUT_PAUSE_BYTES));
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    bench.lane.state.shared.memory.lanes()[0].set_budget(1);
    let (id, mut client) = bench.connect();
    let mut endless = echo.bytes().cycle().take(16 << 20).collect::<Vec<u8>>().into_iter();
    for _ in 0..2000 {
        let written = client.write(endless.as_slice()).unwrap_or(0);
        endless.by_ref().take(written).for_each(drop);
        bench.turn();
    }
    // Restarts the stall timer, regardless of how long the loop above took.
    let (now, connection) = (clock::now().steady, bench.lane.state.clients.connections.get(id));
    connection.expect("it is open").session.bytes_out += 1;
    for (passed_ms, is_open) in [(0, true), (STALL_MS_MAX, true), (STALL_MS_MAX + 1, false)] {
        bench.lane.state.store.begin_turn(Now::both(now.plus(passed_ms)));
        bench.lane.state.check_idle(0);
        assert_eq!(bench.lane.state.clients.is_open(id), is_open, "after {passed_ms} ms");
    }
}

#[test]
fn a_connection_that_waits_for_memory_is_read_again_when_some_comes_free() {
    let echo = format!("ECHO {}\r\n", "x".repeat(CONSTRAINED_OUTPUT_PAUSE_BYTES));
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    let (_, mut client) = bench.connect();
    let mut pipeline = echo.repeat(2000).into_bytes().into_iter();
    for (budget, is_read) in [(1, false), (1 << 30, true)] {
        bench.lane.state.shared.memory.lanes()[0].set_budget(budget);
        bench.lane.state.apply_budget();
        bench.lane.state.store.begin_turn(Now::both(clock::now().steady.plus(2000)));
        bench.lane.state.check_idle(0);
        for _ in 0..3000 {
            let written = client.write(pipeline.as_slice()).unwrap_or(0);
            pipeline.by_ref().take(written).for_each(drop);
            bench.turn();
        }
        assert_eq!(pipeline.len() == 0, is_read);
    }
}

/// Answers a request of this lane with a string of this length.
fn answer_with_string(bench: &mut Bench, return_to: ReturnTo, bytes: usize) {
    let mut parcel = Box::<Parcel>::default();
    parcel.replies.bytes.extend(format!("${bytes}\r\n{}\r\n", "x".repeat(bytes)).as_bytes());
    parcel.answers.push((return_to, parcel.replies.whole()));
    bench.post(LaneMessage::Answers(parcel));
}

/// The first reply keeps the second at its owner. The socket then takes most of the first, but its send never ends.
#[test]
fn a_client_that_writes_before_it_reads_is_read_while_a_reply_waits_at_its_owner() {
    const REPLY_BYTES: usize = 2 << 20;
    let mut bench = Bench::new(&[]);
    let (id, mut client) = bench.connect();
    let [first, ticket] = [0, 1].map(|start| {
        client.write_all(format!("GETRANGE foo {start} -1\r\n").as_bytes()).expect("a socket");
        bench.parcel_for_other().requests[0].return_to
    });
    answer_with_string(&mut bench, first, REPLY_BYTES);
    let offer = Offer { owner: LaneId(1), ticket, bytes: REPLY_BYTES };
    bench.post(LaneMessage::Offer(Box::new((ticket, offer))));
    (0..10).for_each(|_| bench.turn());
    assert!(bench.receive().is_none(), "the client has no room for the second reply");
    while bench.lane.state.clients.connections.running(id).output_len() > REPLY_BYTES / 3 {
        let _ = client.read(&mut [0; 4096]);
        bench.turn();
    }
    let mut pipeline = b"PING\r\n".repeat(200_000);
    for _ in 0..TURNS_MAX {
        fill(&mut client, &mut pipeline);
        bench.turn();
        if matches!(bench.receive(), Some(LaneMessage::Fetch { .. })) {
            answer_with_string(&mut bench, ticket, REPLY_BYTES);
        }
    }
    assert_eq!(pipeline.len(), 0, "the client cannot finish its write");
}

#[test]
fn unread_replies_stay_within_their_memory_share_and_all_arrive() {
    const BUDGET: usize = 24 << 20;
    const VALUE: usize = 100_000;
    const GETS: usize = 60;
    // The bound is a quarter of the budget, plus the replies of one batch that runs before the next check, plus one
    // value and the pause threshold for each connection. Without a limit, each connection would hold a megabyte.
    const MOST: usize = BUDGET / 4
        + BATCH_COMMANDS_MAX * VALUE
        + CLIENTS * (VALUE + CONSTRAINED_OUTPUT_PAUSE_BYTES);
    let mut bench = Bench::new(&[("maxmemory", "1gb")]);
    bench.lane.state.shared.memory.lanes()[0].set_budget(BUDGET);
    let (_, mut writer) = bench.connect();
    let set = format!("SET {{2}}k {}\r\n", "x".repeat(50_000));
    writer.write_all(set.as_bytes()).expect("a socket");
    bench.read(&mut writer, b"+OK\r\n");
    writer.write_all(set.replace("SET", "APPEND").as_bytes()).expect("a socket");
    bench.read(&mut writer, b":100000\r\n");
    let mut clients: Vec<UnixStream> = (0..CLIENTS).map(|_| bench.connect().1).collect();
    for client in &mut clients {
        client.write_all("GET {2}k\r\n".repeat(GETS).as_bytes()).expect("a socket");
    }
    for _ in 0..1000 {
        bench.turn();
        let waiting = bench.lane.state.clients.client_memory.sum().total();
        assert!(waiting <= MOST, "{waiting} bytes of {BUDGET}");
    }
    assert!(bench.lane.state.clients.client_memory.is_frugal(), "there was room for all");
    let reply = "$100000\r\n".len() + VALUE + 2;
    for client in &mut clients {
        let (mut seen, mut bytes) = (0, vec![0; 1 << 20]);
        for _ in 0..TURNS_MAX {
            seen += client.read(&mut bytes).unwrap_or(0);
            if seen == GETS * reply {
                break;
            }
            bench.turn();
        }
        assert_eq!(seen, GETS * reply);
    }
    for _ in 0..100 {
        bench.turn();
    }
    assert_eq!(bench.lane.state.clients.client_memory.sum().checked_out, 0);
}

#[test]
fn maxmemory_clients_closes_the_largest_clients_except_no_evict_ones() {
    let mut bench = Bench::new(&[]);
    // Each client sends an incomplete value, which keeps its memory allocated.
    let mut ids = Vec::new();
    let mut clients = Vec::new();
    for bytes in [300_000, 1_500_000, 900_000, 1_800_000] {
        let (id, mut client) = bench.connect();
        let value = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2000000\r\n{}", "x".repeat(bytes));
        let mut rest = value.as_bytes();
        while !rest.is_empty() {
            match client.write(rest) {
                Ok(count) => rest = &rest[count..],
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
            bench.turn();
        }
        ids.push(id);
        clients.push(client);
        if bytes == 1_800_000 {
            bench.lane.state.clients.connections.get(id).expect("it is open").session.no_evict =
                true;
        }
    }
    for _ in 0..100 {
        bench.turn();
    }
    // The limit is set only now, because any tick could enforce it before all clients have connected.
    let bound = bench.lane.state.config.settings.set(&[("maxmemory-clients", "3mb")]);
    assert!(bound.is_ok());
    bench.lane.state.refresh_settings();
    bench.lane.state.apply_budget();
    bench.lane.state.keep_clients_within_bound();
    let is_open = |bench: &mut Bench, id| bench.lane.state.clients.is_open(id);
    let open: Vec<bool> = ids.iter().map(|id| is_open(&mut bench, *id)).collect();
    assert_eq!(open, [true, false, false, true]);
    assert_eq!(bench.lane.state.metrics.stats.clients_evicted, 2);
}

/// Returns the default options of a client.
fn options(bench: &Bench) -> ExecOptions {
    ExecOptions { limits: bench.lane.state.config.handler_limits, ..ExecOptions::default() }
}

/// Adds a request of the other lane for a key of this one. `part` marks its answer.
fn push_request(bench: &Bench, parcel: &mut Parcel, words: &[&str], part: u32) {
    let spec = ringlane_command::table::lookup(words[0].as_bytes()).expect("a row");
    let return_to = ReturnTo::Part { gather: 0, part };
    let options = options(bench);
    let args: Vec<&[u8]> = words[1..].iter().map(|word| word.as_bytes()).collect();
    parcel.push(Request::new(return_to, spec, None, options), &args, &[]);
}

#[test]
fn a_cut_parcel_is_finished_before_further_messages_from_its_lane() {
    const REQUESTS: u32 = 9;
    let mut bench = Bench::new(&[]);
    // Every request exceeds the time budget of a batch.
    bench.lane.state.config.batch_ticks = 0;
    let (_, mut client) = bench.connect();
    let (mut first, mut second) = (Box::<Parcel>::default(), Box::<Parcel>::default());
    for part in 0..REQUESTS {
        push_request(&bench, &mut first, &["APPEND", "{2}k", "x"], part);
    }
    push_request(&bench, &mut second, &["GET", "{2}k"], 0);
    bench.post(LaneMessage::Requests(first));
    bench.post(LaneMessage::Requests(second));
    bench.turn();
    assert_eq!(bench.lane.state.exchange.cut_parcels.len(), 1);
    // Other clients are served meanwhile.
    client.write_all(b"PING\r\n").expect("a socket");
    let answers = bench.parcel_for_other();
    let lengths: Vec<String> = (1..=REQUESTS).map(|length| format!(":{length}\r\n")).collect();
    let expected = lengths.concat();
    assert_eq!(
        answers.replies.bytes.escape_ascii().to_string(),
        expected.as_bytes().escape_ascii().to_string()
    );
    let parts: Vec<ReturnTo> = answers.answers.iter().map(|(part, _)| *part).collect();
    let all = (0..REQUESTS).map(|part| ReturnTo::Part { gather: 0, part });
    assert_eq!(parts, all.collect::<Vec<_>>());
    assert_eq!(bench.parcel_for_other().replies.bytes, b"$9\r\nxxxxxxxxx\r\n");
    assert_eq!(bench.lane.state.metrics.stats.parcels_cut, u64::from(REQUESTS) - 1);
    assert!(bench.lane.state.exchange.cut_parcels.is_empty());
    bench.read(&mut client, b"+PONG\r\n");
}

/// Has a client ask for a key of this lane and for one of the other, so that this lane holds back the first reply to
/// send both together. Returns the parcel for the other lane.
fn withhold(bench: &mut Bench, client: &mut UnixStream) -> Box<Parcel> {
    client.write_all(b"STRLEN bar\r\nSTRLEN foo\r\n").expect("a socket");
    let parcel = bench.parcel_for_other();
    assert_eq!(parcel.requests.len(), 1);
    parcel
}

/// Returns the output that a client receives within one turn, or `None` if a tick has interfered, since ticks also
/// release withheld replies.
fn output_of_one_turn(bench: &mut Bench, client: &mut UnixStream) -> Option<String> {
    if bench.lane.withheld.is_empty() {
        return None;
    }
    bench.turn(); // Takes the message.
    let mut bytes = [0; 64];
    bench.lane.ring.enter(false).expect("the ring works"); // Submits the send.
    let told = client
        .read(&mut bytes)
        .map_or(String::new(), |length| String::from_utf8_lossy(&bytes[..length]).into_owned());
    (!bench.lane.withheld.is_empty()).then_some(told)
}

#[test]
fn withheld_output_is_sent_as_soon_as_the_awaited_reply_arrives() {
    let mut bench = Bench::new(&[]);
    for _ in 0..TURNS_MAX {
        let (_, mut client) = bench.connect();
        let mut parcel = withhold(&mut bench, &mut client);
        let from = parcel.replies.mark();
        parcel.replies.bytes.extend_from_slice(b":7\r\n");
        let stretch = Stretch { from, to: parcel.replies.mark() };
        let return_to = parcel.requests[0].return_to;
        parcel.answers.push((return_to, stretch));
        bench.post(LaneMessage::Answers(parcel));
        if let Some(told) = output_of_one_turn(&mut bench, &mut client) {
            assert_eq!(told, ":0\r\n:7\r\n");
            return;
        }
    }
    panic!("ticks never rest");
}

#[test]
fn withheld_output_is_sent_when_the_awaited_reply_will_be_late() {
    let mut bench = Bench::new(&[]);
    for _ in 0..TURNS_MAX {
        let (id, mut client) = bench.connect();
        let parcel = withhold(&mut bench, &mut client);
        bench.post(LaneMessage::Late(parcel.requests[0].return_to));
        if let Some(told) = output_of_one_turn(&mut bench, &mut client) {
            assert_eq!(told, ":0\r\n");
            let connection = bench.lane.state.clients.connections.get(id).expect("it is open");
            assert!(connection.replies.late && connection.replies.places_waiting() == 1);
            return;
        }
    }
    panic!("ticks never rest");
}

#[test]
fn the_sender_is_notified_when_its_request_is_parked() {
    let mut bench = Bench::new(&[]);
    bench.lane.state.tasks.locks.take(ringlane_base::Slot::of(b"{2}k"));
    let mut parcel = Box::<Parcel>::default();
    push_request(&bench, &mut parcel, &["GET", "{2}k"], 3);
    bench.post(LaneMessage::Requests(parcel));
    for _ in 0..TURNS_MAX {
        if let Some(message) = bench.receive() {
            let LaneMessage::Late(late) = message else { panic!("it is parked") };
            return assert_eq!(late, ReturnTo::Part { gather: 0, part: 3 });
        }
        bench.turn();
    }
    panic!("nothing was sent");
}

/// Each command starts when the previous one finishes. Starting it recursively would overflow the stack.
#[test]
fn a_long_chain_of_waiting_commands_runs_without_recursion() {
    const MANY: usize = 5000;
    let mut bench = Bench::new(&[]);
    let (id, _client) = bench.connect();
    let options = options(&bench);
    let state = &mut bench.lane.state;
    // As on a server with one lane, where a lock request needs no turn.
    state.exchange.mailer.set_ordered(false);
    let slot = ringlane_base::Slot::of(b"{2}k");
    state.tasks.locks.take(slot);
    let spec = ringlane_command::table::lookup(b"flushall").expect("a row");
    let words: [&[u8]; 1] = [b"flushall"];
    for _ in 0..MANY {
        let (target, args) = (Target::Several, Args::new(&words, &[]));
        let call = Call { connection: id, spec, target, routed: None, args };
        state.begin_coordinator(&call, options, true);
    }
    assert_eq!(state.tasks.locks.waiting(), MANY);
    state.on_release(Release { slots: vec![slot], ..Release::default() });
    assert!(!state.tasks.locks.any() && state.tasks.locks.waiting() == 0);
    let connection = state.clients.connections.get(id).expect("it is open");
    assert_eq!(connection.replies.places_waiting(), 0);
    assert_eq!(connection.output_len(), MANY * "+OK\r\n".len());
}

#[test]
fn a_full_inbox_refuses_and_is_worked_off_in_slices() {
    let mut bench = Bench::new(&[]);
    let shared = Arc::clone(&bench.lane.state.shared);
    let lanes = Lanes::new(Arc::clone(&shared));
    let increment = || lanes.run_on(LaneId(0), Caller::default(), &[b"INCR", b"{2}k"]);
    let begun: Vec<Pending> = std::iter::from_fn(|| increment().ok()).collect();
    let inbox = &shared.lines[0].inbox;
    assert_eq!((begun.len(), inbox.waiting(), inbox.refused()), (MESSAGES_MAX, MESSAGES_MAX, 1));
    // Only the first sender has rung the doorbell, in case the lane was asleep.
    let mut rung = [0; 8];
    assert_eq!(rustix::io::read(&bench.lane.doorbell, &mut rung), Ok(8));
    let rung = Rung(u64::from_ne_bytes(rung));
    assert!(rung.for_messages() && !rung.for_a_look());
    bench.lane.due_tick_activities = READ_INBOX;
    bench.turn();
    assert_eq!(inbox.waiting(), MESSAGES_MAX - inbox::MESSAGES_PER_SLICE);
    assert!(!bench.lane.prepare_to_wait(), "there is more");
    while inbox.waiting() > 0 {
        bench.turn();
    }
    for _ in 0..TURNS_MAX {
        if bench.lane.state.clients.connections.is_empty() {
            break;
        }
        bench.turn();
    }
    for (number, reply) in begun.iter().enumerate() {
        let reply = reply.try_recv().expect("it is answered").to_bytes();
        assert_eq!(reply, format!(":{}\r\n", number + 1).into_bytes());
    }
    assert!(increment().is_ok());
}
