//! Implements the handshake of a connection. Nothing else is read from a peer until it has proven that it knows the
//! password.
//!
//! ```text
//! client                                 server
//! hello (48 bytes) ────────────────────▶ is it a node? then
//!                  ◀──────────────────── hello
//!                 ◀───── TLS 1.3 ──────▶ if both offer it
//! proof (32 bytes) ────────────────────▶ is it right? then
//!                  ◀──────────────────── 1, proof; else 0
//!
//! hello | RINGLANE 8 | oldest version 2 | newest 2 | protection 4 | random 32 |
//! proof   HMAC-SHA-256 of the side's name, both hellos and the TLS exporter's value, under the password
//! ```
//! The client proves first, so that an attacker cannot collect proofs by connecting to a node. Someone in between
//! has two TLS connections with different exporter values, and so cannot pass the proofs on.

use std::fmt;
use std::io;
use std::time::Duration;

use hmac::{Hmac, KeyInit, Mac};
use ringlane_cluster_core::settings::{PROTOCOL_NEWEST as NEWEST, PROTOCOL_OLDEST as OLDEST};
use ringlane_cluster_core::wire::{Reader, Wire};
use ringlane_tls::node::{Binding, Credentials, NodeTls};
use rustix::rand::{GetRandomFlags, getrandom};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::protection::{Mode, Protection};
use super::{Refusal, Stream, TransportError};
use crate::live::TlsPolicy;

const MAGIC: [u8; 8] = *b"RINGLANE";

pub const HELLO_BYTES: usize = 48;
const PROOF_BYTES: usize = 32;

/// The secret that all nodes of a cluster share.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password(String);

impl Password {
    pub fn new(password: &str) -> Self {
        Self(password.to_owned())
    }

    fn hmac(&self, side: Side, transcript: &Transcript) -> Hmac<Sha256> {
        let mut hmac =
            Hmac::<Sha256>::new_from_slice(self.0.as_bytes()).expect("a key of any length will do");
        hmac.update(side.name());
        for hello in transcript.hellos {
            hmac.update(&hello.to_bytes());
        }
        if let Some(binding) = &transcript.binding {
            hmac.update(binding);
        }
        hmac
    }

    fn proof(&self, side: Side, transcript: &Transcript) -> [u8; PROOF_BYTES] {
        self.hmac(side, transcript).finalize().into_bytes().into()
    }

    /// Verifies a proof in constant time.
    fn proves(&self, side: Side, transcript: &Transcript, proof: &[u8]) -> bool {
        self.hmac(side, transcript).verify_slice(proof).is_ok()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// What the proofs cover.
#[derive(Clone, Copy)]
struct Transcript {
    /// The client's hello, and then the server's.
    hellos: [Hello; 2],
    binding: Option<Binding>,
}

/// Each side has its own proof, so a proof cannot be reflected.
#[derive(Clone, Copy)]
enum Side {
    Client,
    Server,
}

impl Side {
    fn name(self) -> &'static [u8] {
        match self {
            Self::Client => b"ringlane: who comes",
            Self::Server => b"ringlane: who is there",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    oldest: u16,
    newest: u16,
    protection: Protection,
    random: [u8; 32],
}

impl Hello {
    fn new(protection: Protection) -> io::Result<Self> {
        let mut random = [0; 32];
        fill_randomly(&mut random)?;
        Ok(Self { oldest: OLDEST, newest: NEWEST, protection, random })
    }

    pub fn to_bytes(self) -> [u8; HELLO_BYTES] {
        let mut out = MAGIC.to_vec();
        self.oldest.write(&mut out);
        self.newest.write(&mut out);
        self.protection.write(&mut out);
        out.extend_from_slice(&self.random);
        out.try_into().expect("its parts are of fixed lengths")
    }

    pub fn from_bytes(bytes: &[u8; HELLO_BYTES]) -> Result<Self, TransportError> {
        let from = &mut Reader::new(bytes);
        let mut read = || -> Result<_, ringlane_cluster_core::wire::Malformed> {
            let magic = from.take(MAGIC.len())?;
            let (oldest, newest) = (Wire::read(from)?, Wire::read(from)?);
            let protection = Wire::read(from)?;
            let random = from.take(32)?.try_into().expect("32 bytes were taken");
            Ok((magic == MAGIC, Self { oldest, newest, protection, random }))
        };
        match read() {
            Ok((true, hello)) => Ok(hello),
            Ok((false, _)) | Err(_) => Err(TransportError::NoNode),
        }
    }

    /// Checks that both sides have a protocol in common.
    fn suits(&self) -> Result<(), TransportError> {
        if self.newest.min(NEWEST) < self.oldest.max(OLDEST) {
            return Err(TransportError::OtherVersion(self.oldest, self.newest));
        }
        Ok(())
    }
}

pub fn fill_randomly(mut bytes: &mut [u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        let filled = getrandom(&mut *bytes, GetRandomFlags::empty())?;
        bytes = &mut bytes[filled..];
    }
    Ok(())
}

/// Reads a hello, and fails at the first byte that does not match the magic number.
async fn read_hello(from: &mut (impl AsyncRead + Unpin)) -> Result<Hello, TransportError> {
    let mut bytes = [0; HELLO_BYTES];
    let mut length = 0;
    while length < HELLO_BYTES {
        let count = from.read(&mut bytes[length..]).await?;
        if count == 0 {
            return Err(if length == 0 { TransportError::Silent } else { TransportError::NoNode });
        }
        length += count;
        let known = length.min(MAGIC.len());
        if bytes[..known] != MAGIC[..known] {
            return Err(TransportError::NoNode);
        }
    }
    Hello::from_bytes(&bytes)
}

/// Offers only the newest protocol, which makes an older node log both versions.
pub async fn offer_newest_only(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> Result<(), TransportError> {
    stream
        .write_all(&Hello { oldest: NEWEST, ..Hello::new(Protection::default())? }.to_bytes())
        .await?;
    read_hello(stream).await.map(drop)
}

/// What a handshake has established about a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The newest protocol that the peer offers.
    pub protocol: u16,
    pub is_plain: bool,
}

/// One side of a handshake, after which both know that the other has the password.
pub struct Handshake<'a> {
    pub tls: &'a NodeTls,
    pub policy: TlsPolicy,
    /// Whether the cluster is known to require TLS.
    pub is_tls_required: bool,
    pub hello_max: Duration,
}

impl Handshake<'_> {
    pub async fn read_hello(&self, socket: &mut TcpStream) -> Result<Hello, TransportError> {
        timeout(self.hello_max, read_hello(socket)).await.unwrap_or(Err(TransportError::Silent))
    }

    /// Runs the client's side. If that ends with `Refusal::Plain`, it can be repeated with `is_tls_required`.
    pub async fn call(
        &self,
        mut socket: TcpStream,
        password: &Password,
    ) -> Result<(Stream, Terms), TransportError> {
        let mine = Hello::new(Protection::new(&self.policy, self.is_tls_required))?;
        socket.write_all(&mine.to_bytes()).await?;
        let theirs = self.read_hello(&mut socket).await?;
        theirs.suits()?;
        let (mut stream, binding): (Stream, _) =
            match mine.protection.mode_with(theirs.protection)? {
                Mode::Plain if mine.protection.requires_tls() => return Err(TransportError::NoTls),
                Mode::Plain if theirs.protection.requires_tls() => {
                    return Err(TransportError::Refused(Refusal::Plain));
                }
                Mode::Plain => (Box::new(socket), None),
                mode @ (Mode::RawKeys | Mode::Certificates) => {
                    let (stream, binding) =
                        self.tls.connect(socket, self.credentials(mode)).await?;
                    (Box::new(stream), Some(binding))
                }
            };
        let transcript = Transcript { hellos: [mine, theirs], binding };
        let sent = send(&mut stream, &password.proof(Side::Client, &transcript)).await;
        // A server that has refused the certificate has sent an alert, which says more than a failed write.
        if stream.read_u8().await? == 0 {
            return Err(TransportError::OtherPassword);
        }
        sent?;
        let mut proof = [0; PROOF_BYTES];
        stream.read_exact(&mut proof).await?;
        if !password.proves(Side::Server, &transcript, &proof) {
            return Err(TransportError::OtherPassword);
        }
        Ok((stream, Terms { protocol: theirs.newest, is_plain: binding.is_none() }))
    }

    /// Runs the server's side after the client's hello, and accepts any of these passwords. A plain connection is
    /// refused only after its introduction, which has the address at which an older node can be told why.
    pub async fn answer(
        &self,
        mut socket: TcpStream,
        theirs: Hello,
        passwords: &[Password],
    ) -> Result<(Stream, Terms), TransportError> {
        let is_required = self.is_tls_required || theirs.protection.requires_tls();
        let mine = Hello::new(Protection::new(&self.policy, is_required))?;
        socket.write_all(&mine.to_bytes()).await?;
        theirs.suits()?;
        let (mut stream, binding): (Stream, _) =
            match mine.protection.mode_with(theirs.protection)? {
                Mode::Plain => (Box::new(socket), None),
                mode @ (Mode::RawKeys | Mode::Certificates) => {
                    let checks = self.policy.checks_certificates;
                    let (stream, binding) =
                        self.tls.accept(socket, self.credentials(mode), checks).await?;
                    (Box::new(stream), Some(binding))
                }
            };
        let transcript = Transcript { hellos: [theirs, mine], binding };
        let mut proof = [0; PROOF_BYTES];
        stream.read_exact(&mut proof).await?;
        let Some(password) =
            passwords.iter().find(|it| it.proves(Side::Client, &transcript, &proof))
        else {
            send(&mut stream, &[0]).await?;
            return Err(TransportError::OtherPassword);
        };
        send(&mut stream, &[&[1][..], &password.proof(Side::Server, &transcript)].concat()).await?;
        Ok((stream, Terms { protocol: theirs.newest, is_plain: binding.is_none() }))
    }

    fn credentials(&self, mode: Mode) -> Option<&Credentials> {
        self.policy.credentials.as_ref().filter(|_| mode == Mode::Certificates)
    }
}

async fn send(stream: &mut Stream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Whether a side has `node-tls no`, and whether it knows that the cluster requires TLS.
    type Stance = (bool, bool);
    const OFFERS: Stance = (false, false);
    const DECLINES: Stance = (true, false);
    const REQUIRES: Stance = (true, true);

    /// Returns for the client and for the server whether the connection is plain.
    async fn meet(passwords: [&str; 2], stances: [Stance; 2]) -> [Result<bool, TransportError>; 2] {
        let (tls, listener) =
            (NodeTls::start().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let [client, server] = stances.map(|(declines, is_tls_required)| Handshake {
            tls: &tls,
            policy: TlsPolicy { declines, ..TlsPolicy::default() },
            is_tls_required,
            hello_max: Duration::MAX,
        });
        let [calls_with, accepts] =
            passwords.map(|it| it.split(' ').map(Password::new).collect::<Vec<_>>());
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let answer = async {
            let (mut far, _) = listener.accept().await?;
            let hello = read_hello(&mut far).await?;
            server.answer(far, hello, &accepts).await
        };
        let met: [_; 2] = tokio::join!(client.call(near, &calls_with[0]), answer).into();
        met.map(|met| met.map(|(_, terms)| terms.is_plain))
    }

    fn hello() -> Hello {
        Hello::new(Protection::default()).unwrap()
    }

    #[tokio::test]
    async fn both_sides_learn_whether_the_other_has_the_password() {
        for stances in [[OFFERS; 2], [DECLINES; 2]] {
            for passwords in
                [["secret", "secret"], ["", ""], ["old", "old new"], ["new", "old new"]]
            {
                assert!(matches!(meet(passwords, stances).await, [Ok(_), Ok(_)]), "{passwords:?}");
            }
            for passwords in [["secret", "Secret"], ["secret", ""], ["", "secret"]] {
                for met in meet(passwords, stances).await {
                    assert!(matches!(met, Err(TransportError::OtherPassword)), "{met:?}");
                }
            }
        }
    }

    #[tokio::test]
    async fn tls_begins_if_both_offer_it_or_the_client_requires_it() {
        for (stances, is_plain) in [
            ([OFFERS, OFFERS], Some(false)),
            ([OFFERS, DECLINES], Some(true)),
            ([DECLINES, OFFERS], Some(true)),
            ([REQUIRES, DECLINES], Some(false)),
            ([OFFERS, REQUIRES], Some(false)),
            ([DECLINES, REQUIRES], None),
        ] {
            assert_eq!(meet(["x"; 2], stances).await.map(Result::ok), [is_plain; 2], "{stances:?}");
        }
    }

    #[test]
    fn a_proof_is_good_for_one_side_of_one_connection() {
        let (password, first, second) = (Password::new("x"), hello(), hello());
        let transcript = Transcript { hellos: [first, second], binding: Some([1; 32]) };
        let proof = password.proof(Side::Client, &transcript);
        assert!(password.proves(Side::Client, &transcript, &proof));
        assert!(!password.proves(Side::Server, &transcript, &proof));
        let offered = Hello { protection: Protection::new(&TlsPolicy::default(), false), ..first };
        for other in [
            Transcript { hellos: [first, hello()], ..transcript },
            Transcript { hellos: [offered, second], ..transcript },
            Transcript { binding: Some([2; 32]), ..transcript },
            Transcript { binding: None, ..transcript },
        ] {
            assert!(!password.proves(Side::Client, &other, &proof));
        }
    }

    #[test]
    fn other_versions_and_strangers_are_told_apart() {
        let hello = hello();
        assert!(hello.suits().is_ok());
        let newer = Hello { oldest: NEWEST + 1, newest: NEWEST + 2, ..hello };
        assert!(matches!(newer.suits(), Err(TransportError::OtherVersion(..))));
        assert!(Hello { newest: NEWEST + 1, ..hello }.suits().is_ok());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let read = |bytes: &[u8]| runtime.block_on(read_hello(&mut &*bytes));
        assert!(matches!(read(b"*1\r\n$4\r\nPING\r\n"), Err(TransportError::NoNode)));
        assert!(matches!(read(b""), Err(TransportError::Silent)));
        assert_eq!(read(&hello.to_bytes()).unwrap(), hello);
    }
}
