//! This module defines dots and version vectors.

use ringlane_base::wire::{Malformed, Reader, Wire, write_list};
use ringlane_entries::metadata::{Dot, Incarnation, Stamp};
use ringlane_values::types::heap_bytes;
use smallvec::SmallVec;

/// The most entries of a vector. A full vector drops its oldest entry for a new one, and covers all that is older than
/// its entries.
pub const INCARNATIONS_MAX: usize = 1024;

/// A stamp for each incarnation. The entries are sorted by incarnation, and none has the stamp 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionVector(SmallVec<Dot, 3>);

impl VersionVector {
    /// The greatest stamp of this incarnation that the vector covers.
    #[inline]
    pub fn get(&self, incarnation: Incarnation) -> Stamp {
        self.position(incarnation).map_or_else(|_| self.floor(), |at| self.0[at].stamp)
    }

    #[inline]
    pub fn covers(&self, dot: Dot) -> bool {
        dot.stamp <= self.get(dot.incarnation)
    }

    pub fn covers_all(&self, other: &Self) -> bool {
        other.iter().all(|dot| self.covers(dot))
    }

    /// Makes the vector cover the dot, and returns whether that has changed it.
    #[inline]
    pub fn raise(&mut self, dot: Dot) -> bool {
        match self.position(dot.incarnation) {
            Ok(at) if self.0[at].stamp < dot.stamp => self.0[at] = dot,
            Err(at) if self.floor() < dot.stamp => self.insert(at, dot),
            Ok(_) | Err(_) => return false,
        }
        true
    }

    /// Makes the vector cover all that the other one covers.
    pub fn join(&mut self, other: &Self) {
        for dot in other.iter() {
            self.raise(dot);
        }
    }

    /// What both vectors cover.
    #[must_use]
    pub fn meet(&self, other: &Self) -> Self {
        self.iter()
            .map(|dot| Dot { stamp: dot.stamp.min(other.get(dot.incarnation)), ..dot })
            .collect()
    }

    /// The greatest stamp among the entries that `seen` does not cover.
    pub fn horizon(&self, seen: &Self) -> Option<Stamp> {
        self.iter().filter(|dot| !seen.covers(*dot)).map(|dot| dot.stamp).max()
    }

    pub fn newest(&self) -> Stamp {
        self.iter().map(|dot| dot.stamp).max().unwrap_or_default()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = Dot> + Clone + '_ {
        self.0.iter().copied()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, incarnation: Incarnation) -> bool {
        self.position(incarnation).is_ok()
    }

    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        if self.0.spilled() { heap_bytes(self.0.capacity() * size_of::<Dot>()) } else { 0 }
    }

    #[inline]
    fn position(&self, incarnation: Incarnation) -> Result<usize, usize> {
        self.0.binary_search_by_key(&incarnation, |dot| dot.incarnation)
    }

    /// The stamp of the incarnations that have no entry.
    fn floor(&self) -> Stamp {
        if self.len() < INCARNATIONS_MAX { Stamp(0) } else { self.oldest().stamp }
    }

    fn oldest(&self) -> Dot {
        self.iter().min().unwrap_or_default()
    }

    #[cold]
    fn insert(&mut self, at: usize, dot: Dot) {
        self.0.insert(at, dot);
        if self.len() > INCARNATIONS_MAX {
            let oldest = self.oldest();
            self.0.retain(|it| *it != oldest);
        }
    }
}

impl FromIterator<Dot> for VersionVector {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        let mut vector = Self::default();
        for dot in dots {
            vector.raise(dot);
        }
        vector
    }
}

impl Wire<'_> for VersionVector {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let length = usize::from(u16::read(from)?);
        if length > INCARNATIONS_MAX {
            return Err(Malformed::TooLong);
        }
        let vector = Self((0..length).map(|_| Dot::read(from)).collect::<Result<_, _>>()?);
        let is_valid = vector.0.is_sorted_by(|a, b| a.incarnation < b.incarnation)
            && vector.iter().all(|dot| dot.stamp > Stamp(0));
        if is_valid { Ok(vector) } else { Err(Malformed::Meaningless) }
    }
}
