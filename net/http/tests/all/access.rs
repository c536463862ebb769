//! Tests access control over HTTP.

use std::io::{BufRead, BufReader, Write};

use crate::support::Running;

#[test]
fn clients_are_known_by_their_own_address() {
    let server = Running::with(&[]);
    let mut stream = server.connect();
    let address = stream.local_addr().expect("it is connected");
    write!(stream, "GET /get/k HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("it is open");
    let mut answer = String::new();
    BufReader::new(&stream).read_line(&mut answer).expect("an answer");
    let wanted = format!(" addr={address} ");
    let mut client = server.client();
    let listed = client.say("CLIENT LIST");
    assert!(listed.contains(&wanted) && listed.contains(" name=http "), "{listed}");
    // Another one, by the same connection to the lanes.
    assert_eq!(server.ask("GET /get/k", "", b"").status, 200);
    let listed = client.say("CLIENT LIST");
    assert!(!listed.contains(&wanted) && listed.contains(" name=http "), "{listed}");
}

#[test]
fn the_password_guards_everything_but_health() {
    let server = Running::with(&[("requirepass", "se cret")]);
    let basic = |pair: &str| format!("Authorization: Basic {pair}\r\n");
    for (line, head, status) in [
        ("GET /get/k", String::new(), 401),
        ("GET /openapi.json", String::new(), 401),
        ("GET /nowhere/at/all", String::new(), 401),
        ("GET /subscribe/c", String::new(), 401),
        ("GET /health", String::new(), 200),
        ("GET /ready", String::new(), 200),
        ("GET /get/k", "Authorization: Bearer wrong\r\n".to_owned(), 401),
        ("GET /get/k", "Authorization: Bearer se cret\r\n".to_owned(), 200),
        ("GET /get/k", basic("ZGVmYXVsdDpzZSBjcmV0"), 200), // default:se cret
        ("GET /get/k", basic("OnNlIGNyZXQ="), 200),         // :se cret
        ("GET /get/k", basic("YWRhOnNlIGNyZXQ="), 401),     // ada:se cret
        ("GET /get/k", basic("!"), 401),
        // A picture in another page would send this with the password that the browser knows.
        ("GET /set/k/1", basic("ZGVmYXVsdDpzZSBjcmV0"), 403),
        ("POST /set/k/1", basic("ZGVmYXVsdDpzZSBjcmV0"), 200),
        ("GET /set/k/1", "Authorization: Bearer se cret\r\n".to_owned(), 200),
    ] {
        let answer = server.ask(line, &head, b"");
        assert_eq!(answer.status, status, "{line} {head}: {}", answer.text());
        assert_eq!(answer.header("www-authenticate").is_some(), status == 401, "{line} {head}");
    }
    let mut client = server.client();
    client.say("HELLO 2 AUTH default se");
    client.call(&["AUTH", "se cret"]);
    // Two over HTTP, and the one above.
    assert!(
        client.say("INFO stats").contains("acl_access_denied_auth:3\r\n"),
        "{}",
        client.say("INFO stats")
    );
}

#[test]
fn pages_of_other_sites_are_kept_out() {
    let server =
        Running::with(&[("http-origins", "https://app.example"), ("http-hosts", "cache.example")]);
    for (request, status, allowed) in [
        ("GET /get/k HTTP/1.1\r\nHost: localhost\r\n", 200, None),
        ("GET /get/k HTTP/1.1\r\nHost: cache.example\r\n", 200, None),
        ("GET /get/k HTTP/1.1\r\nHost: rebound.example\r\n", 421, None),
        ("GET /get/k HTTP/1.1\r\nHost: localhost\r\nSec-Fetch-Site: cross-site\r\n", 403, None),
        ("GET /get/k HTTP/1.1\r\nHost: localhost\r\nOrigin: http://localhost\r\n", 200, None),
        ("GET /get/k HTTP/1.1\r\nHost: localhost\r\nOrigin: https://evil.example\r\n", 403, None),
        (
            "GET /get/k HTTP/1.1\r\nHost: localhost\r\nOrigin: https://app.example\r\n",
            200,
            Some("https://app.example"),
        ),
        (
            "OPTIONS / HTTP/1.1\r\nHost: localhost\r\nOrigin: https://app.example\r\n",
            204,
            Some("https://app.example"),
        ),
        ("OPTIONS / HTTP/1.1\r\nHost: localhost\r\nOrigin: https://evil.example\r\n", 403, None),
    ] {
        let answer = server.raw(format!("{request}Connection: close\r\n\r\n").as_bytes());
        assert_eq!(answer.status, status, "{request}: {}", answer.text());
        assert_eq!(answer.header("access-control-allow-origin"), allowed, "{request}");
    }
}

#[test]
fn connections_to_the_lanes_are_clients_like_others() {
    let server = Running::with(&[("requirepass", "p"), ("maxclients", "2")]);
    let ask = |line: &str| server.ask(line, "Authorization: Bearer p\r\n", b"");
    assert_eq!(ask("GET /set/k/1").status, 200);
    let mut client = server.client();
    client.say("AUTH p");
    assert!(client.say("CLIENT LIST").contains(" name=http "));
    assert!(client.say("INFO clients").contains("connected_clients:2\r\n"));
    assert_eq!(ask("GET /get/k").text(), r#"{"result":"1"}"#, "the same connection again");
    client.say("CONFIG SET maxclients 1");
    client.say("CLIENT KILL TYPE normal SKIPME yes");
    let full = ask("GET /get/k");
    assert_eq!((full.status, full.text().contains("max number of clients")), (503, true));
}

#[test]
fn a_request_after_client_kill_gets_a_new_connection() {
    let server = Running::with(&[]);
    let mut client = server.client();
    for count in 1..=1000 {
        assert_eq!(server.ask("GET /incr/k", "", b"").text(), format!(r#"{{"result":{count}}}"#));
        client.say("CLIENT KILL TYPE normal SKIPME yes");
    }
}

#[test]
fn a_get_that_a_browser_may_send_by_itself_changes_nothing() {
    // Basic credentials for default:p, and an address that the user opened.
    let (basic, opened) = ("Authorization: Basic ZGVmYXVsdDpw\r\n", "Sec-Fetch-Site: none\r\n");
    for (password, head) in [("p", basic), ("", opened)] {
        let server = Running::with(&[("requirepass", password)]);
        assert_eq!(server.ask("PUT /cache/k", head, b"5").status, 201);
        for method in ["GET", "HEAD"] {
            for path in ["/flushall", "/getex/k/ex/9", "/cache/k?ttl=9", "/api/v1/cache/k?ttl=9"] {
                assert_eq!(
                    server.ask(&format!("{method} {path}"), head, b"").status,
                    403,
                    "{path}"
                );
            }
            for path in ["/get/k", "/cache/k", "/api/v1/cache/k", "/ping", "/info"] {
                assert_eq!(
                    server.ask(&format!("{method} {path}"), head, b"").status,
                    200,
                    "{path}"
                );
            }
        }
        assert_eq!(server.ask("GET /ttl/k", head, b"").text(), r#"{"result":-1}"#);
        // A token counts only if it is the password, because any site can put one into a link.
        let with_token = server.ask("GET /cache/k?ttl=9&_token=p", opened, b"");
        assert_eq!(with_token.status, if password.is_empty() { 403 } else { 200 });
    }
}

#[test]
fn a_browser_that_names_no_site_gets_only_the_status_pages() {
    let server = Running::with(&[("http-hosts", "cache.example")]);
    let mut client = server.client();
    let browser = "User-Agent: Mozilla/5.0\r\n";
    for host in ["0.0.0.0:8379", "[::ffff:7f00:1]:8379", "cache.example", "localhost"] {
        let get = |path: &str, head: &str| {
            let request =
                format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{head}\r\n");
            server.raw(request.as_bytes())
        };
        client.say("SET k 5");
        for path in
            ["/flushall", "/flushall?_token=t", "/get/k", "/cache/k", "/cache/none", "/monitor"]
        {
            assert_eq!(get(path, browser).status, 403, "{host}{path}");
        }
        let metrics = get("/metrics", browser);
        let policy = metrics.header("cross-origin-resource-policy");
        assert_eq!((metrics.status, policy), (200, Some("same-origin")));
        assert_eq!(get("/incr/k", "User-Agent: curl/8.5.0\r\n").text(), r#"{"result":6}"#);
        let with_token = format!("{browser}Authorization: Bearer any\r\n");
        assert_eq!(get("/incr/k", &with_token).text(), r#"{"result":7}"#);
    }
}
