//! This module defines the state of a key as it travels between regions, and the contents of the effects that replicate
//! a shard's vectors. `docs/cluster-formats.md` describes their encoding.

use ringlane_base::wire::{Malformed, Reader, Wire, choices, read_whole};
use ringlane_base::{Due, Shard, Slot};
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{CLASS_TAG_PREFIX, Dot, ENTRY_TAGS_MAX, is_valid_tag};
use ringlane_entries::{Effect, KEY_BYTES_MAX, Name};
use ringlane_values::TypeName;

use super::counters::{Counter, changes_of};
use super::vector::VersionVector;
use crate::summaries::Page;

/// A larger value travels as a tombstone.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
pub const COUNTER_BYTES_MAX: usize = 128 << 10;
/// No encoded state is longer. Its tags take less than its value may.
pub const STATE_BYTES_MAX: usize = KEY_BYTES_MAX + 1 + 2 * VALUE_BYTES_MAX;

/// What a region knows of a subject. It may be merged twice, late, or by way of a third region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State<'a> {
    pub subject: Subject,
    pub key: Name<'a>,
    pub dot: Dot,
    pub content: Content<'a>,
}

impl<'a> State<'a> {
    pub fn tombstone(subject: Subject, key: Name<'a>, dot: Dot) -> Self {
        Self { subject, key, dot, content: Content::Tombstone }
    }

    pub fn shard(&self) -> Shard {
        Shard::of(Slot::of(self.key.bytes))
    }

    /// Whether `test` holds for all dots of a valid state. A counter has one for each incarnation that has changed it.
    #[inline]
    pub(crate) fn all_dots(&self, mut test: impl FnMut(Dot) -> bool) -> bool {
        match self.content {
            Content::Tombstone | Content::Value(_) => test(self.dot),
            Content::Counter(bytes) => changes_of(bytes).iter().all(test),
        }
    }

    /// Covers all dots of a valid state.
    pub(crate) fn dots(&self) -> VersionVector {
        match self.content {
            Content::Tombstone | Content::Value(_) => VersionVector::from_iter([self.dot]),
            Content::Counter(bytes) => changes_of(bytes),
        }
    }

    /// Whether the content suits the subject, and all sizes are within their limits.
    pub fn is_valid(&self) -> bool {
        let has_valid_content = match self.content {
            Content::Tombstone => self.subject != Subject::Counter,
            Content::Value(value) => {
                self.subject == Subject::Key && value.data.bytes() <= VALUE_BYTES_MAX
            }
            Content::Counter(bytes) => {
                self.subject == Subject::Counter
                    && bytes.len() <= COUNTER_BYTES_MAX
                    && Counter::is_valid(bytes, self.dot)
            }
        };
        has_valid_content && self.key.bytes.len() <= KEY_BYTES_MAX
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// Nothing with a lower dot is valid.
    Tombstone,
    Value(CopiedValue<'a>),
    Counter(&'a [u8]),
}

impl<'a> Content<'a> {
    /// The content of a record with these bytes.
    pub fn of_record(bytes: &'a [u8]) -> Self {
        if bytes.is_empty() { Self::Tombstone } else { Self::Counter(bytes) }
    }

    /// What a record keeps of the content. A value leaves only a tombstone.
    pub(crate) fn record_bytes(&self) -> &'a [u8] {
        match self {
            Self::Tombstone | Self::Value(_) => &[],
            Self::Counter(bytes) => bytes,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedValue<'a> {
    pub data: Data<'a>,
    /// The receiver converts a time of the sender's steady clock with `Reader::set_clocks`.
    pub expiry: Option<Due>,
    pub sliding_ms: Option<u32>,
    /// The tags other than that of the class, separated by commas.
    pub tags: &'a [u8],
    /// `Content` encodes them, because they decide its tag.
    pub flags: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data<'a> {
    Text(&'a [u8]),
    Integer(i64),
    /// These changes build it from nothing.
    Collection(TypeName, Reader<'a>),
}

impl Data<'_> {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Integer(_) => size_of::<i64>(),
            Self::Collection(_, changes) => changes.left(),
        }
    }
}

impl<'a> Wire<'a> for Content<'a> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Tombstone => out.push(0),
            Self::Value(value) if value.flags == 0 => (1_u8, value).write(out),
            Self::Counter(bytes) => (2_u8, bytes).write(out),
            Self::Value(value) => (3_u8, (value.flags, value)).write(out),
        }
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        match u8::read(from)? {
            0 => Ok(Self::Tombstone),
            1 => Wire::read(from).map(Self::Value),
            2 => Wire::read(from).map(Self::Counter),
            3 => {
                let (flags, value) = Wire::read(from)?;
                Ok(Self::Value(CopiedValue { flags, ..value }))
            }
            _ => Err(Malformed::Meaningless),
        }
    }
}

choices! { @implement [] Data<'a> { 0 Text(text) 1 Integer(integer) 2 Collection(type_name, changes) } }

impl<'a> Wire<'a> for State<'a> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.subject.write(out);
        self.key.write(out);
        self.dot.write(out);
        self.content.write(out);
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            subject: Wire::read(from)?,
            key: Wire::read(from)?,
            dot: Wire::read(from)?,
            content: Wire::read(from)?,
        })
    }
}

impl<'a> Wire<'a> for CopiedValue<'a> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.data.write(out);
        self.expiry.write(out);
        self.sliding_ms.write(out);
        self.tags.write(out);
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self {
            data: Wire::read(from)?,
            expiry: Wire::read(from)?,
            sliding_ms: Wire::read(from)?,
            tags: Wire::read(from)?,
            flags: 0,
        })
    }
}

pub(crate) fn are_valid_tags(tags: &[u8]) -> bool {
    tags.is_empty()
        || tags.split(|byte| *byte == b',').enumerate().all(|(index, tag)| {
            index < ENTRY_TAGS_MAX
                && is_valid_tag(tag)
                && !tag.starts_with(CLASS_TAG_PREFIX.as_bytes())
        })
}

/// Checks that the summary, the counter or the changes in an effect can be decoded, which reading the effect does not do.
pub fn check_effect(effect: &Effect<'_>) -> Result<(), Malformed> {
    if let Effect::Summary { page, .. } = *effect {
        return read_whole::<Page>(page).map(drop);
    }
    if let Effect::Record { key, subject, dot, content } = *effect {
        let state = State { subject, key, dot, content: Content::of_record(content) };
        return if state.is_valid() { Ok(()) } else { Err(Malformed::Meaningless) };
    }
    effect.check_changes()
}
