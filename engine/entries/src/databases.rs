//! This module maps logical databases, which clients select, to the physical numbers that entries carry. A flush gives
//! a logical database a fresh physical number and a swap exchanges two numbers, so both take constant time.

use ringlane_base::{Clock, Database, Due, Now};

use crate::table::summary::DATABASE_BITS;

const PHYSICAL_COUNT: usize = 256;

/// How many logical databases there can be; the other half of the numbers is for flushed ones.
pub const DATABASES_MAX: u8 = 128;

/// The totals of a set of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub keys: usize,
    /// Those with an expiry, and those of them that go by the steady clock.
    pub expiring: usize,
    steady: usize,
    /// Hashes with fields that expire.
    fielded: usize,
    /// Those whose names begin with `OUTBOX_PREFIX`.
    pub outboxes: usize,
    /// Sum of the expiries in milliseconds, each on its own clock, for their average.
    expiry_sum: u128,
}

impl Counts {
    #[inline]
    pub fn expiry_came(&mut self, expiry: Option<Due>) {
        if let Some(due) = expiry {
            self.expiring += 1;
            self.steady += usize::from(due.clock() == Clock::Steady);
            self.expiry_sum += u128::from(due.time().0);
        }
    }

    #[inline]
    pub fn expiry_went(&mut self, expiry: Option<Due>) {
        if let Some(due) = expiry {
            self.expiring -= 1;
            self.steady -= usize::from(due.clock() == Clock::Steady);
            self.expiry_sum -= u128::from(due.time().0);
        }
    }

    /// Whether an entry had fields that expire, and whether it has now.
    #[inline]
    pub fn fields_changed(&mut self, (before, now): (bool, bool)) {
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

/// The two numberings and what each physical database holds.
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

    /// The logical database of an entry; None if it was flushed.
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

    /// Hashes with fields that expire.
    pub fn fielded(&self, database: Database) -> usize {
        self.counts(database).fielded
    }

    /// The mean time that keys with an expiry have left, in milliseconds.
    pub fn average_ttl_ms(&self, database: Database, now: Now) -> u64 {
        let counts = self.counts(database);
        let (count, steady) = (counts.expiring as u128, counts.steady as u128);
        if count == 0 {
            return 0;
        }
        let begun = u128::from(now.wall.0) * (count - steady) + u128::from(now.steady.0) * steady;
        u64::try_from(counts.expiry_sum.saturating_sub(begun) / count).unwrap_or(u64::MAX)
    }

    /// Entries of all databases, the flushed ones included.
    #[inline]
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// Entries with an expiry, the flushed ones included.
    #[inline]
    pub fn expiring_entries(&self) -> usize {
        self.expiring
    }

    /// Hashes with fields that expire, those of flushed databases included.
    pub fn fielded_entries(&self) -> usize {
        self.fielded
    }

    /// Entries of flushed databases that still take memory.
    #[inline]
    pub fn dead(&self) -> usize {
        self.dead
    }

    #[inline]
    pub fn came(&mut self, physical: u8, expiry: Option<Due>) {
        self.counts[usize::from(physical)].keys += 1;
        self.entries += 1;
        // An entry of a flushed database is counted again when it is rebuilt, for example by a spill.
        self.dead += usize::from(self.logical[usize::from(physical)].is_none());
        self.expiry_came(physical, expiry);
    }

    #[inline]
    pub fn went(&mut self, physical: u8, expiry: Option<Due>) {
        self.counts[usize::from(physical)].keys -= 1;
        self.entries -= 1;
        if self.logical[usize::from(physical)].is_none() {
            self.dead -= 1;
        }
        self.expiry_went(physical, expiry);
    }

    #[inline]
    pub fn expiry_came(&mut self, physical: u8, expiry: Option<Due>) {
        if expiry.is_some() {
            self.counts[usize::from(physical)].expiry_came(expiry);
            self.expiring += 1;
        }
    }

    #[inline]
    pub fn expiry_went(&mut self, physical: u8, expiry: Option<Due>) {
        if expiry.is_some() {
            self.counts[usize::from(physical)].expiry_went(expiry);
            self.expiring -= 1;
        }
    }

    /// Whether an entry had fields that expire, and whether it has now.
    #[inline]
    pub fn fields_changed(&mut self, physical: u8, (before, now): (bool, bool)) {
        if before != now {
            self.counts[usize::from(physical)].fields_changed((before, now));
            self.fielded = self.fielded + usize::from(now) - usize::from(before);
        }
    }

    /// Adds or subtracts many entries of the first database at once.
    pub fn moved(&mut self, entries: &Counts, came: bool) {
        let counts = &mut self.counts[usize::from(self.physical[0])];
        if came {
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

    /// Whether `flush` has a number to give.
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

    /// Empties a logical database: its entries are dead from here on. There must be a number left.
    pub fn flush(&mut self, database: Database) {
        if self.counts(database).keys == 0 {
            return;
        }
        // The database keeps its bit in the summaries of segments, if it can.
        let bit = self.physical(database) % DATABASE_BITS;
        let fresh = self
            .spares()
            .min_by_key(|it| it % DATABASE_BITS != bit)
            .expect("asked with `can_flush`");
        let old = std::mem::replace(&mut self.physical[database.index()], fresh);
        self.logical[usize::from(fresh)] = Some(database);
        self.logical[usize::from(old)] = None;
        self.dead += self.counts[usize::from(old)].keys;
    }

    /// Every entry of every database has been taken away at once.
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
        databases.came(physical, None);
        databases.flush(Database(0));
        databases.went(physical, None);
        databases.came(physical, None);
        assert_eq!((databases.dead(), databases.keys(Database(0))), (1, 0));
    }
}
