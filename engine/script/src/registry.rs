//! Holds what all lanes share: the sources of scripts by SHA-1, and the function libraries. It is rarely written,
//! and a lane reads it only for what it has not compiled yet. The nodes of a cluster send each other its changes
//! (`update.rs`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use sha1::{Digest, Sha1};

use crate::allowance::Allowance;
use crate::catalogue::LibraryCatalogue;
use crate::libraries::{Libraries, LibraryCounts};
use crate::library::Library;
use crate::update::{ScriptUpdate, Stamp};

/// The most scripts from EVAL that are cached, as in Redis 7.4. Beyond that, the least recently used one is evicted.
/// Scripts from SCRIPT LOAD are never evicted.
pub const EVALUATED_MAX: usize = 500;

/// An interpreter that has missed more changes of libraries than this checks all that it has loaded.
const RECENT_CHANGES_MAX: usize = 256;

/// A SHA-1 hasher that outputs 40 lowercase hexadecimal digits. It owns no heap memory.
#[derive(Default)]
pub struct Sha1Hex(Sha1);

impl Sha1Hex {
    pub fn add(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    pub fn finish(self) -> [u8; 40] {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut hex = [0; 40];
        for (pair, byte) in hex.as_chunks_mut::<2>().0.iter_mut().zip(self.0.finalize()) {
            pair[0] = DIGITS[usize::from(byte >> 4)];
            pair[1] = DIGITS[usize::from(byte & 15)];
        }
        hex
    }
}

/// Returns the SHA-1 of `text` in lowercase hexadecimal.
pub fn sha1_hex(text: &[u8]) -> [u8; 40] {
    let mut digest = Sha1Hex::default();
    digest.add(text);
    digest.finish()
}

/// A script in the server's script cache.
#[derive(Debug)]
pub struct Script {
    pub sha1: [u8; 40],
    pub text: Box<[u8]>,
    /// Whether the source contains the word PUBLISH, ignoring case.
    pub may_publish: bool,
    /// Whether the script came from SCRIPT LOAD, and so stays until SCRIPT FLUSH.
    loaded: AtomicBool,
    /// The value of `Registry::age` when the script was last used.
    used: AtomicU64,
    /// Whether the script has been removed, so that lanes must release its compiled code.
    gone: AtomicBool,
}

/// Returns whether a script's source contains PUBLISH, ignoring case.
pub(crate) fn mentions_publish(text: &[u8]) -> bool {
    text.windows(7).any(|word| word[0] | 0x20 == b'p' && word.eq_ignore_ascii_case(b"publish"))
}

impl Script {
    pub(crate) fn is_evictable(&self) -> bool {
        !self.loaded.load(Ordering::Relaxed)
    }

    pub fn is_removed(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }
}

/// The scripts and libraries of a server.
#[derive(Debug, Default)]
pub struct Registry {
    pub allowance: Arc<Allowance>,
    contents: RwLock<Contents>,
    /// The LRU clock, which counts added scripts. All uses between two additions are equally recent.
    age: AtomicU64,
    /// Counts evictions and flushes, so that lanes know when to check for removed scripts.
    removals: AtomicU64,
    /// The value that the last flush gave `removals`.
    last_flush: AtomicU64,
    /// Increases whenever the libraries change.
    libraries_version: AtomicU64,
    pub evicted: AtomicU64,
    /// This node's id in the `Stamp` of each library change that it makes. It breaks ties between equal times.
    server: u64,
}

#[derive(Debug, Default)]
struct Contents {
    scripts: BTreeMap<[u8; 40], Arc<Script>>,
    source_bytes: usize,
    /// The scripts that may be evicted.
    evaluated: Vec<Arc<Script>>,
    catalogue: LibraryCatalogue,
    /// For each of the last increments of `libraries_version`, the one library that it has changed.
    recent_changes: VecDeque<Vec<u8>>,
}

/// What one command does to the libraries, in this order.
#[derive(Default)]
pub struct Edit<'a> {
    pub flushes: bool,
    pub deleted: Option<&'a [u8]>,
    pub added: &'a [Arc<Library>],
}

/// The result of adding a script to the registry.
pub struct Kept {
    pub script: Arc<Script>,
    /// Whether other nodes need an update, because the script is new or SCRIPT LOAD has just made it permanent.
    pub is_new_to_peers: bool,
}

impl Registry {
    /// Creates an empty registry. `server` must be unique within the cluster.
    pub fn new(server: u64) -> Self {
        Self { server, ..Self::default() }
    }

    fn read(&self) -> RwLockReadGuard<'_, Contents> {
        self.contents.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Contents> {
        self.contents.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a counter that increases whenever scripts are removed.
    #[inline]
    pub fn removals(&self) -> u64 {
        self.removals.load(Ordering::Acquire)
    }

    /// Whether a flush is among the removals that followed this value of `removals`.
    pub(crate) fn has_flushed_since(&self, removals: u64) -> bool {
        self.last_flush.load(Ordering::Relaxed) > removals
    }

    pub fn library_counts(&self) -> LibraryCounts {
        self.with_libraries(Libraries::counts)
    }

    /// Marks a script as recently used. This writes to shared memory only if a script has been added since its last
    /// use.
    #[inline]
    pub fn mark_used(&self, script: &Script) {
        let age = self.age.load(Ordering::Relaxed);
        if script.used.load(Ordering::Relaxed) != age {
            script.used.store(age, Ordering::Relaxed);
        }
    }

    /// Returns the script with this lowercase SHA-1.
    pub fn find(&self, sha1: &[u8; 40]) -> Option<Arc<Script>> {
        self.read().scripts.get(sha1).cloned()
    }

    /// Returns the script with this SHA-1 from a client, ignoring case.
    pub fn find_by_name(&self, sha1: &[u8]) -> Option<Arc<Script>> {
        let mut small: [u8; 40] = sha1.try_into().ok()?;
        small.make_ascii_lowercase();
        self.find(&small)
    }

    /// Adds a script to the cache. Unless `loaded` is set, newer scripts may evict it.
    pub fn keep(&self, sha1: [u8; 40], text: &[u8], loaded: bool) -> Kept {
        let mut contents = self.write();
        if let Some(known) = contents.scripts.get(&sha1) {
            let script = Arc::clone(known);
            let is_new_to_peers = loaded && !script.loaded.swap(true, Ordering::Relaxed);
            if is_new_to_peers {
                contents.evaluated.retain(|it| it.is_evictable());
            }
            return Kept { script, is_new_to_peers };
        }
        let age = self.age.fetch_add(1, Ordering::Relaxed) + 1;
        let script = Arc::new(Script {
            sha1,
            text: text.into(),
            loaded: AtomicBool::new(loaded),
            used: AtomicU64::new(age),
            may_publish: mentions_publish(text),
            gone: AtomicBool::new(false),
        });
        if !loaded {
            if contents.evaluated.len() == EVALUATED_MAX {
                self.evict(&mut contents);
            }
            contents.evaluated.push(Arc::clone(&script));
        }
        contents.source_bytes += text.len();
        contents.scripts.insert(sha1, Arc::clone(&script));
        Kept { script, is_new_to_peers: true }
    }

    fn evict(&self, contents: &mut Contents) {
        let used = |at: &usize| contents.evaluated[*at].used.load(Ordering::Relaxed);
        if let Some(oldest) = (0..contents.evaluated.len()).min_by_key(used) {
            let script = contents.evaluated.swap_remove(oldest);
            contents.scripts.remove(&script.sha1);
            contents.source_bytes -= script.text.len();
            script.gone.store(true, Ordering::Release);
            self.removals.fetch_add(1, Ordering::Release);
            self.evicted.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Removes all scripts.
    pub fn flush_scripts(&self) {
        let mut contents = self.write();
        for script in contents.scripts.values() {
            script.gone.store(true, Ordering::Release);
        }
        contents.scripts.clear();
        contents.evaluated.clear();
        contents.source_bytes = 0;
        self.last_flush.store(self.removals() + 1, Ordering::Relaxed);
        self.removals.fetch_add(1, Ordering::Release);
    }

    /// Returns the number of scripts and the total size of their sources in bytes.
    pub fn scripts(&self) -> (usize, usize) {
        let contents = self.read();
        (contents.scripts.len(), contents.source_bytes)
    }

    /// Returns a counter that increases whenever the libraries change.
    #[inline]
    pub fn libraries_version(&self) -> u64 {
        self.libraries_version.load(Ordering::Acquire)
    }

    /// Returns the current `libraries_version` and all libraries, sorted by name.
    pub fn libraries(&self) -> (u64, Vec<Arc<Library>>) {
        let contents = self.read();
        (self.libraries_version(), contents.catalogue.libraries().all().cloned().collect())
    }

    pub(crate) fn with_libraries<T>(&self, read: impl FnOnce(&Libraries) -> T) -> T {
        read(self.read().catalogue.libraries())
    }

    /// Returns the current `libraries_version`, and the names of the libraries that have changed since an earlier one,
    /// if those are known.
    pub(crate) fn changes_since(&self, earlier: u64) -> (u64, Option<Vec<Vec<u8>>>) {
        let contents = self.read();
        let (version, recent) = (self.libraries_version(), &contents.recent_changes);
        let first = recent.len().checked_sub((version - earlier) as usize);
        (version, first.map(|first| recent.range(first..).cloned().collect()))
    }

    /// Commits an edit at the wall clock time `time_us`, if `check` accepts the libraries before it. Returns the updates
    /// for other nodes.
    pub(crate) fn change_libraries<E>(
        &self,
        time_us: u64,
        edit: &Edit<'_>,
        check: impl FnOnce(&Libraries) -> Result<(), E>,
    ) -> Result<Vec<Bytes>, E> {
        let mut contents = self.write();
        check(contents.catalogue.libraries())?;
        let mut updates = Vec::new();
        if edit.flushes {
            let at = contents.catalogue.next(time_us, self.server);
            contents.catalogue.flush(at);
            self.publish_libraries(&mut contents, None);
            updates.push(ScriptUpdate::LibrariesFlushed { at }.to_bytes());
        }
        if let Some(name) = edit.deleted {
            let at = contents.catalogue.next(time_us, self.server);
            self.record(&mut contents, name, at, None);
            updates.push(ScriptUpdate::LibraryDeleted { at, name }.to_bytes());
        }
        for library in edit.added {
            let at = contents.catalogue.next(time_us, self.server);
            self.record(&mut contents, &library.name, at, Some(Arc::clone(library)));
            updates.push(ScriptUpdate::Library { at, text: &library.text }.to_bytes());
        }
        Ok(updates)
    }

    /// Records that another node has changed or deleted a library.
    pub fn receive_library(&self, name: &[u8], at: Stamp, library: Option<Arc<Library>>) {
        self.record(&mut self.write(), name, at, library);
    }

    fn record(
        &self,
        contents: &mut Contents,
        name: &[u8],
        at: Stamp,
        library: Option<Arc<Library>>,
    ) {
        let is_alone = contents.catalogue.record(name, at, library);
        self.publish_libraries(contents, is_alone.then_some(name));
    }

    /// Records that another node has deleted all libraries.
    pub fn receive_flush(&self, at: Stamp) {
        let mut contents = self.write();
        contents.catalogue.flush(at);
        self.publish_libraries(&mut contents, None);
    }

    /// Returns whether the catalogue remembers that this library was deleted.
    pub fn was_deleted(&self, name: &[u8]) -> bool {
        self.read().catalogue.was_deleted(name)
    }

    /// Returns whether a flush, or a change of this library, is known that is at least as recent as `at`.
    pub fn knows_library(&self, name: &[u8], at: Stamp) -> bool {
        self.read().catalogue.knows(name, at)
    }

    /// Tells the lanes that one library has changed, or that any may have.
    fn publish_libraries(&self, contents: &mut Contents, changed: Option<&[u8]>) {
        let recent = &mut contents.recent_changes;
        match changed {
            Some(name) => recent.push_back(name.to_vec()),
            None => recent.clear(),
        }
        if recent.len() > RECENT_CHANGES_MAX {
            recent.pop_front();
        }
        self.libraries_version.fetch_add(1, Ordering::Release);
    }

    /// Returns the libraries and their deletions as updates.
    pub fn library_updates(&self) -> Vec<Bytes> {
        self.read().catalogue.updates().map(ScriptUpdate::to_bytes).collect()
    }

    /// Removes all libraries without recording a deletion, which would spread to other nodes and delete theirs too.
    pub fn forget_libraries(&self) {
        let mut contents = self.write();
        contents.catalogue = LibraryCatalogue::default();
        self.publish_libraries(&mut contents, None);
    }

    /// Returns all libraries and scripts as updates, for a node that may have none of them.
    pub fn all_updates(&self) -> Vec<Bytes> {
        let contents = self.read();
        let scripts = contents.scripts.values().map(|script| ScriptUpdate::Script {
            text: &script.text,
            loaded: script.loaded.load(Ordering::Relaxed),
        });
        contents.catalogue.updates().chain(scripts).map(ScriptUpdate::to_bytes).collect()
    }
}
