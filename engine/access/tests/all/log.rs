//! Tests the grouping and the limits of the log.

use ringlane_access::{AclLog, Denial, LOG_ENTRIES_MAX, LogContext, LogEvent, SHOWN_BYTES_MAX};

fn event(text: &str) -> LogEvent {
    let denial = Denial::key(text.as_bytes());
    LogEvent {
        denial,
        context: LogContext::TopLevel,
        username: text.into(),
        client_info: text.into(),
    }
}

#[test]
fn equal_denials_within_a_minute_share_an_entry() {
    let mut log = AclLog::default();
    for (key, now_ms) in [("a", 0), ("b", 1), ("a", 60_000), ("b", 60_002)] {
        log.record(event(key), now_ms, 128);
    }
    let entries: Vec<_> =
        log.entries().map(|it| (it.id, it.count, it.created_ms, it.updated_ms)).collect();
    assert_eq!(entries, [(2, 1, 60_002, 60_002), (0, 2, 0, 60_000), (1, 1, 1, 1)]);
}

#[test]
fn entries_are_limited_in_number_and_size() {
    let mut log = AclLog::default();
    // Each key returns just after it has left the entries that are searched for grouping.
    for number in 0..=LOG_ENTRIES_MAX {
        log.record(event(&(number % 11).to_string()), 0, usize::MAX);
    }
    assert_eq!(log.entries().len(), LOG_ENTRIES_MAX);
    log.record(event(&"x".repeat(SHOWN_BYTES_MAX + 1)), 0, 1);
    assert!(log.entries().map(|entry| &entry.event).eq([&event(&"x".repeat(SHOWN_BYTES_MAX))]));
    log.record(event("a"), 0, 0);
    assert_eq!(log.entries().len(), 0);
}
