//! This module keeps the record of a counter and the total in its entry in step. Commands change the entry, and the
//! record follows. Merges and resets change the record, and the entry follows.

use std::collections::BTreeSet;

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Clock, Due, Millis, Shard};
use ringlane_entries::classes::ClassUses;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::{Change, Subject};
use ringlane_entries::metadata::{Attributes, Dot, Stamp};
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::{Entry, Found, Payload};

use crate::regions::counters::{Counter, Deadline, Properties, TAGS_BYTES_MAX};
use crate::regions::format::{Content, State};
use crate::regions::vector::VersionVector;
use crate::store::Store;
use crate::{Expiry, Key, NoticeClasses, OwnedKey, Removal};
use ringlane_entries::IfFull;

impl Store {
    /// Brings a counter's record up to date with its entry, and publishes it. `Change::Counted` does nothing if they
    /// agree. An entry that is no integer counts as absent.
    pub(crate) fn publish_counter(&mut self, key: &Key<'_>, change: Change) {
        let mut counter = self.counter(key);
        let entry = self
            .find_entry(key)
            .map(|it| it.1)
            .filter(|it| self.region_mode_of(*it) == RegionMode::Sum);
        let Some((entry, total)) = entry
            .and_then(|it| Some((it, self.value_of(it, &mut PlainBuffer::default())?.integer()?)))
        else {
            return self.delete_counter(key, counter);
        };
        let before = counter.total();
        let (replaces, sets_properties) = match change {
            Change::Counted if before == Some(total) => return,
            Change::Counted => (false, before.is_none()),
            Change::Annotated => (false, true),
            Change::Created | Change::Changed | Change::Deleted => (true, true),
        };
        if let (None, Some(dot)) = (before, entry.dot()) {
            counter.add_copied(dot, total);
        }
        let properties = sets_properties.then(|| self.properties_of(entry));
        self.change_counter(key, &mut counter, |counter, dot| {
            if replaces {
                counter.delete(dot);
            }
            if let Some(properties) = properties {
                counter.properties = Properties { dot, ..properties };
            }
            counter.set_total(total, dot);
        });
        if counter.total() != Some(total) {
            // It has lost a cell to the limit.
            self.write_total(key, &mut counter, false);
        }
    }

    /// Deletes the cells of a counter whose entry is about to go without a command, as at its expiry.
    #[inline]
    pub(crate) fn retire_counter(&mut self, found: Found) {
        if let Some(key) = self.counter_at(found) {
            self.delete_counter(&key.as_key(), self.counter(&key.as_key()));
        }
    }

    /// Publishes what an entry has counted before its class or its region made it a counter.
    pub(crate) fn adopt_counter(&mut self, found: Found) -> bool {
        let key = self.counter_at(found);
        key.inspect(|key| self.publish_counter(&key.as_key(), Change::Counted)).is_some()
    }

    /// The key of an entry, if this store publishes it as a counter.
    #[inline]
    fn counter_at(&self, found: Found) -> Option<OwnedKey> {
        if !self.classes().uses(ClassUses::SUMS)
            || !self.has_regions()
            || self.context().is_replaying
            || self.is_excerpt()
        {
            return None;
        }
        let entry =
            Some(self.entry(found)).filter(|it| self.region_mode_of(*it) == RegionMode::Sum)?;
        Some(self.key(self.database_of(entry)?, entry.key()).into())
    }

    /// Joins a valid counter from another region, and returns whether that has changed anything. Cells up to `floor`
    /// count as evicted, unless this region has them too.
    pub(super) fn merge_counter(
        &mut self,
        key: &Key<'_>,
        content: &[u8],
        floor: Option<Stamp>,
        sender_seen: &VersionVector,
    ) -> bool {
        let mut received = decode(content);
        if let Deadline::Span(ms) = &mut received.properties.deadline {
            *ms = ms.saturating_add(self.now().wall.0);
        }
        let is_accepted = self.settle_counter(key);
        let needs_request = floor.is_some_and(|floor| {
            let own = self.counter(key);
            received.evict(floor, |id| own.has_live_cell(id))
        });
        let is_dropped = received.total().is_some()
            && !(is_accepted && self.make_room_for_counter(key, content.len()));
        if is_dropped {
            received.evict(Stamp(u64::MAX), |_| false);
            self.regions.stats.dropped += 1;
        }
        let before = self.counter(key);
        let is_lacking = !is_dropped && before.has_cell_lost_by(&received, sender_seen);
        let mut counter = before.clone();
        let is_requested = counter.join(received, self.forgotten(Shard::of(key.slot)));
        if needs_request {
            self.change_counter(key, &mut counter, Counter::request);
        } else if is_requested || is_lacking {
            self.change_counter(key, &mut counter, |_, _| ());
        } else if counter == before {
            return false;
        } else {
            self.keep_counter(key, &counter);
            if self.record_of(Subject::Counter, key).is_none() && counter.total().is_some() {
                // A flush hides all records with older dots.
                self.change_counter(key, &mut counter, |_, _| ());
            }
        }
        let has_new_properties =
            counter.properties.dot != before.properties.dot || before.total().is_none();
        if is_accepted
            && (counter.total() != before.total()
                || (has_new_properties && counter.total().is_some()))
        {
            self.write_total(key, &mut counter, has_new_properties);
        }
        true
    }

    /// Evicts the cells of a counter up to this stamp, except the `common` ones, and returns whether its total has changed.
    /// Its slot must not be pinned.
    pub(super) fn reset_counter(
        &mut self,
        key: &Key<'_>,
        horizon: Stamp,
        common: &BTreeSet<Dot>,
    ) -> bool {
        if !self.settle_counter(key) {
            return false;
        }
        let mut counter = self.counter(key);
        let before = counter.total();
        if counter.evict(horizon, |id| common.contains(&id)) {
            self.change_counter(key, &mut counter, Counter::request);
            self.write_total(key, &mut counter, false);
        }
        counter.total() != before
    }

    /// The content with which a counter's record goes to another region.
    pub(super) fn outgoing_counter(&self, state: &State<'_>) -> Vec<u8> {
        let mut counter = decode(state.content.record_bytes());
        if let Deadline::Span(ms) = &mut counter.properties.deadline {
            let key = self.key(state.key.database, state.key.bytes);
            let expiry = self
                .has_database(key.database)
                .then(|| self.find_entry(&key)?.1.expiry())
                .flatten();
            *ms = expiry.unwrap_or(Due::at(Millis(*ms))).left_ms(self.now());
        }
        bytes_of(&counter)
    }

    /// Expires the key if it is due, and makes its record agree with it. Returns false if the key is no counter here.
    fn settle_counter(&mut self, key: &Key<'_>) -> bool {
        let is_counter = self.accepts(key, RegionMode::Sum);
        if is_counter {
            self.find_live(key);
            self.publish_counter(key, Change::Counted);
        }
        is_counter
    }

    /// A counter that exists always has room, so that its total stays exact.
    fn make_room_for_counter(&mut self, key: &Key<'_>, content_bytes: usize) -> bool {
        let is_class_full = self
            .classes()
            .find(key.bytes)
            .is_some_and(|it| self.write_policy().full_classes.has(it.0));
        self.exists(key)
            || (!is_class_full
                && !self.refuses_writes()
                && self.make_room(0, 2 * key.bytes.len() + content_bytes, 1).is_ok())
    }

    fn counter(&self, key: &Key<'_>) -> Counter {
        self.record_of(Subject::Counter, key)
            .map(|it| decode(it.content.record_bytes()))
            .unwrap_or_default()
    }

    fn keep_counter(&mut self, key: &Key<'_>, counter: &Counter) {
        let content = Content::Counter(&bytes_of(counter));
        let state =
            State { subject: Subject::Counter, key: (*key).into(), dot: counter.dot(), content };
        self.keep_record(Shard::of(key.slot), &state);
    }

    /// Changes a counter under a new dot, and stores and publishes it.
    fn change_counter(
        &mut self,
        key: &Key<'_>,
        counter: &mut Counter,
        change: impl FnOnce(&mut Counter, Dot),
    ) {
        let dot = self.next_dot(key.slot);
        change(counter, dot);
        counter.note_change(dot);
        counter.prune(self.forgotten(Shard::of(key.slot)));
        self.keep_counter(key, counter);
        self.announce(Subject::Counter, key, dot);
    }

    fn delete_counter(&mut self, key: &Key<'_>, mut counter: Counter) {
        if counter.total().is_some() {
            self.change_counter(key, &mut counter, Counter::delete);
        }
    }

    /// The properties of an entry, without a dot.
    fn properties_of(&self, entry: Entry<'_>) -> Properties {
        let deadline = entry.expiry().map_or(Deadline::Never, |at| match at.clock() {
            Clock::Wall => Deadline::At(at.time().0),
            Clock::Steady => Deadline::Span(at.wall(self.now()).0),
        });
        let mut tags = self.tags_beside_class(entry);
        if let Some(head) = tags.get(..=TAGS_BYTES_MAX) {
            tags.truncate(head.iter().rposition(|byte| *byte == b',').unwrap_or(0));
        }
        Properties { dot: Dot::default(), deadline, sliding_ms: entry.extras().sliding_ms(), tags }
    }

    /// Gives the entry the total of a stored counter, and also its properties if they are new.
    fn write_total(&mut self, key: &Key<'_>, counter: &mut Counter, has_new_properties: bool) {
        let Some(total) = counter.total() else {
            if self.quietly_if(true, |store| store.remove(key, Removal::Deleted)) {
                self.entries.notify(NoticeClasses::GENERIC, "del", key);
            }
            return;
        };
        let found = self.find(key);
        let mut trailer = found.map(|it| self.entry(it).trailer()).unwrap_or_default();
        let mut expiry = Expiry::Keep;
        if has_new_properties {
            let Properties { deadline, sliding_ms, ref tags, .. } = counter.properties;
            let attributes = Attributes {
                sliding_ms,
                created: trailer.attributes.created,
                ..Attributes::default()
            };
            trailer = self.entries.trailer_of(key.slot, trailer.stamp, attributes, tags);
            expiry = match deadline {
                Deadline::Never => Expiry::Never,
                Deadline::At(ms) => Expiry::At(Due::at(Millis(ms))),
                Deadline::Span(ms) => {
                    Expiry::At(Due::after(Millis(ms).since(self.now().wall), self.now()))
                }
            };
        }
        trailer.attributes.incarnation = None;
        let class = self.entries.classify(key, &mut trailer);
        self.entries.renew_stamp(key, &mut trailer, class, false);
        let written = self.write_entry(
            key,
            found,
            Payload::Integer(total),
            (expiry, Some(&trailer)),
            IfFull::Forced,
        );
        let written = written.expect("the system is out of memory for a slab cell");
        self.record_merged(key, written);
        if written.is_there() {
            return self.entries.notify(NoticeClasses::STRING, "incrby", key);
        }
        self.change_counter(key, counter, Counter::delete);
        if found.is_some() {
            self.entries.notify(NoticeClasses::EXPIRED, "expired", key);
        }
    }
}

fn decode(content: &[u8]) -> Counter {
    read_whole(content).expect("a state is checked before it is merged or stored")
}
