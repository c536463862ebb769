//! This file holds a lane's side of the protocol between regions, and passes it settings, requests and answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::{Charge, LaneId, Now, Owners, Shard, ShardSet};
use ringlane_cluster_regions::{Identity, Output, Regions, SessionId};
use ringlane_codec::Totals;
use ringlane_message::parcel::ReturnTo;
use ringlane_store::Store;

use crate::regions::outage::OutageEstimate;
use crate::regions::sessions::Sessions;
use crate::regions::slice::SliceSize;
use crate::shared::region_sessions::ANSWERS_MAX;
use crate::shared::state::Shared;

/// A lane sleeps only until the next alarm if a step is due within this time. Later steps can wait for a tick.
const ALARM_WITHIN_MS: u64 = 10;

/// A `REGION PULL` that waits for its reply.
pub(super) struct PendingPull {
    pub from: LaneId,
    pub return_to: ReturnTo,
    /// How often the link to `from` had been lost when the request arrived.
    losses: u64,
}

pub struct LaneRegions {
    shared: Arc<Shared>,
    lane: LaneId,
    pub(super) protocol: Regions<PendingPull>,
    sessions: Sessions,
    /// Counts the answers that the protocol holds.
    queued: Charge,
    /// The limit that was last passed on.
    maxmemory: Option<u64>,
    slice_size: SliceSize,
    pub(super) outage: OutageEstimate,
    settings: ringlane_settings::Regions,
    /// The region has a name, or a request has yet to be refused. Otherwise the lane skips this module.
    is_active: bool,
    /// The protocol has had an input since its outputs were last taken.
    pub(super) may_have_outputs: bool,
    /// The owners from which the protocol has its shards. None while the lane serves none.
    owners: Option<Arc<Owners>>,
    is_paused: bool,
    /// A node that restarts numbers its requests again, so replies must not outlive their link.
    losses: BTreeMap<LaneId, u64>,
    /// The last turn in which a step has followed the release of a slot.
    pub(super) release_turn: u64,
}

impl LaneRegions {
    pub fn new(lane: LaneId, shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            lane,
            protocol: Regions::new(fastrand::u64(..)),
            sessions: Sessions::new(lane, shared),
            queued: shared.region_sessions.memory().charge(),
            maxmemory: None,
            outage: OutageEstimate::default(),
            slice_size: SliceSize::default(),
            settings: ringlane_settings::Regions::default(),
            is_active: false,
            may_have_outputs: false,
            owners: None,
            is_paused: false,
            losses: BTreeMap::new(),
            release_turn: 0,
        }
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Applies the region's name and links.
    pub fn configure(&mut self, settings: &ringlane_settings::Regions, store: &mut Store) {
        if *settings == self.settings {
            return;
        }
        for link in self.settings.links().iter().filter(|it| settings.link(&it.name) != Some(*it)) {
            self.sessions.fail_all(&link.name, "The address of the link has changed.");
        }
        (self.settings, self.is_active) = (settings.clone(), true);
        store.set_region(settings.name());
        store.set_region_addresses(
            settings.links().iter().map(|it| (it.name.to_string(), it.address.to_string())),
        );
        self.refresh_identity(store.now());
        let names: Vec<String> =
            settings.links().iter().map(|link| link.name.to_string()).collect();
        self.protocol.set_links(&names, store.now());
    }

    pub fn set_compression(&mut self, is_on: bool) {
        self.protocol.set_compression(is_on);
    }

    pub fn compression_totals(&self) -> Totals {
        self.protocol.compression_totals()
    }

    /// Takes a `REGION PULL` of a client of the lane `from`.
    pub fn on_pull(&mut self, from: LaneId, return_to: ReturnTo, payload: &[u8], now: Now) {
        (self.is_active, self.may_have_outputs) = (true, true);
        self.protocol.on_pull(
            PendingPull { from, return_to, losses: self.losses_of(from) },
            payload,
            now,
        );
    }

    /// Drops the replies that are owed to a lane of another node.
    pub fn on_peer_lost(&mut self, peer: LaneId) {
        if self.is_active {
            *self.losses.entry(peer).or_default() += 1;
        }
    }

    /// Whether the thread has queued answers. The lane checks this after it has announced its sleep.
    #[inline]
    pub fn has_answers(&self) -> bool {
        self.is_active && !self.sessions.answers().is_empty()
    }

    /// Whether the next tick would be too late for the next step.
    #[inline]
    pub fn needs_alarm(&self, store: &Store) -> bool {
        self.is_active && self.is_due_within(ALARM_WITHIN_MS, store)
    }

    /// The memory of the answers that have not been merged yet.
    #[inline]
    pub fn queued_bytes(&self) -> usize {
        if self.is_active {
            self.sessions.answers().bytes() + self.protocol.queued_bytes()
        } else {
            0
        }
    }

    #[inline]
    pub(super) fn set_maxmemory(&mut self, maxmemory: Option<u64>) {
        if std::mem::replace(&mut self.maxmemory, maxmemory) != maxmemory {
            self.shared.region_sessions.memory().set_limit(maxmemory);
            self.protocol.set_memory(maxmemory.map(|it| it as usize / self.shared.lanes()));
        }
    }

    /// Enters the answers that the protocol holds in the node's total.
    pub(super) fn count_answers(&mut self) {
        self.queued.set(self.protocol.queued_bytes());
    }

    pub(super) fn is_due_within(&self, delay_ms: u64, store: &Store) -> bool {
        self.protocol.due(store).is_some_and(|due| due <= store.now().steady.plus(delay_ms))
    }

    pub(super) fn note_step(&mut self, step_us: u64, store: &Store) {
        let has_more = self.is_due_within(0, store);
        self.protocol.set_slice_units(self.slice_size.adjust(step_us, has_more));
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// While it is paused, the lane goes on sending but merges nothing.
    pub(super) fn set_paused(&mut self, is_paused: bool, now: Now) {
        if std::mem::replace(&mut self.is_paused, is_paused) != is_paused {
            self.protocol
                .set_paused(&if is_paused { ShardSet::ALL } else { ShardSet::default() }, now);
        }
    }

    /// Limits the protocol to the shards that this lane owns.
    pub(super) fn set_owners(&mut self, owners: Option<&Arc<Owners>>, now: Now) {
        if self.owners.as_ref().map(Arc::as_ptr) != owners.map(Arc::as_ptr) {
            self.owners = owners.cloned();
            // A node may learn its region's name before its cluster's id.
            self.refresh_identity(now);
            let is_own =
                |shard: &Shard| owners.is_some_and(|it| it.lane_of_shard(*shard) == self.lane);
            self.protocol.set_shards(&Shard::all().filter(is_own).collect(), now);
        }
    }

    pub(super) fn read_answers(&mut self, now: Now) {
        for (session, answer) in
            std::iter::from_fn(|| self.sessions.answers().pop()).take(ANSWERS_MAX)
        {
            self.protocol.on_answer(SessionId(session), answer, now);
        }
    }

    pub(super) fn close_failed_sessions(&mut self, now: Now) {
        self.sessions.close_failed(|session, reason| self.protocol.on_closed(session, reason, now));
    }

    /// Carries out the protocol's outputs up to the next reply to a `REGION PULL`, and returns that.
    pub(super) fn next_reply(&mut self) -> Option<(PendingPull, Bytes)> {
        self.may_have_outputs = false;
        loop {
            match self.protocol.next_output()? {
                Output::Connect { session, region } => {
                    self.sessions.connect(session, &region, &self.shared);
                }
                Output::Pull { session, shard, payload } => {
                    self.sessions.pull(session, shard, &payload);
                }
                Output::Close { session } => self.sessions.close(session),
                Output::Answer { ticket: pending_pull, payload }
                    if pending_pull.losses == self.losses_of(pending_pull.from) =>
                {
                    return Some((pending_pull, payload.into()));
                }
                Output::Answer { .. } => {}
            }
        }
    }

    /// Turns the module off if it is no longer needed. All outputs must have been taken.
    pub(super) fn deactivate_if_unused(&mut self, store: &Store) {
        self.is_active = self.settings.name().is_some() || self.protocol.due(store).is_some();
    }

    fn refresh_identity(&mut self, now: Now) {
        let name = self.settings.name().map(str::to_owned);
        self.protocol.set_identity(Identity { name, id: self.shared.region_identity() }, now);
    }

    fn losses_of(&self, peer: LaneId) -> u64 {
        self.losses.get(&peer).copied().unwrap_or_default()
    }
}
