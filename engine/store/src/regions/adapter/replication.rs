//! This module records the changes of vectors and records as effects, replays them, and writes them for a full sync or a
//! snapshot.

use ringlane_base::wire::{Wire, bytes_of, read_whole};
use ringlane_base::{Now, Shard};
use ringlane_entries::Entry;
use ringlane_entries::effects::regions::{Step, Subject};
use ringlane_entries::metadata::Stamp;

use crate::regions::format::{Content, State};
use crate::regions::rooms::Room;
use crate::regions::rule::{Rule, holds};
use crate::regions::slices::{RecordCursor, Scan};
use crate::regions::state::ShardState;
use crate::regions::summaries::{Page, Place};
use crate::store::Store;
use crate::{Effect, Misfit, Name, Role};

/// The records that a full sync or a snapshot takes together.
const RECORDS_STEP: usize = 128;

impl<'a> State<'a> {
    /// The effect that stores this tombstone or counter.
    pub(crate) fn effect(&self) -> Effect<'a> {
        Effect::Record {
            key: self.key,
            subject: self.subject,
            dot: self.dot,
            content: self.content.record_bytes(),
        }
    }
}

impl Store {
    /// Takes a step and records it.
    #[inline]
    pub(crate) fn take_step(&mut self, shard: Shard, step: Step) {
        if self.regions.take_step(shard, step) {
            self.entries.record(&Effect::Progress { shard, step });
        }
    }

    /// Stores a tombstone or a counter and records it. This changes no key.
    pub(crate) fn keep_record(&mut self, shard: Shard, state: &State<'_>) {
        if self.regions.put_record(shard, state, Room::of(state, self.classes())) {
            self.entries.record(&state.effect());
            self.help_sweeping();
        }
    }

    /// Stores a page of a summary and records it. This changes no key.
    pub(super) fn keep_summary(&mut self, shard: Shard, page: &Page) {
        if !self.forgotten(shard).covers_all(page.dots()) {
            self.regions.change_shard(shard, |it| it.summaries.join(page, &it.seen));
            self.entries.record(&Effect::Summary { shard, page: &bytes_of(page) });
            self.help_sweeping();
        }
    }

    pub(crate) fn replay_summary(&mut self, shard: Shard, page: &[u8]) -> Result<(), Misfit> {
        let page: Page = read_whole(page).map_err(|_| Misfit::Malformed)?;
        self.entries.raise_clock(page.dots().newest());
        if holds(Rule::SummariesWithShard) {
            self.keep_summary(shard, &page);
        }
        Ok(())
    }

    pub(crate) fn replay_step(&mut self, shard: Shard, step: Step) {
        if matches!(step, Step::Forgotten(_)) && !holds(Rule::VectorsWithShard) {
            return;
        }
        self.entries.raise_clock(match step {
            Step::Seen(dot) | Step::Forgotten(dot) => dot.stamp,
            Step::Reset { id, .. } => id,
            Step::Incarnation(_)
            | Step::ResetEnded { .. }
            | Step::Flushed { .. }
            | Step::ClockFloor(_)
            | Step::Cleared => Stamp(0),
        });
        self.regions.take_step(shard, step);
        // A replica has nothing to send.
        self.regions.changed.remove(shard);
    }

    /// The store need not have the record's database, because it passes the tombstones of any database on.
    pub(crate) fn replay_record(&mut self, shard: Shard, state: &State<'_>) -> Result<(), Misfit> {
        if !state.is_valid() {
            return Err(Misfit::Malformed);
        }
        self.entries.raise_clock(state.dot.stamp);
        if state.content != Content::Tombstone || holds(Rule::VectorsWithShard) {
            self.keep_record(shard, state);
        }
        Ok(())
    }

    /// Drops the vectors and the records of a shard whose keys are dropped too. No effect is recorded.
    pub fn clear_region_state(&mut self, shard: Shard) {
        if self.regions.is_used() {
            self.entries.log_mut().observe_emptied(Some(shard));
            self.regions.take_step(shard, Step::Cleared);
        }
    }

    /// The effects that give a replica the vectors of a shard.
    pub(crate) fn progress_effects(&self, shard: Shard) -> impl Iterator<Item = Effect<'static>> {
        let steps = self.regions.shard(shard).into_iter().flat_map(ShardState::steps);
        let floor = self.regions.shard(shard).map(|it| it.clock_floor);
        let floor = floor.filter(|it| it.0 > 0 && self.summarizes()).map(Step::ClockFloor);
        steps.chain(floor).map(move |step| Effect::Progress { shard, step })
    }

    /// Writes the effects for some records, of at most about `bytes`, or for one page of a summary. Returns the next
    /// cursor, unless they were the last.
    pub(crate) fn write_records(
        &self,
        shard: Shard,
        cursor: RecordCursor,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Option<RecordCursor> {
        match cursor {
            RecordCursor::Records(cursor) => {
                let write = |state: State<'_>| state.effect().write(out);
                let next = self
                    .regions
                    .records(shard)
                    .and_then(|it| it.scan_within(cursor, RECORDS_STEP, bytes, write));
                let summaries = (!self.summaries(shard).is_empty()).then(Place::default);
                next.map(RecordCursor::Records).or(summaries.map(RecordCursor::Summaries))
            }
            RecordCursor::Summaries(mut place) if self.summarizes() => {
                let page = self.summaries(shard).next_page(&mut place, self.forgotten(shard))?;
                Effect::Summary { shard, page: &bytes_of(&page) }.write(out);
                Some(RecordCursor::Summaries(place))
            }
            // A node folds tombstones while it loads its journal, before it knows the protocol of its cluster.
            RecordCursor::Summaries(_) => {
                for dot in self.forgotten_or_summarized(shard).iter() {
                    Effect::Progress { shard, step: Step::Forgotten(dot) }.write(out);
                }
                None
            }
        }
    }

    /// The effect that stands for an entry which a full sync or a snapshot leaves out.
    pub(crate) fn tombstone_effect<'a>(&self, entry: Entry<'a>) -> Option<Effect<'a>> {
        let key = Name { database: self.database_of(entry)?, bytes: entry.key() };
        Some(State::tombstone(Subject::Key, key, entry.dot()?).effect())
    }

    /// The shards whose vectors and records belong in a snapshot.
    pub fn saved_region_shards(&self) -> impl Iterator<Item = Shard> {
        self.regions.all().filter(|it| self.role(*it) == Role::Own)
    }

    /// Visits the effects that restore the vectors, records and summaries of a shard, until `visit` fails. They include
    /// tombstones for the keys that `visit_live` leaves out at `now`.
    pub fn visit_region_effects<E>(
        &self,
        shard: Shard,
        now: Now,
        mut visit: impl FnMut(&Effect<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.regions.shard(shard).is_none() {
            return Ok(());
        }
        self.progress_effects(shard).try_for_each(|effect| visit(&effect))?;
        let mut scan = Scan::new(shard);
        let gone = self
            .entries_ahead(scan.clone())
            .filter(|it| it.is_due(now) || self.is_invalidated(*it));
        gone.filter_map(|it| self.tombstone_effect(it)).try_for_each(|effect| visit(&effect))?;

        while let Some((records, cursor)) = self.regions.records(shard).zip(scan.records) {
            let mut effects = Vec::new();
            scan.records = records.scan(cursor, RECORDS_STEP, |state| effects.push(state.effect()));
            effects.iter().try_for_each(&mut visit)?;
        }
        let mut place = Place::default();
        while let Some(page) = self.summaries(shard).next_page(&mut place, self.forgotten(shard)) {
            visit(&Effect::Summary { shard, page: &bytes_of(&page) })?;
        }
        Ok(())
    }
}
