//! Simulates one node, which runs the server's own protocol code with one lane, a store and a clock. It carries out
//! that code's outputs, and answers requests as a server would.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use ringlane_base::{Database, Due, LaneId, Millis, Now};
use ringlane_cluster_copies::{CALM_TURN_MS_MAX, DELAY_MS, Level, Outputs, Replicas};
use ringlane_cluster_core::control::{Control, ControlInput, ControlMessage, ControlOutput};
use ringlane_cluster_core::election::Election;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::replication::{GroupId, ReadMark, Replica};
use ringlane_cluster_core::succession::LeaderContacts;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::{Epoch, Member, NodeFacts, NodeId, Shard, Standing, Topology};
use ringlane_store::{Expiry, NewValue, Store};

use crate::clock::Clock;
use crate::memory::Memory;
use crate::plan::Plan;
use crate::registers::{Names, Register};

/// How often a node reports its memory to the leader.
const REPORT_MS: u64 = 250;

/// The value of the keys that fill a store.
const FILLER: [u8; 400] = [0; 400];

#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The client's own number for it.
    pub id: usize,
    pub register: Register,
    /// None: a read.
    pub write: Option<u64>,
    pub level: Level,
    /// The duration of a slow write, during which its value is checked out.
    pub takes_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    Written,
    Value(Option<u64>),
    /// It has not run, because this node is not the shard's primary or the shard has too few replicas.
    NotHere,
    /// It has run, and whether that lasts is unknown.
    Unknown,
}

/// What travels between nodes.
#[derive(Clone, Debug)]
pub enum Packet {
    /// A batch of replication messages.
    Lane {
        from: Member,
        to: Member,
        message: Rc<[u8]>,
    },
    Control {
        from: NodeId,
        message: ControlMessage,
    },
    Request {
        link: u32,
        request: Request,
    },
    Reply {
        link: u32,
        id: usize,
        reply: Reply,
    },
}

/// What a node wants of the world.
pub enum NodeOutput {
    Send(NodeId, Packet),
    /// To the node with this number, on the link that the request came by.
    Reply(usize, Packet),
    Log(ControlOutput),
}

/// A slow write, whose register is checked out meanwhile.
struct CheckedOut {
    request: Request,
    value: u64,
    from: (usize, u32),
    shard: Shard,
    epoch: Epoch,
    until: Millis,
}

/// A request that has run and waits for enough replicas.
struct Pending {
    request: Request,
    from: (usize, u32),
    shard: Shard,
    epoch: Epoch,
    waits: Waits,
}

enum Waits {
    Write(GroupId),
    Read(ReadMark, Option<u64>),
}

/// A write that was acknowledged to a client.
pub struct AckedWrite {
    pub shard: Shard,
    pub place: GroupId,
    pub level: Level,
}

pub struct Node {
    pub identity: Identity,
    pub up: bool,
    /// It is shutting down.
    pub resigns: bool,
    pub paused_until: u64,
    /// Reads the log late.
    pub lags_until: u64,
    /// What is sent to it takes long.
    pub slow_until: u64,
    pub clock: Clock,
    pub control: Control,
    pub election: Election,
    /// None until the node has run.
    contacts: Option<LeaderContacts>,
    /// It is shutting down, and does not stand for Raft leader.
    pub has_stepped_down: bool,
    /// None: its store has no limit.
    pub memory: Option<Memory>,
    reported_at: Millis,
    /// When the lane last had a turn that no packet had caused.
    ticked_at: Millis,
    pub me: Member,
    pub replicas: Replicas,
    names: Names,
    store: Store,
    lane_read: LogIndex,
    checked_out: Vec<CheckedOut>,
    pending: VecDeque<Pending>,
}

impl Node {
    pub fn new(at: usize, identity: Identity, clock: Clock, names: Names, plan: &Plan) -> Self {
        let facts = NodeFacts {
            start: identity.start,
            lanes: 1,
            weight: plan.weights[at],
            standing: Standing::Serves,
            address: Address {
                zone: plan.zones.get(at).cloned().unwrap_or_default(),
                ..Address::default()
            },
        };
        let me = Member { node: identity.node, start: identity.start, lane: LaneId(0) };
        let table = Topology::with_shards(usize::from(plan.shards));
        let mut control = Control::new(identity.node, facts, table);
        control.set_options(plan.options);
        let mut store = names.store();
        let mut replicas = Replicas::new(me, plan.log_bytes_max, &mut store);
        replicas.set_slice_bytes(plan.slice_bytes);
        // Writes are rare here, so only a long delay merges many of them.
        replicas.set_delay_ms([DELAY_MS, 15 * DELAY_MS][at % 2]);
        Self {
            identity,
            up: true,
            resigns: false,
            paused_until: 0,
            lags_until: 0,
            slow_until: 0,
            clock,
            control,
            election: Election::new(Millis(0)),
            contacts: None,
            has_stepped_down: false,
            memory: plan
                .policy
                .map(|policy| Memory::new((plan.weights[at] << 20) as usize, policy)),
            reported_at: Millis(0),
            ticked_at: Millis(0),
            me,
            replicas,
            names,
            store,
            lane_read: LogIndex::default(),
            checked_out: Vec::new(),
            pending: VecDeque::new(),
        }
    }

    pub fn contacts(&mut self, now: Millis) -> &mut LeaderContacts {
        self.contacts.get_or_insert(LeaderContacts::new(now))
    }

    /// Whether it would take a write of the shard now.
    pub fn takes_writes(&self, shard: Shard, now: Millis) -> bool {
        self.replicas.takes_writes(shard) && self.control.may_write(now)
    }

    /// Writes a key that only takes memory, and tells whether that was allowed. None: requests wait for memory.
    pub fn write_filler(&mut self, key: &str) -> Option<bool> {
        let pacer = &mut self.memory.as_mut()?.pacer;
        pacer.look(&self.store);
        if pacer.must_wait() {
            return None;
        }
        let key = self.store.key(Database(0), key.as_bytes());
        let expiry = Expiry::At(Due::at(self.store.now().steady.plus(1 << 30)));
        let is_refused = pacer.refused().has(Shard::of(key.slot)) || self.store.refuses_writes();
        Some(!is_refused && self.store.set(&key, NewValue::Text(&FILLER), expiry).is_ok())
    }

    /// The number of keys of which this node is the primary.
    pub fn key_count(&self) -> usize {
        self.store.len(Database(0))
    }

    pub fn has(&self, key: &str) -> bool {
        self.store.exists(&self.store.key(Database(0), key.as_bytes()))
    }

    /// All that it has of a shard.
    pub fn all(&mut self, shard: Shard) -> BTreeMap<Register, u64> {
        self.names.all(&mut self.store, shard)
    }

    /// The control thread's turn, and the lane's.
    pub fn tick(&mut self, voters: &BTreeSet<NodeId>, now: Millis, outputs: &mut Vec<NodeOutput>) {
        if self.control.read() > self.lane_read {
            self.lane_read = self.control.read();
            self.with_replicas(now, outputs, |replicas, table, store, outputs| {
                replicas.read_table(table, store, now, outputs);
            });
        }
        self.take_back(now, outputs);
        // Like a real lane, it has few turns while it is calm.
        let rests = self.memory.is_none() && self.replicas.is_calm() && !self.store.has_groups();
        if !rests || now.0.abs_diff(self.ticked_at.0) >= CALM_TURN_MS_MAX {
            self.ticked_at = now;
            self.turn(now, outputs);
        }
        self.tell(ControlInput::Lanes(self.lane_read), now, outputs);
        self.tell(ControlInput::Tick { voters }, now, outputs);
        if let Some(memory) =
            self.memory.as_ref().filter(|_| now.since(self.reported_at) >= REPORT_MS)
        {
            self.reported_at = now;
            self.tell(
                ControlInput::Lane(ControlMessage::Usage(Box::new(memory.usage()))),
                now,
                outputs,
            );
        }
    }

    pub fn tell(&mut self, input: ControlInput<'_>, now: Millis, outputs: &mut Vec<NodeOutput>) {
        let mut out = Vec::new();
        self.control.step(input, now, &mut out);
        for output in out {
            outputs.push(match output {
                ControlOutput::Send { to, message } => {
                    NodeOutput::Send(to, Packet::Control { from: self.identity.node, message })
                }
                other => NodeOutput::Log(other),
            });
        }
    }

    /// Begins a graceful shutdown.
    pub fn resign(&mut self, now: Millis, outputs: &mut Vec<NodeOutput>) {
        self.resigns = true;
        self.tell(ControlInput::Resign, now, outputs);
        self.with_replicas(now, outputs, |replicas, _, store, outputs| {
            replicas.resign(store, now, outputs);
        });
    }

    pub fn receive(
        &mut self,
        from: usize,
        packet: Packet,
        now: Millis,
        outputs: &mut Vec<NodeOutput>,
    ) {
        match packet {
            Packet::Lane { from, to, message } if to == self.me => {
                self.with_replicas(now, outputs, |replicas, _, store, outputs| {
                    // A malformed message closes the link.
                    if replicas.hear(from, &message, store, now, outputs).is_err() {
                        replicas.link_broke(from, store, now, outputs);
                    }
                });
            }
            Packet::Control { from, message } => {
                self.tell(ControlInput::ControlMessage { from, message }, now, outputs);
                self.tell(ControlInput::Heard, now, outputs);
            }
            Packet::Request { link, request } => self.run(request, (from, link), now, outputs),
            // For an earlier start of this node; and the world gives replies to the client.
            Packet::Lane { .. } | Packet::Reply { .. } => {}
        }
        self.turn(now, outputs);
    }

    /// The end of the lane's turn.
    fn turn(&mut self, now: Millis, outputs: &mut Vec<NodeOutput>) {
        let mut memory = self.memory.take();
        self.with_replicas(now, outputs, |replicas, _, store, outputs| {
            loop {
                match &mut memory {
                    Some(memory) => memory.turn(replicas, store, now, outputs),
                    None => replicas.turn(store, now, outputs),
                }
                if !std::mem::take(&mut outputs.more) {
                    break;
                }
            }
        });
        self.memory = memory;
    }

    /// Runs a step of the replicas and carries out its outputs.
    fn with_replicas(
        &mut self,
        now: Millis,
        outputs: &mut Vec<NodeOutput>,
        step: impl FnOnce(&mut Replicas, &Topology, &mut Store, &mut Outputs),
    ) {
        self.store.begin_turn(Now::both(now));
        let mut wanted = Outputs::default();
        step(&mut self.replicas, self.control.table(), &mut self.store, &mut wanted);
        for (to, message) in wanted.sends {
            let packet = Packet::Lane { from: self.me, to, message: message.into() };
            outputs.push(NodeOutput::Send(to.node, packet));
        }
        for report in wanted.reports {
            let message = match report {
                Report::Ask(change) => ControlMessage::Ask(change),
                Report::Told { shard, member, epoch, last } => {
                    ControlMessage::Told { shard, member, epoch, last }
                }
                Report::Inventory { member, inventory } => {
                    self.control.note_inventory(member, *inventory);
                    continue;
                }
                // Every lane reaches every other, and replication changes neither classes nor users.
                Report::Connect { .. } | Report::Relay { .. } | Report::Propose(_) => {
                    continue;
                }
            };
            self.tell(ControlInput::Lane(message), now, outputs);
        }
    }

    fn run(
        &mut self,
        request: Request,
        from: (usize, u32),
        now: Millis,
        outputs: &mut Vec<NodeOutput>,
    ) {
        let mut answer = |reply| outputs.push(reply_to(request, from, reply));
        let Request { register, level, .. } = request;
        let shard = self.names.shard_of(register);
        let Some(shard) = shard.filter(|shard| self.takes_writes(*shard, now)) else {
            return answer(Reply::NotHere);
        };
        let Some(replica) = self.replicas.replica_mut(shard) else { return answer(Reply::NotHere) };
        let (Some(epoch), true) =
            (replica.primary_epoch(), level == Level::Async || replica.has_enough_in_sync())
        else {
            return answer(Reply::NotHere);
        };
        if self.checked_out.iter().any(|checked_out| checked_out.request.register == register) {
            return answer(Reply::NotHere); // It would wait for its slot; here its client does.
        }
        let Some(value) = request.write else {
            let value = self.names.get(&mut self.store, register);
            if level == Level::Async {
                return answer(Reply::Value(value));
            }
            let mark = self.replicas.replica_mut(shard).and_then(Replica::mark_read);
            let waits = Waits::Read(mark.expect("it is the primary"), value);
            return self.pending.push_back(Pending { request, from, shard, epoch, waits });
        };
        if request.takes_ms > 0 {
            self.names.check_out(&mut self.store, register);
            let until = now.plus(request.takes_ms);
            return self.checked_out.push(CheckedOut { request, value, from, shard, epoch, until });
        }
        self.names.set(&mut self.store, register, value);
        self.wrote(request, from, shard, epoch, now, outputs);
    }

    /// Ends writes that have taken their time.
    fn take_back(&mut self, now: Millis, outputs: &mut Vec<NodeOutput>) {
        let (over, rest) = std::mem::take(&mut self.checked_out)
            .into_iter()
            .partition(|checked_out| checked_out.until <= now);
        self.checked_out = rest;
        for CheckedOut { request, value, from, shard, epoch, .. } in over {
            self.names.give_back(&mut self.store, request.register, value);
            self.wrote(request, from, shard, epoch, now, outputs);
        }
    }

    /// Finishes a write that began in this epoch.
    fn wrote(
        &mut self,
        request: Request,
        from: (usize, u32),
        shard: Shard,
        epoch: Epoch,
        now: Millis,
        outputs: &mut Vec<NodeOutput>,
    ) {
        if request.level != Level::Async {
            // As in a server, this tells replication that a reply waits.
            self.replicas.pending_ack(shard, true, &mut self.store);
        }
        self.turn(now, outputs);
        let replica = self.replicas.replica(shard);
        let place = replica.filter(|it| it.primary_epoch() == Some(epoch)).and_then(Replica::last);
        match place {
            None => outputs.push(reply_to(request, from, Reply::Unknown)),
            Some(_) if request.level == Level::Async => {
                outputs.push(reply_to(request, from, Reply::Written));
            }
            Some(place) => {
                let waits = Waits::Write(place);
                self.pending.push_back(Pending { request, from, shard, epoch, waits });
            }
        }
    }

    /// Answers the requests that have become safe. Returns the writes that this acknowledges.
    pub fn answer(&mut self, outputs: &mut Vec<NodeOutput>) -> Vec<AckedWrite> {
        let mut acked_writes = Vec::new();
        let replicas = &self.replicas;
        self.pending.retain(|pending| {
            let replica = replicas.replica(pending.shard);
            let primary = replica.filter(|replica| replica.primary_epoch() == Some(pending.epoch));
            let is_given_up = replica.and_then(Replica::epoch_given_up) == Some(pending.epoch);
            let reply = match (primary, &pending.waits) {
                (None, Waits::Write(_)) if is_given_up => Reply::Written,
                (None, Waits::Read(_, value)) if is_given_up => Reply::Value(*value),
                (None, _) => Reply::Unknown,
                (Some(replica), Waits::Write(place)) => {
                    let safe = match pending.request.level {
                        Level::Quorum => replica.quorum(),
                        Level::Strong | Level::Async => replica.strong(),
                    };
                    if safe < place.number {
                        return true;
                    }
                    acked_writes.push(AckedWrite {
                        shard: pending.shard,
                        place: *place,
                        level: pending.request.level,
                    });
                    Reply::Written
                }
                (Some(replica), Waits::Read(mark, value)) => {
                    if !replica.is_confirmed(*mark) {
                        return true;
                    }
                    Reply::Value(*value)
                }
            };
            outputs.push(reply_to(pending.request, pending.from, reply));
            false
        });
        acked_writes
    }
}

fn reply_to(request: Request, (gateway, link): (usize, u32), reply: Reply) -> NodeOutput {
    NodeOutput::Reply(gateway, Packet::Reply { link, id: request.id, reply })
}
