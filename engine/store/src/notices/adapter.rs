//! This module holds the methods of `Store` that enable, emit and hand out keyspace notifications.

use super::{Notice, NoticeClasses};
use crate::{Key, Store};

impl Store {
    /// Which classes are kept from now on. With none, or with neither `K` nor `E`, a notice costs
    /// one predictable branch.
    pub fn set_notice_mask(&mut self, mask: NoticeClasses) {
        let published = mask.intersects(NoticeClasses::KEYSPACE | NoticeClasses::KEYEVENT);
        self.notices.mask = if published { mask } else { NoticeClasses::empty() };
    }

    /// As last set; none if nothing would be published.
    pub fn notice_mask(&self) -> NoticeClasses {
        self.notices.mask
    }

    /// Emits an event for the key. Command handlers call this after making their change. The store itself emits
    /// `expired`, `evicted`, `new` and `keymiss`.
    #[inline]
    pub fn notify(&mut self, class: NoticeClasses, event: &'static str, key: &Key<'_>) {
        self.notices.record(class, event, key.bytes, key.database);
    }

    /// Whether events of this class are enabled.
    #[inline]
    pub fn is_noticed(&self, class: NoticeClasses) -> bool {
        self.notices.wants(class)
    }

    /// Whether `take_notices` has something to give.
    #[inline]
    pub fn has_notices(&self) -> bool {
        !self.notices.kept.is_empty()
    }

    /// Takes the notices that were emitted since the last call, in order.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.notices.bytes = 0;
        std::mem::take(&mut self.notices.kept)
    }

    /// Adds the notices of a store that ran a command on behalf of this one.
    pub fn add_notices(&mut self, notices: Vec<Notice>) {
        for notice in notices {
            self.notices.keep(notice.event, &notice.key, notice.database);
        }
    }

    /// Notices lost at `NOTICES_MAX` or `NOTICE_BYTES_MAX` since the start.
    pub fn notices_dropped(&self) -> u64 {
        self.notices.dropped
    }

    /// Which are kept from now on, and which were until now.
    pub(crate) fn replace_notices(&mut self, mask: NoticeClasses) -> NoticeClasses {
        std::mem::replace(&mut self.notices.mask, mask)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, Due, Millis, Now};

    use super::*;
    use crate::{Expiry, NOTICE_BYTES_MAX, NOTICES_MAX, NewValue, Removal};

    fn store(letters: &str) -> Store {
        let mut store = crate::tests::small_store();
        store.set_notice_mask(NoticeClasses::parse(letters).unwrap());
        store
    }

    fn said(store: &mut Store) -> Vec<(&'static str, Vec<u8>)> {
        store.take_notices().into_iter().map(|notice| (notice.event, notice.key.to_vec())).collect()
    }

    #[test]
    fn letters_are_read_in_any_order_and_printed_in_one() {
        let rows = [
            ("", ""),
            ("KEA", "AKE"),
            ("Exm", "xEm"),
            ("g$lshzxetdK", "AK"),
            ("nKA", "AnK"),
            ("KKl$", "$lK"),
        ];
        for (given, printed) in rows {
            let classes = NoticeClasses::parse(given).unwrap();
            assert_eq!(classes.letters(), printed, "{given}");
            assert_eq!(NoticeClasses::parse(printed), Some(classes), "{given}");
        }
        assert_eq!(NoticeClasses::parse("KEy"), None);
    }

    #[test]
    fn nothing_is_kept_unless_it_would_be_published() {
        let mut store = store("A");
        let key = store.key(Database(0), b"k");
        store.notify(NoticeClasses::STRING, "set", &key);
        assert!(!store.has_notices());
        store.set_notice_mask(NoticeClasses::parse("El").unwrap());
        store.notify(NoticeClasses::STRING, "set", &key);
        assert!(!store.has_notices());
        store.notify(NoticeClasses::LIST, "lpush", &key);
        assert_eq!(said(&mut store), [("lpush", b"k".to_vec())]);
        assert!(!store.has_notices());
    }

    #[test]
    fn the_store_reports_new_missed_expired_and_evicted_keys() {
        let mut store = store("EAnm");
        let key = store.key(Database(0), b"k");
        assert!(store.get(&key).is_none());
        store.set(&key, NewValue::Text(b"v"), Expiry::At(Due::at(Millis(1010)))).unwrap();
        store.set(&key, NewValue::Text(b"w"), Expiry::Keep).unwrap();
        store.begin_turn(Now::both(Millis(1010)));
        assert!(store.peek(&key).is_none());
        store.set(&key, NewValue::Text(b"v"), Expiry::Never).unwrap();
        store.remove(&key, Removal::Evicted);
        let events: Vec<_> = said(&mut store).into_iter().map(|(event, _)| event).collect();
        assert_eq!(events, ["keymiss", "new", "expired", "new", "evicted"]);
    }

    #[test]
    fn more_than_the_bound_is_dropped_and_counted() {
        let mut store = store("KA");
        let key = store.key(Database(0), b"k");
        for _ in 0..NOTICES_MAX + 3 {
            store.notify(NoticeClasses::GENERIC, "del", &key);
        }
        assert_eq!(store.notices_dropped(), 3);
        assert_eq!(store.take_notices().len(), NOTICES_MAX);
        let long = vec![b'k'; NOTICE_BYTES_MAX];
        let long = store.key(Database(0), &long);
        store.notify(NoticeClasses::GENERIC, "del", &long);
        store.notify(NoticeClasses::GENERIC, "del", &key);
        assert_eq!(store.notices_dropped(), 4);
        assert_eq!(store.take_notices().len(), 1);
    }
}
