//! This module defines effects, the ordered records of every change to a store. An effect is absolute and
//! deterministic. Replication, client-side caching, WATCH and blocking commands all depend on them. An effect is
//! encoded once, when it happens, in the format in which it is sent (`wire`). An expiry says whether it uses the wall
//! clock or the monotonic clock, so that a replica stays correct when the wall clock is changed.

pub mod groups;
pub mod log;
pub mod regions;
pub mod withheld;

use std::collections::HashSet;
use std::fmt;

use ringlane_base::wire::{Malformed, Reader, Wire, choices};
use ringlane_base::{Database, Due, Millis, Shard};
use ringlane_values::TypeName;
use ringlane_values::memory::RETAINED_BYTES_MAX;
use ringlane_values::types::rebuild::{self, Progress};
use ringlane_values::types::{
    Changes, HashChange, ListChange, SetChange, SortedChange, StreamChange,
};

use crate::effects::regions::{Change, Step, Subject};
use crate::metadata::{Attributes, Dot, Stamp};
use crate::table::entry::Entry;
use crate::{Key, Removal, Value};

/// A long value is encoded in parts of about this many bytes.
pub const PART_BYTES: usize = 64 << 10;

choices! {
    /// A record of one change to a store.
    Effect<'a> {
        /// The key exists and has changed. The change is omitted because no listener needs it (`Detail::Keys`).
        0 Touch { key: Name<'a> }
        /// The key was set to this string and expiry, replacing any previous value.
        1 Text { key: Name<'a>, text: &'a [u8], expiry: Option<Due> }
        2 Integer { key: Name<'a>, integer: i64, expiry: Option<Due> }
        /// The key is now the collection that these changes build from nothing, whatever it held before. If the
        /// collection is long, further edits add the rest.
        3 Collection {
            key: Name<'a>,
            type_name: TypeName,
            expiry: Option<Due>,
            changes: Reader<'a>
        }
        /// These changes were applied to the collection, or created it. The expiry is unchanged. If the collection
        /// became empty, a `Remove` follows.
        4 Edit { key: Name<'a>, type_name: TypeName, changes: Reader<'a> }
        /// These bytes were written into the string at `offset`, with any gap padded with zeros. The expiry is
        /// unchanged.
        5 Patch { key: Name<'a>, offset: u64, bytes: &'a [u8] }
        /// The key's expiry was set or removed. The value is unchanged.
        6 Expire { key: Name<'a>, expiry: Option<Due> }
        7 Remove { key: Name<'a>, cause: Removal }
        /// `from` was renamed to `key`, with its value and expiry. Both keys are in the same slot.
        8 Rename { from: Name<'a>, key: Name<'a> }
        /// Like `Rename`, but `from` is kept.
        9 Copy { from: Name<'a>, key: Name<'a> }
        /// The database was flushed, or all databases if it is None.
        10 Flush { database: Option<Database> }
        11 Swap { a: Database, b: Database }
        /// The effects since the previous `End` form a group, which a replica applies atomically.
        12 End {}
        /// Like `End`, but for the effects on one slot that were recorded while it was pinned.
        13 EndOf { slot: u32 }
        /// The wall-clock time of the key's last write, or None. This effect is no longer written, because `Metadata`
        /// has replaced it.
        14 Updated { key: Name<'a>, at: Option<Millis> }
        /// The key has this expiry and metadata. The names of the tags are separated by commas.
        15 Metadata { key: Name<'a>, expiry: Option<Due>, stamp: Option<Stamp>, attributes: Attributes, tags: &'a [u8] }
        /// A read has extended the key's sliding expiry.
        16 Slide { key: Name<'a>, expiry: Due }
        /// The keys of this shard that have the tag are invalid.
        17 Invalidate { shard: Shard, tag: &'a [u8] }
        /// The clock of the shard's primary has reached this stamp.
        18 Clock { shard: Shard, stamp: Stamp }
        /// A command tried to delete this key, which did not exist. `Absent` and `Queue` are only sent from a scratch
        /// store to the key's lane.
        19 Absent { key: Name<'a> }
        /// This write for an origin, an encoded `Undelivered`, must be added to the key's outbox.
        20 Queue { key: Name<'a>, write: &'a [u8] }
        /// The key of the next effect has these four eviction bits. Only a full sync has this effect.
        21 Usage { bits: u8 }
        /// The key's shard stores this cross-region record, such as a tombstone, unless it has a newer one. For a
        /// tombstone, `content` is empty.
        22 Record { key: Name<'a>, subject: Subject, dot: Dot, content: &'a [u8] }
        /// The shard's version vectors, incarnation or reset have changed. This must not overtake an earlier effect on
        /// the shard.
        23 Progress { shard: Shard, step: Step }
        /// This change must be published to other regions. The effect is only sent from a scratch store to the key's
        /// lane.
        24 Published { key: Name<'a>, change: Change }
        /// The primary has spilled the key's value to disk. It sends the whole value again before any `Patch`, `Rename`
        /// or `Copy` of the key, so that a replica need not read a cold value.
        25 Spill { key: Name<'a> }
        /// This shard's values with `regions copy` are invalid if they have the tag and a version less than `below`.
        31 Cutoff { shard: Shard, tag: &'a [u8], below: Stamp }
        /// The shard stores this encoded page of a summary, which tells other regions of flushed or deleted keys.
        32 Summary { shard: Shard, page: &'a [u8] }
    }
}

choices! { Removal { 0 Deleted 1 Expired 2 Evicted 3 Invalidated } }

/// A key without its slot and hash, which the reader computes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    pub database: Database,
    pub bytes: &'a [u8],
}

impl<'a> From<Key<'a>> for Name<'a> {
    #[inline]
    fn from(key: Key<'a>) -> Self {
        Self { database: key.database, bytes: key.bytes }
    }
}

impl<'a> Wire<'a> for Name<'a> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.database.write(out);
        self.bytes.write(out);
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self { database: Wire::read(from)?, bytes: Wire::read(from)? })
    }
}

/// What an effect has changed, for listeners that do not need the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed<'a> {
    Key {
        key: Name<'a>,
        is_there: bool,
    },
    /// `from` was removed, and `key` now exists.
    Renamed {
        from: Name<'a>,
        key: Name<'a>,
    },
    /// This database was flushed, or all databases if it is None.
    Flushed(Option<Database>),
    Swapped(Database, Database),
    Nothing,
}

impl<'a> Effect<'a> {
    #[inline]
    pub fn changed(&self) -> Changed<'a> {
        match *self {
            Self::Touch { key }
            | Self::Text { key, .. }
            | Self::Integer { key, .. }
            | Self::Collection { key, .. }
            | Self::Edit { key, .. }
            | Self::Patch { key, .. }
            | Self::Expire { key, .. }
            | Self::Copy { key, .. } => Changed::Key { key, is_there: true },
            Self::Remove { key, .. } => Changed::Key { key, is_there: false },
            Self::Rename { from, key } => Changed::Renamed { from, key },
            Self::Flush { database } => Changed::Flushed(database),
            Self::Swap { a, b } => Changed::Swapped(a, b),
            // Another effect reports the change, if watchers need to know of it.
            Self::End {}
            | Self::EndOf { .. }
            | Self::Updated { .. }
            | Self::Metadata { .. }
            | Self::Slide { .. }
            | Self::Spill { .. }
            | Self::Invalidate { .. }
            | Self::Cutoff { .. }
            | Self::Clock { .. }
            | Self::Absent { .. }
            | Self::Queue { .. }
            | Self::Record { .. }
            | Self::Summary { .. }
            | Self::Progress { .. }
            | Self::Published { .. }
            | Self::Usage { .. } => Changed::Nothing,
        }
    }

    /// Checks that the changes of a collection can be decoded, which reading the effect does not do.
    pub fn check_changes(&self) -> Result<(), Malformed> {
        let (Self::Collection { type_name, mut changes, .. }
        | Self::Edit { type_name, mut changes, .. }) = *self
        else {
            return Ok(());
        };
        while !changes.is_empty() {
            match type_name {
                TypeName::String => Err(Malformed::Meaningless),
                TypeName::List => ListChange::read(&mut changes).map(drop),
                TypeName::Set => SetChange::read(&mut changes).map(drop),
                TypeName::SortedSet => SortedChange::read(&mut changes).map(drop),
                TypeName::Hash => HashChange::read(&mut changes).map(drop),
                TypeName::Stream => StreamChange::read(&mut changes).map(drop),
            }?;
        }
        Ok(())
    }

    /// The key whose current value a replica has to read in order to apply the effect.
    #[inline]
    pub fn source(&self) -> Option<Name<'a>> {
        let (Self::Patch { key: from, .. } | Self::Rename { from, .. } | Self::Copy { from, .. }) =
            *self
        else {
            return None;
        };
        Some(from)
    }

    /// Returns the keys that the effect changes. Effects on whole databases yield no keys.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = Name<'a>> + use<'a> {
        let (key, from) = match self.changed() {
            Changed::Key { key, .. } => (Some(key), None),
            Changed::Renamed { from, key } => (Some(key), Some(from)),
            Changed::Flushed(_) | Changed::Swapped(..) | Changed::Nothing => (None, None),
        };
        from.into_iter().chain(key)
    }
}

/// Writes the effects that recreate the key's value; a long collection takes one effect per part. `changes` is a scratch
/// buffer, which is empty before and after.
pub fn write_entry(
    key: Name<'_>,
    entry: Entry<'_>,
    value: Value<'_>,
    changes: &mut Changes,
    out: &mut Vec<u8>,
) {
    let expiry = entry.expiry();
    match value {
        Value::Text(text) => Effect::Text { key, text, expiry }.write(out),
        Value::Blob(blob) => Effect::Text { key, text: blob, expiry }.write(out),
        Value::Integer(integer) => Effect::Integer { key, integer, expiry }.write(out),
        Value::Collection(view) => {
            let mut progress = Progress::default();
            let mut is_last = false;
            while !is_last {
                let is_first = progress.is_beginning();
                is_last = rebuild::part(view, &mut progress, PART_BYTES, changes);
                write_part(key, entry, is_first, changes, out);
            }
        }
    }
}

/// Writes the effect for one part of an entry's collection, and clears its changes.
pub fn write_part(
    key: Name<'_>,
    entry: Entry<'_>,
    is_first: bool,
    changes: &mut Changes,
    out: &mut Vec<u8>,
) {
    let (type_name, expiry) = (entry.header().type_name(), entry.expiry());
    let made = changes.reader();
    if is_first {
        Effect::Collection { key, type_name, expiry, changes: made }.write(out);
    } else {
        Effect::Edit { key, type_name, changes: made }.write(out);
    }
    changes.clear();
}

/// A sequence of effects in their wire encoding.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Effects(Vec<u8>);

impl Effects {
    #[inline]
    pub fn push(&mut self, effect: &Effect<'_>) {
        effect.write(&mut self.0);
    }

    /// Appends the effects that recreate the key's value; see `write_entry`.
    pub(crate) fn push_entry(
        &mut self,
        key: Name<'_>,
        entry: Entry<'_>,
        value: Value<'_>,
        changes: &mut Changes,
    ) {
        write_entry(key, entry, value, changes, &mut self.0);
    }

    #[inline]
    pub fn append(&mut self, others: &Self) {
        self.0.extend_from_slice(&others.0);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the encoded length in bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn iter(&self) -> EffectsIter<'_> {
        self.since(0)
    }

    pub fn encoded(&self) -> &[u8] {
        &self.0
    }

    /// The effects from this byte offset on.
    #[inline]
    pub fn since(&self, bytes: usize) -> EffectsIter<'_> {
        EffectsIter(&self.0[bytes..])
    }

    /// Removes and returns the effects from this byte offset on.
    #[inline]
    pub(crate) fn split_off(&mut self, bytes: usize) -> Self {
        Self(self.0.split_off(bytes))
    }

    /// Keeps only the last effect on each key, for listeners that only need to know which keys changed. No effect moves
    /// past a flush or a swap.
    pub(crate) fn deduplicate(&mut self) {
        let mut all = Vec::new();
        let mut effects = self.iter();
        while let Some(one) = effects.next_written() {
            all.push(one);
        }
        let (mut kept, mut later) = (Vec::new(), HashSet::new());
        for (effect, written) in all.into_iter().rev() {
            if let Effect::Touch { key } | Effect::Remove { key, .. } = effect {
                if !later.insert((key.database, key.bytes, None)) {
                    continue;
                }
            } else if let Effect::Published { key, change } = effect {
                if !later.insert((key.database, key.bytes, Some(change))) {
                    continue;
                }
            } else {
                later.clear();
            }
            kept.push(written);
        }
        kept.reverse();
        self.0 = kept.concat();
    }

    /// Removes all effects, and frees excess capacity.
    pub fn clear(&mut self) {
        self.0.clear();
        self.0.shrink_to(RETAINED_BYTES_MAX);
    }
}

impl fmt::Debug for Effects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self).finish()
    }
}

impl<'a> IntoIterator for &'a Effects {
    type Item = Effect<'a>;
    type IntoIter = EffectsIter<'a>;

    fn into_iter(self) -> EffectsIter<'a> {
        self.iter()
    }
}

/// An iterator that decodes a sequence of effects.
#[derive(Clone)]
pub struct EffectsIter<'a>(&'a [u8]);

impl<'a> EffectsIter<'a> {
    /// Returns the next effect together with its encoded bytes.
    pub(crate) fn next_written(&mut self) -> Option<(Effect<'a>, &'a [u8])> {
        if self.0.is_empty() {
            return None;
        }
        let mut reader = Reader::new(self.0);
        let effect = Effect::read(&mut reader).expect("written by `Effects::push`");
        let (written, rest) = self.0.split_at(self.0.len() - reader.left());
        self.0 = rest;
        Some((effect, written))
    }
}

impl<'a> Iterator for EffectsIter<'a> {
    type Item = Effect<'a>;

    #[inline]
    fn next(&mut self) -> Option<Effect<'a>> {
        self.next_written().map(|(effect, _)| effect)
    }
}

impl<'a> Effect<'a> {
    /// A key that the effect changes. If it changes two, they are in one slot.
    #[inline]
    pub fn first_key(&self) -> Option<Name<'a>> {
        if let Self::Updated { key, .. }
        | Self::Metadata { key, .. }
        | Self::Slide { key, .. }
        | Self::Spill { key }
        | Self::Absent { key }
        | Self::Record { key, .. }
        | Self::Published { key, .. }
        | Self::Queue { key, .. } = *self
        {
            Some(key)
        } else {
            self.keys().next()
        }
    }
}
