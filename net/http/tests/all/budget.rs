//! Tests that long bodies wait while the node's budget for clients is spent.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ringlane_testing::PATIENCE;

use crate::support::{Answer, Running};

const VALUE_BYTES: usize = 1 << 20;
const SPENT_BYTES: usize = usize::MAX / 2;

/// A server that has a long value, and whose budget has been spent by others.
fn spent_server(timeout_seconds: &str) -> Running {
    let server = Running::with(&[("http-timeout", timeout_seconds)]);
    assert_eq!(server.ask("PUT /cache/long", "", &vec![b'x'; VALUE_BYTES]).status, 201);
    wait_until_held(&server, |bytes| bytes == 0);
    server.lanes.client_budget().change(0, SPENT_BYTES);
    assert!(server.lanes.client_budget().is_spent());
    server
}

fn wait_until_held(server: &Running, is_right: impl Fn(usize) -> bool) {
    let (numbers, begun) = (server.lanes.http_numbers(), Instant::now());
    while !is_right(numbers.held_bytes.load(std::sync::atomic::Ordering::Relaxed)) {
        assert!(begun.elapsed() < PATIENCE, "the bodies never held the expected memory");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Sends the beginning of a long upload, and returns once the server holds a long body.
fn stall(server: &Running) -> TcpStream {
    let mut stream = server.connect();
    let head = "PUT /cache/half HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n";
    stream.write_all(head.as_bytes()).expect("it is open");
    stream.write_all(&vec![b'y'; 50_000]).expect("it is open");
    wait_until_held(server, |bytes| bytes >= 50_000);
    stream
}

fn begin_read(server: &Running) -> TcpStream {
    let mut stream = server.connect();
    stream.write_all(b"GET /cache/long HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("it is open");
    stream
}

fn finish_read(stream: &mut TcpStream) {
    let answer = Answer::next(stream);
    assert_eq!((answer.status, answer.body.len()), (200, VALUE_BYTES));
}

#[test]
fn a_request_does_not_wait_for_its_own_body() {
    let server = spent_server("60");
    let value = vec![b'z'; VALUE_BYTES];
    let answer = server.ask("POST /getset/long", "", &value);
    assert!(answer.status == 200 && answer.body.len() > VALUE_BYTES, "{}", answer.head);
}

#[test]
fn a_stalled_upload_is_disconnected_for_a_waiting_reader() {
    let server = spent_server("60");
    let mut stalled = stall(&server);
    let mut reader = begin_read(&server);
    server.expect("PUT /cache/short", "v", 201);
    assert_eq!(server.expect("GET /cache/short", "", 200).text(), "v");
    finish_read(&mut reader);
    let mut response = Vec::new();
    // The connection may end with a reset.
    let _ = stalled.read_to_end(&mut response);
    assert!(response.is_empty(), "it was not disconnected before its timeout");
    wait_until_held(&server, |bytes| bytes == 0);
}

#[test]
fn the_wait_for_memory_does_not_count_towards_the_timeout() {
    let server = spent_server("2");
    // They get their turns one after another, and each takes the whole timeout.
    let mut stalled = [(); 3].map(|()| stall(&server));
    finish_read(&mut begin_read(&server));
    for stream in &mut stalled {
        assert_eq!(Answer::next(stream).status, 408);
    }
}
