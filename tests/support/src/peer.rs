//! This module starts current versions of Valkey and Redis for a test to compare with. `scripts/test` puts both on the
//! PATH.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::Client;
use crate::skips::skip;

/// How many ports are tried: another process may take one before the server does.
const PORTS_TRIED_MAX: usize = 20;
/// How often, 25 ms apart, a server that starts is asked whether it accepts.
const PROBES_MAX: usize = 400;

/// The kind of server to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Valkey,
    Redis,
}

impl Origin {
    pub const ALL: [Self; 2] = [Self::Valkey, Self::Redis];

    pub fn program(self) -> &'static str {
        match self {
            Self::Valkey => "valkey-server",
            Self::Redis => "redis-server",
        }
    }

    /// The oldest supported version. Older ones reply too differently.
    fn oldest(self) -> (u32, u32) {
        match self {
            Self::Valkey => (9, 1),
            Self::Redis => (8, 8),
        }
    }

    /// Whether there is such a program, and new enough. If not, the running test counts as skipped.
    fn is_installed(self) -> bool {
        let output = Command::new(self.program()).arg("--version").output();
        let output = output.map_or_default(|output| output.stdout);
        let text = String::from_utf8_lossy(&output);
        let version = text.split_whitespace().find_map(|word| word.strip_prefix("v="));
        let mut numbers = version.into_iter().flat_map(|it| it.split('.')).map(str::parse::<u32>);
        // A redis-server may be Valkey under another name.
        let wanted = text.starts_with(&format!("{self:?} server"))
            && matches!(
                (numbers.next(), numbers.next()),
                (Some(Ok(major)), Some(Ok(minor))) if (major, minor) >= self.oldest()
            );
        if !wanted {
            let (major, minor) = self.oldest();
            skip(&format!("{self:?} {major}.{minor} or newer is not installed"));
        }
        wanted
    }
}

/// A server to compare with; stopped when dropped.
pub struct Peer {
    pub origin: Origin,
    process: Child,
    pub address: SocketAddr,
}

impl Drop for Peer {
    fn drop(&mut self) {
        // A server that is gone already is as good as one that was stopped.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Peer {
    /// One of each origin that is installed, one after the other.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::all_with(&[])
    }

    /// Like `all`, with further arguments for the servers.
    pub fn all_with(arguments: &[&str]) -> impl Iterator<Item = Self> {
        let origins = Origin::ALL.into_iter().filter(|origin| origin.is_installed());
        origins.map(|origin| Self::start(origin, arguments))
    }

    /// Starts one on a free port.
    fn start(origin: Origin, arguments: &[&str]) -> Self {
        for _ in 0..PORTS_TRIED_MAX {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let address = listener.local_addr().expect("it is bound");
            drop(listener);
            let process = Command::new(origin.program())
                .args(["--port", &address.port().to_string(), "--save", "", "--appendonly", "no"])
                .args(arguments)
                .stdout(Stdio::null())
                .spawn()
                .expect("a program that told its version starts");
            let mut peer = Self { origin, process, address };
            if peer.accepts() {
                return peer;
            }
        }
        panic!("{} did not come up on any of {PORTS_TRIED_MAX} ports", origin.program());
    }

    /// A connection to it.
    pub fn client(&self) -> Client {
        Client::to(self.address)
    }

    fn accepts(&mut self) -> bool {
        for _ in 0..PROBES_MAX {
            if self.answers_itself() {
                return true;
            }
            if self.process.try_wait().expect("our own child").is_some() {
                return false;
            }
            std::thread::sleep(Duration::from_millis(25));
        }
        false
    }

    /// Whether the reply comes from this child process. Another process may have taken the port first, and a probe of
    /// an ephemeral port can even connect to itself.
    fn answers_itself(&self) -> bool {
        let Ok(mut stream) = TcpStream::connect(self.address) else { return false };
        let mut answer = Vec::new();
        let wanted = format!("\r\nprocess_id:{}\r\n", self.process.id()).into_bytes();
        let mut piece = [0; 4096];
        stream.set_read_timeout(Some(Duration::from_secs(1))).expect("a TCP socket");
        if stream.write_all(b"INFO server\r\n").is_err() {
            return false;
        }
        while !answer.windows(wanted.len()).any(|part| part == wanted) {
            match stream.read(&mut piece) {
                Ok(length @ 1..) => answer.extend_from_slice(&piece[..length]),
                Ok(0) | Err(_) => return false,
            }
        }
        true
    }
}
