//! This module opens connections that say so on standard error when their server keeps them waiting.

use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Endpoint, Error, Login, Socket};

use super::{SILENCE_MAX, lock, spawn};
use crate::signals::Signals;

/// A wait is reported once it has lasted this long.
const UNREPORTED_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A write blocks until all its bytes have been taken, so a longer one would look like silence on a slow network.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// When the connection began to wait, while it does and that has not been reported.
#[derive(Default)]
struct Wait(Mutex<Option<Instant>>);

struct Watched {
    socket: Socket,
    wait: Arc<Wait>,
}

/// Connects and logs in. The connection fails after `SILENCE_MAX` without progress.
pub fn open(endpoint: &Endpoint, login: Option<&Login>) -> Result<Connection, Error> {
    let wait = Arc::new(Wait::default());
    let (name, watched) = (endpoint.to_string(), Arc::downgrade(&wait));
    spawn("import-silence", move || watch(&name, &watched)).map_err(io::Error::other)?;
    let socket = wait.during(|| endpoint.connect(SILENCE_MAX))?;
    let mut connection: Connection = Connection::new(Box::new(Watched { socket, wait }));
    if let Some(login) = login {
        connection.log_in(login)?;
    }
    Ok(connection)
}

/// Reports long waits until the connection is dropped.
fn watch(name: &str, wait: &Weak<Wait>) {
    // This thread may be older than the signal mask of the one that takes the signals.
    Signals::block();
    while let Some(wait) = wait.upgrade() {
        if lock(&wait.0).take_if(|since| since.elapsed() >= UNREPORTED_MAX).is_some() {
            eprintln!(
                "ringlane: {name} has not responded for {} seconds; waiting for up to {} seconds",
                UNREPORTED_MAX.as_secs(),
                SILENCE_MAX.as_secs()
            );
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}

impl Wait {
    fn during<T>(&self, block: impl FnOnce() -> T) -> T {
        *lock(&self.0) = Some(Instant::now());
        let result = block();
        *lock(&self.0) = None;
        result
    }
}

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait.during(|| self.socket.read(buffer))
    }
}

impl Write for Watched {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait.during(|| self.socket.write(&bytes[..bytes.len().min(WRITE_BYTES_MAX)]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
