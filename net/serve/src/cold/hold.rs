//! A hold keeps the cold values of one command readable from their arrival until it is released.

use ringlane_base::Database;
use ringlane_command::cold::Reading;
use ringlane_hooks::threshold::Threshold;
use ringlane_store::{FetchFor, FetchTicket, Key, Store, TicketId};

/// How far a transaction, a script or SORT fetches ahead, in commands or keys and in bytes. The rest is read later.
pub const READ_AHEAD_MAX: Threshold = Threshold::new(64, 3);
pub const READ_AHEAD_BYTES_MAX: Threshold = Threshold::new(1 << 20, 20);

/// It opens a ticket with its first cold value.
#[derive(Default)]
pub struct Hold {
    ticket: Option<FetchTicket>,
    /// A value counts each time that it is added.
    bytes: usize,
    /// The values that are on disk, and not only compressed.
    values: u64,
}

impl Hold {
    /// Starts to fetch the key's value, if it needs a ticket.
    pub fn add(&mut self, store: &mut Store, key: &Key<'_>) {
        store.with_hidden_keys(|store| {
            let Some(length) = store.fetch_len(key) else { return };
            self.bytes += length;
            self.values += u64::from(store.is_cold(key));
            let ticket = self.ticket.get_or_insert_with(|| store.open_ticket(FetchFor::Client));
            store.fetch(ticket, key);
        });
    }

    pub fn add_command(&mut self, store: &mut Store, reading: &Reading<'_>) {
        reading.visit(store, |store, key| self.add(store, key));
    }

    /// Adds the first of these keys, and as many of the others as may be read ahead.
    pub fn add_some(
        &mut self,
        store: &mut Store,
        database: Database,
        names: impl Iterator<Item = impl AsRef<[u8]>>,
    ) {
        for name in names.take(READ_AHEAD_MAX.get()) {
            let key = store.key(database, name.as_ref());
            self.add(store, &key);
            if !self.may_read_ahead(store) {
                return;
            }
        }
    }

    pub fn may_read_ahead(&self, store: &Store) -> bool {
        self.bytes < READ_AHEAD_BYTES_MAX.get() && store.has_fetch_room()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn values(&self) -> u64 {
        self.values
    }

    pub fn ticket(&self) -> Option<TicketId> {
        self.ticket.as_ref().map(FetchTicket::id)
    }

    /// The ticket, while some of its values have not arrived.
    pub fn awaited(&self, store: &Store) -> Option<TicketId> {
        self.ticket.as_ref().filter(|ticket| !store.cold().is_fetched(ticket)).map(FetchTicket::id)
    }

    /// Empties the hold. The store may promote its values now.
    #[inline]
    pub fn release(&mut self, store: &mut Store) {
        if let Some(ticket) = std::mem::take(self).ticket {
            store.release_ticket(ticket);
        }
    }
}

/// Whether a value has to be fetched before any client can read it, including one that imports.
#[inline]
pub fn is_on_disk(store: &mut Store, key: &Key<'_>) -> bool {
    store.has_values_to_fetch() && !store.with_hidden_keys(|store| store.is_readable(key))
}

/// The plain length of a value that needs a ticket, and 0 for any other.
#[inline]
pub fn cold_bytes(store: &mut Store, key: &Key<'_>) -> usize {
    if store.has_values_to_fetch() {
        store.with_hidden_keys(|store| store.fetch_len(key)).unwrap_or(0)
    } else {
        0
    }
}
