//! These tests run `ringlane ping` as health checks do.

use std::net::{TcpListener, TcpStream};
use std::process::Command;

use crate::support::nodes::{Net, wait};
use crate::support::{Program, info};

/// Whether it succeeds, and what it says.
fn ping(arguments: &[&str], variables: &[(&str, &str)]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringlane"));
    command.arg("ping").args(arguments).envs(variables.iter().copied());
    let output = command.output().expect("the program was built");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).expect("text"))
}

#[test]
fn a_server_is_found_by_its_settings_and_asked_with_its_password() {
    let server = Program::start(&["--lanes", "2", "--requirepass", "secret"]);
    let port = server.port.to_string();
    let settings = [("RINGLANE_PORT", &*port), ("RINGLANE_REQUIREPASS", "secret")];
    let line = |words: &str| format!("127.0.0.1:{port} {words}\n");
    assert_eq!(ping(&[], &settings), (true, line("answers")));
    assert_eq!(ping(&["--ready"], &settings), (true, line("is ready")));
    assert!(ping(&["--ready", "--port", &port, "--requirepass", "secret"], &[]).0);
    // It lives, and that is all that is known.
    let (answers, text) = ping(&["--port", &port], &[]);
    assert!(answers && text.contains("answers: NOAUTH"), "{text}");
    let (is_ready, text) = ping(&["--ready", "--port", &port, "-a", "old"], &[]);
    assert!(!is_ready && text.contains("refused the readiness check: WRONGPASS"), "{text}");
    let port = server.http_port.expect("HTTP has a port").to_string();
    let (answers, text) = ping(&["--port", &port], &[]);
    assert!(!answers && text.contains("is it the HTTP port?"), "{text}");
}

#[test]
fn an_absent_or_hanging_server_fails_the_check() {
    // No other test can take this address once it is free.
    let net = Net::claim();
    let (host, port) = (net.host(1), net.port.to_string());
    let silent = TcpListener::bind((&*host, net.port)).expect("a free port");
    let (answers, text) = ping(&["--host", &host, "--port", &port], &[]);
    assert!(!answers && text.ends_with("did not answer within 2 s\n"), "{text}");
    drop(silent);
    let (answers, text) = ping(&["--host", &host, "--port", &port], &[]);
    assert!(!answers && text.contains("refused"), "{text}");
}

#[test]
fn a_node_is_ready_once_its_cluster_serves_all_shards() {
    let net = Net::claim();
    let port = net.port.to_string();
    let ready = |node: u8| ping(&["--ready", "--host", &net.host(node), "--port", &port], &[]);
    let join = net.join(3);
    let first = net.start(1, &["--join", &join]);
    let (is_ready, text) = ready(1);
    assert!(!is_ready && text.ends_with("this node has found no cluster yet\n"), "{text}");
    assert!(ping(&["--host", &net.host(1), "--port", &port], &[]).0, "it answers");
    let others = [2, 3].map(|node| net.start(node, &["--join", &join]));
    wait("all are ready", || (1..=3).all(|node| ready(node).0).then_some(()));
    drop(others);
    wait("it is alone", || {
        let (is_ready, text) = ready(1);
        (!is_ready && text.ends_with("cannot reach a majority of the Raft voters\n")).then_some(())
    });
    let mut client = TcpStream::connect(first.address()).expect("it accepts clients");
    assert_eq!(info(&mut client, "cluster_shards_without_primary"), 1024);
    drop(first);
}
