//! This module tracks the connections to the primary that a lane has requested from the control plane. They are used to
//! relay clients. A new connection is not yet tied to any client, so it is given to the one that has waited longest.

use std::collections::VecDeque;

use ringlane_base::Millis;
use ringlane_cluster_core::Member;
use ringlane_io::socket::Socket;

/// The most requests that one lane may have outstanding. Further clients wait, and get CLUSTERDOWN if that takes too
/// long. A lane that relays over a trunk needs only one.
const DIALS_MAX: usize = 16;
/// A request without an answer counts as lost after this time.
const ANSWER_MS_MAX: u64 = 1500;
/// The pause after a failure.
const RETRY_MS: u64 = 100;

#[derive(Default)]
pub struct Dials {
    primary: Option<Member>,
    /// When each outstanding request was made.
    requested: VecDeque<Millis>,
    opened: Vec<Socket>,
    failed_at: Option<Millis>,
}

impl Dials {
    /// Forgets all requests, because they were for another primary.
    pub fn restart(&mut self, primary: Option<Member>) {
        *self = Self { primary, ..Self::default() };
    }

    pub fn on_answer(&mut self, to: Member, socket: Option<Socket>, now: Millis) {
        if self.primary == Some(to) {
            self.requested.pop_front();
            self.failed_at = socket.is_none().then_some(now);
            self.opened.extend(socket);
        }
    }

    /// Records that the primary has not answered on an open connection.
    pub fn note_failure(&mut self, now: Millis) {
        self.failed_at = Some(now);
    }

    #[inline]
    pub fn has_opened(&self) -> bool {
        !self.opened.is_empty()
    }

    pub fn take_opened(&mut self) -> Option<Socket> {
        self.opened.pop()
    }

    pub fn has_just_failed(&self, now: Millis) -> bool {
        self.failed_at.is_some_and(|at| now.since(at) < RETRY_MS)
    }

    /// Returns how many requests to make now to obtain `needed` connections. Unused connections are closed.
    pub fn request(&mut self, needed: usize, now: Millis) -> usize {
        self.opened.clear();
        self.requested.retain(|at| now.since(*at) < ANSWER_MS_MAX);
        let limit = match self.failed_at {
            Some(_) => usize::from(!self.has_just_failed(now)),
            None => DIALS_MAX,
        };
        let count = needed.min(limit).saturating_sub(self.requested.len());
        self.requested.extend(std::iter::repeat_n(now, count));
        count
    }
}
