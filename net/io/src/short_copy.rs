//! This module appends short byte strings to a vector without calling `memcpy`. For a key or a short reply, the call and the
//! vector's bookkeeping cost more than the copy.

use std::mem::MaybeUninit;

/// The spare capacity of a vector, which is being filled.
pub struct Room<'a> {
    out: &'a mut Vec<u8>,
    /// The bytes from the vector's length up to `at` have been written. `end` is at most its capacity.
    at: usize,
    end: usize,
    start: *mut MaybeUninit<u8>,
}

impl<'a> Room<'a> {
    /// Makes room for so many bytes.
    #[inline(always)]
    pub fn new(out: &'a mut Vec<u8>, length: usize) -> Self {
        out.reserve(length);
        Self { at: out.len(), end: out.len() + length, start: out.as_mut_ptr().cast(), out }
    }

    /// Appends the bytes that have been put to the vector.
    #[inline(always)]
    pub fn finish(self) {
        // SAFETY: `put` has initialized the bytes up to `at`.
        unsafe { self.out.set_len(self.at) };
    }

    /// # Panics
    /// The bytes do not fit.
    #[inline(always)]
    pub fn put(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.end - self.at, "the bytes fit");
        // SAFETY: the range is within the spare capacity of the vector, which is borrowed exclusively.
        let to = unsafe { std::slice::from_raw_parts_mut(self.start.add(self.at), bytes.len()) };
        self.at += bytes.len();
        match bytes.len() {
            0 => {}
            1 => copy_ends::<1>(bytes, to),
            2..4 => copy_ends::<2>(bytes, to),
            4..8 => copy_ends::<4>(bytes, to),
            8..16 => copy_ends::<8>(bytes, to),
            16..=32 => copy_ends::<16>(bytes, to),
            33..=64 => copy_ends::<32>(bytes, to),
            _ => copy(bytes, to),
        }
    }
}

/// Copies the first and the last `N` bytes, which are all bytes of a slice of up to twice that length.
#[inline(always)]
fn copy_ends<const N: usize>(from: &[u8], to: &mut [MaybeUninit<u8>]) {
    let last = from.len() - N;
    copy(&from[..N], &mut to[..N]);
    copy(&from[last..][..N], &mut to[last..][..N]);
}

#[inline(always)]
fn copy(from: &[u8], to: &mut [MaybeUninit<u8>]) {
    assert!(from.len() == to.len(), "the lengths are equal");
    // SAFETY: both slices have this length, and an exclusive borrow overlaps no other.
    unsafe { from.as_ptr().copy_to_nonoverlapping(to.as_mut_ptr().cast(), from.len()) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_every_length_are_appended() {
        let bytes: Vec<u8> = (1..=100).collect();
        for length in 0..=bytes.len() {
            let (mut out, part) = (vec![0], &bytes[..length]);
            let mut room = Room::new(&mut out, 2 * length + 1);
            room.put(part);
            room.put(part);
            room.finish();
            assert_eq!(out, [&[0], part, part].concat());
        }
    }

    #[test]
    #[should_panic(expected = "the bytes fit")]
    fn nothing_is_written_beyond_the_room() {
        Room::new(&mut Vec::with_capacity(100), 2).put(&[1; 3]);
    }
}
