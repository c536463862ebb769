//! Indexes the current function libraries by their own names and by those of their functions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::library::{FunctionEntry, Library};

/// The sums over all libraries.
#[derive(Clone, Copy, Debug, Default)]
pub struct LibraryCounts {
    pub libraries: usize,
    pub functions: usize,
    pub source_bytes: usize,
}

/// Libraries of which no two have a function with exactly the same name.
#[derive(Debug, Default)]
pub struct Libraries {
    by_name: BTreeMap<Vec<u8>, Arc<Library>>,
    /// Each function as its library and its position there, by lowercase name.
    functions: BTreeMap<Vec<u8>, Vec<(Arc<Library>, usize)>>,
    /// The libraries whose functions are unknown, because their source failed when it was received.
    unexamined: BTreeSet<Vec<u8>>,
    counts: LibraryCounts,
}

impl Libraries {
    pub fn counts(&self) -> LibraryCounts {
        self.counts
    }

    pub fn get(&self, name: &[u8]) -> Option<&Arc<Library>> {
        self.by_name.get(name)
    }

    /// Returns the libraries in the order of their names.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Library>> {
        self.by_name.values()
    }

    pub fn unexamined(&self) -> impl Iterator<Item = &Arc<Library>> {
        self.unexamined.iter().map(|name| &self.by_name[name])
    }

    /// Returns the functions that have this name, ignoring case.
    pub fn spellings<'a>(
        &'a self,
        name: &[u8],
    ) -> impl Iterator<Item = (&'a Arc<Library>, &'a FunctionEntry)> + use<'a> {
        let found = self.functions.get(&name.to_ascii_lowercase()).into_iter().flatten();
        found.map(|(library, at)| (library, &library.functions[*at]))
    }

    /// Returns the function that FCALL runs. If several names differ only in case, that is the one that is spelt
    /// exactly, or else the first.
    pub fn called(&self, name: &[u8]) -> Option<(&Arc<Library>, &FunctionEntry)> {
        self.spellings(name).min_by_key(|&(_, entry)| (entry.name != name, &entry.name))
    }

    pub fn has_function(&self, exact_name: &[u8]) -> bool {
        self.spellings(exact_name).any(|(_, entry)| entry.name == exact_name)
    }

    /// Adds a library with a new name. Returns false, and adds nothing, if one of its functions exists.
    pub(crate) fn insert(&mut self, library: &Arc<Library>) -> bool {
        if library.functions.iter().any(|entry| self.has_function(&entry.name)) {
            return false;
        }
        for (at, entry) in library.functions.iter().enumerate() {
            let spellings = self.functions.entry(entry.name.to_ascii_lowercase()).or_default();
            spellings.push((Arc::clone(library), at));
        }
        self.unexamined.extend(library.functions.is_empty().then(|| library.name.clone()));
        self.by_name.insert(library.name.clone(), Arc::clone(library));
        self.counts.libraries += 1;
        self.counts.functions += library.functions.len();
        self.counts.source_bytes += library.text.len();
        true
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        let Some(library) = self.by_name.remove(name) else { return };
        for lowercase in library.functions.iter().map(|entry| entry.name.to_ascii_lowercase()) {
            let mut others = self.functions.remove(&lowercase).unwrap_or_default();
            others.retain(|(of, _)| of.name != name);
            self.functions.extend((!others.is_empty()).then_some((lowercase, others)));
        }
        self.unexamined.remove(name);
        self.counts.libraries -= 1;
        self.counts.functions -= library.functions.len();
        self.counts.source_bytes -= library.text.len();
    }
}
