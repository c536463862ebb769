//! This module defines the outbox of a slot, which is a hash of the writes that an origin has not taken yet, and a second
//! hash with those that it has finally refused. The name of a field is the written key.
//!
//! ```text
//! undelivered: | format version 1 | stamp 8 | length of the class's prefix 2 | origin | value, unless deleted |
//! refused:     | format version 1 | wall clock in milliseconds 8 | reason | the undelivered write |
//! ```

use std::sync::LazyLock;

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Millis, SLOT_COUNT, Slot};
use ringlane_entries::classes::OUTBOX_PREFIX;
use ringlane_entries::metadata::Stamp;

const FORMAT_VERSION: u8 = 1;

/// This follows `OUTBOX_PREFIX` in the name of a hash of refused writes.
const REFUSED: &[u8] = b"refused:";

/// For each slot, the smallest number whose decimal digits hash to it.
static HASH_TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing, mut number) = (vec![u32::MAX; SLOT_COUNT], SLOT_COUNT, 0);
    while missing > 0 {
        let tag = &mut tags[Slot::of(itoa::Buffer::new().format(number).as_bytes()).index()];
        missing -= usize::from(*tag == u32::MAX);
        *tag = number.min(*tag);
        number += 1;
    }
    tags
});

/// The key of a slot's outbox. The first call takes about a millisecond.
pub fn outbox_name(slot: Slot) -> Vec<u8> {
    name(b"", slot)
}

/// The key of a slot's refused writes.
pub(crate) fn refused_name(slot: Slot) -> Vec<u8> {
    name(REFUSED, slot)
}

pub(crate) fn is_refused_name(key: &[u8]) -> bool {
    key.strip_prefix(OUTBOX_PREFIX).is_some_and(|rest| rest.starts_with(REFUSED))
}

fn name(kind: &[u8], slot: Slot) -> Vec<u8> {
    let mut digits = itoa::Buffer::new();
    [OUTBOX_PREFIX, kind, b"{", digits.format(HASH_TAGS[slot.index()]).as_bytes(), b"}"].concat()
}

/// A write in an outbox. It can be delivered even if its class has changed since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Undelivered<'a> {
    pub stamp: Stamp,
    pub prefix_bytes: u16,
    pub origin: &'a str,
    /// None for a deletion.
    pub value: Option<&'a [u8]>,
}

impl<'a> Wire<'a> for Undelivered<'a> {
    fn write(&self, out: &mut Vec<u8>) {
        ((FORMAT_VERSION, self.stamp), (self.prefix_bytes, (self.origin.as_bytes(), self.value)))
            .write(out);
    }

    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        read_version(from)?;
        let (stamp, prefix_bytes) = Wire::read(from)?;
        Ok(Self { stamp, prefix_bytes, origin: read_text(from)?, value: Wire::read(from)? })
    }
}

/// A write that its origin has finally refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused<'a> {
    /// The wall clock at the last refusal.
    pub at: Millis,
    pub reason: &'a str,
    pub write: Undelivered<'a>,
}

impl<'a> Wire<'a> for Refused<'a> {
    fn write(&self, out: &mut Vec<u8>) {
        ((FORMAT_VERSION, self.at), (self.reason.as_bytes(), self.write)).write(out);
    }

    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        read_version(from)?;
        Ok(Self { at: Wire::read(from)?, reason: read_text(from)?, write: Wire::read(from)? })
    }
}

fn read_version(from: &mut Reader<'_>) -> Result<(), Malformed> {
    match u8::read(from)? {
        FORMAT_VERSION => Ok(()),
        other => Err(Malformed::OtherFormatVersion(other)),
    }
}

fn read_text<'a>(from: &mut Reader<'a>) -> Result<&'a str, Malformed> {
    str::from_utf8(Wire::read(from)?).map_err(|_| Malformed::Meaningless)
}

#[cfg(test)]
mod tests {
    use ringlane_base::wire::{bytes_of, read_whole};

    use super::*;

    #[test]
    fn each_outbox_is_in_its_slot() {
        for slot in (0..).map_while(Slot::new) {
            assert_eq!(Slot::of(&outbox_name(slot)), slot);
            assert_eq!(Slot::of(&refused_name(slot)), slot);
        }
        assert_eq!(outbox_name(Slot::of(b"7")), b"ringlane:outbox:{7}");
        assert_eq!(refused_name(Slot::of(b"7")), b"ringlane:outbox:refused:{7}");
    }

    #[test]
    fn format_version_1_opens() {
        let bytes = b"\x01\x09\0\0\0\0\0\0\0\x05\0\x02db\x01\x01v";
        let write =
            Undelivered { stamp: Stamp(9), prefix_bytes: 5, origin: "db", value: Some(b"v") };
        assert_eq!(read_whole(bytes), Ok(write));
        assert_eq!(bytes_of(&write), bytes);

        let bytes = [b"\x01\x07\0\0\0\0\0\0\0\x02no", &bytes[..]].concat();
        let refused = Refused { at: Millis(7), reason: "no", write };
        assert_eq!(read_whole(&bytes), Ok(refused));
        assert_eq!(bytes_of(&refused), bytes);
    }
}
