//! Tests `ringlane warm`, and the metadata that `ringlane import` copies.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::{fs, thread};

use ringlane_client::{Connection, elements};
use ringlane_resp::Value;

use crate::support::Program;

/// Returns the exit code, the output and the error output.
fn run(arguments: &[&str], input: &str) -> (i32, String, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_ringlane"))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program was built");
    child.stdin.take().expect("piped").write_all(input.as_bytes()).expect("it reads its input");
    let output = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("it prints UTF-8");
    (output.status.code().expect("it exits"), text(output.stdout), text(output.stderr))
}

fn warm(server: &Program, arguments: &[&str], input: &str) -> (i32, String, String) {
    run(&[&["warm", "-p", &server.port.to_string()], arguments].concat(), input)
}

fn import(source: &Program, target: &Program) -> String {
    let [from, to] = [source, target].map(|it| format!("redis://127.0.0.1:{}", it.port));
    let (code, output, error) = run(&["import", "--from", &from, "--to", &to], "");
    assert_eq!(code, 0, "{error}");
    output
}

fn call(server: &Program, line: &str) -> Value {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    Connection::new(server.client()).call(&words).expect(line)
}

fn meta(server: &Program, key: &str, field: &str) -> Value {
    let fields = elements(call(server, &format!("META {key}"))).expect("the key exists");
    let name = Value::Bulk(field.into());
    fields.into_iter().skip_while(|it| *it != name).nth(1).expect(field)
}

/// Starts an origin that answers with the status that the path names. Returns its port.
fn start_origin() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("it is bound").port();
    thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let status = head.strip_prefix("GET /")?.get(..3)?;
                write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 1\r\n\r\nv"
                )
                .ok()
            });
        }
    });
    port
}

#[test]
fn warm_loads_keys_from_their_origin_and_counts_the_outcomes() {
    let port = start_origin();
    let path = format!("{}/warm-{port}", env!("CARGO_TARGET_TMPDIR"));
    let settings =
        format!("class k k: origin o\norigin o url http://127.0.0.1:{port}/{{1}} timeout 30s");
    fs::write(&path, settings).unwrap();
    let server = Program::start(&[&path]);

    fs::write(&path, "\u{FEFF}k:200:a\r\nk:404\r\nk:200:b").unwrap();
    let (code, output, error) = warm(&server, &[&path, "--batch", "2"], "");
    assert_eq!((code, &*output, &*error), (0, "2 loaded, 1 absent, 0 failed\n", ""));
    assert_eq!(call(&server, "EXISTS k:200:a k:200:b"), Value::Integer(2));

    let (code, output, error) = warm(&server, &["-"], &("k:500\n".repeat(11) + "k:200:a\n"));
    assert_eq!((code, &*output), (1, "1 loaded, 0 absent, 11 failed\n"));
    assert_eq!(error.matches("k:500: ORIGIN").count(), 10, "{error}");
    fs::remove_file(path).unwrap();
}

#[test]
fn warm_says_why_it_stops() {
    let server = Program::start(&["--requirepass", "p"]);
    for (arguments, input, summary, reason) in [
        (&["-"][..], "a\n", "0 loaded, 0 absent, 1 failed\n", "--pass"),
        (&["-", "-a", "p"], "a\n\0", "0 loaded, 1 absent, 0 failed\n", "standard input: line 2"),
        (&["no-such-list"], "", "", "cannot read no-such-list"),
        (&["-", "--batch", "1025"], "", "", "1024"),
        (&[], "", "", "<FILE> is required"),
    ] {
        let (code, output, error) = warm(&server, arguments, input);
        assert_eq!((code, &*output), (1, summary), "{error}");
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn import_copies_tags_sliding_expiry_and_versioning() {
    let (source, target) = (Program::start(&[]), Program::start(&[]));
    for line in [
        "CLASS SET h hash",
        "SET all v EX 3600 SLIDING VERSIONED TAGS 2 a b",
        "HSET hash f v",
        "TAG.ADD hash b",
        "SET plain v",
    ] {
        call(&source, line);
    }
    assert!(import(&source, &target).starts_with("3 keys copied; functions"));
    assert_eq!(meta(&target, "all", "sliding"), Value::Integer(3_600_000));
    assert_eq!(elements(meta(&target, "all", "tags")).unwrap().len(), 2);
    assert_ne!(meta(&target, "all", "version"), Value::Null);
    assert_eq!(meta(&target, "plain", "version"), Value::Null);
    call(&target, "INVALIDATE TAGS b");
    assert_eq!(call(&target, "EXISTS all hash plain"), Value::Integer(1));

    let without_meta = Program::start(&["--rename-command", "META", "OTHER"]);
    assert!(import(&source, &without_meta).starts_with("3 keys copied, 2 lost their tags"));
    assert!(import(&without_meta, &target).starts_with("3 keys copied; functions"));
}
