//! This module reads, replaces and replicates the metadata of a key, and keeps the store's clock.

use std::sync::Arc;

use ringlane_base::{Due, Millis, Shard, Slot};

use crate::caching::rule::{Rule, holds};
use crate::metadata::{Attributes, Marks, Metadata, Stamp, plain_tag, split_tags};
use crate::store::{FollowUp, Store, Written};
use crate::table::entry::Entry;
use crate::table::found::Found;
use crate::table::stored::Stored;
use crate::table::trailer::Trailer;
use crate::{Detail, Effect, Exported, Key, Name, OwnedValue};

impl Store {
    /// Sets whether every write gets a stamp. Otherwise only keys that have one renew it.
    pub fn set_keeps_updated(&mut self, keeps: bool) {
        self.caching.policy.keeps_updated = keeps;
    }

    pub fn keeps_updated(&self) -> bool {
        self.caching.policy.keeps_updated
    }

    pub fn set_node_name(&mut self, name: &str) {
        self.caching.policy.node_name = Some(name.into());
    }

    pub fn node_name(&self) -> Option<&str> {
        self.caching.policy.node_name.as_deref()
    }

    /// Sets the name of the region, without which no key travels. Upkeep then gives existing keys their dots.
    pub fn set_region(&mut self, name: Option<&str>) {
        if self.region() != name {
            self.caching.policy.region = name.map(Arc::from);
            self.caching.policy.region_number =
                name.map_or(0, |it| Slot::of(it.as_bytes()).number() as u8);
            self.begin_marking(None);
        }
    }

    #[inline]
    pub fn region(&self) -> Option<&str> {
        self.caching.policy.region.as_deref()
    }

    /// Sets the names and addresses of the linked regions, to which errors refer clients.
    pub fn set_region_addresses(&mut self, links: impl Iterator<Item = (String, String)>) {
        self.caching.policy.region_addresses = Some(links.collect());
    }

    pub fn region_address(&self, name: &str) -> Option<&str> {
        self.caching
            .policy
            .region_addresses
            .as_deref()?
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.as_str())
    }

    pub fn set_epochs(&mut self, epoch_of: impl Fn(Shard) -> u64) {
        self.caching.policy.epochs =
            Some(Shard::all().map(|shard| epoch_of(shard) as u8).collect::<Arc<[u8]>>());
    }

    /// The greatest stamp that the store has issued or seen.
    #[inline]
    pub fn clock(&self) -> Stamp {
        self.caching.policy.clock
    }

    /// Makes all later stamps greater than this one.
    #[inline]
    pub fn raise_clock(&mut self, stamp: Stamp) {
        self.caching.policy.clock = self.caching.policy.clock.max(stamp);
    }

    pub fn next_stamp(&mut self, slot: Slot) -> Stamp {
        self.caching.next_stamp(slot, self.now.wall)
    }

    /// The key's stamp, if it has one; None if there is no such key.
    pub fn stamp(&mut self, key: &Key<'_>) -> Option<Option<Stamp>> {
        self.find_live(key).map(|found| self.entry(found).stamp())
    }

    /// When the key was last written, if it has a stamp; None if there is no such key.
    pub fn updated(&mut self, key: &Key<'_>) -> Option<Option<Millis>> {
        self.stamp(key).map(|stamp| stamp.map(Stamp::time))
    }

    pub fn metadata(&mut self, key: &Key<'_>) -> Option<Metadata> {
        self.find_live(key).map(|found| self.metadata_of(self.entry(found)))
    }

    pub(crate) fn metadata_of(&self, entry: Entry<'_>) -> Metadata {
        let mut tags = Vec::new();
        for record in entry.extras().records() {
            tags.extend(self.caching.tags.name(record));
            tags.push(b',');
        }
        tags.pop();
        Metadata { stamp: entry.stamp(), attributes: entry.extras().attributes(), tags }
    }

    /// The names of an entry's tags other than that of its class, separated by commas.
    #[inline]
    pub(crate) fn tags_beside_class(&self, entry: Entry<'_>) -> Vec<u8> {
        let (all, mut tags) = (&self.caching.tags, Vec::new());
        for record in entry.extras().records().filter(|it| !all.is_of_class(*it)) {
            tags.extend(plain_tag(all.name(record)));
            tags.push(b',');
        }
        tags.pop();
        tags
    }

    pub(crate) fn exported(&mut self, key: &Key<'_>, found: Found) -> Option<Exported> {
        let value = match self.entry(found).stored() {
            Stored::Plain(value) => value.to_owned(),
            stored @ Stored::Compressed(value) => match self.decompressed(stored) {
                Some(text) => OwnedValue::Blob(text.clone()),
                None => self.export_compressed(value),
            },
            Stored::Cold(_) => self.read(key, found)?.to_owned(),
        };
        let entry = self.entry(found);
        let metadata = entry.header().has_trailer().then(|| Box::new(self.metadata_of(entry)));
        Some(Exported { value, expiry: entry.expiry(), metadata })
    }

    /// Makes a trailer of metadata from another store. `tags` is as in `Metadata`.
    pub(crate) fn trailer_of(
        &mut self,
        slot: Slot,
        stamp: Option<Stamp>,
        attributes: Attributes,
        tags: &[u8],
    ) -> Trailer {
        self.raise_clock(stamp.filter(|_| holds(Rule::StampsRaiseClock)).unwrap_or_default());
        let caching = &mut self.caching;
        caching.tags.free_unused(2 * split_tags(tags).count());
        caching.has_had_sliding |= attributes.sliding_ms.is_some();
        caching.has_had_classes |= attributes.marks.contains(Marks::KEPT);
        let records = split_tags(tags)
            .map(|name| caching.tags.resolve(name, Shard::of(slot), &caching.policy.classes));
        Trailer { stamp, attributes, records: records.collect() }
    }

    /// Gives an entry this expiry and trailer. This evicts nothing and records no effect.
    pub(crate) fn rewrite(
        &mut self,
        key: &Key<'_>,
        found: Found,
        expiry: Option<Due>,
        trailer: &Trailer,
    ) {
        let entry = self.entry(found);
        let before = entry.expiry();
        if before == expiry && entry.trailer() == *trailer {
            return;
        }
        self.reshape(found, expiry, trailer);
        if let Some(at) = expiry.filter(|at| !before.is_some_and(|before| before.precedes(*at))) {
            self.schedule(key, at);
        }
    }

    /// Returns the effect that gives a replica the metadata of an entry. `tags` is a buffer for it.
    pub(crate) fn metadata_effect<'a>(
        &self,
        key: Name<'a>,
        entry: Entry<'_>,
        tags: &'a mut Vec<u8>,
    ) -> Effect<'a> {
        let Metadata { stamp, attributes, tags: names } = self.metadata_of(entry);
        *tags = names;
        Effect::Metadata { key, expiry: entry.expiry(), stamp, attributes, tags }
    }

    pub(crate) fn record_metadata(&mut self, key: &Key<'_>, found: Found) {
        if self.log.detail() == Detail::Changes {
            let mut tags = Vec::new();
            let effect = self.metadata_effect((*key).into(), self.entry(found), &mut tags);
            self.log.record(&effect);
        }
    }

    /// Ends a write whose own effect has been recorded, and does not carry the key's metadata.
    #[inline]
    pub(crate) fn follow_up(&mut self, key: &Key<'_>, written: Written, follow_up: FollowUp) {
        if follow_up.has_new_metadata
            && self.log.detail() == Detail::Changes
            && let Some(found) = self.place_of(key, written)
        {
            self.record_metadata(key, found);
        }
        if let Some(publication) = follow_up.publication {
            self.publish_written(key, written, publication);
        }
    }
}
