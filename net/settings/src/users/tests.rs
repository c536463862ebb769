use std::path::{Path, PathBuf};

use ringlane_access::{FILE_BYTES_MAX, PubsubDefault};

use crate::{Machine, Settings, Sources};

/// The SHA-256 of `password`.
const HASH: &str = "5e884898da28047151d0e56f8dc6292773603d0d6aabbdd62a11ef721d1542d8";

fn load_from(path: &Path, text: &str) -> Result<Settings, String> {
    let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 };
    let variables = vec![("RINGLANE_USER".to_owned(), "no setting".to_owned())];
    let sources =
        Sources { path: Some(path.into()), file: text.into(), variables, ..Sources::default() };
    Settings::load(machine, &sources).map_err(|error| error.to_string())
}

fn load(text: &str) -> Result<Settings, String> {
    load_from(Path::new("file"), text)
}

fn temporary(name: &str, text: &str) -> PathBuf {
    let path = std::env::temp_dir().join(format!("ringlane-users-{name}-{}", std::process::id()));
    std::fs::write(&path, text).unwrap();
    path
}

fn accepts(settings: &Settings, name: &str, password: &str) -> bool {
    settings.live().users.authenticate(name.as_bytes(), password.as_bytes()).is_some()
}

/// Runs `NAME RULES`, or `NAME` for a deletion.
fn change(settings: &Settings, line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let changed = settings.update_users(|users| match &words[1..] {
        [] => users.without(&words),
        rules => Ok((users.with_rules(words[0].as_bytes(), rules, PubsubDefault::default())?, 0)),
    });
    changed.unwrap();
}

#[test]
fn an_unrestricted_default_user_only_states_requirepass() {
    for (text, password) in [
        ("user default on nopass sanitize-payload ~* &* +@all", ""),
        ("user default ON ~* resetchannels +@all", ""),
        ("requirepass a\nuser default on nopass ~* +@all", "a"),
        ("user default on >a ~* &* +@all\nrequirepass b", "b"),
        ("user default on \">it's\" allkeys allcommands", "it's"),
        (&format!("user default on #{HASH} ~* +@all\nrequirepass password"), "password"),
        ("user = \"default on >it's ~* +@all\"", "it's"),
        ("user = ['default on', '>a ~* +@all']", "a"),
    ] {
        let settings = load(text).unwrap();
        assert_eq!(settings.get(&[b"requirepass"])[0].1, password, "{text}");
        assert!(accepts(&settings, "default", password), "{text}");
        assert_eq!(accepts(&settings, "default", "wrong"), password.is_empty(), "{text}");
        assert!(settings.live().users.default_user().is_unrestricted(), "{text}");
        assert!(settings.configured_users().is_none() && settings.without_effect().is_empty());
    }
}

#[test]
fn beside_other_users_the_rules_of_the_default_user_apply_in_full() {
    let users = |rules| {
        load(&format!("user a\nuser default on ~* +@all {rules}")).unwrap().live().users.clone()
    };
    assert!(!users("&*").default_user().has_no_password());
    assert!(!users(">p").default_user().is_unrestricted());
}

#[test]
fn users_are_read_in_every_form() {
    for (text, name, password) in [
        ("user a on >old\nUSER a on \">b c\" (+get ~a)", "a", "b c"),
        ("user = ['b off', 'a on >b']", "a", "b"),
        ("user = ['a', 'on', '>b c']", "a", "b c"),
        ("[user]\nb = ''\na = 'on >b (+get ~a)'", "a", "b"),
        ("user.a = ['on', '>b c']", "a", "b c"),
        (&format!("requirepass old\nuser default on #{HASH} ~* +@all"), "default", "password"),
        ("requirepass a\nuser default on nopass +get", "default", "a"),
    ] {
        let settings = load(text).unwrap();
        assert!(accepts(&settings, name, password) && !accepts(&settings, name, "old"), "{text}");
    }
}

#[test]
fn errors_name_the_cause_but_no_password() {
    let large = temporary("large", &"\n".repeat(FILE_BYTES_MAX + 1));
    for (text, expected) in [
        ("user a on >hunter2 +nope", "+nope"),
        ("[user]\n\na = '>hunter2 +nope'", "line 3"),
        ("[user.a]\npassword = 'hunter2'", "NAME = "),
        ("user ''", "needs a name"),
        ("cluster-password hunter2 b c", "one or two"),
        ("aclfile a\nuser a on >hunter2", "cannot be combined"),
        ("aclfile .", "Error loading ACLs"),
        (&format!("aclfile {}", large.display()), "larger than"),
    ] {
        let error = load(text).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
    }
    std::fs::remove_file(large).unwrap();
}

#[test]
fn a_rewritten_file_gives_the_same_users() {
    for text in [
        "user default on >p ~* +@all\nuser a on >x\nuser kept on >plain\n",
        "[user]\ndefault = 'on >p ~* +@all'\na = 'on >x'\nkept = 'on >plain'\n",
        "requirepass = 'p'\nuser = ['a on >x']\n",
        "user default on >p ~* +@all\n",
        "user = 'default on ~* +@all'\n",
        "acl-pubsub-default allchannels\n",
    ] {
        for line in [
            "a",
            "a ~it's\" (+get ~b)",
            "new on",
            "default nopass",
            "default resetpass",
            "default resetchannels",
            "default >q",
        ] {
            let path = temporary("rewrite", text);
            let settings = load_from(&path, text).unwrap();
            change(&settings, line);
            let [first, second] = [(); 2].map(|()| {
                settings.rewrite().unwrap();
                std::fs::read_to_string(&path).unwrap()
            });
            assert_eq!(first, second);
            assert_eq!(first.contains(">plain"), text.contains(">plain"), "{first}");
            assert!(
                load(&first).unwrap().live().users.has_same_rules(&settings.live().users),
                "{line}: {first}"
            );
            std::fs::remove_file(path).unwrap();
        }
    }
}

#[test]
fn a_rewrite_fails_if_an_included_file_would_bring_a_deleted_user_back() {
    let included = temporary("included", "user a on");
    let text = format!("include {}", included.display());
    let path = temporary("including", &text);
    let settings = load_from(&path, &text).unwrap();
    change(&settings, "a");
    assert!(settings.rewrite().unwrap_err().to_string().contains("the user a was deleted"));
    std::fs::remove_file(path).unwrap();
    std::fs::remove_file(included).unwrap();
}

#[test]
fn requirepass_applies_until_the_log_holds_the_default_user() {
    let logged =
        load("user a on\nuser default on >shared +get").unwrap().configured_users().unwrap();
    let logged = || logged.iter().map(|(name, rules)| (&name[..], &rules[..]));
    let settings = load("join a\nrequirepass own\nuser b on").unwrap();
    assert_eq!(settings.differing_users(logged()), ["a", "b"]);
    assert_eq!(settings.adopt_users(1, logged().take(1)), []);
    assert!(accepts(&settings, "default", "own") && !accepts(&settings, "default", "next"));
    settings.set(&[("requirepass", "next")]).unwrap();
    assert!(accepts(&settings, "default", "next") && settings.live().users.version() == 1);
    assert_eq!(settings.adopt_users(2, logged()), []);
    settings.set(&[("requirepass", "last")]).unwrap();
    assert!(accepts(&settings, "default", "shared") && !accepts(&settings, "default", "last"));
}
