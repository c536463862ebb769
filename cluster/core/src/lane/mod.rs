//! Manages all replicas of one lane and the links to the lanes that share their shards. It passes each replica its row
//! of the shard table, applies flow control, and detects peers that have fallen silent.

mod journal;
mod lag;
mod logs;
mod probes;

use std::collections::{BTreeMap, BinaryHeap};

use ringlane_base::{Millis, SHARD_COUNT, ShardMap, ShardSet};

use crate::behind::Behind;
use crate::durable::Checkpoint;
use crate::ids::{Member, NodeId, Shard, Start, Version};
use crate::replication::{
    Ack, Append, Backlog, BorrowedGroup, Input, Message, Output, Outputs, Payload, Reach, Read,
    Replica, SyncNumber,
};
use crate::row::Row;
use crate::settings::{Copies, FailureTimeout};
use crate::topology::{Standing, Topology};
use crate::zones::Zone;
use journal::Journaling;
use lag::LagLimit;
pub use logs::LAG_WAIT_MS_MAX;
use logs::{LogSizes, Patience};
pub use probes::PROBE_MS;
use probes::Probes;

/// A link without a reply for this long counts as broken. A longer `failure-timeout` stretches this time.
pub const SILENT_MS: u64 = 500;

/// The longest time between two turns of a lane, in which replicas with pending work are checked.
pub const TURN_MS_MAX: u64 = 50;

/// Replaces `TURN_MS_MAX` while the lane `is_calm`.
pub const CALM_TURN_MS_MAX: u64 = 500;

/// The maximum number of replicas handled in one turn, at a few microseconds each. A new node or a change of primaries
/// can affect all of them at once.
const SHARDS_PER_TURN_MAX: usize = 64;

/// The backlog may always use the limit of the replication logs divided by this. While a peer is late, it may also use
/// whatever else they leave, because that peer may need groups again. Otherwise keys make better use of the memory.
const BACKLOG_DIVISOR: usize = 4;

/// A peer is late once it has owed a reply for the first of these times, and counts as late for the second after that,
/// in which it catches up.
const LATE_MS: u64 = 2 * TURN_MS_MAX;
const CATCH_UP_MS: u64 = 10_000;

/// The logs are trimmed before that time is up if they exceed their limit by this part of it, and by this many bytes.
const SLACK_DIVISOR: usize = 8;
const SLACK_BYTES_MIN: usize = 256 << 10;

/// Under a lowered limit, the logs shrink by this many bytes in each turn.
const SHRINK_BYTES: usize = 256 << 10;

/// The number of logs that are pruned every `TURN_MS_MAX`.
const PRUNED_LOGS_MAX: usize = 32;

/// Checks that a peer is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ping {
    Ask,
    Answer,
}

/// What a lane is to do after a step.
#[derive(Clone, Debug)]
pub struct LaneOutputs<P> {
    pub shards: Outputs<P>,
    pub pings: Vec<(Member, Ping)>,
}

impl<P> Default for LaneOutputs<P> {
    fn default() -> Self {
        Self { shards: Vec::new(), pings: Vec::new() }
    }
}

#[derive(Clone, Debug)]
pub enum LaneInput<'a, P> {
    /// The table has changed.
    Table(&'a Topology),
    Message {
        from: Member,
        shard: Shard,
        message: Message<P>,
    },
    Ping {
        from: Member,
        ping: Ping,
    },
    /// The link to a lane has just broken.
    Broken(Member),
    /// What `Output::Read` asked for.
    Read {
        shard: Shard,
        to: Member,
        sync: SyncNumber,
        read: Read<P>,
    },
    /// See `Input::Rests`.
    Rests(Shard),
    /// See `Input::Misfit`.
    Misfit {
        shard: Shard,
        shadow: bool,
    },
    /// The last part of a long message has been sent.
    Gone {
        to: Member,
        shard: Shard,
    },
    /// This many more bytes may be sent to a lane.
    Room {
        to: Member,
        bytes: usize,
    },
    /// The journal is synced up to this checkpoint.
    Synced(Checkpoint),
    /// This node is shutting down.
    Resign,
    /// The lane has finished its work for this turn, so pending frames are sent.
    Turn,
}

#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
#[derive(Clone, Debug)]
pub struct Lane<P> {
    me: Member,
    replicas: ShardMap<Replica<P>>,
    backlog: Backlog,
    /// The table has settings. Before that no journal counts, and lanes of the release 189f4fad take no appends.
    may_append: bool,
    /// The primaries that have sent appends or taken acknowledgements. They get a turn every `TURN_MS_MAX`.
    appended: ShardSet,
    /// The logs that are still to be pruned after a trim of the backlog.
    unpruned: ShardSet,
    /// When a peer was last found late, unless that was `CATCH_UP_MS` ago.
    late_at: Option<Millis>,
    /// The versions that were last read from the table, so that unchanged rows are skipped.
    known: Known,
    /// For each lane, the number of local replicas whose shard it is a member of.
    peers: BTreeMap<Member, usize>,
    log_sizes: LogSizes,
    patience: Patience,
    lag_limit: LagLimit,
    /// The replicas that have changed.
    touched: ShardSet,
    /// Some of those have not had a turn yet.
    has_more: bool,
    /// The replicas that may have to resend something.
    waits: ShardSet,
    /// Something has happened since the logs were trimmed.
    has_changes: bool,
    /// The replicas with data that flow control has held back.
    held_up: ShardSet,
    /// The shard at which the next turn starts, so that none is always last.
    next: Shard,
    swept_at: Option<Millis>,
    links: BTreeMap<Member, Link>,
    probes: Probes,
    limits: LaneLimits,
    /// What `limits.log_bytes` is being lowered to, or else its value.
    wanted_log_bytes: usize,
    failure_timeout: FailureTimeout,
    resigns: bool,
    journal: Journaling,
    /// The primaries with a replica that has not reported all its groups as synced.
    awaits_disks: ShardSet,
}

#[derive(Clone, Debug)]
struct Known {
    versions: Vec<Version>,
    /// The nodes, and whether each was removed.
    nodes: Vec<(NodeId, Start, Zone, bool)>,
    copies: Copies,
}

#[derive(Clone, Copy, Debug)]
pub struct LaneLimits {
    /// The maximum total size of the lane's replication logs.
    pub log_bytes: usize,
    /// The maximum number of bytes in flight to one lane.
    pub link_bytes: usize,
}

#[derive(Clone, Debug)]
struct Link {
    heard_at: Millis,
    asked_at: Millis,
    /// When the oldest unanswered message was sent.
    owed_since: Option<Millis>,
    works: bool,
    /// It has carried more than pings since the last one, or its rows may have changed.
    is_used: bool,
    /// How many more bytes may be sent.
    room: usize,
    /// The shards that have a long message in flight.
    long: Vec<Shard>,
}

impl Link {
    fn new(room: usize, now: Millis) -> Self {
        Self {
            heard_at: now,
            asked_at: now,
            owed_since: None,
            works: true,
            is_used: true,
            room,
            long: Vec::new(),
        }
    }

    #[inline]
    fn note_sent(&mut self, now: Millis) {
        self.owed_since.get_or_insert(now);
        self.is_used = true;
    }

    /// Whether it is broken or full, or carries a long message.
    fn is_strained(&self) -> bool {
        !self.works || self.room == 0 || !self.long.is_empty()
    }
}

impl<P: Payload> Lane<P> {
    pub fn new(me: Member, limits: LaneLimits) -> Self {
        Self {
            me,
            replicas: ShardMap::default(),
            backlog: Backlog::default(),
            may_append: false,
            appended: ShardSet::default(),
            unpruned: ShardSet::default(),
            late_at: None,
            known: Known {
                versions: vec![Version::default(); SHARD_COUNT],
                nodes: Vec::new(),
                copies: Copies::DEFAULT,
            },
            peers: BTreeMap::new(),
            log_sizes: LogSizes::new(),
            patience: Patience::default(),
            lag_limit: LagLimit::default(),
            touched: ShardSet::default(),
            has_more: false,
            waits: ShardSet::default(),
            has_changes: false,
            held_up: ShardSet::default(),
            next: Shard::all().next().expect("there are shards"),
            swept_at: None,
            links: BTreeMap::new(),
            probes: Probes::default(),
            limits,
            wanted_log_bytes: limits.log_bytes,
            failure_timeout: FailureTimeout::DEFAULT,
            resigns: false,
            journal: Journaling::new(),
            awaits_disks: ShardSet::default(),
        }
    }

    /// Forgets all replicas, because the rows of another layout replace theirs.
    pub fn restart(&mut self, limits: LaneLimits) {
        *self = Self {
            resigns: self.resigns,
            journal: self.journal.successor(),
            patience: self.patience,
            ..Self::new(self.me, limits)
        };
    }

    /// Changes `LaneLimits::log_bytes`. A lower limit takes effect over the next turns.
    pub fn set_log_bytes_max(&mut self, bytes: usize) {
        self.wanted_log_bytes = bytes;
        self.limits.log_bytes = self.limits.log_bytes.max(bytes);
    }

    fn are_logs_shrinking(&self) -> bool {
        self.limits.log_bytes > self.wanted_log_bytes
    }

    /// Promises that writes wait while the lane `is_backed_up`. The lane then keeps the groups that replicas need.
    pub fn wait_for_replicas(&mut self) {
        self.patience.is_on = true;
    }

    /// Whether the logs are full of groups that reachable replicas have not acknowledged.
    #[inline]
    pub fn is_backed_up(&self) -> bool {
        self.patience.is_backed_up()
    }

    /// Whether some writes have to wait, because a failover would lose too many of them.
    #[inline]
    pub fn is_lagging(&self) -> bool {
        self.lag_limit.do_writes_wait()
    }

    /// The rows to which that applies.
    #[inline]
    pub fn lagging_rows(&self) -> &ShardSet {
        self.lag_limit.waiting()
    }

    pub fn behind(&self, now: Millis) -> Behind {
        self.lag_limit.behind(&self.replicas, now)
    }

    /// The peers that owe an answer, each with how long it has been awaited.
    pub fn waits(&self, now: Millis) -> impl Iterator<Item = (Member, u64)> {
        self.links.iter().filter_map(move |(member, it)| Some((*member, now.since(it.owed_since?))))
    }

    /// Whether a primary needs a replica to confirm a write, and none has answered for this long.
    pub fn has_only_silent_replicas(&self, shard: Shard, ms: u64, now: Millis) -> bool {
        let is_silent = |link: &Link| {
            !link.works && now.since(link.heard_at) >= self.failure_timeout.stretch(ms)
        };
        let replica = self.replicas.get(shard);
        replica.is_some_and(|it| {
            it.depends_only_on(|member| self.links.get(&member).is_some_and(is_silent))
        })
    }

    /// The age of the oldest write that an in-sync replica has not acknowledged.
    pub fn lag_ms(&self, now: Millis) -> u64 {
        self.lag_limit.lag_ms(&self.replicas, now)
    }

    /// The size of the replication logs and the backlog.
    pub fn log_bytes(&self) -> usize {
        self.backlog.bytes() + self.log_sizes.total()
    }

    /// Whether primaries must log their changes even in a row without other members, because another node may return
    /// with a replica from its journal and continue it.
    pub fn must_log(&self) -> bool {
        self.known.nodes.len() > 1
    }

    /// Whether the next turn is to come at once.
    pub fn has_more(&self) -> bool {
        self.has_more || self.are_logs_shrinking()
    }

    /// Whether nothing waits for a time or a reply, so that a turn every `CALM_TURN_MS_MAX` is enough.
    pub fn is_calm(&self) -> bool {
        !self.has_changes
            && !self.is_backed_up()
            && !self.is_lagging()
            && (self.touched | self.waits | self.appended | self.unpruned).is_empty()
            && !self.has_new_inventory()
            && self.links.values().all(|link| link.owed_since.is_none() && !link.is_strained())
    }

    pub fn me(&self) -> Member {
        self.me
    }

    pub fn replicas(&self) -> impl Iterator<Item = (Shard, &Replica<P>)> {
        self.replicas.iter()
    }

    /// The peers of this lane's primaries, each with how long it has been silent, or 0 if its link works.
    pub fn silences(&self, now: Millis) -> impl Iterator<Item = (Member, u64)> {
        let silent_ms = move |link: &Link| {
            if link.works { 0 } else { now.since(link.heard_at).max(1) }
        };
        self.links.iter().map(move |(member, link)| (*member, silent_ms(link)))
    }

    /// Whether another lane is a member of one of this lane's shards.
    pub fn shares_with(&self, member: Member) -> bool {
        self.peers.contains_key(&member)
    }

    /// Whether the link to a replica works, as far as is known.
    pub fn works(&self, member: Member) -> bool {
        self.links.get(&member).is_none_or(|link| link.works)
    }

    /// Whether changes for a replica are held back by flow control.
    pub fn is_behind(&self, member: Member) -> bool {
        self.links.get(&member).is_some_and(|link| link.room == 0)
    }

    pub fn replica(&self, shard: Shard) -> Option<&Replica<P>> {
        self.replicas.get(shard)
    }

    /// A replica that is about to be written or read. It is marked for the end of the turn.
    pub fn replica_mut(&mut self, shard: Shard) -> Option<&mut Replica<P>> {
        let replica = self.replicas.get_mut(shard)?;
        self.touched.insert(shard);
        self.journal.note_change(shard);
        Some(replica)
    }

    /// Logs a local change, and passes it to `send` for the replicas that can take it as an append. Returns false and
    /// does nothing if it has to go through `Replica::write`.
    #[inline]
    pub fn append(
        &mut self,
        shard: Shard,
        group: BorrowedGroup<'_>,
        now: Millis,
        mut send: impl FnMut(Member, &Append<'_>),
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(shard).filter(|_| self.may_append) else {
            return false;
        };
        let reach = replica.append(group, &mut self.backlog, now, |to, append| {
            let link =
                self.links.get_mut(&to).filter(|it| it.room > 0 && !it.long.contains(&shard));
            let Some(link) = link else { return false };
            link.room = link.room.saturating_sub(group.bytes.len());
            link.note_sent(now);
            send(to, append);
            true
        });
        match reach {
            Some(Reach::All) => self.appended.insert(shard),
            Some(Reach::NotAll) => self.touched.insert(shard),
            None => return false,
        }
        self.lag_limit.watch(shard);
        self.journal.note_change(shard);
        self.has_changes = true;
        true
    }

    /// See `Replica::take_append`. A lane takes none before its table has settings.
    #[inline]
    pub fn take_append(&mut self, append: &Append<'_>) -> bool {
        self.has_changes = true;
        self.journal.note_change(append.position.shard);
        let replica = self.replicas.get_mut(append.position.shard).filter(|_| self.may_append);
        replica.is_some_and(|replica| replica.take_append(append, &mut self.backlog))
    }

    /// Takes an acknowledgement. The primary gets a turn at once only if its last turn has left it waiting.
    #[inline]
    pub fn take_ack(&mut self, from: Member, ack: &Ack, now: Millis) {
        let shard = ack.position.shard;
        let Some(replica) = self.replicas.get_mut(shard) else { return };
        replica.take_ack(from, ack, now);
        if self.waits.has(shard) {
            self.touched.insert(shard);
        } else {
            self.appended.insert(shard);
        }
    }

    pub fn step(&mut self, input: LaneInput<'_, P>, now: Millis, out: &mut LaneOutputs<P>) {
        match input {
            LaneInput::Table(table) => self.read(table, now, out),
            LaneInput::Message { from, shard, message } => {
                self.heard(from, now, out);
                self.give(shard, Input::Message { from, message }, now, out);
            }
            LaneInput::Ping { from, ping } => {
                self.heard(from, now, out);
                if ping == Ping::Ask {
                    out.pings.push((from, Ping::Answer));
                }
            }
            LaneInput::Broken(to) => {
                if let Some(link) = self.links.get_mut(&to) {
                    (link.works, link.room) = (false, self.limits.link_bytes);
                    link.long.clear();
                    self.tell_all(&Input::Link { to, works: false }, now, out);
                }
            }
            LaneInput::Read { shard, to, sync, read } => {
                self.give(shard, Input::Read { to, sync, read }, now, out);
            }
            LaneInput::Rests(shard) => {
                self.give(shard, Input::Rests, now, out);
                self.forget_if_over(shard);
            }
            LaneInput::Misfit { shard, shadow } => {
                self.give(shard, Input::Misfit { shadow }, now, out);
            }
            LaneInput::Gone { to, shard } => {
                if let Some(link) = self.links.get_mut(&to) {
                    link.long.retain(|long| *long != shard);
                    self.touched.insert(shard);
                }
            }
            LaneInput::Room { to, bytes } => {
                let Some(link) = self.links.get_mut(&to) else { return };
                if std::mem::replace(&mut link.room, bytes) == 0 && bytes > 0 {
                    self.touched.append(&mut self.held_up);
                }
            }
            LaneInput::Synced(checkpoint) => self.take_synced(checkpoint),
            LaneInput::Resign => {
                self.resigns = true;
                self.tell_all(&Input::Resign, now, out);
            }
            LaneInput::Turn => self.turn(now, out),
        }
    }

    fn give(&mut self, shard: Shard, input: Input<'_, P>, now: Millis, out: &mut LaneOutputs<P>) {
        if let Some(replica) = self.replica_mut(shard) {
            replica.step(input, now, &mut out.shards);
        }
    }

    fn tell_all(&mut self, input: &Input<'_, P>, now: Millis, out: &mut LaneOutputs<P>) {
        for (shard, replica) in self.replicas.iter_mut() {
            self.touched.insert(shard);
            replica.step(input.clone(), now, &mut out.shards);
        }
    }

    fn read(&mut self, table: &Topology, now: Millis, out: &mut LaneOutputs<P>) {
        self.failure_timeout = table.failure_timeout();
        let upgrades = std::mem::replace(&mut self.may_append, table.speaks(3)) != self.may_append;
        if upgrades {
            self.pass_durability();
        }
        let nodes = table.nodes().map(|(node, facts)| {
            (node, facts.start, facts.address.zone.clone(), facts.standing == Standing::Removed)
        });
        let nodes: Vec<_> = nodes.collect();
        let nodes_changed = std::mem::replace(&mut self.known.nodes, nodes) != self.known.nodes;
        let copies_changed =
            std::mem::replace(&mut self.known.copies, table.copies()) != table.copies();
        for (shard, row) in table.rows() {
            let known = &mut self.known.versions[shard.index()];
            if row.version > *known || nodes_changed || copies_changed || upgrades {
                let is_first = std::mem::replace(known, row.version) == Version::default();
                self.read_for_recovery(shard, row, table, is_first, now, out);
                self.read_row(shard, row, table, now, out);
                if let Some(replica) =
                    self.replicas.get_mut(shard).filter(|_| table.is_orphaned(row))
                {
                    replica.freeze();
                }
            }
        }
        self.links.retain(|member, _| self.peers.contains_key(member));
        self.lag_limit.retain_peers(|member| self.peers.contains_key(member));
        self.report_inventory(now, out);
    }

    fn read_row(
        &mut self,
        shard: Shard,
        row: &Row,
        table: &Topology,
        now: Millis,
        out: &mut LaneOutputs<P>,
    ) {
        if row.assignment(self.me).is_none() && self.replicas.get(shard).is_none() {
            return;
        }
        let context = table.context_of(row);
        let durability = self.durability();
        let replica = self.replicas.get_or_insert_with(shard, || {
            let mut replica = Replica::new(shard, self.me, table.layout());
            replica.set_durability(durability);
            if let Some(found) = self.journal.take_found(shard) {
                replica.adopt(found);
            }
            replica
        });
        if replica.knows(row, &context) {
            return;
        }
        for assignment in &replica.row().assignments {
            leave(&mut self.peers, assignment.member);
        }
        replica.step(Input::Row { row, context }, now, &mut out.shards);
        if self.resigns {
            replica.step(Input::Resign, now, &mut out.shards);
        }
        let mut broken = Vec::new();
        for assignment in &replica.row().assignments {
            *self.peers.entry(assignment.member).or_default() += 1;
            if replica.primary_epoch().is_some() && assignment.member != self.me {
                let new = || Link::new(self.limits.link_bytes, now);
                let link = self.links.entry(assignment.member).or_insert_with(new);
                link.is_used = true;
                broken.extend((!link.works).then_some(assignment.member));
            }
        }
        for to in broken {
            replica.step(Input::Link { to, works: false }, now, &mut out.shards);
        }
        self.journal.note_change(shard);
        self.touched.insert(shard);
        self.forget_if_over(shard);
    }

    fn forget_if_over(&mut self, shard: Shard) {
        let is_over = self.replicas.get(shard).is_some_and(Replica::is_over);
        let Some(replica) = is_over.then(|| self.replicas.remove(shard)).flatten() else { return };
        self.log_sizes.set(shard, 0);
        self.journal.note_removal(shard);
        for assignment in &replica.row().assignments {
            leave(&mut self.peers, assignment.member);
        }
    }

    /// Notes that a peer has sent something.
    pub fn heard(&mut self, from: Member, now: Millis, out: &mut LaneOutputs<P>) {
        let Some(link) = self.links.get_mut(&from) else { return };
        (link.heard_at, link.owed_since) = (now, None);
        self.lag_limit.note_message();
        if !std::mem::replace(&mut link.works, true) {
            self.tell_all(&Input::Link { to: from, works: true }, now, out);
        }
    }

    fn turn(&mut self, now: Millis, out: &mut LaneOutputs<P>) {
        if self.swept_at.is_none_or(|at| now < at || now.since(at) >= TURN_MS_MAX) {
            let before = self.swept_at.replace(now);
            let paused_ms = before.map_or(0, |at| now.since(at).saturating_sub(2 * TURN_MS_MAX));
            // While this lane was paused, it could neither send nor receive.
            for since in self.links.values_mut().filter_map(|link| link.owed_since.as_mut()) {
                *since = now.min(since.plus(paused_ms));
            }
            self.touched.append(&mut self.waits);
            self.touched.append(&mut self.appended);
            self.look_after_links(now, out);
            self.report_inventory(now, out);
            let has_changes = std::mem::take(&mut self.has_changes) | self.note_late_peers(now);
            if has_changes || !self.unpruned.is_empty() || self.is_backed_up() {
                self.trim(now);
            }
        }
        if !self.touched.is_empty() {
            self.send(now, out);
        }
        self.lag_limit.turn(&mut self.replicas, now);
        if self.are_logs_shrinking() {
            let bytes = self.limits.log_bytes.min(self.log_bytes());
            self.limits.log_bytes = bytes.saturating_sub(SHRINK_BYTES).max(self.wanted_log_bytes);
            self.trim(now);
        }
        let limit = self.limits.log_bytes;
        if self.is_backed_up() {
            if self.log_bytes() <= limit - limit / BACKLOG_DIVISOR {
                self.patience.end_wait();
            }
        } else if self.log_bytes().saturating_sub(limit)
            > (limit / SLACK_DIVISOR).max(SLACK_BYTES_MIN)
        {
            self.trim(now);
        }
    }

    /// Lets the changed replicas send what is due, within the limits of flow control.
    fn send(&mut self, now: Millis, out: &mut LaneOutputs<P>) {
        self.has_changes = true;
        let Self { replicas, links, held_up, waits, log_sizes, backlog, patience, .. } = self;
        let is_full = |(to, link): (&Member, &Link)| (link.room == 0).then_some(*to);
        let mut full: Vec<Member> = links.iter().filter_map(is_full).collect();
        let mut left = std::mem::take(&mut self.touched);
        for (at, shard) in left.iter_from(self.next).enumerate() {
            if at == SHARDS_PER_TURN_MAX {
                self.next = shard;
                break;
            }
            left.remove(shard);
            let Some(replica) = replicas.get_mut(shard) else { continue };
            let said = out.shards.len();
            let gets_long = links.iter().filter(|(_, link)| link.long.contains(&shard));
            let mut wait: Vec<Member> = gets_long.map(|(to, _)| *to).collect();
            wait.extend(&full);
            let turn = Input::Turn { full: &wait, backlog, failure_timeout: self.failure_timeout };
            replica.step(turn, now, &mut out.shards);
            self.lag_limit.watch(shard);
            if patience.is_backed_up() {
                replica.trim_acknowledged(0);
            }
            log_sizes.set(shard, replica.log_bytes());
            if replica.awaits_disks() {
                self.awaits_disks.insert(shard);
            }
            if replica.is_calm() {
                waits.remove(shard);
            } else {
                waits.insert(shard);
            }
            if wait.iter().any(|to| replica.row().assignment(*to).is_some()) {
                held_up.insert(shard);
            }
            for (_, output) in &out.shards[said..] {
                let Output::Send { to, message } = output else { continue };
                let Some(link) = links.get_mut(to) else { continue };
                link.note_sent(now);
                if message.long().is_some() {
                    link.long.push(shard);
                } else if link.room > 0 {
                    link.room = link.room.saturating_sub(message.bytes());
                    if link.room == 0 {
                        full.push(*to);
                        self.next = shard;
                    }
                }
            }
        }
        self.has_more = !left.is_empty();
        self.touched.append(&mut left);
    }

    fn look_after_links(&mut self, now: Millis, out: &mut LaneOutputs<P>) {
        self.probes.ask(&mut self.links, now, |member| out.pings.push((member, Ping::Ask)));
        let (mut broken, silent_ms_max) = (Vec::new(), self.failure_timeout.stretch(SILENT_MS));
        for (member, link) in &mut self.links {
            if link.works && link.owed_since.is_some_and(|it| now.since(it) >= silent_ms_max) {
                link.works = false;
                broken.push((link.heard_at, *member));
            }
        }
        broken.sort_unstable();
        for (_, to) in broken {
            self.tell_all(&Input::Link { to, works: false }, now, out);
        }
    }

    /// Returns whether the last late peer has just had its time to catch up, so that the backlog may shrink.
    fn note_late_peers(&mut self, now: Millis) -> bool {
        let is_late =
            |link: &Link| !link.works || link.owed_since.is_some_and(|it| now.since(it) >= LATE_MS);
        if self.links.values().any(is_late) {
            self.late_at = Some(now);
        }
        self.late_at.take_if(|at| now.since(*at) >= CATCH_UP_MS).is_some()
    }

    fn trim_backlog(&mut self) {
        let limit = self.limits.log_bytes;
        let may_grow = self.late_at.is_some() && !self.is_backed_up();
        let left = if may_grow { limit.saturating_sub(self.log_sizes.total()) } else { 0 };
        let bytes_max = left.max(limit / BACKLOG_DIVISOR);
        if self.backlog.bytes() > bytes_max && self.unpruned.is_empty() {
            self.unpruned = ShardSet::ALL;
        }
        self.backlog.trim(bytes_max);
        for shard in self.unpruned.iter().take(PRUNED_LOGS_MAX) {
            self.unpruned.remove(shard);
            if let Some(replica) = self.replicas.get_mut(shard) {
                replica.prune(&self.backlog);
                self.log_sizes.set(shard, replica.log_bytes());
            }
        }
    }

    /// Trims the largest replication logs until their total fits the limit. The loss of a group that a replica has yet to
    /// acknowledge causes a full sync. So writes wait instead, or such groups go last unless they take much of the limit.
    fn trim(&mut self, now: Millis) {
        self.trim_backlog();
        let (limit, is_patient) = (self.limits.log_bytes, self.patience.lasts(now));
        if self.is_backed_up() {
            return self.trim_all_acknowledged();
        }
        if self.log_bytes() <= limit {
            return;
        }
        let mut needed = ShardSet::default();
        let rank = |shard, bytes, is_needed: bool| (bytes > 0 && !is_needed, bytes, shard);
        let mut largest: BinaryHeap<_> =
            Shard::all().map(|shard| rank(shard, self.log_sizes.of(shard), false)).collect();
        while self.log_bytes() > limit {
            let Some((.., shard)) = largest.pop() else { return };
            if is_patient && (needed.has(shard) || needed.len() >= SHARDS_PER_TURN_MAX) {
                self.trim_all_acknowledged();
                if self.log_bytes() > limit {
                    self.patience.begin_wait(now);
                }
                return;
            }
            let (before, excess) = (self.log_sizes.of(shard), self.log_bytes() - limit);
            let Some(replica) = self.replicas.get_mut(shard) else { return };
            // Only the excess goes, because one log may be the whole backlog, as it is in `single`.
            let bytes_max = before.saturating_sub(excess).max(before / 4);
            if needed.has(shard) || (before > limit / BACKLOG_DIVISOR && !is_patient) {
                replica.trim(bytes_max);
            } else {
                replica.trim_acknowledged(bytes_max);
            }
            self.log_sizes.set(shard, replica.log_bytes());
            if replica.log_bytes() > bytes_max {
                needed.insert(shard);
            }
            largest.push(rank(shard, replica.log_bytes(), needed.has(shard)));
        }
    }

    fn trim_all_acknowledged(&mut self) {
        for shard in Shard::all() {
            if self.log_sizes.of(shard) > 0
                && let Some(replica) = self.replicas.get_mut(shard)
            {
                replica.trim_acknowledged(0);
                self.log_sizes.set(shard, replica.log_bytes());
            }
        }
    }
}

fn leave(peers: &mut BTreeMap<Member, usize>, member: Member) {
    if let Some(count) = peers.get_mut(&member) {
        *count -= 1;
        if *count == 0 {
            peers.remove(&member);
        }
    }
}
