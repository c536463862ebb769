//! This module holds the invalidations that wait to be written to this lane's tracking clients.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::backlog::{Backlog, End};
use ringlane_message::by_prefix::prefixes_of;
use ringlane_message::notes::{Changed, Invalid, Reader, Sweep};
use ringlane_message::relays::Relay;

/// The most invalidations that one turn sends, or that wait in one queue. Any more are replaced by a single flush.
pub(crate) const INVALIDATIONS_MAX: usize = 1 << 16;
/// How many connections a slice writes to before the lane polls its sockets again. Each takes about 100 ns.
pub const INVALIDATIONS_PER_SLICE: usize = 1024;

/// What a client must remove from its cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// A key that the client has read.
    Read(Rc<[Changed]>),
    /// Keys that match a prefix that the client tracks.
    Prefixed(Rc<[Changed]>),
    All(Option<Sweep>),
}

/// The next thing that the lane must do for the queue.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    Invalidate(Reader, Invalidation),
    /// Invalidations of this many bytes from this lane have been written and can be acknowledged.
    Written(LaneId, usize),
    /// Everything before this relay has been written or passed on.
    Relayed(Relay),
}

enum Entry {
    Invalidate(Vec<Reader>, Invalidation),
    Written(LaneId, usize),
    Relayed(Relay),
}

/// This lane's tracking clients, and the invalidations for them in order of arrival.
#[derive(Default)]
pub struct Queue {
    clients: BTreeSet<ConnectionId>,
    /// The BCAST clients, by prefix. A client counts twice if it has added a prefix again that is yet to be removed.
    by_prefix: BTreeMap<Bytes, BTreeMap<ConnectionId, u32>>,
    entries: Backlog<Entry>,
    /// The last sweep that has been queued.
    swept: Option<Sweep>,
}

impl Queue {
    /// Adds a client, or more prefixes for a known one.
    pub(crate) fn add_client(&mut self, id: ConnectionId, prefixes: &[Bytes]) {
        self.clients.insert(id);
        for prefix in prefixes {
            *self.by_prefix.entry(prefix.clone()).or_default().entry(id).or_default() += 1;
        }
    }

    pub(crate) fn remove_client(&mut self, id: ConnectionId, prefixes: &BTreeSet<Bytes>) {
        self.clients.remove(&id);
        self.remove_prefixes(id, prefixes);
    }

    pub(crate) fn remove_prefixes(&mut self, id: ConnectionId, prefixes: &BTreeSet<Bytes>) {
        for prefix in prefixes {
            let ids = self.by_prefix.get_mut(prefix).expect("the client tracks this prefix");
            if let Some(count @ 2..) = ids.remove(&id) {
                ids.insert(id, count - 1);
            }
            if ids.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
    }

    /// Queues invalidations from another lane, which are acknowledged once they have been written.
    pub fn receive(&mut self, from: LaneId, invalid: Invalid) {
        let cost = invalid.cost();
        self.push(invalid);
        self.entries.push(Entry::Written(from, cost));
    }

    pub fn push(&mut self, invalid: Invalid) {
        if self.entries.len() >= INVALIDATIONS_MAX {
            return self.push_all(None);
        }
        match invalid {
            Invalid::Read { key, by, writer } => {
                let keys = Rc::new([Changed { key, writer, database: None }]);
                self.entries.push(Entry::Invalidate(by, Invalidation::Read(keys)));
            }
            Invalid::Changed(keys) => {
                let mut matching: BTreeMap<&Bytes, Vec<Changed>> = BTreeMap::new();
                for changed in &keys {
                    for (prefix, _) in prefixes_of(&self.by_prefix, &changed.key) {
                        matching.entry(prefix).or_default().push(changed.clone());
                    }
                }
                for (prefix, keys) in matching {
                    let to = self.by_prefix[prefix].keys().copied().map(Reader::from).collect();
                    self.entries.push(Entry::Invalidate(to, Invalidation::Prefixed(keys.into())));
                }
            }
        }
    }

    /// Queues a flush for all clients. It replaces all waiting invalidations, unless another lane has reported the same
    /// sweep: clients skip that, and would never learn of the changes since.
    pub fn push_all(&mut self, sweep: Option<Sweep>) {
        let sweep = sweep.filter(|_| self.entries.len() < INVALIDATIONS_MAX);
        let flush = Entry::Invalidate(
            self.clients.iter().copied().map(Reader::from).collect(),
            Invalidation::All(sweep),
        );
        if sweep.is_some() && sweep <= self.swept {
            self.entries.push(flush);
            return;
        }
        self.swept = self.swept.max(sweep);
        for before in self.entries.replace_all(flush) {
            match before {
                Entry::Invalidate(..) => {}
                Entry::Written(..) | Entry::Relayed(_) => self.entries.push(before),
            }
        }
    }

    /// Queues a relay behind the invalidations that arrived before it.
    pub fn push_relay(&mut self, relay: Relay) {
        self.entries.push(Entry::Relayed(relay));
    }

    /// Takes the next output, unless the budget is used up. Each `Output::Invalidate` costs one unit.
    pub fn pop(&mut self, budget: &mut usize) -> Option<Output> {
        while *budget > 0
            && let Some(entry) = self.entries.pop()
        {
            match entry {
                Entry::Invalidate(mut to, invalidation) => {
                    let Some(id) = to.pop() else { continue };
                    *budget -= 1;
                    if !to.is_empty() {
                        self.entries.put_back(Entry::Invalidate(to, invalidation.clone()));
                    }
                    return Some(Output::Invalidate(id, invalidation));
                }
                Entry::Written(from, cost) => return Some(Output::Written(from, cost)),
                Entry::Relayed(relay) => return Some(Output::Relayed(relay)),
            }
        }
        if self.entries.is_empty() {
            // A long queue takes megabytes.
            self.entries.shrink_to(INVALIDATIONS_PER_SLICE);
        }
        None
    }

    #[inline]
    pub fn clients(&self) -> usize {
        self.clients.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    pub fn end(&self) -> End {
        self.entries.end()
    }

    #[inline]
    pub fn has_passed(&self, end: End) -> bool {
        self.entries.has_passed(end)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::{bytes, id};

    use super::*;

    fn read(by: &[u32]) -> Invalid {
        Invalid::Read {
            key: bytes("k"),
            by: by.iter().copied().map(id).map(Reader::from).collect(),
            writer: None,
        }
    }

    fn drain(queue: &mut Queue, mut budget: usize) -> Vec<Output> {
        std::iter::from_fn(|| queue.pop(&mut budget)).collect()
    }

    #[test]
    fn an_invalidation_is_acknowledged_after_its_last_slice() {
        let mut queue = Queue::default();
        queue.receive(LaneId(1), read(&[1, 2, 3]));
        let end = queue.end();
        assert!(matches!(
            drain(&mut queue, 2)[..],
            [Output::Invalidate(..), Output::Invalidate(..)]
        ));
        assert!(!queue.has_passed(end));
        assert!(matches!(drain(&mut queue, 2)[..], [Output::Invalidate(..), Output::Written(..)]));
        assert!(queue.has_passed(end));
    }

    #[test]
    fn a_broadcast_client_gets_only_the_keys_with_its_prefix() {
        let mut queue = Queue::default();
        queue.add_client(id(1), &[bytes("a")]);
        queue.add_client(id(2), &[bytes("c")]);
        let changed = |key| Changed { key: bytes(key), writer: None, database: None };
        queue.push(Invalid::Changed(vec![changed("a1"), changed("b1")]));
        let expected = Invalidation::Prefixed(Rc::new([changed("a1")]));
        assert_eq!(drain(&mut queue, 9), [Output::Invalidate(id(1).into(), expected)]);
    }

    #[test]
    fn a_sweep_that_clients_skip_does_not_replace_a_later_change() {
        let mut queue = Queue::default();
        queue.add_client(id(1), &[]);
        queue.push_all(Some(Sweep(1)));
        assert_eq!(drain(&mut queue, 9).len(), 1);
        queue.push(read(&[1]));
        queue.push_all(Some(Sweep(1)));
        assert!(matches!(drain(&mut queue, 9)[0], Output::Invalidate(_, Invalidation::Read(_))));
    }

    #[test]
    fn a_full_queue_becomes_one_flush_and_keeps_its_acknowledgements() {
        let mut queue = Queue::default();
        queue.add_client(id(1), &[]);
        queue.receive(LaneId(1), read(&[1]));
        (1..INVALIDATIONS_MAX).for_each(|_| queue.push(read(&[1])));
        let flush = Output::Invalidate(id(1).into(), Invalidation::All(None));
        assert_eq!(drain(&mut queue, 9), [flush, Output::Written(LaneId(1), read(&[1]).cost())]);
    }
}
