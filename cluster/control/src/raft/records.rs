//! Defines the records of the Raft log's file. Replaying them in order gives the vote and the entries.

use std::collections::VecDeque;

use openraft::EntryPayload;
use ringlane_cluster_core::Topology;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::wire::{Malformed, Reader, Wire};

use super::encoding::{Ballot, Id, read_entries, write_entries};
use super::{ENTRIES_MAX, LogEntry, LogId, Vote, index_of};

/// What a file of the log holds, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    Vote(Vote),
    Entries(Vec<LogEntry>),
    /// Truncates the entries from this index on, which a former leader did not commit.
    Cut(u64),
    /// The entries up to this one are covered by the snapshot.
    Purged(LogId),
}

impl Wire<'_> for Record {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Vote(vote) => {
                0u8.write(out);
                Ballot(*vote).write(out);
            }
            Self::Entries(entries) => {
                1u8.write(out);
                write_entries(entries, out);
            }
            Self::Cut(index) => {
                2u8.write(out);
                index.write(out);
            }
            Self::Purged(id) => {
                3u8.write(out);
                Id(*id).write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match u8::read(from)? {
            0 => Self::Vote(Ballot::read(from)?.0),
            1 => Self::Entries(read_entries(from)?),
            2 => Self::Cut(Wire::read(from)?),
            3 => Self::Purged(Id::read(from)?.0),
            4.. => return Err(Malformed::Meaningless),
        })
    }
}

/// The state that results from all records.
#[derive(Debug, Default)]
pub struct StoredState {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub entries: VecDeque<LogEntry>,
}

impl StoredState {
    /// The number of the first entry that is there, or would be.
    pub fn first(&self) -> u64 {
        self.purged.map_or(0, |id| id.index + 1)
    }

    pub fn last(&self) -> Option<LogId> {
        self.entries.back().map(|entry| entry.log_id).or(self.purged)
    }

    /// Applies the entries after `applied` to a copy of `table`, whether or not they are committed. Returns the last
    /// entry and the result, or `None` if the log is empty or does not continue from `applied`.
    pub fn replay(&self, applied: LogIndex, table: &Topology) -> Option<(LogId, Topology)> {
        let last = self.last().filter(|last| index_of(last) >= applied)?;
        let skipped = usize::try_from(applied.0.checked_sub(self.first())?).ok()?;
        let mut table = table.clone();
        for entry in self.entries.iter().skip(skipped) {
            if let EntryPayload::Normal(entry) = &entry.payload {
                table.apply(entry);
            }
        }
        Some((last, table))
    }

    pub fn take(&mut self, record: Record) -> Result<(), Malformed> {
        match record {
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Entries(entries) => {
                let next = self.first() + self.entries.len() as u64;
                if entries.first().is_some_and(|entry| entry.log_id.index != next) {
                    return Err(Malformed::Meaningless);
                }
                self.entries.extend(entries);
            }
            Record::Cut(index) => {
                let stay = index.saturating_sub(self.first());
                self.entries.truncate(usize::try_from(stay).unwrap_or(usize::MAX));
            }
            Record::Purged(id) => {
                while self.entries.front().is_some_and(|entry| entry.log_id.index <= id.index) {
                    self.entries.pop_front();
                }
                self.purged = Some(id);
            }
        }
        Ok(())
    }

    /// The fewest records that reproduce this state.
    pub fn records(&mut self) -> Vec<Record> {
        let mut records: Vec<Record> = Vec::new();
        records.extend(self.vote.map(Record::Vote));
        records.extend(self.purged.map(Record::Purged));
        let entries = self.entries.make_contiguous().chunks(ENTRIES_MAX);
        records.extend(entries.map(|entries| Record::Entries(entries.to_vec())));
        records
    }
}

#[cfg(test)]
mod tests {
    use openraft::LeaderId;
    use ringlane_cluster_core::Entry;
    use ringlane_cluster_core::classes::{CLASSES_BYTES_MAX, ClassesChange};
    use ringlane_cluster_core::wire::{bytes_of, read_whole};

    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId::new(term, 7), index)
    }

    fn entries(term: u64, indices: std::ops::Range<u64>) -> Record {
        let blank = |index| LogEntry { log_id: id(term, index), payload: EntryPayload::Blank };
        Record::Entries(indices.map(blank).collect())
    }

    fn numbers(held: &StoredState) -> Vec<(u64, u64)> {
        held.entries.iter().map(|e| (e.log_id.leader_id.term, e.log_id.index)).collect()
    }

    #[test]
    fn the_largest_record_fits_into_a_frame_and_the_longest_released_one_is_read() {
        let change = ClassesChange::new(0, vec![0; CLASSES_BYTES_MAX].into()).unwrap();
        let payload = EntryPayload::Normal(Entry::Classes(change));
        let entry = |index| LogEntry { log_id: id(1, index), payload: payload.clone() };
        let largest = Record::Entries((0..ENTRIES_MAX as u64).map(entry).collect());
        for record in [largest, entries(1, 0..32)] {
            let bytes = bytes_of(&record);
            assert!(bytes.len() + 1024 <= 4 << 20, "a message also needs room for its header");
            assert_eq!(read_whole(&bytes), Ok(record));
        }
    }

    #[test]
    fn a_replay_needs_a_log_that_continues_from_the_applied_entry() {
        let last = |held: &StoredState, applied| {
            held.replay(LogIndex(applied), &Topology::default()).map(|(last, _)| last.index)
        };
        let mut held = StoredState::default();
        assert_eq!(last(&held, 0), None);
        held.take(entries(1, 0..5)).unwrap();
        assert_eq!([0, 5, 6].map(|applied| last(&held, applied)), [Some(4), Some(4), None]);
        held.take(Record::Purged(id(1, 1))).unwrap();
        assert_eq!([1, 2].map(|applied| last(&held, applied)), [None, Some(4)]);
    }

    #[test]
    fn records_make_the_same_log_however_they_are_written() {
        let mut held = StoredState::default();
        let vote = Vote::new(2, 7);
        let records = [
            Record::Vote(vote),
            entries(1, 0..5),
            Record::Cut(3),
            entries(2, 3..6),
            Record::Purged(id(1, 1)),
        ];
        for record in records {
            assert_eq!(read_whole(&bytes_of(&record)), Ok(record.clone()));
            held.take(record).unwrap();
        }
        assert_eq!(numbers(&held), [(1, 2), (2, 3), (2, 4), (2, 5)]);
        assert_eq!((held.last(), held.vote), (Some(id(2, 5)), Some(vote)));
        let mut again = StoredState::default();
        held.records().into_iter().for_each(|record| again.take(record).unwrap());
        assert_eq!((numbers(&again), again.purged), (numbers(&held), held.purged));
        assert_eq!(held.take(entries(2, 8..9)), Err(Malformed::Meaningless), "a hole");
        // A snapshot from the leader reaches beyond all entries.
        held.take(Record::Purged(id(3, 9))).unwrap();
        held.take(entries(3, 10..11)).unwrap();
        assert_eq!(numbers(&held), [(3, 10)]);
    }
}
