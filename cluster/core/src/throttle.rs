//! Limits how often changes of documents are passed on. They can be large, and only one of those for a version can succeed.

use ringlane_base::Millis;

use crate::documents::{Document, DocumentChange};
use crate::topology::Topology;

/// For each document, the version for which a change was last admitted, and when.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle([Option<(u64, Millis)>; Document::COUNT]);

impl Throttle {
    /// Admits a change of the table's version, unless another one was admitted within `again_ms`.
    pub fn admits(
        &mut self,
        change: &DocumentChange,
        table: &Topology,
        again_ms: u64,
        now: Millis,
    ) -> bool {
        let (document, version) = change.based_on();
        let admitted = &mut self.0[document as usize];
        let is_repeated = admitted
            .is_some_and(|(last, at)| last == version && now >= at && now.since(at) < again_ms);
        let is_due = table.speaks(3) && version == document.version(table) && !is_repeated;
        if is_due {
            *admitted = Some((version, now));
        }
        is_due
    }
}
