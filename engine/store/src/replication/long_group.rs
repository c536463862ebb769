//! This module applies a group in slices, because the changes of one command can take seconds. The caller keeps readers
//! and later groups away from the keys until the last slice.

use std::collections::VecDeque;
use std::ops::Range;

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Millis, Shard};
use ringlane_entries::effects::groups::open_group;
use ringlane_values::types::{HashChange, ListChange, SetChange, SortedChange};

use crate::{Effect, GROUP_HEAD_BYTES, Misfit, Role, Store, TypeName};

/// The number of effects that `is_mostly_long_strings` examines.
const EXAMINED_EFFECTS_MAX: usize = 64;

/// Whether a few strings at its start make up nearly all of a group.
pub fn is_mostly_long_strings(group: &[u8]) -> bool {
    let Ok(mut reader) = open_group(group, Millis(0)) else { return false };
    let effects = (0..EXAMINED_EFFECTS_MAX).map_while(|_| Effect::read(&mut reader).ok());
    let bytes = effects.map(|it| if let Effect::Text { text, .. } = it { text.len() } else { 0 });
    bytes.sum::<usize>() > group.len() / 64 * 63
}

/// The part of a group that has not been applied yet.
pub struct GroupCursor {
    /// None in a replica of the whole store.
    shard: Option<Shard>,
    positions: VecDeque<Range<usize>>,
    /// The bytes of the next effect's changes that have been applied.
    changes_done: usize,
}

impl GroupCursor {
    /// Begins what `Store::follow` does at once.
    pub fn of_shard(shard: Shard, group: &[u8]) -> Self {
        let all = 0..group.len().saturating_sub(GROUP_HEAD_BYTES);
        Self { shard: Some(shard), positions: std::iter::once(all).collect(), changes_done: 0 }
    }

    /// Begins what `Store::follow_whole` does at once.
    pub fn of_whole(positions: Vec<Range<usize>>) -> Self {
        Self { shard: None, positions: positions.into(), changes_done: 0 }
    }

    pub fn is_done(&self) -> bool {
        self.positions.is_empty()
    }

    /// Applies about `bytes` more of the group.
    ///
    /// # Errors
    /// See `Store::follow`.
    pub fn advance(
        &mut self,
        store: &mut Store,
        group: &[u8],
        made_at: Millis,
        bytes: usize,
    ) -> Result<(), Misfit> {
        if self.shard.is_some_and(|shard| store.role(shard) != Role::Replica) {
            self.positions.clear();
            return Err(Misfit::Differs);
        }
        store.replaying(|store| {
            let (mut all_fit, mut left) = (Ok(()), bytes);
            while left > 0 && !self.is_done() {
                let (effect, length) =
                    self.next(group, made_at, left).inspect_err(|_| self.positions.clear())?;
                all_fit = all_fit.and(match self.shard {
                    Some(shard) => store.replay_in(shard, &effect, None),
                    None => store.replay(&effect, None, store.slot_range()),
                });
                // A usage belongs to the effect behind it.
                if !matches!(effect, Effect::Usage { .. }) {
                    left = left.saturating_sub(length);
                }
            }
            all_fit
        })
    }

    /// Returns the next effect with its length. One with more than `bytes` of changes is returned in several pieces.
    fn next<'a>(
        &mut self,
        group: &'a [u8],
        made_at: Millis,
        bytes: usize,
    ) -> Result<(Effect<'a>, usize), Malformed> {
        let (mut reader, position) = (open_group(group, made_at)?, &mut self.positions[0]);
        reader.take(position.start)?;
        let before = reader.left();
        let mut effect = Effect::read(&mut reader)?;
        let (length, done) = (before - reader.left(), std::mem::take(&mut self.changes_done));
        if let Effect::Collection { key, type_name, changes, .. } = effect
            && done > 0
        {
            effect = Effect::Edit { key, type_name, changes };
        }
        if let Effect::Collection { type_name, changes, .. }
        | Effect::Edit { type_name, changes, .. } = &mut effect
        {
            changes.take(done)?;
            let piece = piece_length(*type_name, *changes, bytes)?;
            if piece < changes.left() {
                *changes = Reader::new(changes.take(piece)?);
                changes.set_clocks(
                    Millis::read(&mut Reader::new(&group[1..GROUP_HEAD_BYTES]))?,
                    made_at,
                );
                self.changes_done = done + piece;
                return Ok((effect, piece));
            }
        }
        position.start += length;
        if position.start >= position.end {
            self.positions.pop_front();
        }
        Ok((effect, length - done))
    }
}

/// Returns the length of the first changes that take at least `bytes`. A piece never ends between a removal and an addition,
/// because a collection that is empty there would be deleted with its expiry.
fn piece_length(
    type_name: TypeName,
    mut changes: Reader<'_>,
    bytes: usize,
) -> Result<usize, Malformed> {
    let (all, mut has_removed) = (changes.left(), false);
    while all > bytes && !changes.is_empty() {
        let (length, from) = (all - changes.left(), &mut changes);
        let removes = match type_name {
            TypeName::Hash => matches!(Wire::read(from)?, HashChange::Remove { .. }),
            TypeName::Set => matches!(Wire::read(from)?, SetChange::Remove { .. }),
            TypeName::SortedSet => matches!(Wire::read(from)?, SortedChange::Remove { .. }),
            TypeName::List => {
                matches!(Wire::read(from)?, ListChange::Pop { .. } | ListChange::Remove { .. })
            }
            TypeName::String | TypeName::Stream => break,
        };
        if length >= bytes && (removes || !has_removed) {
            return Ok(length);
        }
        has_removed = removes;
    }
    Ok(all)
}
