//! This crate translates memcached's text, meta and binary protocols into RESP commands, and their replies back. It has no
//! sockets and reads no clock. The reference is memcached 1.6.45.
//!
//! ```text
//! client ──> requests ──> RESP commands ──> lanes
//!               │ pending                     │
//! client <── replies  <── RESP2 replies <─────┘
//! ```
//!
//! `engine/command/src/memcached` describes the options and replies of the `MC` commands. Keys and values travel only as
//! bulk strings of a declared length, so the lanes cannot take them for commands.

mod commands;
mod limits;
mod listing;
mod options;
mod packet;
mod pending;
mod replies;
mod requests;
mod statistics;
mod translator;

pub use commands::use_command_names;
pub use limits::*;
pub use options::{Host, Keyspace, Options};
pub use statistics::Statistics;
pub use translator::{Flush, Translator};

/// The version that clients are told. They parse it to choose their features.
const VERSION: &str = "1.6.45";

/// The longest expiry or delay in seconds. Larger numbers are Unix times.
const DURATION_MAX: u32 = 30 * 24 * 60 * 60;

#[inline]
fn put_number(out: &mut Vec<u8>, number: u64) {
    if number < 10 {
        out.push(b'0' + number as u8);
    } else {
        out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }
}

#[inline(always)]
fn put_all<const N: usize>(out: &mut Vec<u8>, parts: [&[u8]; N]) {
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// Reads a number that consists only of decimal digits.
#[inline]
fn decimal<T: TryFrom<u64>>(digits: &[u8]) -> Option<T> {
    let number = digits.iter().try_fold(0_u64, |sum, digit| {
        sum.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into())
    });
    number.filter(|_| !digits.is_empty())?.try_into().ok()
}
