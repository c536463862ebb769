//! A *summary* stands for many tombstones of one shard: those that had no room, or those of a flush. It says that some keys
//! *may* have been replaced or deleted. It has the classes and databases of these keys, a vector that covers their dots,
//! and a Bloom filter of the keys.
//!
//! A region that has seen those dots needs nothing from a summary. Any other must drop its older values of the keys that
//! match. Like a tombstone, a summary is passed on, and is freed once `forgotten` covers it.
//!
//! Folding a tombstone into a summary loses no promise, so primaries, replicas and loaders each do it by themselves.

mod bloom;
mod page;
mod scope;

use bloom::{Bloom, page_blocks};
use fastrand::Rng;
use ringlane_base::{HashSeed, KeyHash};
use ringlane_entries::Name;
use ringlane_entries::classes::Classes;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{Dot, Incarnation, Stamp};
use scope::Scope;

use super::format::State;
use super::rooms::{Room, Sizes};
use super::rule::{Rule, holds};
use super::vector::VersionVector;

pub(super) use bloom::{BLOCK_BYTES, HASHES_PER_BLOCK};
pub(crate) use page::Page;

/// The flush of one database has that database's number as its id.
const FLUSH_ALL_ID: u64 = 256;
/// The summary of invalidated tags has an empty scope. `invalidations` applies it to all keys that have tags.
const TAGS_ID: u64 = 257;
/// The most summaries of a shard that have a filter. Further ones are joined into one without a filter. That one is the
/// last, so that no reader misses what is added to it.
const FILTERS_MAX: usize = 32;
const OVERFLOW_ID: u64 = u64::MAX;
/// About what a summary takes besides its blocks.
pub(super) const SUMMARY_BYTES: usize = size_of::<Summary>() + 64;

/// The position of a page among those of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Place {
    id: u64,
    page: u16,
}

impl Place {
    fn has_filter(self) -> bool {
        (TAGS_ID + 1..OVERFLOW_ID).contains(&self.id)
    }
}

struct Summary {
    id: u64,
    /// The room whose tombstones are folded into this summary.
    open_for: Option<Room>,
    /// The shard's `seen` at the beginning. Once that is forgotten, the links work. The summary is then closed, because
    /// it could never be freed while it keeps growing.
    begun: VersionVector,
    scope: Scope,
    dots: VersionVector,
    filter: Bloom,
}

impl Summary {
    fn page(&self, page: u16) -> Page {
        Page {
            place: Place { id: self.id, page },
            pages: self.filter.pages() as u16,
            open_for: self.open_for,
            scope: self.scope.clone(),
            dots: self.dots.clone(),
            blocks: self.filter.page(page.into()).to_vec(),
        }
    }

    fn bytes(&self) -> usize {
        let vectors = self.begun.heap_bytes() + self.dots.heap_bytes();
        size_of::<Self>() + vectors + self.scope.bytes() + self.filter.bytes()
    }
}

/// What is needed to fold the tombstones of a shard.
pub(super) struct Folding<'a> {
    pub classes: &'a Classes,
    pub seen: &'a VersionVector,
    /// The size of a new filter.
    pub blocks: usize,
    pub rng: &'a mut Rng,
}

/// The summaries of one shard.
#[derive(Default)]
pub struct Summaries {
    /// They are sorted by id.
    all: Vec<Summary>,
    revision: u64,
}

impl Summaries {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// A number that changes whenever something is added.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Covers the dots of all summaries.
    pub fn dots(&self) -> VersionVector {
        self.all.iter().flat_map(|it| it.dots.iter()).collect()
    }

    /// The stamp up to which a value of this key may be stale in a region that has applied only the dots that `is_known`
    /// accepts.
    #[inline]
    pub fn horizon(
        &self,
        subject: Subject,
        key: Name<'_>,
        is_known: impl Fn(Dot) -> bool,
    ) -> Option<Stamp> {
        let horizons = self.all.iter().filter_map(|summary| {
            let matches = |dot: &Dot| {
                (summary.scope.contains(key) || !holds(Rule::SummaryHasScope))
                    && summary.filter.contains(hash_of(subject, key, dot.incarnation))
            };
            summary.dots.iter().filter(|dot| !is_known(*dot)).filter(matches).max()
        });
        horizons.max().map(|dot| dot.stamp)
    }

    /// Covers the dots of the flushes.
    pub fn flush_dots(&self) -> VersionVector {
        self.flushes().flat_map(|it| it.dots.iter()).collect()
    }

    /// Covers the dots of the invalidated tags that were folded.
    pub(super) fn tag_dots(&self) -> VersionVector {
        self.all.iter().find(|it| it.id == TAGS_ID).map_or_default(|it| it.dots.clone())
    }

    /// The flushes of an incarnation that are later than this dot.
    pub(super) fn flushes_after(&self, dot: Dot) -> impl Iterator<Item = Page> {
        self.flushes()
            .filter(move |it| it.dots.get(dot.incarnation) > dot.stamp)
            .map(|it| it.page(0))
    }

    /// Returns the next page of a summary that `known` does not cover, and moves the place past it.
    pub(super) fn next_page(&self, place: &mut Place, known: &VersionVector) -> Option<Page> {
        let (at, page) = self.advance(place, |it| !known.covers_all(&it.dots))?;
        Some(self.all[at].page(page))
    }

    pub(super) fn sizes(&self) -> Sizes {
        let mut sizes = Sizes::default();
        for summary in &self.all {
            let bytes = summary.bytes();
            sizes.summaries += usize::from(summary.id > FLUSH_ALL_ID);
            sizes.summary_bytes[summary.open_for.unwrap_or(Room::Evictable)] += bytes;
            sizes.bytes += bytes;
        }
        sizes
    }

    /// Adds a tombstone or a deleted counter.
    pub(super) fn fold(&mut self, tombstone: &State<'_>, folding: &mut Folding<'_>) {
        let open_for = Some(Room::of(tombstone, folding.classes));
        self.revision += 1;
        if open_for == Some(Room::Tags) {
            let at = self.find_or_add(TAGS_ID, 0, None, folding.seen);
            self.all[at].dots.raise(tombstone.dot);
            return;
        }
        let at = self.all.iter().position(|it| it.open_for == open_for).unwrap_or_else(|| {
            let id = folding.rng.u64(TAGS_ID + 1..OVERFLOW_ID);
            let pages = Bloom::pages_for(folding.blocks);
            self.find_or_add(id, pages, open_for, folding.seen)
        });
        let summary = &mut self.all[at];
        summary.scope.include(tombstone.key, folding.classes);
        for dot in tombstone.dots().iter() {
            summary.dots.raise(dot);
            let hash = hash_of(tombstone.subject, tombstone.key, dot.incarnation);
            summary.filter.insert(hash, folding.blocks);
        }
    }

    pub(super) fn join(&mut self, page: &Page, seen: &VersionVector) {
        let at = self.find_or_add(page.place.id, page.pages.into(), page.open_for, seen);
        let summary = &mut self.all[at];
        let before = summary.page(page.place.page);
        summary.scope.join(&page.scope);
        summary.dots.join(&page.dots);
        summary.filter.join(page.place.page.into(), &page.blocks);
        self.revision += u64::from(summary.page(page.place.page) != before);
    }

    /// Frees and closes the summaries that this vector allows.
    pub(super) fn forget(&mut self, forgotten: &VersionVector) {
        self.all.retain(|it| !forgotten.covers_all(&it.dots));
        self.all.shrink_to_fit();
        for summary in &mut self.all {
            summary
                .open_for
                .take_if(|_| !forgotten.is_empty() && forgotten.covers_all(&summary.begun));
        }
    }

    /// Halves the next page, unless its summary is open and has at most this many blocks. Returns the blocks that it has
    /// visited, or None after the last page.
    pub(super) fn shrink(&mut self, place: &mut Place, open_blocks: usize) -> Option<usize> {
        let (at, page) = self.advance(place, |it| it.filter.pages() > 0)?;
        let Summary { open_for, filter, .. } = &mut self.all[at];
        let length = filter.page(page.into()).len();
        if open_for.is_some() && length <= page_blocks(open_blocks, filter.pages()) {
            return Some(0);
        }
        filter.halve(page.into());
        Some(length)
    }

    fn flushes(&self) -> impl Iterator<Item = &Summary> {
        self.all.iter().take_while(|it| it.id <= FLUSH_ALL_ID)
    }

    /// Finds the first wanted page from the place on, and moves the place past it.
    fn advance(&self, place: &mut Place, wants: impl Fn(&Summary) -> bool) -> Option<(usize, u16)> {
        let at = self.all.iter().position(|it| {
            (it.id, it.filter.pages().max(1)) > (place.id, place.page.into()) && wants(it)
        })?;
        let id = self.all[at].id;
        let page = if id == place.id { place.page } else { 0 };
        *place = Place { id, page: page + 1 };
        Some((at, page))
    }

    fn find_or_add(
        &mut self,
        id: u64,
        pages: usize,
        open_for: Option<Room>,
        seen: &VersionVector,
    ) -> usize {
        let filters = self.all.iter().filter(|it| it.filter.pages() > 0).count();
        match self.all.binary_search_by_key(&id, |it| it.id) {
            Ok(at) if self.all[at].filter.pages() == pages => at,
            Err(at) if pages == 0 || filters < FILTERS_MAX => {
                let (scope, dots) = Default::default();
                let (begun, filter) = (seen.clone(), Bloom::new(pages));
                self.all.reserve_exact(1);
                self.all.insert(at, Summary { id, open_for, begun, scope, dots, filter });
                at
            }
            Ok(_) | Err(_) => self.find_or_add(OVERFLOW_ID, 0, None, seen),
        }
    }
}

/// The incarnation is part of the hash, so that a region ignores the evictions of values that it has written itself.
fn hash_of(subject: Subject, key: Name<'_>, incarnation: Incarnation) -> u64 {
    let seed = u64::from(incarnation.0) << 16 | (subject as u64) << 8 | u64::from(key.database.0);
    KeyHash::of(HashSeed(seed), key.bytes).0
}

#[cfg(test)]
mod tests {
    use ringlane_base::Database;
    use ringlane_base::wire::{bytes_of, read_whole};

    use super::*;

    const DOT: Dot = Dot { stamp: Stamp(9), incarnation: Incarnation(7) };

    fn name(bytes: &[u8]) -> Name<'_> {
        Name { database: Database(0), bytes }
    }

    fn page_with(key: &[u8], rng: &mut Rng) -> Page {
        let (mut summaries, classes, seen) = <(Summaries, _, _)>::default();
        let mut folding = Folding { classes: &classes, seen: &seen, blocks: 1, rng };
        summaries.fold(&State::tombstone(Subject::Key, name(key), DOT), &mut folding);
        summaries.next_page(&mut Place::default(), &seen).unwrap()
    }

    #[test]
    fn a_stored_page_opens() {
        let stored = b"\x08\xbf\xd1\xb6\xcd\xbd3\xa8\0\0\x01\0\x01\0\x01\0\x01\0\0\0\0\
            \x01\0\t\0\0\0\0\0\0\0\x07\0\0\0\x01\0\
            \0\0\0\x80\0\0\0 \0\x80\0\0\0\x01\0\0\0\0\x08\0\0\x10\0\0\x02\0\0\0\0\0\x01\0";
        let mut summaries = Summaries::default();
        let page = read_whole(stored).unwrap();
        summaries.join(&page, &VersionVector::default());
        let horizon = |key| summaries.horizon(Subject::Key, name(key), |_| false);
        assert_eq!((horizon(b"key"), horizon(b"other")), (Some(DOT.stamp), None));
        assert_eq!(bytes_of(&page), stored);
    }

    #[test]
    fn a_filter_with_more_pages_than_a_region_has_blocks_is_dropped() {
        let mut page = Page { pages: 4000, ..page_with(b"key", &mut Rng::with_seed(1)) };
        page.adopt(10);
        let mut summaries = Summaries::default();
        summaries.join(&read_whole(&bytes_of(&page)).unwrap(), &VersionVector::default());
        assert!(summaries.sizes().bytes <= SUMMARY_BYTES + 10 * BLOCK_BYTES);
        assert_eq!(summaries.horizon(Subject::Key, name(b"key"), |_| false), Some(DOT.stamp));
    }

    #[test]
    fn summaries_beyond_the_limit_are_joined_and_lose_no_key() {
        let (mut summaries, mut rng) = (Summaries::default(), Rng::with_seed(1));
        for number in 0..2 * FILTERS_MAX {
            let key = [number as u8];
            summaries.join(&page_with(&key, &mut rng), &VersionVector::default());
            let matches = |key| summaries.horizon(Subject::Key, name(key), |_| false).is_some();
            assert_eq!((matches(&key), matches(b"other")), (true, number >= FILTERS_MAX));
        }
        assert_eq!(summaries.sizes().summaries, FILTERS_MAX + 1);
    }
}
