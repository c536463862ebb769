//! This module gives a script its view of the lane: which slots are free, and access to the permit. It locks no slots;
//! the code that runs a paused script does that.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use ringlane_base::{LaneId, Owners, Slot};
use ringlane_locks::{HeldSlots, Holding};
use ringlane_script::SlotAccess;

use crate::shared::state::Shared;

/// A script's view of the lane that runs it.
pub struct LaneSlotAccess {
    lane: LaneId,
    held: Rc<HeldSlots>,
    owners: RefCell<Arc<Owners>>,
    shared: Arc<Shared>,
    is_alone: Cell<bool>,
    /// The command that got the permit from a script that has just ended, and has not been notified yet.
    next: Cell<Option<Holding>>,
}

impl LaneSlotAccess {
    pub fn new(lane: LaneId, held: Rc<HeldSlots>, shared: Arc<Shared>) -> Self {
        let owners = RefCell::new(Arc::clone(&shared.owners));
        Self { lane, held, owners, shared, is_alone: Cell::new(false), next: Cell::new(None) }
    }

    /// Sets whether this lane has all keys.
    pub fn set_alone(&self, is_alone: bool) {
        self.is_alone.set(is_alone);
    }

    /// Replaces the slot owners.
    pub fn set_owners(&self, owners: Arc<Owners>) {
        *self.owners.borrow_mut() = owners;
    }

    /// Whether a command is still to be told that it has the permit.
    #[inline]
    pub fn has_next(&self) -> bool {
        self.next.get().is_some()
    }

    /// Takes the command that must be notified that it has the permit.
    #[inline]
    pub fn take_next(&self) -> Option<Holding> {
        self.next.take()
    }
}

impl SlotAccess for LaneSlotAccess {
    fn is_alone(&self) -> bool {
        self.is_alone.get()
    }

    fn is_free(&self, slot: Slot) -> bool {
        self.held.note_late_take();
        self.owners.borrow().lane_of(slot) == self.lane && self.held.is_free(slot)
    }

    fn is_all_free(&self) -> bool {
        self.held.first().is_none()
    }

    fn take_permit(&self) -> bool {
        self.shared.permit.try_take()
    }

    fn give_back_permit(&self) {
        // The next holder cannot pass the permit on before it has been notified, so `self.next` is never overwritten.
        if let Some(next) = self.shared.permit.give_back() {
            self.next.set(Some(next));
        }
    }
}
