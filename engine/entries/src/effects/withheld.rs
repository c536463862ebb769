//! Effects on a locked slot reach replicas and the journal only when the slot is released, and other effects overtake
//! them meanwhile. Updates of a shard's version vectors, which list the writes that it has, must not overtake them: a
//! promoted replica would claim writes that it lacks. This module holds back those updates (`Step`) until the slot's
//! effects have been sent.

use std::collections::BTreeMap;

use ringlane_base::wire::Wire;
use ringlane_base::{SLOTS_PER_SHARD, Shard, Slot};

use crate::Effect;
use crate::effects::regions::Step;

/// A bit for each slot of a shard.
type SlotBits = u16;
const _: () = assert!(SLOTS_PER_SHARD == SlotBits::BITS as usize);

/// The withheld updates of each shard in order, each with the slots whose effects must be sent before it.
#[derive(Default)]
pub struct Withheld(BTreeMap<Shard, Vec<(SlotBits, Step)>>);

impl Withheld {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Holds back a step if its shard contains one of the `held` slots, whose effects have not been sent. Returns
    /// whether the step was held back.
    #[inline]
    pub fn hold(&mut self, shard: Shard, step: Step, held: impl Iterator<Item = Slot>) -> bool {
        let slots =
            held.filter(|slot| Shard::of(*slot) == shard).fold(0, |bits, slot| bits | bit(slot));
        if slots != 0 {
            let steps = self.0.entry(shard).or_default();
            // Drop the steps that this one supersedes, so that the list stays short however long a slot is locked.
            steps.retain(|(awaited, earlier)| *awaited != slots || !supersedes(step, *earlier));
            steps.push((slots, step));
        }
        slots != 0
    }

    /// Records that the effects on a slot have been sent, and appends the steps that no longer wait for any slot to
    /// `out`.
    pub fn release(&mut self, slot: Slot, out: &mut Vec<u8>) {
        let shard = Shard::of(slot);
        let Some(steps) = self.0.get_mut(&shard) else { return };
        steps.retain_mut(|(awaited, step)| {
            *awaited &= !bit(slot);
            if *awaited == 0 {
                Effect::Progress { shard, step: *step }.write(out);
            }
            *awaited != 0
        });
        if steps.is_empty() {
            self.0.remove(&shard);
        }
    }
}

fn bit(slot: Slot) -> SlotBits {
    1 << (slot.index() % SLOTS_PER_SHARD)
}

fn supersedes(step: Step, earlier: Step) -> bool {
    matches!(
        (step, earlier),
        (Step::Seen(new), Step::Seen(old)) | (Step::Forgotten(new), Step::Forgotten(old))
            if new.incarnation == old.incarnation
    )
}
