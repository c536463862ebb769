//! Implements a `HyperLogLog` in Redis's string encoding, byte for byte, so that values can move between servers.
//! It does not access the store.
//!
//! ```text
//! | "HYLL" | encoding 1 | 0 0 0 | estimate 8, little-endian | registers |
//! encoding 0, dense: 16384 registers of 6 bits, the first in the lowest bits of the first byte
//! encoding 1, sparse, runs of registers: 00llllll             l + 1 zeros
//!                                        01llllll llllllll    l + 1 zeros
//!                                        1vvvvvll             l + 1 times the value v + 1
//! ```
//!
//! The highest bit of the estimate marks it as stale. The low 14 bits of an element's 64-bit hash select a
//! register, which keeps the highest position seen of the lowest set bit among the remaining bits. The sources are
//! Flajolet et al. 2007 and, for the estimate, Ertl, "New cardinality estimation algorithms for `HyperLogLog`
//! sketches", 2017, algorithm 6.

/// The number of hash bits that select a register.
const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The number of remaining hash bits. A register's value is at most one more than this.
const VALUE_BITS: usize = 64 - INDEX_BITS as usize;
/// Bits of a dense register.
const REGISTER_BITS: usize = 6;

const MAGIC: &[u8; 4] = b"HYLL";
const ENCODING_AT: usize = 4;
const ESTIMATE_AT: usize = 8;
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * REGISTER_BITS / 8;
/// The default of `hll-sparse-max-bytes`, the size above which a sparse sketch becomes dense.
pub const SPARSE_BYTES_MAX: usize = 3000;

const HASH_SEED: u64 = 0xadc8_3b19;

/// The longest runs of zeros and of other values that one byte can encode.
const ZERO_RUN_MAX: usize = 64;
const VALUE_RUN_MAX: usize = 4;
/// The greatest value of a sparse register.
const SPARSE_VALUE_MAX: u8 = 32;
/// The number of runs that are checked for merging after a change, starting with the preceding run.
const MERGE_SCAN: usize = 5;

/// The error for a malformed sketch. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupted;

/// The 64-bit `MurmurHash2` for 64-bit machines ("64A") of Austin Appleby.
fn hash(bytes: &[u8]) -> u64 {
    const MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;
    let mix = |word: u64| {
        let word = word.wrapping_mul(MULTIPLIER);
        (word ^ word >> 47).wrapping_mul(MULTIPLIER)
    };
    let (words, rest) = bytes.as_chunks::<8>();
    let mut state = HASH_SEED ^ (bytes.len() as u64).wrapping_mul(MULTIPLIER);
    for word in words {
        state = (state ^ mix(u64::from_le_bytes(*word))).wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        state = (state ^ u64::from_le_bytes(last)).wrapping_mul(MULTIPLIER);
    }
    state = (state ^ state >> 47).wrapping_mul(MULTIPLIER);
    state ^ state >> 47
}

/// Returns the index of an element's register, and the element's value for it, from 1 to 51.
fn register_and_value(element: &[u8]) -> (usize, u8) {
    let hash = hash(element);
    let rest = hash >> INDEX_BITS | 1 << VALUE_BITS;
    (hash as usize & (REGISTERS - 1), rest.trailing_zeros() as u8 + 1)
}

/// A run of registers of one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    value: u8,
    registers: usize,
    /// The size of the run's encoding.
    bytes: usize,
}

impl Run {
    /// Decodes the run at the start of `bytes`, which must not be empty.
    fn read(bytes: &[u8]) -> Result<Self, Corrupted> {
        let head = bytes[0];
        let low = usize::from(head & 0x3f);
        Ok(match head >> 6 {
            0 => Self { value: 0, registers: low + 1, bytes: 1 },
            1 => {
                let next = usize::from(*bytes.get(1).ok_or(Corrupted)?);
                Self { value: 0, registers: (low << 8 | next) + 1, bytes: 2 }
            }
            _ => Self {
                value: (head >> 2 & 0x1f) + 1,
                registers: usize::from(head & 3) + 1,
                bytes: 1,
            },
        })
    }

    fn write(value: u8, registers: usize, out: &mut Vec<u8>) {
        match (value, registers) {
            (_, 0) => {}
            (0, 1..=ZERO_RUN_MAX) => out.push(registers as u8 - 1),
            (0, _) => {
                let length = registers - 1;
                out.extend_from_slice(&[0x40 | (length >> 8) as u8, length as u8]);
            }
            (_, _) => out.push(0x80 | (value - 1) << 2 | (registers as u8 - 1)),
        }
    }
}

/// Returns the byte index and the bit offset of a dense register's lowest bit.
fn dense_position(index: usize) -> (usize, u32) {
    (index * REGISTER_BITS / 8, (index * REGISTER_BITS % 8) as u32)
}

fn dense_get(registers: &[u8], index: usize) -> u8 {
    let (at, shift) = dense_position(index);
    // A register may span two bytes, but the last register has no second byte.
    let next = registers.get(at + 1).copied().unwrap_or(0);
    (u16::from_le_bytes([registers[at], next]) >> shift) as u8 & 0x3f
}

fn dense_set(registers: &mut [u8], index: usize, value: u8) {
    let (at, shift) = dense_position(index);
    let next = registers.get(at + 1).copied().unwrap_or(0);
    let pair = u16::from_le_bytes([registers[at], next]);
    let [low, high] = (pair & !(0x3f << shift) | u16::from(value) << shift).to_le_bytes();
    registers[at] = low;
    if let Some(next) = registers.get_mut(at + 1) {
        *next = high;
    }
}

/// Whether the bytes have a valid header and, for a dense sketch, the right length.
fn is_sketch(bytes: &[u8]) -> bool {
    bytes.len() >= HEADER_BYTES
        && bytes.starts_with(MAGIC)
        && match bytes[ENCODING_AT] {
            DENSE => bytes.len() == DENSE_BYTES,
            SPARSE => true,
            _ => false,
        }
}

/// Whether the bytes are a dense sketch that none of the elements would change.
pub fn dense_has_all(bytes: &[u8], elements: &[&[u8]]) -> bool {
    is_sketch(bytes)
        && bytes[ENCODING_AT] == DENSE
        && elements.iter().all(|element| {
            let (index, value) = register_and_value(element);
            dense_get(&bytes[HEADER_BYTES..], index) >= value
        })
}

/// An encoded sketch, and the size limit of its sparse encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sketch(Vec<u8>, usize);

impl Sketch {
    /// Returns an empty sketch, which is a single run of zeros.
    pub fn empty() -> Self {
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[..MAGIC.len()].copy_from_slice(MAGIC);
        bytes[ENCODING_AT] = SPARSE;
        Run::write(0, REGISTERS, &mut bytes);
        Self(bytes, SPARSE_BYTES_MAX)
    }

    /// Copies an encoded sketch. Returns None if `is_sketch` rejects the bytes.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        is_sketch(bytes).then(|| Self(bytes.to_vec(), SPARSE_BYTES_MAX))
    }

    /// Sets the size limit of the sparse encoding.
    pub fn with_sparse_limit(self, bytes_max: usize) -> Self {
        Self(self.0, bytes_max)
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn is_dense(&self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    fn estimate_word(&self) -> [u8; 8] {
        *self.0[ESTIMATE_AT..].first_chunk().expect("the header is whole")
    }

    /// Returns the cached estimate, unless it is stale.
    pub fn cached_estimate(&self) -> Option<u64> {
        i64::from_le_bytes(self.estimate_word()).try_into().ok()
    }

    pub fn cache_estimate(&mut self, estimate: u64) {
        self.0[ESTIMATE_AT..HEADER_BYTES].copy_from_slice(&estimate.to_le_bytes());
    }

    /// Marks the estimate as out of date; its other bits stay, as in Redis.
    pub fn invalidate_estimate(&mut self) {
        self.0[HEADER_BYTES - 1] |= 0x80;
    }

    /// Adds an element, and returns whether a register changed.
    pub fn add(&mut self, element: &[u8]) -> Result<bool, Corrupted> {
        let (index, value) = register_and_value(element);
        self.raise_one(index, value)
    }

    /// Raises each register to at least its value in `registers`.
    pub fn raise(&mut self, registers: &Registers) -> Result<(), Corrupted> {
        for (index, &value) in registers.0.iter().enumerate() {
            if value > 0 {
                self.raise_one(index, value)?;
            }
        }
        Ok(())
    }

    /// Raises a register to at least `value`, and returns whether it changed.
    fn raise_one(&mut self, index: usize, value: u8) -> Result<bool, Corrupted> {
        if self.is_dense() {
            let registers = &mut self.0[HEADER_BYTES..];
            let raises = dense_get(registers, index) < value;
            if raises {
                dense_set(registers, index, value);
            }
            return Ok(raises);
        }
        if value <= SPARSE_VALUE_MAX
            && let Some(raises) = self.raise_sparse(index, value)?
        {
            return Ok(raises);
        }
        self.make_dense()?;
        self.raise_one(index, value)
    }

    /// Implements `raise_one` for the sparse encoding. Returns None if the sketch would exceed its size limit.
    fn raise_sparse(&mut self, index: usize, value: u8) -> Result<Option<bool>, Corrupted> {
        let (mut at, mut before, mut first) = (HEADER_BYTES, None, 0);
        let run = loop {
            let run =
                Run::read(self.0.get(at..).filter(|rest| !rest.is_empty()).ok_or(Corrupted)?)?;
            if index < first + run.registers {
                break run;
            }
            (before, at, first) = (Some(at), at + run.bytes, first + run.registers);
        };
        if run.value >= value {
            return Ok(Some(false));
        }
        let mut parts = Vec::with_capacity(5);
        Run::write(run.value, index - first, &mut parts);
        Run::write(value, 1, &mut parts);
        Run::write(run.value, first + run.registers - 1 - index, &mut parts);
        if parts.len() > run.bytes && self.0.len() + parts.len() - run.bytes > self.1 {
            return Ok(None);
        }
        self.0.splice(at..at + run.bytes, parts);
        self.merge_runs(before.unwrap_or(HEADER_BYTES));
        self.invalidate_estimate();
        Ok(Some(true))
    }

    /// Merges adjacent runs of the same value, checking up to `MERGE_SCAN` runs from the byte offset `from`.
    fn merge_runs(&mut self, from: usize) {
        let mut at = from;
        for _ in 0..MERGE_SCAN {
            let Some(Ok(run)) = self.0.get(at..).filter(|rest| !rest.is_empty()).map(Run::read)
            else {
                return;
            };
            let next = self.0.get(at + 1..).filter(|rest| !rest.is_empty()).map(Run::read);
            match next {
                Some(Ok(next))
                    if run.value > 0
                        && next.value == run.value
                        && run.registers + next.registers <= VALUE_RUN_MAX =>
                {
                    let mut joined = Vec::with_capacity(1);
                    Run::write(run.value, run.registers + next.registers, &mut joined);
                    self.0.splice(at..at + 2, joined);
                }
                Some(_) | None => at += run.bytes,
            }
        }
    }

    /// Converts the sketch to the dense encoding.
    pub fn make_dense(&mut self) -> Result<(), Corrupted> {
        if self.is_dense() {
            return Ok(());
        }
        let mut registers = Registers::default();
        self.merge_into(&mut registers)?;
        let mut bytes = vec![0; DENSE_BYTES];
        bytes[..HEADER_BYTES].copy_from_slice(&self.0[..HEADER_BYTES]);
        bytes[ENCODING_AT] = DENSE;
        for (index, &value) in registers.0.iter().enumerate() {
            if value > 0 {
                dense_set(&mut bytes[HEADER_BYTES..], index, value);
            }
        }
        self.0 = bytes;
        Ok(())
    }

    /// Raises each of `registers` to at least its value in this sketch.
    pub fn merge_into(&self, registers: &mut Registers) -> Result<(), Corrupted> {
        let mut rest = &self.0[HEADER_BYTES..];
        if self.is_dense() {
            for (index, register) in registers.0.iter_mut().enumerate() {
                *register = dense_get(rest, index).max(*register);
            }
            return Ok(());
        }
        let mut first = 0;
        while !rest.is_empty() {
            let run = Run::read(rest)?;
            let covered = registers.0.get_mut(first..first + run.registers).ok_or(Corrupted)?;
            for register in covered {
                *register = run.value.max(*register);
            }
            (first, rest) = (first + run.registers, &rest[run.bytes..]);
        }
        if first == REGISTERS { Ok(()) } else { Err(Corrupted) }
    }
}

/// Unpacked registers, one per byte.
pub struct Registers(Box<[u8; REGISTERS]>);

impl Default for Registers {
    fn default() -> Self {
        Self(Box::new([0; REGISTERS]))
    }
}

impl Registers {
    /// Estimates the number of distinct elements.
    pub fn estimate(&self) -> u64 {
        /// 1 / (2 ln 2), which is the limit of the bias correction factor as the number of registers grows.
        const ALPHA: f64 = 0.5 / std::f64::consts::LN_2;
        let mut histogram = [0_u32; 64];
        for &value in &self.0 {
            histogram[usize::from(value & 0x3f)] += 1;
        }
        let count = REGISTERS as f64;
        let full = f64::from(histogram[VALUE_BITS + 1]);
        let mut sum = count * tau((count - full) / count);
        for &registers in histogram[1..=VALUE_BITS].iter().rev() {
            sum = f64::midpoint(sum, f64::from(registers));
        }
        sum += count * sigma(f64::from(histogram[0]) / count);
        (ALPHA * count * count / sum).round() as u64
    }
}

/// Computes Ertl's sigma function of the fraction of registers that are zero. It is infinite if all are zero.
// The exact comparison is intended: the series ends when a term no longer changes the sum.
#[allow(clippy::float_cmp)]
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let (mut x, mut y, mut z) = (share, 1.0, share);
    loop {
        x *= x;
        let before = z;
        z += x * y;
        y += y;
        if z == before {
            return z;
        }
    }
}

/// Computes Ertl's tau function of the fraction of registers that are not saturated.
#[allow(clippy::float_cmp)] // The exact comparison is intended, as in `sigma`.
fn tau(share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }
    let (mut x, mut y, mut z) = (share, 1.0, 1.0 - share);
    loop {
        x = x.sqrt();
        let before = z;
        y *= 0.5;
        z -= (1.0 - x) * (1.0 - x) * y;
        if z == before {
            return z / 3.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dense_registers_do_not_overlap() {
        let mut random = fastrand::Rng::with_seed(3);
        let mut bytes = vec![0; REGISTERS * REGISTER_BITS / 8];
        let mut model = vec![0; REGISTERS];
        for _ in 0..50_000 {
            let (index, value) = (random.usize(..REGISTERS), random.u8(..64));
            dense_set(&mut bytes, index, value);
            model[index] = value;
        }
        for (index, value) in model.into_iter().enumerate() {
            assert_eq!(dense_get(&bytes, index), value, "{index}");
        }
    }

    #[test]
    fn sparse_and_dense_encodings_agree() {
        let mut random = fastrand::Rng::with_seed(4);
        for _ in 0..200 {
            let mut sparse = Sketch::empty();
            let mut dense = Sketch::empty();
            dense.make_dense().unwrap();
            for _ in 0..random.usize(..600) {
                let element = random.u16(..5000).to_string();
                let changed = sparse.add(element.as_bytes()).unwrap();
                assert_eq!(changed, dense.add(element.as_bytes()).unwrap());
            }
            assert!(sparse.bytes().len() <= SPARSE_BYTES_MAX && !sparse.is_dense());
            sparse.make_dense().unwrap();
            assert_eq!(sparse.bytes()[HEADER_BYTES..], dense.bytes()[HEADER_BYTES..]);
        }
    }

    #[test]
    fn estimates_are_accurate() {
        let mut sketch = Sketch::empty();
        let mut seen = 0_u32;
        for target in [0_u32, 1, 10, 100, 1_000, 10_000, 100_000, 1_000_000] {
            while seen < target {
                sketch.add(&seen.to_le_bytes()).unwrap();
                seen += 1;
            }
            let mut registers = Registers::default();
            sketch.merge_into(&mut registers).unwrap();
            let off = (registers.estimate() as f64 - f64::from(target)).abs();
            assert!(off <= f64::from(target) * 0.025, "{target}: off by {off}");
        }
        assert!(sketch.is_dense());
    }

    #[test]
    fn corrupt_sketches_cause_no_panic() {
        let mut random = fastrand::Rng::with_seed(6);
        let mut refused = 0;
        for _ in 0..3_000 {
            let mut sketch = Sketch::empty();
            for _ in 0..random.u8(..60) {
                sketch.add(&random.u32(..).to_le_bytes()).unwrap();
            }
            let mut bytes = sketch.bytes().to_vec();
            for _ in 0..random.u8(1..4) {
                let at = random.usize(HEADER_BYTES..bytes.len());
                match random.u8(..3) {
                    0 => bytes[at] = random.u8(..),
                    1 => bytes.truncate(at),
                    _ => bytes.insert(at, random.u8(..)),
                }
                if bytes.len() == HEADER_BYTES {
                    break;
                }
            }
            let mut sketch = Sketch::of(&bytes).expect("the header is whole");
            let whole = sketch.merge_into(&mut Registers::default()).is_ok();
            refused += u32::from(!whole);
            for _ in 0..20 {
                let added = sketch.add(&random.u32(..).to_le_bytes());
                assert!(!whole || added.is_ok());
            }
        }
        assert!(refused > 500, "{refused}");
        assert!(Sketch::of(b"HYLL").is_none());
        assert!(Sketch::of(b"HYLL\x02\0\0\0\0\0\0\0\0\0\0\0").is_none());
        assert!(Sketch::of(b"HYLL\0\0\0\0\0\0\0\0\0\0\0\0").is_none());
    }
}
