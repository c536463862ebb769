//! This module merges the states of one item into the store, in slices.

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Millis, Shard};
use ringlane_store::regions::{Content, Merged, Refusal, State, VersionVector};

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

/// The merging of the states of one answer.
pub struct Merging {
    /// The sender's steady clock in the answer, and the local one at its arrival.
    pub clocks: (Millis, Millis),
    /// The bytes of the present item's states that have been merged.
    pub merged_bytes: usize,
    /// The invalidations that the sender had applied.
    pub invalidated: VersionVector,
}

impl Merging {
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
            // A value that a forgotten tombstone may have deleted counts as received and evicted. Any merge can make
            // the store forget more.
            let floor = source.value_floor(shard, turn.store);
            if matches!(state.content, Content::Value(_)) && floor >= Some(state.dot.stamp) {
                state.content = Content::Tombstone;
                progress.refused.insert(shard);
            } else if turn.store.is_outdated(&state, &self.invalidated) {
                state.content = Content::Tombstone;
            }
            match turn.store.merge_above(floor, &state, &source.seen, &mut turn.allowance) {
                Ok(Merged::Applied | Merged::Ignored) => progress.counts.keys_received += 1,
                Ok(Merged::More) => return Ok(Applied::Partly),
                Ok(Merged::Waits) => return Ok(Applied::Blocked(shard)),
                Err(Refusal::Malformed) => return Err(Malformed::Meaningless.into()),
                Err(Refusal::ClockAhead) => return Err(Failure::VersionAhead),
                Err(Refusal::NotPrimary) => return Err(Failure::Interrupted),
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
