//! This file builds requests and tables for the unit tests of `nodes`.

use std::sync::Arc;

use ringlane_base::{LaneId, Millis, Owners, Shard, Slot};
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::{Carries, Published};
use ringlane_cluster_core::topology::{Address, Entry};
use ringlane_cluster_core::{
    Member, NodeFacts, NodeId, RowChange, Standing, Start, Step, Topology,
};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};

use crate::nodes::outputs::Output;
use crate::nodes::peers::Peers;
use crate::nodes::table::Table;
use crate::nodes::work::Work;

/// The only lane of node 0, which is the one under test.
pub const HERE: LaneId = LaneId(0);
/// Its number for the only lane of node 1.
pub const PEER: LaneId = LaneId(1);

/// Returns the first lane of a node.
pub fn member(node: u64) -> Member {
    Member { node: NodeId(node + 1), start: Start(1), lane: LaneId(0) }
}

pub fn client(index: u32) -> ConnectionId {
    ConnectionId { index, generation: 1 }
}

pub fn shard_of(key: &str) -> Shard {
    Shard::of(Slot::of(key.as_bytes()))
}

/// Makes a parcel of commands, each given with the number of its client.
pub fn parcel(commands: &[(u32, &str)]) -> Box<Parcel> {
    let mut parcel = Box::<Parcel>::default();
    for (sequence, (index, line)) in commands.iter().enumerate() {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let spec = ringlane_command::table::resolve(&words).expect("the command exists");
        let return_to = ReturnTo::Place { connection: client(*index), sequence: sequence as u32 };
        parcel.push(Request::new(return_to, spec, None, ExecOptions::default()), &words[1..], &[]);
    }
    parcel
}

/// Describes outputs in a few words each, so that a test can compare them.
pub fn describe(outputs: impl IntoIterator<Item = Output>) -> Vec<String> {
    let name = |parcel: &Parcel| String::from_utf8_lossy(parcel.requests[0].name).to_lowercase();
    let one = |output| match output {
        Output::RunRequest { parcel, .. } => format!("run {}", name(&parcel)),
        Output::Hold(Work::Request(parcel)) => format!("hold {}", name(&parcel)),
        Output::TimeOut(Work::Request(parcel)) => format!("time out {}", name(&parcel)),
        Output::Fail(Work::Request(parcel), why) => format!("fail {} {why:?}", name(&parcel)),
        Output::Fail(Work::RemoteTransaction(_), why) => format!("fail transaction {why:?}"),
        Output::Post { message: LaneMessage::Requests(parcel), .. } => {
            format!("forward {}", name(&parcel))
        }
        Output::Post { message: LaneMessage::NotHome(parcel, returned), .. } => {
            format!("return {} late={}", name(&parcel), returned.is_late)
        }
        Output::Post { to, message: LaneMessage::Awaited { gather, replicas } } => {
            format!("post to {}: wait {gather} has {replicas}", to.0)
        }
        Output::Awaited { gather, replicas } => format!("wait {gather} has {replicas}"),
        Output::Connect(to) => format!("connect to node {}", to.node.0 - 1),
        _ => "other".to_owned(),
    };
    outputs.into_iter().map(one).collect()
}

/// The view from `HERE` of two linked nodes, which are the primaries of alternate shards.
pub struct Cluster {
    pub table: Table,
    pub peers: Peers,
    pub mailer: Mailer,
    topology: Topology,
}

impl Cluster {
    pub fn new() -> Self {
        let mut topology = Topology::default();
        for Member { node, start, .. } in [member(0), member(1)] {
            let address = Address { host: format!("host{}", node.0), ..Address::default() };
            let facts =
                NodeFacts { start, lanes: 1, weight: 1, standing: Standing::Serves, address };
            assert_eq!(topology.apply(&Entry::Node { node, facts }), []);
        }
        let (table, peers, mailer) = (Table::new(HERE), Peers::new(1), Mailer::new(HERE, 1));
        let mut cluster = Self { table, peers, mailer, topology };
        for shard in Shard::all() {
            cluster.change(shard, Step::Begin(member(shard.index() as u64 % 2)));
        }
        cluster.publish();
        cluster.table.set_lease(true);
        let peer = cluster.peers.get_mut(PEER).expect("the table names it");
        peer.connectivity.on_opened(Carries::Requests, 0, Millis(0));
        cluster
    }

    pub fn owners(&mut self) -> Owners {
        self.table.compute_owners(&self.peers, |_| true).expect("there is a table")
    }

    pub fn key_at(&mut self, lane: LaneId) -> String {
        let owners = self.owners();
        let mut keys = (0..100).map(|number| format!("key:{number}"));
        keys.find(|key| owners.lane_of_shard(shard_of(key)) == lane).expect("the lane owns keys")
    }

    /// Adopts a table in which the shard has another primary.
    pub fn move_shard(&mut self, shard: Shard, to: Member) {
        for step in [Step::Add(to), Step::InSync(to), Step::Fence, Step::Promote(to)] {
            self.change(shard, step);
        }
        self.publish();
    }

    fn change(&mut self, shard: Shard, step: Step) {
        let version = self.topology.row(shard).expect("each shard has a row").version;
        let change = RowChange { shard, version, step };
        assert_eq!(self.topology.apply(&Entry::Rows(vec![change])), [], "{change:?}");
    }

    fn publish(&mut self) {
        let published = Published {
            version: self.table.version() + 1,
            me: Identity { node: member(0).node, start: member(0).start },
            table: self.topology.clone(),
            cluster_id: Vec::new(),
        };
        self.table.adopt(Arc::new(published), &mut self.peers, &mut self.mailer, Millis(0));
    }
}
