//! Simulates the lanes of several nodes, their links, and a shard table that grants their requests. Links deliver
//! everything in order until they break. They have no latency, so times on the steady clock are equal everywhere,
//! although no two clocks agree.

mod storage;

pub use storage::Storage;

use std::collections::{BTreeMap, VecDeque};

use ringlane_base::{Database, HashSeed, LaneId, Millis, Now, SLOT_COUNT, Shard, Slot};
use ringlane_cluster_copies::{DELAY_MS, MESSAGE_BYTES_MAX, Outputs, Replicas};
use ringlane_cluster_core::batch::Batch;
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::replication::GroupId;
use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, SettingsChange};
use ringlane_cluster_core::topology::{Address, RowChange};
use ringlane_cluster_core::{
    Entry, Epoch, Member, NodeFacts, NodeId, Row, Standing, Start, Step, Topology,
};
use ringlane_command::HandlerLimits;
use ringlane_store::{Budget, FetchFor, Options, PackLimits, Store, TestDisk};

use crate::support::contents::{Contents, contents_ahead};
use crate::support::{Lane, NOW};

pub const DATABASE: Database = Database(0);

/// What a lane keeps of its groups for those that are behind.
pub const LOG_BYTES_MAX: usize = 1 << 20;

/// How far clocks are ahead.
#[derive(Clone, Copy, Default)]
#[allow(clippy::struct_field_names, reason = "units come last")]
pub struct Ahead {
    pub wall_ms: i64,
    pub steady_ms: i64,
    /// The clock that counts from the start of the machine.
    pub boot_ms: i64,
}

pub struct Node {
    pub me: Member,
    pub lane: Lane,
    pub replicas: Replicas,
    pub ahead: Ahead,
    pub storage: Storage,
    pub disk: TestDisk,
    pub memory: storage::Memory,
    inbox: VecDeque<(Member, Vec<u8>)>,
    /// The node reads messages until it has read this many bytes.
    pub receivable_bytes: isize,
    /// The table as it has read it.
    pub table: Topology,
}

pub struct World {
    pub nodes: Vec<Node>,
    pub table: Topology,
    pub now: Now,
    /// The members' reports for shards without a primary.
    told: BTreeMap<Shard, BTreeMap<(Epoch, Member), GroupId>>,
    /// Nodes between which nothing passes, and until when.
    cuts: Vec<(Member, Member, Millis)>,
    /// The percentage of messages that are lost on working links, as when a lane has no room for them.
    pub lost: u8,
    /// Changes that may not fit.
    pub misfits: u64,
    /// The batches that began with a message of the steady state.
    pub steady_batches: usize,
    random: fastrand::Rng,
}

fn later(time: Millis, by: i64) -> Millis {
    Millis(time.0.saturating_add_signed(by))
}

impl Node {
    pub fn new(me: Member, ahead: Ahead, now: Now) -> Self {
        let mut store = Store::new(Options {
            hash_seed: HashSeed(7),
            random_seed: me.node.0,
            databases: 1,
            slots: 0..SLOT_COUNT as u16,
        });
        // Collections in both encodings.
        store.set_pack_limits(PackLimits {
            zset_max_listpack_entries: 6,
            list_max_listpack_size: -1,
            hash_max_listpack_entries: 6,
            set_max_listpack_entries: 6,
            set_max_intset_entries: 6,
            stream_node_max_entries: 5,
            ..PackLimits::default()
        });
        let mut replicas = Replicas::new(me, LOG_BYTES_MAX, &mut store);
        replicas.set_delay_ms(DELAY_MS);
        let limits = HandlerLimits { databases: 1, ..HandlerLimits::default() };
        let lane = Lane { store, limits, ..Lane::default() };
        let table = Topology::default();
        let ((storage, memory), disk) = (Default::default(), TestDisk::new(me.node.0));
        let mut node = Self {
            me,
            lane,
            replicas,
            ahead,
            storage,
            disk,
            memory,
            inbox: VecDeque::new(),
            receivable_bytes: isize::MAX,
            table,
        };
        node.begin_turn(now);
        node
    }

    fn begin_turn(&mut self, now: Now) {
        let Ahead { wall_ms, steady_ms, .. } = self.ahead;
        let (wall, steady) = (later(now.wall, wall_ms), later(now.steady, steady_ms));
        self.lane.store.begin_turn(Now { wall, steady });
    }

    /// What it has of these keys, as a clock shows that is right.
    fn contents(&mut self, names: &[&str], now: Now) -> Vec<Option<Contents>> {
        let ahead = self.ahead;
        self.ahead.wall_ms = 0;
        self.begin_turn(now);
        let ticket = self.fetch(names, FetchFor::Background);
        let store = &mut self.lane.store;
        let held = names
            .iter()
            .map(|name| contents_ahead(store, DATABASE, name.as_bytes(), ahead.steady_ms));
        let held = held.collect();
        self.lane.store.release_ticket(ticket);
        self.ahead = ahead;
        self.begin_turn(now);
        held
    }
}

pub fn shard_of(key: &str) -> Shard {
    Shard::of(Slot::of(key.as_bytes()))
}

impl World {
    pub fn new(count: u64) -> Self {
        let ahead = vec![Ahead::default(); count as usize];
        Self::with_clocks(&ahead)
    }

    pub fn with_clocks(ahead: &[Ahead]) -> Self {
        let (mut table, now) = (Topology::default(), Now::both(NOW));
        let nodes = (1..).zip(ahead).map(|(number, ahead)| {
            let me = Member { node: NodeId(number), start: Start(1), lane: LaneId(0) };
            table.apply(&starts(me));
            Node::new(me, *ahead, now)
        });
        Self {
            nodes: nodes.collect(),
            table,
            now,
            told: BTreeMap::new(),
            cuts: Vec::new(),
            lost: 0,
            misfits: 0,
            steady_batches: 0,
            random: fastrand::Rng::with_seed(7),
        }
    }

    /// Replaces the backlog limit of a node that has no shards yet.
    pub fn set_backlog_bytes(&mut self, at: usize, bytes: usize) {
        let node = &mut self.nodes[at];
        node.replicas = Replicas::new(node.me, bytes, &mut node.lane.store);
        node.replicas.set_delay_ms(DELAY_MS);
    }

    pub fn upgrade(&mut self) {
        self.table.apply(&upgrade());
    }

    pub fn member(&self, node: usize) -> Member {
        self.nodes[node].me
    }

    pub fn row(&self, shard: Shard) -> &Row {
        self.table.row(shard).unwrap()
    }

    /// The node that is a shard's primary and knows it.
    pub fn primary(&self, shard: Shard) -> Option<usize> {
        self.nodes.iter().position(|node| {
            node.replicas.takes_writes(shard) && self.row(shard).primary == Some(node.me)
        })
    }

    pub fn change(&mut self, shard: Shard, step: Step) {
        let version = self.row(shard).version;
        let refused = self.table.apply(&Entry::Rows(vec![RowChange { shard, version, step }]));
        assert_eq!(refused, [], "{step:?}");
    }

    /// Restarts a node, which becomes a new, empty member.
    pub fn restart(&mut self, at: usize) {
        let Member { node, start, lane } = self.nodes[at].me;
        let me = Member { node, start: Start(start.0 + 1), lane };
        self.table.apply(&starts(me));
        for other in 0..self.nodes.len() {
            self.break_link(at, other);
        }
        let storage = self.nodes[at].storage;
        self.nodes[at] = Node::new(me, self.nodes[at].ahead, self.now);
        self.nodes[at].set_storage(storage);
    }

    /// The link between two nodes breaks. There is another after this time.
    pub fn cut(&mut self, a: usize, b: usize, lasts_ms: u64) {
        let until = self.now.steady.plus(lasts_ms);
        self.cuts.push((self.nodes[a].me, self.nodes[b].me, until));
        self.break_link(a, b);
    }

    /// All that is on its way between two nodes is lost.
    fn break_link(&mut self, a: usize, b: usize) {
        for (at, from) in [(a, self.nodes[b].me), (b, self.nodes[a].me)] {
            if a == b {
                continue;
            }
            let boot = self.boot(at);
            let mut outputs = Outputs::default();
            let Node { lane, replicas, inbox, .. } = &mut self.nodes[at];
            inbox.retain(|(sender, _)| *sender != from);
            replicas.link_broke(from, &mut lane.store, boot, &mut outputs);
            self.grant(at, outputs);
        }
    }

    fn boot(&self, at: usize) -> Millis {
        later(self.now.steady, self.nodes[at].ahead.boot_ms)
    }

    /// Lets time pass until no message is pending.
    pub fn settle(&mut self) {
        self.cuts.clear();
        for _ in 0..200 {
            self.turns(10);
        }
    }

    /// Advances the time, and gives every node turns until all messages are delivered.
    pub fn turns(&mut self, after_ms: u64) {
        self.now = self.now.plus(after_ms);
        self.cuts.retain(|(_, _, until)| *until > self.now.steady);
        loop {
            for at in 0..self.nodes.len() {
                self.turn(at);
            }
            if self.nodes.iter().all(|node| node.inbox.is_empty() || node.receivable_bytes <= 0) {
                break;
            }
        }
        self.lead();
    }

    fn turn(&mut self, at: usize) {
        let (now, boot) = (self.now, self.boot(at));
        let node = &mut self.nodes[at];
        node.begin_turn(now);
        let mut outputs = Outputs::default();
        node.disk.step(&mut node.lane.store);
        let Node { lane, replicas, inbox, table, receivable_bytes, .. } = node;
        if *table != self.table {
            table.clone_from(&self.table);
            replicas.read_table(table, &mut lane.store, boot, &mut outputs);
        }
        while *receivable_bytes > 0
            && let Some((from, message)) = inbox.pop_front()
        {
            *receivable_bytes -= message.len() as isize;
            replicas.hear(from, &message, &mut lane.store, boot, &mut outputs).unwrap();
        }
        lane.store.work(Budget { units: 50 });
        replicas.turn(&mut lane.store, boot, &mut outputs);
        assert!(replicas.stats().misfits <= self.misfits);
        node.keep_limit(boot, &mut outputs);
        self.grant(at, outputs);
    }

    fn grant(&mut self, from: usize, outputs: Outputs) {
        let me = self.nodes[from].me;
        for (to, message) in outputs.sends {
            assert!(message.len() <= MESSAGE_BYTES_MAX, "{}", message.len());
            self.steady_batches +=
                usize::from(Batch::open(&message).unwrap().take_steady().is_some());
            let is_cut =
                |(a, b, _): &(Member, Member, Millis)| [(*a, *b), (*b, *a)].contains(&(me, to));
            let is_lost = self.random.u8(..100) < self.lost || self.cuts.iter().any(is_cut);
            let node = self.nodes.iter_mut().find(|node| node.me == to);
            if let Some(node) = node.filter(|_| !is_lost) {
                node.inbox.push_back((me, message));
            }
        }
        for report in outputs.reports {
            match report {
                Report::Ask(change) => {
                    self.table.apply(&Entry::Rows(vec![change]));
                }
                Report::Told { shard, member, epoch, last } => {
                    self.told.entry(shard).or_default().insert((epoch, member), last);
                }
                Report::Inventory { .. } => {}
                Report::Connect { .. } | Report::Relay { .. } | Report::Propose(_) => {
                    panic!("links and classes are the lane's")
                }
            }
        }
    }

    /// Makes the step, or leaves the row as it is.
    pub fn try_change(&mut self, shard: Shard, step: Step) {
        let version = self.row(shard).version;
        self.table.apply(&Entry::Rows(vec![RowChange { shard, version, step }]));
    }

    /// Promotes a replica of each shard without a primary, once all in-sync replicas have reported.
    fn lead(&mut self) {
        let is_gone = |row: &Row| row.primary.is_some_and(|member| self.table.is_gone(member));
        let dead = self.table.rows().filter(|(_, row)| is_gone(row));
        for shard in dead.map(|(shard, _)| shard).collect::<Vec<_>>() {
            self.try_change(shard, Step::Fence);
            // This is refused while any replica has data.
            self.try_change(shard, Step::Begin(self.member(0)));
        }
        let open = self.table.rows().filter(|(_, row)| row.primary.is_none() && row.epoch.0 > 0);
        let open: Vec<(Shard, Row)> = open.map(|(shard, row)| (shard, row.clone())).collect();
        for (shard, row) in open {
            let told = self.told.entry(shard).or_default();
            let living = row.in_sync().filter(|member| !self.table.is_gone(*member));
            let has = |member| Some((*told.get(&(row.epoch, member))?, member));
            let all: Option<Vec<(GroupId, Member)>> = living.map(has).collect();
            if let Some((_, member)) = all.and_then(|all| all.into_iter().max()) {
                self.change(shard, Step::Promote(member));
            }
        }
    }

    /// Checks that all caught-up replicas hold their primary's keys. Returns how many there are.
    pub fn compare(&mut self, names: &[&str]) -> usize {
        let shard = shard_of(names[0]);
        let Some(primary) = self.primary(shard) else { return 0 };
        let leads = self.nodes[primary].replicas.replica(shard).unwrap();
        let (epoch, equals) = (leads.primary_epoch().unwrap(), leads.equals().collect::<Vec<_>>());
        let is_equal = |node: &Node| {
            let replica = node.replicas.replica(shard);
            let follows = replica.is_some_and(|replica| replica.epoch_seen() == epoch);
            equals.contains(&node.me) && follows && !node.replicas.is_moving(shard)
        };
        let equal: Vec<usize> =
            (0..self.nodes.len()).filter(|at| is_equal(&self.nodes[*at])).collect();
        let counts = |node: &Node| {
            let counts = node.lane.store.shard_counts(shard);
            (counts.keys, counts.expiring)
        };
        let now = self.now;
        let ours = (counts(&self.nodes[primary]), self.nodes[primary].contents(names, now));
        for at in &equal {
            let theirs = (counts(&self.nodes[*at]), self.nodes[*at].contents(names, now));
            assert_eq!(ours, theirs, "{names:?}");
        }
        equal.len()
    }
}

pub fn upgrade() -> Entry {
    Entry::Settings(SettingsChange::Upgrade { protocol: PROTOCOL_NEWEST, hash_seed: 7 })
}

fn starts(me: Member) -> Entry {
    let facts = NodeFacts {
        start: me.start,
        lanes: 1,
        weight: 1,
        standing: Standing::Serves,
        address: Address::default(),
    };
    Entry::Node { node: me.node, facts }
}
