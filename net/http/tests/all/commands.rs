//! Tests commands over HTTP, on a real server.

use std::io::{BufRead, BufReader, Write};
use std::time::Instant;

use ringlane_testing::{repeat_if_stalled, ttls_since};

use crate::support::Running;

#[test]
fn commands_come_in_every_form() {
    let began = Instant::now();
    let server = Running::with(&[]);
    for (line, body, status, expected) in [
        ("POST /", r#"["SET","k",1.50]"#, 200, r#"{"result":"OK"}"#),
        ("GET /get/k", "", 200, r#"{"result":"1.50"}"#),
        ("GET /set/a%2Fb/%F0%9F%98%80", "", 200, r#"{"result":"OK"}"#),
        ("POST /", r#"["GET","a/b"]"#, 200, r#"{"result":"😀"}"#),
        ("POST /set/k?EX=6000", "a body", 200, r#"{"result":"OK"}"#),
        ("PUT /append/k", " more", 200, r#"{"result":11}"#),
        (
            "POST /pipeline",
            r#"[["GET","k"],["INCR","k"],["MGET","x","k"]]"#,
            200,
            r#"[{"result":"a body more"},{"error":"ERR value is not an integer or out of range"},{"result":[null,"a body more"]}]"#,
        ),
        (
            "POST /multi-exec",
            r#"[["SET","{t}a","1"],["INCR","{t}a"],["GET","{t}a"]]"#,
            200,
            r#"[{"result":"OK"},{"result":2},{"result":"2"}]"#,
        ),
        ("POST /", r#"["EVAL","return{KEYS[1],7}","1","k"]"#, 200, r#"{"result":["k",7]}"#),
        ("POST /", r#"["WITH","ASYNC","GET","nope"]"#, 200, r#"{"result":null}"#),
        // What a command does to its connection holds for its own request alone.
        (
            "POST /pipeline",
            r#"[["SELECT","1"],["SET","k","of 1"],["GET","k"]]"#,
            200,
            r#"[{"result":"OK"},{"result":"OK"},{"result":"of 1"}]"#,
        ),
        ("GET /get/k", "", 200, r#"{"result":"a body more"}"#),
        ("POST /", r#"["MULTI"]"#, 200, r#"{"result":"OK"}"#),
        ("GET /get/k", "", 200, r#"{"result":"a body more"}"#),
    ] {
        let answer = server.ask(line, "", body.as_bytes());
        assert_eq!((answer.status, answer.text().as_str()), (status, expected), "{line} {body}");
    }
    let ttl = server.ask("GET /ttl/k", "", b"").text();
    assert!(ttls_since(6000, began).any(|left| ttl == format!(r#"{{"result":{left}}}"#)), "{ttl}");
    let base64 = server.ask("GET /get/a%2Fb", "Upstash-Encoding: base64\r\n", b"");
    assert_eq!(base64.text(), r#"{"result":"8J+YgA=="}"#);
}

#[test]
fn refusals_have_a_status_and_say_why() {
    let server = Running::with(&[]);
    server.client().say("LPUSH list 1");
    for (line, body, status, expected) in [
        ("POST /", r#"["GET"]"#, 400, "ERR wrong number of arguments for 'get' command"),
        ("POST /", r#"["NOSUCH","x"]"#, 400, "ERR unknown command 'NOSUCH'"),
        ("POST /", r#"["POST","x"]"#, 400, "ERR unknown command 'POST'"),
        ("POST /", r#"["INCR","list"]"#, 409, "WRONGTYPE"),
        ("POST /", "[]", 400, "ERR empty command"),
        ("POST /", "", 400, "EOF while parsing"),
        ("POST /", r#"["SET","k""#, 400, "EOF while parsing"),
        ("POST /", r#"{"a":1}"#, 400, "expected a command"),
        ("POST /", r#"["SET","k",null]"#, 400, "an argument must be a string"),
        ("POST /", "[\"SET\",\"\u{1}\",1]", 400, "control character"),
        ("POST /", r#"["SUBSCRIBE","c"]"#, 400, "event stream"),
        ("POST /", r#"["MONITOR"]"#, 400, "event stream"),
        ("POST /", r#"["CLIENT","REPLY","OFF"]"#, 400, "REPLY is not supported"),
        ("GET /sync", "", 400, "not supported over HTTP"),
        ("POST /pipeline", r#"[["REPLCONF","ACK",0]]"#, 400, "not supported over HTTP"),
        ("POST /pipeline", "[]", 400, "no command"),
        ("POST /pipeline", r#"["GET","k"]"#, 400, "expected a command"),
        (
            "POST /multi-exec",
            r#"[["SET","k","1"],["GET"]]"#,
            400,
            "ERR wrong number of arguments for 'get' command",
        ),
        ("DELETE /get/k", "", 405, "GET, POST or PUT"),
        ("GET /", "", 405, ""),
        ("GET /subscribe", "", 400, "wrong number of arguments"),
        ("GET /get/%zz", "", 400, "two hexadecimal digits"),
        ("GET /subscribe/100%", "", 400, "two hexadecimal digits"),
    ] {
        let answer = server.ask(line, "", body.as_bytes());
        assert_eq!(answer.status, status, "{line} {body}: {}", answer.text());
        assert!(answer.text().contains(expected), "{line} {body}: {}", answer.text());
        assert_eq!(
            answer.header("content-type"),
            Some("application/problem+json"),
            "{line} {body}"
        );
    }
    let answer = server.ask("POST /", "", b"[\"SET\",\"k\",\"\xff\"]");
    assert_eq!(
        (answer.status, answer.text().contains("unicode")),
        (400, true),
        "{}",
        answer.text()
    );
    assert_eq!(server.client().say("EXISTS k"), ":0\r\n", "none of it was done");
}

#[test]
fn a_request_holds_so_many_commands_and_no_more() {
    let server = Running::with(&[]);
    for (path, each, most) in
        [("/pipeline", r#"["PING"]"#, 65_536), ("/api/v1/batch", r#"{"get":{"key":"k"}}"#, 10_000)]
    {
        for (count, status) in [(most, 200), (most + 1, 400)] {
            let body = format!("[{}]", vec![each; count].join(","));
            let answer = server.ask(&format!("POST {path}"), "", body.as_bytes());
            assert_eq!(answer.status, status, "{path} with {count}");
        }
    }
}

#[test]
fn a_blocked_command_delays_no_other_and_ends_with_its_client() {
    let server = Running::with(&[("http-timeout", "3600")]);
    let mut waits = server.connect();
    waits.write_all(b"GET /blpop/list/0 HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("it is open");
    let mut client = server.client();
    while !client.say("INFO clients").contains("blocked_clients:1\r\n") {}
    assert_eq!(server.ask("GET /ping", "", b"").text(), r#"{"result":"PONG"}"#);
    drop(waits);
    while !client.say("INFO clients").contains("blocked_clients:0\r\n") {}
    assert_eq!(client.say("RPUSH list x"), ":1\r\n");
    assert_eq!(client.say("LLEN list"), ":1\r\n", "nobody takes it");
}

#[test]
fn a_blocked_command_ends_at_the_timeout() {
    let server = Running::with(&[("http-timeout", "1")]);
    let mut client = server.client();
    repeat_if_stalled(|| {
        // The server closes the connection without a response if the request comes late.
        let status = server.ask("GET /blpop/list/0", "", b"").status;
        assert!(matches!(status, 0 | 504), "{status}");
        status == 504
    });
    while !client.say("INFO clients").contains("blocked_clients:0\r\n") {}
    assert_eq!(client.say("RPUSH list x"), ":1\r\n");
    assert_eq!(client.say("LLEN list"), ":1\r\n", "nobody takes it");
}

#[test]
fn channels_are_event_streams() {
    let server = Running::with(&[("http-streams-max", "2")]);
    let open = |path: &str| {
        let mut stream = server.connect();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("it is open");
        let mut lines = BufReader::new(stream).lines();
        move || {
            let data = lines
                .find_map(|line| line.expect("in time").strip_prefix("data: ").map(str::to_owned));
            data.expect("an event")
        }
    };
    let mut plain = open("/subscribe/news");
    assert_eq!(plain(), "subscribe,news,1");
    let mut pattern = open("/psubscribe/n*");
    assert_eq!(pattern(), "psubscribe,n*,1");
    assert_eq!(server.ask("GET /subscribe/more", "", b"").status, 503);
    assert_eq!(server.ask("GET /publish/news/a%20b", "", b"").text(), r#"{"result":2}"#);
    assert_eq!(plain(), "message,news,a b");
    assert_eq!(pattern(), "pmessage,n*,news,a b");
    drop((plain, pattern));
    let mut client = server.client();
    while client.say("PUBLISH news x") != ":0\r\n" {}
    assert_eq!(open("/subscribe/more")(), "subscribe,more,1");
}
