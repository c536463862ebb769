//! Handles `ringlane cluster layout` on the Raft leader, and keeps this node's setting `layout` in step with the
//! cluster's. `cluster/core` takes the steps of a change.

use ringlane_base::Millis;
use ringlane_cluster_core::Layout;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::lease::LogIndex;
use tokio::sync::oneshot;

use super::Node;
use super::answers::{CHANGE_MAX, UNKNOWN, send_reply};
use crate::admin_api::Health;
use crate::clock;
use crate::transport::Answer;

const NOT_SETTLED: &str = "the cluster is not healthy and settled. Try again once `ringlane cluster status --wait` reports OK";

const NOT_IN_TIME: &str = "a primary failed, ran a long command, or could not bring its replicas up to date in \
                           time. Check `ringlane cluster status` and try again";

/// An operator who waits for the end of a change.
pub struct LayoutRequest {
    layout: Layout,
    /// The version of the table's layout before the change.
    version: u64,
    /// An entry of the Raft log by which the change had been committed or aborted.
    ended_by: Option<LogIndex>,
    until: Millis,
    answer: oneshot::Sender<Answer>,
}

impl Node {
    /// Begins a change of the layout, or replies why it cannot be made.
    pub fn change_layout(&mut self, name: &str, answer: oneshot::Sender<Answer>) {
        let Some(layout) = Layout::named(name) else {
            return send_reply(
                answer,
                &Err(format!("there is no layout {name}: use single or spread")),
            );
        };
        let state = self.control.table().layout();
        if state.current() == layout && !self.control.changes_layout() {
            return send_reply(answer, &Ok(self.status()));
        }
        if let Some(reason) = self.obstacle_to(layout) {
            return send_reply(
                answer,
                &Err(format!("the layout cannot change to {name}: {reason}")),
            );
        }
        let (version, now) = (state.version(), clock::now());
        let until = now.plus(CHANGE_MAX.as_millis() as u64);
        self.control.change_layout(layout, now);
        self.layout_request =
            Some(LayoutRequest { layout, version, ended_by: None, until, answer });
    }

    fn obstacle_to(&self, layout: Layout) -> Option<String> {
        let status = self.status();
        if self.control.changes_layout() || self.layout_request.is_some() {
            Some("another change of the layout is in progress".to_owned())
        } else if status.judge() != Health::Ok || !status.is_whole() {
            Some(NOT_SETTLED.to_owned())
        } else {
            self.obstacle_in_data(layout)
        }
    }

    fn obstacle_in_data(&self, layout: Layout) -> Option<String> {
        let table = self.control.table();
        match layout {
            Layout::Single => (!table.has_same_nodes_for_all_shards()).then(|| {
                format!(
                    "the same nodes must hold every shard. Drain all but {} nodes with `ringlane cluster \
                     drain`, and restart them after the change to make them spares", table.copies().count()
                )
            }),
            Layout::Spread => {
                let primary = table.primary(STREAM_ROW)?;
                let keys = self.control.usages()?.memory(primary.node)?.other_database_keys;
                (keys > 0).then(|| {
                    format!(
                        "spread has only database 0, and other databases have keys ({keys} in all). Move or \
                         delete them; INFO keyspace lists the databases"
                    )
                })
            }
        }
    }

    /// Replies to the operator once the change has been committed or aborted, and all nodes have applied that. A lane closes
    /// its busy connections when it adopts a layout, which must not hit those that are opened after the reply.
    pub fn answer_layout_request(&mut self) {
        let Some(request) = &mut self.layout_request else { return };
        let state = self.control.table().layout();
        if state.version() != request.version && state.next().is_none() {
            request.ended_by.get_or_insert(self.control.read());
        }
        let is_applied = |entry| self.control.grants().is_none_or(|it| it.have_all_applied(entry));
        let is_due = request.ended_by.is_some_and(is_applied) || clock::now() >= request.until;
        let Some(request) = self.layout_request.take_if(|_| is_due) else { return };
        let reply = if state.current() == request.layout {
            Ok(self.status())
        } else if request.ended_by.is_some() {
            let reason =
                self.obstacle_in_data(request.layout).filter(|_| request.layout == Layout::Spread);
            let (current, reason) =
                (state.current().name(), reason.as_deref().unwrap_or(NOT_IN_TIME));
            Err(format!("the change was aborted, and the layout is still {current}: {reason}"))
        } else {
            Err(UNKNOWN.to_owned())
        };
        send_reply(request.answer, &reply);
    }

    /// Shows the cluster's layout in this node's settings. The table must be up to date.
    pub fn adopt_layout(&mut self) {
        let table = self.control.table();
        let layout = table.layout().current();
        if !table.has_begun() || self.adopted_layout == Some(layout) {
            return;
        }
        self.options.live.adopt_layout(layout);
        if self.adopted_layout.replace(layout).is_none()
            && let Some(own) = self.options.layout.filter(|own| *own != layout)
        {
            let (own, layout) = (own.name(), layout.name());
            tracing::warn!(
                "this node was started with layout {own}, but the cluster's layout {layout} applies: change it \
                 with `ringlane cluster layout {own}`, or update this node's configuration"
            );
        }
    }
}
