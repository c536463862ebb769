//! This module defines the primitive changes of a stream and replays them.

use std::borrow::Cow;

use ringlane_base::Millis;
use ringlane_base::wire::{Malformed, Reader, Wire, choices};

use super::{Delivery, Edit, Stream, StreamId};

choices! {
    /// One primitive change, as those of the other types: absolute and deterministic.
    StreamChange<'a> {
        /// Name, value, name, value, …; the id is the stream's last one now.
        0 Add { id: StreamId, fields: Cow<'a, [&'a [u8]]> }
        1 Delete { id: StreamId }
        /// All entries below this id are gone.
        2 Trim { before: StreamId }
        /// The stream's last id, the entries ever added, the greatest id ever deleted.
        3 State { last: StreamId, added: u64, deleted: StreamId }
        /// The group is there and has read so far.
        4 Group { group: &'a [u8], last: StreamId, read: Option<u64> }
        5 GroupRemove { group: &'a [u8] }
        /// The consumer is there and was seen and active then.
        6 Consumer { group: &'a [u8], consumer: &'a [u8], seen: Millis, active: Option<Millis> }
        /// With all that it had pending.
        7 ConsumerRemove { group: &'a [u8], consumer: &'a [u8] }
        /// The entry is pending at this consumer.
        8 Pending {
            group: &'a [u8],
            id: StreamId,
            consumer: &'a [u8],
            delivered_at: Millis,
            deliveries: u64
        }
        /// The entry is no longer pending.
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

/// Counters above this could not count on.
const COUNT_MAX: u64 = i64::MAX as u64;

impl Edit<'_, Stream> {
    /// As `CollectionType::repeat`.
    pub(super) fn repeat_change(&mut self, change: &StreamChange<'_>) -> bool {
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
