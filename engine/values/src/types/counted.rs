//! This module defines the header of the packed blocks of lists and sorted sets, which holds the number of elements. An
//! empty block has no bytes.
//!
//! block: | count 2, little-endian | elements |

/// The offset of the first element.
pub const ELEMENTS: usize = 2;

pub fn packed_count(block: &[u8]) -> usize {
    block.first_chunk().map_or(0, |count| usize::from(u16::from_le_bytes(*count)))
}

/// Returns the encoded elements that follow the header.
pub fn packed_run(block: &[u8]) -> &[u8] {
    block.get(ELEMENTS..).unwrap_or_default()
}

/// Writes the element count. The block must already have a header.
pub fn set_packed_count(block: &mut [u8], count: usize) {
    block[..ELEMENTS].copy_from_slice(&(count as u16).to_le_bytes());
}
