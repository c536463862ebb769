//! Implements the four commands into which `net/memcached` translates memcached's requests.
//!
//! Each command takes all its options in one argument, and returns the item's metadata in one status line, the report.
//! Both consist of letters that may each be followed by a decimal number, such as `F5T60c`. `options.rs` and
//! `report.rs` list the letters.
//!
//! | reply | meaning |
//! |---|---|
//! | null | The key is missing or holds another type. |
//! | a status | The report, without a value. |
//! | a status and a string, in an array | The report and the value. |
//! | a string | The value alone, if its flags are 0 and there is nothing else to report. |

mod count;
mod options;
mod read;
mod report;
pub mod rows;
mod write;

use ringlane_base::Due;
use ringlane_store::{Annotations, Item, Key, NoticeClasses};
use twox_hash::XxHash3_64;

use crate::Context;
use crate::strings::with_bytes;

/// The width of a digest that serves as a CAS value. Every stamp since February 1970 is wider, so the two cannot
/// collide.
const DIGEST_BITS: u32 = 52;

/// Returns an item's CAS value, which is its stamp or else a digest of its value. Assigning a stamp here would turn a
/// read into a write.
#[inline]
fn cas_of(item: &Item<'_>) -> u64 {
    let digest = || with_bytes(item.value, XxHash3_64::oneshot).unwrap_or(0) >> (64 - DIGEST_BITS);
    item.stamp.map_or_else(|| digest().max(1), |stamp| stamp.0)
}

/// Returns the annotations with which a write gives its key a stamp (the CAS value) and, optionally, memcached flags.
#[inline]
fn stamped(flags: Option<u32>) -> Annotations<'static> {
    Annotations { is_versioned: true, flags, ..Annotations::default() }
}

/// Changes the expiry of an existing key, and sends the notification for that.
fn change_expiry(context: &mut Context<'_>, key: &Key<'_>, expiry: Option<Due>) {
    let event = match expiry {
        None if context.store.expiry(key).flatten().is_none() => return,
        None => "persist",
        Some(at) if at.is_due(context.store.expiry_now()) => "del",
        Some(_) => "expire",
    };
    context.store.set_expiry(key, expiry);
    context.notify(NoticeClasses::GENERIC, event, key);
}
