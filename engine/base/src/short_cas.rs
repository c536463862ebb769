//! This module has the forms in which memcached's clients get a CAS value. Some clients of the meta dialect silently drop
//! values above 32 bits, and PHP programs keep those of the other dialects in a double.

/// The lowest byte of a stamp says where it was made, and the others count.
const ORIGIN_BITS: u32 = 8;
/// The counts of two stamps that are at most eight minutes apart differ by less than this prime.
const MODULUS: u64 = 4_000_000_007;
/// Lower CAS values stand for none.
const SHORT_MIN: u64 = 2;
/// Digests are below this value, and a double holds every integer below twice this value.
const DOUBLE_MIN: u64 = 1 << 52;
/// The largest prime below `DOUBLE_MIN`.
const DOUBLE_MODULUS: u64 = DOUBLE_MIN - 47;

/// Returns the form that has 32 bits.
#[inline]
pub fn shorten(cas: u64) -> u64 {
    if u32::try_from(cas).is_ok() { cas } else { (cas >> ORIGIN_BITS) % MODULUS + SHORT_MIN }
}

/// Returns the form that a double holds exactly.
#[inline]
pub fn fit_double(cas: u64) -> u64 {
    if cas < DOUBLE_MIN { cas } else { cas % DOUBLE_MODULUS + DOUBLE_MIN }
}

/// Whether a client has given this CAS value, in any form.
#[inline]
pub fn matches(given: u64, cas: u64) -> bool {
    given == fit_double(cas) || given == shorten(cas) || given == cas
}
