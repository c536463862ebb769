//! Simulates the network between nodes. Each node is reached through a proxy, which identifies the caller by its source
//! address. Traffic on a cut connection is delayed, as it is in a real network.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::Runtime;
use tokio::time::Instant;

/// What a node sends before its first answer: its hello, its TLS handshake, its tickets, its proof and its verdict.
const HANDSHAKE_PIECES: usize = 5;

pub type Cuts = Arc<Mutex<BTreeSet<(usize, usize)>>>;

type Delay = Arc<Mutex<Duration>>;

pub struct Switchboard {
    net: u8,
    count: usize,
    proxies: Vec<SocketAddr>,
    /// The directed pairs of nodes between which nothing passes.
    pub cuts: Cuts,
    delay: Delay,
    _runtime: Runtime,
}

fn address(net: u8, kind: u8, at: usize) -> IpAddr {
    Ipv4Addr::new(127, net, kind, at as u8 + 1).into()
}

impl Switchboard {
    pub fn new(net: u8, count: u8) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let (runtime, cuts) = (runtime.unwrap(), Cuts::default());
        let (mut proxies, delay) = (Vec::new(), Delay::default());
        for at in 0..usize::from(count) {
            let listener = TcpListener::bind((address(net, 1, at), 0)).unwrap();
            listener.set_nonblocking(true).unwrap();
            let proxy = listener.local_addr().unwrap();
            proxies.push(proxy);
            let (cuts, behind) =
                (Arc::clone(&cuts), SocketAddr::new(address(net, 2, at), proxy.port()));
            let delay = Arc::clone(&delay);
            runtime.spawn(async move {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                while let Ok((stream, from)) = listener.accept().await {
                    let IpAddr::V4(from) = from.ip() else { continue };
                    let caller = usize::from(from.octets()[3]) - 1;
                    let (cuts, delay) = (Arc::clone(&cuts), Arc::clone(&delay));
                    tokio::spawn(forward(stream, behind, caller, at, cuts, delay));
                }
            });
        }
        Self { net, count: usize::from(count), proxies, cuts, delay, _runtime: runtime }
    }

    /// Where others find each node.
    pub fn proxies(&self) -> &[SocketAddr] {
        &self.proxies
    }

    /// Where a node really listens.
    pub fn behind(&self, at: usize) -> SocketAddr {
        SocketAddr::new(address(self.net, 2, at), self.proxies[at].port())
    }

    /// Where a node's calls come from.
    pub fn source(&self, at: usize) -> IpAddr {
        address(self.net, 3, at)
    }

    /// Lets nothing through from one node to another.
    pub fn cut(&self, from: usize, to: usize) {
        self.cuts.lock().unwrap().insert((from, to));
    }

    /// Cuts a node off from all others, both ways.
    pub fn cut_off(&self, node: usize) {
        for other in (0..self.count).filter(|other| *other != node) {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Delays every answer, as a slow disk or a lack of CPU does.
    pub fn delay_answers(&self, delay: Duration) {
        *self.delay.lock().unwrap() = delay;
    }

    pub fn heal(&self) {
        self.cuts.lock().unwrap().clear();
    }
}

async fn passes(way: (usize, usize), cuts: &Cuts) {
    while cuts.lock().unwrap().contains(&way) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn forward(
    stream: TcpStream,
    behind: SocketAddr,
    from: usize,
    to: usize,
    cuts: Cuts,
    delay: Delay,
) {
    passes((from, to), &cuts).await;
    let Ok(other) = TcpStream::connect(behind).await else { return };
    let _ = (stream.set_nodelay(true), other.set_nodelay(true));
    let ((read, write), (read_other, write_other)) = (stream.into_split(), other.into_split());
    tokio::spawn(pump(read, write_other, (from, to), Arc::clone(&cuts), Delay::default()));
    tokio::spawn(pump(read_other, write, (to, from), cuts, delay));
}

async fn pump(
    mut read: OwnedReadHalf,
    mut write: OwnedWriteHalf,
    way: (usize, usize),
    cuts: Cuts,
    delay: Delay,
) {
    let (send, mut on_the_way) = tokio::sync::mpsc::channel(256);
    tokio::spawn(async move {
        let (mut bytes, mut pieces) = (vec![0; 16 << 10], 0..);
        while let Ok(count @ 1..) = read.read(&mut bytes).await {
            let is_handshake = pieces.next() < Some(HANDSHAKE_PIECES);
            let delay = if is_handshake { Duration::ZERO } else { *delay.lock().unwrap() };
            if send.send((Instant::now() + delay, bytes[..count].to_vec())).await.is_err() {
                return;
            }
        }
    });
    while let Some((due, bytes)) = on_the_way.recv().await {
        tokio::time::sleep_until(due).await;
        passes(way, &cuts).await;
        if write.write_all(&bytes).await.is_err() {
            return;
        }
    }
}
