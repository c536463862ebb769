//! This module applies the states or the listing of one item to the store, in slices.

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Millis, Shard};
use ringlane_store::regions::{Comparison, Content, Merged, Refusal, Sent, State, VersionVector};

use super::progress::Progress;
use super::source::Source;
use crate::failure::Failure;
use crate::turn::Turn;

/// The states whose memory is prefetched together.
const PREFETCHED_STATES: usize = 16;

/// How far an item was applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    All,
    /// The slice is used up.
    Partly,
    /// The shard is locked, paused or being reset.
    Blocked(Shard),
}

impl Applied {
    pub fn of(sent: Sent, shard: Shard) -> Self {
        match sent {
            Sent::All => Self::All,
            Sent::More => Self::Partly,
            Sent::Waits => Self::Blocked(shard),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Malformed => Malformed::Meaningless.into(),
            Refusal::ClockAhead => Self::VersionAhead,
            Refusal::NotPrimary => Self::Interrupted,
        }
    }
}

/// The merging of the states of one answer.
pub struct Merging {
    /// The sender's steady clock in the answer, and the local one at its arrival.
    pub clocks: (Millis, Millis),
    /// The bytes of the present item's states that have been merged.
    pub merged_bytes: usize,
    /// The invalidations that the sender had applied.
    pub invalidated: VersionVector,
    /// The comparison for the present item, if that has flushes.
    pub flushes: Option<Box<Comparison>>,
}

impl Merging {
    pub fn end_item(&mut self) {
        (self.merged_bytes, self.flushes) = (0, None);
    }

    pub fn read_listing(
        &mut self,
        listing: &[u8],
        comparison: &mut Comparison,
        turn: &mut Turn<'_>,
    ) -> Result<Sent, Failure> {
        let mut reader = Reader::new(&listing[self.merged_bytes..]);
        let sent = comparison.read(turn.store, &mut reader, &mut turn.allowance)?;
        self.merged_bytes = listing.len() - reader.left();
        Ok(sent)
    }

    pub fn apply_flushes(
        &mut self,
        shard: Shard,
        listing: &[u8],
        turn: &mut Turn<'_>,
    ) -> Result<Applied, Failure> {
        let mut comparison =
            self.flushes.take().unwrap_or_else(|| Box::new(Comparison::new(shard)));
        let mut sent = self.read_listing(listing, &mut comparison, turn)?;
        if sent == Sent::All {
            sent = comparison.evict(turn.store, &mut turn.allowance);
        }
        self.flushes = Some(comparison);
        Ok(Applied::of(sent, shard))
    }

    pub fn merge(
        &mut self,
        shard: Shard,
        states: &[u8],
        source: &Source,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
    ) -> Result<Applied, Failure> {
        let mut reader = Reader::new(&states[self.merged_bytes..]);
        reader.set_clocks(self.clocks.0, self.clocks.1);
        let mut prefetched = reader;
        while !reader.is_empty() {
            if turn.is_spent() {
                return Ok(Applied::Partly);
            }
            let mut state = State::read(&mut reader)?;
            if !reader.is_empty() && reader.left() < prefetched.left() {
                prefetched = prefetch(state, reader, turn);
            }
            if state.shard() != shard {
                return Err(Malformed::Meaningless.into());
            }
            if state.content != Content::Tombstone && !turn.store.has_database(state.key.database) {
                progress.missing_database.get_or_insert(state.key.database);
            }
            // A value that a forgotten or folded tombstone may have deleted counts as received and evicted. Any merge can
            // make the store forget or fold more.
            let forgotten = source.newest_forgotten(shard, turn.store);
            let floor = forgotten.max(source.newest_folded(shard, &state, turn.store));
            if matches!(state.content, Content::Value(_)) && floor >= Some(state.dot.stamp) {
                state.content = Content::Tombstone;
                // The sender drops what matches a summary, so asking for it again would be in vain.
                progress.refused.extend((forgotten >= Some(state.dot.stamp)).then_some(shard));
            } else if turn.store.is_outdated(&state, &self.invalidated) {
                state.content = Content::Tombstone;
            }
            match turn.store.merge_above(floor, &state, &source.seen, &mut turn.allowance)? {
                Merged::Applied | Merged::Ignored => progress.counts.keys_received += 1,
                Merged::More => return Ok(Applied::Partly),
                Merged::Waits => return Ok(Applied::Blocked(shard)),
            }
            self.merged_bytes = states.len() - reader.left();
        }
        Ok(Applied::All)
    }
}

/// Prefetches the memory for a state and the next few, and returns a reader of those after them.
fn prefetch<'a>(first: State<'a>, mut rest: Reader<'a>, turn: &Turn<'_>) -> Reader<'a> {
    let (mut states, mut count) = ([first; PREFETCHED_STATES], 1);
    while count < PREFETCHED_STATES
        && let Ok(state) = State::read(&mut rest)
    {
        states[count] = state;
        count += 1;
    }
    turn.store.prefetch_states(&states[..count]);
    rest
}
