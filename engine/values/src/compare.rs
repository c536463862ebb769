//! This module compares keys, fields and members. Most are so short that calling `memcmp` costs more than comparing
//! them inline.

/// Returns `one == other`. Slices of 4 to 32 bytes are compared as a fixed-size prefix and suffix, which may overlap.
#[inline(always)]
pub fn same_bytes(one: &[u8], other: &[u8]) -> bool {
    #[inline(always)]
    fn same_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
        one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
    }
    one.len() == other.len()
        && match one.len() {
            8..=16 => same_ends::<8>(one, other),
            17..=32 => same_ends::<16>(one, other),
            4..8 => same_ends::<4>(one, other),
            _ => one == other,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_and_the_length_count() {
        for length in 0..70 {
            let one = vec![7; length];
            assert!(same_bytes(&one, &one.clone()) && !same_bytes(&one, &vec![7; length + 1]));
            for at in 0..length {
                let mut other = one.clone();
                other[at] = 8;
                assert!(!same_bytes(&one, &other), "byte {at} of {length}");
            }
        }
    }
}
