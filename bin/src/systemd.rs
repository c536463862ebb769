//! This module notifies systemd of the server's state when it runs as a `Type=notify` service.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

/// Names the socket; an `@` in front stands for the zero byte of an abstract address.
const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Whether systemd expects notifications.
pub fn waits() -> bool {
    std::env::var_os(SOCKET_VARIABLE).is_some()
}

/// Sends state lines, such as `READY=1`.
pub fn notify(state: &str) {
    let Some(name) = std::env::var_os(SOCKET_VARIABLE) else { return };
    if let Err(error) = send(name.as_bytes(), state) {
        tracing::warn!(%error, "could not notify systemd");
    }
}

/// Leaves the file at which the unit's `ExecStopPost` cancels the restart. Each start would only read the same files again
/// and fail, but the exit code does not tell this failure from one that passes, such as a missing address.
pub fn forbid_restart() {
    if let Some(directory) = std::env::var_os("RUNTIME_DIRECTORY").filter(|_| waits())
        && let Err(error) = std::fs::write(Path::new(&directory).join("load-failed"), "")
    {
        tracing::warn!(%error, "cannot keep systemd from restarting the server");
    }
}

/// Keeps systemd from timing out a start or a stop, until the result is dropped.
pub fn extend_timeout() -> impl Sized {
    const EXTENSION: Duration = Duration::from_secs(30);
    let (guard, ended) = mpsc::channel::<()>();
    let extend = move || {
        while ended.recv_timeout(Duration::from_secs(1)) == Err(mpsc::RecvTimeoutError::Timeout) {
            notify(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
        }
    };
    if waits()
        && let Err(error) = std::thread::Builder::new().name("systemd".to_owned()).spawn(extend)
    {
        tracing::warn!(%error, "cannot ask systemd for more time");
    }
    guard
}

fn send(name: &[u8], state: &str) -> io::Result<()> {
    let address = match name {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        path => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(path))?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_and_abstract_sockets_are_notified() {
        let name = format!("ringlane-notify-{}", std::process::id());
        let path = std::env::temp_dir().join(&name);
        let in_file = UnixDatagram::bind(&path).expect("bound");
        let address = SocketAddr::from_abstract_name(&name).expect("short");
        let abstracted = UnixDatagram::bind_addr(&address).expect("bound");
        for (socket, name) in
            [(in_file, path.as_os_str().as_bytes()), (abstracted, format!("@{name}").as_bytes())]
        {
            send(name, "READY=1").expect("sent");
            let mut received = [0; 16];
            let length = socket.recv(&mut received).expect("received");
            assert_eq!(&received[..length], b"READY=1");
        }
        std::fs::remove_file(path).expect("removed");
    }
}
