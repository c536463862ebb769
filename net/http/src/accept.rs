//! Accepts connections up to `http-connections-max` on the first thread, and serves HTTP on each at the thread that it
//! is given to. With `http-tls`, the handshake threads accept them, and they count against the limit once they are
//! established.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use ringlane_tls::{Accepted, Service};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use crate::long_requests::Client;
use crate::problem::CONTENT;
use crate::routes::Routes;
use crate::sender::Peer;
use crate::state::{Place, State, time_limit};
use crate::threads::{Seat, Threads};
use crate::watched::{Socket, Watched};

/// The maximum number of concurrent requests on one HTTP/2 connection. Further ones wait at the client.
const REQUESTS_OF_ONE_MAX: u32 = 64;
/// How long a peer of HTTP/2 may leave a ping unanswered.
const PING_TIME: Duration = Duration::from_secs(20);
/// The pause after `accept` has failed, usually for lack of file descriptors.
const REST: Duration = Duration::from_millis(50);
/// How many connections beyond the limit can be sent an error at once. Further ones are closed silently.
const TURNED_AWAY_MAX: usize = 64;
/// How long such a connection may take to begin its request.
const TURNING_AWAY_TIME: Duration = Duration::from_millis(200);
const FULL: &str = r#"{"type":"about:blank","title":"Service Unavailable","status":503,"detail":"too many connections: see http-connections-max"}"#;

pub struct Acceptor {
    state: Arc<State>,
    threads: Arc<Threads>,
    turned_away: Arc<Semaphore>,
    ends: watch::Receiver<()>,
}

impl Acceptor {
    /// It accepts until `ends` changes. `state` is that of the first thread.
    pub fn new(state: Arc<State>, threads: Arc<Threads>, ends: watch::Receiver<()>) -> Arc<Self> {
        let turned_away = Arc::new(Semaphore::new(TURNED_AWAY_MAX));
        Arc::new(Self { state, threads, turned_away, ends })
    }

    /// Begins to accept connections on this socket. The current runtime must be that of the first thread.
    ///
    /// # Errors
    /// The socket cannot be polled.
    pub fn listen(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        if !self.state.settings.start().http_tls {
            tokio::spawn(self.accept_plain(tokio::net::TcpListener::from_std(listener)?));
            return Ok(());
        }
        // The acceptor keeps the handshake threads alive, so they must not keep it alive.
        let (acceptor, runtime) = (Arc::downgrade(&self), Handle::current());
        let deliver = move |accepted: Accepted| {
            let certificate_name = accepted.certificate_name.as_deref().map(Arc::from);
            let peer = Peer { address: accepted.peer, is_tls: true, certificate_name };
            if let Some(acceptor) = acceptor.upgrade() {
                runtime.spawn(async move { acceptor.admit(peer, accepted.into_stream()) });
            }
        };
        let handshakes = self
            .state
            .lanes
            .handshakes()
            .ok_or_else(|| io::Error::other("no certificate is loaded"))?;
        let listening = handshakes.listen(listener, Service::Http, deliver)?;
        tokio::spawn(async move {
            let _ = self.ends.clone().changed().await;
            drop((listening, self));
        });
        Ok(())
    }

    async fn accept_plain(self: Arc<Self>, listener: tokio::net::TcpListener) {
        let mut ends = self.ends.clone();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = ends.changed() => return,
            };
            match accepted {
                Ok((stream, address)) => {
                    // The socket leaves this runtime, and is registered with the one that serves it.
                    let stream = stream.into_std();
                    let peer = Peer { address, is_tls: false, certificate_name: None };
                    self.admit(peer, async move { TcpStream::from_std(stream?) });
                }
                Err(_) => sleep(REST).await,
            }
        }
    }

    /// Serves or refuses a connection.
    fn admit<S: Socket>(
        &self,
        peer: Peer,
        stream: impl Future<Output = io::Result<S>> + Send + 'static,
    ) {
        let limits = &self.state.live().http;
        if let Some(place) =
            Place::take(&self.state.numbers, |it| &it.connections, limits.connections_max)
        {
            let Seat { runtime, routes, ends } = self.threads.seat(&self.state);
            runtime.spawn(async move {
                if let Ok(stream) = stream.await {
                    serve(routes, Box::new(stream), peer, ends).await;
                }
                drop(place);
            });
        } else if let Ok(place) = Arc::clone(&self.turned_away).try_acquire_owned() {
            let time = time_limit(limits);
            tokio::spawn(async move {
                if let Ok(stream) = stream.await {
                    turn_away(Box::new(stream), peer.address, time).await;
                }
                drop(place);
            });
        }
    }
}

/// Serves one connection until it closes or is dismissed as stalled, or until `ends` changes.
async fn serve(
    routes: Arc<Routes>,
    stream: Box<dyn Socket>,
    peer: Peer,
    mut ends: watch::Receiver<()>,
) {
    let (time, head_bytes_max) =
        (routes.state.time_limit(), routes.state.live().http.head_bytes_max);
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(time).max_buf_size(head_bytes_max);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(u32::try_from(head_bytes_max).unwrap_or(u32::MAX))
        .max_concurrent_streams(REQUESTS_OF_ONE_MAX)
        .keep_alive_interval(time)
        .keep_alive_timeout(PING_TIME);
    let stream = TokioIo::new(Watched::new(stream, peer.address, time));
    let client = Client::new(peer.address);
    let requester = Arc::clone(&client);
    let service = service_fn(move |request| {
        let (routes, peer, client) = (Arc::clone(&routes), peer.clone(), Arc::clone(&requester));
        async move { Ok::<_, Infallible>(client.serve(routes.answer(peer, request)).await) }
    });
    let mut connection = std::pin::pin!(builder.serve_connection(stream, service));
    // Errors are caused by the peer, which has disconnected or does not speak HTTP.
    tokio::select! {
        biased;
        _ = connection.as_mut() => {}
        () = client.dismissed() => {}
        _ = ends.changed() => {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }
}

/// Tells a client why its connection is closed, once it has begun to send a request.
async fn turn_away(mut stream: Box<dyn Socket>, peer: SocketAddr, time_limit: Duration) {
    if let Ok(Ok(_)) = timeout(TURNING_AWAY_TIME, stream.read_u8()).await {
        let mut stream = Watched::new(stream, peer, time_limit);
        let length = FULL.len();
        let answer = format!(
            "HTTP/1.1 503 Service Unavailable\r\nContent-Type: {CONTENT}\r\nContent-Length: {length}\r\n\
             Connection: close\r\nRetry-After: 1\r\n\r\n{FULL}"
        );
        let _ = stream.write_all(answer.as_bytes()).await;
        let _ = stream.shutdown().await;
    }
}
