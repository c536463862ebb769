//! This module sums figures by database and shape, in a bounded number of rows.

use std::ops::AddAssign;

use ringlane_base::Database;
use ringlane_base::wire::fields;

use super::fold::fold;
use super::shape::is_wildcard;

/// A table with this many rows is folded to at most half of them, which is one for each possible database.
pub(super) const ROWS_MAX: usize = 2 * crate::DATABASES_MAX as usize;

/// The estimates for one pattern.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    pub keys: u64,
    pub keys_without_expiry: u64,
    pub bytes: u64,
    pub hits: u64,
    pub misses: u64,
    pub evictions: u64,
}

fields! { Figures { keys, keys_without_expiry, bytes, hits, misses, evictions } }

impl AddAssign for Figures {
    fn add_assign(&mut self, other: Self) {
        for (sum, more) in [
            (&mut self.keys, other.keys),
            (&mut self.keys_without_expiry, other.keys_without_expiry),
            (&mut self.bytes, other.bytes),
            (&mut self.hits, other.hits),
            (&mut self.misses, other.misses),
            (&mut self.evictions, other.evictions),
        ] {
            *sum = sum.saturating_add(more);
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub database: Database,
    pub shape: Vec<u8>,
    pub figures: Figures,
    /// The additions since the last fold, which let a new pattern compete with those that have a long history.
    pub recent: u64,
}

impl Row {
    pub fn name(&self) -> (Database, &[u8]) {
        (self.database, &self.shape)
    }
}

/// Sorts rows, and sums those with the same name.
pub(super) fn merge_equal(rows: &mut Vec<Row>) {
    rows.sort_by(|a, b| a.name().cmp(&b.name()));
    rows.dedup_by(|next, kept| {
        let is_equal = next.name() == kept.name();
        if is_equal {
            kept.figures += next.figures;
            kept.recent += next.recent;
        }
        is_equal
    });
}

/// The figures of some keys, by pattern.
#[derive(Clone, Debug, Default)]
pub struct PatternTable {
    /// These are sorted by name.
    rows: Vec<Row>,
}

impl PatternTable {
    pub(super) fn add(&mut self, database: Database, shape: &[u8], figures: Figures) {
        match self.rows.binary_search_by(|row| row.name().cmp(&(database, shape))) {
            Ok(index) => {
                self.rows[index].figures += figures;
                self.rows[index].recent += 1;
            }
            Err(index) => {
                self.rows.insert(index, Row { database, shape: shape.into(), figures, recent: 1 });
                if self.rows.len() >= ROWS_MAX {
                    self.fold();
                }
            }
        }
    }

    pub(super) fn add_all(&mut self, other: &Self) {
        for row in &other.rows {
            self.add(row.database, &row.shape, row.figures);
        }
    }

    /// The shapes without a wildcard, in order.
    pub(super) fn single_keys(&self) -> Vec<(Database, Vec<u8>)> {
        let rows = self.rows.iter().filter(|it| !it.shape.iter().copied().any(is_wildcard));
        rows.map(|it| (it.database, it.shape.clone())).collect()
    }

    fn fold(&mut self) {
        fold(&mut self.rows, ROWS_MAX / 2);
        self.rows.iter_mut().for_each(|row| row.recent = 0);
    }

    /// The rows after a last fold, in which only their figures count.
    pub(super) fn into_rows(mut self) -> Vec<Row> {
        self.rows.iter_mut().for_each(|row| row.recent = 0);
        self.fold();
        self.rows
    }
}
