//! This module divides the effects of a shard by their keys, so that each part can be replayed alone. Keys that renames and
//! copies connect form a *group*, which stays together. Effects without a key go to every part.

use std::collections::HashMap;
use std::io;

use ringlane_store::Effect;
use ringlane_store::types::member_hash;

use super::pieces::{PieceFile, Pieces, Position, SealedFile};
use super::scratch::{OVERHEAD_BYTES, Scratch};

/// A part that is still too large is divided again.
const PARTS_MAX: usize = 256;

/// The part that has nothing but one group. That is the group of the key with most of the bytes, if there is such a key.
pub const LONE_PART: usize = 0;

/// Returns the parts and their number, or None if the effects concern one key at most.
pub fn split(pieces: Pieces<'_>, scratch: &Scratch) -> io::Result<Option<(SealedFile, usize)>> {
    let (mut survey, mut charge) = (Survey::default(), scratch.charge(0));
    pieces.visit(Position::default(), |step| {
        survey.note(&step.effect, step.bytes.len());
        charge.set(survey.parents.capacity() * size_of::<[u64; 2]>());
        Ok(true)
    })?;
    let Some(heaviest) = survey.heaviest.filter(|_| survey.has_several_keys) else {
        return Ok(None);
    };
    let spread = Spread::new((survey.bytes / scratch.part_bytes()).clamp(2, PARTS_MAX));
    let (lone, count) = (survey.group_of(heaviest), 1 + spread.count);
    let mut parts = PieceFile::create(scratch, count, scratch.part_bytes())?;
    pieces.visit(Position::default(), |step| {
        let part = step.effect.first_key().map(|key| survey.group_of(member_hash(key.bytes)));
        let part = part.map(|it| if it == lone { LONE_PART } else { 1 + spread.part_of(it) });
        for part in part.map_or(0..count, |it| it..it + 1) {
            parts.append(part, Some(step.ahead_ms), step.bytes)?;
        }
        Ok(true)
    })?;
    Ok(Some((parts.seal()?, count)))
}

/// Assigns hashes to parts, independently of other instances and of the tables in a store.
pub struct Spread {
    count: usize,
    factor: u64,
}

impl Spread {
    pub fn new(count: usize) -> Self {
        Self { count, factor: fastrand::u64(..) | 1 }
    }

    pub fn part_of(&self, hash: u64) -> usize {
        (hash.wrapping_mul(self.factor) >> 32) as usize % self.count
    }
}

/// It knows keys by the hashes of their names, whatever their databases are.
#[derive(Default)]
struct Survey {
    bytes: usize,
    has_several_keys: bool,
    /// The candidate of a weighted majority vote (Boyer and Moore), and its lead in bytes.
    heaviest: Option<u64>,
    lead: usize,
    /// The forest of the groups with several keys. Roots have no entry.
    parents: HashMap<u64, u64>,
}

impl Survey {
    fn note(&mut self, effect: &Effect<'_>, bytes: usize) {
        let Some(key) = effect.first_key().map(|it| member_hash(it.bytes)) else { return };
        self.bytes += bytes + OVERHEAD_BYTES;
        if *self.heaviest.get_or_insert(key) == key {
            self.lead += bytes;
        } else {
            self.has_several_keys = true;
            self.heaviest = self.heaviest.filter(|_| self.lead >= bytes).or(Some(key));
            self.lead = self.lead.abs_diff(bytes);
        }
        if let Effect::Rename { from, key } | Effect::Copy { from, key } = *effect {
            let [from, to] = [from, key].map(|it| self.group_of(member_hash(it.bytes)));
            if from != to {
                self.parents.insert(to, from);
            }
        }
    }

    fn group_of(&mut self, mut key: u64) -> u64 {
        while let Some(&parent) = self.parents.get(&key) {
            // Halving the path keeps the trees flat.
            let above = self.parents.get(&parent).copied().unwrap_or(parent);
            self.parents.insert(key, above);
            key = above;
        }
        key
    }
}
