//! This module implements import mode, in which another server decides when keys go. Its commands arrive late, so a
//! key that is due here may still receive a new expiry. Such a key is hidden from other clients, but not removed.

use crate::{Key, Removal, Store};

impl Store {
    /// Runs `access` so that it also finds the keys that import mode hides. Values move between stores in this way.
    pub fn with_hidden_keys<R>(&mut self, access: impl FnOnce(&mut Self) -> R) -> R {
        let mut context = self.context();
        context.access_options.is_importing |= self.import_mode();
        self.with_context(context, access)
    }

    /// Removes the hidden entry of a key that another client creates anew.
    #[cold]
    pub(crate) fn remove_hidden(&mut self, key: &Key<'_>) {
        if let Some(found) = self.find(key) {
            self.remove_found(found, Removal::Expired);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Now;
    use ringlane_base::{Database, Due, Millis};

    use super::*;
    use crate::tests::small_store;
    use crate::{AccessOptions, Budget, Expiry, Limits, NewValue, Value};
    use ringlane_values::types::Hash;

    const IMPORTER: AccessOptions =
        AccessOptions { marks_used: true, records_write_time: false, is_importing: true };

    fn work_at(store: &mut Store, ms: u64) {
        store.begin_turn(Now::both(Millis(ms)));
        while store.work(Budget { units: 1000 }).more {}
    }

    /// Returns a store in import mode with a key and a hash field that were already due when they were written.
    fn importing() -> (Store, Key<'static>, Key<'static>) {
        let mut store = small_store();
        let (text, hash) = (store.key(Database(0), b"text"), store.key(Database(0), b"hash"));
        let past = Due::at(Millis(5));
        work_at(&mut store, 2000);
        store.set_import_mode(true);
        store.set_access_options(IMPORTER);
        store.set(&text, NewValue::Text(b"old"), Expiry::At(past)).unwrap();
        store
            .edit::<Hash, _>(&hash, 8, |it| it.set(b"f", b"v") && it.expire(b"f", Some(past)))
            .unwrap();
        store.set_access_options(AccessOptions::default());
        work_at(&mut store, 3000);
        (store, text, hash)
    }

    #[test]
    fn only_the_importer_sees_what_is_due_and_it_goes_when_the_mode_ends() {
        let (mut store, text, hash) = importing();
        assert_eq!(store.next_due_ms(), None);
        for access_options in [AccessOptions::default(), IMPORTER, AccessOptions::default()] {
            store.set_access_options(access_options);
            assert_eq!(store.get(&text).is_some(), access_options.is_importing);
            assert_eq!(
                store.view::<Hash>(&hash).unwrap().unwrap().contains(b"f"),
                access_options.is_importing
            );
        }
        store.set_import_mode(false);
        work_at(&mut store, 4000);
        assert_eq!(store.len(Database(0)), 0);
    }

    #[test]
    fn another_client_replaces_a_hidden_key() {
        let (mut store, text, _) = importing();
        store.set(&text, NewValue::Text(b"new"), Expiry::Keep).unwrap();
        assert_eq!(store.len(Database(0)), 2);
        assert_eq!(store.get(&text), Some(Value::Text(b"new")));
    }

    #[test]
    fn a_hidden_key_survives_being_checked_out() {
        let (mut store, text, _) = importing();
        let mut scratch = store.another();
        scratch.set_scratch(true);
        store.pin(text.slot);
        scratch.import(&text, &store.check_out(&text).unwrap()).unwrap();
        assert_eq!(scratch.get(&text), None);
        store.give_back(&text, scratch.check_out(&text));
        store.set_access_options(IMPORTER);
        assert_eq!(store.get(&text), Some(Value::Text(b"old")));
    }

    #[test]
    fn a_full_store_refuses_writes_instead_of_evicting() {
        let (mut store, ..) = importing();
        store.set_limits(Limits { entries_max: Some(2), ..Limits::default() });
        let key = store.key(Database(0), b"third");
        assert!(store.set(&key, NewValue::Text(b"v"), Expiry::Never).is_err());
        assert_eq!(store.len(Database(0)), 2);
    }
}
