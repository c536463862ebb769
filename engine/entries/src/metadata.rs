//! This module defines what a key may have besides its value and expiry: a stamp, attributes and tags.

use std::fmt;

use bitflags::bitflags;
use ringlane_base::wire::{Malformed, Reader, Wire, fields};
use ringlane_base::{Millis, number};

/// The maximum number of tags that clients may give one key.
pub const TAGS_MAX: usize = 1024;
/// The maximum number of tags of an entry, including those that its class adds.
pub const ENTRY_TAGS_MAX: usize = TAGS_MAX + 64;
pub const TAG_BYTES_MAX: usize = 256;
/// The tag of a class is this prefix and the name of the class.
pub const CLASS_TAG_PREFIX: &str = "class:";

/// The tags of keys in classes with `regions invalidate` are stored with this prefix, which no tag contains. Other
/// regions can thus invalidate those keys without touching the local keys that have the same tags.
pub const UNVERSIONED_PREFIX: &[u8] = b" ";

/// Returns a stored tag as clients see it, without `UNVERSIONED_PREFIX`.
#[inline]
pub fn plain_tag(stored: &[u8]) -> &[u8] {
    &stored[stored.iter().take_while(|byte| UNVERSIONED_PREFIX.contains(byte)).count()..]
}

/// Whether these bytes may be the name of a tag.
#[inline]
pub fn is_valid_tag(name: &[u8]) -> bool {
    (1..=TAG_BYTES_MAX).contains(&name.len()) && !name.iter().any(|byte| b" ,".contains(byte))
}

/// A reading of a store's hybrid logical clock: wall-clock time plus a counter. It serves as a version, a time of the
/// last write, and the token of a lease or lock.
///
/// ```text
/// | 0 | wall clock in milliseconds 42 | counter 13 | epoch of the shard, modulo 16: 4 | region 4 |
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(pub u64);

const TIME_SHIFT: u32 = 21;
const COUNTER_SHIFT: u32 = 8;
const EPOCH_SHIFT: u32 = 4;
const STAMP_MAX: u64 = i64::MAX as u64;

impl Stamp {
    /// The first stamp of this millisecond.
    #[inline]
    pub fn at(wall: Millis) -> Self {
        Self(wall.0.min(STAMP_MAX >> TIME_SHIFT) << TIME_SHIFT)
    }

    /// Reads a decimal number.
    #[inline]
    pub fn parse(text: &[u8]) -> Option<Self> {
        u64::try_from(number::parse_integer(text)?).ok().map(Self)
    }

    #[inline]
    pub fn time(self) -> Millis {
        Millis(self.0 >> TIME_SHIFT)
    }

    /// Returns a greater stamp that is no older than the wall clock.
    #[must_use]
    pub fn next(self, wall: Millis, epoch: u8, region: u8) -> Self {
        let count = ((self.0 >> COUNTER_SHIFT) + 1).min(STAMP_MAX >> COUNTER_SHIFT);
        let origin = u64::from(epoch & 15) << EPOCH_SHIFT | u64::from(region & 15);
        Self((count << COUNTER_SHIFT).max(Self::at(wall).0) | origin)
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The random id of one unbroken history of a shard in one region. A failover or a restart begins a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u32);

/// This bit in the marks byte indicates that an incarnation follows, both in an entry and in encoded attributes.
pub(crate) const HAS_INCARNATION: u8 = 1 << 5;
/// This bit in the marks byte indicates that memcached flags follow. Version 0.2.0 refuses attributes that have it.
pub(crate) const HAS_FLAGS: u8 = 1 << 6;

bitflags! {
    /// The flag bits of a key. They share a byte with four bits that say which optional fields follow: the two lowest,
    /// `HAS_INCARNATION` and `HAS_FLAGS`. The highest bit is free.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Marks: u8 {
        /// The key is never evicted.
        const KEPT = 1 << 2;
        /// The key belongs to no class, whatever its prefix is.
        const UNCLASSED = 1 << 3;
        /// The value is stale, and its expiry has been extended because its origin has failed.
        const STALE = 1 << 4;
        /// The key is a lock or an outbox.
        const INTERNAL = Self::KEPT.bits() | Self::UNCLASSED.bits();
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    pub marks: Marks,
    /// The time of the key's first stamp. It is omitted while it equals the time of the current stamp.
    pub created: Option<Millis>,
    /// A read extends the expiry to at least this many milliseconds.
    pub sliding_ms: Option<u32>,
    /// The incarnation that wrote the value. Only values that are copied between regions have one.
    pub incarnation: Option<Incarnation>,
    /// The memcached client flags, which record how the client encoded the value. A value of 0 is not stored.
    pub flags: u32,
}

impl Attributes {
    /// Returns the marks byte, including `HAS_INCARNATION` and `HAS_FLAGS`.
    #[inline]
    pub(crate) fn bits(&self) -> u8 {
        self.marks.bits()
            | self.incarnation.map_or(0, |_| HAS_INCARNATION)
            | if self.flags == 0 { 0 } else { HAS_FLAGS }
    }
}

impl Wire<'_> for Attributes {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.bits());
        self.created.write(out);
        self.sliding_ms.write(out);
        if let Some(incarnation) = self.incarnation {
            incarnation.write(out);
        }
        if self.flags != 0 {
            self.flags.write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let bits = u8::read(from)?;
        Ok(Self {
            marks: Marks::from_bits(bits & !(HAS_INCARNATION | HAS_FLAGS))
                .ok_or(Malformed::Meaningless)?,
            created: Wire::read(from)?,
            sliding_ms: Wire::read(from)?,
            incarnation: (bits & HAS_INCARNATION != 0).then(|| Wire::read(from)).transpose()?,
            flags: if bits & HAS_FLAGS == 0 { 0 } else { Wire::read(from)? },
        })
    }
}

fields! {
    Stamp { 0 }
    Incarnation { 0 }
}

/// The metadata of a key, in a form that is valid in any store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    pub stamp: Option<Stamp>,
    pub attributes: Attributes,
    /// The names of the tags, separated by commas. The tag of the class comes first.
    pub tags: Vec<u8>,
}

impl Metadata {
    #[inline]
    pub fn class(&self) -> Option<&[u8]> {
        split_tags(&self.tags).next()?.strip_prefix(CLASS_TAG_PREFIX.as_bytes())
    }

    /// The tags other than that of the class.
    #[inline]
    pub fn tags(&self) -> impl Iterator<Item = &[u8]> {
        split_tags(&self.tags).skip(usize::from(self.class().is_some())).map(plain_tag)
    }

    pub fn created(&self) -> Option<Millis> {
        self.attributes.created.or(self.stamp.map(Stamp::time))
    }
}

#[inline]
pub fn split_tags(tags: &[u8]) -> impl Iterator<Item = &[u8]> {
    tags.split(|byte| *byte == b',').filter(|name| !name.is_empty()).take(ENTRY_TAGS_MAX)
}

/// The metadata that a client asks for with a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Annotations<'a> {
    /// Valid tag names, none of which is the tag of a class.
    pub tags: &'a [&'a [u8]],
    pub sliding_ms: Option<u32>,
    pub is_versioned: bool,
    /// The key's new memcached flags. With None, the key keeps its flags only if the write keeps its expiry.
    pub flags: Option<u32>,
}

impl Annotations<'_> {
    /// Adapts the annotations to a write that replaces the value. The old memcached flags describe the old value, so
    /// they are never kept.
    #[must_use]
    #[inline]
    pub fn for_new_value(self) -> Self {
        Self { flags: self.flags.or(Some(0)), ..self }
    }
}

/// Where the metadata of a written key comes from.
#[derive(Clone, Copy, Debug)]
pub enum Intent<'a> {
    /// The metadata is derived from these annotations, the key's class and its previous metadata.
    Annotated(Annotations<'a>),
    /// The key is a lock with this token.
    Lock(Stamp),
    /// The key is the state of a rate limit.
    RateLimit,
    /// The key gets exactly this metadata.
    Exact(Option<&'a Metadata>),
    /// The key is renamed or copied from one with this metadata.
    Carried(Option<&'a Metadata>),
}

impl Intent<'_> {
    pub const PLAIN: Self = Self::Annotated(Annotations {
        tags: &[],
        sliding_ms: None,
        is_versioned: false,
        flags: None,
    });
}

/// Identifies one write in a shard. Of two writes of a key, the one with the greater dot wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    pub stamp: Stamp,
    pub incarnation: Incarnation,
}

fields! { Dot { stamp, incarnation } }
