//! This module defines a counter of a class with `regions sum`, and how two copies of it are joined. The key's entry
//! holds only the total, so reads never get here.
//!
//! Each incarnation adds to a cell of its own. A deletion notes how far it has seen each cell, and subtracts only that.
//! Concurrent increments therefore survive it, and the deleted amount does not come back with them.
//!
//! A reset evicts cells that the shard's vectors still cover, so no scan would bring them back. The counter then carries
//! a *request*, which makes the other regions send it again.

mod encoding;

use ringlane_entries::metadata::{Dot, Stamp};
use smallvec::SmallVec;

use super::rule::{Rule, holds};
use super::vector::{INCARNATIONS_MAX, VersionVector};

pub(super) use encoding::{Status, cell_ids, changes_of, live_cells_of};

/// A counter with more cells loses its oldest.
pub const CELLS_MAX: usize = INCARNATIONS_MAX;
/// Further tags of a counter do not travel.
pub const TAGS_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counter {
    /// The last change by each incarnation. A region that lacks one of them is sent the whole counter.
    changes: VersionVector,
    requests: VersionVector,
    /// They are sorted by id.
    cells: SmallVec<Cell, 3>,
    pub properties: Properties,
}

/// The expiry and the tags. The greater dot wins, and increments do not change it. They outlast a deletion, so that a
/// late increment expires with the window to which it belongs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Properties {
    pub dot: Dot,
    pub deadline: Deadline,
    pub sliding_ms: Option<u32>,
    /// The tags other than that of the class, separated by commas.
    pub tags: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Deadline {
    #[default]
    Never,
    /// A time of the wall clock, in milliseconds.
    At(u64),
    /// A duration. It is stored as its end on the local wall clock, and travels as the milliseconds that are left.
    Span(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cell {
    /// The write that began it.
    id: Dot,
    latest: Reading,
    deletion: Option<Deletion>,
    /// This region has all increments of the cell, and may add to it while its incarnation lasts.
    is_open: bool,
}

/// The sum of a cell's increments up to a stamp. It may leave the range of 64 bits while the total does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reading {
    stamp: Stamp,
    sum: i128,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Deletion {
    up_to: Reading,
    dot: Dot,
}

impl Cell {
    fn new(id: Dot, sum: i128, is_open: bool) -> Self {
        Self { id, latest: Reading { stamp: id.stamp, sum }, deletion: None, is_open }
    }

    fn is_live(&self) -> bool {
        self.deletion.is_none_or(|it| it.up_to.stamp < self.latest.stamp)
    }

    fn amount(&self) -> i128 {
        self.latest.sum.wrapping_sub(self.deletion.map_or(0, |it| it.up_to.sum))
    }
}

impl Counter {
    /// Takes over a value that was copied between regions. It counts once, however many regions do this.
    pub fn add_copied(&mut self, dot: Dot, value: i64) {
        self.join_cell(Cell::new(dot, value.into(), false));
    }

    /// The greatest dot of any change.
    pub fn dot(&self) -> Dot {
        self.changes.iter().max().unwrap_or_default()
    }

    /// The value of the key, if it exists. Concurrent increments may exceed 64 bits together, and it then saturates.
    pub fn total(&self) -> Option<i64> {
        self.sum().map(|sum| sum.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
    }

    fn sum(&self) -> Option<i128> {
        self.live_cells().map(Cell::amount).reduce(i128::wrapping_add)
    }

    fn live_cells(&self) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(|it| it.is_live())
    }

    /// Notes a change by this region. The dots of `set_total`, `delete` and `request` must be passed here too.
    pub fn note_change(&mut self, dot: Dot) {
        self.changes.raise(dot);
    }

    /// Adds the difference from the present total to the cell of the dot's incarnation.
    pub fn set_total(&mut self, total: i64, dot: Dot) {
        if self.total() == Some(total) {
            return;
        }
        let increment = i128::from(total).wrapping_sub(self.sum().unwrap_or(0));
        let is_current =
            |id: Dot| id.incarnation == dot.incarnation || !holds(Rule::CellForEachIncarnation);
        match self.cells.iter_mut().find(|it| it.is_open && is_current(it.id)) {
            Some(cell) => {
                cell.latest =
                    Reading { stamp: dot.stamp, sum: cell.latest.sum.wrapping_add(increment) }
            }
            None => self.join_cell(Cell::new(dot, increment, true)),
        }
    }

    pub fn delete(&mut self, dot: Dot) {
        for cell in self.cells.iter_mut().filter(|it| it.is_live()) {
            cell.deletion = Some(Deletion { up_to: cell.latest, dot });
        }
    }

    pub fn request(&mut self, dot: Dot) {
        self.requests.raise(dot);
    }

    pub fn has_live_cell(&self, id: Dot) -> bool {
        self.position(id).is_ok_and(|at| self.cells[at].is_live())
    }

    /// Drops the increments of the cells that have not changed after `horizon`, and keeps their deletions. It spares a cell
    /// if `is_held` says that the region whose tombstones are missing still has it. Returns whether other regions may know
    /// more of some cell, which calls for a request.
    pub fn evict(&mut self, horizon: Stamp, is_held: impl Fn(Dot) -> bool) -> bool {
        let is_affected = self.live_cells().any(|it| it.id.stamp <= horizon && !is_held(it.id));
        self.cells.retain_mut(|cell| {
            if cell.latest.stamp > horizon || is_held(cell.id) {
                return true;
            }
            let Some(deletion) = cell.deletion else { return false };
            (cell.latest, cell.is_open) = (deletion.up_to, false);
            true
        });
        is_affected
    }

    /// Drops the deleted cells and the requests that are no longer needed, and any cells beyond the limit.
    pub fn prune(&mut self, forgotten: &VersionVector) {
        self.cells.retain(|cell| {
            cell.is_live() || cell.deletion.is_some_and(|it| !forgotten.covers(it.dot))
        });
        self.cells.drain(..self.cells.len().saturating_sub(CELLS_MAX));
        self.requests = self.requests.iter().filter(|it| !forgotten.covers(*it)).collect();
    }

    /// Whether the other copy lacks a cell although its region has seen that, because it had no memory for it.
    pub fn has_cell_lost_by(&self, other: &Self, other_seen: &VersionVector) -> bool {
        self.live_cells().any(|cell| {
            other_seen.covers(Dot { stamp: cell.latest.stamp, ..cell.id })
                && !other.position(cell.id).is_ok_and(|at| other.cells[at].latest >= cell.latest)
        })
    }

    /// Adds what another region knows. Returns whether the result must be sent, as the answer to a request.
    pub fn join(&mut self, other: Self, forgotten: &VersionVector) -> bool {
        let (before, mut is_requested) = (self.cells.clone(), false);
        for request in other.requests.iter().filter(|it| !forgotten.covers(*it)) {
            is_requested |= self.requests.raise(request);
        }
        for cell in other.cells {
            self.join_cell(Cell { is_open: false, ..cell });
        }
        if other.properties.dot > self.properties.dot {
            self.properties = other.properties;
        }
        self.changes.join(&other.changes);
        self.prune(forgotten);
        (is_requested || (!self.requests.is_empty() && self.cells != before))
            && !self.cells.is_empty()
    }

    fn join_cell(&mut self, new: Cell) {
        match self.position(new.id) {
            Ok(at) => {
                let old = self.cells[at];
                self.cells[at] = Cell {
                    latest: old.latest.max(new.latest),
                    deletion: old.deletion.max(new.deletion),
                    ..old
                };
            }
            Err(at) => self.cells.insert(at, new),
        }
    }

    fn position(&self, id: Dot) -> Result<usize, usize> {
        self.cells.binary_search_by_key(&id, |it| it.id)
    }
}
