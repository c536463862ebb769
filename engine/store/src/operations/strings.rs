//! This module changes stored strings. It implements counters, and APPEND and SETRANGE, whose amortised cost is
//! proportional to the part that changes.

use bytes::Bytes;
use ringlane_entries::metadata::{Annotations, Intent};
use ringlane_entries::table::entry::charge_of;
use ringlane_entries::{Found, IfFull, Payload, Written};
use ringlane_regions as regions;
use ringlane_regions::Publication;
use ringlane_values::memory::account::size_class;

use crate::store::Store;
use crate::write::FollowUp;
use crate::{BLOB_BYTES_MIN, Effect, Expiry, Key, NewValue, OutOfMemory, Value, integer_text_len};

/// Text of an integer: 19 digits and a sign.
const INTEGER_TEXT_MAX: usize = 20;

/// Up to this length a value that grows gets as much spare room as it is long; beyond it an eighth.
const SPARE_WHOLE_BYTES_MAX: usize = 1 << 20;

/// Bytes to write at an offset.
#[derive(Clone, Copy)]
pub(crate) struct Patch<'a> {
    pub offset: usize,
    pub bytes: &'a [u8],
    /// It comes from a primary or a journal.
    pub is_replayed: bool,
}

impl Patch<'_> {
    fn end(self) -> usize {
        self.offset + self.bytes.len()
    }

    /// The capacity for a value that this has grown to `len` bytes.
    fn capacity_for(self, len: usize) -> usize {
        if len < BLOB_BYTES_MIN {
            len
        } else if self.is_replayed {
            // Full syncs and rewrites send long strings as patches, and the keys of a full cache must still fit then.
            size_class(len)
        } else if len <= SPARE_WHOLE_BYTES_MAX {
            2 * len
        } else {
            len + len / 8
        }
    }

    /// Writes it into a text that reaches at least to its offset.
    fn write(self, text: &mut Vec<u8>) {
        let over = (text.len() - self.offset).min(self.bytes.len());
        text[self.offset..self.offset + over].copy_from_slice(&self.bytes[..over]);
        text.extend_from_slice(&self.bytes[over..]);
    }

    /// A new allocation that holds `old` with this written to it. A gap is memory that comes zeroed
    /// and is not touched: a write far beyond the end costs neither its time nor its pages. What
    /// grows without a gap may grow again, and gets spare room.
    fn onto(self, old: &[u8]) -> Vec<u8> {
        if old.len() < self.offset {
            let mut text = vec![0; self.end()];
            text[..old.len()].copy_from_slice(old);
            text[self.offset..].copy_from_slice(self.bytes);
            return text;
        }
        let len = self.end().max(old.len());
        let mut text = Vec::with_capacity(self.capacity_for(len));
        text.extend_from_slice(old);
        self.write(&mut text);
        text
    }
}

/// The bytes that `Store::set_range` or `append` copies or zeroes to write `bytes` bytes at `offset` of this value,
/// including the written ones. Their running time is proportional to this.
pub fn bytes_to_patch(value: Option<Value<'_>>, offset: usize, bytes: usize) -> usize {
    let Some(Value::Blob(blob)) = value else { return bytes };
    let gap = offset.saturating_sub(blob.len());
    bytes + if moves(blob, gap) { blob.len() } else { gap }
}

/// Whether a patch with such a gap before it copies the value into a new allocation. A gap in new
/// memory costs nothing, but what was there must be copied.
fn moves(blob: &Bytes, gap: usize) -> bool {
    gap > blob.len() || !blob.is_unique()
}

impl Store {
    /// Adds the bytes at the end of the value, or creates it; returns the new length. A long value
    /// keeps spare room, so that many small appends cost what they add.
    ///
    /// # Errors
    /// `OutOfMemory`: the value is unchanged.
    pub fn append(&mut self, key: &Key<'_>, bytes: &[u8]) -> Result<usize, OutOfMemory> {
        let offset = self.text_len(key);
        self.patch(key, Patch { offset, bytes, is_replayed: false })
    }

    /// Overwrites the value from `offset` on, zeros filling a gap; returns the new length. With no
    /// bytes to write nothing changes.
    ///
    /// # Errors
    /// `OutOfMemory`: the value is unchanged.
    pub fn set_range(
        &mut self,
        key: &Key<'_>,
        offset: usize,
        bytes: &[u8],
    ) -> Result<usize, OutOfMemory> {
        if bytes.is_empty() {
            return Ok(self.text_len(key));
        }
        self.patch(key, Patch { offset, bytes, is_replayed: false })
    }

    /// Sets the integer that `count` makes of the value that is there, or of none; the expiry stays.
    /// Finds the key once.
    ///
    /// # Errors
    /// `OutOfMemory`, and what `count` refuses, within: the value is unchanged.
    #[inline]
    pub fn set_counted<E>(
        &mut self,
        key: &Key<'_>,
        count: impl FnOnce(Option<Value<'_>>) -> Result<i64, E>,
    ) -> Result<Result<i64, E>, OutOfMemory> {
        let found = self.find_live(key);
        let value = found.and_then(|found| self.read(key, found));
        // A key whose value is not readable has been evicted.
        let found = value.and(found);
        let integer = match count(value) {
            Ok(integer) => integer,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let payload = Payload::Integer(integer);
        let (written, mut follow_up) =
            self.store_at(key, found, payload, Expiry::Keep, IfFull::Refuse)?;
        follow_up.publication = follow_up.publication.map(Publication::as_increment);
        self.record_written(key, written, follow_up);
        Ok(Ok(integer))
    }

    /// Does what `set` does with a number that the caller has incremented, but keeps the flags. Other regions add
    /// only the difference.
    ///
    /// # Errors
    /// `OutOfMemory`: the value is unchanged.
    pub fn set_incremented(
        &mut self,
        key: &Key<'_>,
        number: NewValue<'_>,
        expiry: Expiry,
    ) -> Result<(), OutOfMemory> {
        let (found, payload) = (self.find_live(key), Payload::of(number));
        let flags = found.map(|it| self.entry(it).extras().flags()).filter(|it| *it != 0);
        let (written, mut follow_up) = if flags.is_some() {
            let intent = Intent::Annotated(Annotations { flags, ..Annotations::default() });
            self.store_with_metadata(key, found, payload, expiry, intent, IfFull::Refuse)?
        } else {
            self.store_at(key, found, payload, expiry, IfFull::Refuse)?
        };
        follow_up.publication = follow_up.publication.map(Publication::as_increment);
        self.record_written(key, written, follow_up);
        if expiry != Expiry::Keep && self.is_counter(key.bytes) {
            regions::publish_annotation(self, key);
        }
        Ok(())
    }

    /// The length of the string; a collection has been refused by the caller.
    fn text_len(&mut self, key: &Key<'_>) -> usize {
        self.peek_shape(key).and_then(|shape| shape.text_len).unwrap_or(0)
    }

    /// The value, or an empty one, with this written to it; returns the new length.
    pub(crate) fn patch(&mut self, key: &Key<'_>, patch: Patch<'_>) -> Result<usize, OutOfMemory> {
        let is_spilled = self.is_spilled(key);
        if let Some(found) = self.find_live(key)
            && !is_spilled
            && let Some(Value::Blob(blob)) = self.entry(found).plain()
        {
            let len = blob.len();
            return self.patch_outside(key, found, len, patch);
        }
        let mut digits = itoa::Buffer::new();
        let old: &[u8] = match self.peek(key) {
            None => b"",
            Some(Value::Text(old)) => old,
            Some(Value::Integer(integer)) => {
                debug_assert!(integer_text_len(integer) <= INTEGER_TEXT_MAX);
                digits.format(integer).as_bytes()
            }
            Some(Value::Blob(decoded)) => decoded,
            Some(Value::Collection(_)) => unreachable!("the caller refuses collections"),
        };
        let text = patch.onto(old);
        let len = text.len();
        let payload = if len < BLOB_BYTES_MIN {
            // As Redis does: what was patched is text, even if it looks like an integer.
            Payload::Text(&text)
        } else {
            let charged = charge_of(text.capacity());
            Payload::Outside(Bytes::from(text), charged)
        };
        let (written, follow_up) =
            self.put_unrecorded(key, payload, Expiry::Keep, IfFull::RefuseAndKeepKey)?;
        if is_spilled {
            self.record_written(key, written, follow_up);
        } else {
            self.record_patch(key, patch, written, follow_up);
        }
        Ok(len)
    }

    /// Patches a value outside the slab in its own allocation, unless it is shared.
    fn patch_outside(
        &mut self,
        key: &Key<'_>,
        found: Found,
        len: usize,
        patch: Patch<'_>,
    ) -> Result<usize, OutOfMemory> {
        let growth = patch.end().saturating_sub(len);
        let mut found = found;
        if growth > 0 && !self.has_room(0, growth, 0) {
            // What the growth may take at most, while the old allocation is still there. The value itself
            // stays: there would be nothing left to patch.
            self.make_room_beside(found.slot(), 0, growth)?;
            found = self.find(key).expect("nothing of its slot was evicted");
        }

        let len = self.entries.change_blob(found, |bytes, mut charged| {
            let gap = patch.offset.saturating_sub(bytes.len());
            let text = if moves(&bytes, gap) {
                let text = patch.onto(&bytes);
                charged = charge_of(text.capacity());
                text
            } else {
                let mut text = Vec::from(bytes);
                let capacity = text.capacity();
                if capacity < patch.end() {
                    // By the allocator's own means, which may spare the copy.
                    text.reserve_exact(patch.capacity_for(patch.end()) - text.len());
                }
                text.resize(text.len() + gap, 0);
                patch.write(&mut text);
                if text.capacity() != capacity {
                    charged = charge_of(text.capacity());
                }
                text
            };
            (text, charged)
        });
        self.note_new_value(found);
        let follow_up = self.renew_metadata(key, found);
        self.record_patch(key, patch, Written::At(found), follow_up);
        Ok(len)
    }

    fn record_patch(
        &mut self,
        key: &Key<'_>,
        patch: Patch<'_>,
        written: Written,
        follow_up: FollowUp,
    ) {
        self.note_written(key);
        let Patch { offset, bytes, .. } = patch;
        self.entries.record(&Effect::Patch { key: (*key).into(), offset: offset as u64, bytes });
        self.follow_up(key, written, follow_up);
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Database;

    use super::*;
    use crate::NewValue;
    use crate::tests::small_store as store;

    #[test]
    fn a_write_far_beyond_the_end_takes_what_it_needs_and_no_more() {
        const FAR: usize = 512 << 20;
        for before in [None, Some(vec![b'x'; 100]), Some(vec![b'x'; 100_000])] {
            let mut store = store();
            let key = store.key(Database::default(), b"far");
            let old = before.unwrap_or_default();
            if !old.is_empty() {
                store.set(&key, NewValue::Text(&old), Expiry::Never).expect("there is no limit");
            }
            let len = store.set_range(&key, FAR - 3, b"end").expect("there is no limit");
            assert_eq!(len, FAR);
            let charged = store.memory().blobs;
            assert!(charged < FAR + (1 << 20), "{charged} bytes for {FAR}");
            let Some(Value::Blob(blob)) = store.get(&key) else { panic!("a long value") };
            assert_eq!(
                (blob.len(), &blob[..old.len()], &blob[FAR - 3..]),
                (FAR, &old[..], &b"end"[..])
            );
            assert!(blob[old.len()..old.len() + 4096].iter().all(|&byte| byte == 0));
            store.remove(&key, crate::Removal::Deleted);
            assert_eq!(store.memory().blobs, 0);
        }
    }

    #[test]
    fn a_write_a_little_beyond_the_end_leaves_zeros_between() {
        let mut store = store();
        let key = store.key(Database::default(), b"gap");
        let old = vec![b'x'; 100_000];
        store.set(&key, NewValue::Text(&old), Expiry::Never).expect("there is no limit");
        store.set_range(&key, 100_050, b"end").expect("there is no limit");
        let Some(Value::Blob(blob)) = store.get(&key) else { panic!("a long value") };
        assert_eq!((&blob[..100_000], &blob[100_050..]), (&old[..], &b"end"[..]));
        assert!(blob[100_000..100_050].iter().all(|&byte| byte == 0));
    }

    #[test]
    fn a_value_that_is_replayed_in_parts_takes_no_more_memory_than_the_original() {
        const PART_BYTES: usize = 64 << 10;
        for len in [PART_BYTES + 1, 100_000, 700_000, 3 << 20] {
            let (mut primary, mut replica, text) = (store(), store(), vec![b'x'; len]);
            let key = primary.key(Database::default(), b"long");
            primary.set(&key, NewValue::Text(&text), Expiry::Never).expect("there is no limit");
            for (bytes, offset) in text.chunks(PART_BYTES).zip((0..).step_by(PART_BYTES)) {
                replica.apply(&Effect::Patch { key: key.into(), offset, bytes }).expect("it fits");
            }
            assert_eq!(replica.memory().blobs, primary.memory().blobs, "{len}");
        }
    }

    #[test]
    fn spare_room_is_little_of_a_long_value() {
        let mut store = store();
        let key = store.key(Database::default(), b"grows");
        let long = vec![b'x'; 8 << 20];
        store.set(&key, NewValue::Text(&long), Expiry::Never).expect("there is no limit");
        store.append(&key, b"y").expect("there is no limit");
        let first = store.memory().blobs;
        assert!(first <= (8 << 20) * 5 / 4, "{first} bytes");
        for _ in 0..1000 {
            store.append(&key, b"y").expect("there is no limit");
        }
        assert_eq!(store.memory().blobs, first, "small appends use the spare room");
    }
}
