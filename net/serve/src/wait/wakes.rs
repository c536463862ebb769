//! This file holds the keys that may satisfy blocked commands. `wake_order` serves those commands.

use std::collections::{HashMap, VecDeque};

use ringlane_base::Slot;
use ringlane_message::moment::Moment;
use ringlane_message::waits::Number;
use ringlane_store::OwnedKey;

use crate::wait::key_queues::Position;
use crate::wait::map::Map;

/// The pass of an awake key over its queue.
#[derive(Default)]
pub(super) struct Wake {
    pub(super) next: Position,
    /// Commands with greater numbers wait for the next pass, so that each pass ends.
    pub(super) newest: Number,
    /// When the key was written. It is None until the writer has released the slot.
    pub(super) written: Option<Moment>,
    /// The latest change during this pass, which makes another pass follow.
    pub(super) rewritten: Option<Moment>,
    /// The key is listed in `Wakes::deferred`.
    pub(super) is_deferred: bool,
    pub(super) has_reservation: bool,
}

/// The awake keys of a lane, and the steps that they still have to take.
#[derive(Default)]
pub struct Wakes {
    pub(super) keys: Map<OwnedKey, Wake>,
    /// The keys that look again before the next waiter of a slot resumes.
    pub(super) due: VecDeque<OwnedKey>,
    /// The keys that wait for their slots to be free.
    pub(super) deferred: HashMap<Slot, Vec<OwnedKey>>,
    /// The slots that are set aside for a key that has used up its slice.
    pub(super) paused: VecDeque<Slot>,
    /// The reservations to end. That waits until their waiters can resume, or a new request would overtake them.
    pub(super) unreserved: Vec<Slot>,
    /// The called commands of this lane that need no sequence number.
    pub(super) calls: VecDeque<Number>,
}

impl Wakes {
    #[inline]
    pub fn is_due(&self) -> bool {
        self.due.len() | self.paused.len() | self.unreserved.len() | self.calls.len() != 0
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn has(&self, key: &OwnedKey) -> bool {
        !self.is_empty() && self.keys.get(key).is_some()
    }

    pub(super) fn written(&self, key: &OwnedKey) -> Option<Moment> {
        self.keys.get(key)?.written
    }

    /// Has these keys look again if they are awake, because one of their commands has tried or left.
    pub(super) fn review(&mut self, keys: &[OwnedKey]) {
        for key in keys {
            if self.has(key) {
                self.due.push_back(key.clone());
            }
        }
    }
}
