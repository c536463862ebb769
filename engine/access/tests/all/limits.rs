//! Reaches each limit on users, rules and files.

use ringlane_access::{
    COMMAND_RULES_MAX, FILE_BYTES_MAX, FILE_ERRORS_MAX, INPUT_BYTES_MAX, MATCH_STEPS_MAX,
    NAME_BYTES_MAX, PASSWORD_BYTES_MAX, PASSWORDS_MAX, PATTERNS_MAX, PERMISSION_BYTES_MAX,
    SELECTORS_MAX, TABLE_BYTES_MAX, USERS_MAX, Users,
};
use ringlane_base::Database;

use crate::support::{load, set, user};

/// Repeats a text, with a different number in place of `$` each time.
fn numbered(text: &str, count: usize) -> String {
    (0..count).map(|number| text.replace('$', &number.to_string())).collect()
}

#[track_caller]
fn assert_exceeds(result: Result<Users, String>, limit: usize) {
    let error = result.unwrap_err();
    assert!(error.contains(&format!("the limit is {limit}")), "{error}");
}

#[test]
fn one_user_is_limited() {
    let users = Users::default();
    for (rule, limit) in [
        (">$ ", PASSWORDS_MAX),
        ("(~$) ", SELECTORS_MAX),
        ("~$ ", PATTERNS_MAX),
        ("&$ ", PATTERNS_MAX),
        ("+select|$ ", COMMAND_RULES_MAX),
    ] {
        let full = set(&users, "u", &numbered(rule, limit)).unwrap();
        assert_exceeds(set(&full, "u", rule), limit);
    }
    assert_exceeds(set(&users, &"u".repeat(NAME_BYTES_MAX + 1), ""), NAME_BYTES_MAX);
    assert_exceeds(set(&users, "u", &"~".repeat(PERMISSION_BYTES_MAX)), PERMISSION_BYTES_MAX);
    assert_exceeds(set(&users, "u", &">".repeat(PASSWORD_BYTES_MAX + 2)), PASSWORD_BYTES_MAX);
    assert_exceeds(set(&users, "u", &">".repeat(INPUT_BYTES_MAX)), INPUT_BYTES_MAX);
}

#[test]
fn tables_and_files_are_limited() {
    let full = load(&Users::default(), &numbered("user $\n", USERS_MAX - 1)).unwrap();
    assert_exceeds(set(&full, "another", ""), USERS_MAX);
    set(&full, "0", "on").unwrap();
    let large = format!("user $ {}\n", "~".repeat(TABLE_BYTES_MAX / 64));
    assert_exceeds(load(&full, &numbered(&large, 64)), TABLE_BYTES_MAX);
    assert_exceeds(load(&full, &"\n".repeat(FILE_BYTES_MAX + 1)), FILE_BYTES_MAX);
    assert_eq!(
        load(&full, &"x\n".repeat(100)).unwrap_err().matches("should start").count(),
        FILE_ERRORS_MAX
    );
}

/// CVE-2024-31228 was unbounded matching.
#[test]
fn a_pattern_that_would_take_too_long_does_not_match() {
    let may_read = |rules: &str, length| user(rules).may_read(&vec![b'a'; length], Database(0));
    assert!(may_read("~*a", MATCH_STEPS_MAX / 2));
    assert!(!may_read("~*a", MATCH_STEPS_MAX / 2 + 1));
    assert!(!may_read("~*b ~*a", MATCH_STEPS_MAX / 2));
    assert!(may_read("~*b ~aa*", 2 * MATCH_STEPS_MAX));
    assert!(!may_read(&format!("~{}b", "*?".repeat(10_000)), 50_000));
}

#[test]
fn a_user_that_older_nodes_cannot_read_needs_protocol_6() {
    let protocol =
        |rules: &str| set(&Users::default(), "u", rules).unwrap().get(b"u").unwrap().protocol();
    for (rule, most) in [("(~$) ", 32), ("~$ ", 512), ("&$ ", 512)] {
        assert_eq!([most, most + 1].map(|count| protocol(&numbered(rule, count))), [3, 6]);
    }
    assert_eq!([27, 28].map(|kibibytes| protocol(&"~".repeat(kibibytes << 10))), [3, 6]);
}
