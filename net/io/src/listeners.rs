//! This module opens the listening sockets: the main port, the role port and the Unix socket, which all lanes share, and
//! each lane's own port.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use crate::address::Address;

/// How long a start waits for a port that is in use.
const IN_USE_WAIT_MAX: std::time::Duration = std::time::Duration::from_millis(500);

/// The kind of port that a connection came through, which decides how it is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// The main port accepts any key, and forwards commands on keys that this lane does not own.
    Main,
    /// A lane port accepts this lane's slots and answers MOVED for others.
    Lane,
}

/// How a port that accepts any key differs from the main port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpecialPort {
    Role,
    Memcached,
}

/// A listening socket. All lanes share those of the main port.
#[derive(Clone)]
pub struct Listener {
    pub port_kind: PortKind,
    pub special: Option<SpecialPort>,
    pub socket: Arc<Socket>,
    pub address: Address,
    /// The file of a Unix socket.
    file: Option<Arc<SocketFile>>,
}

/// Opens a socket that listens on `address`.
///
/// # Errors
/// Returns the system's error, most often that the address is in use.
pub fn listen(address: SocketAddr, backlog: u32) -> io::Result<Socket> {
    let socket =
        Socket::new(Domain::for_address(address), Type::STREAM.cloexec(), Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // Accepted sockets inherit this option, which saves a system call for each.
    socket.set_tcp_nodelay(true)?;
    if is_loopback(address.ip()) {
        ignore_congestion(&socket);
    }
    // The kernel closes the sockets of a killed process's io_uring a moment after the process is gone.
    let deadline = std::time::Instant::now() + IN_USE_WAIT_MAX;
    while let Err(error) = socket.bind(&address.into()) {
        if error.kind() != io::ErrorKind::AddrInUse || std::time::Instant::now() >= deadline {
            return Err(error);
        }
        std::thread::sleep(IN_USE_WAIT_MAX / 25);
    }
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(socket)
}

impl Listener {
    /// Opens a listening socket.
    ///
    /// # Errors
    /// Returns the system's error, most often that the address is in use.
    pub fn open(port_kind: PortKind, address: SocketAddr, backlog: u32) -> io::Result<Self> {
        let socket = listen(address, backlog)?;
        let address = socket.local_addr()?.as_socket().expect("bound to an IP address");
        Ok(Self {
            port_kind,
            special: None,
            socket: Arc::new(socket),
            address: address.into(),
            file: None,
        })
    }

    /// Opens a Unix socket, which behaves like the main port. An existing socket file is replaced, as in Redis, because
    /// it was usually left by a killed server.
    ///
    /// # Errors
    /// A system call failed, or the path exists and is not a socket. Such a file is left alone.
    pub fn open_unix(
        path: &Path,
        group: Option<&str>,
        permissions: Option<u32>,
        backlog: u32,
    ) -> io::Result<Self> {
        match std::fs::symlink_metadata(path) {
            Ok(found) if found.file_type().is_socket() => std::fs::remove_file(path)?,
            Ok(_) => return Err(io::Error::other("the path exists and is not a socket")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM.cloexec(), None)?;
        socket.bind(&SockAddr::unix(path)?)?;
        let file = SocketFile::at(path)?;
        // The group and permissions are set before the first client can connect.
        if let Some(group) = group {
            chown(path, None, Some(group_number(group)?))?;
        }
        if let Some(permissions) = permissions {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(permissions))?;
        }
        socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
        // The path is leaked once per server, because every session refers to it.
        let address = Address::Unix(path.display().to_string().leak());
        let file = Some(Arc::new(file));
        Ok(Self {
            port_kind: PortKind::Main,
            special: None,
            socket: Arc::new(socket),
            address,
            file,
        })
    }

    /// Returns the peer and local addresses of a socket that this listener has accepted.
    ///
    /// # Errors
    /// The peer has disconnected.
    pub fn ends(&self, socket: &impl AsRawFd) -> io::Result<(Address, Address)> {
        if self.address.is_unix() {
            return Ok((self.address, self.address));
        }
        let (peer, local) = addresses(socket)?;
        Ok((peer.into(), local.into()))
    }

    /// Stops accepting, on every lane.
    pub fn stop(&self) {
        // Another lane may have stopped it already.
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
        if let Some(file) = &self.file {
            file.remove();
        }
    }
}

/// The file of a Unix socket. It is removed when the last listener is dropped.
struct SocketFile {
    path: PathBuf,
    /// The device and inode numbers, which show whether another server has replaced the file.
    identity: (u64, u64),
}

impl SocketFile {
    fn at(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), identity: Self::identity(path)? })
    }

    fn identity(path: &Path) -> io::Result<(u64, u64)> {
        std::fs::symlink_metadata(path).map(|found| (found.dev(), found.ino()))
    }

    fn remove(&self) {
        if Self::identity(&self.path).is_ok_and(|found| found == self.identity) {
            // If it stays behind, the next server replaces it.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        self.remove();
    }
}

/// The number of a group that is given by name or number.
fn group_number(group: &str) -> io::Result<u32> {
    let named = || uzers::get_group_by_name(group).map(|found| found.gid());
    let number = group.parse().ok().or_else(named);
    number.ok_or_else(|| io::Error::other(format!("there is no group {group}")))
}

/// The listeners on which one lane accepts connections.
pub struct Listeners {
    pub listeners: Vec<Listener>,
}

/// Sets the options of an accepted socket on a client's socket from another source. Returns its peer and local
/// addresses.
///
/// # Errors
/// The peer has disconnected, or the descriptor is not a socket.
pub fn take_over(socket: &impl AsFd) -> io::Result<(Address, Address)> {
    let socket = socket2::SockRef::from(socket);
    socket.set_nonblocking(true)?;
    let (peer, local) = (socket.peer_addr()?, socket.local_addr()?);
    let (Some(peer), Some(local)) = (peer.as_socket(), local.as_socket()) else {
        return Ok((Address::LOCAL, Address::LOCAL));
    };
    socket.set_tcp_nodelay(true)?;
    Ok((peer.into(), local.into()))
}

/// Gives a loopback connection to another node the congestion control that `listen` sets for loopback clients.
pub(crate) fn tune_if_loopback(socket: &impl AsFd) {
    let socket = socket2::SockRef::from(socket);
    let peer = socket.peer_addr().ok().and_then(|it| it.as_socket());
    if peer.is_some_and(|it| is_loopback(it.ip())) {
        ignore_congestion(&socket);
    }
}

/// Loopback has no congestion, so it uses the cheapest algorithm; BBR would update its model with each reply. If the
/// kernel refuses, the system's default stays.
fn ignore_congestion(socket: &Socket) {
    let _ = socket.set_tcp_congestion(b"reno");
}

/// Returns the peer and local addresses of an accepted socket.
fn addresses(socket: &impl AsRawFd) -> io::Result<(SocketAddr, SocketAddr)> {
    // SAFETY: borrowed for these two calls, while the caller holds the socket.
    let socket = unsafe { std::os::fd::BorrowedFd::borrow_raw(socket.as_raw_fd()) };
    let socket = socket2::SockRef::from(&socket);
    let ip = |address: socket2::SockAddr| {
        address.as_socket().ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))
    };
    Ok((ip(socket.peer_addr()?)?, ip(socket.local_addr()?)?))
}

/// Enables keep-alive probes on an accepted socket after `seconds` of idleness. A channel relies on the probes of its
/// trunk.
pub fn keep_alive(socket: &impl AsRawFd, seconds: u32) {
    if socket.as_raw_fd() < 0 {
        return;
    }
    // SAFETY: the caller holds the socket while the descriptor is borrowed.
    let socket = unsafe { std::os::fd::BorrowedFd::borrow_raw(socket.as_raw_fd()) };
    let probes = socket2::TcpKeepalive::new()
        .with_time(std::time::Duration::from_secs(u64::from(seconds)))
        .with_interval(std::time::Duration::from_secs(u64::from((seconds / 3).max(1))))
        .with_retries(3);
    // Without probes the connection still works; its loss is only noticed later.
    let _ = socket2::SockRef::from(&socket).set_tcp_keepalive(&probes);
}

/// Returns whether the address is a loopback address, including an IPv4-mapped one.
pub fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use super::*;

    #[test]
    fn loopback_clients_have_the_cheapest_congestion_control() {
        let listener = listen((Ipv4Addr::LOCALHOST, 0).into(), 1).expect("a free port");
        let address = listener.local_addr().expect("it is bound").as_socket().expect("of IP");
        let _client = TcpStream::connect(address).expect("it listens");
        let (accepted, _) = listener.accept().expect("a client has come");
        assert!(accepted.tcp_congestion().expect("of TCP").starts_with(b"reno"));
    }
}
