//! Takes the cluster through a change of its layout, on the Raft leader. `layout.rs` defines the steps. Clients wait
//! during a change, so one that is slow, or that another leader began, is aborted.

use ringlane_base::Millis;

use crate::layout::{Layout, LayoutChange, LayoutStep};
use crate::row::Seal;
use crate::topology::Topology;

/// How long the nodes have to finish their commands before the primaries stop writing.
pub const ANNOUNCE_MS: u64 = 100;

/// After this time a change is aborted. It is well below the time for which nodes hold commands back.
pub const CHANGE_MS_MAX: u64 = 2000;

/// A step that has not taken effect after this time is proposed again.
const REPEAT_MS: u64 = 250;

#[derive(Clone, Debug, Default)]
pub struct LayoutDriver {
    request: Option<Request>,
    proposed: Option<(LayoutChange, Millis)>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    layout: Layout,
    /// The version of the table's layout before the first step.
    version: u64,
    made_at: Millis,
    announced_at: Option<Millis>,
}

impl LayoutDriver {
    /// Begins a change, unless one is in progress or the table has this layout.
    pub fn request(&mut self, layout: Layout, table: &Topology, now: Millis) {
        if !self.is_busy(table) && table.layout().current() != layout {
            let version = table.layout().version();
            self.request = Some(Request { layout, version, made_at: now, announced_at: None });
        }
    }

    pub fn is_busy(&self, table: &Topology) -> bool {
        self.request.is_some() || table.layout().next().is_some()
    }

    /// Returns the step to propose now.
    pub fn step(&mut self, table: &Topology, now: Millis) -> Option<LayoutChange> {
        let change =
            LayoutChange { version: table.layout().version(), step: self.next(table, now)? };
        if self.proposed.is_some_and(|(it, at)| it == change && now.since(at) < REPEAT_MS) {
            return None;
        }
        self.proposed = Some((change, now));
        Some(change)
    }

    fn next(&mut self, table: &Topology, now: Millis) -> Option<LayoutStep> {
        let state = table.layout();
        self.request.take_if(|it| {
            let has_ended = state.version() != it.version && state.next() != Some(it.layout);
            has_ended || now.since(it.made_at) >= table.failure_timeout().stretch(CHANGE_MS_MAX)
        });
        let Some(request) = &mut self.request else {
            return state.next().map(|_| LayoutStep::Abort);
        };
        let all_are = |seal| table.rows().all(|(_, row)| row.seal == seal);
        if state.next().is_none() {
            Some(LayoutStep::Announce(request.layout))
        } else if all_are(Seal::Open) {
            let announced_at = *request.announced_at.get_or_insert(now);
            (now.since(announced_at) >= ANNOUNCE_MS).then_some(LayoutStep::Park)
        } else {
            all_are(Seal::Done).then_some(LayoutStep::Commit)
        }
    }
}
