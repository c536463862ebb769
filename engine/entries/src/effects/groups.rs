//! This module assembles the groups of effects that a shard's primary sends to its replicas. A replica applies a group
//! as a whole, so it never holds half of a transaction.
//!
//! group: | format version 1 | steady clock 8 | effect | effect | .. |

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Millis, SHARD_COUNT, Shard, Slot};
use ringlane_values::memory::RETAINED_BYTES_MAX;

use crate::effects::withheld::Withheld;
use crate::{Detail, Effect, Entries, Listener, Name};

/// The format version of a group. Other versions are refused, so nodes of two releases must use one that both know.
pub const GROUP_FORMAT_VERSION: u8 = 2;

/// A group starts with its format version.
const GROUP_FORMAT_VERSION_BYTES: usize = 1;
/// The bytes of a group before its first effect.
pub const GROUP_HEAD_BYTES: usize = GROUP_FORMAT_VERSION_BYTES + 8;

/// The number of large buffers kept for reuse. A command changes only one shard, so few are needed at once.
const SPARE_MAX: usize = 4;
/// More buffers are kept if they are small, because each command of a turn may change another shard.
const SMALL_SPARE_MAX: usize = 256;
const SMALL_BYTES_MAX: usize = 4 << 10;

/// Returns an empty group, to which effects can be appended.
pub fn begin_group(now: Millis) -> Vec<u8> {
    let mut group = Vec::new();
    begin_group_in(&mut group, now);
    group
}

/// Writes the header of a group. `now` is its creation time on the monotonic clock.
pub fn begin_group_in(group: &mut Vec<u8>, now: Millis) {
    GROUP_FORMAT_VERSION.write(group);
    now.write(group);
}

/// The groups under construction.
#[derive(Default)]
pub struct Groups {
    /// The groups of the current command or transaction, one for each shard.
    whole: Vec<(Shard, Vec<u8>)>,
    /// For each shard, the index of its group in `whole`. It may be outdated, so `add` checks the group's shard.
    indexes: Vec<u16>,
    /// The groups of pinned slots, whose commands have not finished yet.
    open: Vec<(Slot, Vec<u8>)>,
    withheld: Withheld,
    /// Empty buffers for reuse.
    spare: Vec<Vec<u8>>,
}

impl Groups {
    /// Frees the buffers that are kept for the next groups.
    pub fn return_memory(&mut self) {
        self.spare = Vec::new();
        self.whole.shrink_to_fit();
    }

    fn begin(&mut self, now: Millis) -> Vec<u8> {
        let mut group = self.spare.pop().unwrap_or_default();
        begin_group_in(&mut group, now);
        group
    }

    /// Recycles the buffer of a group that has been handed out.
    fn end(&mut self, mut group: Vec<u8>) {
        let bytes_max =
            if self.spare.len() < SPARE_MAX { RETAINED_BYTES_MAX } else { SMALL_BYTES_MAX };
        if group.capacity() <= bytes_max && self.spare.len() < SMALL_SPARE_MAX {
            group.clear();
            self.spare.push(group);
        }
    }

    fn add(&mut self, shard: Shard, written: &[u8], now: Millis) {
        self.indexes.resize(SHARD_COUNT, 0);
        let mut at = usize::from(self.indexes[shard.index()]);
        if self.whole.get(at).is_none_or(|group| group.0 != shard) {
            at = self.whole.len();
            self.indexes[shard.index()] = at as u16;
            // Push the buffer before writing its header. The other order would stall the push on the write's cache
            // miss.
            self.whole.push((shard, self.spare.pop().unwrap_or_default()));
            begin_group_in(&mut self.whole[at].1, now);
        }
        self.whole[at].1.extend_from_slice(written);
    }

    /// Appends an effect to the slot's group in `open`, if the slot is pinned or has such a group. Returns whether it
    /// did.
    fn add_open(&mut self, slot: Slot, has_pinned_slot: bool, written: &[u8], now: Millis) -> bool {
        let at = self.open.iter().position(|group| group.0 == slot);
        if at.is_none() && !has_pinned_slot {
            return false;
        }
        let at = at.unwrap_or_else(|| {
            let group = self.begin(now);
            self.open.push((slot, group));
            self.open.len() - 1
        });
        self.open[at].1.extend_from_slice(written);
        true
    }

    /// Drops the unfinished groups of pinned slots, because a flush has superseded their effects.
    fn drop_open(&mut self, now: Millis) {
        for (slot, _) in std::mem::take(&mut self.open) {
            let mut steps = Vec::new();
            self.withheld.release(slot, &mut steps);
            if !steps.is_empty() {
                self.add(Shard::of(slot), &steps, now);
            }
        }
    }

    /// Completes the unfinished groups of the slots that `of` selects, and passes them to `take`.
    fn emit_open(
        &mut self,
        of: impl Fn(Slot) -> bool,
        now: Millis,
        take: &mut dyn FnMut(Shard, &mut Vec<u8>),
    ) {
        while let Some(at) = self.open.iter().position(|group| of(group.0)) {
            let (slot, mut group) = self.open.remove(at);
            group[GROUP_FORMAT_VERSION_BYTES..GROUP_HEAD_BYTES]
                .copy_from_slice(&now.0.to_le_bytes());
            self.withheld.release(slot, &mut group);
            take(Shard::of(slot), &mut group);
            self.end(group);
        }
    }

    fn emit_whole(&mut self, take: &mut dyn FnMut(Shard, &mut Vec<u8>)) {
        let mut whole = std::mem::take(&mut self.whole);
        for (shard, mut group) in whole.drain(..) {
            take(shard, &mut group);
            self.end(group);
        }
        self.whole = whole;
    }
}

/// Returns a reader of a group's effects that converts their times to this node's monotonic clock. `made_at` is the
/// group's creation time on that clock.
pub fn open_group(group: &[u8], made_at: Millis) -> Result<Reader<'_>, Malformed> {
    let mut reader = Reader::new(group);
    let version = u8::read(&mut reader)?;
    if version != GROUP_FORMAT_VERSION {
        return Err(Malformed::OtherFormatVersion(version));
    }
    let there = Millis::read(&mut reader)?;
    reader.set_clocks(there, made_at);
    Ok(reader)
}

impl Entries {
    /// Records that the command that pinned this slot has finished changing it, which completes the slot's group.
    pub fn end_work(&mut self, slot: Slot) {
        if self.log.detail() == Detail::Changes && self.has_groups() {
            self.log.record(&Effect::EndOf { slot: u32::from(slot.number()) });
        }
    }

    /// Whether there are unread effects or unfinished groups for `take_groups`.
    #[inline]
    pub fn has_groups(&self) -> bool {
        self.has_unread_effects(Listener::Replicas) || !self.groups.open.is_empty()
    }

    /// Hands out the effects that the replicas have not read, in order, as one group for each shard that a command,
    /// transaction or script changed. Effects after the last `end_group` form groups too. Effects on a pinned slot are
    /// held back until the command that pinned it has finished, and then form one group.
    ///
    /// `take` may keep a group's buffer instead of copying it.
    pub fn take_groups(&mut self, take: &mut dyn FnMut(Shard, &mut Vec<u8>)) {
        let now = self.now.steady;
        let mut groups = std::mem::take(&mut self.groups);
        let mut effects = self.unread_effects(Listener::Replicas);
        while let Some((effect, written)) = effects.next_written() {
            let add = |groups: &mut Groups, key: Name<'_>| {
                let slot = Slot::of(key.bytes);
                let has_pinned_slot = self.is_pinned(self.slot_index(slot));
                if !groups.add_open(slot, has_pinned_slot, written, now) {
                    groups.add(Shard::of(slot), written, now);
                }
            };
            match effect {
                Effect::End {} => groups.emit_whole(take),
                Effect::EndOf { slot } => {
                    if !groups.withheld.is_empty() {
                        // Finishing this slot may release withheld updates of version vectors. They also vouch for
                        // earlier writes to other slots, so send those writes first.
                        groups.emit_whole(take);
                    }
                    groups.emit_open(|open| u32::from(open.number()) == slot, now, take);
                }
                Effect::Flush { .. } => {
                    groups.drop_open(now);
                    self.own_shards().for_each(|shard| groups.add(shard, written, now));
                }
                Effect::Touch { .. }
                | Effect::Text { .. }
                | Effect::Integer { .. }
                | Effect::Collection { .. }
                | Effect::Edit { .. }
                | Effect::Patch { .. }
                | Effect::Expire { .. }
                | Effect::Remove { .. }
                | Effect::Rename { .. }
                | Effect::Copy { .. } => {
                    // If the effect has two keys, they are in the same slot.
                    add(&mut groups, effect.keys().next().expect("it is about a key"));
                }
                Effect::Updated { key, .. }
                | Effect::Metadata { key, .. }
                | Effect::Slide { key, .. }
                | Effect::Spill { key }
                | Effect::Record { key, .. } => add(&mut groups, key),
                Effect::Clock { shard, .. } | Effect::Summary { shard, .. } => {
                    groups.add(shard, written, now);
                }
                Effect::Progress { shard, step } => {
                    if !groups.withheld.hold(shard, step, groups.open.iter().map(|it| it.0)) {
                        groups.add(shard, written, now);
                    }
                }
                Effect::Invalidate { shard, .. } | Effect::Cutoff { shard, .. } => {
                    // Changes held back for a slot that is no longer pinned must precede the invalidation.
                    let is_released =
                        |slot| Shard::of(slot) == shard && !self.is_pinned(self.slot_index(slot));
                    if groups.open.iter().any(|open| is_released(open.0)) {
                        groups.emit_whole(take);
                        groups.emit_open(is_released, now, take);
                    }
                    groups.add(shard, written, now);
                }
                Effect::Absent { .. }
                | Effect::Queue { .. }
                | Effect::Published { .. }
                | Effect::Usage { .. } => {
                    unreachable!("only scratch stores and full syncs produce these")
                }
                // A store that is replicated shard by shard has only database 0, so a swap changes nothing.
                Effect::Swap { .. } => {}
            }
        }
        groups.emit_whole(take);
        groups.emit_open(|slot| !self.is_pinned(self.slot_index(slot)), now, take);
        self.groups = groups;
        self.mark_effects_read(Listener::Replicas);
    }
}
