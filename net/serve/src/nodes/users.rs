//! This file makes sure that a request which carries its user runs with rules at least as new as those that its
//! client's node has checked. The sender names its version of the users before such a request. A receiver with an older
//! version stops reading the link until it has caught up, which keeps the requests in order.

use std::collections::BTreeMap;

use ringlane_base::{LaneId, Millis};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::Parcel;

use crate::nodes::outputs::{Failure, Output};
use crate::nodes::work::{self, Work};

/// How long a link waits for newer users. After that it is read again, and the requests that carry a user are refused
/// with TRYAGAIN.
const USERS_WAIT_MS_MAX: u64 = 500;

struct Ahead {
    version: u64,
    /// None once the wait has ended in vain.
    waits_since: Option<Millis>,
}

/// The peers whose users are newer than this lane's.
#[derive(Default)]
pub struct NewerUsers {
    peers: BTreeMap<LaneId, Ahead>,
}

impl NewerUsers {
    /// Takes a peer's version, and returns whether its link has to wait.
    pub fn on_version(&mut self, peer: LaneId, version: u64, own: u64, now: Millis) -> bool {
        if version > own {
            self.peers.entry(peer).or_insert(Ahead { version, waits_since: Some(now) }).version =
                version;
        }
        self.waits_for(peer)
    }

    /// Returns the peers whose links are to be read again.
    pub fn release(&mut self, own: u64, now: Millis) -> Vec<LaneId> {
        let mut released = Vec::new();
        self.peers.retain(|peer, ahead| {
            let is_ahead = ahead.version > own;
            let ends = |since: &mut Millis| !is_ahead || now.since(*since) >= USERS_WAIT_MS_MAX;
            released.extend(ahead.waits_since.take_if(ends).map(|_| *peer));
            is_ahead
        });
        released
    }

    /// Ends the wait of a lost link, whose unread requests are gone.
    pub fn on_peer_lost(&mut self, peer: LaneId) {
        if self.waits_for(peer) {
            self.peers.remove(&peer);
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    #[inline]
    pub fn waits_for(&self, peer: LaneId) -> bool {
        self.peers.get(&peer).is_some_and(|it| it.waits_since.is_some())
    }

    pub fn has_waited_in_vain(&self, peer: LaneId) -> bool {
        self.peers.get(&peer).is_some_and(|it| it.waits_since.is_none())
    }
}

#[inline]
pub fn carries_user(commands: &Parcel) -> bool {
    commands.requests.iter().any(|request| request.user().is_some())
}

/// Takes the work that carries a user out of the messages for a peer, and fails it. The peer would run it with rules
/// of its own.
pub fn withhold(peer: LaneId, mailer: &mut Mailer) -> Vec<Output> {
    let mut withheld = Vec::new();
    for mut message in mailer.take_messages(peer) {
        if let LaneMessage::Requests(parcel) = &mut message {
            let restricted = parcel.requests.iter().filter(|it| it.user().is_some());
            withheld.extend(restricted.map(|it| Work::Request(work::copy_alone(parcel, *it))));
            parcel.requests.retain(|it| it.user().is_none());
        }
        match message {
            LaneMessage::Requests(parcel) if parcel.requests.is_empty() => mailer.recycle(parcel),
            LaneMessage::RemoteTransaction(it) if carries_user(&it.commands) => {
                withheld.push(Work::RemoteTransaction(it));
            }
            other => mailer.post(peer, other),
        }
    }
    withheld.into_iter().map(|work| Output::Fail(work, Failure::UsersNotShared)).collect()
}

#[cfg(test)]
mod tests {
    use ringlane_access::UserId;

    use super::*;
    use crate::nodes::fixtures::parcel;

    const PEER: LaneId = LaneId(1);

    #[test]
    fn a_link_waits_until_the_users_have_arrived() {
        let mut newer = NewerUsers::default();
        assert!(!newer.on_version(PEER, 4, 4, Millis(0)));
        assert!(newer.on_version(PEER, 6, 4, Millis(0)));
        assert_eq!(newer.release(5, Millis(USERS_WAIT_MS_MAX - 1)), []);
        assert_eq!(newer.release(6, Millis(USERS_WAIT_MS_MAX - 1)), [PEER]);
        assert!(newer.is_empty());
    }

    #[test]
    fn a_link_waits_in_vain_only_once() {
        let (mut newer, late) = (NewerUsers::default(), Millis(USERS_WAIT_MS_MAX));
        assert!(newer.on_version(PEER, 5, 4, Millis(0)));
        assert_eq!(newer.release(4, late), [PEER]);
        assert!(!newer.on_version(PEER, 6, 4, late));
        newer.on_peer_lost(PEER);
        assert_eq!(newer.release(5, late), []);
        assert!(newer.has_waited_in_vain(PEER));
        assert_eq!(newer.release(6, late), []);
        assert!(newer.is_empty());
    }

    #[test]
    fn only_requests_with_a_user_are_withheld() {
        let mut mailer = Mailer::new(LaneId(0), 2);
        let mut requests = parcel(&[(1, "SCAN 0"), (2, "GET key")]);
        requests.requests[0].set_user(Some(UserId::of(b"app")));
        mailer.post(PEER, LaneMessage::Requests(requests));
        let failed = withhold(PEER, &mut mailer);
        assert!(
            matches!(&failed[..], [Output::Fail(work, Failure::UsersNotShared)] if work.is_scan())
        );
        let sent = mailer.take_messages(PEER).pop_front();
        assert!(
            matches!(sent, Some(LaneMessage::Requests(it)) if it.requests.len() == 1 && !carries_user(&it))
        );
    }
}
