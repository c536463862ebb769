//! These tests connect to the handshake threads.

use std::io::{Read, Write, read_to_string};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use ringlane_testing::PATIENCE;
use rustls::{HandshakeKind, NamedGroup, StreamOwned};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::handshakes::{LIMITS, Limits, Stage};
use crate::{Accepted, AuthClients, Cipher, HandshakeCounts, Handshakes, Listening, UserField};

const PATIENT: Limits = Limits { time: PATIENCE, ..LIMITS };

struct Port {
    ca: Authority,
    address: SocketAddr,
    handshakes: Handshakes,
    accepted: Receiver<Accepted>,
    listening: Listening,
}

impl Port {
    /// Opens a port with two threads.
    fn open(service: Service, limits: Limits) -> Self {
        let ca = Authority::default();
        let options = TlsOptions {
            auth_clients: AuthClients::Optional,
            auth_clients_user: UserField::CommonName,
            ..options(&ca)
        };
        let handshakes =
            Handshakes::with_limits(Certificates::load(&options).unwrap().into(), 9, limits)
                .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, (sender, accepted)) = (listener.local_addr().unwrap(), channel());
        let listening =
            handshakes.listen(listener, service, move |it| drop(sender.send(it))).unwrap();
        Self { ca, address, handshakes, accepted, listening }
    }

    fn socket(&self) -> TcpStream {
        let socket = TcpStream::connect(self.address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    }

    /// Sends `PING` together with the end of the handshake.
    fn connect(
        &self,
        client: &Arc<ClientConfig>,
    ) -> (Accepted, StreamOwned<ClientConnection, TcpStream>) {
        let mut stream = StreamOwned::new(begin(client), self.socket());
        stream.conn.writer().write_all(b"PING").unwrap();
        stream.flush().unwrap();
        (self.accepted.recv_timeout(PATIENCE).unwrap(), stream)
    }

    fn wait_for(&self, expected: HandshakeCounts) {
        let deadline = Instant::now() + PATIENCE;
        while self.handshakes.counts() != expected {
            assert!(Instant::now() < deadline, "{:?}", self.handshakes.counts());
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

#[test]
fn a_connection_is_delivered_with_its_names_and_its_first_request() {
    let port = Port::open(Service::Resp, PATIENT);
    let client = client(&port.ca, Some(port.ca.issue("ada")));
    drop(port.socket());
    for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
        let (mut accepted, stream) = port.connect(&client);
        assert_eq!(accepted.connection.handshake_kind(), Some(kind));
        assert_eq!(accepted.certificate_name.as_deref(), Some(&b"ada"[..]));
        assert_eq!(accepted.server_name.as_deref(), Some("localhost"));
        let (mut cipher, mut request, mut reply) =
            (Cipher::new(accepted.connection), Vec::new(), Vec::new());
        cipher.decrypt(&[], &mut request).unwrap();
        cipher.encrypt(&request, &mut reply).unwrap();
        cipher.close_notify(&mut reply);
        accepted.socket.write_all(&reply).unwrap();
        assert_eq!(read_to_string(stream).unwrap(), "PING");
    }
    port.wait_for(HandshakeCounts { full: 1, resumed: 1, ..HandshakeCounts::default() });
    drop(port.listening);
    assert!(port.accepted.recv().is_err(), "the port has ended");
}

#[tokio::test]
async fn a_connection_moves_to_another_runtime() {
    let port = Port::open(Service::Http, PATIENT);
    let mut config = Arc::unwrap_or_clone(client(&port.ca, None));
    config.alpn_protocols = vec![b"http/1.1".into(), b"h2".into()];
    let (accepted, client) = port.connect(&config.into());
    assert_eq!(client.conn.alpn_protocol(), Some(&b"h2"[..]));
    let mut stream = accepted.into_stream().await.unwrap();
    let request = stream.read_u32().await.unwrap();
    stream.write_u32(request).await.unwrap();
    stream.shutdown().await.unwrap();
    assert_eq!(read_to_string(client).unwrap(), "PING");
}

#[test]
fn p384_serves_a_client_that_has_nothing_else() {
    let port = Port::open(Service::Resp, PATIENT);
    let mut provider = Arc::unwrap_or_clone(crate::provider());
    provider.kx_groups.clear();
    let config = ClientConfig::builder_with_provider(crate::provider::with_p384(provider).into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(crate::verify::ServerCheck::Anyone))
        .with_no_client_auth();
    let (_, client) = port.connect(&config.into());
    assert_eq!(client.conn.negotiated_key_exchange_group().unwrap().name(), NamedGroup::secp384r1);
}

#[test]
fn a_plain_client_is_told_in_its_own_protocol() {
    for (service, expected) in
        [(Service::Resp, "-ERR this port requires TLS"), (Service::Http, "HTTP/1.1 400")]
    {
        let port = Port::open(service, PATIENT);
        let mut socket = port.socket();
        socket.write_all(&b"PING\r\n".repeat(2000)).unwrap();
        assert!(read_to_string(socket).unwrap().starts_with(expected));
        port.wait_for(HandshakeCounts { failed: 1, ..HandshakeCounts::default() });
    }
}

#[test]
fn a_handshake_is_bounded_in_time_and_bytes() {
    let port = Port::open(Service::Resp, Limits { time: Duration::from_millis(20), ..LIMITS });
    assert_eq!(read_to_string(port.socket()).unwrap(), "");
    port.wait_for(HandshakeCounts { timed_out: 1, ..HandshakeCounts::default() });

    // The two sides of the limit: a certificate of 64,000 bytes still fits, unless the first message is long too.
    let port = Port::open(Service::Resp, PATIENT);
    let identity = port.ca.issue(&"x".repeat(64_000));
    port.connect(&client(&port.ca, Some(identity.clone())));
    let mut config = Arc::unwrap_or_clone(client(&port.ca, Some(identity)));
    config.alpn_protocols = vec![vec![b'x'; 200]; 10];
    assert!(read_to_string(StreamOwned::new(begin(&config.into()), port.socket())).is_err());
    port.wait_for(HandshakeCounts { full: 1, failed: 1, ..HandshakeCounts::default() });
}

#[test]
fn handshakes_beyond_the_limits_wait_their_turn() {
    let [accepted, exchanging] = [4, 2].map(|places| Stage { places, grace: PATIENCE });
    let port = Port::open(Service::Resp, Limits { accepted, exchanging, ..PATIENT });
    let client = client(&port.ca, None);
    let mut streams = [(); 10].map(|()| StreamOwned::new(begin(&client), port.socket()));
    for stream in &mut streams {
        stream.sock.write_all(&output(&mut stream.conn)).unwrap();
    }
    port.wait_for(HandshakeCounts { open: 4, ..HandshakeCounts::default() });
    std::thread::scope(|scope| {
        for stream in &mut streams {
            scope.spawn(|| stream.flush().unwrap());
        }
    });
    port.wait_for(HandshakeCounts { full: 10, ..HandshakeCounts::default() });
}

#[test]
fn a_connection_without_a_whole_hello_delays_no_handshake() {
    let exchanging = Stage { places: 1, grace: PATIENCE };
    let port = Port::open(Service::Resp, Limits { exchanging, ..PATIENT });
    let client = client(&port.ca, None);
    let hello = output(&mut begin(&client));
    let [_silent, _short, mut longer] = [0, 1, 20].map(|length| {
        let mut socket = port.socket();
        socket.write_all(&hello[..length]).unwrap();
        socket
    });
    port.connect(&client);
    port.wait_for(HandshakeCounts { full: 1, open: 3, ..HandshakeCounts::default() });
    longer.write_all(&hello[20..]).unwrap();
    longer.read_exact(&mut [0]).unwrap();
}

#[test]
fn a_client_that_overstays_makes_room_in_either_stage() {
    let narrow = Stage { places: 1, grace: Duration::from_millis(20) };
    for (limits, sends_hello) in [
        (Limits { accepted: narrow, ..PATIENT }, false),
        (Limits { exchanging: narrow, ..PATIENT }, true),
    ] {
        let port = Port::open(Service::Resp, limits);
        let (mut stalled, client) = (port.socket(), client(&port.ca, None));
        if sends_hello {
            stalled.write_all(&output(&mut begin(&client))).unwrap();
            stalled.read_exact(&mut [0]).unwrap();
        }
        port.connect(&client);
        port.wait_for(HandshakeCounts { full: 1, evicted: 1, ..HandshakeCounts::default() });
    }
}
