//! Keeps a replica's history, which is the last group number of each epoch, and its replication log, which holds the
//! newest effect groups so that other replicas can catch up.

use std::collections::VecDeque;

use super::backlog::{Backlog, BorrowedGroup, Offset};
use super::message::{FRAME_BYTES, FRAME_GROUPS_MAX};
use crate::ids::Epoch;
use crate::rules::{Rule, holds};
use crate::wire::{Malformed, Reader, Wire, write_short_length};

/// The number of epochs that a replica remembers. A replica that is older than all of them needs a full sync.
const EPOCHS_MAX: usize = 64;

/// The length of a chain, which bounds the steps to find a group for a retransmission.
const CHAIN_GROUPS_MAX: u64 = 16;

/// Identifies a group. Numbers continue across epochs, and two epochs may use the same one, so both are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct GroupId {
    pub epoch: Epoch,
    pub number: u64,
}

/// No shard changes this often, and adding to such a number cannot overflow.
pub(super) const NUMBER_MAX: u64 = 1 << 60;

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

    fn copy_of(group: BorrowedGroup<'_>) -> Self;

    /// Whether it is too long to send at once, which implies more than `FRAME_BYTES`.
    fn is_long(&self) -> bool {
        false
    }
}

/// The last number of each epoch, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct History {
    /// The end of the newest epoch, or the default before the first group. Every write reads it, so it is kept inline.
    last: GroupId,
    earlier: VecDeque<GroupId>,
    /// Numbers up to here are of epochs no longer remembered.
    forgotten: u64,
}

impl History {
    #[inline]
    pub fn last(&self) -> GroupId {
        self.last
    }

    fn ends(&self) -> impl Iterator<Item = &GroupId> {
        self.earlier.iter().chain((self.last.number > 0).then_some(&self.last))
    }

    /// Takes the group that follows the last one.
    #[inline]
    pub fn push(&mut self, place: GroupId) {
        let previous = std::mem::replace(&mut self.last, place);
        if previous.epoch == place.epoch || previous.number == 0 {
            return;
        }
        self.earlier.push_back(previous);
        if self.earlier.len() >= EPOCHS_MAX
            && let Some(oldest) = self.earlier.pop_front()
        {
            self.forgotten = oldest.number;
        }
    }

    /// Takes the groups of the last epoch up to this number, if there can be such groups.
    pub(crate) fn advance(&mut self, number: u64) {
        if self.last.number > 0 && (self.last.number..=NUMBER_MAX).contains(&number) {
            self.last.number = number;
        }
    }

    /// Marks this replica as diverged, by ending it with a group of this epoch that no other replica has.
    fn part(&mut self, epoch: Epoch) {
        let forgotten = self.last.number;
        let last = GroupId { epoch, number: forgotten + 1 };
        *self = Self { last, earlier: VecDeque::new(), forgotten };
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
        let end = self.ends().find(|end| end.number >= place.number);
        end.is_some_and(|end| end.epoch == place.epoch)
    }
}

impl Wire<'_> for History {
    fn write(&self, out: &mut Vec<u8>) {
        self.forgotten.write(out);
        write_short_length(self.ends().count(), out);
        self.ends().for_each(|end| end.write(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let forgotten = Wire::read(from)?;
        let mut ends: Vec<GroupId> = from.list(EPOCHS_MAX)?;
        let in_order = ends.is_sorted_by(|a, b| a.epoch < b.epoch && a.number < b.number);
        let last = ends.last().copied().unwrap_or_default().number;
        let is_sound = in_order && ends.first().is_none_or(|end| end.number > forgotten);
        if !is_sound || last < forgotten {
            return Err(Malformed::Meaningless);
        }
        Ok(Self { last: ends.pop().unwrap_or_default(), earlier: ends.into(), forgotten })
    }
}

/// Consecutive groups in the backlog, each of which points to the one before it.
#[derive(Clone, Copy, Debug)]
struct Chain {
    first: u64,
    last: u64,
    /// The record of the last group.
    newest: Offset,
}

/// A replica's history with its newest groups.
#[derive(Clone, Debug)]
pub struct Log<P> {
    history: History,
    /// Each retained group is either here, or in the lane's backlog as part of a chain.
    groups: VecDeque<Group<P>>,
    chains: VecDeque<Chain>,
    /// The newest chain is kept inline, so that most writes touch no other memory of the log.
    open_chain: Option<Chain>,
    bytes: usize,
}

impl<P: Payload> Log<P> {
    pub fn new(history: History) -> Self {
        Self {
            history,
            groups: VecDeque::new(),
            chains: VecDeque::new(),
            open_chain: None,
            bytes: 0,
        }
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn last(&self) -> GroupId {
        self.history.last()
    }

    /// The size of the retained groups outside the backlog.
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
        self.trim_up_to(u64::MAX, bytes_max);
    }

    /// Like `trim`, but keeps the groups after `number`.
    pub fn trim_up_to(&mut self, number: u64, bytes_max: usize) {
        while self.bytes > bytes_max
            && self.groups.front().is_some_and(|group| group.place.number <= number)
            && let Some(group) = self.groups.pop_front()
        {
            self.bytes -= group.payload.bytes();
        }
    }

    /// Takes the next group, whose bytes the backlog keeps.
    #[inline]
    pub fn push_to_backlog(
        &mut self,
        place: GroupId,
        group: BorrowedGroup<'_>,
        backlog: &mut Backlog,
    ) {
        self.history.push(place);
        let number = place.number;
        if let Some(chain) = &mut self.open_chain
            && chain.last + 1 == number
            && number - chain.first < CHAIN_GROUPS_MAX
        {
            (chain.last, chain.newest) = (number, backlog.push(group, chain.newest));
            return;
        }
        if self.chains.len() == self.chains.capacity() {
            self.prune(backlog);
            self.chains.reserve(self.chains.len() / 8);
        }
        let newest = backlog.push(group, Offset::default());
        self.chains.extend(self.open_chain.replace(Chain { first: number, last: number, newest }));
    }

    /// Forgets the groups that the backlog has dropped, and all before them.
    #[cold]
    pub fn prune(&mut self, backlog: &Backlog) {
        let dropped = self.chains.partition_point(|chain| !backlog.has(chain.newest));
        let open = self.open_chain.take_if(|chain| !backlog.has(chain.newest));
        let Some(Chain { last, .. }) = self.chains.drain(..dropped).chain(open).next_back() else {
            return;
        };
        let older = self.groups.partition_point(|group| group.place.number < last);
        self.bytes -= self.groups.drain(..older).map(|group| group.payload.bytes()).sum::<usize>();
        if self.chains.len() < self.chains.capacity() / 4 {
            self.chains.shrink_to(2 * self.chains.len());
        }
    }

    /// One frame's worth of the groups after `number`, up to `until`, with the id of the group before them. Returns
    /// `None` if one of them is no longer retained.
    pub fn after(
        &self,
        number: u64,
        until: u64,
        backlog: &Backlog,
    ) -> Option<(GroupId, Vec<Group<P>>)> {
        let before = self.place_of(number)?;
        let (mut groups, mut bytes) = (Vec::new(), 0);
        for number in (number + 1..=until).take(FRAME_GROUPS_MAX) {
            let group = self.get(number, backlog)?;
            bytes += group.payload.bytes();
            groups.push(group);
            if bytes >= FRAME_BYTES {
                break;
            }
        }
        Some((before, groups))
    }

    fn get(&self, number: u64, backlog: &Backlog) -> Option<Group<P>> {
        // No search is needed unless later groups are in the backlog.
        let later = self.last().number.checked_sub(number)? as usize;
        let guess = self.groups.len().checked_sub(later + 1);
        let guess = guess.filter(|at| self.groups[*at].place.number == number);
        let search = || self.groups.binary_search_by_key(&number, |it| it.place.number).ok();
        if let Some(at) = guess.or_else(search) {
            return Some(self.groups[at].clone());
        }
        let at = self.chains.partition_point(|chain| chain.last < number);
        let chain = self
            .chains
            .get(at)
            .or(self.open_chain.as_ref())
            .filter(|it| (it.first..=it.last).contains(&number))?;
        let offset =
            (number..chain.last).try_fold(chain.newest, |later, _| backlog.previous(later))?;
        Some(Group { place: self.place_of(number)?, payload: backlog.get(offset)? })
    }

    fn place_of(&self, number: u64) -> Option<GroupId> {
        if number == 0 {
            return Some(GroupId::default());
        }
        let end = self.history.ends().find(|end| end.number >= number)?;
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

        fn copy_of(group: BorrowedGroup<'_>) -> Self {
            group.made_at.0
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
        let backlog = &Backlog::default();
        assert!(log.after(1, 4, backlog).is_none());
        let (before, groups) = log.after(2, 4, backlog).unwrap();
        assert_eq!((before, groups.len(), groups[0].payload), (place(1, 2), 2, 3));
        assert_eq!(log.after(3, 4, backlog).unwrap().0, place(3, 3));
        assert_eq!(log.after(2, 3, backlog).unwrap().1.len(), 1);
        assert_eq!(log.after(4, 4, backlog).unwrap().1, []);
    }

    #[test]
    fn a_frame_joins_groups_from_the_backlog_with_the_others() {
        let (mut log, backlog) = (log(&[(1, 1)]), &mut Backlog::default());
        log.push_to_backlog(
            place(1, 2),
            BorrowedGroup { bytes: &[], made_at: ringlane_base::Millis(2) },
            backlog,
        );
        log.push(Group { place: place(2, 3), payload: 3 });
        let expected = [(1, 1), (1, 2), (2, 3)]
            .map(|(epoch, it)| Group { place: place(epoch, it), payload: it });
        assert_eq!(log.after(0, 3, backlog).unwrap().1, expected);
        backlog.trim(0);
        assert!(log.after(0, 3, backlog).is_none());
        log.prune(backlog);
        assert_eq!((log.bytes(), &log.after(2, 3, backlog).unwrap().1[..]), (10, &expected[2..]));
    }

    #[test]
    fn logs_that_share_a_backlog_find_each_of_their_retained_groups() {
        let (mut logs, backlog) = ([log(&[]), log(&[])], &mut Backlog::default());
        for number in 1..=10 * CHAIN_GROUPS_MAX {
            for (id, log) in (0..).zip(&mut logs) {
                let (place, payload) = (place(1, number), 2 * number + id);
                if payload % 41 == 0 {
                    log.push(Group { place, payload });
                } else {
                    let made_at = ringlane_base::Millis(payload);
                    log.push_to_backlog(
                        place,
                        BorrowedGroup { bytes: &[0; 999], made_at },
                        backlog,
                    );
                }
                backlog.trim(100_000);
                for wanted in 1..=number {
                    match log.get(wanted, backlog) {
                        Some(group) => assert_eq!(group.payload, 2 * wanted + id),
                        None => assert!(wanted + 45 < number, "{wanted} of {number}"),
                    }
                }
            }
        }
        assert!(logs[0].get(1, backlog).is_none());
    }

    #[test]
    fn a_replica_of_a_forgotten_epoch_counts_as_diverged() {
        let places: Vec<(u64, u64)> = (1..=100).map(|at| (at, at)).collect();
        let log = log(&places);
        assert!(log.history().has(place(99, 99)) && !log.history().has(place(3, 3)));
        assert!(!log.history().has(place(0, 0)));
    }
}
