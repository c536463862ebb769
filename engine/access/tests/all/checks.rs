//! Tests the checks that Valkey lacks or makes differently.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use ringlane_base::{Database, glob};
use ringlane_command::renames::Renames;
use ringlane_command::table;

use crate::support::{user, verdict, verdict_with_class, words};

thread_local!(static ALLOCATIONS: Cell<usize> = const { Cell::new(0) });

#[global_allocator]
static ALLOCATOR: Counting = Counting;

struct Counting;

// SAFETY: Every call is passed to the system's allocator, and counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: The caller meets the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: The caller meets the same contract.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[test]
fn our_commands_need_the_right_access_to_their_keys() {
    for (command, reads, writes) in [
        ("META k", true, false),
        ("LEASE.GET k 5", true, true),
        ("CL.THROTTLE k 1 1 1", true, true),
        ("HGETEX k PERSIST FIELDS 1 f", true, true),
        ("PFMERGE k", true, true),
        ("LEASE.SET k 1 v", false, true),
        ("LEASE.END k 1", false, true),
        ("LOCK k 5", false, true),
        ("LOCK.RENEW k 1 5", false, true),
        ("UNLOCK k 1", false, true),
        ("TAG.ADD k t", false, true),
        ("INVALIDATE KEYS k", false, true),
        ("WITH QUORUM SET k v", false, true),
        ("OBJECT LASTUPDATED k", false, false),
    ] {
        for (keys, is_allowed) in
            [("~k", true), ("~other", false), ("%R~k", !writes), ("%W~k", !reads)]
        {
            let expected = if is_allowed { "OK" } else { "key k" };
            assert_eq!(
                verdict(&user(&format!("+@all {keys}")), command),
                expected,
                "{keys}: {command}"
            );
        }
    }
}

#[test]
fn commands_need_what_they_reach() {
    for (rules, command, expected) in [
        ("+@all %W~*", "INVALIDATE TAGS t", "OK"),
        ("+@all %R~* ~a*", "INVALIDATE TAGS t", "key *"),
        ("+@all ~a*", "WITH ASYNC INVALIDATE TAGS t", "key *"),
        ("+@all (~* +get)", "INVALIDATE TAGS t", "key *"),
        ("+@all ~* db=0", "INVALIDATE TAGS t", "database INVALIDATE"),
        ("+@all %T~a:* %t~b", "INVALIDATE TAGS a:1 b", "OK"),
        ("+@all %T~a:*", "WITH ASYNC INVALIDATE TAGS a:1 A:1", "key A:1"),
        ("+@all %T~a:*", "GET a:1", "key a:1"),
        ("+@all ~* %T~a:*", "INVALIDATE TAGS t", "OK"),
        ("+@all ~* db=0 %T~a:*", "INVALIDATE TAGS a:1", "OK"),
        ("+@all ~* db=0 %T~a:*", "INVALIDATE TAGS t", "key t"),
        ("+@all %T~a (+@all %T~b)", "INVALIDATE TAGS a b", "key b"),
        ("+@all %T~a resetkeys", "INVALIDATE TAGS a", "key *"),
        ("+@all ~app:*", "INVALIDATE CLASS pages", "OK"),
        ("+@all ~*:page:*", "INVALIDATE CLASS pages", "OK"),
        ("+@all ~app:page:1* ~app:page: %R~*", "INVALIDATE CLASS pages", "key app:page:*"),
        ("+@all ~app:page[:*", "INVALIDATE CLASS pages", "key app:page:*"),
        ("+@all ~a*", "INVALIDATE MATCH *", "OK"),
        ("+@all %R~*", "SYNC", "OK"),
        ("+@all %W~*", "SYNC", "key *"),
        ("+@all ~a*", "MONITOR", "key *"),
        ("+@all ~a*", "HOTKEYS GET", "key *"),
        ("+@all -@admin", "CLASS SET a b", "command class|set"),
        ("+@all -@admin", "CLASS DEL a", "command class|del"),
        ("+@read +@write", "CLASS WAIT 1", "command class|wait"),
        ("+with ~*", "WITH ASYNC GET k", "command get"),
        ("+get ~*", "WITH ASYNC GET k", "command with"),
        ("+@all ~* db=1", "MOVE k 1", "database MOVE"),
        ("+@all ~* db=1", "COPY a b DB 1", "database COPY"),
        ("+@all ~* db=0", "COPY a b DB 0 REPLACE DB 1", "database COPY"),
        ("+@all ~* db=0,1", "COPY a b DB 1", "OK"),
        ("+@all ~* db=0", "MOVE k 1", "database 1"),
        ("+@all ~* db=0", "SWAPDB 0 1", "database 1"),
        ("+@all ~* db=1", "SELECT 1", "OK"),
    ] {
        assert_eq!(verdict(&user(rules), command), expected, "{rules}: {command}");
    }
}

#[test]
fn keys_that_are_found_later_need_the_selector_of_their_command() {
    let user = user("+invalidate +sort ~a* (+get ~* db=0) (+sort %R~* db=1)");
    assert!(user.may_write(b"b", Database(0)) && !user.may_invalidate(b"b", Database(0)));
    assert!(user.may_invalidate(b"a", Database(0)));
    assert!(user.may_see_anywhere(b"b") && !user.may_see(b"b", Database(2)));
    assert!(!user.reads_all_keys());
    let (sort, words) = (table::find(b"sort").unwrap(), words("SORT a BY *"));
    assert!(!user.may_read_formed_keys(sort, &words, Database(0)));
    assert!(user.may_read_formed_keys(sort, &words, Database(1)));
    let allowing = (0..=user.selector_count())
        .filter(|&at| user.check_selector(at, sort, &words, Database(1)).is_ok());
    assert_eq!(allowing.collect::<Vec<_>>(), [0, 2]);
}

#[test]
fn a_covered_prefix_has_only_matching_keys() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut text = |length_max| -> String {
        (0..random.usize(..=length_max))
            .map(|_| char::from(random.choice(*b"aa***?[]^-\\").unwrap()))
            .collect()
    };
    for _ in 0..10_000 {
        let (pattern, prefix) = (text(6), text(2));
        let (user, key) = (user(&format!("+@all ~{pattern}")), prefix.clone() + &text(2));
        let matches = glob::matches(pattern.as_bytes(), key.as_bytes());
        assert_eq!(user.may_write(key.as_bytes(), Database(0)), matches, "{pattern} {key}");
        assert!(
            matches || verdict_with_class(&user, "INVALIDATE CLASS pages", &prefix) != "OK",
            "{pattern} {prefix} {key}"
        );
    }
}

#[test]
fn only_a_selector_with_everything_is_unrestricted() {
    for rules in ["+@all ~* &*", "+@all -get +get -psync %RW~* &*", "(+@all ~* &*)"] {
        assert!(user(rules).is_unrestricted(), "{rules}");
    }
    for rules in [
        "+@all ~*",
        "+@all %R~* &*",
        "+@all ~* &* db=0",
        "+@all ~* &* -config|set",
        "+@all ~* (+@all &*)",
    ] {
        assert!(!user(rules).is_unrestricted(), "{rules}");
    }
}

#[test]
fn rules_use_the_original_names_of_renamed_commands() {
    // Renames apply to the whole process, so this is a command that no other test here sends.
    let mut renames = Renames::default();
    renames.rename("mrc", Some("curve")).unwrap();
    renames.install();
    assert_eq!(verdict(&user("+mrc"), "CURVE"), "OK");
    assert_eq!(verdict(&user("+@all -mrc"), "WITH ASYNC CURVE"), "command mrc");
}

#[test]
fn allowing_a_command_allocates_nothing() {
    let user = user("+get ~other (+@all %R~r* %W~w?*x &news db=0,1)");
    for line in [
        "GET r",
        "SET w1x v EX 5 TAGS 1 t",
        "BITFIELD r GET u8 0",
        "WITH ASYNC COPY r w1x DB 1",
        "PUBLISH news a",
    ] {
        let (words, before) = (words(line), ALLOCATIONS.get());
        assert_eq!(user.check(table::resolve(&words).unwrap(), &words, Database(0)), Ok(()));
        assert_eq!(ALLOCATIONS.get(), before, "{line}");
    }
}
