//! This module asks `/ready` at the server's HTTP port.

use std::io::{Read, Write};
use std::time::Duration;

use ringlane_client::Endpoint;
use serde_json::Value;

const REQUEST: &[u8] = b"GET /ready HTTP/1.0\r\nhost: localhost\r\n\r\n";
const RESPONSE_BYTES_MAX: u64 = 16 << 10;

/// What limits a server that is ready, or why it is not ready.
type Readiness = Result<Option<String>, String>;

/// Returns None if the port does not tell.
pub fn readiness(endpoint: &Endpoint, timeout: Duration) -> Option<Readiness> {
    let mut socket = endpoint.connect(timeout).ok()?;
    socket.write_all(REQUEST).ok()?;
    read(socket)
}

fn read(response: impl Read) -> Option<Readiness> {
    let response = std::io::read_to_string(response.take(RESPONSE_BYTES_MAX)).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let body: Value = serde_json::from_str(body).ok()?;
    match head.split(' ').nth(1)? {
        "200" if body["status"] == "ok" => Some(Ok(body["detail"].as_str().map(str::to_owned))),
        "503" => Some(Err(body["detail"].as_str()?.to_owned())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_responses_of_a_server_count() {
        for (status, body, expected) in [
            (200, r#"{"status":"ok"}"#, Some(Ok(None))),
            (200, r#"{"status":"ok","detail":"reads"}"#, Some(Ok(Some("reads".to_owned())))),
            (503, r#"{"detail":"loading"}"#, Some(Err("loading".to_owned()))),
            (200, "<html>", None),
            (404, "{}", None),
        ] {
            assert_eq!(read(format!("HTTP/1.0 {status} X\r\n\r\n{body}").as_bytes()), expected);
        }
        assert_eq!(read(std::io::repeat(b' ')), None);
    }
}
