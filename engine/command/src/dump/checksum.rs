//! Defines the CRC-64 of payloads and files.

use crc::{CRC_64_REDIS, Crc, Table};

pub static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// Updates a message's checksum after a run of zeros has been overwritten with `bytes`. `following` is the number of
/// bytes after the run. This works because the CRC is linear: it has no initial or final constant.
pub fn with_filled(checksum: u64, bytes: &[u8], mut following: u64) -> u64 {
    // Each following byte multiplies the change of the checksum by x^8. The loop applies this by repeated squaring.
    let (mut difference, mut factor) = (CRC.checksum(bytes).reverse_bits(), 1 << 8);
    while following > 0 {
        if following & 1 == 1 {
            difference = multiply(difference, factor);
        }
        (factor, following) = (multiply(factor, factor), following >> 1);
    }
    checksum ^ difference.reverse_bits()
}

/// Multiplies two polynomials modulo the CRC polynomial.
fn multiply(a: u64, b: u64) -> u64 {
    (0..64)
        .rev()
        .fold(0, |sum, bit| (sum << 1) ^ ((sum >> 63) * CRC_64_REDIS.poly) ^ ((b >> bit & 1) * a))
}
