//! This module takes a lane's inputs, and divides each slice of work between its sender and its links.

use std::mem;

use fastrand::Rng;
use ringlane_base::{Millis, Now, Shard, ShardSet};
use ringlane_codec::Totals;
use ringlane_store::regions::Allowance;
use ringlane_store::{Classes, Store};

use crate::compression::Codec;
use crate::description::{Description, Identity};
use crate::failure::Failure;
use crate::forgetting::{Forgetting, Reports};
use crate::format::{FLAGS_VERSION, newest_version};
use crate::output::{Output, Outputs, SessionId};
use crate::receiver::Link;
use crate::sender::Sender;
use crate::status::LinkStatus;
use crate::turn::Turn;

/// The limits of one step. A unit takes about 100 ns.
pub const SLICE_UNITS: usize = 2500;
const SLICE_BYTES: usize = 128 << 10;
/// The most bytes of answers that wait at a lane. Credit normally keeps them far below this. An answer that does not
/// fit restarts its session.
const QUEUED_BYTES_MAX: usize = 128 << 20;
/// Above this many, the sessions give less credit.
const QUEUED_BYTES_CROWDED: usize = 4 << 20;
/// Neither those bytes nor the credit of a session may exceed this part of the lane's memory.
const MEMORY_PART: usize = 16;
/// A link still counts as syncing for this long after its last scan, because the next may follow.
const SYNC_PAUSE_MS_MAX: u64 = 5000;

/// A lane's part in the replication between regions. `T` identifies a `REGION PULL` that waits for its reply.
///
/// The lane passes on its inputs, calls [`step`](Self::step) when [`due`](Self::due) says so, and takes all outputs
/// after every call.
pub struct Regions<T> {
    identity: Identity,
    /// The classes from which the description was made.
    classes: Classes,
    description: Description,
    /// The format version that the sessions have asked for.
    version: u8,
    primaries: ShardSet,
    paused: ShardSet,
    sender: Sender<T>,
    links: Vec<Link>,
    forgetting: Forgetting,
    syncs_until: Millis,
    outputs: Outputs<T>,
    codec: Codec,
    random: Rng,
    slice_units: usize,
    answer_bytes_max: usize,
    /// Counts the steps, so that the sender and the links take turns in going first.
    steps: usize,
    due: Option<Millis>,
}

impl<T> Regions<T> {
    /// The seed must differ between lanes and between starts.
    pub fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        Self {
            identity: Identity::default(),
            classes: Classes::default(),
            description: Description::default(),
            version: FLAGS_VERSION,
            primaries: ShardSet::default(),
            paused: ShardSet::default(),
            sender: Sender::new(random.u64(..)),
            links: Vec::new(),
            forgetting: Forgetting::default(),
            syncs_until: Millis(0),
            outputs: Outputs::new(),
            codec: Codec::default(),
            random,
            slice_units: SLICE_UNITS,
            answer_bytes_max: usize::MAX,
            steps: 0,
            due: None,
        }
    }

    /// Makes the steps smaller, for a lane on which they take too long, or for a simulation with few keys.
    pub fn set_slice_units(&mut self, units: usize) {
        self.slice_units = units.clamp(1, SLICE_UNITS);
    }

    /// Sets this lane's part of `maxmemory`.
    pub fn set_memory(&mut self, bytes: Option<usize>) {
        self.answer_bytes_max = bytes.map_or(usize::MAX, |it| it / MEMORY_PART);
    }

    /// Sets whether this lane compresses its answers. It always reads compressed ones.
    pub fn set_compression(&mut self, is_on: bool) {
        self.codec.is_on = is_on;
    }

    pub fn compression_totals(&self) -> Totals {
        self.codec.totals
    }

    pub fn set_identity(&mut self, identity: Identity, now: Now) {
        if identity != self.identity {
            self.identity = identity;
            self.wake_if_active(now);
        }
    }

    /// Sets the names of the regions from which this one pulls.
    pub fn set_links(&mut self, names: &[String], now: Now) {
        if self.links.iter().map(Link::region).eq(names) {
            return;
        }
        let mut old = mem::take(&mut self.links);
        for name in names {
            self.links.push(match old.iter().position(|link| link.region() == name) {
                Some(index) => old.swap_remove(index),
                None => Link::new(name.clone(), self.random.fork(), now.steady),
            });
        }
        for mut removed in old {
            removed.restart(&mut self.outputs);
            self.sender.announce_uncovered(&removed.take_uncovered());
            self.sender.end_sessions_of(removed.region(), &mut self.outputs);
        }
        if names.is_empty() {
            self.forgetting.release(now.steady);
        }
        self.forgetting.discard(&ShardSet::ALL);
        self.due = Some(now.steady);
    }

    /// Sets the shards that this lane is primary of. A shard whose data is replaced must be taken out and put in again.
    pub fn set_shards(&mut self, primaries: &ShardSet, now: Now) {
        if *primaries == self.primaries {
            return;
        }
        let lost = mem::replace(&mut self.primaries, *primaries) - *primaries;
        self.sender.change_shards(&lost, &mut self.outputs);
        self.links.iter_mut().for_each(|link| link.lose_shards(&lost));
        self.forgetting.discard(&lost);
        self.wake_if_active(now);
    }

    /// Sets the shards that must not change for the moment. They keep their sessions.
    pub fn set_paused(&mut self, paused: &ShardSet, now: Now) {
        if mem::replace(&mut self.paused, *paused) != *paused {
            self.wake_if_active(now);
        }
    }

    /// Takes the payload of a `REGION PULL`. One that is lost, repeated or out of order restarts its session.
    pub fn on_pull(&mut self, ticket: T, payload: &[u8], now: Now) {
        self.sender.on_pull(ticket, payload, &self.primaries, now.steady, &mut self.outputs);
        self.wake_if_active(now);
    }

    /// Takes the reply to the oldest unanswered request of a session.
    pub fn on_answer(&mut self, session: SessionId, payload: Vec<u8>, now: Now) {
        let has_room = self.queued_bytes() + payload.len() <= QUEUED_BYTES_MAX;
        let Some(link) = self.links.iter_mut().find(|link| link.has(session)) else { return };
        let queued = if has_room {
            link.on_answer(session, payload, now, &mut self.outputs)
        } else {
            Err(Failure::Overrun)
        };
        if let Err(failure) = queued {
            link.fail(session, failure, now.steady, &mut self.outputs);
        }
        self.due = Some(now.steady);
    }

    /// Notes that a session's connection has failed. `error` is shown in the link's status.
    pub fn on_closed(&mut self, session: SessionId, error: &str, now: Now) {
        let Some(link) = self.links.iter_mut().find(|link| link.has(session)) else { return };
        link.fail(session, Failure::Closed(error.to_owned()), now.steady, &mut self.outputs);
        self.due = Some(now.steady);
    }

    /// When the next step is due, on the steady clock.
    #[inline]
    pub fn due(&self, store: &Store) -> Option<Millis> {
        let due = self.due?;
        Some(self.sender.batch_due(store).map_or(due, |batch| batch.min(due)))
    }

    /// Does one slice of work, which may write to the store.
    pub fn step(&mut self, store: &mut Store, now: Now) {
        self.refresh_description(store);
        if mem::replace(&mut self.version, newest_version(store)) != self.version {
            self.links.iter_mut().for_each(|link| link.restart(&mut self.outputs));
        }
        if !self.primaries.is_empty() && store.take_refill_request() {
            self.links.iter_mut().for_each(|link| link.refill(&self.primaries));
        }
        let writable = self.primaries - self.paused;
        let mut turn = Turn {
            is_crowded: self.queued_bytes() > QUEUED_BYTES_CROWDED.min(self.answer_bytes_max),
            credit_bytes_max: self.answer_bytes_max,
            syncing: self.syncing(),
            store,
            codec: &mut self.codec,
            now: now.steady,
            allowance: Allowance { bytes: SLICE_BYTES, units: self.slice_units },
            description: &self.description,
            primaries: self.primaries,
            writable,
            reset: ShardSet::default(),
        };
        // Answers wait for resets, which therefore should not wait for upkeep.
        if self.paused.is_empty() {
            let used = turn.store.work_on_resets(self.slice_units / 2);
            turn.spend(used);
        }
        let parts = self.links.len() + 1;
        self.steps = (self.steps + 1) % parts;
        for part in (self.steps..parts).chain(0..self.steps) {
            match self.links.get_mut(part) {
                Some(link) => link.step(&mut turn, &mut self.outputs),
                None => self.sender.step(&mut turn, &mut self.outputs),
            }
            // A reset also evicts values that only a third region can send again.
            let reset = mem::take(&mut turn.reset);
            for (_, link) in self.links.iter_mut().enumerate().filter(|(index, _)| *index != part) {
                link.refill(&reset);
            }
        }
        for link in &mut self.links {
            self.sender.announce_uncovered(&link.take_uncovered());
        }
        if self.sender.is_syncing() || !self.syncing().is_empty() {
            self.syncs_until = now.steady.plus(SYNC_PAUSE_MS_MAX);
        }
        store.set_region_syncing(now.steady < self.syncs_until && self.is_active(now));
        self.forgetting
            .step(store, &writable, now.steady, |shard| reports(&self.links, &self.sender, shard));
        self.due = self.is_active(now).then(|| {
            let links = self.links.iter().filter_map(|link| link.due(&self.primaries, now.steady));
            links
                .chain(self.sender.due(now.steady))
                .fold(self.forgetting.due(now.steady), Millis::min)
        });
    }

    pub fn next_output(&mut self) -> Option<Output<T>> {
        self.outputs.pop_front()
    }

    /// Whether work waits for this shard. A step that runs while its slots are unlocked continues that work.
    pub fn is_blocked_on(&self, shard: Shard) -> bool {
        self.sender.is_blocked_on(shard) || self.links.iter().any(|link| link.is_blocked_on(shard))
    }

    /// The bytes of the answers that have not been applied yet.
    pub fn queued_bytes(&self) -> usize {
        self.links.iter().map(Link::queued_bytes).sum()
    }

    pub fn status(&self, now: Now) -> Vec<LinkStatus> {
        self.links.iter().map(|link| link.status(&self.primaries, now.steady)).collect()
    }

    fn syncing(&self) -> ShardSet {
        self.links.iter().fold(ShardSet::default(), |all, link| all | link.syncing())
    }

    fn is_active(&self, now: Now) -> bool {
        !self.links.is_empty()
            || self.sender.has_sessions()
            || self.forgetting.is_releasing(now.steady)
    }

    fn wake_if_active(&mut self, now: Now) {
        self.due = self.is_active(now).then_some(now.steady);
    }

    /// Restarts the sessions that were checked against a description that no longer holds.
    fn refresh_description(&mut self, store: &Store) {
        // Clones of one set of classes compare by their address.
        let classes = mem::replace(&mut self.classes, store.classes().clone());
        if classes == self.classes && self.identity == self.description.identity {
            return;
        }
        let description = Description::new(self.identity.clone(), &self.classes);
        if description != self.description {
            self.description = description;
            self.sender.end_welcomed_sessions(&mut self.outputs);
            self.links.iter_mut().for_each(|link| link.restart(&mut self.outputs));
        }
    }
}

/// Combines the reports of all linked regions, and of those that pull without being linked.
fn reports<T>(links: &[Link], sender: &Sender<T>, shard: Shard) -> Reports {
    // A report in an answer is preferred, because no older value of that region can arrive after it.
    let linked = links.iter().map(|link| {
        let in_requests = || sender.reports(shard).find(|(region, _)| *region == link.region());
        link.report(shard).or_else(|| in_requests().map(|(_, report)| report))
    });
    let unlinked = sender
        .reports(shard)
        .filter(|(region, _)| links.iter().all(|link| link.region() != *region));
    linked.chain(unlinked.map(|(_, report)| Some(report))).fold(Reports::Nobody, Reports::and)
}
