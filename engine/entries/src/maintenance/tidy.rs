//! This module gives back the memory that a store has no use for, in a round each second. A store that has not grown
//! since its last round returns all of it. One that grows while its node is full returns only the free cells of size
//! classes with few pages, which otherwise cost each lane megabytes.
//!
//! ```text
//! round: unused slots ─▶ tables off sparse pages ─▶ entries into holes, class by class ─▶ free pages
//! ```

use ringlane_base::{Millis, Slot};

use crate::memory::arena::system_page_bytes;
use crate::memory::classes::Class;
use crate::memory::slab::packing::Move;
use crate::memory::slab::{LeavingPage, RELEASE_UNITS, Slab};
use crate::table::entry::Entry;
use crate::table::found::{Found, handle_at};
use crate::table::hashing::Hashing;
use crate::table::slot_table::{Position, SlotTable};

pub const ROUND_INTERVAL_MS: u64 = 1000;

/// A growing store moves its entries together if the free cells that do not add up to whole pages exceed
/// `1 / SCATTERED_PART` of its slab.
const SCATTERED_PART: usize = 64;
/// In a growing store, only size classes with at least this many free bytes are packed.
const GROWING_FREE_BYTES_MIN: usize = 16 << 10;

/// The number of entries moved per batch.
const MOVES_BATCH: usize = 128;

/// The number of copied bytes that count as one work unit.
const COPIED_BYTES_UNIT: usize = 512;

/// The parts of a store that a round works on.
pub struct Parts<'a> {
    pub slots: &'a mut [SlotTable],
    pub first_slot: u16,
    pub slab: &'a Slab,
    pub hashing: &'a Hashing,
}

enum Stage {
    /// Moves the tables out of these pages, scanning from this slot index and position.
    Tables(Vec<LeavingPage>, usize, Position),
    /// Packs the size classes, starting at this index.
    Entries(usize),
    Pages,
}

#[derive(Default)]
pub struct Tidy {
    due_at: Option<Millis>,
    stage: Option<Stage>,
    /// The store has not grown between the previous round and this one, so this round returns all free memory.
    is_thorough: bool,
    released_bytes: usize,
}

impl Tidy {
    /// Whether a round has begun and not ended.
    pub fn is_running(&self) -> bool {
        self.stage.is_some()
    }

    /// The bytes of the slot array that were not resident at the last round.
    #[inline]
    pub fn released_bytes(&self) -> usize {
        self.released_bytes
    }

    /// Begins a round if it is time. `is_crowded` means that the store's node is full.
    pub fn begin_if_due(&mut self, parts: &mut Parts<'_>, now: Millis, is_crowded: bool) {
        let due_at = *self.due_at.get_or_insert(now.plus(ROUND_INTERVAL_MS));
        if now < due_at || self.is_running() {
            return;
        }
        self.due_at = Some(now.plus(ROUND_INTERVAL_MS));
        self.release_slots(parts.slots, SlotTable::is_unused);
        let slab = parts.slab;
        self.is_thorough = !slab.take_has_grown();
        let scattered = slab.scattered_bytes().saturating_sub(slab.gatherable_bytes());
        if self.is_thorough {
            self.stage = Some(Stage::Tables(slab.choose_leaving_tables(), 0, Position::default()));
        } else if is_crowded && scattered > slab.resident_bytes() / SCATTERED_PART {
            self.stage = Some(Stage::Entries(0));
        }
    }

    /// Continues the round, and returns the work units used. Every entry of the slab must be in one of the slots.
    pub fn work(&mut self, parts: &mut Parts<'_>, budget: usize) -> usize {
        let mut used = 0;
        while used < budget
            && let Some(stage) = self.stage.take()
        {
            let (next, units) = match stage {
                Stage::Tables(pages, slot, position) => move_table(parts, pages, slot, position),
                Stage::Entries(index) => self.pack(parts, index),
                Stage::Pages => release_page(parts.slab),
            };
            self.stage = next;
            used += units;
        }
        used
    }

    /// Gives back the pages of the slot array whose slots are all `unused`, which must imply that they are empty.
    pub fn release_slots(&mut self, slots: &mut [SlotTable], unused: fn(&SlotTable) -> bool) {
        let per_page = system_page_bytes() / size_of::<SlotTable>();
        let skipped = slots.as_ptr().align_offset(system_page_bytes()).min(slots.len());
        let slots = &mut slots[skipped..];
        let pages = slots.len() / per_page;
        // Consecutive pages, starting at `first`, are released with one system call.
        let (mut first, mut released) = (0, 0);
        for page in 0..=pages {
            let on_page = slots.chunks_exact(per_page).nth(page).filter(|it| it.iter().all(unused));
            released += usize::from(on_page.is_some());
            if on_page.is_none_or(|slots| slots.iter().all(SlotTable::is_released)) {
                SlotTable::release(&mut slots[first * per_page..page * per_page]);
                first = page + 1;
            }
        }
        self.released_bytes = released * per_page * size_of::<SlotTable>();
    }

    fn pack(&self, parts: &mut Parts<'_>, index: usize) -> (Option<Stage>, usize) {
        let bytes_min = if self.is_thorough { system_page_bytes() } else { GROWING_FREE_BYTES_MIN };
        let has_holes = |class: &Class| parts.slab.free_bytes_of(*class) >= bytes_min;
        let Some(class) = Class::all().skip(index).find(has_holes) else {
            return (self.is_thorough.then_some(Stage::Pages), 0);
        };
        let mut moves = [Move::NONE; MOVES_BATCH];
        let moves = &mut moves[..if class.holds_entries() { MOVES_BATCH } else { 0 }];
        // SAFETY: the moves are applied next.
        let count = unsafe { parts.slab.pack(class, moves) };
        for moved in &moves[..count] {
            // SAFETY: the entry has just been copied there.
            let entry = unsafe { Entry::at(parts.slab, moved.to) };
            let slot = Slot::of(entry.key()).index() - usize::from(parts.first_slot);
            let hardened = || parts.hashing.hardened_of_entry(entry);
            let (segment_id, hash) =
                parts.slots[slot].segment_id(parts.hashing.of_entry(entry), hardened);
            let table = &parts.slots[slot].segment(segment_id).table;
            let bucket = table.find_bucket_index(hash, |handle| handle.is_at(moved.from));
            let found = Found::new(slot, segment_id, bucket.expect("every entry is in its table"));
            moved.apply(handle_at(parts.slots, found));
        }
        let units = RELEASE_UNITS + count * 2 + count * class.bytes() / COPIED_BYTES_UNIT;
        (Some(Stage::Entries(class.index() + usize::from(count == 0))), units)
    }
}

/// Moves the table at `position` if it is in one of the pages being emptied.
fn move_table(
    parts: &mut Parts<'_>,
    pages: Vec<LeavingPage>,
    slot: usize,
    position: Position,
) -> (Option<Stage>, usize) {
    let Some(table) = parts.slots.get_mut(slot).filter(|_| !pages.is_empty()) else {
        parts.slab.keep_tables(&pages);
        return (Some(Stage::Entries(0)), 0);
    };
    let (segment_id, mut units) = (table.at(position), 1);
    if let Some(segment_id) =
        segment_id.filter(|segment_id| table.segment(*segment_id).is_leaving())
    {
        units += table.segment_mut(segment_id).move_table() / COPIED_BYTES_UNIT * 4;
    }
    let stage = match segment_id.and_then(|segment_id| table.after(segment_id)) {
        Some(position) => Stage::Tables(pages, slot, position),
        None => Stage::Tables(pages, slot + 1, Position::default()),
    };
    (Some(stage), units)
}

fn release_page(slab: &Slab) -> (Option<Stage>, usize) {
    if slab.release(0, 1) > 0 {
        return (Some(Stage::Pages), RELEASE_UNITS);
    }
    // Reset the slab's `has_grown` flag, because this round's own moves must not count as growth.
    slab.take_has_grown();
    (None, slab.release_ahead() * RELEASE_UNITS)
}
