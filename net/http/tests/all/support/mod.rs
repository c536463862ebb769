//! Provides a real HTTP server inside the test's process, and a client that can send any bytes.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use ringlane_http::{Http, HttpListeners};
use ringlane_serve::{Lanes, Stopper};
use ringlane_settings::{Machine, Settings, Sources};
use ringlane_testing::{Client, PATIENCE};

/// The numbers of lanes for tests in which they can matter.
pub const LANES: [usize; 3] = [1, 2, 4];

/// A running server; stopped and joined when dropped.
pub struct Running {
    pub address: SocketAddr,
    pub lanes: Lanes,
    resp: SocketAddr,
    http: Option<Http>,
    stopper: Stopper,
    thread: Option<std::thread::JoinHandle<Option<String>>>,
}

impl Running {
    /// A server with two lanes and these settings, on ports of the system's choice.
    pub fn with(arguments: &[(&str, &str)]) -> Self {
        Self::with_lanes(2, arguments)
    }

    /// Like `Self::with`, with the given number of lanes. `RINGLANE_IO` chooses their I/O backend.
    pub fn with_lanes(lanes: usize, arguments: &[(&str, &str)]) -> Self {
        Self::with_file(lanes, arguments, "")
    }

    /// Like `with_lanes`, with the contents of a settings file.
    pub fn with_file(lanes: usize, arguments: &[(&str, &str)], file: &str) -> Self {
        let machine = Machine { cores: vec![0, 1], cpus: 2, memory_bytes: 4 << 30 };
        let always = [("port", "0"), ("lanes", &lanes.to_string())];
        let all = always.iter().chain(arguments);
        let arguments = all
            .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()))
            .chain(std::env::var("RINGLANE_IO").map(|backend| ("io".to_owned(), backend)))
            .collect();
        let sources = Sources { arguments, input: file.into(), ..Sources::default() };
        let settings = Arc::new(Settings::load(machine, &sources).expect("settings are right"));
        let start = settings.start();
        let wanted = start.http.expect("HTTP is on where nothing is said");
        let listeners = HttpListeners::open(&wanted, start.tcp_backlog).expect("a port is left");
        let server = ringlane_serve::start(&settings).expect("the server starts");
        let http = listeners.serve(&settings, server.lanes(), None).expect("a thread is left");
        let (resp, stopper, lanes) = (server.addresses()[0], server.stopper(), server.lanes());
        let thread = std::thread::spawn(move || server.wait());
        Self {
            address: http.addresses()[0],
            lanes,
            resp,
            http: Some(http),
            stopper,
            thread: Some(thread),
        }
    }

    /// A client that speaks RESP.
    pub fn client(&self) -> Client {
        Client::to(self.resp)
    }

    /// Where RESP is spoken.
    pub fn resp(&self) -> SocketAddr {
        self.resp
    }

    pub fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("the server accepts");
        stream.set_read_timeout(Some(PATIENCE)).expect("a TCP socket");
        stream
    }

    /// Sends bytes on a connection of their own, and reads all that comes back. The server may close before it has
    /// read everything.
    pub fn raw(&self, request: &[u8]) -> Answer {
        let mut stream = self.connect();
        let _ = stream.write_all(request);
        let mut bytes = Vec::new();
        let mut piece = [0; 16 << 10];
        loop {
            match stream.read(&mut piece) {
                Ok(0) => break,
                Ok(length) => bytes.extend_from_slice(&piece[..length]),
                Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => panic!(
                    "no end of the answer: {error}, so far {:?}",
                    String::from_utf8_lossy(&bytes)
                ),
            }
        }
        Answer::read(&bytes)
    }

    /// Sends a request that must get this status.
    #[track_caller]
    pub fn expect(&self, line: &str, body: &str, status: u16) -> Answer {
        let answer = self.ask(line, "", body.as_bytes());
        assert_eq!(answer.status, status, "{line}: {}", answer.text());
        answer
    }

    /// One request. `head`: further lines, each with its end.
    pub fn ask(&self, line: &str, head: &str, body: &[u8]) -> Answer {
        let length = body.len();
        let text = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n{head}\r\n"
        );
        self.raw(&[text.as_bytes(), body].concat())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stopper.stop();
        let ended = self.thread.take().expect("taken once").join();
        self.http.take().expect("taken once").end();
        if !std::thread::panicking() {
            ended.expect("the server stops cleanly");
        }
    }
}

/// What came back.
#[derive(Debug)]
pub struct Answer {
    /// 0: nothing that is HTTP.
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Answer {
    /// Reads one response, whose body has a `Content-Length`, and leaves the connection open.
    pub fn next(stream: &mut TcpStream) -> Self {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("a whole head");
            head.extend(byte);
        }
        let mut answer = Self::read(&head);
        let length = answer.header("content-length").map_or(Ok(0), str::parse);
        answer.body = vec![0; length.expect("a number")];
        stream.read_exact(&mut answer.body).expect("a whole body");
        answer
    }

    fn read(bytes: &[u8]) -> Self {
        let end = bytes.windows(4).position(|it| it == b"\r\n\r\n").unwrap_or(bytes.len());
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        Self { status, head, body: bytes[(end + 4).min(bytes.len())..].to_vec() }
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).expect("the body is JSON")
    }

    /// A line of the head.
    pub fn header(&self, name: &str) -> Option<&str> {
        let pairs = self.head.lines().filter_map(|line| line.split_once(": "));
        pairs.into_iter().find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, text)| text)
    }
}
