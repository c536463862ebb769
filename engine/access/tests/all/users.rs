//! Tests logins, changes to the table, ACL files and the encoding.

use std::sync::Arc;

use ringlane_access::{Declarations, PubsubDefault, UserId, Users};

use crate::support::{load, set, user, verdict};

#[test]
fn logins_need_an_enabled_user_and_one_of_its_passwords() {
    let users = load(
        &Users::default(),
        "user a on >x >y\nuser off >x\nuser open on nopass\nuser certificate on",
    )
    .unwrap();
    let users = users.with_requirepass(b"z");
    for (name, accepted) in [
        ("a", "xy"),
        ("off", ""),
        ("open", "xyz"),
        ("certificate", ""),
        ("default", "z"),
        ("A", ""),
    ] {
        for password in ["x", "y", "z"] {
            let found =
                users.authenticate(name.as_bytes(), password.as_bytes()).map(|user| user.name());
            assert_eq!(
                found,
                accepted.contains(password).then_some(name.as_bytes()),
                "{name} {password}"
            );
        }
    }
    assert!(users.authenticate(b"certificate", b"").is_none());
    assert!(users.with_requirepass(b"").default_user().has_no_password());
}

#[test]
fn a_token_is_a_long_password_of_one_user_or_that_of_default() {
    let ([own, shared, disabled], short) =
        (["o", "s", "d"].map(|letter| letter.repeat(32)), "x".repeat(31));
    let text = format!(
        "user default on >z\nuser a on >{own} >{shared} >{short}\nuser b on >{shared}\nuser c >{disabled}"
    );
    let users = load(&Users::default(), &text).unwrap();
    for (token, name) in [
        (&own[..], Some("a")),
        ("z", Some("default")),
        (&shared, None),
        (&short, None),
        (&disabled, None),
    ] {
        assert_eq!(
            users.by_token(token.as_bytes()).map(|user| user.name()),
            name.map(str::as_bytes),
            "{token}"
        );
    }
    assert_eq!(users.with_requirepass(b"").by_token(own.as_bytes()).unwrap().name(), b"a");
}

#[test]
fn a_user_survives_changes_but_not_its_deletion() {
    let first = set(&Users::default(), "a", "on").unwrap();
    let user = first.get(b"a").unwrap();
    let reloaded = load(&first, "user a on\nuser b").unwrap();
    assert!(Arc::ptr_eq(reloaded.successor(user).unwrap(), user));
    assert!(!set(&reloaded, "a", "reset").unwrap().successor(user).unwrap().is_enabled());
    let (deleted, count) = reloaded.without(&["a", "a", "none"]).unwrap();
    assert_eq!((deleted.version(), count), (3, 1));
    assert!(set(&deleted, "a", "on").unwrap().successor(user).is_none());
    assert!(first.without(&["a", "default"]).is_err());
}

#[test]
fn ids_and_the_encoding_are_stable() {
    assert_eq!(UserId::of(b"a").get(), 0xca97_8112_ca1b_bdca);
    assert_eq!(
        user("on +get").encode(),
        b"\x01\x01\0\0\0\0\0\0\0on sanitize-payload resetchannels alldbs -@all +get"
    );
}

#[test]
fn users_of_a_newer_node_gain_no_access() {
    let newer =
        [user("on nopass +ping").encode(), b" +future -@future +client|future".to_vec()].concat();
    let unreadable = [&newer[..], b" future"].concat();
    let (users, errors) =
        Users::default().with_encoded(5, [(&b"a"[..], &newer[..]), (b"default", &unreadable)]);
    assert_eq!(errors.len(), 1);
    assert_eq!(users.get(b"a").unwrap().encode(), newer);
    assert_eq!(verdict(users.get(b"a").unwrap(), "PING"), "OK");
    assert_eq!(verdict(users.default_user(), "PING"), "command ping");
    assert!(!users.default_user().is_enabled());
}

#[test]
fn rules_for_unsupported_commands_are_kept() {
    let rules = "-@all +psync -cluster|meet +json.get +ft.config|get +@search +commandlog|help +pfdebug|decode";
    assert_eq!(user(rules).describe().root.commands, rules.as_bytes());
}

#[test]
fn rules_that_could_not_be_read_back_are_refused() {
    for rule in ["+select|a b", "+json.a\nb", "(~a) ~b)", "(+select|0) +get)"] {
        let error =
            Users::default().with_rules(b"u", &[rule], PubsubDefault::ResetChannels).unwrap_err();
        assert!(error.to_string().ends_with("Syntax error"), "{error}");
    }
    assert_eq!(user("%RW~* ~a").describe().root.keys, b"%RW~* ~a");
}

#[test]
fn errors_and_debug_output_hold_no_password() {
    for rule in [
        "secret",
        "<secret",
        "#secret",
        "!secret",
        "(>secret)",
        "(>secret",
        "(+x >secret)",
        "on >my secret",
        "'>secret'",
    ] {
        let pubsub = PubsubDefault::ResetChannels;
        for error in [
            Users::default().with_rules(b"u", &[rule], pubsub).unwrap_err().to_string(),
            Declarations::default().add(b"u", &[rule], pubsub).unwrap_err().to_string(),
            load(&Users::default(), &format!("user u {rule}")).unwrap_err(),
        ] {
            assert!(!error.contains("secret"), "{error}");
        }
    }
    assert_eq!(format!("{:?}", user(">secret")), r#"User { name: "u", .. }"#);
}

#[test]
fn errors_in_a_file_name_their_lines_and_rules() {
    assert_eq!(
        load(
            &Users::default(),
            "# comment\nuser\nuser a +x\nuser b on y\n user c\r\nuser c\n\nuser d (+get"
        )
        .unwrap_err(),
        "f:2 should start with user keyword followed by the username. f:3: Error in applying operation '+x': Unknown \
         command or category name in ACL. f:4: Error in the rule at position 2: Syntax error. WARNING: Duplicate user \
         'c' found on line 6. f:8: Error in the rule at position 1: \
         Unmatched parenthesis in selector definition. WARNING: ACL errors detected, no change to the previously \
         active ACL rules was performed"
    );
}
