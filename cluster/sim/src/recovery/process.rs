//! Simulates one start of a node. It loads the journal, runs its lanes, and journals what they change.

use std::rc::Rc;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::control::{Control, ControlMessage};
use ringlane_cluster_core::durable::{
    Checkpoint, Durability, Loading, found_for, may_need_journal,
};
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::lane::{Lane, LaneInput, LaneLimits, LaneOutputs, Ping};
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::replication::{
    Ack, Append, BorrowedGroup, GroupId, Message, Output, Payload, Position, Read, Replica,
};
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::{Member, NodeFacts, Shard, Standing, Topology, Version};

use super::journal::{Data, Image, Journal, SHARDS, Write, shards_of};

const LIMITS: LaneLimits = LaneLimits { log_bytes: 1 << 20, link_bytes: 1 << 30 };

#[derive(Clone, Debug)]
pub struct Writes(Vec<Write>);

impl Payload for Writes {
    fn bytes(&self) -> usize {
        self.0.len()
    }

    fn copy_of(group: BorrowedGroup<'_>) -> Self {
        Self(vec![Write { id: group.made_at.0, shard: group.bytes.len() }])
    }
}

/// The inverse of `Writes::copy_of`.
fn group_of(write: Write) -> BorrowedGroup<'static> {
    BorrowedGroup { bytes: &[0; SHARDS][..write.shard], made_at: Millis(write.id) }
}

#[derive(Clone)]
pub enum Packet {
    Message(Shard, Message<Writes>),
    Append(Position, Write),
    Ack(Ack),
    Ping(Ping),
}

pub struct Process {
    pub identity: Identity,
    pub control: Control,
    /// Packets with their senders and receivers.
    pub sends: Vec<(Member, Member, Packet)>,
    pub requests: Vec<ControlMessage>,
    pub full_syncs: usize,
    /// The load leaves keys out, and sets the journal aside.
    pub loads_partly: bool,
    /// The shards whose data is still what was loaded.
    pub has_loaded_data: [bool; SHARDS],
    /// `None` once the journal is loaded.
    loads_until: Option<Millis>,
    durability: Durability,
    lanes: Vec<Lane<Writes>>,
    read: LogIndex,
    layout_since: Version,
    image: Image,
    shadow: Data,
    checkpoints: Vec<(usize, Checkpoint)>,
}

impl Process {
    pub fn new(identity: Identity, lanes: u16, loads_until: Millis) -> Self {
        let Identity { node, start } = identity;
        let (standing, address) = (Standing::Serves, Address::default());
        let facts = NodeFacts { start, lanes, weight: 1, standing, address };
        let lane = |lane| Lane::new(Member { node, start, lane: LaneId(lane) }, LIMITS);
        Self {
            identity,
            control: Control::new(node, facts, Topology::with_shards(SHARDS)),
            sends: Vec::new(),
            requests: Vec::new(),
            full_syncs: 0,
            loads_partly: false,
            has_loaded_data: [true; SHARDS],
            loads_until: Some(loads_until),
            durability: Durability::Memory,
            lanes: (0..lanes).map(lane).collect(),
            read: LogIndex::default(),
            layout_since: Version::default(),
            image: Image::default(),
            shadow: Data::default(),
            checkpoints: Vec::new(),
        }
    }

    pub fn data(&self) -> &Data {
        &self.image.data
    }

    pub fn is_loading(&self) -> bool {
        self.loads_until.is_some()
    }

    pub fn replica(&self, row: Shard) -> Option<&Replica<Writes>> {
        self.lanes.iter().find_map(|lane| lane.replica(row))
    }

    /// Whether it has a found replica without an assignment.
    pub fn has_found(&self, row: Shard) -> bool {
        self.replica(row).is_none() && self.lanes.iter().any(|lane| lane.state_of(row).is_some())
    }

    pub fn set_durability(&mut self, durability: Durability) {
        self.durability = durability;
        self.lanes.iter_mut().for_each(|lane| lane.set_durability(durability));
        if durability == Durability::Memory {
            self.image.states.clear();
        }
    }

    pub fn wants_sync(&self) -> bool {
        self.durability == Durability::Always || self.lanes.iter().any(Lane::wants_sync)
    }

    pub fn sync(&mut self, journal: &mut Journal, now: Millis) {
        journal.sync();
        for (lane, checkpoint) in std::mem::take(&mut self.checkpoints) {
            self.step(lane, LaneInput::Synced(checkpoint), now);
        }
    }

    pub fn resign(&mut self, now: Millis) {
        (0..self.lanes.len()).for_each(|lane| self.step(lane, LaneInput::Resign, now));
    }

    /// Makes the write if this node serves its shard.
    pub fn write(&mut self, write: Write, now: Millis) -> Option<GroupId> {
        let row = Shard::new((write.shard / self.control.table().shards_per_row()) as u16)?;
        let serves =
            |lane: &&mut Lane<Writes>| lane.replica(row).is_some_and(Replica::takes_writes);
        let lane = self.lanes.iter_mut().find(serves).filter(|_| self.control.may_write(now))?;
        let me = lane.me();
        let send =
            |to, it: &Append<'_>| self.sends.push((me, to, Packet::Append(it.position, write)));
        if !lane.append(row, group_of(write), now, send) {
            lane.replica_mut(row)?.write(Writes(vec![write]));
        }
        Rc::make_mut(&mut self.image.data[write.shard]).push(write);
        lane.replica(row)?.last()
    }

    pub fn receive(&mut self, (from, to, packet): (Member, Member, Packet), now: Millis) {
        let lane = &mut self.lanes[to.lane.index()];
        let input = match packet {
            Packet::Message(shard, message) => LaneInput::Message { from, shard, message },
            Packet::Ping(ping) => LaneInput::Ping { from, ping },
            Packet::Ack(ack) => return lane.take_ack(from, &ack, now),
            Packet::Append(position, write) => {
                let append = Append { position, group: group_of(write) };
                if lane.take_append(&append) {
                    Rc::make_mut(&mut self.image.data[write.shard]).push(write);
                    let ack = lane.replica(position.shard).and_then(Replica::ack);
                    return self.sends.extend(ack.map(|ack| (to, from, Packet::Ack(ack))));
                }
                LaneInput::Message { from, shard: position.shard, message: append.expand() }
            }
        };
        self.step(to.lane.index(), input, now);
    }

    pub fn turn(&mut self, journal: &mut Journal, now: Millis) {
        if let Some(until) = self.loads_until {
            let is_due = now >= until && !self.control.table().is_gone(self.lanes[0].me());
            let loading = if is_due { self.try_to_load(journal) } else { Loading::InProgress };
            self.control.set_loading(loading);
        }
        if self.is_loading() {
            return;
        }
        if std::mem::replace(&mut self.read, self.control.read()) != self.read {
            self.read_table(now);
        }
        (0..self.lanes.len()).for_each(|lane| self.step(lane, LaneInput::Turn, now));
        if self.durability != Durability::Memory {
            for (at, lane) in self.lanes.iter_mut().enumerate() {
                lane.take_state_changes(false, |row, it| {
                    self.image.record((self.layout_since, row), it);
                });
                self.checkpoints.extend(lane.checkpoint().map(|it| (at, it)));
            }
            journal.append(&self.image);
        }
    }

    fn try_to_load(&mut self, journal: &mut Journal) -> Loading {
        if journal.is_unreadable {
            if may_need_journal(self.control.table(), self.identity) {
                return Loading::Failed;
            }
            *journal = Journal::default();
        }
        self.load(journal.synced());
        if self.loads_partly {
            *journal = Journal::default();
        }
        self.loads_until = None;
        Loading::Done
    }

    fn load(&mut self, image: &Image) {
        let (table, lanes) = (self.control.table(), self.lanes.len());
        self.layout_since = table.layout().since();
        self.image.data.clone_from(&image.data);
        let mut found = found_for(table, &image.states);
        if self.loads_partly {
            for (_, state) in &mut found {
                state.mark_partial();
            }
        }
        for (at, lane) in self.lanes.iter_mut().enumerate() {
            lane.set_found(found.iter().filter(|it| it.0.index() % lanes == at).cloned().collect());
        }
    }

    fn read_table(&mut self, now: Millis) {
        let table = self.control.table().clone();
        if std::mem::replace(&mut self.layout_since, table.layout().since()) != self.layout_since {
            self.lanes.iter_mut().for_each(|lane| lane.restart(LIMITS));
        }
        for lane in 0..if table.is_single() { 1 } else { self.lanes.len() } {
            self.step(lane, LaneInput::Table(&table), now);
        }
    }

    fn step(&mut self, lane: usize, input: LaneInput<'_, Writes>, now: Millis) {
        let (me, mut out) = (self.lanes[lane].me(), LaneOutputs::default());
        self.lanes[lane].step(input, now, &mut out);
        self.sends.extend(out.pings.into_iter().map(|(to, ping)| (me, to, Packet::Ping(ping))));
        let answers: Vec<_> =
            out.shards.into_iter().filter_map(|it| self.carry_out(me, it)).collect();
        for input in answers {
            self.step(lane, input, now);
        }
    }

    fn carry_out(
        &mut self,
        member: Member,
        (shard, output): (Shard, Output<Writes>),
    ) -> Option<LaneInput<'static, Writes>> {
        let (shards, data) = (shards_of(shard, self.control.table()), &mut self.image.data);
        if matches!(output, Output::Empty { shadow: false } | Output::Forget | Output::Adopt) {
            self.has_loaded_data[shards.clone()].fill(false);
        }
        match output {
            Output::Rest => return Some(LaneInput::Rests(shard)),
            Output::Send { to, message } => {
                self.sends.push((member, to, Packet::Message(shard, message)));
            }
            Output::Apply { payload, shadow, .. } => {
                let data = if shadow { &mut self.shadow } else { data };
                for write in payload.0 {
                    Rc::make_mut(&mut data[write.shard]).push(write);
                }
            }
            Output::Empty { shadow: false } | Output::Forget => data[shards].fill(Rc::default()),
            Output::Empty { shadow: true } => {
                self.shadow[shards].fill(Rc::default());
            }
            Output::Adopt => data[shards.clone()].clone_from_slice(&self.shadow[shards]),
            Output::Read { to, sync, from } => {
                // The second slice is empty, and only makes the full sync take time.
                let is_first = from == 0;
                self.full_syncs += usize::from(is_first);
                let writes = data[shards].iter().filter(|_| is_first).flat_map(|it| it.iter());
                let read = Read::Slice {
                    payload: Writes(writes.copied().collect()),
                    next: is_first.then_some(1),
                };
                return Some(LaneInput::Read { shard, to, sync, read });
            }
            Output::Ask(change) => self.requests.push(ControlMessage::Ask(change)),
            Output::Tell { epoch, last } => {
                self.requests.push(ControlMessage::Told { shard, member, epoch, last });
            }
            Output::Report(Report::Inventory { member, inventory }) => {
                self.control.note_inventory(member, *inventory);
            }
            Output::Serve { .. } | Output::Discard | Output::Report(_) => {}
        }
        None
    }
}
