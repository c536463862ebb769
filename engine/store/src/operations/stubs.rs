//! This module lends an entry without its unreadable value, to a command on a scratch store that only replaces or deletes
//! the value, or uses the metadata. A *stub* takes the place of the value there, and is recognised by its address.

use bytes::Bytes;
use ringlane_entries::metadata::Intent;

use crate::store::Store;
use crate::{BLOB_BYTES_MIN, Expiry, Exported, Key, OwnedValue, Value};

/// It is long enough to be shared, so that it is never copied.
static STUB: [u8; BLOB_BYTES_MIN] = [0; BLOB_BYTES_MIN];

fn is_stub(value: Value<'_>) -> bool {
    matches!(value, Value::Blob(blob) if blob.as_ptr() == STUB.as_ptr())
}

impl Exported {
    pub fn is_stub(&self) -> bool {
        matches!(&self.value, OwnedValue::Blob(blob) if is_stub(Value::Blob(blob)))
    }
}

impl Store {
    /// The plain length of a key's value, if that needs a ticket.
    pub fn fetch_len(&self, key: &Key<'_>) -> Option<usize> {
        let (_, entry) =
            self.find_entry(key).filter(|(_, it)| self.needs_ticket(*it) && !self.is_gone(*it))?;
        entry.stored().text_len()
    }

    /// Exports a key with a stub, if its value is not readable. The result may be passed to `give_back`.
    pub fn export_stub(&mut self, key: &Key<'_>) -> Option<Exported> {
        if self.with_hidden_keys(|store| store.is_readable(key)) {
            return None;
        }
        let (_, entry) = self.find_entry(key)?;
        Some(Exported {
            value: OwnedValue::Blob(Bytes::from_static(&STUB)),
            expiry: entry.expiry(),
            metadata: entry.header().has_trailer().then(|| Box::new(self.metadata_of(entry))),
        })
    }

    /// Whether this scratch store has a stub for the key.
    pub fn has_stub(&self, key: &Key<'_>) -> bool {
        self.find_entry(key).and_then(|(_, entry)| entry.plain()).is_some_and(is_stub)
    }

    /// Takes the expiry and metadata that have come back with a stub. The key may have lost its value meanwhile.
    pub(super) fn restore_stub(&mut self, key: &Key<'_>, stub: &Exported) {
        let Some(found) = self.find(key) else { return };
        let expiry = stub.expiry.map_or(Expiry::Never, Expiry::At);
        let (expiry, trailer, _) =
            self.plan(key, Some(found), expiry, Intent::Exact(stub.metadata.as_deref()));
        self.rewrite(key, found, expiry, &trailer);
    }
}
