//! This module builds one client's view of the cluster and formats it for CLUSTER. A standalone server shows its lanes
//! as a cluster. A cluster node shows the primaries and replicas of all nodes.

use std::fmt::Write;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::{LaneId, SLOT_COUNT, Slot};
use ringlane_cluster_core::zones::Zone;
use ringlane_command::Reply;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_resp::Version;
use ringlane_session::Session;
use ringlane_session::reply::RespReply;
use ringlane_settings::Advertise;

use crate::shared::directory::{Naming, Primaries, Primary, Unit};
use crate::shared::redirect;
use crate::shared::state::Shared;

pub struct View {
    primaries: Arc<Primaries>,
    /// The lane or node that the client is connected to. It is not among the primaries while it has no slots.
    pub me: Primary,
    /// The host that the client has connected to, where it also finds the other lanes of a standalone server.
    reached: String,
    is_tls: bool,
}

impl View {
    /// On the main port every lane presents itself as lane 0, so that a client that reconnects finds the same node.
    pub fn new(
        shared: &Shared,
        advertise: Advertise,
        naming: Naming,
        zone: &Zone,
        lane: LaneId,
        session: &Session,
    ) -> Self {
        let Session { port_kind, is_tls, .. } = *session;
        let unit = match advertise {
            Advertise::Auto | Advertise::Lanes => Unit::Lane,
            Advertise::Node | Advertise::Off => Unit::Node,
        };
        let lane = match (unit, port_kind) {
            (Unit::Lane, PortKind::Lane) => lane,
            (Unit::Lane, PortKind::Main) | (Unit::Node, _) => LaneId(0),
        };
        let alone = of_one_node(shared, zone, unit, is_tls);
        let mut me = alone.all[lane.index()].clone();
        let primaries = match &shared.cluster_state {
            None => Arc::new(alone),
            Some(cluster_state) => {
                (me.runs, me.epoch) = (Vec::new(), 0);
                let directory = cluster_state.directory();
                let known = directory.as_ref().and_then(|it| it.myself(unit, lane, is_tls));
                me = known.unwrap_or(me);
                let current = directory.filter(|it| it.is_current());
                current.map_or_else(Arc::default, |it| it.primaries(naming, unit, is_tls))
            }
        };
        if let Some(primary) = primaries.all.iter().find(|primary| primary.id == me.id) {
            me = primary.clone();
        }
        Self { primaries, me, reached: redirect::reached_host(session), is_tls }
    }

    /// All primaries, and the lane or node that the client is connected to.
    fn all(&self) -> impl Iterator<Item = &Primary> {
        let is_primary = self.primaries.all.iter().any(|primary| primary.id == self.me.id);
        self.primaries.all.iter().chain((!is_primary).then_some(&self.me))
    }

    /// The others that CLUSTER NODES lists, each with whether it is up.
    fn without_slots(&self) -> impl Iterator<Item = &(Primary, bool)> {
        self.primaries.without_slots.iter().filter(|(it, _)| it.id != self.me.id)
    }

    pub fn knows(&self, id: &[u8]) -> bool {
        self.all()
            .chain(self.without_slots().map(|(it, _)| it))
            .any(|primary| primary.id.as_bytes() == id)
    }

    fn host_of<'a>(&'a self, primary: &'a Primary) -> &'a str {
        primary.host.as_deref().unwrap_or(&self.reached)
    }

    /// The lines of `CLUSTER NODES`. There is no Redis cluster bus, so the port after `@` is 0. `is_reached` returns
    /// whether this node can reach the owner of a slot.
    pub fn nodes_text(&self, now_ms: u64, is_reached: impl Fn(Slot) -> bool) -> String {
        let mut text = String::new();
        for primary in self.all() {
            let is_me = primary.id == self.me.id;
            let (myself, heard) = if is_me { ("myself,", 0) } else { ("", now_ms) };
            let Primary { id, port, epoch, runs, .. } = primary;
            let host = self.host_of(primary);
            let mut slots = runs.iter().filter_map(|run| Slot::new(run.start));
            let link = if is_me || slots.all(&is_reached) { "connected" } else { "disconnected" };
            write!(text, "{id} {host}:{port}@0 {myself}master - 0 {heard} {epoch} {link}")
                .expect("writing to a string");
            for run in runs {
                write!(text, " {}-{}", run.start, run.end - 1).expect("writing to a string");
            }
            text.push('\n');
        }
        for (primary @ Primary { id, port, .. }, is_up) in self.without_slots() {
            let host = self.host_of(primary);
            let (fail, link) = if *is_up { ("", "connected") } else { (",fail", "disconnected") };
            writeln!(text, "{id} {host}:{port}@0 master{fail} - 0 {now_ms} 0 {link}")
                .expect("writing to a string");
        }
        text
    }

    /// The lines of `CLUSTER INFO`. A slot counts as failed while it has no primary. All slots do on a node that has
    /// stopped serving because it cannot reach a majority of the voters. A node without a current table knows no slots.
    pub fn info_text(&self, serves: bool) -> String {
        let Primaries { all, epoch, slots_with_primary, .. } = &*self.primaries;
        let assigned = if all.is_empty() { 0 } else { SLOT_COUNT };
        let known = self.all().count() + self.without_slots().count();
        let slots_with_primary = if serves { *slots_with_primary } else { 0 };
        let slots_without_primary = assigned - slots_with_primary;
        let state = if slots_with_primary == SLOT_COUNT { "ok" } else { "fail" };
        let size = all.len();
        let my_epoch = self.me.epoch;
        format!(
            "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\n\
             cluster_slots_ok:{slots_with_primary}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:{slots_without_primary}\r\n\
             cluster_known_nodes:{known}\r\ncluster_size:{size}\r\n\
             cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{my_epoch}\r\n\
             cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n\
             total_cluster_links_buffer_limit_exceeded:0\r\n"
        )
    }

    /// `CLUSTER SLOTS`: first and last slot, then host, port, id and metadata of the primary and of each replica.
    pub fn write_slots(&self, reply: &mut RespReply<'_>) {
        let version = reply.version();
        let encoded = self.primaries.slots_reply[usize::from(version == Version::Resp3)]
            .get_or_init(|| {
                let mut buffer = ReplyBuffer::default();
                self.encode_slots(&mut RespReply::new(&mut buffer, version));
                Bytes::from(buffer.to_bytes())
            });
        reply.encoded(encoded);
    }

    fn encode_slots(&self, reply: &mut RespReply<'_>) {
        let runs = self.primaries.runs_with_replicas();
        reply.array(runs.len());
        for (run, nodes) in runs {
            reply.array(2 + nodes.len());
            write_run(reply, &run);
            for node in nodes {
                reply.array(4);
                reply.bulk(self.host_of(node).as_bytes());
                reply.integer(i64::from(node.port));
                reply.bulk(node.id.as_bytes());
                if let Some(zone) = node.zone.name() {
                    reply.map(1);
                    reply.bulk(b"availability-zone");
                    reply.bulk(zone.as_bytes());
                } else {
                    reply.array(0);
                }
            }
        }
    }

    /// `CLUSTER SHARDS`.
    pub fn write_shards(&self, reply: &mut RespReply<'_>) {
        reply.array(self.all().count());
        for primary in self.all() {
            reply.map(2);
            reply.bulk(b"slots");
            reply.array(2 * primary.runs.len());
            for run in &primary.runs {
                write_run(reply, run);
            }
            let replicas = self.primaries.replicas_of(&primary.runs);
            reply.bulk(b"nodes");
            reply.array(1 + replicas.len());
            write_node(reply, primary, self.host_of(primary), "master", self.is_tls);
            for replica in replicas {
                write_node(reply, replica, self.host_of(replica), "replica", self.is_tls);
            }
        }
    }
}

/// The primaries of a standalone server. Each has its own epoch, from 1 on.
fn of_one_node(shared: &Shared, zone: &Zone, unit: Unit, is_tls: bool) -> Primaries {
    let (main_port, lane_ports) = redirect::own_ports(shared, is_tls);
    let primary = |epoch, id: &String, port: u16| {
        let (id, runs) = (id.clone(), Vec::new());
        Primary { id, host: None, port, zone: zone.clone(), epoch, runs }
    };
    let all = match unit {
        Unit::Lane => {
            let lanes = (1..).zip(shared.lane_ids.iter().zip(lane_ports));
            let mut lanes: Vec<Primary> =
                lanes.map(|(epoch, (id, port))| primary(epoch, id, *port)).collect();
            for (lane, run) in shared.owners.runs() {
                lanes[lane.index()].runs.push(run);
            }
            lanes
        }
        Unit::Node => {
            let mut node = primary(1, &shared.run_id, main_port);
            node.runs.push(0..SLOT_COUNT as u16);
            vec![node]
        }
    };
    Primaries {
        epoch: all.len() as u64,
        all,
        slots_with_primary: SLOT_COUNT,
        ..Primaries::default()
    }
}

/// Writes the first and the last slot of a run.
fn write_run(reply: &mut RespReply<'_>, run: &Range<u16>) {
    reply.integer(i64::from(run.start));
    reply.integer(i64::from(run.end) - 1);
}

fn write_node(reply: &mut RespReply<'_>, node: &Primary, host: &str, role: &str, is_tls: bool) {
    reply.map(7 + usize::from(is_tls) + usize::from(node.zone.name().is_some()));
    let text = |reply: &mut RespReply<'_>, name: &str, value: &str| {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    };
    text(reply, "id", &node.id);
    reply.bulk(b"port");
    reply.integer(i64::from(node.port));
    if is_tls {
        // Some TLS clients read this field, and others `port`.
        reply.bulk(b"tls-port");
        reply.integer(i64::from(node.port));
    }
    text(reply, "ip", host);
    text(reply, "endpoint", host);
    text(reply, "role", role);
    // Each shard counts its changes separately, so a node has no single offset.
    reply.bulk(b"replication-offset");
    reply.integer(0);
    text(reply, "health", "online");
    if let Some(zone) = node.zone.name() {
        text(reply, "availability-zone", zone);
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{HashSeed, Now, Owners};

    use super::*;

    fn shared() -> Shared {
        let ids = ["a", "b", "c"].map(|letter| letter.repeat(40)).to_vec();
        Shared::new(ids, "f".repeat(40), HashSeed(0), Now::default(), 6379, vec![7379, 7380, 7381])
    }

    fn view(advertise: Advertise, port_kind: PortKind) -> View {
        let local = "[::ffff:10.0.0.5]:1".parse().expect("an address");
        View::new(
            &shared(),
            advertise,
            Naming::Primaries,
            &Zone::default(),
            LaneId(1),
            &Session::new(1, port_kind, local, local, 0),
        )
    }

    #[test]
    fn every_lane_is_a_primary() {
        let (a, b, c) = ("a".repeat(40), "b".repeat(40), "c".repeat(40));
        assert_eq!(
            view(Advertise::Lanes, PortKind::Lane).nodes_text(99, |_| true),
            format!(
                "{a} 10.0.0.5:7379@0 master - 0 99 1 connected 0-5471\n\
                 {b} 10.0.0.5:7380@0 myself,master - 0 0 2 connected 5472-10927\n\
                 {c} 10.0.0.5:7381@0 master - 0 99 3 connected 10928-16383\n"
            )
        );
    }

    #[test]
    fn a_primary_may_have_several_runs() {
        let mut shared = shared();
        shared.owners = Arc::new(Owners::from_fn(|shard| LaneId(shard.number() / 2 % 2 * 2)));
        let local = "[::1]:1".parse().expect("an address");
        let view = View::new(
            &shared,
            Advertise::Lanes,
            Naming::Primaries,
            &Zone::default(),
            LaneId(0),
            &Session::new(1, PortKind::Main, local, local, 0),
        );
        let text = view.nodes_text(99, |_| true);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].contains(" connected 0-31 64-95 128-159 "), "{text}");
        assert!(lines[1].ends_with(" connected"), "{text}");
        assert!(lines[2].ends_with(" 16288-16319 16352-16383"), "{text}");
        let runs = view.primaries.runs();
        assert_eq!((runs.len(), runs[1].0, runs[1].1), (512, &(32..64), &view.primaries.all[2]));
    }

    #[test]
    fn the_main_port_is_lane_0_or_the_whole_node() {
        let lanes = view(Advertise::Lanes, PortKind::Main);
        assert_eq!((&lanes.me, lanes.primaries.all.len()), (&lanes.primaries.all[0], 3));
        assert!(lanes.info_text(true).contains("cluster_known_nodes:3\r\n"));
        for port_kind in [PortKind::Main, PortKind::Lane] {
            let whole = view(Advertise::Node, port_kind);
            let f = "f".repeat(40);
            assert_eq!(
                whole.nodes_text(99, |_| true),
                format!("{f} 10.0.0.5:6379@0 myself,master - 0 0 1 connected 0-16383\n")
            );
        }
    }
}
