//! Tests keys as resources, on a real server.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use ringlane_testing::ttls_since;

use crate::support::{LANES, Running};

#[test]
fn values_are_stored_read_and_deleted() {
    let server = Running::with(&[]);
    let mut client = server.client();
    for (line, head, body, status, expected) in [
        ("GET /cache/k", "", "", 404, "does not exist"),
        ("PUT /cache/k", "", "one", 201, ""),
        ("PUT /cache/k?ttl=60", "", "two", 204, ""),
        ("GET /cache/k", "", "", 200, "two"),
        ("GET /cache/k?consistency_level=eventual", "", "", 200, "two"),
        ("GET /cache/k?consistency_level=quorum&ttl=60", "", "", 200, "two"),
        ("HEAD /cache/k", "", "", 200, ""),
        ("GET /cache/k", "Accept: application/json\r\n", "", 200, "\"two\""),
        ("GET /cache/k", "Accept: image/png\r\n", "", 406, "application/json"),
        ("PUT /cache/j", "Content-Type: application/json\r\n", "{\"a\": 1}", 201, ""),
        ("GET /cache/j", "Accept: application/json\r\n", "", 200, "{\"a\": 1}"),
        ("PUT /cache/j", "Content-Type: application/json\r\n", "{\"a\": ", 400, "not valid JSON"),
        ("PUT /cache/j?ttl=0", "", "x", 400, "ttl"),
        ("PUT /cache/j?ttl=x", "", "x", 400, "ttl: a whole number of seconds"),
        ("PUT /cache/j?tll=60", "", "x", 400, "tll"),
        ("PUT /cache/j?consistency_level=some", "", "x", 400, "some"),
        ("PUT /cache/j?consistency_level=eventual", "", "x", 204, ""),
        ("PUT /cache/j?consistency_level=quorum", "", "x", 204, ""),
        ("POST /cache/n/increment", "", "", 200, "{\"value\":1,\"ttl\":null}"),
        ("POST /cache/n/increment?ttl=60", "", "{\"by\":-3}", 200, "{\"value\":-2,\"ttl\":60}"),
        ("POST /cache/n/increment", "", "{\"by\":\"3\"}", 400, "expected an integer"),
        ("POST /cache/n/increment", "", "5", 400, "expected an object such as {\\\"by\\\": 5}"),
        ("POST /cache/k/increment", "", "", 409, "not an integer"),
        ("POST /cache/k", "", "x", 405, "PUT"),
        ("GET /cache/n/increment", "", "", 405, "POST"),
        ("PUT /cache/n%2Fincrement", "", "x", 201, ""),
        ("DELETE /cache/k", "", "", 204, ""),
        ("DELETE /cache/k", "", "", 404, "does not exist"),
        ("GET /cache/list", "", "", 409, "WRONGTYPE"),
        ("GET /cache", "", "", 400, "has no key"),
        ("PUT /cache/", "", "x", 400, "has no key"),
        ("GET /api/v1/cache/", "", "", 400, "has no key"),
    ] {
        client.say("DEL list");
        client.say("RPUSH list 1");
        let answer = server.ask(line, head, body.as_bytes());
        assert_eq!(answer.status, status, "{line} {head}{body}: {}", answer.text());
        assert!(answer.text().contains(expected), "{line} {head}{body}: {}", answer.text());
    }
}

#[test]
fn a_read_that_names_a_ttl_keeps_the_key() {
    let server = Running::with(&[]);
    assert_eq!(server.ask("PUT /cache/session?ttl=100", "", b"x").status, 201);
    let began = Instant::now();
    assert_eq!(server.ask("GET /cache/session?ttl=1000", "", b"").text(), "x");
    let ttl = server.client().say("TTL session");
    assert!(ttls_since(1000, began).any(|left| ttl == format!(":{left}\r\n")), "{ttl}");
}

#[test]
fn versions_are_compared() {
    let server = Running::with(&[]);
    let tag = |line: &str, body: &[u8]| {
        server.ask(line, "", body).header("etag").expect("a version").to_owned()
    };
    let first = tag("PUT /cache/k", b"one");
    assert_eq!(tag("GET /cache/k", b""), first);
    assert_eq!(server.client().say("DIGEST k"), format!("$16\r\n{}\r\n", first.trim_matches('"')));
    let second = tag("PUT /cache/k", b"two");
    for (line, header, tag, status) in [
        ("GET /cache/k", "If-None-Match", &*second, 304),
        ("GET /cache/k", "If-None-Match", &*first, 200),
        ("GET /api/v1/cache/k", "If-None-Match", &*second, 304),
        ("GET /cache/k", "If-Match", &*first, 412),
        ("PUT /cache/k", "If-Match", &*first, 412),
        ("PUT /cache/k", "If-None-Match", "*", 412),
        ("PUT /cache/new", "If-Match", "*", 412),
        ("DELETE /cache/k", "If-Match", &*first, 412),
        ("DELETE /cache/k", "If-Match", "no tag", 400),
        ("PUT /cache/new", "If-None-Match", "*", 201),
        ("PUT /cache/k", "If-Match", &*second, 204),
        ("DELETE /cache/new", "If-Match", "*", 204),
    ] {
        let answer = server.ask(line, &format!("{header}: {tag}\r\n"), b"three");
        assert_eq!(answer.status, status, "{line} {header} {tag}: {}", answer.text());
    }
    assert_eq!(server.client().say("GET k"), "$5\r\nthree\r\n");
}

/// Removes the metadata at the end of each entry, which `caching.rs` tests.
fn without_metadata(mut text: String) -> String {
    while let Some(begin) = text.find(",\"version\":") {
        let length = text[begin..].find('}').expect("an object");
        text.replace_range(begin..begin + length, "");
    }
    text
}

/// Masks the timestamps in an entry, which differ from run to run.
fn without_times(mut text: String) -> String {
    for name in ["last_updated", "expires_at"] {
        let begin = format!("\"{name}\":\"");
        while let Some((before, rest)) = text.split_once(&begin) {
            let rest = &rest[rest.find('"').expect("a string") + 1..];
            text = format!("{before}\"{name}\":…{rest}");
        }
    }
    text
}

#[test]
fn entries_are_documents() {
    let server = Running::with(&[]);
    assert_eq!(server.ask("PUT /cache/bytes", "", &[0xff]).status, 201);
    let began = Instant::now();
    for (line, body, status, expected) in [
        (
            "POST /api/v1/cache",
            r#"{"key":"k","value":"v","ttl":60,"consistency_level":"eventual"}"#,
            201,
            r#"{"key":"k","value":"v","encoding":"utf-8","ttl":60,"last_updated":…,"expires_at":…,"status":"created"}"#,
        ),
        (
            "GET /api/v1/cache/k",
            "",
            200,
            r#"{"key":"k","value":"v","encoding":"utf-8","ttl":60,"last_updated":…,"expires_at":…,"status":"found"}"#,
        ),
        (
            "POST /api/v1/cache",
            r#"{"key":"k","value":{"a":[1]}}"#,
            200,
            r#"{"key":"k","value":"{\"a\":[1]}","encoding":"utf-8","ttl":null,"last_updated":…,"expires_at":null,"status":"replaced"}"#,
        ),
        (
            "GET /api/v1/cache/bytes",
            "",
            200,
            r#"{"key":"bytes","value":"/w==","encoding":"base64","ttl":null,"last_updated":…,"expires_at":null,"status":"found"}"#,
        ),
        (
            "POST /api/v1/cache",
            r#"{"key":"k","value":"v","ttl":"60"}"#,
            400,
            "a ttl: a whole number of seconds",
        ),
        (
            "POST /api/v1/cache",
            r#"{"key":"k","value":"v","consistency_level":"most"}"#,
            400,
            "unknown variant `most`",
        ),
        ("POST /api/v1/cache", r#"{"key":"k"}"#, 400, "missing field `value`"),
        ("POST /api/v1/cache", r#"{"key":"k","value":"v","tll":1}"#, 400, "unknown field `tll`"),
        ("GET /api/v1/cache/nope", "", 404, "does not exist"),
        (
            "POST /api/v1/batch",
            r#"[{"set":{"key":"x","value":"1"}},{"increment":{"key":"x","by":2}},{"get":{"key":"x"}},{"delete":{"key":"x"}},{"get":{"key":"x"}}]"#,
            200,
            r#"[{"key":"x","value":"1","encoding":"utf-8","ttl":null,"last_updated":…,"expires_at":null,"status":"created"},{"key":"x","number":3,"ttl":null},{"key":"x","value":"3","encoding":"utf-8","ttl":null,"last_updated":…,"expires_at":null,"status":"found"},{"key":"x","deleted":true},{"key":"x","error":"the key does not exist"}]"#,
        ),
        ("POST /api/v1/cache", "7", 400, "expected an object with `key`"),
        ("POST /api/v1/batch", "[1]", 400, "an array of operations"),
        ("POST /api/v1/batch", r#"[{"dance":{"key":"x"}}]"#, 400, "unknown variant `dance`"),
    ] {
        let answer = server.ask(line, "", body.as_bytes());
        let text = without_times(without_metadata(answer.text()));
        assert_eq!(answer.status, status, "{line} {body}: {text}");
        let with_ttl = |ttl| expected.replace("\"ttl\":60", &format!("\"ttl\":{ttl}"));
        let is_right = if status < 300 {
            ttls_since(60, began).any(|ttl| text == with_ttl(ttl))
        } else {
            text.contains(expected)
        };
        assert!(is_right, "{line} {body}: {text}");
    }
}

#[test]
fn large_texts_are_compressed_on_request() {
    let server = Running::with(&[]);
    let body = format!(r#"{{"key":"k","value":"{}"}}"#, "x".repeat(100_000));
    server.ask("POST /api/v1/cache", "", body.as_bytes());
    let packed = server.ask("GET /api/v1/cache/k", "Accept-Encoding: gzip\r\n", b"");
    assert_eq!(packed.header("content-encoding"), Some("gzip"));
    assert!(packed.body.len() < 5000);
    let plain = server.ask("GET /api/v1/cache/k", "", b"");
    assert!(plain.header("content-encoding").is_none() && plain.body.len() > 100_000);
}

#[test]
fn a_client_that_refuses_every_coding_gets_the_usual_response() {
    let server = Running::with(&[]);
    let body = format!(r#"{{"key":"k","value":"{}"}}"#, "x".repeat(2000));
    for head in ["Accept-Encoding: identity;q=0\r\n", "Accept-Encoding: *;q=0\r\n"] {
        assert!(server.ask("POST /api/v1/cache", head, body.as_bytes()).status < 300);
        let read = server.ask("GET /api/v1/cache/k", head, b"");
        assert_eq!((read.status, read.header("content-encoding")), (200, None));
    }
}

#[test]
fn what_is_written_over_http_keeps_when_that_was() {
    let server = Running::with(&[]);
    let mut client = server.client();
    let begun = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
    for (line, body) in [
        ("PUT /cache/a", "x"),
        ("POST /cache/b/increment", ""),
        ("POST /api/v1/cache", r#"{"key":"c","value":"x"}"#),
        ("POST /", r#"["RPUSH","d","x"]"#),
        ("POST /", r#"["MSET","e","1","f","2","g","3"]"#),
        ("POST /multi-exec", r#"[["HSET","h","f","x"],["SADD","i","x"]]"#),
        ("POST /", r#"["EVAL","redis.call('SET', 'j', 1) redis.call('SET', 'k', 1)","0"]"#),
    ] {
        assert!(server.ask(line, "", body.as_bytes()).status < 300, "{line} {body}");
    }
    let mut updated = |key: &str| {
        let answer = client.say(&format!("OBJECT LASTUPDATED {key}"));
        answer.trim().strip_prefix(':').map(|time| time.parse::<u128>().expect("a number"))
    };
    for key in "abcdefghijk".chars() {
        let updated = updated(&key.to_string());
        assert!(updated.is_some_and(|time| time >= begun), "{key}: {updated:?}");
    }
    let before = updated("a");
    let mut other = server.client();
    while updated("a") == before {
        other.say("APPEND a y"); // A write of anybody renews it.
    }
    let before = updated("a");
    let shown = server.ask("GET /api/v1/cache/a?ttl=60", "", b"").text();
    assert!(shown.contains("\"last_updated\":\"20"), "{shown}");
    other.say("PERSIST a");
    assert_eq!(updated("a"), before, "its value is as old as it was");
    other.say("DEL a");
    other.say("SET a of-resp");
    assert_eq!(updated("a"), None);
    let shown = server.ask("GET /api/v1/cache/a", "", b"").text();
    assert!(shown.contains("\"last_updated\":null"), "{shown}");
    other.say("CONFIG SET keep-last-updated yes");
    other.say("MSET a 1 b 2 x 3 y 4");
    assert!(["a", "b", "x", "y"].into_iter().all(|key| updated(key).is_some()));
}

#[test]
fn whole_numbers_may_have_a_decimal_point() {
    let server = Running::with(&[]);
    for (line, body, expected) in [
        (
            "POST /api/v1/cache",
            r#"{"key":"k","value":"v","ttl":60.0}"#,
            Some(r#""status":"created""#),
        ),
        ("POST /api/v1/batch", r#"[{"increment":{"key":"n","by":2.0,"ttl":6e1}}]"#, Some(":2,")),
        ("POST /cache/n/increment", r#"{"by":-5.0}"#, Some(":-3,")),
        ("INCREMENT /cache/n?ttl=60.0", r#"{"delta":1e1}"#, Some(":7,")),
        ("SET /cache/k", r#"{"value":"v","ttl":60.0}"#, Some(r#""ttl":60}"#)),
        ("POST /api/v1/cache", r#"{"key":"k","value":"v","ttl":60.5}"#, None),
        ("POST /cache/n/increment", r#"{"by":0.5}"#, None),
        ("POST /cache/n/increment", r#"{"by":1e300}"#, None),
        ("PUT /cache/k?ttl=1.5", "v", None),
    ] {
        let answer = server.ask(line, "", body.as_bytes());
        let is_right = match expected {
            Some(part) => answer.status < 300 && answer.text().contains(part),
            None => answer.status == 400,
        };
        assert!(is_right, "{line} {body}: {}", answer.text());
    }
}

#[test]
fn set_and_increment_are_methods() {
    for lanes in LANES {
        let server = Running::with_lanes(lanes, &[]);
        for (line, body, status, expected) in [
            (
                "SET /cache/a%2Fb",
                r#"{"value":"é","ttl":60}"#,
                200,
                r#"{"key":"a/b","value":"é","ttl":60}"#,
            ),
            ("GET /cache/a/b", "", 200, "é"),
            ("INCREMENT /cache/a/b", "", 409, "not an integer"),
            (
                "SET /cache/j?ttl=90",
                r#"{"value":{"a":[1]}}"#,
                200,
                r#"{"key":"j","value":{"a":[1]},"ttl":90}"#,
            ),
            ("GET /cache/j", "", 200, r#"{"a":[1]}"#),
            (
                "SET /cache/n",
                r#"{"value":5,"ttl":null}"#,
                200,
                r#"{"key":"n","value":5,"ttl":null}"#,
            ),
            ("INCREMENT /cache/n", r#"{"delta":-7}"#, 200, r#"{"key":"n","value":-2,"ttl":null}"#),
            ("INCREMENT /cache/n", "{}", 200, r#"{"key":"n","value":-1,"ttl":null}"#),
            ("INCREMENT /cache/new?ttl=60", "", 200, r#"{"key":"new","value":1,"ttl":60}"#),
            ("SET /cache/n", r#"{"ttl":1}"#, 400, "missing field `value`"),
            ("SET /cache/n", r#"{"value":"\ud800"}"#, 400, "ERR"),
            ("INCREMENT /cache/n", r#"{"by":2}"#, 400, "unknown field `by`"),
            ("GET /cache/n", "", 200, "-1"),
        ] {
            let answer = server.ask(line, "", body.as_bytes());
            let text = answer.text();
            let is_right = if status == 200 { text == expected } else { text.contains(expected) };
            assert!(answer.status == status && is_right, "{line} {body}: {} {text}", answer.status);
        }
        assert!(!server.client().say("TTL a/b").starts_with(":-"));
        let other = server.ask("PATCH /cache/n", "", b"");
        let allowed = Some("GET, HEAD, PUT, DELETE, SET, INCREMENT");
        assert_eq!((other.status, other.header("allow")), (405, allowed));
    }
}

#[test]
fn a_single_server_meets_every_consistency_level() {
    for (lanes, level) in LANES.into_iter().flat_map(|it| [(it, "quorum"), (it, "strong")]) {
        let server = Running::with_lanes(lanes, &[]);
        let entry = format!(r#"{{"key":"k","value":"v","consistency_level":"{level}"}}"#);
        assert_eq!(server.ask("POST /api/v1/cache", "", entry.as_bytes()).status, 201);
        let read = server.ask(&format!("GET /cache/k?consistency_level={level}"), "", b"");
        assert_eq!(read.text(), "v");
        let batch = format!(r#"[{{"set":{entry}}},{{"delete":{{"key":"k"}}}}]"#);
        let batch = without_metadata(server.ask("POST /api/v1/batch", "", batch.as_bytes()).text());
        assert!(batch.ends_with(r#""replaced"},{"key":"k","deleted":true}]"#), "{batch}");

        let mut client = server.client();
        for (command, expected) in [
            (&*format!("WITH {level} MSET a 1 b 2 c 3"), "+OK\r\n"),
            (&format!("CLIENT CONSISTENCY {level}"), "+OK\r\n"),
            ("WITH async INCR a", ":2\r\n"),
            ("CLIENT CONSISTENCY", &format!("$6\r\n{level}\r\n")),
            ("MULTI", "+OK\r\n"),
            ("INCR b", "+QUEUED\r\n"),
            ("EXEC", "*1\r\n:3\r\n"),
            ("DEL a b c", ":3\r\n"),
            ("RESET", "+RESET\r\n"),
            ("CLIENT CONSISTENCY", "$5\r\nasync\r\n"),
        ] {
            assert_eq!(client.say(command), expected, "{lanes} lanes: {command}");
        }
    }
}

#[test]
fn the_level_of_one_operation_does_not_apply_to_the_next() {
    let server = Running::with(&[]);
    let mut monitor = server.client();
    monitor.say("MONITOR");
    let batch = r#"[{"delete":{"key":"a","consistency_level":"strong"}},{"delete":{"key":"b"}}]"#;
    assert_eq!(server.ask("POST /api/v1/batch", "", batch.as_bytes()).status, 200);
    let mut levels = Vec::new();
    let mut transactions = 0;
    while transactions < 2 {
        let line = monitor.reply();
        transactions += usize::from(line.contains("\"MULTI\""));
        levels.extend(["STRONG", "ASYNC"].into_iter().filter(|level| line.contains(level)));
    }
    assert_eq!(levels, ["STRONG", "ASYNC"]);
}
