//! Carries writes in the steady state of protocol 3: as appends, which are applied in runs and acknowledged together.
//! What nobody waits for leaves at most once per delay. The reasons are in `docs/decisions/cluster-copies.md`.

use arrayvec::ArrayVec;
use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::batch::{Batch, SteadyMessage};
use ringlane_cluster_core::lane::LaneInput;
use ringlane_cluster_core::replication::{Ack, Append, BorrowedGroup, Output, Payload};
use ringlane_cluster_core::wire::Malformed;
use ringlane_store::{Store, prefetch_value};

use crate::group::Group;
use crate::{Outputs, Replicas};

/// How long a server delays the appends that nobody waits for.
pub const DELAY_MS: u64 = 1;
/// The same in `spread`, where each lane has links of its own, and so has less for each.
pub const SPREAD_DELAY_MS: u64 = 5;

/// The number of groups that are applied together.
const RUN_GROUPS_MAX: usize = 32;

type Messages<'a> = ArrayVec<SteadyMessage<'a>, RUN_GROUPS_MAX>;

/// Groups that are logged and not applied yet, as `Store::follow_all` takes them.
type Run<'a> = ArrayVec<(Shard, &'a [u8], Millis), RUN_GROUPS_MAX>;

impl Replicas {
    /// Lets appends wait for this long, unless it is 0. Acknowledgements then wait longer, and appends in `spread` for at least
    /// `SPREAD_DELAY_MS`. The lane must have a turn when `delayed_due_ms` says so.
    pub fn set_delay_ms(&mut self, delay_ms: u64) {
        self.links.set_delay_ms(delay_ms);
    }

    /// Whether appends or acknowledgements wait for a later turn.
    #[inline]
    pub fn has_delayed(&self) -> bool {
        self.links.has_delayed()
    }

    /// If so, the time from the latest turn until they are due.
    #[inline]
    pub fn delayed_due_ms(&self) -> Option<u64> {
        self.has_delayed()
            .then(|| if self.links.has_urgent() { 0 } else { self.links.due_ms(self.now) })
    }

    /// Logs and sends a local change. Returns false and does nothing if it has to go through `Replica::write`.
    #[inline]
    pub(crate) fn append(&mut self, shard: Shard, group: BorrowedGroup<'_>, now: Millis) -> bool {
        self.lane.append(shard, group, now, |to, append| self.links.delay_append(to, append))
    }

    /// Has this turn send the shard's appends, and ask its replicas to acknowledge them at once.
    pub(crate) fn hurry(&mut self, shard: Shard) {
        for assignment in self.lane.replica(shard).iter().flat_map(|it| &it.row().assignments) {
            self.links.hurry(assignment.member);
        }
    }

    /// Has this node sync its journal now instead of at its next interval and, with `with_replicas`, the shard's other
    /// members too. That needs protocol 4.
    pub fn request_sync(&mut self, shard: Shard, with_replicas: bool) {
        self.links.note_sync_awaited();
        let replica = self.lane.replica(shard).filter(|_| with_replicas);
        for assignment in replica.iter().flat_map(|it| &it.row().assignments) {
            self.links.request_sync(assignment.member);
        }
    }

    /// Handles the steady messages at the front of a batch. The local steady clock is `ahead_ms` ahead of the sender's.
    pub(crate) fn hear_steady(
        &mut self,
        from: Member,
        ahead_ms: i64,
        batch: &mut Batch<'_>,
        store: &mut Store,
        now: Millis,
        outputs: &mut Outputs,
    ) -> Result<(), Malformed> {
        let mut messages = Messages::new();
        let mut result = self.read_ahead(batch, &mut messages);
        if messages.is_empty() {
            return result;
        }
        self.heard += 1;
        self.lane.heard(from, now, &mut self.out);
        self.act(store, now, outputs);
        let (mut run, mut taken, mut is_urgent) = (Run::new(), ShardSet::default(), false);
        while !messages.is_empty() {
            for message in messages.drain(..) {
                match message {
                    SteadyMessage::Append { mut append } => {
                        let (shard, group) = (append.position.shard, &mut append.group);
                        group.made_at = Millis(group.made_at.0.saturating_add_signed(ahead_ms));
                        if !self.shadow.moves()
                            && !self.long_groups.holds(shard)
                            && self.lane.take_append(&append)
                        {
                            run.push((shard, append.group.bytes, append.group.made_at));
                            taken.insert(shard);
                        } else {
                            self.apply_run(&mut run, store, now);
                            let input =
                                LaneInput::Message { from, shard, message: append.expand() };
                            self.lane.step(input, now, &mut self.out);
                            self.act(store, now, outputs);
                        }
                    }
                    SteadyMessage::Ack { ack } => self.lane.take_ack(from, &ack, now),
                    SteadyMessage::Hurry {} => is_urgent = true,
                    SteadyMessage::SyncJournal {} => self.links.note_sync_awaited(),
                }
            }
            self.apply_run(&mut run, store, now);
            result = result.and_then(|()| self.read_ahead(batch, &mut messages));
        }
        self.links.owe_acks(from, taken, is_urgent);
        result
    }

    /// Decodes the next steady messages, and prefetches the state of their shards, which is rarely in the cache.
    fn read_ahead<'a>(
        &self,
        batch: &mut Batch<'a>,
        messages: &mut Messages<'a>,
    ) -> Result<(), Malformed> {
        while !messages.is_full()
            && let Some(message) = batch.take_steady().transpose()?
        {
            if let SteadyMessage::Append { append: Append { position, .. } }
            | SteadyMessage::Ack { ack: Ack { position, .. } } = message
                && let Some(replica) = self.lane.replica(position.shard)
            {
                prefetch_value(replica);
            }
            messages.push(message);
        }
        Ok(())
    }

    fn apply_run(&mut self, run: &mut Run<'_>, store: &mut Store, now: Millis) {
        self.stats.appended += run.len() as u64;
        if self.records.is_on() {
            for &(shard, group, made_at) in &*run {
                self.records.group(self.for_stream.is_none().then_some(shard), group, made_at);
            }
        }
        if let Some(queue) = &mut self.for_stream {
            queue.extend(run.iter().map(|&(_, bytes, made_at)| {
                let payload = Group::copy_of(BorrowedGroup { bytes, made_at });
                Output::Apply { payload, shadow: false, may_lack: false }
            }));
        } else if !run.is_empty() {
            for (shard, ..) in &*run {
                self.rounds.note_change(*shard);
            }
            for shard in store.follow_all(run).iter() {
                self.note_misfit(shard, false, now);
            }
        }
        run.clear();
    }
}
