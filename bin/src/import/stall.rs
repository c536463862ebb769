//! This module reports why an import makes no progress, long before a timeout ends the wait.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::SILENCE_MAX;

/// A wait is reported after this long. A source with default settings begins its copy within six seconds.
pub const STALL_AFTER: Duration = Duration::from_secs(7);

const BLOCKED: &str =
    "this server has not answered the import's commands for 7 seconds; check its disk and its load";

/// Is told the reason when an import stalls, and None when it continues. Any thread may call it.
pub type OnStall = Arc<dyn Fn(Option<&str>) + Send + Sync>;

/// Reports each change of the reason once.
pub struct Stall {
    on_stall: OnStall,
    reason: Option<&'static str>,
}

impl Stall {
    pub fn new(on_stall: OnStall) -> Self {
        Self { on_stall, reason: None }
    }

    pub fn set(&mut self, reason: Option<&'static str>) {
        if std::mem::replace(&mut self.reason, reason) != reason {
            (self.on_stall)(reason);
        }
    }
}

/// A socket to the lanes of this process that reports a long wait, and fails after `SILENCE_MAX`.
pub struct LocalSocket {
    socket: UnixStream,
    stall: Stall,
}

impl LocalSocket {
    pub fn new(socket: UnixStream, on_stall: OnStall) -> io::Result<Self> {
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        socket.set_write_timeout(Some(Duration::from_secs(1)))?;
        Ok(Self { socket, stall: Stall::new(on_stall) })
    }

    fn retry(
        &mut self,
        mut transfer: impl FnMut(&mut UnixStream) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let began = Instant::now();
        loop {
            match transfer(&mut self.socket) {
                Err(error)
                    if error.kind() == ErrorKind::WouldBlock && began.elapsed() < SILENCE_MAX =>
                {
                    self.stall.set((began.elapsed() >= STALL_AFTER).then_some(BLOCKED));
                }
                result => return result.inspect(|_| self.stall.set(None)),
            }
        }
    }
}

impl Read for LocalSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.retry(|socket| socket.read(buffer))
    }
}

impl Write for LocalSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.retry(|socket| socket.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
