//! This module is a TCP proxy that delays bytes as a wide-area network does, and counts them.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

const CHUNK_BYTES: usize = 256 << 10;
/// The most chunks that are under way in one direction of a connection.
const CHUNKS_MAX: usize = 1024;

pub struct Proxy {
    pub address: SocketAddr,
    bytes: Arc<AtomicU64>,
}

impl Proxy {
    /// The delay applies in each direction. The proxy listens until its target refuses a connection.
    pub fn start(target: SocketAddr, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { address: listener.local_addr()?, bytes: Arc::default() };
        let bytes = Arc::clone(&proxy.bytes);
        thread::spawn(move || -> io::Result<()> {
            loop {
                let (near, far) = (listener.accept()?.0, TcpStream::connect(target)?);
                pass(near.try_clone()?, far.try_clone()?, delay, Arc::clone(&bytes));
                pass(far, near, delay, Arc::clone(&bytes));
            }
        });
        Ok(proxy)
    }

    /// The bytes passed so far, in both directions.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }
}

fn pass(mut source: TcpStream, mut sink: TcpStream, delay: Duration, bytes: Arc<AtomicU64>) {
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = source.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {
            bytes.fetch_add(length as u64, Relaxed);
        }
    });
    thread::spawn(move || {
        sink.set_nodelay(true)?;
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            sink.write_all(&chunk)?;
        }
        sink.shutdown(Shutdown::Both)
    });
}
