//! This module defines the header of the packed blocks of hashes and sets, which holds the kind of block and the number
//! of elements. An empty block has no bytes, and reads as kind 0.
//!
//! head: | kind 2 bits | count 14 bits |, the high byte first

use super::PACKED_BYTES_MAX;

/// The size of the header, which is also the offset of the first element.
pub const HEAD_BYTES: usize = 2;

const COUNT_BITS: u32 = 14;
const COUNT_MASK: u16 = (1 << COUNT_BITS) - 1;

// Each element takes at least one byte, so the count always fits in the header.
const _: () = assert!(PACKED_BYTES_MAX <= COUNT_MASK as usize);

fn head(block: &[u8]) -> u16 {
    block.first_chunk().map_or(0, |head| u16::from_be_bytes(*head))
}

/// Returns the block's kind, which tells its format: for a hash, with or without expiries, and for a set, integers or
/// arbitrary members.
#[inline]
pub fn kind(block: &[u8]) -> u8 {
    (head(block) >> COUNT_BITS) as u8
}

/// Returns the number of elements in the block.
#[inline]
pub fn count(block: &[u8]) -> usize {
    usize::from(head(block) & COUNT_MASK)
}

/// Writes the header. An empty block is first extended to hold it.
pub fn set_head(block: &mut Vec<u8>, kind: u8, count: usize) {
    debug_assert!(kind < 4 && count <= usize::from(COUNT_MASK));
    if block.len() < HEAD_BYTES {
        block.resize(HEAD_BYTES, 0);
    }
    let head = u16::from(kind) << COUNT_BITS | count as u16;
    block[..HEAD_BYTES].copy_from_slice(&head.to_be_bytes());
}

/// Returns the encoded elements that follow the header.
#[inline]
pub fn elements(block: &[u8]) -> &[u8] {
    block.get(HEAD_BYTES..).unwrap_or_default()
}

/// Replaces a range of the block with the bytes that `write` appends.
pub fn replace(
    block: &mut Vec<u8>,
    range: std::ops::Range<usize>,
    write: impl FnOnce(&mut Vec<u8>),
) {
    block.drain(range.clone());
    let end = block.len();
    write(block);
    let added = block.len() - end;
    block[range.start..].rotate_right(added);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_round_trips() {
        let mut block = Vec::new();
        assert_eq!((kind(&block), count(&block), elements(&block)), (0, 0, &b""[..]));
        for (of, many) in [(0, 0), (1, 300), (3, PACKED_BYTES_MAX)] {
            set_head(&mut block, of, many);
            assert_eq!((kind(&block), count(&block), block.len()), (of, many, HEAD_BYTES));
        }
    }

    #[test]
    fn bytes_are_replaced_by_more_or_fewer() {
        for (range, by, result) in [
            (2..4, &b"xyz"[..], &b"abxyzef"[..]),
            (0..0, b"x", b"xabcdef"),
            (6..6, b"xy", b"abcdefxy"),
            (1..6, b"", b"a"),
        ] {
            let mut block = b"abcdef".to_vec();
            replace(&mut block, range, |out| out.extend_from_slice(by));
            assert_eq!(block, result);
        }
    }
}
