//! Implements the node port. On each connection, both sides first exchange their protocol versions, begin TLS and
//! prove that they know the password, and nothing else is read before that. The connection then carries requests and
//! replies, or is handed to a lane.
//!
//! | file | owns |
//! |---|---|
//! | `hello.rs` | the handshake: versions, TLS and proofs |
//! | `protection.rs` | the choice between no TLS, raw public keys and certificates |
//! | `stream.rs` | a plain or encrypted connection |
//! | `introduction.rs` | a peer's identity and purpose, and the reasons for refusing it |
//! | `message.rs` | requests and replies |
//! | `frame.rs` | length-prefixed frames |
//! | `lookup.rs` | addresses and name resolution |
//! | `caller.rs` | connecting to a node |
//! | `links.rs` | long-lived connections to other nodes |
//! | `probe.rs` | asking whether a node runs, for the Sentinel port |
//! | `listener.rs` | incoming connections |
//! | `unproven.rs` | the limit on connections that have not proven the password yet |
//! | `shared.rs` | the node's state that connections share |

mod caller;
mod frame;
mod hello;
mod introduction;
mod links;
mod listener;
mod lookup;
mod message;
mod probe;
mod protection;
mod shared;
mod stream;
mod unproven;

use std::fmt;
use std::io;

use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, PROTOCOL_OLDEST};
use ringlane_cluster_core::wire::{Wire, bytes_of, read_whole};
use ringlane_tls::rustls;

pub use caller::Caller;
pub use hello::{HELLO_BYTES, Hello, Terms, fill_randomly};
pub use introduction::{Introduction, Peer, Purpose, Refusal, Verdict, Welcome, name};
pub use links::Links;
pub use listener::listen;
pub use lookup::{LOOKUPS_MAX, Resolver, host_and_port, node_address};
pub use message::{Answer, Leader, Request, StartFacts};
pub use probe::Probe;
pub use shared::{Guest, Now, Shared};
pub use stream::{Parts, Stream};

/// Why a connection between two nodes failed.
#[derive(Debug)]
pub enum TransportError {
    Io(io::Error),
    /// The peer did not respond in time.
    Silent,
    /// The peer uses a different protocol.
    NoNode,
    /// Its oldest and newest version.
    OtherVersion(u16, u16),
    OtherPassword,
    /// This side requires TLS, and the peer does not offer it.
    NoTls,
    /// One side checks certificates, and this side has none.
    NoOwnCertificate,
    /// This side checks certificates, and the peer has none.
    NoPeerCertificate,
    Tls(rustls::Error),
    Refused(Refusal),
    /// The peer has the password, but sent a malformed message.
    Malformed,
}

impl fmt::Display for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(error) => write!(f, "{error}"),
            Self::Silent => f.write_str("the peer did not respond"),
            Self::NoNode => {
                f.write_str("the peer is not a Ringlane node: check its address and port")
            }
            Self::OtherVersion(_, newest) if *newest < PROTOCOL_OLDEST => write!(
                f,
                "the peer runs an older version of Ringlane, whose protocol {newest} this version no longer supports: \
                 upgrade all nodes to the release 189f4fad first, or stop them all and start them with this version"
            ),
            Self::OtherVersion(oldest, newest) => write!(
                f,
                "the peer supports protocols {oldest} to {newest}, and this node supports \
                 {PROTOCOL_OLDEST} to {PROTOCOL_NEWEST}: upgrade the older one"
            ),
            Self::OtherPassword => f.write_str(
                "the peer has a different password: give all nodes the same cluster-password, or \
                 the same requirepass if that is not set",
            ),
            Self::NoTls => f.write_str("TLS is required, and the peer runs a version of Ringlane without it: upgrade it"),
            Self::NoOwnCertificate => f.write_str(
                "the peer checks certificates, and this node has none: set tls-port, tls-cert-file, tls-key-file \
                 and tls-ca-cert-file",
            ),
            Self::NoPeerCertificate => f.write_str(
                "the peer has no certificate, which tls-cluster requires: give every node tls-port and its files, \
                 and `ringlane cluster` the options --cacert, --cert and --key",
            ),
            Self::Tls(rustls::Error::General(cause)) => f.write_str(cause),
            Self::Tls(error) => write!(f, "TLS failed: {}", ringlane_tls::explain(error)),
            Self::Refused(refusal) => write!(f, "{refusal}"),
            Self::Malformed => f.write_str(
                "the peer sent a message that this version does not understand: upgrade the older \
                 node",
            ),
        }
    }
}

impl From<io::Error> for TransportError {
    fn from(error: io::Error) -> Self {
        error.downcast().map_or_else(Self::Io, Self::Tls)
    }
}

impl TransportError {
    /// Whether a node has answered, and one side has not accepted the other's password or certificate.
    pub fn is_about_credentials(&self) -> bool {
        matches!(
            self,
            Self::OtherPassword
                | Self::NoTls
                | Self::NoOwnCertificate
                | Self::NoPeerCertificate
                | Self::Tls(_)
        )
    }

    /// Whether an operator has to act. An unreachable peer may come back by itself.
    pub fn lasts(&self) -> bool {
        match self {
            Self::Io(_) | Self::Silent => false,
            Self::Refused(refusal) => refusal.lasts(),
            Self::NoNode
            | Self::OtherVersion(..)
            | Self::OtherPassword
            | Self::NoTls
            | Self::NoOwnCertificate
            | Self::NoPeerCertificate
            | Self::Tls(_)
            | Self::Malformed => true,
        }
    }
}

/// Reads bytes as everything that may come in, for fuzzing. What can be read can be written and read again.
#[doc(hidden)]
pub fn read_all(bytes: &[u8]) {
    if let Some(bytes) = bytes.first_chunk::<HELLO_BYTES>()
        && let Ok(hello) = Hello::from_bytes(bytes)
    {
        assert_eq!(hello.to_bytes(), *bytes);
    }
    read_again::<Introduction>(bytes);
    read_again::<Verdict>(bytes);
    read_again::<Request>(bytes);
    read_again::<Answer>(bytes);
}

/// Panics if something that was read cannot be written and read again.
fn read_again<T: for<'a> Wire<'a>>(bytes: &[u8]) {
    let Ok(value) = read_whole::<T>(bytes) else { return };
    let written = bytes_of(&value);
    let again: T = read_whole(&written).expect("what was written can be read");
    assert_eq!(bytes_of(&again), written);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
    use openraft::{EntryPayload, LeaderId};
    use proptest::prelude::*;
    use ringlane_base::{LaneId, Millis};
    use ringlane_cluster_core::bootstrap::ClusterId;
    use ringlane_cluster_core::control::ControlMessage;
    use ringlane_cluster_core::identity::Identity;
    use ringlane_cluster_core::interface::Carries;
    use ringlane_cluster_core::lease::{LogIndex, Question};
    use ringlane_cluster_core::topology::Address;
    use ringlane_cluster_core::{Entry, Member, NodeId, RowChange, Shard, Start, Step, Version};

    use super::*;
    use crate::raft::{LogEntry, LogId, Membership, Vote};

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId::new(3, 7), index)
    }

    /// A sample of each type that has its own encoding.
    fn samples() -> Vec<Vec<u8>> {
        let shard = Shard::new(9).unwrap();
        let change = RowChange { shard, version: Version(4), step: Step::Fence };
        let readers = BTreeSet::from([7, 8, 9]);
        let members = Membership::new(vec![[7].into(), [7, 8].into()], readers);
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Entry::Rows(vec![change])),
            EntryPayload::Membership(members),
        ];
        let entry = |(at, payload)| LogEntry { log_id: id(5 + at as u64), payload };
        let append = AppendEntriesRequest {
            vote: Vote::new_committed(3, 7),
            prev_log_id: Some(id(4)),
            entries: payloads.into_iter().enumerate().map(entry).collect(),
            leader_commit: None,
        };
        let question =
            Question { start: Start(2), asked_at: Millis(77), read: LogIndex(5), resigns: false };
        let identity = Identity { node: NodeId(7), start: Start(2) };
        let member = Member { node: NodeId(8), start: Start(1), lane: LaneId(3) };
        let introduction = Introduction {
            from: Some(Peer {
                identity,
                address: Address { host: "cache1".to_owned(), ..Address::default() },
            }),
            cluster: Some(ClusterId { cluster: 1, generation: 2, drawn: 3 }),
            purpose: Purpose::Lane { from: LaneId(1), to: member, carries: Carries::Shards },
        };
        vec![
            bytes_of(&introduction),
            bytes_of(&Request::Append(append)),
            bytes_of(&Request::Vote(VoteRequest::new(Vote::new(3, 7), Some(id(4))))),
            bytes_of(&Request::ControlMessage(ControlMessage::Question(question))),
            bytes_of(&Request::Admin(b"{}".to_vec())),
            bytes_of(&Verdict::Refused(Refusal::NotMe(NodeId(7)))),
            bytes_of(&Answer::Append(AppendEntriesResponse::PartialSuccess(Some(id(6))))),
        ]
    }

    #[test]
    fn requests_survive_a_round_trip() {
        for sample in samples().iter().skip(1).take(4) {
            assert_eq!(&bytes_of(&read_whole::<Request>(sample).unwrap()), sample);
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_refused_or_understood(
            sample in any::<proptest::sample::Index>(),
            at in any::<proptest::sample::Index>(),
            byte in any::<u8>(),
            bytes in proptest::collection::vec(any::<u8>(), 0..200),
        ) {
            read_all(&bytes);
            let samples = samples();
            let mut sample = samples[sample.index(samples.len())].clone();
            let at = at.index(sample.len());
            sample[at] = byte;
            read_all(&sample);
            read_all(&sample[..at]);
        }
    }

    #[test]
    fn fuzz_seeds_of_door_pass() {
        ringlane_testing::replay_fuzz_seeds("node_port", read_all);
    }
}
