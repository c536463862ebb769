//! This check requires that no ACL rule, file or encoding causes a panic, that errors are single lines, and that
//! users read back as they are listed, saved and encoded, with the same permissions.
//!
//! The input is used as an ACL file and as an encoding. Each of its lines is also used as the rules of ACL SETUSER,
//! and as a command to check. There, a tab stands for a space inside an argument.

use ringlane_access::{AclError, Declarations, PubsubDefault, USER_BYTES_MAX, Users};
use ringlane_base::Database;
use ringlane_command::table;

const LINES_MAX: usize = 32;

/// Panics if users that are made from these bytes break a guarantee.
pub fn check(data: &[u8]) {
    let lines: Vec<_> = data.split(|&byte| byte == b'\n').take(LINES_MAX).map(arguments).collect();
    let (mut users, errors) = Users::default().with_encoded(1, [(&b"user"[..], data)]);
    errors.iter().for_each(check_error);
    assert!(errors.is_empty() || users.get(b"user").is_some_and(|user| !user.is_enabled()));
    for pubsub in [PubsubDefault::ResetChannels, PubsubDefault::AllChannels] {
        let declared = Declarations::parse_file("users.acl", data, pubsub);
        users = users.with_declared(&declared.inspect_err(check_error).unwrap_or_default());
        for rules in &lines {
            users =
                users.with_rules(b"user", rules, pubsub).inspect_err(check_error).unwrap_or(users);
        }
        check_copies(&users, pubsub, &lines);
    }
}

fn arguments(line: &[u8]) -> Vec<Vec<u8>> {
    let with_spaces =
        |word: &[u8]| word.iter().map(|&byte| if byte == b'\t' { b' ' } else { byte }).collect();
    line.split(|&byte| byte == b' ').map(with_spaces).collect()
}

fn check_error(error: &AclError) {
    assert!(!error.to_string().contains(['\r', '\n']));
}

fn check_copies(users: &Users, pubsub: PubsubDefault, commands: &[Vec<Vec<u8>>]) {
    let saved = Declarations::parse_file("users.acl", &users.file_text(), pubsub)
        .expect("a saved file loads");
    assert!(Users::default().with_declared(&saved).has_same_rules(users));

    let encoded: Vec<_> = users.iter().map(|user| (user.name(), user.encode())).collect();
    let encoded = encoded.iter().map(|(name, encoding)| (*name, &encoding[..]));
    let (decoded, errors) = Users::default().with_encoded(users.version(), encoded);
    assert_eq!((&decoded, errors), (users, Vec::new()));

    for (user, copy) in users.iter().zip(&decoded) {
        assert!(user.line().len() <= USER_BYTES_MAX);
        assert!(table::all_with_subcommands().all(|spec| user.may_run(spec) == copy.may_run(spec)));
        for command in commands {
            let words: Vec<_> = command.iter().map(Vec::as_slice).collect();
            if let Ok(spec) = table::resolve(&words) {
                let result = user.check(spec, &words, Database(0));
                assert_eq!(result, copy.check(spec, &words, Database(0)));
                assert!(result.is_ok() || !user.is_unrestricted());
            }
        }
    }
}
