//! This module merges shapes whose words vary, such as `user:ada` and `user:bob`.
//!
//! Sorted shapes form a tree of words. A branch is either a *single* key or a *family* of keys. Where a node has too many
//! singles, they become one wildcard, and so do all later ones. Where it has too many families, the small ones do. A fold
//! keeps the sums of all figures, and each key still matches its pattern.

use super::shape::{FOLDED, ends_part, ends_word, is_wildcard, length_until};
use super::table::{Row, merge_equal};

/// A branch without a wildcard is a family from this many rows on.
const FAMILY_ROWS_MIN: usize = 3;

#[derive(Clone, Copy)]
struct Limits {
    branches_max: usize,
    /// A family with this share of any measure is kept.
    share_min: f64,
}

/// The limits are tried in this order. The last leaves one row for each database.
const LIMITS: [Limits; 5] = [
    Limits { branches_max: 32, share_min: 0.02 },
    Limits { branches_max: 8, share_min: 0.02 },
    Limits { branches_max: 0, share_min: 0.03 },
    Limits { branches_max: 0, share_min: 0.2 },
    Limits { branches_max: 0, share_min: 2.0 },
];

type Measures = [f64; 5];

fn measures(rows: &[Row]) -> Measures {
    rows.iter().fold(Measures::default(), |sums, Row { figures, recent, .. }| {
        let reads = figures.hits.saturating_add(figures.misses);
        let own = [figures.keys, figures.bytes, reads, figures.evictions, *recent];
        std::array::from_fn(|index| sums[index] + own[index] as f64)
    })
}

/// Folds sorted rows until at most `rows_max` remain.
pub(super) fn fold(rows: &mut Vec<Row>, rows_max: usize) {
    let totals = measures(rows);
    for limits in LIMITS {
        for database in rows.chunk_by_mut(|a, b| a.database == b.database) {
            Fold { limits, totals }.visit(database, 0);
        }
        merge_equal(rows);
        if rows.len() <= rows_max {
            return;
        }
    }
}

/// The word at this offset, with the separator behind it.
fn word_at(row: &Row, offset: usize) -> &[u8] {
    let rest = &row.shape[offset..];
    &rest[..rest.len().min(length_until(rest, ends_word) + 1)]
}

fn branches(rows: &mut [Row], offset: usize) -> impl Iterator<Item = &mut [Row]> {
    rows.chunk_by_mut(move |a, b| word_at(a, offset) == word_at(b, offset))
}

fn is_family(branch: &[Row], offset: usize) -> bool {
    branch.len() >= FAMILY_ROWS_MIN
        || branch.iter().any(|row| row.shape[offset..].iter().copied().any(is_wildcard))
}

struct Fold {
    limits: Limits,
    totals: Measures,
}

impl Fold {
    /// Folds sorted rows whose shapes are equal up to this offset.
    fn visit(&self, rows: &mut [Row], offset: usize) {
        if rows.len() < 2 {
            return;
        }
        let (mut singles, mut families, mut has_folded) = (0, 0, false);
        for branch in branches(rows, offset) {
            *(if is_family(branch, offset) { &mut families } else { &mut singles }) += 1;
            has_folded |= branch[0].shape.get(offset) == Some(&FOLDED);
        }
        let folds_singles = has_folded || singles > self.limits.branches_max;
        let folds_families = families > self.limits.branches_max;
        if folds_singles || folds_families {
            for branch in branches(rows, offset) {
                let is_folded = if is_family(branch, offset) {
                    folds_families && !self.is_large(branch)
                } else {
                    folds_singles
                };
                if is_folded {
                    for row in branch {
                        self.put_wildcard(&mut row.shape, offset);
                    }
                }
            }
            rows.sort_by(|a, b| a.shape.cmp(&b.shape));
        }
        for branch in branches(rows, offset) {
            let word = word_at(&branch[0], offset);
            if word.last().copied().is_some_and(ends_word) {
                let next = offset + word.len();
                self.visit(branch, next);
            }
        }
    }

    fn is_large(&self, branch: &[Row]) -> bool {
        let mut pairs = measures(branch).into_iter().zip(self.totals);
        pairs.any(|(own, total)| own > total * self.limits.share_min)
    }

    /// Replaces the rest of a part, or that of the whole shape if no branch is allowed.
    fn put_wildcard(&self, shape: &mut Vec<u8>, offset: usize) {
        let keeps_suffix = self.limits.branches_max > 0;
        let length = length_until(&shape[offset..], |byte| keeps_suffix && ends_part(byte));
        if length > 0 || !keeps_suffix {
            shape.splice(offset..offset + length, [FOLDED]);
        }
    }
}
