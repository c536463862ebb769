//! This module runs one turn of a lane: it enters the ring (the system call that submits I/O and may wait), takes
//! completions and messages, executes commands, posts parcels to other lanes and sends replies. It is the only place
//! where a lane waits.

mod activities;
mod blocks;
mod catch_up;
mod channels;
#[cfg(test)]
mod cluster_tests;
mod disk;
#[cfg(test)]
mod freed_memory_tests;
#[cfg(test)]
mod growth;
mod guests;
#[cfg(any(test, fuzzing))]
mod harness;
pub mod in_memory;
mod inbox;
mod invalidations;
mod lent;
mod links;
mod long_values;
mod memcached;
mod moves;
mod push_barrier;
mod relay;
mod rest;
mod role_check;
#[cfg(test)]
mod scripted;
mod sends;
mod shortcuts;
mod shutdown;
#[cfg(test)]
mod simulation;
mod sources;
mod spare_memory;
#[cfg(any(test, fuzzing))]
pub mod stepped;
mod stream;
#[cfg(test)]
mod tests;
mod tls;

use std::collections::VecDeque;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock::WorkClock;
use ringlane_io::listeners::{Listener, Listeners, PortKind, SpecialPort};
use ringlane_io::ring::{Completion, ConnectionId, Ring, Token};
use ringlane_io::shortcut::Courier;
use ringlane_io::socket::Socket;
use ringlane_message::lane_message::{Envelope, LaneMessage, Migrant};
use ringlane_message::mailer::Peer;
use ringlane_session::{PortRole, Session};
use ringlane_store::{Budget, Store};

use crate::access::login;
use crate::admin::config;
use crate::clients::connection::{Lists, Phase};
use crate::clients::dials::Dials;
use crate::clients::parked::{Reason, Wait};
use crate::clients::replies::SendState;
use crate::clients::{role_port, settling};
use crate::disk::waits::HeldSend;
use crate::documents::barrier;
use crate::execute::batch::Batch;
use crate::execute::repeated_reads;
use crate::execute::unfinished::Unfinished;
use crate::lane::state::LaneState;
use crate::memory::budget;
use crate::memory::connections::SMALL_BYTES;
use crate::metrics::stats::TURN_US_MAX;
use crate::multi::coordinator::slots;
use crate::nodes::work::Work;
use crate::pubsub::backpressure;
use crate::replies::{fetch, owner};
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::inbox::Message;
use crate::shared::state::{Rung, Running};
use crate::wait::queues::Departed;
use crate::wait::{cancel, leases};
use activities::{BETWEEN_TURNS, EACH_TICK};
use blocks::Inbound;
use guests::{Guests, OwnRing};
use invalidations::HeldSends;
use links::LinkSends;
use memcached::Translation;
use moves::Moves;
use push_barrier::PushBarrier;
use relay::Relays;
use rest::Rest;
use sends::Tried;
use shutdown::Shutdown;
use sources::Arrival;
use spare_memory::SpareMemory;
use tls::TlsWork;

/// The default of `Lane::budget_us`: the time after which a turn begins no further batch.
const TURN_BUDGET_US: u64 = 100;
/// The time after which no further slice of background work begins until requests have had a turn. It applies to the
/// work of ticks and to the work between turns.
const SLICES_BUDGET_US: u64 = 200;
/// The maximum number of sockets that a turn closes. Each takes a few µs.
const CLOSED_PER_TURN: usize = 64;
/// A connection's output is held back while the rest of its pipeline is about to run, but only up to this size.
const CORK_BYTES_MAX: Threshold = Threshold::new(16 << 10, 40);
/// The maximum number of subscribers that one turn sends to. Each send takes about 5 µs.
const LISTENERS_PER_TURN_MAX: usize = 64;
/// The number of entries that upkeep may touch in one slice, at about 100 ns each.
const UPKEEP_UNITS: u32 = 400;

const READ_INBOX: u32 = 1;

/// The number of turns between checks for changed settings.
const TURNS_PER_REFRESH: u64 = 64;

/// The value of `Lane::due_tick_activities` when all activities of `EACH_TICK` are due.
const ALL_TICK_ACTIVITIES: u32 = (1 << EACH_TICK.len()) - 1;

/// A lane: its state and its ring.
pub struct Lane {
    pub state: LaneState,
    ring: OwnRing,
    guests: Guests,
    moves: Moves,
    listeners: Listeners,
    peers: Vec<Option<Peer>>,
    inbound: Inbound,
    doorbell: Arc<OwnedFd>,
    /// Messages from threads other than lanes.
    inbox: flume::Receiver<Message>,
    clock: WorkClock,
    /// Microseconds of a turn after which no further batch is begun.
    budget_us: u64,
    catch_up: catch_up::CatchUp,
    completions: Vec<Completion>,
    arrivals: VecDeque<Arrival>,
    /// Input that waits until the lane may allocate memory again, in the order of its arrival.
    deferred: VecDeque<Arrival>,
    /// Input that waits until its connection has received all earlier pushes.
    push_barrier: PushBarrier,
    /// Output that waits for the invalidations that must precede it.
    held_sends: HeldSends,
    batch: Batch,
    unfinished: Unfinished,
    tried: Tried,
    tls: TlsWork,
    translation: Translation,
    relays: Relays,
    rest: Rest,
    spare_memory: SpareMemory,
    dials: Dials,
    /// Handles for waking the HTTP threads that got replies through memory in this turn (`shortcuts.rs`).
    couriers: Vec<Arc<Courier>>,
    link_sends: LinkSends,
    /// Subscribers with output for which earlier turns had no send left. They still count as dirty.
    waiting_subscribers: VecDeque<ConnectionId>,
    /// Connections whose output waits for other lanes' replies, until the next tick at most.
    withheld: Vec<ConnectionId>,
    /// Connections of `withheld` that have been there for a tick.
    withheld_long: Vec<ConnectionId>,
    /// A reusable list for held output whose changes have reached the journal.
    released: Vec<HeldSend>,
    /// The store has upkeep to do.
    store_is_due: bool,
    /// A bit for each activity of `EACH_TICK` that is due.
    due_tick_activities: u32,
    /// The next activity to run in `EACH_TICK` and in `BETWEEN_TURNS`.
    next_tick_activity: usize,
    next_upkeep: usize,
    /// Listeners that begin to accept at the next tick, because the lane has just started or file descriptors ran out.
    paused_listeners: Vec<u32>,
    shutdown: Option<Shutdown>,
    /// The index of the connection at which the idle scan resumes.
    next_idle_check: usize,
}

impl Lane {
    /// Creates the lane and starts accepting on its ring. Its mailboxes and listeners must already exist.
    ///
    /// # Errors
    /// The doorbell's eventfd could not be created.
    pub fn new(
        state: LaneState,
        ring: Ring,
        listeners: Listeners,
        mut peers: Vec<Option<Peer>>,
    ) -> std::io::Result<Self> {
        blocks::add_own_mailbox(&mut peers, state.lane);
        let doorbell = Arc::new(rustix::event::eventfd(
            0,
            rustix::event::EventfdFlags::NONBLOCK | rustix::event::EventfdFlags::CLOEXEC,
        )?);
        let shared = Arc::clone(&state.shared);
        let own = &shared.lines[state.lane.index()];
        let mut lane = Self {
            state,
            ring: OwnRing::new(ring),
            guests: Guests::new(Arc::clone(&shared)),
            moves: Moves::default(),
            listeners,
            inbound: Inbound::new(peers.len()),
            peers,
            doorbell: Arc::clone(&doorbell),
            inbox: own.inbox.open(),
            clock: WorkClock::new(),
            budget_us: TURN_BUDGET_US,
            catch_up: catch_up::CatchUp::default(),
            completions: Vec::with_capacity(1024),
            arrivals: VecDeque::new(),
            deferred: VecDeque::new(),
            push_barrier: PushBarrier::default(),
            held_sends: HeldSends::default(),
            batch: Batch::default(),
            unfinished: Unfinished::default(),
            tried: Tried::default(),
            tls: TlsWork::default(),
            translation: Translation::default(),
            relays: Relays::default(),
            rest: Rest::default(),
            spare_memory: SpareMemory::default(),
            dials: Dials::default(),
            couriers: Vec::new(),
            link_sends: LinkSends::default(),
            waiting_subscribers: VecDeque::new(),
            withheld: Vec::new(),
            withheld_long: Vec::new(),
            released: Vec::new(),
            store_is_due: false,
            due_tick_activities: 0,
            next_tick_activity: 0,
            next_upkeep: 0,
            paused_listeners: Vec::new(),
            shutdown: None,
            next_idle_check: 0,
        };
        assert!(own.waker.set(lane.ring.waker()).is_ok(), "a lane begins once");
        lane.ring.listen_doorbell(doorbell.as_raw_fd());
        assert!(own.doorbell.set(doorbell).is_ok(), "a lane begins once");
        for listener_index in 0..lane.listeners.listeners.len() {
            lane.begin_accepting(listener_index as u32);
        }
        lane.state.exchange.open_lent_lane = Self::open_for_script;
        lane.state.refresh_settings();
        let memory = lane.state.shared.memory.lane(lane.state.lane);
        memory.publish_store(&lane.state.store.memory(), lane.state.store.cold().reserved_bytes());
        Ok(lane)
    }

    /// Starts the timer that calls the activities of each tick.
    pub fn start_ticks(&mut self) {
        self.ring.set_tick();
    }

    /// Runs a slice of each activity that is due between turns, until the time is up.
    pub fn upkeep(&mut self) {
        self.clock.begin();
        self.set_time();
        for _ in BETWEEN_TURNS {
            let row = &BETWEEN_TURNS[self.next_upkeep];
            self.next_upkeep = (self.next_upkeep + 1) % BETWEEN_TURNS.len();
            if !(row.is_due)(self) {
                continue;
            }
            let begun = self.clock.wall_us();
            (row.slice)(self);
            let now = self.clock.wall_us();
            self.state.metrics.stats.note_slice(&row.activity, now - begun);
            if now > SLICES_BUDGET_US {
                break;
            }
        }
        self.note_turn();
    }

    /// Marks all activities of `EACH_TICK`, and the store's upkeep, as due.
    fn tick(&mut self) {
        self.due_tick_activities = ALL_TICK_ACTIVITIES;
        self.store_is_due = true;
    }

    /// Runs a slice of each due activity of `EACH_TICK`, until the time is up.
    #[cold]
    fn run_due_tick_activities(&mut self) {
        for _ in EACH_TICK {
            let at = self.next_tick_activity;
            self.next_tick_activity = (at + 1) % EACH_TICK.len();
            if self.due_tick_activities & 1 << at == 0 {
                continue;
            }
            let begun = self.clock.wall_us();
            if !(EACH_TICK[at].slice)(self) {
                self.due_tick_activities &= !(1 << at);
            }
            let now = self.clock.wall_us();
            self.state.metrics.stats.note_slice(&EACH_TICK[at].activity, now - begun);
            if now > SLICES_BUDGET_US {
                break;
            }
        }
    }

    /// Runs one slice of the store's upkeep: expiry, background eviction and flushes.
    fn work_on_store(&mut self) {
        let begun = self.clock.wall_us();
        let (expired, evicted) = self.state.gone();
        // A key must not expire until the blocks from before its deadline have run.
        let now = self.state.exchange.command_time.get(self.state.store.now());
        let waits = self.state.clients.pause.is_some()
            || backpressure::does_expiry_wait(&self.state.watchers);
        let work = if waits { Store::work_without_expiry } else { Store::work };
        self.store_is_due = self
            .state
            .at_time(Some(now), |it| work(&mut it.store, Budget { units: UPKEEP_UNITS }).more);
        let took = Duration::from_micros(self.clock.wall_us() - begun);
        self.state.note_upkeep((expired, evicted), took);
        self.state.notify_key_changes();
    }

    /// Runs one turn. Returns false once the server has stopped.
    ///
    /// # Errors
    /// The ring itself has failed, so the lane cannot continue.
    pub fn turn(&mut self) -> std::io::Result<bool> {
        let enters = !self.may_skip_kernel();
        if enters {
            let wait = self.prepare_to_wait();
            if self.rest.is_on() {
                self.enter_at_rest(wait)?;
            } else {
                self.enter(wait)?;
            }
            if wait {
                self.state.shared.lines[self.state.lane.index()].doze.awake();
            }
        }
        self.clock.begin();
        self.set_time();
        self.state.metrics.stats.turns += 1;
        if enters {
            self.reap();
        }
        self.follow_account();
        if self.state.metrics.stats.turns.is_multiple_of(TURNS_PER_REFRESH) {
            self.state.refresh_settings();
        }
        if self.due_tick_activities != 0 {
            self.run_due_tick_activities();
        }
        self.work_on_turn();
        if self.has_backlog() {
            self.state.light_load.note_backlog(self.clock.wall_us());
        }
        self.note_turn();
        Ok(self.state.shared.running() != Running::Stopped)
    }

    /// Decides whether this turn may sleep. If no work is due, it marks the lane as sleeping so that senders will wake
    /// it, and then checks once more that nothing has arrived.
    fn prepare_to_sleep(&mut self) -> bool {
        if self.due_tick_activities != 0 || self.is_turn_due() || self.is_upkeep_due() {
            return false;
        }
        let line = &self.state.shared.lines[self.state.lane.index()];
        line.doze.prepare_sleep();
        if (self.has_messages() && !self.state.budget.pacer.must_wait())
            || self.can_send()
            || self.has_stream_messages()
            || crate::disk::adapter::has_progressed(&self.state)
            || crate::cold::adapter::has_completions(
                &self.state.store,
                &self.state.shared,
                self.state.lane,
            )
            || self.state.cluster.regions.has_answers()
        {
            line.doze.awake();
            return false;
        }
        true
    }

    /// Like `prepare_to_sleep`, but only for the lane's own thread. It also sets the ring's alarm if work for other
    /// regions must wake the lane.
    fn prepare_to_wait(&mut self) -> bool {
        let waits = self.prepare_to_sleep();
        if waits
            && !self.link_sends.has_alarm
            && self.state.cluster.regions.needs_alarm(&self.state.store)
        {
            self.link_sends.has_alarm = true;
            self.ring.set_alarm(1);
        }
        waits
    }

    /// Returns the number of socket reads and blocks received so far.
    pub fn input_count(&self) -> u64 {
        self.state.metrics.stats.reads + self.state.metrics.stats.parcels_received
    }

    /// Whether commands or messages are waiting for a turn.
    pub fn has_requests(&self) -> bool {
        if self.state.budget.pacer.must_wait() {
            return self.has_frames();
        }
        !self.arrivals.is_empty()
            || !self.push_barrier.is_empty()
            || (!self.state.clients.ready.is_empty() && self.may_run_left_overs())
            || !self.state.exchange.cut_parcels.is_empty()
            || self.has_messages()
            || self.has_frames()
    }

    /// Runs batches and reads messages until none are left or the turn's time is up.
    fn serve(&mut self) {
        if self.state.budget.pacer.must_wait() || self.catch_up.takes_turn() {
            // Replication continues even without free memory, because it delivers the evictions that make room.
            self.free_receive_buffers();
            return self.read_links(false);
        }
        self.note_input();
        self.store_is_due |= self.state.apply_freed_memory();
        // Read messages first if commands depend on them: a command runs at once only after all earlier blocks, and the
        // push barrier holds input until earlier pushes are written.
        let has_push_clients = self.state.watchers.has_push_clients();
        let messages_first = has_push_clients || self.state.exchange.mailer.is_ordered();
        loop {
            if messages_first {
                self.read_messages();
            }
            if has_push_clients {
                self.state.send_invalidations();
            }
            let batch_was_empty = self.is_stream_congested() || !self.run_batch();
            if !messages_first {
                self.read_messages();
            }
            if batch_was_empty || self.clock.wall_us() > self.budget_us {
                break;
            }
            self.state.budget.pacer.look(&self.state.store);
            if self.state.budget.pacer.must_wait() {
                break;
            }
        }
    }

    /// Keeps the store within its memory limit, and requests prefaulting of the pages that it will need.
    fn enforce_memory_limit(&mut self) {
        self.store_is_due |= self.state.apply_budget();
        budget::throttle(&mut self.state);
        let (clients, mailer) = (&mut self.state.clients, &self.state.exchange.mailer);
        clients.client_memory.end_turn(mailer.requests_made(), clients.offers.waiting_count());
        self.state.budget.request_prefault(&mut self.state.metrics.stats, &mut self.state.store);
    }

    /// Handles the kernel's completions.
    fn reap(&mut self) {
        let mut completions = std::mem::take(&mut self.completions);
        self.ring.reap(&mut completions);
        self.tried.unsettled = !self.ring.is_settled();
        let mut tried = if self.tried.unsettled {
            Vec::new()
        } else {
            self.tried.is_awaited = false;
            std::mem::take(&mut self.tried.connections)
        };
        for completion in completions.drain(..) {
            match completion.token {
                Token::Accept(listener_index) => self.accepted(listener_index, completion),
                Token::Receive(id) => self.received(id, completion),
                Token::Send(id) => self.sent(id, completion.result),
                Token::Wake => self.rest.note_call(),
                // The sleeper is marked as woken, so no other sender would try. A doorbell cannot fail.
                Token::WakeFailed => self.state.shared.ring_doorbells(),
                Token::Ignore => {}
                Token::Alarm => self.link_sends.has_alarm = false,
                Token::Doorbell => {
                    let mut count = [0; 8];
                    let _ = rustix::io::read(&self.doorbell, &mut count);
                    self.ring.listen_doorbell(self.doorbell.as_raw_fd());
                    let rung = Rung(u64::from_ne_bytes(count));
                    if rung.for_messages() {
                        self.due_tick_activities |= READ_INBOX;
                    }
                    if rung.for_a_look() {
                        self.rest.note_call();
                        self.tick();
                    }
                }
                Token::Tick => {
                    self.tick();
                    self.set_tick_or_rest();
                }
            }
        }
        self.completions = completions;
        if !self.link_sends.tried.is_empty() && !self.tried.unsettled {
            self.complete_tried_links();
        }
        for id in tried.drain(..) {
            self.completed_whole(id);
        }
        if self.tried.connections.is_empty() {
            self.tried.connections = tried;
        }
    }

    /// Handles the completion of an accept: a new connection or an error.
    fn accepted(&mut self, listener_index: u32, completion: Completion) {
        if completion.result >= 0 {
            // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
            let socket = unsafe { OwnedFd::from_raw_fd(completion.result) };
            self.admit(listener_index, socket.into());
        } else if completion.result != -libc::ECANCELED {
            self.state.metrics.stats.accept_errors += 1;
        }
        if !completion.more && !self.is_draining() {
            if matches!(
                -completion.result,
                libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM
            ) {
                self.paused_listeners.push(listener_index);
            } else {
                self.accept_on(listener_index);
            }
        }
    }

    /// Starts accepting on a listener. The kernel gives new connections to the lane that began first, and they should
    /// be consolidated on the first lane, so the other lanes begin on the main port a tick later.
    fn begin_accepting(&mut self, listener_index: u32) {
        let is_shared =
            self.listeners.listeners[listener_index as usize].port_kind == PortKind::Main;
        if is_shared && self.state.light_load.is_by_load() && self.state.lane.index() > 0 {
            self.paused_listeners.push(listener_index);
        } else {
            self.accept_on(listener_index);
        }
    }

    fn accept_on(&mut self, listener_index: u32) {
        let listener: &Listener = &self.listeners.listeners[listener_index as usize];
        self.ring.accept(listener_index, listener.socket.as_raw_fd());
    }

    /// Admits a new connection, and serves it here or hands it to another lane.
    fn admit(&mut self, listener_index: u32, mut socket: Socket) {
        let listener = &self.listeners.listeners[listener_index as usize];
        self.state.metrics.stats.connections_received += 1;
        // The peer may already have disconnected.
        let Ok((peer, local)) = listener.ends(&socket) else { return };
        if listener.special == Some(SpecialPort::Memcached) {
            socket.expect_memcached();
        }
        let Some(mut session) =
            self.state.open_session(listener.port_kind, peer, local, &mut socket, None)
        else {
            return;
        };
        session.port_role =
            (listener.special == Some(SpecialPort::Role)).then_some(PortRole::Undecided);
        self.place_connection(socket, session);
    }

    /// Adds a new connection to this lane, and starts reading from it.
    fn adopt(&mut self, socket: Socket, session: Session) {
        self.adopt_migrant(Migrant { socket, session, input: Default::default(), is_new: true });
    }

    fn adopt_migrant(&mut self, Migrant { socket, mut session, input, is_new }: Migrant) {
        if !is_new {
            self.state.shared.census.end_move();
        }
        // The role may have changed while the connection was on its way from another lane.
        let is_stopping =
            self.state.shared.cluster_state.as_ref().is_some_and(SharedClusterState::resigns);
        let has_same_role =
            role_port::admit(&mut session, self.state.cluster.role_check.title(), is_stopping);
        let descriptor: RawFd = socket.as_raw_fd();
        let needs_translator = is_new && socket.speaks_memcached();
        let id = self.state.clients.connections.insert(Some(socket), session);
        let line = &self.state.shared.lines[self.state.lane.index()];
        line.connections.fetch_add(1, Ordering::Relaxed);
        self.state.clients.client_memory.expect_connections_on(self.state.shared.lanes());
        let connection = self.state.clients.connections.get(id).expect("just inserted");
        (connection.input.bytes, connection.input.parser) = input;
        connection.receiving = true;
        self.ring.register_socket(id, descriptor);
        self.state.clients.count_input(id);
        self.state.mark_ready(id);
        self.state.clients.receive(id, &mut self.ring);
        if needs_translator {
            self.begin_translation(id);
        }
        self.take_early_input(id);
        login::refresh(&mut self.state, id);
        if !has_same_role || self.is_draining() {
            self.state.drain(id);
        }
    }

    /// Handles the completion of a receive: new bytes, the end of the input, or an error.
    fn received(&mut self, id: ConnectionId, completion: Completion) {
        let Some(connection) = self.state.clients.connections.get(id) else {
            return match id.relayed_client() {
                Some(client) => self.upstream_received(client, completion),
                None => self.link_received(id, completion),
            };
        };
        if !completion.more {
            connection.receiving = false;
        }
        match (completion.result, completion.buffer) {
            (length, Some(buffer)) if length > 0 => {
                let length = length as usize;
                let mut is_misdirected = false;
                // TLS and memcached input is counted later, in `decode`.
                if !connection.is_encoded() {
                    is_misdirected = connection.session.bytes_in == 0
                        && ringlane_tls::is_client_hello(self.ring.received(buffer, length));
                    connection.session.bytes_in += length as u64;
                    self.state.metrics.stats.bytes_in += length as u64;
                }
                self.state.metrics.stats.reads += 1;
                let turn = self.state.metrics.stats.turns;
                connection.input.received_turn = turn;
                self.arrivals.push_back(Arrival {
                    connection: id,
                    buffer,
                    length,
                    turn,
                    has_passed_barrier: false,
                    is_overdue: false,
                });
                self.state.clients.note_received(id, length, completion.more, &mut self.ring);
                if is_misdirected {
                    self.refuse_tls_at_plain_port(id);
                }
            }
            (result, buffer) => {
                if let Some(buffer) = buffer {
                    self.ring.recycle(buffer);
                }
                match -result {
                    0 => {
                        connection.input.ended = true;
                        self.state.note_client_left(id);
                    }
                    libc::ENOBUFS => {
                        self.state.metrics.stats.receive_buffers_exhausted += 1;
                        if self.state.budget.credit.is_closed() {
                            return self
                                .state
                                .clients
                                .parked
                                .park_once(connection, Wait::MemoryCredit);
                        }
                    }
                    libc::ECANCELED | libc::EINTR | libc::EAGAIN => {}
                    _ => {
                        self.state.note_client_left(id);
                        return self.state.close(id);
                    }
                }
            }
        }
        if !completion.more {
            self.state.clients.resume.push(id);
        }
    }

    /// Reads what other nodes and other lanes have sent.
    fn read_messages(&mut self) {
        if self.state.cluster.nodes.is_some() {
            self.read_links(true);
        }
        if self.peers.len() > 1 {
            self.read_blocks();
        }
    }

    /// Handles a message from a lane of this node or of another node.
    #[allow(clippy::too_many_lines, reason = "it has one arm for each kind of message")]
    fn handle_message(&mut self, Envelope { from, message }: Envelope) {
        match message {
            LaneMessage::Requests(parcel) => self.state.run_requests(from, parcel, 0, true),
            LaneMessage::Answers(parcel) => self.state.on_answers(parcel),
            LaneMessage::Adopt(migrant) => self.adopt_migrant(*migrant),
            LaneMessage::Late(return_to) => self.state.expect_late(return_to),
            LaneMessage::Lease(note) => leases::on_note(&mut self.state, from, *note),
            LaneMessage::Slow { connection, commands } => {
                self.state.log_slow(Some(connection), commands);
            }
            LaneMessage::Ready(number) => self.state.on_call(number),
            LaneMessage::Forget(number) => drop(self.state.dequeue(number)),
            LaneMessage::Unblock { connection, sequence, how } => {
                self.state.on_unblock(from, connection, sequence, how);
            }
            LaneMessage::Lock(request) => self.state.on_lock_request(from, request),
            LaneMessage::MakeWay => slots::make_way(&mut self.state),
            LaneMessage::MetPermit(gather) => {
                repeated_reads::mark(&mut self.state.exchange.gathers, gather);
            }
            LaneMessage::Grant(grant) => self.state.on_grant(*grant),
            LaneMessage::Release(release) => self.state.on_release(*release),
            LaneMessage::Permit(holder) => self.state.take_permit(holder),
            LaneMessage::LookUp(asked) => self.state.on_look_up(from, asked),
            LaneMessage::LookedUp(asked) => self.state.on_looked_up(from, asked),
            LaneMessage::RemoteTransaction(sent) => self.state.on_remote_transaction(from, sent),
            LaneMessage::RemoteTransactionDone(done) => {
                self.state.remote_transaction_done(from, *done);
            }
            LaneMessage::NotHome(parcel, returned) => {
                self.state.on_not_home(Work::Request(parcel), returned);
            }
            LaneMessage::RemoteTransactionNotHome(remote_transaction, returned) => {
                self.state.on_not_home(Work::RemoteTransaction(remote_transaction), returned);
            }
            LaneMessage::Await(wanted) => self.state.on_await(from, *wanted),
            LaneMessage::CancelAwait { gather } => self.state.cluster.on_cancel_await(from, gather),
            LaneMessage::Awaited { gather, replicas } => self.state.on_awaited(gather, replicas),
            LaneMessage::Abandoned(abandoned) => {
                let departed = Departed::Connection(abandoned.connection);
                self.state.watchers.blocked.note_departed(from, departed);
                self.state.cluster.on_abandoned(from, |work| work.is_among(&abandoned));
            }
            LaneMessage::Settle(wanted) => self.state.on_settle(from, &wanted),
            LaneMessage::Settled(version) => self.state.cluster.on_settled(from, version),
            LaneMessage::Watch(request) => self.state.on_watch_request(from, request),
            LaneMessage::Watched { gather } => self.state.on_watched(gather),
            LaneMessage::Touched { connection, watch } => {
                self.state.clients.watch_touched(connection, watch);
            }
            LaneMessage::Unwatch(watch) => {
                self.state.unwatch(watch);
            }
            LaneMessage::Ask { gather, part, question } => {
                let answer = Box::new(self.state.answer_question(&question));
                self.state.exchange.mailer.post(from, LaneMessage::Answer { gather, part, answer });
            }
            LaneMessage::Answer { gather, part, answer } => {
                self.state.on_answer(gather, part, *answer);
            }
            LaneMessage::Notes(notes) => self.state.on_notes(from, notes),
            LaneMessage::KeyspaceEvents(value) => {
                config::on_keyspace_events(&mut self.state, from, &value);
            }
            LaneMessage::AwaitDocument { gather, document, version } => {
                barrier::on_await(&mut self.state, from, gather, document, version);
            }
            LaneMessage::Carried(carried) => self.on_carried(*carried),
            LaneMessage::Offer(offer) => fetch::on_offer(&mut self.state, offer.0, offer.1),
            LaneMessage::Fetch { ticket, is_wanted } => {
                owner::on_fetch(&mut self.state, from, ticket, is_wanted);
            }
            LaneMessage::ScriptUpdate(_) => unreachable!("it is sent only to other nodes"),
        }
    }

    /// Whether there are replies to send, or sends whose outcome is not known yet.
    fn has_replies(&self) -> bool {
        !self.state.clients.dirty.is_empty()
            || !self.waiting_subscribers.is_empty()
            || self.held_sends.any()
            || self.tried.unsettled
            || self.tried.is_awaited
            || self.may_free_awaited_memory()
            || self.tls.has_queued_sends()
    }

    /// Whether a send may have freed the memory or the overdraft for which other clients wait.
    fn may_free_awaited_memory(&self) -> bool {
        !self.tried.connections.is_empty() && self.state.clients.client_memory.budget().is_awaited()
    }

    /// Sends replies, with one send for each connection. Only a limited number of subscribers are served in a turn,
    /// because a message may have thousands of recipients. The others then get several messages in one send.
    fn send_replies(&mut self) {
        self.launch_confirmed();
        if !self.withheld_long.is_empty() {
            self.send_withheld();
        }
        let mut listeners = LISTENERS_PER_TURN_MAX;
        let mut dirty = std::mem::take(&mut self.state.clients.dirty);
        if !self.waiting_subscribers.is_empty() {
            let count = listeners.min(self.waiting_subscribers.len());
            dirty.splice(..0, self.waiting_subscribers.drain(..count));
        }
        dirty.retain(|id| {
            let Some(connection) = self.state.clients.connections.get(*id) else { return false };
            // The rest of its pipeline is about to be executed: one send will carry all of it.
            if connection.lists.contains(Lists::READY)
                && connection.may_execute()
                && connection.output_len() < CORK_BYTES_MAX.get()
            {
                return true;
            }
            if connection.listening.is_some() {
                if listeners == 0 {
                    self.waiting_subscribers.push_back(*id);
                    return false;
                }
                listeners -= 1;
            }
            connection.lists.remove(Lists::DIRTY);
            self.send_reply(*id);
            false
        });
        // This keeps the entries that were added meanwhile.
        dirty.append(&mut self.state.clients.dirty);
        self.state.clients.dirty = dirty;
        if self.held_sends.any() {
            self.release_held_sends();
        }
        if self.tls.has_queued_sends() {
            self.launch_queued();
        }
    }

    fn send_reply(&mut self, id: ConnectionId) {
        if self.state.output_limit_reached(id) {
            return self.state.close(id);
        }
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        if connection.phase == Phase::Closing {
            return self.state.clients.closing.extend(connection.lingers_until.map(|_| id));
        }
        if connection.output_len() > SMALL_BYTES {
            self.state.clients.client_memory.count(connection);
        }
        if connection.is_worth_withholding() {
            if !connection.lists.contains(Lists::WITHHELD) {
                connection.lists.insert(Lists::WITHHELD);
                self.withheld.push(id);
            }
            return;
        }
        if connection.load_pending_send() {
            if connection.budgeted_bytes > 0 {
                self.state.clients.client_memory.share_output(connection);
            }
            self.launch_after_invalidations(id);
        } else if connection.pending_send.send_state == SendState::Given {
            self.state.answer_caller(id);
        } else if connection.phase == Phase::Draining
            && connection.pending_send.send_state == SendState::Completed
            && connection.replies.places_waiting() == 0
        {
            self.state.close(id);
        } else if connection.leaving_for.is_some() && !connection.receiving {
            // The move may have waited for a reply that `CLIENT REPLY` has suppressed.
            self.state.clients.leaving.push(id);
        }
    }

    /// Sends output that has waited a whole tick for later replies from other lanes, although those are still missing.
    fn send_withheld(&mut self) {
        for id in std::mem::take(&mut self.withheld_long) {
            let Some(connection) = self.state.clients.connections.get(id) else { continue };
            connection.lists.remove(Lists::WITHHELD);
            if connection.phase != Phase::Closing && connection.load_pending_send() {
                self.launch_after_invalidations(id);
            }
        }
    }

    /// Whether any connections are waiting to resume receiving, to move or to close.
    fn has_changing_connections(&self) -> bool {
        !self.state.clients.closing.is_empty()
            || !self.state.clients.resume.is_empty()
            || !self.state.clients.leaving.is_empty()
    }

    /// Resumes receiving on unpaused connections, hands over those that move to another lane, and closes those that are
    /// marked for closing.
    fn close_connections(&mut self) {
        let mut resume = std::mem::take(&mut self.state.clients.resume);
        if resume.len() > 1 {
            // When receive buffers are scarce, the first receive to be armed gets them, so start with the connection
            // that has waited longest.
            let connections = &mut self.state.clients.connections;
            resume.sort_by_key(|id| connections.get(*id).map_or(0, |it| it.input.received_turn));
        }
        let mut turn_bytes = long_values::TURN_BYTES_MAX;
        for id in resume {
            self.resume_translation(id, &mut turn_bytes);
            self.resume(id, &mut turn_bytes);
        }
        for id in std::mem::take(&mut self.state.clients.leaving) {
            self.leave(id, true);
        }
        let closing = &mut self.state.clients.closing;
        let rest = closing.split_off(CLOSED_PER_TURN.min(closing.len()));
        for id in std::mem::replace(closing, rest) {
            self.finish_closing(id);
        }
    }

    fn resume(&mut self, id: ConnectionId, turn_bytes: &mut usize) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        if connection.phase == Phase::Closing {
            return self.state.clients.closing.push(id);
        }
        if connection.receiving || connection.pending_send.send_state == SendState::Given {
            return;
        }
        if connection.leaving_for.is_some() {
            return self.state.clients.leaving.push(id);
        }
        if connection.input.ended && connection.upstream.is_some() {
            return self.relays.due.push(id);
        }
        if connection.input.ended && connection.blocked.is_some() {
            // A blocked client that shut down its write side counts as disconnected.
            return cancel::close_blocked(&mut self.state, id);
        }
        if connection.input.ended && connection.parked.has(Reason::Pause) {
            // So does a paused one. Its command might otherwise pop an element that nobody receives.
            leases::release(&mut self.state, id);
            return self.state.drain(id);
        }
        if connection.input.ended {
            // The client has half-closed the connection, which ends once all its commands have been answered.
            if connection.input.unseen() > 0 && connection.may_execute() {
                // Its commands were paused, and nothing has noticed yet that they may go on.
                self.state.mark_ready(id);
            }
            let unread = self.has_arrivals_of(id);
            let Some(connection) = self.state.clients.connections.get(id) else { return };
            if !unread
                && !connection.has_untranslated_requests()
                && !connection.lists.contains(Lists::READY)
                && !connection.parked.has(Reason::Command)
                && connection.may_execute()
            {
                leases::release(&mut self.state, id);
                self.state.drain(id);
            }
            return;
        }
        if connection.input_is_full() || connection.parked.has(Reason::Budget) {
            // The receive may have ended without this flag being set. Set it, so that receiving resumes after the next
            // batch.
            connection.parked.add(Reason::InputFull);
            // Its commands may wait for a fetch, for which an unfinished send has made room. That send does not end
            // while the client is blocked in its write.
            if connection.offered.is_some() {
                self.state.clients.offers.review(id);
            }
            return;
        }
        connection.parked.remove(Reason::InputFull);
        if self.read_long_value(id, turn_bytes) {
            return self.state.clients.resume.push(id);
        }
        self.state.clients.connections.running(id).receiving = true;
        self.state.clients.receive(id, &mut self.ring);
    }

    /// Cancels a connection's receive and send, and drops the connection once the kernel has completed both.
    fn finish_closing(&mut self, id: ConnectionId) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        if let Some(upstream) = &mut connection.upstream {
            if !upstream.release(&mut self.ring) {
                self.tried.is_awaited = true;
                return;
            }
            connection.upstream = None;
            self.state.cluster.role_check.note_relay_ended();
        }
        let send_state = connection.pending_send.send_state;
        if matches!(send_state, SendState::Tried | SendState::Waiting) || connection.receiving {
            if !connection.cancelled {
                connection.cancelled = true;
                self.tried.is_awaited = true;
                let (sending, receiving) = (send_state == SendState::Waiting, connection.receiving);
                if sending {
                    self.ring.cancel_send(id);
                }
                if receiving {
                    self.ring.cancel_receive(id);
                }
            }
            return;
        }
        self.state.stop_pushes(id);
        fetch::fetch_for(&mut self.state, id);
        leases::release(&mut self.state, id);
        self.state.leave_transaction(id);
        self.ring.forget_socket(id);
        let (now, connections) =
            (self.state.store.now().steady, &mut self.state.clients.connections);
        if connections.get(id).is_some_and(|it| settling::linger(it, now)) {
            return;
        }
        let Some(connection) = connections.remove(id) else { return };
        self.state.clients.forget_input(&connection);
        let line = &self.state.shared.lines[self.state.lane.index()];
        line.connections.fetch_sub(1, Ordering::Relaxed);
        if connection.session.port_kind == PortKind::Main {
            line.main_connections.fetch_sub(1, Ordering::Relaxed);
        }
        self.state.shared.clients.fetch_sub(1, Ordering::Relaxed);
        if connection.awaits_last_save {
            self.state.shared.disk.status().last_client = connection.socket;
        }
    }

    /// Begins to accept on the listeners that have waited for this tick.
    fn resume_paused_listeners(&mut self) -> bool {
        for listener_index in std::mem::take(&mut self.paused_listeners) {
            self.accept_on(listener_index);
        }
        false
    }

    fn check_idle_clients(&mut self) -> bool {
        self.next_idle_check = self.state.check_idle(self.next_idle_check);
        false
    }

    /// Records the turn's duration in the statistics, in CPU time and wall time.
    fn note_turn(&mut self) {
        let stats = &mut self.state.metrics.stats;
        let wall = self.clock.wall_us();
        stats.turns_us += wall;
        stats.longest_turn_wall_us = stats.longest_turn_wall_us.max(wall);
        if wall > stats.longest_turn_us.min(TURN_US_MAX) {
            let cpu = self.clock.cpu_us();
            stats.longest_turn_us = stats.longest_turn_us.max(cpu);
            stats.long_turns += u64::from(cpu > TURN_US_MAX);
        }
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        self.state.shared.lines[self.state.lane.index()].inbox.close();
    }
}
