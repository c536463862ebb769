//! This module maps logical databases, which clients select, to the physical numbers that entries carry. A flush gives
//! a logical database a fresh physical number and a swap exchanges two numbers, so both take constant time.

use ringlane_base::{Clock, Database, Due, Now};

use crate::table::summary::DATABASE_BITS;

const PHYSICAL_COUNT: usize = 256;

/// The maximum number of logical databases. The other half of the physical numbers is reserved for flushed databases.
pub const DATABASES_MAX: u8 = 128;

/// The totals of a set of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub keys: usize,
    /// The number of keys with an expiry. `steady` counts those whose expiry uses the monotonic clock.
    pub expiring: usize,
    steady: usize,
    /// Hashes with fields that expire.
    fielded: usize,
    /// The number of keys that start with `OUTBOX_PREFIX`.
    pub outboxes: usize,
    /// Sum of the expiries in milliseconds, each on its own clock, for their average.
    expiry_sum: u128,
}

impl Counts {
    #[inline]
    pub fn add_expiry(&mut self, expiry: Option<Due>) {
        if let Some(due) = expiry {
            self.expiring += 1;
            self.steady += usize::from(due.clock() == Clock::Steady);
            self.expiry_sum += u128::from(due.time().0);
        }
    }

    #[inline]
    pub fn remove_expiry(&mut self, expiry: Option<Due>) {
        if let Some(due) = expiry {
            self.expiring -= 1;
            self.steady -= usize::from(due.clock() == Clock::Steady);
            self.expiry_sum -= u128::from(due.time().0);
        }
    }

    /// Updates the count of hashes with expiring fields, given whether an entry had such fields before and has them
    /// now.
    #[inline]
    pub fn fields_changed(&mut self, before: bool, now: bool) {
        self.fielded = self.fielded + usize::from(now) - usize::from(before);
    }

    fn add(&mut self, others: &Self) {
        self.keys += others.keys;
        self.expiring += others.expiring;
        self.steady += others.steady;
        self.fielded += others.fielded;
        self.outboxes += others.outboxes;
        self.expiry_sum += others.expiry_sum;
    }

    fn subtract(&mut self, others: &Self) {
        self.keys -= others.keys;
        self.expiring -= others.expiring;
        self.steady -= others.steady;
        self.fielded -= others.fielded;
        self.outboxes -= others.outboxes;
        self.expiry_sum -= others.expiry_sum;
    }
}

/// The mapping between logical and physical databases, and the counts of each physical database.
pub struct Databases {
    physical: Vec<u8>,
    logical: [Option<Database>; PHYSICAL_COUNT],
    counts: [Counts; PHYSICAL_COUNT],
    /// Entries of flushed databases that still take memory.
    dead: usize,
    entries: usize,
    expiring: usize,
    fielded: usize,
}

impl Databases {
    pub fn new(count: u8) -> Self {
        assert!((1..=DATABASES_MAX).contains(&count), "a store has 1 to 128 databases");
        let mut logical = [None; PHYSICAL_COUNT];
        for number in 0..count {
            logical[usize::from(number)] = Some(Database(number));
        }
        Self {
            physical: (0..count).collect(),
            logical,
            counts: [Counts::default(); PHYSICAL_COUNT],
            dead: 0,
            entries: 0,
            expiring: 0,
            fielded: 0,
        }
    }

    #[inline]
    pub fn physical(&self, database: Database) -> u8 {
        self.physical[database.index()]
    }

    /// Returns the logical database for a physical number, or None if it was flushed.
    #[inline]
    pub fn logical(&self, physical: u8) -> Option<Database> {
        self.logical[usize::from(physical)]
    }

    fn counts(&self, database: Database) -> &Counts {
        &self.counts[usize::from(self.physical(database))]
    }

    #[inline]
    pub fn keys(&self, database: Database) -> usize {
        self.counts(database).keys
    }

    #[inline]
    pub fn outboxes(&self, database: Database) -> usize {
        self.counts(database).outboxes
    }

    pub fn outboxes_mut(&mut self, physical: u8) -> &mut usize {
        &mut self.counts[usize::from(physical)].outboxes
    }

    pub fn expiring(&self, database: Database) -> usize {
        self.counts(database).expiring
    }

    /// Returns the number of hashes with expiring fields.
    pub fn fielded(&self, database: Database) -> usize {
        self.counts(database).fielded
    }

    /// Returns the average remaining TTL of the keys with an expiry, in milliseconds.
    pub fn average_ttl_ms(&self, database: Database, now: Now) -> u64 {
        let counts = self.counts(database);
        let (count, steady) = (counts.expiring as u128, counts.steady as u128);
        if count == 0 {
            return 0;
        }
        let begun = u128::from(now.wall.0) * (count - steady) + u128::from(now.steady.0) * steady;
        u64::try_from(counts.expiry_sum.saturating_sub(begun) / count).unwrap_or(u64::MAX)
    }

    /// Returns the number of entries in all databases, including flushed ones.
    #[inline]
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// Returns the number of entries with an expiry, including those of flushed databases.
    #[inline]
    pub fn expiring_entries(&self) -> usize {
        self.expiring
    }

    /// Returns the number of hashes with expiring fields, including those of flushed databases.
    pub fn entries_with_expiring_fields(&self) -> usize {
        self.fielded
    }

    /// Returns the number of entries of flushed databases that have not been freed yet.
    #[inline]
    pub fn dead(&self) -> usize {
        self.dead
    }

    #[inline]
    pub fn add_entry(&mut self, physical: u8, expiry: Option<Due>) {
        self.counts[usize::from(physical)].keys += 1;
        self.entries += 1;
        // An entry of a flushed database may be removed and added again, for example by a spill, and is still dead.
        self.dead += usize::from(self.logical[usize::from(physical)].is_none());
        self.add_expiry(physical, expiry);
    }

    #[inline]
    pub fn remove_entry(&mut self, physical: u8, expiry: Option<Due>) {
        self.counts[usize::from(physical)].keys -= 1;
        self.entries -= 1;
        if self.logical[usize::from(physical)].is_none() {
            self.dead -= 1;
        }
        self.remove_expiry(physical, expiry);
    }

    #[inline]
    pub fn add_expiry(&mut self, physical: u8, expiry: Option<Due>) {
        if expiry.is_some() {
            self.counts[usize::from(physical)].add_expiry(expiry);
            self.expiring += 1;
        }
    }

    #[inline]
    pub fn remove_expiry(&mut self, physical: u8, expiry: Option<Due>) {
        if expiry.is_some() {
            self.counts[usize::from(physical)].remove_expiry(expiry);
            self.expiring -= 1;
        }
    }

    /// Updates the counts of hashes with expiring fields, given whether an entry had such fields before and has them
    /// now.
    #[inline]
    pub fn fields_changed(&mut self, physical: u8, before: bool, now: bool) {
        if before != now {
            self.counts[usize::from(physical)].fields_changed(before, now);
            self.fielded = self.fielded + usize::from(now) - usize::from(before);
        }
    }

    /// Adds or subtracts many entries of the first database at once.
    pub fn adjust_totals(&mut self, entries: &Counts, is_added: bool) {
        let counts = &mut self.counts[usize::from(self.physical[0])];
        if is_added {
            counts.add(entries);
            self.entries += entries.keys;
            self.expiring += entries.expiring;
            self.fielded += entries.fielded;
        } else {
            counts.subtract(entries);
            self.entries -= entries.keys;
            self.expiring -= entries.expiring;
            self.fielded -= entries.fielded;
        }
    }

    /// Whether an unused physical number is available for `flush`.
    #[inline]
    pub fn can_flush(&self) -> bool {
        self.spares().next().is_some()
    }

    fn spares(&self) -> impl Iterator<Item = u8> {
        (0..=u8::MAX).filter(|&number| {
            let index = usize::from(number);
            self.logical[index].is_none() && self.counts[index].keys == 0
        })
    }

    /// Empties a logical database by giving it a new physical number, so that its old entries become unreachable.
    /// `can_flush` must be true.
    pub fn flush(&mut self, database: Database) {
        if self.counts(database).keys == 0 {
            return;
        }
        // Prefer a number that has the same bit in `Summary::databases` as the old number.
        let bit = self.physical(database) % DATABASE_BITS;
        let fresh = self
            .spares()
            .min_by_key(|it| it % DATABASE_BITS != bit)
            .expect("the caller checked `can_flush`");
        let old = std::mem::replace(&mut self.physical[database.index()], fresh);
        self.logical[usize::from(fresh)] = Some(database);
        self.logical[usize::from(old)] = None;
        self.dead += self.counts[usize::from(old)].keys;
    }

    /// Resets the counts after all entries of all databases have been detached.
    pub fn forget_all(&mut self) {
        self.counts = [Counts::default(); PHYSICAL_COUNT];
        self.dead = 0;
        self.entries = 0;
        self.expiring = 0;
        self.fielded = 0;
    }

    pub fn swap(&mut self, a: Database, b: Database) {
        self.physical.swap(a.index(), b.index());
        self.logical[usize::from(self.physical(a))] = Some(a);
        self.logical[usize::from(self.physical(b))] = Some(b);
    }

    #[inline]
    pub fn count(&self) -> u8 {
        self.physical.len() as u8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flushed_entry_that_is_rebuilt_still_counts_as_dead() {
        let mut databases = Databases::new(2);
        let physical = databases.physical(Database(0));
        databases.add_entry(physical, None);
        databases.flush(Database(0));
        databases.remove_entry(physical, None);
        databases.add_entry(physical, None);
        assert_eq!((databases.dead(), databases.keys(Database(0))), (1, 0));
    }
}
