//! Keeps a replica's history, which is the last group number of each epoch, and its replication log, which holds the
//! newest effect groups so that other replicas can catch up.

use std::collections::VecDeque;

use super::message::{FRAME_BYTES, FRAME_GROUPS_MAX};
use crate::ids::Epoch;
use crate::rules::{Rule, holds};
use crate::wire::{Malformed, Reader, Wire, write_short_length};

/// The number of epochs that a replica remembers. A replica that is older than all of them needs a full sync.
const EPOCHS_MAX: usize = 64;

/// Identifies a group. Numbers continue across epochs, and two epochs may use the same one, so both are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct GroupId {
    pub epoch: Epoch,
    pub number: u64,
}

/// No shard changes this often, and adding to such a number cannot overflow.
const NUMBER_MAX: u64 = 1 << 60;

impl Wire<'_> for GroupId {
    fn write(&self, out: &mut Vec<u8>) {
        self.epoch.write(out);
        self.number.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let place = Self { epoch: Wire::read(from)?, number: Wire::read(from)? };
        if place.number <= NUMBER_MAX { Ok(place) } else { Err(Malformed::Meaningless) }
    }
}

/// The effects of one command, transaction or script, which are applied atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<P> {
    pub place: GroupId,
    pub payload: P,
}

/// The content of a group, which the store produces and applies.
pub trait Payload: Clone {
    /// Its size in memory.
    fn bytes(&self) -> usize;

    /// Whether it is too long to send at once, which implies more than `FRAME_BYTES`.
    fn is_long(&self) -> bool {
        false
    }
}

/// The last number of each epoch, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct History {
    ends: VecDeque<GroupId>,
    /// Numbers up to here are of epochs no longer remembered.
    forgotten: u64,
}

impl History {
    pub fn last(&self) -> GroupId {
        self.ends.back().copied().unwrap_or_default()
    }

    /// Takes the group that follows the last one.
    pub fn push(&mut self, place: GroupId) {
        match self.ends.back_mut() {
            Some(end) if end.epoch == place.epoch => end.number = place.number,
            Some(_) | None => self.ends.push_back(place),
        }
        if self.ends.len() > EPOCHS_MAX
            && let Some(oldest) = self.ends.pop_front()
        {
            self.forgotten = oldest.number;
        }
    }

    /// Marks this replica as diverged, by ending it with a group of this epoch that no other replica has.
    fn part(&mut self, epoch: Epoch) {
        let last = self.last().number;
        (self.forgotten, self.ends) = (last, [GroupId { epoch, number: last + 1 }].into());
    }

    /// Whether the replica has this very group. Two replicas that share a group also share all groups before it.
    pub fn has(&self, place: GroupId) -> bool {
        if !holds(Rule::CompareEpochs) {
            return place.number <= self.last().number;
        }
        if !holds(Rule::CompareHistories) {
            return place <= self.last();
        }
        if place.number <= self.forgotten {
            return place == GroupId::default() && self.forgotten == 0;
        }
        let end = self.ends.iter().find(|end| end.number >= place.number);
        end.is_some_and(|end| end.epoch == place.epoch)
    }
}

impl Wire<'_> for History {
    fn write(&self, out: &mut Vec<u8>) {
        self.forgotten.write(out);
        write_short_length(self.ends.len(), out);
        self.ends.iter().for_each(|end| end.write(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let forgotten = Wire::read(from)?;
        let ends: Vec<GroupId> = from.list(EPOCHS_MAX)?;
        let in_order = ends.is_sorted_by(|a, b| a.epoch < b.epoch && a.number < b.number);
        let last = ends.last().copied().unwrap_or_default().number;
        let is_sound = in_order && ends.first().is_none_or(|end| end.number > forgotten);
        if !is_sound || last < forgotten {
            return Err(Malformed::Meaningless);
        }
        Ok(Self { ends: ends.into(), forgotten })
    }
}

/// A replica's history with its newest groups.
#[derive(Clone, Debug)]
pub struct Log<P> {
    history: History,
    groups: VecDeque<Group<P>>,
    bytes: usize,
}

impl<P: Payload> Log<P> {
    pub fn new(history: History) -> Self {
        Self { history, groups: VecDeque::new(), bytes: 0 }
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn last(&self) -> GroupId {
        self.history.last()
    }

    /// The size of the retained groups.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Makes this replica diverge from all others, so that they need a full sync.
    pub fn part(&mut self, epoch: Epoch) {
        *self = Self::new(std::mem::take(&mut self.history));
        self.history.part(epoch);
    }

    pub fn push(&mut self, group: Group<P>) {
        self.history.push(group.place);
        self.bytes += group.payload.bytes();
        self.groups.push_back(group);
    }

    /// Forgets the oldest groups until the rest takes no more than this.
    pub fn trim(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(group) = self.groups.pop_front()
        {
            self.bytes -= group.payload.bytes();
        }
    }

    /// The number just before the first retained group.
    fn kept_after(&self) -> u64 {
        self.last().number - self.groups.len() as u64
    }

    /// Whether all groups after this number are retained.
    pub fn reaches(&self, number: u64) -> bool {
        number >= self.kept_after()
    }

    /// One frame's worth of the groups after `number`, up to `until`, with the id of the group before them.
    pub fn after(&self, number: u64, until: u64) -> Option<(GroupId, Vec<Group<P>>)> {
        let from = number.checked_sub(self.kept_after())? as usize;
        let wanted = (until.saturating_sub(number) as usize).min(FRAME_GROUPS_MAX);
        let before = self.place_of(number)?;
        let mut bytes = 0;
        let fits = |group: &&Group<P>| {
            let fits = bytes < FRAME_BYTES;
            bytes += group.payload.bytes();
            fits
        };
        Some((
            before,
            self.groups.iter().skip(from).take(wanted).take_while(fits).cloned().collect(),
        ))
    }

    fn place_of(&self, number: u64) -> Option<GroupId> {
        if number == 0 {
            return Some(GroupId::default());
        }
        let end = self.history.ends.iter().find(|end| end.number >= number)?;
        (number > self.history.forgotten).then_some(GroupId { epoch: end.epoch, number })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Payload for u64 {
        fn bytes(&self) -> usize {
            10
        }
    }

    fn place(epoch: u64, number: u64) -> GroupId {
        GroupId { epoch: Epoch(epoch), number }
    }

    fn log(places: &[(u64, u64)]) -> Log<u64> {
        let mut log = Log::new(History::default());
        for (epoch, number) in places {
            log.push(Group { place: place(*epoch, *number), payload: *number });
        }
        log
    }

    #[test]
    fn diverged_replicas_are_distinguished_from_lagging_ones() {
        let primary = log(&[(1, 1), (1, 2), (3, 3), (3, 4)]);
        for (epoch, number, has) in [
            (0, 0, true),
            (1, 2, true),
            (1, 3, false), // Looks older than (3, 4), and is of another history.
            (2, 3, false),
            (3, 3, true),
            (3, 5, false),
        ] {
            assert_eq!(primary.history().has(place(epoch, number)), has, "({epoch}, {number})");
        }
    }

    #[test]
    fn what_was_trimmed_is_not_given() {
        let mut log = log(&[(1, 1), (1, 2), (3, 3), (3, 4)]);
        log.trim(25);
        assert!(log.reaches(2) && !log.reaches(1) && log.after(1, 4).is_none());
        let (before, groups) = log.after(2, 4).unwrap();
        assert_eq!((before, groups.len(), groups[0].payload), (place(1, 2), 2, 3));
        assert_eq!(log.after(3, 4).unwrap().0, place(3, 3));
        assert_eq!(log.after(2, 3).unwrap().1.len(), 1);
        assert!(log.after(4, 4).unwrap().1.is_empty());
    }

    #[test]
    fn a_replica_of_a_forgotten_epoch_counts_as_diverged() {
        let places: Vec<(u64, u64)> = (1..=100).map(|at| (at, at)).collect();
        let log = log(&places);
        assert!(log.history().has(place(99, 99)) && !log.history().has(place(3, 3)));
        assert!(!log.history().has(place(0, 0)));
    }
}
