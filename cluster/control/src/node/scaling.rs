//! Reports this node's load to the Raft leader, which answers with the gauge `cluster_nodes_wanted`.

use std::sync::Arc;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::capacity::gauge::{Gauge, Goal, Situation};
use ringlane_cluster_core::capacity::load::{Load, LoadReport, Work};
use ringlane_cluster_core::{NodeId, Standing};
use tokio::time::timeout;

use super::Node;
use crate::clock;
use crate::transport::{Answer, Request};

/// How often a node reports its load, and how long it waits for the answer.
const REPORT_MS: u64 = 1000;

#[derive(Default)]
pub struct Scaling {
    reported_at: Millis,
    /// The node's counters at that time.
    counted: Option<Work>,
    /// Set while this node is the Raft leader.
    gauge: Option<Gauge>,
}

impl Node {
    pub fn report_load(&mut self) {
        let now = clock::now();
        // This is called in steps, and a step that is slightly early must not put the report off until the next.
        let waited_ms = now.since(self.scaling.reported_at) + super::lanes::REPORT_MS / 2;
        if waited_ms < REPORT_MS {
            return;
        }
        self.scaling.reported_at = now;
        let Some(options) = self.options.live.scaling() else { return };
        self.update_gauge(options.goal);
        let load = self.lanes.load();
        let work = self.scaling.counted.replace(load.work).and_then(|it| load.work.since(it));
        let (Some(work), Some(leader)) = (work, self.raft_leader()) else { return };
        let report = LoadReport {
            load: Load { work, ..load },
            lanes: self.options.lanes,
            cores: options.cores.min(self.options.lanes.into()),
            nodes_wanted: self.lanes.nodes_wanted(),
        };
        let (from, links, lanes) = (self.me(), self.links.clone(), Arc::clone(&self.lanes));
        let own_answer = (leader.node == from).then(|| self.note_load(from, report));
        tokio::spawn(async move {
            let request = Request::Load { from, report: Box::new(report) };
            let asked = timeout(Duration::from_millis(REPORT_MS), links.ask(leader.node, &request));
            let answer = if own_answer.is_some() { own_answer } else { asked.await.ok().flatten() };
            if let Some(Answer::NodesWanted(nodes)) = answer {
                lanes.set_nodes_wanted(nodes);
            }
        });
    }

    pub fn note_load(&mut self, from: NodeId, report: LoadReport) -> Answer {
        self.scaling.gauge.as_mut().map_or(Answer::Cannot, |gauge| {
            gauge.note(from, report);
            Answer::NodesWanted(gauge.wanted())
        })
    }

    fn update_gauge(&mut self, goal: Goal) {
        let Some(situation) = self.situation() else {
            self.scaling.gauge = None;
            return;
        };
        let gauge = self.scaling.gauge.get_or_insert_default();
        let before = gauge.wanted();
        gauge.tick(&situation, goal);
        if before != 0 && gauge.wanted() != before {
            tracing::info!("cluster_nodes_wanted has changed from {before} to {}", gauge.wanted());
        }
    }

    /// Returns None unless this node is the Raft leader.
    fn situation(&self) -> Option<Situation> {
        let (table, grants, status) = (self.control.table(), self.control.grants()?, self.status());
        let running = table
            .nodes()
            .filter(|(node, facts)| facts.standing == Standing::Serves && grants.has_lease(*node));
        let replicas: usize =
            status.nodes.iter().filter(|it| it.lives == Some(true)).map(|it| it.copies).sum();
        Some(Situation {
            layout: table.layout().current(),
            copies: table.copies().count(),
            zones: table.zones().len(),
            running: running.map(|(node, _)| node).collect(),
            copies_held: replicas as f64 / status.shards.total as f64,
            is_still: status.shards.moving == 0 && status.shards.down == 0,
        })
    }
}
