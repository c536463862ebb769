//! This module defines an owned byte string that takes eight bytes. Up to seven bytes are stored inline, and longer
//! strings are in one allocation that starts with their length. Large hashes and sets store their elements in this
//! form. All unsafe code of the collections is here.
//!
//! ```text
//! inline: | length << 1 | 1 | bytes 7 |     on the heap: the address of | length 1, 3 or 5 | bytes |
//! ```
//! The length in an allocation is one byte if it is below 253, and otherwise 253 followed by two bytes or 254 followed
//! by four. Addresses are even, so the lowest bit of the handle's first byte, the *tag bit*, is 0 for a heap string and
//! 1 for an inline one.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::NonNull;

use crate::memory::account::size_class;
use crate::memory::relocation::Defragging;

/// The maximum length of a string that is stored inline.
pub const INLINE_BYTES_MAX: usize = 7;

/// The maximum length of a string. The protocol's limits are far lower.
pub const THIN_BYTES_MAX: usize = u32::MAX as usize;

/// Lengths below this are written in one byte.
const SHORT_LEN_END: usize = 253;
const LEN_2: u8 = 253;
const LEN_4: u8 = 254;

/// `is_inline` reads a pointer's lowest bit from its first byte, which requires a little-endian target.
const _: () = assert!(cfg!(target_endian = "little"));
const _: () = assert!(size_of::<Thin>() == 8 && size_of::<usize>() == 8);

#[derive(Clone, Copy)]
union Stored {
    inline_bytes: [u8; 8],
    pointer: NonNull<u8>,
}

/// An owned byte string with an eight-byte handle.
pub struct Thin {
    place: Stored,
}

// SAFETY: a `Thin` is the sole owner of its allocation, which any thread may free.
unsafe impl Send for Thin {}
// SAFETY: a shared reference only reads.
unsafe impl Sync for Thin {}

/// Returns the size of the length prefix in an allocation.
#[inline]
fn head_len(len: usize) -> usize {
    match len {
        0..SHORT_LEN_END => 1,
        SHORT_LEN_END..0x1_0000 => 3,
        _ => 5,
    }
}

/// Returns the allocation layout for a string of `len` bytes. The alignment of 2 keeps the pointer's lowest bit clear,
/// since that bit marks inline strings.
#[inline]
fn layout(len: usize) -> Layout {
    Layout::from_size_align(head_len(len) + len, 2).expect("at most 4 GiB and 4 bytes")
}

impl Thin {
    /// Returns the first and last address of the allocation's first `bytes` bytes, or `None` for an inline string. They
    /// are only prefetch hints, and may point past the allocation.
    #[inline]
    pub fn lines(&self, bytes: usize) -> Option<[*const u8; 2]> {
        if self.is_inline() {
            return None;
        }
        // SAFETY: the string is not inline, so the union holds a pointer.
        let start: *const u8 = unsafe { self.place.pointer }.as_ptr();
        Some([start, start.wrapping_add(bytes - 1)])
    }

    /// Copies `bytes` into a new string.
    ///
    /// # Panics
    /// If the length exceeds `THIN_BYTES_MAX`.
    #[inline]
    pub fn new(bytes: &[u8]) -> Self {
        Self::concat(&[bytes])
    }

    /// Concatenates `parts` into a new string.
    ///
    /// # Panics
    /// If the total length exceeds `THIN_BYTES_MAX`.
    pub fn concat(parts: &[&[u8]]) -> Self {
        let len = parts.iter().map(|part| part.len()).sum();
        if len <= INLINE_BYTES_MAX {
            let mut inline_bytes = [0; 8];
            inline_bytes[0] = (len as u8) << 1 | 1;
            let mut at = 1;
            for part in parts {
                inline_bytes[at..at + part.len()].copy_from_slice(part);
                at += part.len();
            }
            return Self { place: Stored { inline_bytes } };
        }
        assert!(len <= THIN_BYTES_MAX, "requests are bounded far below");
        let layout = layout(len);
        // SAFETY: the layout has at least nine bytes.
        let Some(start) = NonNull::new(unsafe { alloc(layout) }) else {
            handle_alloc_error(layout)
        };
        // SAFETY: the length prefix and the parts fill the allocation exactly. It is new, so it overlaps no part.
        unsafe {
            let mut at = write_head(start, len);
            for part in parts {
                at.as_ptr().copy_from_nonoverlapping(part.as_ptr(), part.len());
                at = at.add(part.len());
            }
        }
        Self { place: Stored { pointer: start } }
    }

    /// Replaces the contents with the concatenation of `parts`. Reuses the allocation if the length is unchanged.
    pub fn assign(&mut self, parts: &[&[u8]]) {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if len != self.len() {
            *self = Self::concat(parts);
            return;
        }
        let mut rest = self.as_mut_slice();
        for part in parts {
            let (place, behind) = rest.split_at_mut(part.len());
            place.copy_from_slice(part);
            rest = behind;
        }
    }

    /// Reallocates a heap string if its memory page is mostly free, to reduce fragmentation.
    pub fn defrag(&mut self, slice: &mut Defragging) {
        let (pointer, bytes) = (self.as_slice().as_ptr(), self.heap_bytes());
        // SAFETY: unless `heap_bytes` is 0, the string is in an allocation of that size.
        unsafe { slice.relocate(pointer, bytes, 0, || *self = self.clone()) };
    }

    #[inline]
    fn is_inline(&self) -> bool {
        // SAFETY: both variants of the union initialise all eight bytes.
        unsafe { self.place.inline_bytes[0] & 1 != 0 }
    }

    /// Returns the address and length of the string.
    #[inline]
    fn span(&self) -> (NonNull<u8>, usize) {
        if self.is_inline() {
            // SAFETY: the tag bit shows that the string is inline.
            let inline_bytes = unsafe { &self.place.inline_bytes };
            return (NonNull::from(&inline_bytes[1]), usize::from(inline_bytes[0] >> 1));
        }
        // SAFETY: the union points to an allocation that starts with the length prefix written by `concat`.
        unsafe {
            let start = self.place.pointer;
            match start.read() {
                LEN_2 => (start.add(3), usize::from(start.add(1).cast::<u16>().read_unaligned())),
                LEN_4 => (start.add(5), start.add(1).cast::<u32>().read_unaligned() as usize),
                short => (start.add(1), usize::from(short)),
            }
        }
    }

    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        if self.is_inline() {
            // SAFETY: the tag bit shows that the string is inline.
            let inline_bytes = unsafe { &self.place.inline_bytes };
            return &inline_bytes[1..=usize::from(inline_bytes[0] >> 1)];
        }
        let (start, len) = self.span();
        // SAFETY: the allocation holds `len` bytes at `start`, and lives as long as `self`.
        unsafe { std::slice::from_raw_parts(start.as_ptr(), len) }
    }

    #[inline]
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        if self.is_inline() {
            // SAFETY: the tag bit shows that the string is inline.
            let inline_bytes = unsafe { &mut self.place.inline_bytes };
            let len = usize::from(inline_bytes[0] >> 1);
            return &mut inline_bytes[1..=len];
        }
        let (start, len) = self.span();
        // SAFETY: the allocation holds `len` bytes at `start`, and `self` is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(start.as_ptr(), len) }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.span().1
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the real size of the allocation, or 0 for an inline string.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        if self.is_inline() { 0 } else { size_class(layout(self.len()).size()) }
    }
}

/// Writes the length prefix, and returns the address after it.
///
/// # Safety
/// `start` must be valid for writes of `head_len(len)` bytes.
#[inline]
unsafe fn write_head(start: NonNull<u8>, len: usize) -> NonNull<u8> {
    // SAFETY: the caller guarantees room for the prefix, and multi-byte lengths use unaligned writes.
    unsafe {
        match head_len(len) {
            1 => start.write(len as u8),
            3 => {
                start.write(LEN_2);
                start.add(1).cast::<u16>().write_unaligned(len as u16);
            }
            _ => {
                start.write(LEN_4);
                start.add(1).cast::<u32>().write_unaligned(len as u32);
            }
        }
        start.add(head_len(len))
    }
}

impl Drop for Thin {
    #[inline]
    fn drop(&mut self) {
        if !self.is_inline() {
            let layout = layout(self.len());
            // SAFETY: `concat` allocated it with the layout of this length, and nothing else frees it.
            unsafe { dealloc(self.place.pointer.as_ptr(), layout) };
        }
    }
}

impl Clone for Thin {
    fn clone(&self) -> Self {
        Self::new(self.as_slice())
    }
}

impl PartialEq for Thin {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Thin {}

impl std::fmt::Debug for Thin {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Thin({:?})", self.as_slice().escape_ascii().to_string())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bytes_of_every_length_class_round_trip() {
        for len in [0, 1, 6, 7, 8, 9, 252, 253, 254, 255, 256, 16_384, 65_535, 65_536, 3_000_000] {
            let bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let thin = Thin::new(&bytes);
            assert_eq!(thin.as_slice(), bytes);
            assert_eq!((thin.len(), thin.is_empty()), (len, len == 0));
            let heap = if len <= 7 { 0 } else { size_class(head_len(len) + len) };
            assert_eq!(thin.heap_bytes(), heap, "{len}");
            let copy = thin.clone();
            drop(thin);
            assert_eq!(copy.as_slice(), bytes);
        }
    }

    #[test]
    fn a_clone_is_independent() {
        for text in [&b"short"[..], b"a long text that stands outside"] {
            let mut first = Thin::new(text);
            let second = first.clone();
            assert_eq!(first, second);
            first.as_mut_slice()[0] ^= 1;
            assert_ne!(first, second);
            assert_eq!(second.as_slice(), text);
        }
    }

    #[test]
    fn it_crosses_threads() {
        let thin = Thin::new(b"made here, freed there");
        let there = std::thread::spawn(move || thin.len());
        assert_eq!(there.join().expect("no panic"), 22);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        #[test]
        fn assigning_equals_creating(
            first in prop::collection::vec(any::<u8>(), 0..20),
            parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 0..4),
        ) {
            let whole = parts.concat();
            let parts: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
            let joined = Thin::concat(&parts);
            prop_assert_eq!(joined.as_slice(), &whole);
            let mut thin = Thin::new(&first);
            thin.assign(&parts);
            prop_assert_eq!(thin.as_slice(), &whole);
            let mut same = Thin::new(&vec![0; whole.len()]);
            same.assign(&parts);
            prop_assert_eq!(same.as_slice(), &whole);
        }
    }
}
