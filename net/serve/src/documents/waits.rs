//! This file lists the lanes that wait until this node enforces a version of a document.

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::documents::Document;

/// Each wait stands for a committed change and ends within seconds, so only a faulty peer reaches this limit.
const WAITS_MAX: usize = 16_384;

#[derive(Clone, Copy)]
pub struct Wait {
    pub from: LaneId,
    pub gather: u32,
    pub document: Document,
    pub version: u64,
    pub deadline: Millis,
}

#[derive(Default)]
pub struct DocumentWaits(Vec<Wait>);

impl DocumentWaits {
    /// Returns false if there is no room.
    pub fn add(&mut self, wait: Wait) -> bool {
        let has_room = self.0.len() < WAITS_MAX;
        self.0.extend(has_room.then_some(wait));
        has_room
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn take_ended(&mut self, enforced: impl Fn(Document) -> u64, now: Millis) -> Vec<Wait> {
        self.0
            .extract_if(.., |wait| wait.version <= enforced(wait.document) || wait.deadline <= now)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_are_limited_in_number_and_time() {
        let mut waits = DocumentWaits::default();
        let wait = |version| Wait {
            from: LaneId(0),
            gather: 0,
            document: Document::Users,
            version,
            deadline: Millis(9),
        };
        assert!((1..=WAITS_MAX as u64).all(|version| waits.add(wait(version))));
        assert!(!waits.add(wait(1)));
        assert_eq!(waits.take_ended(|_| 2, Millis(8)).len(), 2);
        assert_eq!(waits.take_ended(|_| 2, Millis(9)).len(), WAITS_MAX - 2);
    }
}
