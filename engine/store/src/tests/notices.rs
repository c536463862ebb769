use ringlane_base::{Database, Due, Millis, Now};
use ringlane_entries::NoticeClasses;

use crate::{Expiry, NOTICE_BYTES_MAX, NewValue, Removal, Store};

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
fn notices_beyond_the_bound_leave_a_record_of_their_loss() {
    let mut store = store("KA");
    let long = vec![b'k'; NOTICE_BYTES_MAX / 1024];
    let long = store.key(Database(0), &long);
    for _ in 0..1024 {
        store.notify(NoticeClasses::GENERIC, "del", &long);
    }
    for name in [b"user:1", b"user:2"] {
        let key = store.key(Database(0), name);
        store.notify(NoticeClasses::GENERIC, "del", &key);
    }
    let notices = store.take_notices();
    let [lost] = &notices[1024..] else { panic!("{}", notices.len()) };
    assert_eq!((&*lost.key, lost.dropped), (&b"user:"[..], 2));
}
