//! Bounds what a failover can lose. Writes wait once even the most advanced replica of a shard lacks a write that is
//! older than `LAG_MS_MAX` plus its round trip. `docs/decisions/last-copy.md` has the reasons.
//!
//! The shards that share a replication link share its queue, so the wait applies to every shard whose replicas are all on
//! such lanes, and to no other. It lasts until the earlier writes have arrived. The next ones then meet an empty queue, so they show the true
//! round trip even under a lasting overload.

use std::collections::BTreeMap;

use ringlane_base::{Millis, ShardMap, ShardSet};

use super::LAG_WAIT_MS_MAX;
use crate::behind::{BEHIND_MS_MIN, Behind};
use crate::ids::{Member, Shard};
use crate::replication::{Lagging, Payload, Replica};
use crate::rules::{Rule, holds};

const LAG_MS_MAX: u64 = 50;

/// Writes do not wait for a replica that has acknowledged nothing for this long, unless its acknowledgements have
/// lately been that far apart, as with long values on a slow link.
const PROGRESS_MS_MAX: u64 = 100;

/// Any more of a round trip is taken for the time that a long value needs.
const ROUND_TRIP_MS_MAX: u64 = 100;

/// The time between two checks. While writes wait, each message of a peer causes one too.
const CHECK_MS: u64 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct LagLimit {
    /// The primaries that may have unacknowledged writes.
    watched: ShardSet,
    peers: BTreeMap<Member, Peer>,
    checked_at: Millis,
    has_news: bool,
    /// The shards whose writes wait.
    waiting: ShardSet,
    is_any_waiting: bool,
}

/// A lane with replicas. Its shards share one link, so progress in any of them counts for all.
#[derive(Clone, Debug)]
struct Peer {
    progressed_at: Option<Millis>,
    /// The longest of the last waits for its next acknowledgement.
    pause_ms: u64,
    /// The shortest time from a write to its acknowledgement, before and after a wait has last emptied the link.
    round_trips_ms: [u64; 2],
    /// At the last check it lacked a write from before the present wait.
    is_awaited: bool,
    /// At the last check it was one of the replicas of a shard that lagged.
    lags: bool,
    waits_since: Option<Millis>,
}

impl Peer {
    const NEW: Self = Self {
        progressed_at: None,
        pause_ms: 0,
        round_trips_ms: [0, u64::MAX],
        is_awaited: false,
        lags: false,
        waits_since: None,
    };

    fn round_trip_ms(&self) -> u64 {
        self.round_trips_ms[0].min(self.round_trips_ms[1]).min(ROUND_TRIP_MS_MAX)
    }

    fn note_progress(&mut self, at: Millis, round_trip_ms: u64) {
        self.round_trips_ms[1] = self.round_trips_ms[1].min(round_trip_ms);
        if Some(at) > self.progressed_at {
            let since_ms = self.progressed_at.replace(at).map_or(u64::MAX, |it| at.since(it));
            self.pause_ms = since_ms.min(round_trip_ms).max(self.pause_ms - self.pause_ms / 8);
        }
    }

    fn is_progressing(&self, now: Millis) -> bool {
        let patience_ms = self.pause_ms.saturating_mul(2).clamp(PROGRESS_MS_MAX, LAG_WAIT_MS_MAX);
        self.progressed_at.is_some_and(|at| now.since(at) < patience_ms)
            || !holds(Rule::WaitOnlyForProgress)
    }

    /// Begins or ends its wait after a check. Returns whether it has done either.
    fn follow(&mut self, now: Millis) -> bool {
        let Some(since) = self.waits_since else {
            self.waits_since = (self.lags && holds(Rule::BoundLag)).then_some(now);
            return self.waits_since.is_some();
        };
        if self.lags && now.0.abs_diff(since.0) < LAG_WAIT_MS_MAX {
            return false;
        }
        self.waits_since = None;
        // Only here can an estimate rise, so a queue is never taken for distance.
        if !self.is_awaited && self.round_trips_ms[1] < u64::MAX {
            self.round_trips_ms = [self.round_trips_ms[1], u64::MAX];
        }
        true
    }
}

impl LagLimit {
    #[inline]
    pub fn do_writes_wait(&self) -> bool {
        self.is_any_waiting
    }

    #[inline]
    pub fn waiting(&self) -> &ShardSet {
        &self.waiting
    }

    #[inline]
    pub fn watch(&mut self, shard: Shard) {
        self.watched.insert(shard);
    }

    #[inline]
    pub fn note_message(&mut self) {
        self.has_news = true;
    }

    pub fn retain_peers(&mut self, keeps: impl Fn(&Member) -> bool) {
        self.peers.retain(|member, _| keeps(member));
        // The next check is a periodic one.
        self.checked_at = Millis(0);
    }

    pub fn lag_ms<P: Payload>(&self, replicas: &ShardMap<Replica<P>>, now: Millis) -> u64 {
        let times = self.watched.iter().filter_map(|it| replicas.get(it)?.unacknowledged_since());
        times.min().map_or(0, |oldest| now.since(oldest))
    }

    pub fn behind<P: Payload>(&self, replicas: &ShardMap<Replica<P>>, now: Millis) -> Behind {
        let time = Millis(now.0.saturating_sub(BEHIND_MS_MIN));
        let of_shard = |shard| {
            let lacking =
                replicas.get(shard).into_iter().flat_map(move |it| it.lacking_since(time));
            lacking.map(move |member| (member.node, ShardSet::from_iter([shard])))
        };
        self.watched.iter().flat_map(of_shard).collect()
    }

    #[inline]
    pub fn turn<P: Payload>(&mut self, replicas: &mut ShardMap<Replica<P>>, now: Millis) {
        if now.0.abs_diff(self.checked_at.0) >= CHECK_MS || (self.has_news && self.do_writes_wait())
        {
            self.check(replicas, now);
        }
    }

    fn check<P: Payload>(&mut self, replicas: &mut ShardMap<Replica<P>>, now: Millis) {
        let is_periodic = now.0.abs_diff(self.checked_at.0) >= CHECK_MS;
        (self.checked_at, self.has_news) = (now, false);
        self.peers.values_mut().for_each(|peer| (peer.is_awaited, peer.lags) = (false, false));
        let mut behind = Vec::new();
        for shard in self.watched.iter() {
            let (mut all_lag, mut any_progresses) = (true, false);
            let take = |replica: Lagging| {
                let (is_behind, is_progressing) = self.judge(replica, now);
                all_lag &= is_behind;
                any_progresses |= is_progressing;
                behind.extend(is_behind.then_some(replica.member));
            };
            if !replicas.get_mut(shard).is_some_and(|primary| primary.take_lag(take)) {
                self.watched.remove(shard);
            }
            for member in behind.drain(..).filter(|_| all_lag && any_progresses) {
                self.peers.entry(member).and_modify(|peer| peer.lags = true);
            }
        }
        let has_changed = self.peers.values_mut().fold(false, |any, peer| peer.follow(now) | any);
        // Rows and links may change during a wait.
        if has_changed || (is_periodic && self.is_any_waiting) {
            let waits = |member| self.peers.get(&member).is_some_and(|it| it.waits_since.is_some());
            let waiting = replicas.iter().filter(|(_, it)| it.streams_only_to(waits));
            self.waiting = waiting.map(|(shard, _)| shard).collect();
            self.is_any_waiting = self.peers.values().any(|it| it.waits_since.is_some());
        }
    }

    /// Returns whether a replica is too far behind, and whether it is making progress.
    fn judge(&mut self, replica: Lagging, now: Millis) -> (bool, bool) {
        let peer = self.peers.entry(replica.member).or_insert(Peer::NEW);
        if let Some((at, round_trip_ms)) = replica.progress {
            peer.note_progress(at, round_trip_ms);
        }
        peer.progressed_at = peer.progressed_at.max(replica.reported_at);
        let is_behind = replica.lacks_since.is_some_and(|made_at| {
            peer.waits_since.is_some_and(|since| made_at <= since)
                || now.since(made_at).saturating_sub(peer.round_trip_ms()) > LAG_MS_MAX
        });
        peer.is_awaited |= is_behind;
        (is_behind, peer.is_progressing(now))
    }
}
