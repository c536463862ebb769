//! This module implements the consumer groups of a stream: how far each group has read, its consumers, and the entries
//! that were delivered but not yet acknowledged. The entries themselves are in `stream`.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::Millis;

use super::stream::{
    Stream, StreamId, StreamLog, StreamView, clone_with_capacity, group_key_bytes, id_node_bytes,
};
use super::{Edit, StreamChange, heap_bytes};
use crate::memory::relocation::Defragging;

/// The approximate memory per entry in the map of consumers.
const CONSUMER_NODE_BYTES: usize = 2 * size_of::<Consumer>() + 2 * size_of::<Box<[u8]>>();
/// The memory per pending entry, in the group's map, the index by age and the consumer's set.
const PENDING_BYTES: usize =
    id_node_bytes(size_of::<Pending>()) + id_node_bytes(size_of::<Millis>()) + id_node_bytes(0);

/// A consumer group of a stream.
#[derive(Debug, Default)]
pub struct Group {
    /// The last delivered id.
    pub last: StreamId,
    /// The group's `entries-read` counter: the number of entries ever added with ids up to `last`, or `None` if
    /// unknown.
    pub read: Option<u64>,
    pending: BTreeMap<StreamId, Pending>,
    /// An index of `pending` by delivery time.
    by_age: BTreeSet<(Millis, StreamId)>,
    consumers: BTreeMap<Box<[u8]>, Consumer>,
    /// The consumers' names, indexed by consumer number.
    names: Vec<Name>,
    /// The first of the numbers that can be reused.
    free: Option<u32>,
    bytes: usize,
}

impl Clone for Group {
    fn clone(&self) -> Self {
        Self {
            pending: self.pending.clone(),
            by_age: self.by_age.clone(),
            consumers: self.consumers.clone(),
            names: clone_with_capacity(&self.names),
            ..*self
        }
    }
}

#[derive(Clone, Debug)]
enum Name {
    Used(Box<[u8]>),
    /// It holds the next free number.
    Free(Option<u32>),
}

impl Name {
    fn bytes(&self) -> &[u8] {
        let Self::Used(name) = self else { unreachable!("a pending entry has a consumer") };
        name
    }
}

/// An entry that has been delivered but not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    consumer: u32,
    pub delivered_at: Millis,
    pub deliveries: u64,
}

/// The delivery of an entry to a consumer.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    /// The receiving consumer, which is created if the group does not have it.
    pub consumer: &'a [u8],
    pub at: Millis,
    /// The number of deliveries of the entry, including this one.
    pub count: u64,
}

impl Delivery<'_> {
    /// The delivery count saturates at this value, because replies and files hold it as a signed integer.
    pub const COUNT_MAX: u64 = i64::MAX as u64;
}

/// A member of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    number: u32,
    /// The time of the last attempt to read or claim entries.
    pub seen: Millis,
    /// The time of the last successful read or claim.
    pub active: Option<Millis>,
    pending: BTreeSet<StreamId>,
}

impl Consumer {
    /// Returns the number of entries that the consumer has not acknowledged.
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }
}

impl Group {
    /// Returns the heap usage.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Defragments the group's maps and sets, within the slice's budget.
    pub(super) fn defrag(&mut self, slice: &mut Defragging) {
        slice.map(&mut self.pending);
        slice.set(&mut self.by_age);
        slice.map(&mut self.consumers);
        slice.vec(&mut self.names);
        for consumer in self.consumers.values_mut().take(slice.units as usize) {
            slice.set(&mut consumer.pending);
            if slice.units == 0 {
                break;
            }
        }
    }

    fn name_of(&self, pending: &Pending) -> &[u8] {
        self.names[pending.consumer as usize].bytes()
    }

    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// Returns the consumer's name and the delivery state of a pending entry.
    pub fn pending_of(&self, id: StreamId) -> Option<(&[u8], Pending)> {
        let pending = self.pending.get(&id)?;
        Some((self.name_of(pending), *pending))
    }

    /// Iterates over the pending entries with ids in `from..=to`, in ascending order.
    pub fn pending_range(
        &self,
        from: StreamId,
        to: StreamId,
    ) -> impl DoubleEndedIterator<Item = (StreamId, &[u8], Pending)> {
        // `min` avoids a panic for an inverted range, which matches no entries.
        let range = self.pending.range(from.min(to)..=to).filter(move |(id, _)| **id >= from);
        range.map(|(id, pending)| (*id, self.name_of(pending), *pending))
    }

    /// Iterates over the pending entries, starting with the oldest delivery.
    pub fn pending_by_age(&self) -> impl Iterator<Item = (StreamId, Pending)> {
        self.by_age.iter().map(|(_, id)| (*id, self.pending[id]))
    }

    /// Iterates over one consumer's pending entries with ids in `from..=to`.
    pub fn pending_of_consumer(
        &self,
        consumer: &[u8],
        from: StreamId,
        to: StreamId,
    ) -> impl Iterator<Item = (StreamId, Pending)> {
        let ids = self.consumers.get(consumer).map(|consumer| &consumer.pending);
        let range = ids.into_iter().flat_map(move |ids| ids.range(from.min(to)..=to));
        range.filter(move |id| **id >= from).map(|id| (*id, self.pending[id]))
    }

    /// Iterates over the consumers, ordered by name.
    pub fn consumers(&self) -> impl ExactSizeIterator<Item = (&[u8], &Consumer)> {
        self.consumers.iter().map(|(name, consumer)| (&**name, consumer))
    }

    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.get(name)
    }

    /// Frees pending entries and consumers until the work budget `units` is used up, at one unit each. Returns
    /// whether all have been freed. Afterwards, the group may only be freed further, measured or dropped.
    pub(super) fn free_some(&mut self, units: &mut u32) -> bool {
        while *units > 0 {
            let Some((&id, _)) = self.pending.last_key_value() else { break };
            self.settle(id);
            *units -= 1;
        }
        while *units > 0
            && let Some(name) = self.names.pop()
        {
            if let Name::Used(name) = name {
                self.consumers.remove(&name);
                self.bytes -= 2 * heap_bytes(name.len()) + CONSUMER_NODE_BYTES;
            }
            *units -= 1;
        }
        self.names.is_empty()
    }

    fn settle(&mut self, id: StreamId) -> bool {
        let Some(pending) = self.pending.remove(&id) else { return false };
        self.by_age.remove(&(pending.delivered_at, id));
        let name = self.names[pending.consumer as usize].bytes();
        let consumer = self.consumers.get_mut(name).expect("it has a name");
        consumer.pending.remove(&id);
        self.bytes -= PENDING_BYTES;
        true
    }

    fn set_consumer(&mut self, name: &[u8], seen: Millis, active: Option<Millis>) -> u32 {
        if let Some(consumer) = self.consumers.get_mut(name) {
            (consumer.seen, consumer.active) = (seen, active);
            return consumer.number;
        }
        let number = if let Some(free) = self.free {
            free as usize
        } else {
            self.bytes -= heap_bytes(self.names.capacity() * size_of::<Name>());
            self.names.push(Name::Free(None));
            self.bytes += heap_bytes(self.names.capacity() * size_of::<Name>());
            self.names.len() - 1
        };
        if let Name::Free(next) =
            std::mem::replace(&mut self.names[number], Name::Used(name.into()))
        {
            self.free = next;
        }
        let consumer = Consumer { number: number as u32, seen, active, pending: BTreeSet::new() };
        self.consumers.insert(name.into(), consumer);
        self.bytes += 2 * heap_bytes(name.len()) + CONSUMER_NODE_BYTES;
        number as u32
    }

    /// Removes a consumer and its pending entries. Returns their number, or `None` if the consumer does not exist.
    fn remove_consumer(&mut self, name: &[u8]) -> Option<u64> {
        let consumer = self.consumers.remove(name)?;
        for id in &consumer.pending {
            let pending = self.pending.remove(id).expect("its consumer has it pending");
            self.by_age.remove(&(pending.delivered_at, *id));
        }
        self.names[consumer.number as usize] = Name::Free(self.free.replace(consumer.number));
        self.bytes -= 2 * heap_bytes(name.len()) + CONSUMER_NODE_BYTES;
        self.bytes -= consumer.pending.len() * PENDING_BYTES;
        Some(consumer.pending.len() as u64)
    }

    fn deliver(&mut self, id: StreamId, delivery: Delivery<'_>) {
        let Delivery { consumer, at, count } = delivery;
        let number = match self.consumers.get(consumer) {
            Some(consumer) => consumer.number,
            None => self.set_consumer(consumer, at, Some(at)),
        };
        self.settle(id);
        self.pending.insert(id, Pending { consumer: number, delivered_at: at, deliveries: count });
        self.by_age.insert((at, id));
        let consumer = self.consumers.get_mut(consumer).expect("just found or made");
        consumer.pending.insert(id);
        self.bytes += PENDING_BYTES;
    }
}

impl StreamLog {
    /// Returns whether entries at or after `from` may have been deleted individually.
    fn has_gaps_from(&self, from: StreamId) -> bool {
        self.first().is_some() && self.deleted > StreamId::MIN && self.deleted >= from
    }

    /// The number of entries ever added up to and including this id, or None if that is unknown. It is estimated as in
    /// Redis: <https://redis.io/docs/latest/commands/xinfo-groups/>.
    fn distance(&self, id: StreamId) -> Option<u64> {
        if self.added == 0 {
            return Some(0);
        }
        let Some(first) = self.first() else {
            return (id <= self.last).then_some(self.added);
        };
        if id >= self.last {
            return (id == self.last).then_some(self.added);
        }
        if self.deleted > StreamId::MIN && self.deleted >= first {
            return None;
        }
        let before_first = self.added.saturating_sub(self.len() as u64);
        match id.cmp(&first) {
            std::cmp::Ordering::Less => Some(before_first),
            std::cmp::Ordering::Equal => Some(before_first + 1),
            std::cmp::Ordering::Greater => None,
        }
    }
}

impl StreamView<'_> {
    /// The number of entries ever added up to this id, or None if that is unknown.
    pub fn distance(self, id: StreamId) -> Option<u64> {
        self.structure().distance(id)
    }

    /// The number of entries that the group has yet to read, or None if that is unknown. It is negative if the group's
    /// read count was set above the number of entries.
    pub fn lag(self, group: &Group) -> Option<i64> {
        let log = self.structure();
        let Some(first) = log.first() else { return Some(0) };
        // The group has read none of the remaining entries, so its read counter is irrelevant.
        if group.last < first && log.deleted < first {
            return Some(log.len() as i64);
        }
        let read = match group.read {
            Some(read) if !log.has_gaps_from(group.last) => Some(read),
            Some(_) | None => log.distance(group.last),
        };
        Some((log.added as i64).wrapping_sub(read? as i64))
    }

    /// Returns a group's new `read` counter after the delivery of its next entry, `id`. `last` and `read` are the
    /// group's previous state.
    pub fn read_after(self, (last, read): (StreamId, Option<u64>), id: StreamId) -> Option<u64> {
        let log = self.structure();
        // The counter can simply be incremented only if no entry between `last` and `id` was trimmed or deleted.
        let is_next = log.first().is_some_and(|first| last >= first) && !log.has_gaps_from(last);
        match read {
            Some(read) if is_next => Some(read + 1),
            Some(_) | None => log.distance(id),
        }
    }
}

impl Edit<'_, Stream> {
    /// Calls `change` on a group if it exists, and updates the stream's memory count.
    fn with_group<R>(&mut self, name: &[u8], change: impl FnOnce(&mut Group) -> R) -> Option<R> {
        let log = self.value.log_mut();
        let group = log.groups.get_mut(name)?;
        log.bytes -= group.bytes();
        let result = change(group);
        log.bytes += group.bytes();
        Some(result)
    }

    /// Creates a group, or updates its read position.
    pub fn set_group(&mut self, name: &[u8], last: StreamId, read: Option<u64>) {
        let log = self.value.log_mut();
        log.is_created = true;
        if let Some(group) = log.groups.get_mut(name) {
            (group.last, group.read) = (last, read);
        } else {
            log.groups.insert(name.into(), Group { last, read, ..Group::default() });
            log.bytes += group_key_bytes(name);
        }
        self.record(|| StreamChange::Group { group: name, last, read });
    }

    /// Removes a group, and returns whether it existed.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        let log = self.value.log_mut();
        let Some(group) = log.groups.remove(name) else { return false };
        log.bytes -= group.bytes() + group_key_bytes(name);
        self.record(|| StreamChange::GroupRemove { group: name });
        true
    }

    /// Creates a consumer in an existing group, or updates its times.
    pub fn set_consumer(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        seen: Millis,
        active: Option<Millis>,
    ) {
        self.with_group(group, |group| group.set_consumer(consumer, seen, active));
        self.record(|| StreamChange::Consumer { group, consumer, seen, active });
    }

    /// Records that a consumer of an existing group has asked for entries, and returns whether it is new. For an
    /// existing consumer, only its seen time changes. That alone is not sent to other regions, because every poll would
    /// otherwise overwrite their copies of the stream.
    pub fn see_consumer(&mut self, group: &[u8], consumer: &[u8]) -> bool {
        let known = self.view().group(group).and_then(|group| group.consumer(consumer));
        let (is_new, active, now) =
            (known.is_none(), known.and_then(|it| it.active), self.now.wall);
        self.quietly_if(!is_new, |stream| stream.set_consumer(group, consumer, now, active));
        is_new
    }

    /// Removes a consumer and its pending entries. Returns their number, or `None` if the consumer does not exist.
    pub fn remove_consumer(&mut self, group: &[u8], consumer: &[u8]) -> Option<u64> {
        let pending = self.with_group(group, |group| group.remove_consumer(consumer))??;
        self.record(|| StreamChange::ConsumerRemove { group, consumer });
        Some(pending)
    }

    /// Delivers an entry to a consumer of an existing group, even if another consumer had it before.
    pub fn deliver(&mut self, group: &[u8], id: StreamId, delivery: Delivery<'_>) {
        let delivery = Delivery { count: delivery.count.min(Delivery::COUNT_MAX), ..delivery };
        self.with_group(group, |group| group.deliver(id, delivery));
        self.record(|| StreamChange::Pending {
            group,
            id,
            consumer: delivery.consumer,
            delivered_at: delivery.at,
            deliveries: delivery.count,
        });
    }

    /// Acknowledges an entry, and returns whether it was pending.
    pub fn settle(&mut self, group: &[u8], id: StreamId) -> bool {
        let settled = self.with_group(group, |group| group.settle(id)) == Some(true);
        if settled {
            self.record(|| StreamChange::Settled { group, id });
        }
        settled
    }
}
