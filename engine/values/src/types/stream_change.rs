//! This module defines the primitive changes of a stream and replays them.

use std::borrow::Cow;

use ringlane_base::Millis;
use ringlane_base::wire::{Malformed, Reader, Wire, choices};

use super::{Delivery, Edit, Stream, StreamId};

choices! {
    /// A primitive change of a stream. Like the changes of other types, it is absolute and deterministic.
    StreamChange<'a> {
        /// Appends an entry, whose id becomes the stream's last id. `fields` alternates names and values.
        0 Add { id: StreamId, fields: Cow<'a, [&'a [u8]]> }
        1 Delete { id: StreamId }
        /// Removes all entries below this id.
        2 Trim { before: StreamId }
        /// Sets the stream's last id, the number of entries ever added, and the greatest deleted id.
        3 State { last: StreamId, added: u64, deleted: StreamId }
        /// Creates a group if necessary, and sets its read position.
        4 Group { group: &'a [u8], last: StreamId, read: Option<u64> }
        5 GroupRemove { group: &'a [u8] }
        /// Creates a consumer if necessary, and sets its seen and active times.
        6 Consumer { group: &'a [u8], consumer: &'a [u8], seen: Millis, active: Option<Millis> }
        /// Removes a consumer and its pending entries.
        7 ConsumerRemove { group: &'a [u8], consumer: &'a [u8] }
        /// Marks an entry as pending for this consumer.
        8 Pending {
            group: &'a [u8],
            id: StreamId,
            consumer: &'a [u8],
            delivered_at: Millis,
            deliveries: u64
        }
        /// Removes an entry from the group's pending entries, as XACK does.
        9 Settled { group: &'a [u8], id: StreamId }
    }
}

impl Wire<'_> for StreamId {
    fn write(&self, out: &mut Vec<u8>) {
        self.ms.write(out);
        self.seq.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { ms: Wire::read(from)?, seq: Wire::read(from)? })
    }
}

/// A replayed change with a larger counter is rejected, because the counter could overflow when incremented.
const COUNT_MAX: u64 = i64::MAX as u64;

impl Edit<'_, Stream> {
    /// Replays a recorded change. See `CollectionType::repeat`.
    pub(super) fn replay_change(&mut self, change: &StreamChange<'_>) -> bool {
        let has_group = |name: &[u8]| self.view().group(name).is_some();
        match change {
            StreamChange::Add { id, fields } => {
                let fits = *id > self.view().last_id()
                    && !fields.is_empty()
                    && fields.len().is_multiple_of(2);
                if fits {
                    self.append(*id, fields);
                }
                fits
            }
            StreamChange::Delete { id } => self.delete(*id),
            StreamChange::Trim { before } => {
                self.trim_before(*before);
                true
            }
            StreamChange::State { last, added, deleted } => {
                let greatest = self.view().last().map_or(StreamId::MIN, |entry| entry.id);
                let fits = *last >= greatest && *added <= COUNT_MAX;
                if fits {
                    self.set_state(*last, *added, *deleted);
                }
                fits
            }
            StreamChange::Group { group, last, read } => {
                let fits = read.is_none_or(|read| read <= COUNT_MAX);
                if fits {
                    self.set_group(group, *last, *read);
                }
                fits
            }
            StreamChange::GroupRemove { group } => self.remove_group(group),
            StreamChange::Consumer { group, consumer, seen, active } => {
                let fits = has_group(group);
                if fits {
                    self.set_consumer(group, consumer, *seen, *active);
                }
                fits
            }
            StreamChange::ConsumerRemove { group, consumer } => {
                self.remove_consumer(group, consumer).is_some()
            }
            StreamChange::Pending { group, id, consumer, delivered_at, deliveries } => {
                let fits = has_group(group) && *deliveries <= COUNT_MAX;
                if fits {
                    let delivery = Delivery { consumer, at: *delivered_at, count: *deliveries };
                    self.deliver(group, *id, delivery);
                }
                fits
            }
            StreamChange::Settled { group, id } => self.settle(group, *id),
        }
    }
}
