//! This module combines the parts of `invalidations` into one part of the store.

use ringlane_base::Shard;

use super::broadcast::Broadcast;
use super::filter::Filter;
use super::target::first_shard;

#[derive(Default)]
pub struct Invalidations {
    pub(super) filter: Filter,
    /// Only the primary of the first shard has one.
    pub(super) broadcast: Option<Box<Broadcast>>,
    /// Values that may be valid have been dropped, so the other regions should send theirs again.
    pub(super) wants_refill: bool,
}

impl Invalidations {
    /// Notes that the store's role for a shard, or for all, has changed, or that its data has been replaced.
    pub fn note_role(&mut self, shard: Option<Shard>) {
        if shard.is_none_or(|it| it == first_shard()) {
            self.broadcast = None;
        }
        if shard.is_none() {
            self.filter.suspend();
        }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.filter.bytes()
    }
}
