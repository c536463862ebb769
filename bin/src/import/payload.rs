//! This module looks into the payloads of DUMP, as far as servers differ in those that they accept.
//!
//! ```text
//! payload:       | type 1 | value | version 2 | checksum 8 |
//! Redis's hash:  | earliest expiry 8 | count | for each field: expiry after the earliest + 1, or 0 | name | value |
//! Valkey's hash: | count | for each field: name | value | expiry 8, or -1 |
//! ```

use ringlane_command::dump::with_footer;

/// The types of a hash with expiring fields, as Redis 7.4 and Ringlane write it and as Valkey 9 does.
const REDIS_HASH: u8 = 24;
const VALKEY_HASH: u8 = 22;
const VALKEY_VERSION: u16 = 80;
const FOOTER_BYTES: usize = 10;

/// Names the kind of a value that only some servers have.
pub fn optional_type(payload: &[u8]) -> Option<&'static str> {
    match *payload.first()? {
        0..=5 | 9..=21 | 26 | 27 => None,
        6 | 7 => Some("the value of a module"),
        VALKEY_HASH..=25 => Some("a hash with expiring fields"),
        _ => Some("of a type that is particular to its server"),
    }
}

/// Rewrites a hash with expiring fields for Valkey. Returns None for other values, and for compressed strings, which
/// Ringlane does not write.
pub fn for_valkey(payload: &[u8]) -> Option<Vec<u8>> {
    let value = payload.strip_prefix(&[REDIS_HASH])?;
    let (earliest, mut rest) =
        value[..value.len().checked_sub(FOOTER_BYTES)?].split_first_chunk::<8>()?;
    let mut body = vec![VALKEY_HASH];
    for _ in 0..copy_length(&mut rest, &mut body)? {
        let expiry = match length(&mut rest)? {
            0 => -1,
            after => i64::from_le_bytes(*earliest).checked_add_unsigned(after - 1)?,
        };
        copy_string(&mut rest, &mut body)?;
        copy_string(&mut rest, &mut body)?;
        body.extend(expiry.to_le_bytes());
    }
    rest.is_empty().then(|| with_footer(&body, VALKEY_VERSION))
}

/// Reads a length of 6, 14, 32 or 64 bits.
pub fn length(rest: &mut &[u8]) -> Option<u64> {
    let (high, more) = match *rest.split_off_first()? {
        first @ 0x00..=0x3F => (first, 0),
        first @ 0x40..=0x7F => (first & 0x3F, 1),
        0x80 => (0, 4),
        0x81 => (0, 8),
        _ => return None,
    };
    let low = rest.split_off(..more)?;
    Some(low.iter().fold(u64::from(high), |sum, byte| sum << 8 | u64::from(*byte)))
}

fn copy_length(rest: &mut &[u8], out: &mut Vec<u8>) -> Option<u64> {
    let before = *rest;
    let length = length(rest)?;
    out.extend_from_slice(&before[..before.len() - rest.len()]);
    Some(length)
}

fn copy_string(rest: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    let length = usize::try_from(copy_length(rest, out)?).ok()?;
    out.extend_from_slice(rest.split_off(..length)?);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_rewritten_only_if_it_is_whole() {
        let earliest = 1000_i64.to_le_bytes();
        let body = [&[REDIS_HASH][..], &earliest, b"\x02\x00\x01a\x01x\x41\x01\x01b\x00"].concat();
        let (never, later) = ((-1_i64).to_le_bytes(), 1256_i64.to_le_bytes());
        let expected = [&[VALKEY_HASH][..], b"\x02\x01a\x01x", &never, b"\x01b\x00", &later];
        assert_eq!(
            for_valkey(&with_footer(&body, 12)),
            Some(with_footer(&expected.concat(), VALKEY_VERSION))
        );
        for end in 0..body.len() {
            assert_eq!(for_valkey(&with_footer(&body[..end], 12)), None, "{end}");
            assert_eq!(for_valkey(&body[..end]), None, "{end}");
        }
    }
}
