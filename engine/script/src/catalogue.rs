//! Keeps the function libraries, each with the latest change that any node of the cluster made to it. The later of
//! two changes wins regardless of their order of arrival, so nodes that have received the same changes have the
//! same libraries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::libraries::Libraries;
use crate::library::Library;
use crate::update::{ScriptUpdate, Stamp};

/// The most deleted libraries that are remembered, so that a node that was offline does not restore them.
const DELETED_MAX: usize = 10_000;

#[derive(Debug)]
struct Change {
    at: Stamp,
    /// `None` if the library was deleted.
    library: Option<Arc<Library>>,
}

#[derive(Debug, Default)]
pub struct LibraryCatalogue {
    /// The latest change of each library, by name.
    changes: BTreeMap<Vec<u8>, Change>,
    /// Those of the changes that are deletions, the oldest first.
    deleted: BTreeSet<(Stamp, Vec<u8>)>,
    current: Libraries,
    /// The stamp of the latest flush, which deleted all older libraries.
    flushed: Stamp,
    latest: Stamp,
}

impl LibraryCatalogue {
    /// Returns the stamp for a change that `server` makes now.
    pub fn next(&self, time_us: u64, server: u64) -> Stamp {
        Stamp { time_us: time_us.max(self.latest.time_us.saturating_add(1)), server }
    }

    /// Returns whether a flush, or a change of this library, is known that is at least as recent as `at`.
    pub fn knows(&self, name: &[u8], at: Stamp) -> bool {
        at <= self.flushed || self.changes.get(name).is_some_and(|change| at <= change.at)
    }

    /// Returns whether the catalogue remembers that this library was deleted.
    pub fn was_deleted(&self, name: &[u8]) -> bool {
        self.changes.get(name).is_some_and(|change| change.library.is_none())
    }

    /// Records that a node changed or deleted a library. Returns false if other libraries may have come or gone with it.
    pub fn record(&mut self, name: &[u8], at: Stamp, library: Option<Arc<Library>>) -> bool {
        self.latest = self.latest.max(at);
        if self.knows(name, at) {
            return true;
        }
        let has_all = self.current.counts().libraries + self.deleted.len() == self.changes.len();
        self.current.remove(name);
        let is_alone = has_all && library.as_ref().is_none_or(|it| self.current.insert(it));
        self.deleted.extend(library.is_none().then(|| (at, name.to_vec())));
        if let Some(before) = self.changes.insert(name.to_vec(), Change { at, library }) {
            self.deleted.remove(&(before.at, name.to_vec()));
        }
        if self.deleted.len() > DELETED_MAX
            && let Some((_, oldest)) = self.deleted.pop_first()
        {
            self.changes.remove(&oldest);
        }
        if !is_alone {
            self.choose_libraries();
        }
        is_alone
    }

    /// Records that a node deleted all libraries.
    pub fn flush(&mut self, at: Stamp) {
        (self.latest, self.flushed) = (self.latest.max(at), self.flushed.max(at));
        self.changes.retain(|_, change| change.at > at);
        self.deleted.retain(|(deleted_at, _)| *deleted_at > at);
        self.choose_libraries();
    }

    /// Returns the current libraries. If two nodes have defined the same function name in different libraries, only the
    /// later library is included.
    pub fn libraries(&self) -> &Libraries {
        &self.current
    }

    fn choose_libraries(&mut self) {
        let mut newest: Vec<&Change> = self.changes.values().collect();
        newest.sort_by_key(|change| std::cmp::Reverse(change.at));
        self.current = Libraries::default();
        for library in newest.into_iter().filter_map(|change| change.library.as_ref()) {
            self.current.insert(library);
        }
    }

    /// Returns the whole catalogue as updates, for a node that may have none of it.
    pub fn updates(&self) -> impl Iterator<Item = ScriptUpdate<'_>> {
        let flushed = self.flushed > Stamp::default();
        let flushed = flushed.then_some(ScriptUpdate::LibrariesFlushed { at: self.flushed });
        let changes = self.changes.iter().map(|(name, Change { at, library })| match library {
            Some(library) => ScriptUpdate::Library { at: *at, text: &library.text },
            None => ScriptUpdate::LibraryDeleted { at: *at, name },
        });
        flushed.into_iter().chain(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::library::FunctionEntry;

    #[allow(clippy::unnecessary_wraps, reason = "`record` takes an option")]
    fn library(name: &str, functions: &[&str]) -> Option<Arc<Library>> {
        let entry = |name: &&str| FunctionEntry {
            name: name.as_bytes().to_vec(),
            description: None,
            flags: Vec::new(),
        };
        let functions = functions.iter().map(entry).collect();
        Some(Arc::new(Library {
            name: name.into(),
            text: name.into(),
            functions,
            ..Library::default()
        }))
    }

    /// Returns the names of the libraries that exist after the changes arrive in `order`. The stamps increase with the
    /// index in `changes`.
    fn after(order: &[usize], changes: &[(&str, Option<Arc<Library>>)]) -> Vec<Vec<u8>> {
        let mut catalogue = LibraryCatalogue::default();
        for number in order {
            let at = Stamp { time_us: *number as u64 + 1, server: 0 };
            match &changes[*number] {
                ("*", _) => catalogue.flush(at),
                (name, library) => {
                    catalogue.record(name.as_bytes(), at, library.clone());
                }
            }
        }
        catalogue.libraries().all().map(|library| library.name.clone()).collect()
    }

    #[test]
    fn the_arrival_order_of_changes_does_not_matter() {
        for (changes, expected) in [
            (vec![("a", library("a", &["f"])), ("a", None)], vec![]),
            (vec![("a", None), ("a", library("a", &["f"]))], vec!["a"]),
            (
                vec![("a", library("a", &["f"])), ("*", None), ("b", library("b", &["f"]))],
                vec!["b"],
            ),
            // If libraries define the same function, the latest wins. So `c` excludes `b`, and `a` then has no
            // conflict.
            (
                vec![
                    ("a", library("a", &["f"])),
                    ("b", library("b", &["f", "g"])),
                    ("c", library("c", &["g"])),
                ],
                vec!["a", "c"],
            ),
        ] {
            let orders: &[&[usize]] =
                &[&[0, 1, 2], &[0, 2, 1], &[1, 0, 2], &[1, 2, 0], &[2, 0, 1], &[2, 1, 0]];
            for order in orders {
                let order: Vec<usize> =
                    order.iter().copied().filter(|number| *number < changes.len()).collect();
                let expected: Vec<Vec<u8>> = expected.iter().map(|name| (*name).into()).collect();
                assert_eq!(after(&order, &changes), expected, "{order:?}");
            }
        }
    }

    #[test]
    fn deleted_libraries_are_remembered_within_a_bound() {
        let mut catalogue = LibraryCatalogue::default();
        for number in 0..DELETED_MAX as u64 + 5 {
            let at = catalogue.next(0, 1);
            catalogue.record(&number.to_le_bytes(), at, None);
        }
        assert_eq!((catalogue.deleted.len(), catalogue.changes.len()), (DELETED_MAX, DELETED_MAX));
        assert_eq!(catalogue.updates().count(), DELETED_MAX);
        assert!(!catalogue.changes.contains_key(&4u64.to_le_bytes()[..]));
        catalogue.flush(catalogue.next(0, 1));
        assert_eq!((catalogue.deleted.len(), catalogue.updates().count()), (0, 1));
    }
}
