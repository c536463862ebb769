//! This file holds the replies to write-throughs until their origins have answered. Each has a reserved place in its
//! connection, which bounds their number.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlane_base::{LaneId, Millis};
use ringlane_store::Stamp;

use crate::message::parcel::Parcel;

/// A reply, and the lane that waits for it.
type Held = (LaneId, Box<Parcel>);

/// The key and the stamp of a write.
type Write = (Arc<[u8]>, Stamp);

#[derive(Default)]
pub struct WriteWaits {
    by_key: BTreeMap<Write, (Millis, Held)>,
    by_deadline: BTreeMap<(Millis, Stamp), Arc<[u8]>>,
}

impl WriteWaits {
    pub fn add(&mut self, key: &[u8], stamp: Stamp, deadline: Millis, reply: Held) {
        let key: Arc<[u8]> = key.into();
        self.by_deadline.insert((deadline, stamp), Arc::clone(&key));
        self.by_key.insert((key, stamp), (deadline, reply));
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Takes a reply to the write with this stamp, or to one that it has replaced.
    pub fn take_up_to(&mut self, key: &[u8], stamp: Stamp) -> Option<Held> {
        let key: Arc<[u8]> = key.into();
        let first =
            self.by_key.range((Arc::clone(&key), Stamp(0))..=(key, stamp)).next()?.0.clone();
        let (deadline, reply) = self.by_key.remove(&first)?;
        self.by_deadline.remove(&(deadline, first.1));
        Some(reply)
    }

    pub fn take_overdue(&mut self, now: Millis) -> Option<Held> {
        let ((_, stamp), key) =
            self.by_deadline.first_entry().filter(|it| it.key().0 <= now)?.remove_entry();
        Some(self.by_key.remove(&(key, stamp))?.1)
    }
}
