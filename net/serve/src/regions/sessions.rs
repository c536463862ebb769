//! This file holds the lane's ends of its connections to other regions, and encodes their requests.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use ringlane_base::{LaneId, SHARD_COUNT, Shard, Slot};
use ringlane_cluster_regions::{PULLS_MAX, SessionId};
use ringlane_resp::write_command;

use crate::shared::region_sessions::{AnswerQueue, REQUESTS_MAX, SessionHandle};
use crate::shared::state::Shared;

const _: () = assert!(PULLS_MAX <= REQUESTS_MAX);

/// A key of each shard. It routes a request to the shard's primary, and is neither read nor written.
static ROUTING_KEYS: LazyLock<[[u8; 3]; SHARD_COUNT]> = LazyLock::new(|| {
    let mut keys = [[0; 3]; SHARD_COUNT];
    for first in b'0'..=b'z' {
        for key in (b'0'..=b'z').map(|second| [b'a', first, second]) {
            keys[Shard::of(Slot::of(&key)).index()] = key;
        }
    }
    keys
});

pub struct Sessions {
    open: BTreeMap<SessionId, SessionHandle>,
    answers: AnswerQueue,
}

impl Sessions {
    pub fn new(lane: LaneId, shared: &Arc<Shared>) -> Self {
        // `Shared` holds the sessions that wait for the thread, so they must not keep it alive.
        let weak = Arc::downgrade(shared);
        let answers = AnswerQueue::new(move || {
            if let Some(shared) = weak.upgrade() {
                shared.wake_if_asleep(lane);
            }
        });
        Self { open: BTreeMap::new(), answers }
    }

    pub fn connect(&mut self, session: SessionId, region: &str, shared: &Shared) {
        self.open.insert(session, shared.region_sessions.open(session.0, region, &self.answers));
    }

    pub fn pull(&self, session: SessionId, shard: Shard, payload: &[u8]) {
        if let Some(handle) = self.open.get(&session) {
            let words: [&[u8]; 4] = [b"REGION", b"PULL", &ROUTING_KEYS[shard.index()], payload];
            let mut request = Vec::new();
            write_command(&mut request, &words);
            handle.send(request);
        }
    }

    pub fn close(&mut self, session: SessionId) {
        self.open.remove(&session);
    }

    pub fn fail_all(&self, region: &str, reason: &str) {
        for handle in self.open.values().filter(|it| it.region() == region) {
            handle.fail(reason);
        }
    }

    /// Closes the sessions that have failed, and reports each with its reason.
    pub fn close_failed(&mut self, mut report: impl FnMut(SessionId, &str)) {
        self.open.retain(|session, handle| {
            handle.failure().inspect(|reason| report(*session, reason)).is_none()
        });
    }

    #[inline]
    pub fn answers(&self) -> &AnswerQueue {
        &self.answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_has_a_routing_key() {
        for shard in Shard::all() {
            assert_eq!(Shard::of(Slot::of(&ROUTING_KEYS[shard.index()])), shard);
        }
    }
}
