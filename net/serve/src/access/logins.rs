//! `Logins` tells whether a session has seen the lane's current users, and which connections `review` still has to visit.

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_message::notes::Kind;

/// The lowest bits of an epoch are its lane, so a session that has moved is never taken for current.
const EPOCH_STEP: u64 = 1 << u16::BITS;

pub struct Logins {
    epoch: u64,
    may_authenticate: bool,
    /// Another pass over all connections has to follow the present one.
    needs_pass: bool,
    /// The present pass goes downwards, and has this many places left.
    places_left: usize,
    /// The last subscription that was checked, if the pass has stopped within a connection.
    pub(super) last_subscription: Option<(Kind, Bytes)>,
}

impl Logins {
    pub fn new(lane: LaneId) -> Self {
        Self {
            epoch: EPOCH_STEP + u64::from(lane.0),
            may_authenticate: false,
            needs_pass: false,
            places_left: 0,
            last_subscription: None,
        }
    }

    /// Identifies this lane and its table of users. It is never 0.
    #[inline]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn note_new_users(&mut self) {
        self.epoch += EPOCH_STEP;
        self.needs_pass = true;
    }

    /// Whether the lane's users are recent enough to authenticate clients.
    pub fn may_authenticate(&self) -> bool {
        self.may_authenticate
    }

    pub fn set_may_authenticate(&mut self, may: bool) {
        self.needs_pass |= may && !self.may_authenticate;
        self.may_authenticate = may;
    }

    #[inline]
    pub fn is_review_due(&self) -> bool {
        self.needs_pass || self.places_left > 0
    }

    /// The place to review next, in a table of so many connections.
    pub(super) fn next_place(&mut self, places: usize) -> Option<usize> {
        if self.places_left == 0 && std::mem::take(&mut self.needs_pass) {
            self.places_left = places;
        }
        self.places_left.checked_sub(1)
    }

    pub(super) fn finish_place(&mut self) {
        self.places_left -= 1;
        self.last_subscription = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_changes_do_not_keep_a_pass_from_ending() {
        let (mut logins, mut visited) = (Logins::new(LaneId(1)), Vec::new());
        logins.note_new_users();
        while let Some(place) = logins.next_place(3) {
            visited.push(place);
            logins.finish_place();
            if visited.len() < 3 {
                logins.note_new_users();
            }
        }
        assert_eq!(visited, [2, 1, 0, 2, 1, 0]);
        assert!(!logins.is_review_due());
    }
}
