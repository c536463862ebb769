//! This module lends copies of hot keys to other lanes, and revokes them.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use ringlane_base::Slot;
use ringlane_entries::Reads;
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::{Entries, Key, Value};

use crate::hot_copies::{HOT_COPY_BYTES_MAX, HOT_COPY_MS, HotCopy};
use crate::operations::changes::is_stale;
use crate::{Caching, Host};

/// A copy ends this long before its value is stale or expires, because the lanes read their clocks at different times.
const MARGIN_MS: u64 = 20;

impl Caching {
    /// Counts reads of a key of this class that were answered without a lookup.
    #[inline]
    pub fn count_hot_reads(&mut self, entries: &mut Entries, class: Option<usize>, reads: Reads) {
        entries.stats_mut().reads.hits += reads.hits;
        entries.stats_mut().reads.misses += reads.misses;
        if let Some(counts) = class.and_then(|class| self.counts.get_mut(class)) {
            counts.hits += reads.hits;
            counts.misses += reads.misses;
        }
    }

    #[inline]
    pub fn revoke_hot_copy(&mut self, key: &Key<'_>) {
        self.hot_copies.revoke(key);
    }

    /// Revokes the copies of a slot that is being locked.
    #[inline]
    pub fn revoke_hot_copies_in(&mut self, slot: Slot) {
        if holds(Rule::RevokeAtLock) {
            self.hot_copies.revoke_in(slot);
        }
    }

    pub fn revoke_hot_copies(&mut self) {
        self.hot_copies.revoke_if(|_| true);
    }

    pub fn forget_ended_hot_copies(&mut self, entries: &Entries) {
        self.hot_copies.revoke_if(|copy| !copy.is_valid(entries.now().steady));
    }
}

/// Returns a copy of a short string that does not slide. The key's slot must not be locked.
pub fn lend(store: &mut impl Host, key: &Key<'_>) -> Option<Arc<HotCopy>> {
    let now = store.now();
    let found =
        store.find_live(key).filter(|it| store.is_own(it.slot()) && !store.is_pinned(it.slot()))?;
    store.entries_mut().mark(found);
    if let Some(copy) =
        store.caching().hot_copies.get(key).filter(|it| it.is_valid(now.steady.plus(MARGIN_MS)))
    {
        return Some(Arc::clone(copy));
    }
    let entry = store.entry(found);
    let class = store.class_of(entry);
    let margin_ms = MARGIN_MS + class.map_or(0, |it| store.classes().all()[it].stale_ms);
    if entry.extras().sliding_ms().is_some() || is_stale(store, entry, margin_ms) {
        return None;
    }
    if entry.stored().text_len()? > HOT_COPY_BYTES_MAX {
        return None;
    }
    let value = match store.value_of(entry, &mut PlainBuffer::default())? {
        Value::Text(text) => Bytes::copy_from_slice(text),
        Value::Integer(integer) => integer.to_string().into(),
        Value::Blob(blob) => blob.clone(),
        Value::Collection(_) => return None,
    };
    let end = now.steady.plus(
        entry.expiry().map_or(HOT_COPY_MS, |at| HOT_COPY_MS.min(at.left_ms(now) - margin_ms)),
    );
    let has_tags = entry.extras().records().len() > 0;
    store.caching_mut().hot_copies.add(HotCopy {
        key: (*key).into(),
        value,
        class,
        has_tags,
        end,
        is_revoked: AtomicBool::new(false),
    })
}
