//! This module shortens CAS values for memcached's meta dialect, some of whose clients silently drop those above 32 bits.

/// The lowest byte of a stamp says where it was made, and the others count.
const ORIGIN_BITS: u32 = 8;
/// The counts of two stamps that are at most eight minutes apart differ by less than this prime.
const MODULUS: u64 = 4_000_000_007;
/// Lower CAS values stand for none.
const SHORT_MIN: u64 = 2;

#[inline]
pub fn shorten(cas: u64) -> u64 {
    if u32::try_from(cas).is_ok() { cas } else { (cas >> ORIGIN_BITS) % MODULUS + SHORT_MIN }
}

/// Whether a client has given this CAS value, in either form.
#[inline]
pub fn matches(given: u64, cas: u64) -> bool {
    given == cas || given == shorten(cas)
}
