//! The push barrier holds back the input of clients that receive pushes: subscribers, tracking clients, monitors and
//! redirect targets. Before such a client gets a reply, it must receive every push about an event that any client could
//! have known of when the request was sent, such as a changed key or a message for which it was counted as a receiver.
//! Its input therefore waits until this lane has taken and written all pushes that were under way when the input
//! arrived (`docs/decisions/pushes.md`).
//!
//! ```text
//! a lane's turn:  publish watermarks ─▶ push messages ─▶ send replies      (`mailbox`)
//! through another lane:  count ─▶ … ─▶ that lane publishes its watermarks ─▶ uncount      (`relays`)
//! ```
//! No client learns of a change before the watermark is published, so a request that follows from that knowledge finds
//! the watermark. Without such clients, no input waits.
//!
//! A push (a message, an invalidation or a MONITOR line) never appears inside a reply. If a client sends a command
//! after anyone could have known of a push, the reply follows that push (`docs/decisions/pushes.md`).

use std::collections::VecDeque;

use ringlane_io::ring::ConnectionId;
use ringlane_message::backlog::End;
use ringlane_message::mailbox::Watermark;
use ringlane_message::mailer::Peer;
use ringlane_message::relays::{Era, Relays};
use smallvec::SmallVec;

use super::Lane;
use super::blocks::Inbound;
use super::sources::Arrival;
use crate::lane::state::LaneState;

/// The watermark of each other lane: the position in its mailbox up to which it has announced messages for this lane.
type Watermarks = SmallVec<Watermark, 16>;

/// A view of the pushes that are in flight to a lane.
trait PushesInFlight {
    fn relays(&self) -> &Relays;
    /// The watermarks of all other lanes.
    fn watermarks(&self) -> Watermarks;
    /// Whether all messages up to these watermarks have been taken.
    fn have_taken(&self, watermarks: &[Watermark]) -> bool;
    /// Returns the end positions of the lane's two queues of unwritten pushes: Pub/Sub messages and invalidations.
    fn unwritten(&self) -> [End; 2];
    fn are_written(&self, unwritten: [End; 2]) -> bool;
}

/// The stage of a wait for all pushes that were under way when it began. The stages follow each other in this order.
pub(super) enum PushWait {
    Relays(Era),
    Watermarks(Watermarks),
    Unwritten([End; 2]),
}

impl PushWait {
    fn begin(lane: &impl PushesInFlight) -> Self {
        Self::Relays(lane.relays().era())
    }

    /// Advances past all completed stages. Returns true once the last is complete.
    fn is_over(&mut self, lane: &impl PushesInFlight) -> bool {
        if let Self::Relays(era) = self
            && lane.relays().have_passed(*era)
        {
            *self = Self::Watermarks(lane.watermarks());
        }
        if let Self::Watermarks(watermarks) = self
            && lane.have_taken(watermarks)
        {
            *self = Self::Unwritten(lane.unwritten());
        }
        matches!(self, Self::Unwritten(unwritten) if lane.are_written(*unwritten))
    }
}

/// The input that is held until earlier pushes have been written.
#[derive(Default)]
pub(super) struct PushBarrier {
    wait: Option<PushWait>,
    /// Input that arrived before the current wait began. It is released when that wait ends.
    current_input: VecDeque<Arrival>,
    /// Input that arrived during the current wait, and needs the next one.
    next: VecDeque<Arrival>,
}

impl PushBarrier {
    pub(super) fn is_empty(&self) -> bool {
        self.current_input.is_empty() && self.next.is_empty()
    }

    pub(super) fn has_any_of(&self, id: ConnectionId) -> bool {
        self.current_input.iter().chain(&self.next).any(|arrival| arrival.connection == id)
    }
}

/// The parts of a lane that a `PushWait` inspects.
struct View<'a> {
    state: &'a LaneState,
    peers: &'a [Option<Peer>],
    inbound: &'a Inbound,
}

impl PushesInFlight for View<'_> {
    fn relays(&self) -> &Relays {
        &self.state.shared.relays
    }

    fn watermarks(&self) -> Watermarks {
        self.peers.iter().flatten().map(|peer| peer.receiver.watermark()).collect()
    }

    fn have_taken(&self, watermarks: &[Watermark]) -> bool {
        let peers = self.peers.iter().enumerate().filter_map(|(at, it)| Some((at, it.as_ref()?)));
        // A block that has left its mailbox counts only when it has been read to its end.
        peers.zip(watermarks).all(|((lane, peer), watermark)| {
            peer.receiver.has_taken(watermark.after(self.inbound.count_of(lane)))
        })
    }

    fn unwritten(&self) -> [End; 2] {
        [self.state.watchers.pubsub.end(), self.state.watchers.tracking.end()]
    }

    fn are_written(&self, [messages, invalidations]: [End; 2]) -> bool {
        self.state.watchers.pubsub.has_passed(messages)
            && self.state.watchers.tracking.has_passed(invalidations)
    }
}

impl Lane {
    /// Continues a wait for all pushes that are under way, or begins one. Returns true, and clears it, once it is over.
    pub(super) fn have_pushes_arrived(&self, wait: &mut Option<PushWait>) -> bool {
        let view = View { state: &self.state, peers: &self.peers, inbound: &self.inbound };
        wait.get_or_insert_with(|| PushWait::begin(&view));
        wait.take_if(|it| it.is_over(&view)).is_some()
    }

    /// Checks input from a connection that receives pushes. The input is parsed next if no push is under way to the
    /// connection, and waits otherwise.
    #[cold]
    pub(super) fn check_push_barrier(&mut self, arrival: Arrival) {
        let has_passed_barrier = self.have_pushes_arrived(&mut None);
        let connection = self.state.clients.connections.get(arrival.connection).expect("just seen");
        if has_passed_barrier && connection.input.arrivals_waiting == 0 {
            self.arrivals.push_front(Arrival { has_passed_barrier, ..arrival });
        } else {
            connection.input.arrivals_waiting += 1;
            self.push_barrier.next.push_back(arrival);
        }
    }

    /// Releases the input of connections that have received all earlier pushes.
    pub(super) fn catch_up(&mut self) {
        while !self.push_barrier.is_empty() {
            let view = View { state: &self.state, peers: &self.peers, inbound: &self.inbound };
            let push_barrier = &mut self.push_barrier;
            let wait = push_barrier.wait.get_or_insert_with(|| {
                std::mem::swap(&mut push_barrier.current_input, &mut push_barrier.next);
                PushWait::begin(&view)
            });
            if !wait.is_over(&view) {
                return;
            }
            push_barrier.wait = None;
            // Input that was released earlier may belong to the same connections, and must stay ahead.
            let passed = self.arrivals.iter().take_while(|it| it.has_passed_barrier).count();
            while let Some(arrival) = push_barrier.current_input.pop_back() {
                if let Some(connection) = self.state.clients.connections.get(arrival.connection) {
                    connection.input.arrivals_waiting -= 1;
                }
                self.arrivals.insert(passed, Arrival { has_passed_barrier: true, ..arrival });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, VecDeque};

    use ringlane_message::backlog::Backlog;
    use ringlane_message::mailbox::{Receiver, Sender, channel};
    use ringlane_message::relays::{Relay, Taken};

    use super::*;

    const SEEDS: u64 = 400;
    const STEPS: usize = 3000;

    /// A message between lanes about the change with the given number.
    enum Envelope {
        Tell(u32),
        /// The reply to the author of the change.
        Answer(u32),
        /// Asks the receiver to forward the notification to the given lane.
        PassOn(u32, usize, Relay),
    }

    /// One step of a lane's turn. Other lanes may run between any two steps.
    #[derive(Clone, Copy)]
    enum Step {
        Read,
        Run,
        Write,
        Watermark(usize),
        Push(usize),
        Send,
    }

    /// A lane with one client that is told of every change.
    struct Lane {
        peers: Vec<Option<(Sender<Envelope>, Receiver<Envelope>)>>,
        pending: Vec<VecDeque<Envelope>>,
        passed_on: Taken,
        unwritten: Backlog<u32>,
        told: BTreeSet<u32>,
        /// Answers that leave with this turn's replies.
        answers: Vec<u32>,
        next: Step,
        /// The client's pending request, with the changes that it could have known of when it sent it.
        asked: Option<(PushWait, BTreeSet<u32>)>,
    }

    struct World {
        lanes: Vec<Lane>,
        relays: Relays,
        /// Changes that have been acknowledged to their authors, so that any client may know of them.
        known: BTreeSet<u32>,
        changes: u32,
        random: fastrand::Rng,
        /// Whether lanes publish watermarks.
        watermarks: bool,
        waited: usize,
        missed: usize,
    }

    impl PushesInFlight for (&Lane, &Relays) {
        fn relays(&self) -> &Relays {
            self.1
        }

        fn watermarks(&self) -> Watermarks {
            self.0.peers.iter().flatten().map(|(_, receiver)| receiver.watermark()).collect()
        }

        fn have_taken(&self, watermarks: &[Watermark]) -> bool {
            let mut kept = self.0.peers.iter().flatten().zip(watermarks);
            kept.all(|((_, receiver), watermark)| receiver.has_taken(*watermark))
        }

        fn unwritten(&self) -> [End; 2] {
            [self.0.unwritten.end(); 2]
        }

        fn are_written(&self, unwritten: [End; 2]) -> bool {
            self.0.unwritten.has_passed(unwritten[0])
        }
    }

    impl World {
        fn new(lanes: usize, seed: u64, watermarks: bool) -> Self {
            let lane = || Lane {
                peers: (0..lanes).map(|_| None).collect(),
                pending: (0..lanes).map(|_| VecDeque::new()).collect(),
                passed_on: Taken::default(),
                unwritten: Backlog::default(),
                told: BTreeSet::new(),
                answers: Vec::new(),
                next: Step::Read,
                asked: None,
            };
            let mut all: Vec<Lane> = (0..lanes).map(|_| lane()).collect();
            for one in 0..lanes {
                for other in 0..one {
                    // Small mailboxes, which are often full.
                    let ((there, here), (back, home)) = (channel(2), channel(2));
                    all[one].peers[other] = Some((there, home));
                    all[other].peers[one] = Some((back, here));
                }
            }
            Self {
                lanes: all,
                relays: Relays::default(),
                known: BTreeSet::new(),
                changes: 0,
                random: fastrand::Rng::with_seed(seed),
                watermarks,
                waited: 0,
                missed: 0,
            }
        }

        /// Makes a change on `lane` for a client of a random lane, and notifies all clients.
        fn change(&mut self, lane: usize) {
            let change = self.changes;
            self.changes += 1;
            for to in 0..self.lanes.len() {
                let by = self.random.usize(..self.lanes.len());
                if by != lane && by != to && self.random.bool() {
                    let relay = self.relays.begin();
                    self.lanes[lane].pending[by].push_back(Envelope::PassOn(change, to, relay));
                } else {
                    self.tell(lane, to, change);
                }
            }
            let author = self.random.usize(..self.lanes.len());
            if author == lane {
                self.lanes[lane].answers.push(change);
            } else {
                self.lanes[lane].pending[author].push_back(Envelope::Answer(change));
            }
        }

        fn tell(&mut self, lane: usize, to: usize, change: u32) {
            if to == lane {
                self.lanes[lane].unwritten.push(change);
            } else {
                self.lanes[lane].pending[to].push_back(Envelope::Tell(change));
            }
        }

        fn read(&mut self, lane: usize) {
            for peer in 0..self.lanes.len() {
                for _ in 0..self.random.usize(..3) {
                    let envelope = self.lanes[lane].peers[peer].as_mut().and_then(|it| it.1.pop());
                    match envelope {
                        None => break,
                        Some(Envelope::Tell(change)) => self.lanes[lane].unwritten.push(change),
                        Some(Envelope::Answer(change)) => self.lanes[lane].answers.push(change),
                        Some(Envelope::PassOn(change, to, relay)) => {
                            self.tell(lane, to, change);
                            self.lanes[lane].passed_on.add(relay);
                        }
                    }
                }
            }
        }

        /// Starts a request of the lane's client if none is pending, and answers it if the barrier allows.
        fn serve(&mut self, lane: usize) {
            let asked = self.lanes[lane].asked.take();
            let (mut wait, known) = asked.unwrap_or_else(|| {
                let view = (&self.lanes[lane], &self.relays);
                (PushWait::begin(&view), self.known.clone())
            });
            if wait.is_over(&(&self.lanes[lane], &self.relays)) {
                self.missed += known.difference(&self.lanes[lane].told).count();
            } else {
                self.waited += 1;
                self.lanes[lane].asked = Some((wait, known));
            }
        }

        fn step(&mut self, lane: usize, changes: bool) {
            let lanes = self.lanes.len();
            let next = match self.lanes[lane].next {
                Step::Read => {
                    self.read(lane);
                    Step::Run
                }
                Step::Run => {
                    if changes && self.random.u8(..) < 100 {
                        self.change(lane);
                    }
                    if changes || self.lanes[lane].asked.is_some() {
                        self.serve(lane);
                    }
                    Step::Write
                }
                Step::Write => {
                    for _ in 0..self.random.usize(..4) {
                        let told = self.lanes[lane].unwritten.pop();
                        self.lanes[lane].told.extend(told);
                    }
                    Step::Watermark(0)
                }
                Step::Watermark(peer) if peer < lanes => {
                    let Lane { peers, pending, .. } = &mut self.lanes[lane];
                    if let (Some((sender, _)), true) = (&mut peers[peer], self.watermarks) {
                        sender.watermark(pending[peer].len());
                    }
                    Step::Watermark(peer + 1)
                }
                Step::Watermark(_) => {
                    self.relays.end(&mut self.lanes[lane].passed_on);
                    Step::Push(0)
                }
                Step::Push(peer) if peer < lanes => {
                    let Lane { peers, pending, .. } = &mut self.lanes[lane];
                    if let Some((sender, _)) = &mut peers[peer] {
                        while let Some(envelope) = pending[peer].pop_front() {
                            if let Err(envelope) = sender.push(envelope) {
                                pending[peer].push_front(envelope);
                                break;
                            }
                        }
                    }
                    Step::Push(peer + 1)
                }
                Step::Push(_) => Step::Send,
                Step::Send => {
                    let answers = std::mem::take(&mut self.lanes[lane].answers);
                    self.known.extend(answers);
                    Step::Read
                }
            };
            self.lanes[lane].next = next;
        }

        fn run(&mut self, steps: usize, changes: bool) {
            for _ in 0..steps {
                let lane = self.random.usize(..self.lanes.len());
                self.step(lane, changes);
            }
        }
    }

    #[test]
    fn a_reply_follows_every_push_that_any_client_knew_of() {
        let (mut waited, mut missed) = (0, 0);
        for seed in 0..SEEDS {
            let lanes = 1 + (seed % 4) as usize;
            let mut world = World::new(lanes, seed, true);
            world.run(STEPS, true);
            assert_eq!(world.missed, 0, "seed {seed}");
            // No client waits forever, and every client receives every change.
            world.run(STEPS * lanes, false);
            for lane in &world.lanes {
                assert!(lane.asked.is_none(), "seed {seed}");
                assert_eq!(lane.told.len(), world.changes as usize, "seed {seed}");
            }
            assert!(world.relays.is_empty(), "seed {seed}");
            waited += world.waited;
            let mut careless = World::new(lanes, seed, false);
            careless.run(STEPS, true);
            missed += careless.missed;
        }
        assert!(waited > 0, "no client ever had to wait");
        assert!(missed > 0, "this world could not show what it is about");
    }

    #[test]
    fn later_pushes_do_not_prolong_a_wait() {
        for seed in 0..SEEDS {
            let mut world = World::new(3, seed, true);
            let (mut since, mut longest) = ([0; 3], 0);
            for _ in 0..STEPS {
                let lane = world.random.usize(..3);
                world.step(lane, true);
                since[lane] = if world.lanes[lane].asked.is_some() { since[lane] + 1 } else { 0 };
                longest = longest.max(since[lane]);
            }
            assert!(longest < STEPS / 3, "seed {seed}: {longest} steps");
        }
    }
}
