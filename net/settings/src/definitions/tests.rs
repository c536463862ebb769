//! Tests classes and origins in both file formats, through loading and rewriting.

use std::fs;
use std::path::PathBuf;

use super::*;
use crate::{Machine, Settings, Sources};

const TOML: &str = r#"# The shop
port = 1

[class.user]
ttl = 600 # ten minutes
prefix = "user:"
tags = ["a", "u:{1}"]
sliding = true
origin = "api"

[origin.api]
url = "http://localhost:1/users/{key}?token=hunter2"
headers = { Authorization = "Bearer hunter2", Accept = "*/*" }

[origin.db]
url = "postgres://u:hunter2@localhost/db"
load = """select v
from t"""
listen = "cache"
timeout = "30s"
connections = 1_024
value-max = "1kb"
"#;

const CONF: &str = r#"# The shop
CLASS user user: ttl 600 tags a,u:{1} sliding yes origin api
origin api url http://localhost:1/users/{key}?token=hunter2 header "Authorization: Bearer hunter2" header Accept:*/*
origin db url postgres://u:hunter2@localhost/db load "select v\nfrom t" listen cache timeout 30s connections 1024 value-max 1kb
"#;

fn load_from(sources: &Sources) -> Result<Settings, String> {
    let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 };
    Settings::load(machine, sources).map_err(|error| error.to_string())
}

fn load(path: impl Into<PathBuf>, text: &str) -> Result<Settings, String> {
    load_from(&Sources { path: Some(path.into()), file: text.into(), ..Sources::default() })
}

fn classes(lines: &[&str]) -> Classes {
    let all = lines.iter().map(|line| parse_class(&words(line.as_bytes()).unwrap()).unwrap());
    all.fold(Classes::default(), |classes, class| classes.with(class).unwrap())
}

fn temporary(name: &str) -> PathBuf {
    let (process, thread) = (std::process::id(), std::thread::current().id());
    std::env::temp_dir().join(format!("ringlane-classes-{process}-{thread:?}-{name}"))
}

/// Rewrites a file with these classes, and checks that it then loads as the same configuration.
fn rewritten(text: &str, lines: &[&str]) -> Result<String, String> {
    let path = temporary("main");
    fs::write(&path, text).unwrap();
    let settings = load(&path, text).unwrap();
    settings.update_classes(|_| Ok(classes(lines))).unwrap();
    let result = settings.rewrite().map_err(|error| error.to_string());
    let after = fs::read_to_string(&path).unwrap();
    if result.is_ok() {
        let again = load(&path, &after).expect(&after);
        assert_eq!((again.live(), again.start()), (settings.live(), settings.start()), "{after}");
        again.rewrite().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), after);
    } else {
        assert_eq!(after, text);
    }
    fs::remove_file(path).unwrap();
    result.map(|()| after)
}

fn assert_refused(text: &str, expected: &str) {
    let error = load("f", text).expect_err(text);
    assert!(error.contains(expected), "{text}: {error}");
    assert!(!error.contains("hunter2") && !error.contains('\n'), "{error}");
}

#[test]
fn both_formats_define_the_same_and_show_no_secret() {
    let http = OriginKind::Http {
        url: "http://localhost:1/users/{key}?token=hunter2".into(),
        headers: vec![
            ("Authorization".into(), "Bearer hunter2".into()),
            ("Accept".into(), "*/*".into()),
        ],
    };
    let postgres = OriginKind::Postgres {
        url: "postgres://u:hunter2@localhost/db".into(),
        load: "select v\nfrom t".into(),
        store: None,
        delete: None,
        listen: Some("cache".into()),
    };
    let origins = [
        OriginSettings {
            name: "api".into(),
            timeout_ms: 2000,
            connections: 32,
            value_bytes_max: 16 << 20,
            ca_file: None,
            kind: http,
        },
        OriginSettings {
            name: "db".into(),
            timeout_ms: 30_000,
            connections: 1024,
            value_bytes_max: 1024,
            ca_file: None,
            kind: postgres,
        },
    ];
    for text in [TOML, CONF] {
        let settings = load("f", text).unwrap();
        assert_eq!(
            settings.live().classes,
            classes(&["user user: ttl 10m tags a,u:{1} sliding yes origin api"])
        );
        assert_eq!(settings.start().origins, origins);
        let shown = format!("{settings:?} {:?} {:?}", settings.start(), settings.get(&[b"*"]));
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn mistakes_in_an_origin_are_named_without_their_values() {
    let long = "x".repeat(8192);
    for (options, expected) in [
        ("", "url is required"),
        ("url", "url needs a value"),
        ("postgres://u:hunter2@h", "unknown option after the name"),
        ("url http://h/hunter2 ca-file a", "ca-file needs a url"),
        ("url mysql://u:hunter2@h", "url must begin with"),
        ("url http://u:hunter2@h/", "url cannot contain a user"),
        ("url http://{1}/", "url may have placeholders only"),
        ("url http://h:1{key}", "url may have placeholders only"),
        ("url http://h:0/", "url has an invalid host"),
        ("url http:///{key}", "url has an invalid host"),
        ("url http://h/{id}", "in url, the only placeholders"),
        ("url http://h/#{key}", "url must percent-encode"),
        (&format!("url http://h/{long}"), "url may have at most"),
        ("url a url b", "url is given twice"),
        ("url http://h load x", "load applies only"),
        ("timeout 30001ms", "timeout must be"),
        ("timeout 0", "timeout must be"),
        ("connections 1025", "connections must be"),
        ("value-max 513mb", "value-max must be"),
        ("header hunter2", "header 1 must have the form"),
        ("header A: hunter2", "unknown option after the value of header"),
        ("header a:b header 'A hunter2: c'", "header 2 has an invalid name"),
        (r#"header "A: hunter2\r\nB: c""#, "header 1 has an invalid value"),
        ("header content-length:1", "header 1 is Content-Length"),
        (&format!("header a:{long}"), "header 1 is longer"),
        (&format!("url http://h{}", " header a:b".repeat(65)), "there may be at most 64 headers"),
        ("url postgresql://u:hunter2@h", "load is required"),
        ("url postgres://h header a:b", "headers apply only"),
        ("url postgres://h/{key}", "a PostgreSQL url takes no placeholders"),
        (r#"load "\x00""#, "load contains a NUL"),
        (&format!("url postgres://h listen {}", &long[..64]), "listen must name"),
    ] {
        assert_refused(&format!("origin o {options}"), &format!("f, line 1: origin o: {expected}"));
    }
}

#[test]
fn mistakes_name_their_line() {
    for (text, expected) in [
        ("origin postgres://u:hunter2@h", "line 1: an origin needs a name"),
        ("class", "line 1: a class needs a name and a prefix"),
        ("class a a: tll 1", "line 1: class a: unknown class option 'tll'"),
        ("class a a: origin db", "line 1: class a: the origin db is not defined"),
        ("class a a: origin postgres://u:hunter2@h", "takes the name of an origin"),
        ("class a a:\nclass b a:", "line 2: the class a already has the prefix"),
        (
            "origin o url postgres://h load x\nclass a a: origin o write behind",
            "has no store statement",
        ),
        ("origin = 'hunter2'", "line 1: each origin needs a table"),
        ("[[class]]", "line 1: each class needs a table"),
        ("[origin]\nurl = 'hunter2'", "line 2: each origin needs a table"),
        ("\n[class.a]", "line 2: class a: prefix is required"),
        ("[class.a]\nprefix = 1", "line 2: class a: prefix must be a string"),
        ("[class.a]\ntll = 1", "line 2: class a: unknown option 'tll'"),
        ("[class.a]\nttl = 1.5", "line 2: class a: ttl must be"),
        ("[class.a]\ntags = ['a b']", "line 2: class a: each tag"),
        ("[class.a]\nprefix = ''\nttl = 'x'", "line 1: class a: bad value 'x'"),
        ("[class.a]\nrequirepass = 'hunter2'", "must come before the first table"),
        ("[origin.o]\nheaders = 'hunter2'", "line 2: origin o: headers must be a table"),
        ("[origin.o]\nheaders = { 'a:b' = 'hunter2' }", "header 1 has an invalid name"),
    ] {
        assert_refused(text, expected);
    }
}

#[test]
fn there_are_at_most_64_of_each() {
    for line in ["class cN N:", "origin oN url http://h/{key}"] {
        let lines: Vec<String> = (0..65).map(|it| line.replace('N', &it.to_string())).collect();
        assert!(load("f", &lines[..64].join("\n")).is_ok());
        assert_refused(&lines.join("\n"), "line 65: there may be at most 64");
    }
}

#[test]
fn only_files_define_origins() {
    let (name, text) = ("origin", "o url http://h/");
    assert!(load("f", "").unwrap().set(&[(name, text)]).is_err());
    let arguments = vec![(name.into(), text.into())];
    assert!(load_from(&Sources { arguments, ..Sources::default() }).is_err());
}

#[test]
fn only_a_change_of_classes_raises_the_version() {
    let settings = load("f", "class a a:").unwrap();
    let version = settings.version();
    assert_eq!(settings.update_classes(|it| Ok(it.clone())), Ok(()));
    assert_eq!(settings.update_classes(|_| Err("no".into())), Err("no".into()));
    assert_eq!(settings.version(), version);
    settings.update_classes(|_| Ok(classes(&["b b:"]))).unwrap();
    assert_eq!(settings.version(), version + 1);

    assert_eq!((settings.live().outbox_bytes_max, settings.live().hot_copies), (None, true));
    settings.set(&[("outbox-max", "1kb"), ("hot-copies", "no")]).unwrap();
    assert_eq!((settings.live().outbox_bytes_max, settings.live().hot_copies), (Some(1024), false));
    assert_eq!(settings.live().classes, classes(&["b b:"]));
}

#[test]
fn rewriting_keeps_origins_comments_and_spelling() {
    for text in [TOML, CONF] {
        let same = "user user: ttl 10m tags a,u:{1} sliding yes origin api";
        assert_eq!(rewritten(text, &[same]).unwrap(), text);
    }
    let changed = ["user user: ttl 1h tags a,u:{1} origin api"];
    let expected = TOML.replace("600", "\"1h\"").replace("sliding = true\n", "");
    assert_eq!(rewritten(TOML, &changed).unwrap(), expected);
    let expected = CONF.replace("CLASS", "class").replace("600", "1h").replace(" sliding yes", "");
    assert_eq!(rewritten(CONF, &changed).unwrap(), expected);
}

#[test]
fn any_classes_survive_rewriting_in_any_layout() {
    let unusual = [r#"user "\r\nport 2\x00\t\"'\\é" evict no tags x,y"#, "all '' share 5%", "b #"];
    for text in [
        TOML,
        CONF,
        "# The shop\n",
        "# The shop\r\nclass user old:\r\nclass user user:\r\n",
        "# The shop\n[class.user]\nprefix = 'u'\n",
        "# The shop\nclass = { user = { prefix = 'u' } }\n",
        "# The shop\nport = 1\nclass.user.prefix = 'u'\n",
        "# The shop\n[class]\nuser = { prefix = 'u' }\n",
    ] {
        for lines in [&unusual[..], &unusual[1..], &[]] {
            let after = rewritten(text, lines).unwrap();
            assert!(after.contains("# The shop"), "{after}");
        }
    }
}

#[test]
fn rewriting_refuses_a_file_that_would_not_load() {
    for text in [TOML, CONF] {
        let error = rewritten(text, &["a a: origin other"]).unwrap_err();
        assert!(error.contains("the origin other is not defined"), "{error}");
    }
}

#[test]
fn a_class_of_an_included_file_can_be_overridden_but_not_removed() {
    let included = temporary("included");
    fs::write(&included, "class a a:").unwrap();
    let text = format!("include '{}'\n", included.display());
    assert_eq!(rewritten(&text, &["a a:"]).unwrap(), text);
    assert!(rewritten(&text, &["a b:"]).unwrap().ends_with("\nclass a b:\n"));
    assert!(
        rewritten(&text, &[]).unwrap_err().contains("included, line 1: the class a was deleted")
    );
    fs::remove_file(included).unwrap();
}
