//! This table maps channels, sharded channels and patterns to values. No change moves more than a few hundred entries,
//! and a channel is matched only against the patterns whose literal beginning it shares.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringlane_base::glob;
use ringlane_message::by_prefix::prefixes_of;
use ringlane_message::notes::Kind;
use ringlane_store::types::{Segmented, member_hash};

use crate::small_map::SmallMap;

struct Channel<V> {
    hash: u64,
    name: Bytes,
    value: V,
}

#[derive(Default)]
pub struct Names<V> {
    /// Those of SUBSCRIBE, and those of SSUBSCRIBE.
    channels: [Segmented<Channel<V>>; 2],
    /// They are grouped by the bytes before their first special character.
    patterns: BTreeMap<Bytes, SmallMap<Bytes, V>>,
    pattern_count: usize,
}

impl<V: Default> Names<V> {
    #[inline]
    pub fn len(&self, kind: Kind) -> usize {
        if kind == Kind::Pattern { self.pattern_count } else { self.table(kind).len() }
    }

    /// Returns the approximate memory of the table, without that of the names.
    pub fn bytes(&self) -> usize {
        self.channels.iter().map(Segmented::bytes).sum::<usize>()
            + self.pattern_count * 2 * size_of::<(Bytes, SmallMap<Bytes, V>)>()
    }

    pub fn get(&self, kind: Kind, name: &[u8]) -> Option<&V> {
        if kind == Kind::Pattern {
            return self.patterns.get(&name[..literal_len(name)])?.get(name);
        }
        self.table(kind).find(member_hash(name), |it| it.name == name).map(|it| &it.value)
    }

    /// Changes the value of a name, which starts as the default. The name stays only if `change` returns true.
    pub fn update(&mut self, kind: Kind, name: &Bytes, change: impl FnOnce(&mut V) -> bool) {
        if kind == Kind::Pattern {
            return self.update_pattern(name, change);
        }
        let (table, hash) =
            (&mut self.channels[usize::from(kind == Kind::Shard)], member_hash(name));
        let is_it = |it: &Channel<V>| it.name == name;
        let make = || Channel { hash, name: name.clone(), value: V::default() };
        if !change(&mut table.find_or_insert(hash, is_it, make, |it| it.hash).0.value) {
            table.remove(hash, is_it, |it| it.hash);
        }
    }

    /// Returns the value of a channel itself, and then the patterns that match it with theirs.
    pub fn matching<'a>(
        &'a self,
        kind: Kind,
        channel: &'a [u8],
    ) -> impl Iterator<Item = (Option<&'a Bytes>, &'a V)> {
        let patterns = prefixes_of(&self.patterns, channel)
            .take_while(move |_| kind == Kind::Channel)
            .flat_map(|(_, group)| group.after(None))
            .filter(|(pattern, _)| glob::matches(pattern, channel))
            .map(|(pattern, value)| (Some(pattern), value));
        self.get(kind, channel).map(|value| (None, value)).into_iter().chain(patterns)
    }

    /// Returns the values of the channels with a prefix, and of the patterns that may match such a channel.
    pub fn under<'a>(&'a self, kind: Kind, prefix: &'a [u8]) -> impl Iterator<Item = &'a V> {
        let channels = self.table(kind).iter().filter(move |it| it.name.starts_with(prefix));
        let groups = self.patterns.iter().filter(move |(literal, _)| {
            kind == Kind::Channel && (literal.starts_with(prefix) || prefix.starts_with(literal))
        });
        let patterns = groups.flat_map(|(_, group)| group.after(None)).map(|(_, value)| value);
        channels.map(|it| &it.value).chain(patterns)
    }

    /// Visits about `count` channels, and returns the next cursor. A scan starts and ends with 0, and visits no channel
    /// twice.
    pub fn scan(
        &self,
        kind: Kind,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(&[u8], &V),
    ) -> u64 {
        self.table(kind).scan(cursor, count, |it| it.hash, |it| visit(&it.name, &it.value))
    }

    #[inline]
    fn table(&self, kind: Kind) -> &Segmented<Channel<V>> {
        &self.channels[usize::from(kind == Kind::Shard)]
    }

    fn update_pattern(&mut self, pattern: &Bytes, change: impl FnOnce(&mut V) -> bool) {
        let literal = ..literal_len(pattern);
        let group = self.patterns.entry(pattern.slice(literal)).or_default();
        self.pattern_count -= group.len();
        if !change(group.get_or_default(pattern.clone())) {
            group.remove(pattern);
        }
        self.pattern_count += group.len();
        if group.is_empty() {
            self.patterns.remove(&pattern[literal]);
        }
    }
}

fn literal_len(pattern: &[u8]) -> usize {
    pattern.iter().take_while(|byte| !matches!(byte, b'*' | b'?' | b'[' | b'\\')).count()
}
