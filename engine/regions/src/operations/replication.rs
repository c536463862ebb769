//! This module records the changes of vectors and records as effects, replays them, and writes them for a full sync or a
//! snapshot.

use ringlane_base::wire::{Wire, bytes_of, read_whole};
use ringlane_base::{Now, Shard};
use ringlane_entries::effects::regions::{Step, Subject};
use ringlane_entries::metadata::Stamp;
use ringlane_entries::{Effect, Entries, Entry, Misfit, Name, Role};

use crate::format::{Content, State};
use crate::operations::send::entries_ahead;
use crate::operations::sweep::help_sweeping;
use crate::rooms::Room;
use crate::rule::{Rule, holds};
use crate::slices::{RecordCursor, Scan};
use crate::state::ShardState;
use crate::summaries::{Page, Place};
use crate::{Host, Regions};

/// The records that a full sync or a snapshot takes together.
const RECORDS_STEP: usize = 128;

impl<'a> State<'a> {
    /// The effect that stores this tombstone or counter.
    pub fn effect(&self) -> Effect<'a> {
        Effect::Record {
            key: self.key,
            subject: self.subject,
            dot: self.dot,
            content: self.content.record_bytes(),
        }
    }
}

impl Regions {
    /// Takes a step and records it.
    #[inline]
    pub(crate) fn take_step(&mut self, entries: &mut Entries, shard: Shard, step: Step) {
        if self.apply_step(shard, step) {
            entries.record(&Effect::Progress { shard, step });
        }
    }

    pub fn replay_step(&mut self, entries: &mut Entries, shard: Shard, step: Step) {
        if matches!(step, Step::Forgotten(_)) && !holds(Rule::VectorsWithShard) {
            return;
        }
        entries.raise_clock(match step {
            Step::Seen(dot) | Step::Forgotten(dot) => dot.stamp,
            Step::Reset { id, .. } => id,
            Step::Incarnation(_)
            | Step::ResetEnded { .. }
            | Step::Flushed { .. }
            | Step::ClockFloor(_)
            | Step::Cleared => Stamp(0),
        });
        self.apply_step(shard, step);
        // A replica has nothing to send.
        self.changed.remove(shard);
    }

    /// Drops the vectors and the records of a shard whose keys are dropped too. No effect is recorded.
    pub fn clear_region_state(&mut self, entries: &mut Entries, shard: Shard) {
        if self.is_used() {
            entries.log_mut().observe_emptied(Some(shard));
            self.apply_step(shard, Step::Cleared);
        }
    }

    /// The effects that give a replica the vectors of a shard.
    pub fn progress_effects(&self, shard: Shard) -> impl Iterator<Item = Effect<'static>> {
        let steps = self.shard(shard).into_iter().flat_map(ShardState::steps);
        let floor = self.shard(shard).map(|it| it.clock_floor);
        let floor = floor.filter(|it| it.0 > 0 && self.summarizes()).map(Step::ClockFloor);
        steps.chain(floor).map(move |step| Effect::Progress { shard, step })
    }

    /// Writes the effects for some records, of at most about `bytes`, or for one page of a summary. Returns the next
    /// cursor, unless they were the last.
    pub fn write_records(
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

    /// The shards whose vectors and records belong in a snapshot.
    pub fn saved_region_shards(&self, entries: &Entries) -> impl Iterator<Item = Shard> {
        self.all().filter(|it| entries.role(*it) == Role::Own)
    }

    /// Visits the effects that restore the vectors, records and summaries of a shard, until `visit` fails. They include
    /// tombstones for the keys that `visit_live` leaves out at `now`.
    pub fn visit_region_effects<E>(
        &self,
        entries: &Entries,
        shard: Shard,
        now: Now,
        mut visit: impl FnMut(&Effect<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.shard(shard).is_none() {
            return Ok(());
        }
        self.progress_effects(shard).try_for_each(|effect| visit(&effect))?;
        let mut scan = Scan::new(shard);
        let gone = entries_ahead(entries, scan.clone())
            .filter(|it| it.is_due(now) || entries.is_invalidated(*it));
        gone.filter_map(|it| tombstone_effect(entries, it))
            .try_for_each(|effect| visit(&effect))?;

        while let Some((records, cursor)) = self.records(shard).zip(scan.records) {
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

/// Stores a tombstone or a counter and records it. This changes no key.
pub(crate) fn keep_record(store: &mut impl Host, shard: Shard, state: &State<'_>) {
    let room = Room::of(state, store.classes());
    if store.regions_mut().put_record(shard, state, room) {
        store.entries_mut().record(&state.effect());
        help_sweeping(store);
    }
}

/// Stores a page of a summary and records it. This changes no key.
pub(crate) fn keep_summary(store: &mut impl Host, shard: Shard, page: &Page) {
    if !store.regions().forgotten(shard).covers_all(page.dots()) {
        store.regions_mut().change_shard(shard, |it| it.summaries.join(page, &it.seen));
        store.entries_mut().record(&Effect::Summary { shard, page: &bytes_of(page) });
        help_sweeping(store);
    }
}

#[inline(never)]
pub fn replay_summary(store: &mut impl Host, shard: Shard, page: &[u8]) -> Result<(), Misfit> {
    let page: Page = read_whole(page).map_err(|_| Misfit::Malformed)?;
    store.entries_mut().raise_clock(page.dots().newest());
    if holds(Rule::SummariesWithShard) {
        keep_summary(store, shard, &page);
    }
    Ok(())
}

/// The store need not have the record's database, because it passes the tombstones of any database on.
#[inline(never)]
pub fn replay_record(store: &mut impl Host, shard: Shard, state: &State<'_>) -> Result<(), Misfit> {
    if !state.is_valid() {
        return Err(Misfit::Malformed);
    }
    store.entries_mut().raise_clock(state.dot.stamp);
    if state.content != Content::Tombstone || holds(Rule::VectorsWithShard) {
        keep_record(store, shard, state);
    }
    Ok(())
}

/// The effect that stands for an entry which a full sync or a snapshot leaves out.
pub fn tombstone_effect<'a>(entries: &Entries, entry: Entry<'a>) -> Option<Effect<'a>> {
    let key = Name { database: entries.database_of(entry)?, bytes: entry.key() };
    Some(State::tombstone(Subject::Key, key, entry.dot()?).effect())
}
