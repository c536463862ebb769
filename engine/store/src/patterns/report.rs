//! This module holds the patterns and the largest keys of one store or many, and encodes them for another lane.
//!
//! ```text
//! report: | format version 1 | list of: database 1, shape, figures 48 | list of: database 1, key, type 1, bytes 8 |
//! ```

use std::cmp::Reverse;

use ringlane_base::Database;
use ringlane_base::wire::{Malformed, Reader, Wire, write_list};

use super::shape::{SHAPE_BYTES_MAX, glob_of};
use super::table::{Figures, PatternTable, ROWS_MAX, merge_equal};
use crate::{DATABASES_MAX, TypeName};

const FORMAT_VERSION: u8 = 1;
const LARGEST_KEYS_MAX: usize = 10;
/// The bytes of a large key's name that are shown.
const NAME_BYTES_MAX: usize = 1024;

type Name<'a> = (u8, &'a [u8]);

#[derive(Debug, PartialEq, Eq)]
pub struct LargeKey {
    pub database: Database,
    pub name: Vec<u8>,
    pub type_name: TypeName,
    pub bytes: u64,
}

#[derive(Default)]
pub struct PatternReport {
    table: PatternTable,
    /// The largest is the first.
    largest: Vec<LargeKey>,
}

impl PatternReport {
    pub(super) fn new(table: PatternTable) -> Self {
        Self { table, largest: Vec::new() }
    }

    pub(super) fn add_sample(&mut self, database: Database, shape: &[u8], figures: Figures) {
        self.table.add(database, shape, figures);
    }

    /// A key must be heavier than this to be among the largest.
    pub(super) fn weight_to_beat(&self) -> usize {
        self.largest.get(LARGEST_KEYS_MAX - 1).map_or(0, |it| it.bytes as usize)
    }

    pub(super) fn offer_key(
        &mut self,
        database: Database,
        name: &[u8],
        type_name: TypeName,
        bytes: u64,
    ) {
        if bytes as usize > self.weight_to_beat() {
            let name = name[..name.len().min(NAME_BYTES_MAX)].to_vec();
            let index = self.largest.partition_point(|it| it.bytes >= bytes);
            self.largest.insert(index, LargeKey { database, name, type_name, bytes });
            self.largest.truncate(LARGEST_KEYS_MAX);
        }
    }

    pub fn encode(self) -> Vec<u8> {
        let (mut out, rows) = (vec![FORMAT_VERSION], self.table.into_rows());
        let rows = rows.iter().map(|it| ((it.database.0, &it.shape[..]), it.figures));
        write_list(&rows.collect::<Vec<_>>(), &mut out);
        let keys =
            self.largest.iter().map(|it| ((it.database.0, &it.name[..]), (it.type_name, it.bytes)));
        write_list(&keys.collect::<Vec<_>>(), &mut out);
        out
    }

    /// Adds the report of another store.
    ///
    /// # Errors
    /// The bytes are no report. A part of them may have been added.
    pub fn add_encoded(&mut self, encoded: &[u8]) -> Result<(), Malformed> {
        let mut from = Reader::new(encoded);
        let version = u8::read(&mut from)?;
        if version != FORMAT_VERSION {
            return Err(Malformed::OtherFormatVersion(version));
        }
        for ((database, shape), figures) in from.list::<(Name<'_>, Figures)>(ROWS_MAX)? {
            let shape = &shape[..shape.len().min(SHAPE_BYTES_MAX)];
            self.table.add(Database(database % DATABASES_MAX), shape, figures);
        }
        let keys = from.list::<(Name<'_>, (TypeName, u64))>(LARGEST_KEYS_MAX)?;
        for ((database, name), (type_name, bytes)) in keys {
            self.offer_key(Database(database), name, type_name, bytes);
        }
        from.end()
    }

    pub fn largest_keys(&self) -> &[LargeKey] {
        &self.largest
    }

    /// Takes the glob and the figures of each pattern, with the most bytes first.
    pub fn take_patterns(&mut self) -> Vec<(Database, Vec<u8>, Figures)> {
        let mut rows = std::mem::take(&mut self.table).into_rows();
        for row in &mut rows {
            row.shape = glob_of(&row.shape);
        }
        merge_equal(&mut rows);
        rows.sort_by_key(|it| Reverse((it.figures.bytes, it.figures.misses)));
        rows.into_iter().map(|it| (it.database, it.shape, it.figures)).collect()
    }
}
