//! Tests versions, tags, leases, locks and classes over HTTP.

use std::io::Write;

use serde_json::json;

use crate::support::{Answer, LANES, Running};

fn header(answer: &Answer, name: &str) -> String {
    answer.header(name).unwrap_or_else(|| panic!("no {name} in {}", answer.head)).to_owned()
}

#[test]
fn a_write_or_deletion_can_require_a_version() {
    let server = Running::with(&[]);
    let version =
        |line: &str, status| header(&server.expect(line, "v", status), "ringlane-version");
    let first = version("PUT /cache/k?if_version=0", 201);
    server.expect("PUT /cache/k?if_version=0", "other", 412);
    let second = version(&format!("PUT /cache/k?if_version={first}"), 204);
    assert!(second.parse::<u64>().unwrap() > first.parse::<u64>().unwrap());
    server.expect(&format!("PUT /cache/k?if_version={first}"), "other", 412);
    server.expect(&format!("DELETE /cache/k?if_version={first}"), "", 412);
    assert_eq!(header(&server.expect("GET /api/v1/cache/k", "", 200), "ringlane-version"), second);
    let delete = format!("DELETE /cache/k?if_version={}", version("PUT /cache/k", 204));
    server.expect(&delete, "", 204);
    server.expect(&delete, "", 404);
}

#[test]
fn an_entry_has_the_metadata_of_its_key() {
    let server = Running::with(&[]);
    let put = server.expect("PUT /cache/k?ttl=3600&sliding=true&tags=a,b", "v", 201);
    let entry = server.expect("GET /api/v1/cache/k", "", 200).json();
    assert_eq!(entry["version"], header(&put, "ringlane-version"));
    assert_eq!((&entry["tags"], &entry["sliding"]), (&json!(["a", "b"]), &json!(3600)));
    assert_eq!(entry["updated_at"], entry["last_updated"]);
    assert!(entry["created_at"].is_string() && entry["shard"].is_u64(), "{entry}");
    assert!(entry["class"].is_null() && entry["node"].is_null(), "{entry}");
    server.client().say("SET plain v");
    assert_eq!(server.expect("GET /api/v1/cache/plain", "", 200).header("ringlane-version"), None);
}

#[test]
fn keys_are_invalidated_in_four_ways() {
    for lanes in LANES {
        let server = Running::with_lanes(lanes, &[]);
        server.expect("PUT /api/v1/classes/user", r#"{"prefix":"user:"}"#, 204);
        server.expect("PUT /cache/other?tags=c", "v", 201);
        for (body, removed) in [
            (r#"{"tags":["a","b"]}"#, None),
            (r#"{"class":"user"}"#, None),
            (r#"{"keys":["user:1","user:2","user:3"]}"#, Some(2)),
            (r#"{"match":"user:*"}"#, Some(2)),
        ] {
            server.expect("PUT /cache/user:1?tags=a", "v", 201);
            server.expect("PUT /cache/user:2?tags=b,c", "v", 201);
            let answer = server.expect("POST /api/v1/invalidate", body, 200);
            assert_eq!(answer.json(), json!({ "removed": removed }));
            server.expect("GET /cache/user:1", "", 404);
            server.expect("GET /cache/user:2", "", 404);
            server.expect("GET /cache/other", "", 200);
        }
    }
}

#[test]
fn one_client_at_a_time_holds_a_lease() {
    let server = Running::with(&[]);
    let get = |more: &str, status, state| {
        let answer = server.expect(&format!("GET /cache/k?lease=3600000&wait=0{more}"), "", status);
        assert_eq!(answer.header("ringlane-state"), Some(state));
        assert_eq!(answer.header("cache-control"), Some("no-store"));
        answer.header("ringlane-lease").map(|token| format!("/cache/k?lease={token}"))
    };
    let lease = get("", 404, "miss").unwrap();
    assert_eq!(get("", 503, "busy"), None);
    server.expect(&format!("DELETE {lease}"), "", 204);
    server.expect(&format!("DELETE {lease}"), "", 412);
    let lease = get("", 404, "miss").unwrap();
    server.expect(&format!("PUT {lease}&ttl=1000&tags=t&consistency_level=quorum"), "v", 201);
    assert_eq!(get("", 200, "hit"), None);
    let lease = get("&stale=2000000", 200, "stale").unwrap();
    assert_eq!(get("&stale=2000000", 200, "stale"), None);
    server.expect("DELETE /cache/k", "", 204);
    server.expect(&format!("PUT {lease}"), "old", 412);
    let lease = get("", 404, "miss").unwrap();
    server.expect(&format!("DELETE {lease}&absent=3600000"), "", 204);
    assert_eq!(get("", 404, "absent"), None);
}

fn lock(server: &Running) -> String {
    let granted = server.expect("POST /api/v1/locks/job?lease=3600000", "", 200).json();
    granted["token"].as_str().expect("a token is a string").to_owned()
}

#[test]
fn only_its_holder_renews_or_releases_a_lock() {
    let server = Running::with(&[]);
    let token = lock(&server);
    server.expect("POST /api/v1/locks/job?lease=1000", "", 409);
    server.expect("POST /api/v1/locks/job?lease=1000&wait=5", "", 409);
    for (token, status) in [("1", 409), (&*token, 204), (&*token, 409)] {
        server.expect(&format!("PUT /api/v1/locks/job?token={token}&lease=3600000"), "", status);
        server.expect(&format!("DELETE /api/v1/locks/job?token={token}"), "", status);
    }
    assert!(lock(&server).parse::<u64>().unwrap() > token.parse::<u64>().unwrap());
}

#[test]
fn a_wait_is_shortened_to_fit_the_timeout() {
    let server = Running::with(&[("http-timeout", "100")]);
    let mut monitor = server.client();
    monitor.say("MONITOR");
    server.expect("GET /cache/k?lease=3600000", "", 404);
    server.expect("POST /api/v1/locks/job?lease=1000&wait=3600000", "", 200);
    for line in std::iter::repeat_with(|| monitor.reply()).filter(|it| it.contains("WAIT")).take(2)
    {
        assert!(line.contains(r#""WAIT" "90000""#), "{line}");
    }
}

#[test]
fn waiting_requests_delay_no_others() {
    let server = Running::with(&[("http-timeout", "3600")]);
    let lease = header(&server.expect("GET /cache/k?lease=3600000", "", 404), "ringlane-lease");
    let token = lock(&server);
    let waiters = [
        ("GET /cache/k?lease=3600000", "filled"),
        ("GET /lease.get/k/3600000", "filled"),
        ("POST /api/v1/locks/job?lease=1000&wait=3600000", "token"),
    ]
    .map(|(line, expected)| {
        let mut stream = server.connect();
        stream.write_all(format!("{line} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).unwrap();
        server.expect("GET /cache/other", "", 404);
        (stream, expected)
    });
    server.expect(&format!("PUT /cache/k?lease={lease}"), "filled", 201);
    server.expect(&format!("DELETE /api/v1/locks/job?token={token}"), "", 204);
    for (mut stream, expected) in waiters {
        let answer = Answer::next(&mut stream);
        assert!(answer.status == 200 && answer.text().contains(expected), "{}", answer.text());
    }
}

#[test]
fn classes_are_resources() {
    let server = Running::with(&[]);
    let policy = r#"{"prefix":"user:","ttl":3600,"versions":true,"tags":["a","u:{1}"]}"#;
    server.expect("PUT /api/v1/classes/user", policy, 204);
    let entry = server.expect("POST /api/v1/cache", r#"{"key":"user:1","value":"v"}"#, 201).json();
    assert!(entry["class"] == "user" && entry["ttl"].is_u64(), "{entry}");
    let class = server.expect("GET /api/v1/classes/user", "", 200).json();
    let policy = json!({"prefix": "user:", "ttl": "1h", "versions": "yes", "tags": "a,u:{1}"});
    assert_eq!((&class["policy"], &class["stats"]["keys"]), (&policy, &json!(1)));
    assert_eq!(server.expect("GET /api/v1/classes", "", 200).json(), json!([class]));
    server.expect("PUT /api/v1/classes/user", &policy.to_string(), 204);
    server.expect("PUT /api/v1/classes/user", r#"{"prefix":"other:"}"#, 400);
    server.expect("DELETE /api/v1/classes/user", "", 204);
    server.expect("DELETE /api/v1/classes/user", "", 404);
    server.expect("GET /api/v1/classes/user", "", 404);
    server.expect("POST /api/v1/invalidate", r#"{"class":"user"}"#, 404);
    server.expect("GET /cache/user:1", "", 200);
}

#[test]
fn bad_input_is_named_and_changes_nothing() {
    let server = Running::with(&[]);
    server.expect("PUT /cache/k", "kept", 201);
    let many_keys = json!({ "keys": vec!["k"; 1025] }).to_string();
    for (line, body, cause) in [
        ("PUT /cache/k?tags=a,,b", "v", "invalid tag"),
        ("PUT /cache/k?sliding=true", "v", "sliding needs ttl"),
        ("PUT /cache/k?if_version=x", "v", "if_version"),
        ("PUT /cache/k?lease=-1", "v", "lease"),
        ("GET /cache/k?tags=a", "", "tags"),
        ("GET /cache/k?wait=1", "", "need lease"),
        ("GET /cache/k?lease=3600001", "", "1 to 3600000"),
        ("GET /cache/k?lease=1&ttl=1", "", "ttl"),
        ("DELETE /cache/k?absent=1", "", "absent needs lease"),
        ("DELETE /cache/k?lease=1&if_version=1", "", "both"),
        ("POST /api/v1/locks/job?lease=0", "", "lease"),
        ("POST /api/v1/locks/", "", "no key"),
        ("DELETE /api/v1/locks/k", "", "token"),
        ("POST /api/v1/invalidate", r#"{"keys":["k"],"match":"*"}"#, "exactly one"),
        ("POST /api/v1/invalidate", r#"{"tags":[]}"#, "empty"),
        ("POST /api/v1/invalidate", &many_keys, "1024"),
        ("PUT /api/v1/classes/c", "{}", "missing field `prefix`"),
        ("PUT /api/v1/classes/c", r#"{"prefix":"k","tll":1}"#, "tll"),
        ("PUT /api/v1/classes/c", r#"{"prefix":"k","origin":"none"}"#, "no such origin"),
    ] {
        let text = server.expect(line, body, 400).text();
        assert!(text.contains(cause), "{line}: {text}");
    }
    assert_eq!(server.ask("PUT /cache/k?if_version=1", "If-Match: *\r\n", b"v").status, 400);
    assert_eq!(server.expect("GET /cache/k", "", 200).text(), "kept");
    assert_eq!(server.expect("GET /api/v1/classes", "", 200).text(), "[]");
}

#[test]
fn the_routes_are_guarded() {
    let server = Running::with(&[("requirepass", "p")]);
    for line in [
        "GET /api/v1/classes",
        "GET /api/v1/origins",
        "PUT /api/v1/classes/c",
        "POST /api/v1/invalidate",
        "POST /api/v1/locks/job?lease=1",
    ] {
        server.expect(line, "", 401);
        let foreign = "Authorization: Bearer p\r\nOrigin: https://other.example\r\n";
        assert_eq!(server.ask(line, foreign, b"").status, 403, "{line}");
    }
    // A browser adds these credentials for default:p by itself.
    let basic = "Authorization: Basic ZGVmYXVsdDpw\r\n";
    for path in ["cache/k?lease=1", "lease.get/k/1", "lock/k/1", "invalidate/tags/t", "class/del/c"]
    {
        assert_eq!(server.ask(&format!("GET /{path}"), basic, b"").status, 403, "{path}");
    }
    assert_eq!(server.ask("GET /api/v1/classes", basic, b"").status, 200);
}
