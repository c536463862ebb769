//! This module defines an entry: one key with its value, stored in one cell of the slab.
//!
//! ```text
//! | header 8 | expiry 8, if any | value in the allocator 40, if so | key | value, if inline |
//! | trailer, if any |
//! header, low bits first:
//! | value length 16 | key length 24 | database 8 | type 4 | encoding 3 |
//! | has expiry 1 | in the wheel 1 | spilled 1 | clock 4 | has stamp 1 | has extras 1 |
//! ```
//! The trailer comes last, so that reading a value does not depend on it.
//!
//! An integer takes 1, 2, 4 or 8 bytes, and never more than its text would. A small collection is a packed block that
//! is stored inline like a string. A large collection is a structure outside the slab. `stored.rs` describes the inline
//! bytes of compressed and cold strings. A *chunked* string (`chunks.rs`) is the only value outside the slab that also
//! has inline bytes, which hold its codec.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::{Due, Now, number};
use ringlane_values::compare::same_bytes;
use ringlane_values::memory::account::size_class;
use ringlane_values::types::{Body, BodyView, Collection};
use ringlane_values::{CollectionView, TypeName};

use crate::memory::classes::{Class, PAGE_BYTES};
use crate::memory::slab::{CellPlace, Handle, Slab};
use crate::metadata::{Dot, Marks, Stamp};
use crate::table::chunks::{CHUNK_BYTES, Chunks};
use crate::table::stored::{
    COMPRESSED_BLOCK_BYTES, Codec, ColdValue, Compressed, Stored, StoredBytes,
};
use crate::table::trailer::{Extras, HEAD_BYTES, STAMP_BYTES, Trailer};
use crate::{BLOB_BYTES_MIN, NewValue, Value};

const HEADER_BYTES: usize = 8;
const EXPIRY_BYTES: usize = 8;

/// The maximum length of a compressed block that is stored inline. With a typical key it fits into a cell of 8 KiB,
/// above which the size classes are far apart.
const INLINE_BLOCK_BYTES_MAX: usize = 8000;
const _: () = assert!(INLINE_BLOCK_BYTES_MAX <= CHUNK_BYTES);

/// A value that has its own heap allocation.
enum HeapValue {
    Blob(Bytes),
    /// The other kinds are nested, because a third variant would make this enum larger than `Bytes`.
    Other(Other),
}

enum Other {
    Large(Arc<Collection>),
    Chunks(Chunks),
}

/// The part of a cell that refers to a value outside the slab.
struct Outside {
    heap: HeapValue,
    /// The bytes charged for the value in the memory accounting.
    charged: usize,
}

const OUTSIDE_BYTES: usize = size_of::<Outside>();
const _: () = assert!(OUTSIDE_BYTES == 40 && align_of::<Outside>() == 8);
const _: () = assert!(BLOB_BYTES_MIN <= 1 << 16);

/// The overhead of a shared `Bytes`: its reference count and the address of its allocation.
const SHARED_BYTES: usize = 32;

/// The first eight bytes of an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Header(u64);

const KEY_SHIFT: u32 = 16;
const DATABASE_SHIFT: u32 = 40;
const TYPE_SHIFT: u32 = 48;
const ENCODING_SHIFT: u32 = 52;
const TYPE_MASK: u64 = 15 << TYPE_SHIFT;
const ENCODING_MASK: u64 = 7 << ENCODING_SHIFT;
const VALUE_LEN_MASK: u64 = 0xFFFF;
const HAS_EXPIRY: u64 = 1 << 55;
const IN_WHEEL: u64 = 1 << 56;
const SPILLED: u64 = 1 << 57;
const CLOCK_SHIFT: u32 = 58;
const CLOCK_MASK: u64 = 15 << CLOCK_SHIFT;
const HAS_STAMP: u64 = 1 << 62;
const HAS_EXTRAS: u64 = 1 << 63;
const HAS_TRAILER: u64 = HAS_STAMP | HAS_EXTRAS;

/// The representation of an entry's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Encoding {
    /// The inline bytes of a string, or the packed block of a collection.
    Text = 0,
    Integer1 = 1,
    Integer2 = 2,
    Integer4 = 3,
    Integer8 = 4,
    Outside = 5,
    Compressed = 6,
    Cold = 7,
}

impl Header {
    #[inline]
    fn encoding(self) -> Encoding {
        match (self.0 >> ENCODING_SHIFT) & 7 {
            0 => Encoding::Text,
            1 => Encoding::Integer1,
            2 => Encoding::Integer2,
            3 => Encoding::Integer4,
            4 => Encoding::Integer8,
            5 => Encoding::Outside,
            6 => Encoding::Compressed,
            _ => Encoding::Cold,
        }
    }

    /// Whether the value is compressed or cold.
    #[inline]
    pub fn is_encoded(self) -> bool {
        matches!(self.encoding(), Encoding::Compressed | Encoding::Cold) || self.is_chunked()
    }

    #[inline]
    fn is_chunked(self) -> bool {
        self.is_outside() && self.value_len() > 0
    }

    #[inline]
    pub fn is_cold(self) -> bool {
        self.encoding() == Encoding::Cold
    }

    /// Whether replacing the value needs bookkeeping beyond its cell, because it is outside the slab, compressed, cold
    /// or marked as spilled.
    #[inline]
    fn has_reference(self) -> bool {
        self.0 & (ENCODING_MASK | SPILLED) >= (Encoding::Outside as u64) << ENCODING_SHIFT
    }

    #[inline]
    pub fn type_name(self) -> TypeName {
        TypeName::from_number((self.0 >> TYPE_SHIFT) as u8 & 15)
    }

    #[inline]
    pub fn has_expiry(self) -> bool {
        self.0 & HAS_EXPIRY != 0
    }

    /// Whether the timer wheel holds an item that fires at or before the expiry.
    #[inline]
    pub fn in_wheel(self) -> bool {
        self.0 & IN_WHEEL != 0
    }

    #[inline]
    #[must_use]
    pub fn with_in_wheel(self, in_wheel: bool) -> Self {
        Self(if in_wheel { self.0 | IN_WHEEL } else { self.0 & !IN_WHEEL })
    }

    /// Whether the primary has spilled the value, so that it may be cold on replicas. The flag stays set until the
    /// value is replaced.
    #[inline]
    pub fn is_spilled(self) -> bool {
        self.0 & SPILLED != 0
    }

    #[inline]
    #[must_use]
    pub fn with_spilled(self, is_spilled: bool) -> Self {
        Self(if is_spilled { self.0 | SPILLED } else { self.0 & !SPILLED })
    }

    /// Returns the four eviction bits.
    #[inline]
    pub fn clock(self) -> u8 {
        ((self.0 & CLOCK_MASK) >> CLOCK_SHIFT) as u8
    }

    #[inline]
    #[must_use]
    pub fn with_clock(self, clock: u8) -> Self {
        debug_assert!(clock < 16);
        Self(self.0 & !CLOCK_MASK | u64::from(clock) << CLOCK_SHIFT)
    }

    #[inline]
    #[must_use]
    pub fn with_physical(self, physical: u8) -> Self {
        Self(self.0 & !(0xFF << DATABASE_SHIFT) | u64::from(physical) << DATABASE_SHIFT)
    }

    #[inline]
    pub fn physical(self) -> u8 {
        (self.0 >> DATABASE_SHIFT) as u8
    }

    #[inline]
    fn key_len(self) -> usize {
        (self.0 >> KEY_SHIFT) as usize & 0xFF_FFFF
    }

    #[inline]
    fn value_len(self) -> usize {
        (self.0 & VALUE_LEN_MASK) as usize
    }

    #[inline]
    fn is_outside(self) -> bool {
        self.encoding() == Encoding::Outside
    }

    #[inline]
    fn key_offset(self) -> usize {
        HEADER_BYTES
            + if self.has_expiry() { EXPIRY_BYTES } else { 0 }
            + if self.is_outside() { OUTSIDE_BYTES } else { 0 }
    }

    #[inline]
    fn outside_offset(self) -> usize {
        HEADER_BYTES + if self.has_expiry() { EXPIRY_BYTES } else { 0 }
    }

    #[inline]
    pub fn has_trailer(self) -> bool {
        self.0 & HAS_TRAILER != 0
    }

    #[inline]
    pub fn has_extras(self) -> bool {
        self.0 & HAS_EXTRAS != 0
    }

    /// Returns the offset of the end of the value, where the trailer begins.
    #[inline]
    fn trailer_offset(self) -> usize {
        self.key_offset() + self.key_len() + self.value_len()
    }

    #[inline]
    fn extras_offset(self) -> usize {
        self.trailer_offset() + usize::from(self.0 & HAS_STAMP != 0) * STAMP_BYTES
    }
}

/// The key part of a header, for comparing length and database at once.
#[inline]
fn key_word(physical: u8, key_len: usize) -> u32 {
    key_len as u32 | u32::from(physical) << (DATABASE_SHIFT - KEY_SHIFT)
}

/// A value that is about to be stored in an entry.
pub enum Payload<'a> {
    Text(&'a [u8]),
    Integer(i64),
    /// A long string, and the bytes charged for it.
    Outside(Bytes, usize),
    /// The packed block of a small collection.
    Packed(TypeName, &'a [u8]),
    /// A large collection, and the bytes charged for it.
    Large(Arc<Collection>, usize),
    /// A string that is compressed into a single inline block.
    Compressed(Codec, &'a [u8]),
    Chunked(Codec, Chunks),
    Cold(ColdValue),
}

impl<'a> Payload<'a> {
    /// Chooses the representation of a value. Integers are stored in binary, and long strings outside the slab.
    #[inline(always)]
    pub fn of(value: NewValue<'a>) -> Self {
        match value {
            NewValue::Integer(integer) => Self::Integer(integer),
            NewValue::Text(text) => Self::text(text),
            NewValue::Blob(blob) if blob.len() < BLOB_BYTES_MIN => Self::text(blob),
            NewValue::Blob(blob) => Self::blob(blob.clone()),
            NewValue::Collection(collection) => match &collection.body {
                Body::Packed(block) => Self::Packed(collection.type_name, block),
                Body::Large(large) => Self::large(Arc::clone(large)),
            },
        }
    }

    #[inline(always)]
    fn text(text: &'a [u8]) -> Self {
        match number::parse_integer(text) {
            Some(integer) => Self::Integer(integer),
            None if text.len() < BLOB_BYTES_MIN => Self::Text(text),
            None => Self::blob(Bytes::copy_from_slice(text)),
        }
    }

    /// Wraps a long string. It is charged by its length, so its allocation should have no spare capacity.
    fn blob(bytes: Bytes) -> Self {
        let charged = charge_of(bytes.len());
        Self::Outside(bytes, charged)
    }

    /// Chooses the representation of a compressed value: inline if it is one short block, and otherwise in chunks.
    #[inline]
    pub fn compressed(Compressed { codec, blocks }: Compressed<'a>) -> Self {
        if !codec.is_long()
            && blocks.bytes() <= INLINE_BLOCK_BYTES_MAX
            && let Cow::Borrowed(block) = blocks.all()
        {
            return Self::Compressed(codec, block);
        }
        Self::Chunked(codec, blocks.to_chunks())
    }

    /// Wraps a large collection, which is charged at its current size.
    pub fn large(large: Arc<Collection>) -> Self {
        let charged = large.bytes();
        Self::Large(large, charged)
    }

    #[inline]
    fn encoding(&self) -> Encoding {
        match self {
            Self::Text(_) | Self::Packed(..) => Encoding::Text,
            Self::Integer(integer) => integer_encoding(*integer),
            Self::Outside(..) | Self::Large(..) | Self::Chunked(..) => Encoding::Outside,
            Self::Compressed(..) => Encoding::Compressed,
            Self::Cold(_) => Encoding::Cold,
        }
    }

    #[inline]
    pub fn type_name(&self) -> TypeName {
        match self {
            Self::Text(_)
            | Self::Integer(_)
            | Self::Outside(..)
            | Self::Compressed(..)
            | Self::Chunked(..)
            | Self::Cold(_) => TypeName::String,
            Self::Packed(type_name, _) => *type_name,
            Self::Large(large, _) => large.type_name(),
        }
    }

    #[inline]
    pub(crate) fn inline_len(&self) -> usize {
        match self {
            Self::Text(text) | Self::Packed(_, text) => text.len(),
            Self::Integer(integer) => integer_len(integer_encoding(*integer)),
            Self::Outside(..) | Self::Large(..) => 0,
            Self::Compressed(_, block) => Codec::BYTES + block.len(),
            Self::Chunked(..) => Codec::FULL_BYTES,
            Self::Cold(_) => ColdValue::BYTES,
        }
    }

    /// Bytes that the value takes outside of its entry.
    #[inline]
    pub fn charged(&self) -> usize {
        match self {
            Self::Text(_)
            | Self::Integer(_)
            | Self::Packed(..)
            | Self::Compressed(..)
            | Self::Cold(_) => 0,
            Self::Chunked(_, chunks) => chunks.charged(),
            Self::Outside(_, charged) | Self::Large(_, charged) => *charged,
        }
    }
}

/// The memory that the entry of a string takes, with its share of a page's unusable end.
pub fn string_entry_bytes(key_bytes: usize, value_bytes: usize, has_expiry: bool) -> usize {
    let (inside, outside) = if value_bytes < BLOB_BYTES_MIN {
        (value_bytes, 0)
    } else {
        (OUTSIDE_BYTES, charge_of(value_bytes))
    };
    outside + cell_bytes(key_bytes + inside, has_expiry)
}

/// Like `string_entry_bytes`, but for a string of `plain_bytes` that is compressed to `stored_bytes`.
pub fn compressed_entry_bytes(
    key_bytes: usize,
    plain_bytes: usize,
    stored_bytes: usize,
    has_expiry: bool,
) -> usize {
    if plain_bytes <= COMPRESSED_BLOCK_BYTES
        && stored_bytes <= Codec::BYTES + INLINE_BLOCK_BYTES_MAX
    {
        return cell_bytes(key_bytes + stored_bytes, has_expiry);
    }
    Chunks::charge_of(stored_bytes)
        + cell_bytes(OUTSIDE_BYTES + key_bytes + Codec::FULL_BYTES, has_expiry)
}

/// Like `string_entry_bytes`, but for a cold string.
pub fn cold_entry_bytes(key_bytes: usize, has_expiry: bool) -> usize {
    cell_bytes(key_bytes + ColdValue::BYTES, has_expiry)
}

fn cell_bytes(content_bytes: usize, has_expiry: bool) -> usize {
    let bytes = HEADER_BYTES + usize::from(has_expiry) * EXPIRY_BYTES + content_bytes;
    Class::of_entry(bytes).map_or(size_class(bytes), |class| PAGE_BYTES / class.cells())
}

/// Returns the bytes charged for a string outside the slab whose allocation has this capacity.
#[inline]
pub fn charge_of(capacity: usize) -> usize {
    size_class(capacity) + SHARED_BYTES
}

#[inline]
fn integer_encoding(integer: i64) -> Encoding {
    if i8::try_from(integer).is_ok() {
        Encoding::Integer1
    } else if i16::try_from(integer).is_ok() {
        Encoding::Integer2
    } else if i32::try_from(integer).is_ok() {
        Encoding::Integer4
    } else {
        Encoding::Integer8
    }
}

#[inline]
fn integer_len(encoding: Encoding) -> usize {
    match encoding {
        Encoding::Integer1 => 1,
        Encoding::Integer2 => 2,
        Encoding::Integer4 => 4,
        Encoding::Integer8 => 8,
        Encoding::Text | Encoding::Outside | Encoding::Compressed | Encoding::Cold => 0,
    }
}

/// The contents of an entry that has not been written to a cell yet.
pub struct Draft<'a> {
    pub physical: u8,
    pub key: &'a [u8],
    pub payload: Payload<'a>,
    pub expiry: Option<Due>,
    pub trailer: Option<&'a Trailer>,
    pub clock: u8,
    pub in_wheel: bool,
}

impl Draft<'_> {
    #[inline]
    fn header(&self) -> Header {
        debug_assert!(self.key.len() <= crate::KEY_BYTES_MAX);
        Header(
            self.payload.inline_len() as u64
                | u64::from(key_word(self.physical, self.key.len())) << KEY_SHIFT
                | (self.payload.type_name() as u64) << TYPE_SHIFT
                | (self.payload.encoding() as u64) << ENCODING_SHIFT
                | if self.expiry.is_some() { HAS_EXPIRY } else { 0 }
                | if self.in_wheel { IN_WHEEL } else { 0 }
                | self.trailer.map_or(0, trailer_flags),
        )
        .with_clock(self.clock)
    }

    /// Returns the number of bytes that the entry needs in its cell.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.header().trailer_offset() + self.trailer.map_or(0, Trailer::bytes)
    }

    /// Writes the entry into a new cell. Returns the draft as the error if the allocation fails.
    #[inline]
    pub fn place(self, slab: &Slab) -> Result<Handle, Self> {
        let header = self.header();
        let Some(handle) = slab.allocate(self.bytes()) else { return Err(self) };
        // SAFETY: the cell has `self.bytes()` bytes and holds nothing.
        unsafe { write(slab.pointer(&handle), header, self, true) };
        Ok(handle)
    }
}

/// Writes an entry into a cell.
///
/// # Safety
/// The cell has `draft.bytes()` bytes, and owns no value outside the slab. `header` is that of `draft`. Neither the
/// draft's value nor its key (if `with_key` is set) overlaps the cell.
#[allow(clippy::cast_ptr_alignment)] // Cells are 8-aligned, and so are their 64-bit fields.
#[inline]
unsafe fn write(start: NonNull<u8>, header: Header, draft: Draft<'_>, with_key: bool) {
    let start = start.as_ptr();
    // SAFETY: all offsets are within `draft.bytes()`; cells are 8-aligned, as is everything
    // written as a word; the caller rules out overlaps.
    unsafe {
        start.cast::<u64>().write(header.0);
        if let Some(expiry) = draft.expiry {
            start.add(HEADER_BYTES).cast::<u64>().write(expiry.to_word());
        }
        let key = start.add(header.key_offset());
        if with_key {
            key.copy_from_nonoverlapping(draft.key.as_ptr(), draft.key.len());
        }
        let value = key.add(header.key_len());
        match draft.payload {
            Payload::Text(text) | Payload::Packed(_, text) => {
                value.copy_from_nonoverlapping(text.as_ptr(), text.len());
            }
            Payload::Integer(integer) => {
                let bytes = integer.to_le_bytes();
                value.copy_from_nonoverlapping(bytes.as_ptr(), header.value_len());
            }
            Payload::Outside(bytes, charged) => {
                let place = start.add(header.outside_offset()).cast::<Outside>();
                place.write(Outside { heap: HeapValue::Blob(bytes), charged });
            }
            Payload::Large(large, charged) => {
                let place = start.add(header.outside_offset()).cast::<Outside>();
                place.write(Outside { heap: HeapValue::Other(Other::Large(large)), charged });
            }
            Payload::Chunked(codec, chunks) => {
                let (place, charged) = (start.add(header.outside_offset()), chunks.charged());
                let heap = HeapValue::Other(Other::Chunks(chunks));
                place.cast::<Outside>().write(Outside { heap, charged });
                value.cast::<[u8; Codec::FULL_BYTES]>().write(codec.to_bytes());
            }
            Payload::Compressed(codec, block) => {
                assert!(block.len() <= INLINE_BLOCK_BYTES_MAX, "its length fits the header");
                value.copy_from_nonoverlapping(codec.to_bytes().as_ptr(), Codec::BYTES);
                value.add(Codec::BYTES).copy_from_nonoverlapping(block.as_ptr(), block.len());
            }
            Payload::Cold(cold) => value.cast::<[u8; ColdValue::BYTES]>().write(cold.to_bytes()),
        }
        if let Some(trailer) = draft.trailer {
            write_trailer(start.add(header.trailer_offset()), trailer);
        }
    }
}

#[inline]
fn trailer_flags(trailer: &Trailer) -> u64 {
    trailer.stamp.map_or(0, |_| HAS_STAMP) | if trailer.has_extras() { HAS_EXTRAS } else { 0 }
}

/// # Safety
/// `trailer.bytes()` bytes may be written at `to`.
unsafe fn write_trailer(mut to: *mut u8, trailer: &Trailer) {
    // SAFETY: the pieces add up to `trailer.bytes()`, and do not overlap the cell.
    trailer.encode(|piece| unsafe {
        to.copy_from_nonoverlapping(piece.as_ptr(), piece.len());
        to = to.add(piece.len());
    });
}

/// A view of a live entry.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    start: NonNull<u8>,
    life: PhantomData<&'a Handle>,
}

impl<'a> Entry<'a> {
    #[inline]
    pub fn of(slab: &'a Slab, handle: &'a Handle) -> Self {
        Self { start: slab.pointer(handle), life: PhantomData }
    }

    /// Returns the entry in the cell at `place`, for compaction.
    ///
    /// # Safety
    /// The conditions of `Slab::place_pointer` apply, and the cell holds an entry that stays valid for `'a`.
    pub unsafe fn at(slab: &'a Slab, place: CellPlace) -> Self {
        // SAFETY: guaranteed by the caller.
        Self { start: unsafe { slab.place_pointer(place) }, life: PhantomData }
    }

    /// Returns the entry's address, from which `from_place` can recreate the view.
    #[inline]
    pub fn place(self) -> NonNull<u8> {
        self.start
    }

    /// Recreates the view of an entry from the address that `place` returned.
    ///
    /// # Safety
    /// The entry is still at that address, and stays there for `'a`.
    #[inline]
    pub unsafe fn from_place(place: NonNull<u8>) -> Self {
        Self { start: place, life: PhantomData }
    }

    /// Sets the eviction bits. Other views of the entry see the change, because each of them reads the header on every
    /// access.
    #[inline]
    pub fn set_clock(self, clock: u8) {
        // SAFETY: a live cell begins with its header, 8-aligned; a store is used by one thread at a time.
        unsafe { self.start.cast::<u64>().write(self.header().with_clock(clock).0) };
    }

    /// Returns addresses in the cache lines that hold the entry's first 64 bytes, which cover a small entry completely.
    #[inline]
    pub fn lines(self) -> [*const u8; 2] {
        let start: *const u8 = self.start.as_ptr();
        [start, start.wrapping_add(63)]
    }

    #[inline]
    pub fn header(self) -> Header {
        // SAFETY: a live cell begins with its header, 8-aligned.
        Header(unsafe { self.start.cast::<u64>().read() })
    }

    /// Bytes of the cell that are used.
    #[inline]
    pub fn bytes(self) -> usize {
        let header = self.header();
        header.extras_offset() + if header.has_extras() { self.extras().0.len() } else { 0 }
    }

    #[inline(always)]
    pub fn is(self, physical: u8, key: &[u8]) -> bool {
        let header = self.header();
        (header.0 >> KEY_SHIFT) as u32 == key_word(physical, key.len())
            && same_bytes(self.key(), key)
    }

    #[inline]
    pub fn key(self) -> &'a [u8] {
        let header = self.header();
        // SAFETY: the header says where the key is; the cell lives as long as its handle.
        unsafe {
            let key = self.start.add(header.key_offset());
            std::slice::from_raw_parts(key.as_ptr(), header.key_len())
        }
    }

    #[inline]
    pub fn expiry(self) -> Option<Due> {
        let present = self.header().has_expiry();
        // SAFETY: the header indicates an expiry, which follows it and is 8-byte aligned.
        present
            .then(|| Due::from_word(unsafe { self.start.add(HEADER_BYTES).cast::<u64>().read() }))
    }

    #[inline]
    pub fn stamp(self) -> Option<Stamp> {
        let header = self.header();
        // SAFETY: the header indicates a stamp, which starts the trailer.
        (header.0 & HAS_STAMP != 0).then(|| unsafe {
            Stamp(u64::from_le_bytes(self.start.add(header.trailer_offset()).cast().read()))
        })
    }

    #[inline]
    pub fn dot(self) -> Option<Dot> {
        Some(Dot { stamp: self.stamp()?, incarnation: self.extras().incarnation()? })
    }

    #[inline]
    pub fn extras(self) -> Extras<'a> {
        let header = self.header();
        if !header.has_extras() {
            return Extras::NONE;
        }
        // SAFETY: the header indicates extras, which begin with their length.
        unsafe {
            let start = self.start.add(header.extras_offset());
            Extras(std::slice::from_raw_parts(
                start.as_ptr(),
                u16::from_le_bytes(start.cast().read()).into(),
            ))
        }
    }

    #[inline]
    pub fn trailer(self) -> Trailer {
        let extras = self.extras();
        Trailer {
            stamp: self.stamp(),
            attributes: extras.attributes(),
            records: extras.records().collect(),
        }
    }

    /// Returns the value's location in the cold file, if it is cold.
    #[inline]
    pub fn cold(self) -> Option<ColdValue> {
        match self.header().is_cold().then(|| self.stored())? {
            Stored::Cold(value) => Some(value),
            Stored::Plain(_) | Stored::Compressed(_) => None,
        }
    }

    /// Whether the entry is exempt from eviction.
    #[inline]
    pub fn is_kept(self) -> bool {
        self.header().has_extras() && self.extras().marks().contains(Marks::KEPT)
    }

    #[inline]
    pub fn is_due(self, now: Now) -> bool {
        self.expiry().is_some_and(|expiry| expiry.is_due(now))
    }

    #[inline]
    pub fn stored(self) -> Stored<'a> {
        if let Some(value) = self.plain() {
            return Stored::Plain(value);
        }
        let header = self.header();
        // SAFETY: the header describes the cell's layout, and byte arrays need no alignment.
        unsafe {
            let value = self.start.add(header.key_offset() + header.key_len());
            if header.is_cold() {
                return Stored::Cold(ColdValue::from_bytes(value.cast().read()));
            }
            if header.is_outside()
                && let HeapValue::Other(Other::Chunks(chunks)) = &self.outside().heap
            {
                let codec = Codec::from_bytes(value.cast().read()).expect("it has a dictionary");
                let blocks = StoredBytes::Chunked(chunks);
                return Stored::Compressed(Compressed { codec, blocks });
            }
            let bytes = std::slice::from_raw_parts(value.as_ptr(), header.value_len());
            Stored::Compressed(Compressed::from_bytes(bytes))
        }
    }

    /// Returns the value, or None if it is compressed or cold. Integers and collections are always plain.
    #[inline(always)]
    pub fn plain(self) -> Option<Value<'a>> {
        let header = self.header();
        if header.0 & TYPE_MASK != 0 {
            return Some(Value::Collection(self.collection()));
        }
        // SAFETY: the header describes the cell's layout, and integers are read unaligned.
        unsafe {
            let value = self.start.add(header.key_offset() + header.key_len());
            Some(match header.encoding() {
                Encoding::Text => {
                    Value::Text(std::slice::from_raw_parts(value.as_ptr(), header.value_len()))
                }
                Encoding::Integer1 => Value::Integer(i64::from(value.cast::<i8>().read())),
                Encoding::Integer2 => {
                    Value::Integer(i64::from(value.cast::<i16>().read_unaligned()))
                }
                Encoding::Integer4 => {
                    Value::Integer(i64::from(value.cast::<i32>().read_unaligned()))
                }
                Encoding::Integer8 => Value::Integer(value.cast::<i64>().read_unaligned()),
                Encoding::Outside => match &self.outside().heap {
                    HeapValue::Blob(bytes) => Value::Blob(bytes),
                    HeapValue::Other(Other::Chunks(_)) => return None,
                    HeapValue::Other(Other::Large(_)) => {
                        unreachable!("a string is not a collection")
                    }
                },
                Encoding::Compressed | Encoding::Cold => return None,
            })
        }
    }

    /// Returns the collection. Panics if the value is a string.
    #[inline]
    pub fn collection(self) -> CollectionView<'a> {
        let header = self.header();
        let type_name = header.type_name();
        assert!(type_name != TypeName::String, "a string is not a collection");
        // SAFETY: the header describes the cell's layout.
        unsafe {
            if header.is_outside() {
                let HeapValue::Other(Other::Large(large)) = &self.outside().heap else {
                    unreachable!("a collection is not a string");
                };
                return CollectionView {
                    type_name,
                    body: BodyView::Large(large),
                    large: Some(large),
                };
            }
            let block = self.start.add(header.key_offset() + header.key_len());
            let block = std::slice::from_raw_parts(block.as_ptr(), header.value_len());
            CollectionView { type_name, body: BodyView::Packed(block), large: None }
        }
    }

    /// Returns the collection, if it is a large one.
    #[inline]
    pub fn large(self) -> Option<&'a Collection> {
        // SAFETY: `outside` is only called if the header indicates a value outside the slab.
        match &self.header().is_outside().then(|| unsafe { self.outside() })?.heap {
            HeapValue::Other(Other::Large(large)) => Some(large),
            HeapValue::Blob(_) | HeapValue::Other(Other::Chunks(_)) => None,
        }
    }

    /// Returns the reference to the value outside the slab.
    ///
    /// # Safety
    /// `Header::is_outside` must be true for this entry.
    #[inline]
    unsafe fn outside(self) -> &'a Outside {
        // SAFETY: guaranteed by the caller. The cell lives for `'a`.
        unsafe { self.start.add(self.header().outside_offset()).cast::<Outside>().as_ref() }
    }

    /// Returns the bytes charged for the value outside the slab, or 0 if it is inline.
    #[inline]
    pub fn charged(self) -> usize {
        if self.header().is_outside() {
            // SAFETY: `is_outside` was just checked.
            unsafe { self.outside() }.charged
        } else {
            0
        }
    }
}

/// Replaces the header. Only the eviction bits, the database, `IN_WHEEL` and `SPILLED` may differ from the old one.
#[inline]
pub fn set_header(slab: &Slab, handle: &mut Handle, header: Header) {
    let start = slab.pointer(handle);
    debug_assert_eq!(
        (header.0 ^ Entry::of(slab, handle).header().0)
            & !(CLOCK_MASK | IN_WHEEL | SPILLED | 0xFF << DATABASE_SHIFT),
        0,
        "the layout bits must not change"
    );
    // SAFETY: the handle is borrowed exclusively, so no view of the cell exists.
    unsafe { start.cast::<u64>().write(header.0) };
}

/// Overwrites the expiry of an entry that already has one.
#[inline]
pub fn set_expiry(slab: &Slab, handle: &mut Handle, expiry: Due) {
    assert!(Entry::of(slab, handle).header().has_expiry(), "the entry has this field");
    // SAFETY: the entry has an expiry field, and the handle is borrowed exclusively.
    unsafe { slab.pointer(handle).add(HEADER_BYTES).cast::<u64>().write(expiry.to_word()) };
}

/// Changes the dot of an entry that has one.
#[inline]
pub fn set_dot(slab: &Slab, handle: &mut Handle, dot: Dot) {
    let entry = Entry::of(slab, handle);
    assert!(entry.dot().is_some(), "the entry has this field");
    let header = entry.header();
    // SAFETY: the entry has both fields, byte arrays need no alignment, and the handle is borrowed exclusively.
    unsafe {
        entry.start.add(header.trailer_offset()).cast().write(dot.stamp.0.to_le_bytes());
        entry
            .start
            .add(header.extras_offset() + HEAD_BYTES)
            .cast()
            .write(dot.incarnation.0.to_le_bytes());
    }
}

/// Overwrites an entry in its cell. Returns the draft as the error if the size class or the tags would change, or if
/// the old or new value is outside the slab, compressed, cold or marked as spilled.
#[inline]
pub fn overwrite<'d>(slab: &Slab, handle: &mut Handle, draft: Draft<'d>) -> Result<(), Draft<'d>> {
    let entry = Entry::of(slab, handle);
    let (old, new) = (entry.header(), draft.header());
    if old.has_reference() || new.has_reference() || !is_same_class(entry.bytes(), draft.bytes()) {
        return Err(draft);
    }
    if (old.has_extras() || new.has_extras()) && !has_same_accounting(entry, &draft) {
        return Err(draft);
    }
    // The key moves only if an expiry is added or removed. The draft's key cannot point into the cell, because the
    // handle is borrowed mutably.
    let with_key = old.key_offset() != new.key_offset();
    // SAFETY: the size class is unchanged, so the cell has room. It owns no value outside the slab, and the draft does
    // not overlap it.
    unsafe { write(slab.pointer(handle), new, draft, with_key) };
    Ok(())
}

/// Whether a draft has the tags of an entry, and belongs in the same eviction queue.
fn has_same_accounting(entry: Entry<'_>, draft: &Draft<'_>) -> bool {
    draft.trailer.is_some_and(|new| {
        entry.extras().marks() == new.attributes.marks
            && entry.header().has_expiry() == draft.expiry.is_some()
            && entry.extras().records().eq(new.records.iter().copied())
    })
}

/// Overwrites a short string in place, if the size class is unchanged and no trailer has to move. Returns whether the
/// value was written. The key, expiry and trailer are kept, and `used` maps the old eviction bits to the new ones.
#[inline(always)]
pub fn overwrite_string(
    slab: &Slab,
    handle: &mut Handle,
    payload: &Payload<'_>,
    used: impl FnOnce(u8) -> u8,
) -> bool {
    let digits;
    let value = match *payload {
        Payload::Text(text) => text,
        Payload::Integer(integer) => {
            digits = integer.to_le_bytes();
            &digits[..payload.inline_len()]
        }
        Payload::Outside(..)
        | Payload::Packed(..)
        | Payload::Large(..)
        | Payload::Compressed(..)
        | Payload::Chunked(..)
        | Payload::Cold(_) => return false,
    };
    let entry = Entry::of(slab, handle);
    let old = entry.header();
    if old.0 & TYPE_MASK != 0 || old.has_reference() {
        return false;
    }
    let offset = old.key_offset() + old.key_len();
    if value.len() != old.value_len()
        && (old.has_trailer() || !is_same_class(old.trailer_offset(), offset + value.len()))
    {
        return false;
    }
    let kept = old.0 & !(ENCODING_MASK | VALUE_LEN_MASK);
    let new = Header(kept | (payload.encoding() as u64) << ENCODING_SHIFT | value.len() as u64);
    // SAFETY: the cell has room, because the length or the size class is unchanged. The handle is borrowed exclusively,
    // so the value does not point into the cell.
    unsafe {
        entry.start.cast::<u64>().write(new.with_clock(used(old.clock())).0);
        entry.start.add(offset).as_ptr().copy_from_nonoverlapping(value.as_ptr(), value.len());
    }
    true
}

/// Whether entries of these two lengths have the same size class.
#[inline]
fn is_same_class(bytes: usize, other: usize) -> bool {
    Class::of_entry(bytes).is_some_and(|class| Some(class) == Class::of_entry(other))
}

/// Takes a long string and its memory charge out of an entry, and leaves an empty string.
pub fn take_outside(slab: &Slab, handle: &mut Handle) -> Option<(Bytes, usize)> {
    let Outside { heap: HeapValue::Blob(bytes), charged } = outside_mut(slab, handle)? else {
        return None;
    };
    Some((std::mem::take(bytes), std::mem::take(charged)))
}

/// Takes a large collection and its memory charge out of an entry. A collection must be put back before the entry is
/// read again.
#[inline(always)]
pub fn take_large(slab: &Slab, handle: &mut Handle) -> Option<(Arc<Collection>, usize)> {
    let outside = outside_mut(slab, handle)?;
    if !matches!(outside.heap, HeapValue::Other(Other::Large(_))) {
        return None;
    }
    let nothing = Outside { heap: HeapValue::Blob(Bytes::new()), charged: 0 };
    let Outside { heap: HeapValue::Other(Other::Large(large)), charged } =
        std::mem::replace(outside, nothing)
    else {
        unreachable!("checked above");
    };
    Some((large, charged))
}

/// Replaces the long string of an entry, and its memory charge.
pub fn put_outside(slab: &Slab, handle: &mut Handle, bytes: Bytes, charged: usize) {
    let outside = outside_mut(slab, handle).expect("the entry has this field");
    *outside = Outside { heap: HeapValue::Blob(bytes), charged };
}

/// Puts a large collection into an entry after `take_large`.
#[inline(always)]
pub fn put_large(slab: &Slab, handle: &mut Handle, large: Arc<Collection>, charged: usize) {
    let outside = outside_mut(slab, handle).expect("the entry has this field");
    *outside = Outside { heap: HeapValue::Other(Other::Large(large)), charged };
}

/// Sets the bytes charged for a value outside the slab.
#[inline]
pub fn recharge(slab: &Slab, handle: &mut Handle, charged: usize) {
    outside_mut(slab, handle).expect("it is outside").charged = charged;
}

/// Returns the entry's `Outside`, if its value is outside the slab.
#[inline]
fn outside_mut<'a>(slab: &Slab, handle: &'a mut Handle) -> Option<&'a mut Outside> {
    let entry = Entry::of(slab, handle);
    if !entry.header().is_outside() {
        return None;
    }
    let offset = entry.header().outside_offset();
    // SAFETY: the header indicates an `Outside` at this offset, and the handle is borrowed exclusively for as long as
    // the reference lives.
    Some(unsafe { slab.pointer(handle).add(offset).cast::<Outside>().as_mut() })
}

/// Frees an entry's cell, and drops its string if that is outside the slab. A large collection is returned, so that the
/// caller can free it in slices.
#[must_use]
#[inline]
pub fn free(slab: &Slab, handle: Handle) -> Option<Arc<Collection>> {
    let entry = Entry::of(slab, &handle);
    let large = if entry.header().is_outside() { take_heap_value(slab, &handle) } else { None };
    slab.free(handle);
    large
}

#[cold]
fn take_heap_value(slab: &Slab, handle: &Handle) -> Option<Arc<Collection>> {
    let entry = Entry::of(slab, handle);
    let offset = entry.header().outside_offset();
    // SAFETY: the value is moved out only once, right before the cell is freed.
    let outside = unsafe { slab.pointer(handle).add(offset).cast::<Outside>().read() };
    match outside.heap {
        HeapValue::Blob(_) | HeapValue::Other(Other::Chunks(_)) => None,
        HeapValue::Other(Other::Large(large)) => Some(large),
    }
}

/// Copies a string's entry into a new cell, with another string as its value. Returns None if the allocation fails.
pub fn with_value(slab: &Slab, entry: Entry<'_>, payload: Payload<'_>) -> Option<Handle> {
    let old = entry.header();
    debug_assert!(old.type_name() == TypeName::String && payload.type_name() == TypeName::String);
    let draft = Draft {
        physical: old.physical(),
        key: entry.key(),
        payload,
        expiry: entry.expiry(),
        trailer: None,
        clock: old.clock(),
        in_wheel: old.in_wheel(),
    };
    let new = Header(draft.header().0 | old.0 & (HAS_TRAILER | SPILLED));
    let trailer_bytes = entry.bytes() - old.trailer_offset();
    let handle = slab.allocate(new.trailer_offset() + trailer_bytes)?;
    let start = slab.pointer(&handle);
    // SAFETY: the new cell has room for the draft and the trailer, and overlaps nothing.
    unsafe {
        write(start, new, draft, true);
        start
            .add(new.trailer_offset())
            .copy_from_nonoverlapping(entry.start.add(old.trailer_offset()), trailer_bytes);
    }
    Some(handle)
}

/// Moves an entry to another cell of its size class. Returns false and changes nothing if the allocation fails.
pub fn relocate(slab: &Slab, handle: &mut Handle) -> bool {
    let bytes = Entry::of(slab, handle).bytes();
    let Some(to) = slab.allocate(bytes) else { return false };
    // SAFETY: the cells are distinct, and both have `bytes` bytes. Ownership of a value outside the slab moves with the
    // copy, because the old cell is freed without dropping it.
    unsafe { slab.pointer(&to).copy_from_nonoverlapping(slab.pointer(handle), bytes) };
    slab.free(std::mem::replace(handle, to));
    true
}

/// Sets the expiry and trailer of an entry, and moves it to a new cell if its size class changes. A newly added expiry
/// is marked `IN_WHEEL`, so the caller must schedule it.
pub fn reshape(slab: &Slab, handle: &mut Handle, expiry: Option<Due>, trailer: &Trailer) {
    let old = Entry::of(slab, handle).header();
    let in_wheel = if old.has_expiry() { old.0 & IN_WHEEL } else { IN_WHEEL };
    let flags = if expiry.is_some() { HAS_EXPIRY | in_wheel } else { 0 } | trailer_flags(trailer);
    let new = Header(old.0 & !(HAS_EXPIRY | IN_WHEEL | HAS_TRAILER) | flags);
    let (rest, bytes) =
        (old.trailer_offset() - old.outside_offset(), new.trailer_offset() + trailer.bytes());
    let to = if is_same_class(Entry::of(slab, handle).bytes(), bytes) {
        None
    } else {
        Some(slab.allocate(bytes).expect("the system is out of memory for a slab cell"))
    };
    let from = slab.pointer(handle);
    let start = to.as_ref().map_or(from, |to| slab.pointer(to));
    // SAFETY: both cells have room for their entries. The key and value are moved with `copy_to`, which allows overlap.
    // If the cell changes, the old one is freed without dropping anything.
    unsafe {
        let rest_to = start.add(new.outside_offset());
        from.add(old.outside_offset()).copy_to(rest_to, rest);
        start.cast::<u64>().write(new.0);
        if let Some(at) = expiry {
            start.add(HEADER_BYTES).cast::<u64>().write(at.to_word());
        }
        write_trailer(start.add(new.trailer_offset()).as_ptr(), trailer);
    }
    if let Some(to) = to {
        slab.free(std::mem::replace(handle, to));
    }
}
