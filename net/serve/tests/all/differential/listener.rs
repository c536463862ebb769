//! This module compares the pushes that clients receive: messages, keyspace notifications and invalidations.

use std::net::SocketAddr;

use ringlane_command::forks::Origin;
use ringlane_testing::Peer;
use ringlane_testing::answer::{Value, told};

use super::run::origin_of;
use crate::support::Client;

/// How often a client whose pushes are not all there yet is asked again.
const ROUNDS_MAX: usize = 20_000;

/// One client at one server.
pub struct Side {
    pub client: Client,
    pub id: String,
    barriers: usize,
}

impl Side {
    fn new(address: SocketAddr, version: u8) -> Self {
        let mut client = Client::to(address);
        if version == 3 {
            client.say("HELLO 3");
        }
        let id = client.say("CLIENT ID").trim_start_matches(':').trim_end().to_owned();
        Self { client, id, barriers: 0 }
    }

    /// What was pushed until now, as far as the server has sent it.
    fn pushed(&mut self) -> Vec<Value> {
        self.barriers += 1;
        let mark = format!("barrier{}", self.barriers);
        self.client.send_command(&["PING", &mark]);
        let mut all = Vec::new();
        loop {
            let value = Value::parse(&self.client.reply_bytes());
            let is_barrier = match &value {
                Value::Bulk(text) => text == mark.as_bytes(),
                Value::Many(b'*', parts) => {
                    parts.len() == 2 && parts[1] == Value::Bulk(mark.clone().into_bytes())
                }
                Value::Line(_)
                | Value::Error(_)
                | Value::Integer(_)
                | Value::Double(_)
                | Value::Many(..) => false,
            };
            if is_barrier {
                return all;
            }
            all.push(value);
        }
    }
}

/// A client at both servers.
pub struct Both {
    pub ours: Side,
    pub theirs: Side,
    /// It is in a transaction or waits: nothing else can be asked of it.
    pub busy: bool,
}

impl Both {
    pub fn new(ours: SocketAddr, theirs: SocketAddr, version: u8) -> Self {
        let (ours, theirs) = (Side::new(ours, version), Side::new(theirs, version));
        Self { ours, theirs, busy: false }
    }

    /// What was pushed at both. Lanes push on their own: ours may come a little later.
    pub fn pushed(&mut self) -> (Vec<Value>, Vec<Value>) {
        let theirs = self.theirs.pushed();
        let mut ours = self.ours.pushed();
        for _ in 0..ROUNDS_MAX {
            if ours.len() >= theirs.len() {
                break;
            }
            std::thread::yield_now();
            ours.extend(self.ours.pushed());
        }
        (ours, theirs)
    }
}

/// Two clients that see every change of a key: one through keyspace notifications, and one by tracking all keys.
pub struct Listeners {
    origin: Origin,
    notices: Both,
    trackers: Both,
    /// Ours has one lane. With several, what two of them say of one key may come a step later.
    one_lane: bool,
}

/// How what is heard at the two servers may differ.
#[derive(Clone, Copy, Debug)]
pub struct Allowed {
    /// Ringlane may have sent more invalidations.
    pub more: bool,
    /// Ringlane may have sent fewer invalidations.
    pub fewer: bool,
    /// The notices are not compared.
    pub notices: bool,
}

impl Listeners {
    /// Both servers are told to send every kind of notice.
    pub fn new(ours: SocketAddr, lanes: usize, peer: &Peer) -> Self {
        let (theirs, origin) = (peer.address, origin_of(peer));
        let (mut notices, mut trackers) = (Both::new(ours, theirs, 2), Both::new(ours, theirs, 3));
        for side in [&mut notices.ours, &mut notices.theirs] {
            assert_eq!(side.client.say("CONFIG SET notify-keyspace-events KEA"), "+OK\r\n");
            side.client.say("PSUBSCRIBE __key*__:*");
        }
        for side in [&mut trackers.ours, &mut trackers.theirs] {
            assert_eq!(side.client.say("CLIENT TRACKING ON BCAST"), "+OK\r\n");
        }
        Self { origin, notices, trackers, one_lane: lanes == 1 }
    }

    /// What they have heard until now is not looked at.
    pub fn forget(&mut self) {
        self.differ(Allowed { more: true, fewer: true, notices: true });
    }

    /// What they have heard since they were asked last, if it is not the same at both.
    pub fn differ(&mut self, allowed: Allowed) -> Option<String> {
        let (ours, theirs) = self.notices.pushed();
        let (mut ours, mut theirs) = (told(self.origin, ours), told(self.origin, theirs));
        // Keys of several lanes are told of in no order.
        ours.sort();
        theirs.sort();
        if ours != theirs && !allowed.notices {
            return Some(format!("was told as\n  {ours:?}\n  not {theirs:?}"));
        }
        let (mut pushed, theirs) = self.trackers.pushed();
        let (mut ours, theirs) = (invalid(&pushed), invalid(&theirs));
        let lacks = |ours: &[Value]| !theirs.iter().all(|key| ours.contains(key));
        for _ in 0..ROUNDS_MAX {
            if allowed.fewer || !lacks(&ours) {
                break;
            }
            // Two lanes say in two lines what is one there.
            std::thread::yield_now();
            pushed.extend(self.trackers.ours.pushed());
            ours = invalid(&pushed);
        }
        let more = ours.iter().any(|key| !theirs.contains(key));
        let same = (!more || allowed.more || !self.one_lane) && (!lacks(&ours) || allowed.fewer);
        (!same).then(|| format!("made invalid\n  {ours:?}\n  not {theirs:?}"))
    }
}

/// The keys that are invalid, each once; all keys are an empty line.
fn invalid(pushed: &[Value]) -> Vec<Value> {
    let mut keys: Vec<Value> = pushed
        .iter()
        .flat_map(|push| match push.elements().get(1) {
            Some(Value::Many(_, keys)) => keys.clone(),
            Some(all) => vec![all.clone()],
            None => vec![push.clone()],
        })
        .collect();
    keys.sort();
    keys.dedup();
    keys
}
