//! Implements LZF on buffers that are reused. The crate `lzf` allocates for every string, and clears a table of 512 KiB
//! to compress one, so it only serves as the reference in tests.
//!
//! ```text
//! literals: | 000 | count - 1: 5 bits | bytes |
//! match:    | length - 2: 3 bits | distance - 1: high 5 bits | more length 8, if the 3 bits are 7 | low 8 bits |
//! ```

/// Replaces the contents of `out`. Returns None unless `packed` expands to exactly `length` bytes.
pub fn expand(mut packed: &[u8], length: usize, out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    out.try_reserve_exact(length).ok()?;
    let byte = |packed: &mut &[u8]| packed.split_off_first().map(|byte| usize::from(*byte));
    while let Some(first) = byte(&mut packed) {
        let room = length - out.len();
        if first >> 5 == 0 {
            out.extend_from_slice(packed.split_off(..=first).filter(|it| it.len() <= room)?);
            continue;
        }
        let mut left = 2 + (first >> 5) + if first >> 5 == 7 { byte(&mut packed)? } else { 0 };
        let distance = ((first & 31) << 8 | byte(&mut packed)?) + 1;
        let from = out.len().checked_sub(distance).filter(|_| left <= room)?;
        // A match may overlap its own result.
        while left > 0 {
            let count = left.min(out.len() - from);
            out.extend_from_within(from..from + count);
            left -= count;
        }
    }
    (out.len() == length).then_some(())
}

const LITERALS_MAX: usize = 32;
const MATCH_BYTES_MAX: usize = 264;
const DISTANCE_MAX: usize = 8192;
const TABLE_BITS: u32 = 13;
/// The shortest string that is compressed. Shorter ones save too little to be worth the time.
const TEXT_BYTES_MIN: usize = 64;
/// The minimum saving, which covers the extra length field of a compressed string.
const GAIN_BYTES_MIN: usize = 8;

pub struct Compressor {
    /// For each hash of four bytes, the low 16 bits of the position where it last occurred. It need not be cleared
    /// between strings, because every candidate match is checked against the text.
    table: Vec<u16>,
    packed: Vec<u8>,
}

impl Default for Compressor {
    fn default() -> Self {
        Self { table: vec![0; 1 << TABLE_BITS], packed: Vec::new() }
    }
}

impl Compressor {
    /// Returns the compressed bytes, or None if compression is not worthwhile.
    #[inline]
    pub fn compress(&mut self, text: &[u8]) -> Option<&[u8]> {
        if text.len() < TEXT_BYTES_MIN {
            return None;
        }
        let rest = self.write_matches(text);
        let length = self.packed.len() + rest.len() + rest.len().div_ceil(LITERALS_MAX);
        (length + GAIN_BYTES_MIN <= text.len()).then(|| {
            self.write_literals(rest);
            &self.packed[..]
        })
    }

    /// Compresses one part of a string, even if that makes it longer. The concatenated results encode the whole string.
    pub fn compress_part(&mut self, part: &[u8]) -> &[u8] {
        let rest = self.write_matches(part);
        self.write_literals(rest);
        &self.packed
    }

    /// Clears the hash table, so that compressing the same parts again gives the same output.
    pub fn restart(&mut self) {
        self.table.fill(0);
    }

    /// Encodes the text up to the end of its last match, and returns the rest.
    fn write_matches<'a>(&mut self, text: &'a [u8]) -> &'a [u8] {
        self.packed.clear();
        let word_at = |at: usize| Some(u32::from_le_bytes(*text.get(at..)?.first_chunk()?));
        let (mut at, mut written, mut misses) = (0, 0, 0);
        while let Some(word) = word_at(at) {
            let hash = (word.wrapping_mul(0x9E37_79B1) >> (32 - TABLE_BITS)) as usize;
            let last = std::mem::replace(&mut self.table[hash], at as u16);
            let distance = usize::from((at as u16).wrapping_sub(last));
            if !(1..=DISTANCE_MAX.min(at)).contains(&distance)
                || word_at(at - distance) != Some(word)
            {
                // The search skips ahead faster in incompressible data.
                misses += 1;
                at += 1 + misses / 32;
                continue;
            }
            let pairs = text[at..].iter().zip(&text[at - distance..]).take(MATCH_BYTES_MAX);
            let length = pairs.take_while(|(a, b)| a == b).count();
            self.write_literals(&text[written..at]);
            self.packed.push(((length - 2).min(7) << 5 | (distance - 1) >> 8) as u8);
            self.packed.extend(length.checked_sub(9).map(|more| more as u8));
            self.packed.push((distance - 1) as u8);
            (at, written, misses) = (at + length, at + length, 0);
        }
        &text[written..]
    }

    fn write_literals(&mut self, literals: &[u8]) {
        for run in literals.chunks(LITERALS_MAX) {
            self.packed.push(run.len() as u8 - 1);
            self.packed.extend_from_slice(run);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_agree_with_the_reference() {
        let (mut random, mut compressor) = (fastrand::Rng::with_seed(1), Compressor::default());
        let (mut out, mut compressed) = (Vec::new(), 0);
        for _ in 0..400 {
            let (bits, last) = (random.u32(6..18), u8::MAX >> random.u32(..8) >> 1);
            let text: Vec<u8> =
                (0..random.usize(..1 << bits)).map(|_| random.u8(..=last)).collect();
            let Some(mut packed) = compressor.compress(&text).map(<[u8]>::to_vec) else { continue };
            compressed += 1;
            assert_eq!(::lzf::decompress(&packed, text.len()).as_ref(), Ok(&text));
            for _ in 0..3 {
                let expected = ::lzf::decompress(&packed, text.len()).ok();
                let expanded = expand(&packed, text.len(), &mut out).map(|()| out.clone());
                assert_eq!(expanded, expected.filter(|it| it.len() == text.len()));
                let at = random.usize(..packed.len());
                packed[at] = random.u8(..);
            }
        }
        assert!(compressed > 100, "{compressed}");
    }
}
