//! Holds what all lanes share: the sources of scripts by SHA-1, and the function libraries. It is rarely written,
//! and a lane reads it only for what it has not compiled yet. The nodes of a cluster send each other its changes
//! (`update.rs`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use sha1::{Digest, Sha1};

use crate::allowance::Allowance;
use crate::catalogue::LibraryCatalogue;
use crate::library::Library;
use crate::update::{ScriptUpdate, Stamp};

/// How many scripts that came by EVAL are kept, as in Redis 7.4; one more, and the one that was not
/// used for longest goes. Those of SCRIPT LOAD stay.
pub const EVALUATED_MAX: usize = 500;

/// A SHA-1 that is told in 40 small hexadecimal digits. Owns no memory.
#[derive(Default)]
pub struct Sha1Hex(Sha1);

impl Sha1Hex {
    pub fn add(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    pub fn finish(self) -> [u8; 40] {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut hex = [0; 40];
        for (pair, byte) in hex.chunks_exact_mut(2).zip(self.0.finalize()) {
            pair[0] = DIGITS[usize::from(byte >> 4)];
            pair[1] = DIGITS[usize::from(byte & 15)];
        }
        hex
    }
}

/// The SHA-1 of a text.
pub fn sha1_hex(text: &[u8]) -> [u8; 40] {
    let mut digest = Sha1Hex::default();
    digest.add(text);
    digest.finish()
}

/// A script that the server knows.
#[derive(Debug)]
pub struct Script {
    pub sha1: [u8; 40],
    pub text: Box<[u8]>,
    /// See `mentions_publish`.
    pub may_publish: bool,
    /// By SCRIPT LOAD: stays until SCRIPT FLUSH.
    loaded: AtomicBool,
    /// `Registry::age` when it was last used.
    used: AtomicU64,
    /// It is no longer known: what a lane compiled of it must go.
    gone: AtomicBool,
}

/// Whether a text has the word PUBLISH in any letter case.
pub(crate) fn mentions_publish(text: &[u8]) -> bool {
    text.windows(7).any(|word| word[0] | 0x20 == b'p' && word.eq_ignore_ascii_case(b"publish"))
}

impl Script {
    pub fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }
}

/// The scripts and libraries of a server.
#[derive(Debug, Default)]
pub struct Registry {
    pub allowance: Arc<Allowance>,
    books: RwLock<Books>,
    /// Counts scripts that came. Between two arrivals, all uses are equally recent.
    age: AtomicU64,
    /// Counts scripts that went, so that lanes look which of theirs did.
    departures: AtomicU64,
    /// Changes with the libraries.
    libraries_version: AtomicU64,
    pub evicted: AtomicU64,
    /// Names this server in the stamps of its changes.
    server: u64,
}

#[derive(Debug, Default)]
struct Books {
    scripts: HashMap<[u8; 40], Arc<Script>>,
    evaluated: usize,
    catalogue: LibraryCatalogue,
    /// The libraries of the catalogue, by name.
    libraries: Vec<Arc<Library>>,
}

/// The libraries as a command changes them.
pub struct Draft {
    pub libraries: Vec<Arc<Library>>,
    /// All of before were deleted first.
    pub flushes: bool,
}

impl Draft {
    pub fn flush(&mut self) {
        self.libraries.clear();
        self.flushes = true;
    }
}

/// A script that is known by now.
pub struct Kept {
    pub script: Arc<Script>,
    /// Other servers of the cluster may not know it, or not for good.
    pub is_new_to_peers: bool,
}

impl Registry {
    /// `server`: a number that no other server of the cluster has.
    pub fn new(server: u64) -> Self {
        Self { server, ..Self::default() }
    }

    fn read(&self) -> RwLockReadGuard<'_, Books> {
        self.books.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Books> {
        self.books.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes whenever a script has gone.
    #[inline]
    pub fn departures(&self) -> u64 {
        self.departures.load(Ordering::Acquire)
    }

    /// How many libraries there are, and functions in them.
    pub fn library_counts(&self) -> (usize, usize) {
        let books = self.read();
        let functions = books.libraries.iter().map(|library| library.functions.len()).sum();
        (books.libraries.len(), functions)
    }

    /// A script was used. Writes to shared memory only when a script has come since the last time.
    #[inline]
    pub fn mark_used(&self, script: &Script) {
        let age = self.age.load(Ordering::Relaxed);
        if script.used.load(Ordering::Relaxed) != age {
            script.used.store(age, Ordering::Relaxed);
        }
    }

    /// The script with this SHA-1, in small letters.
    pub fn find(&self, sha1: &[u8; 40]) -> Option<Arc<Script>> {
        self.read().scripts.get(sha1).cloned()
    }

    /// The script with this SHA-1, as clients write it.
    pub fn find_by_name(&self, sha1: &[u8]) -> Option<Arc<Script>> {
        let mut small: [u8; 40] = sha1.try_into().ok()?;
        small.make_ascii_lowercase();
        self.find(&small)
    }

    /// Keeps a script: for good if it is `loaded`, else until others push it out.
    pub fn keep(&self, sha1: [u8; 40], text: &[u8], loaded: bool) -> Kept {
        let mut books = self.write();
        if let Some(known) = books.scripts.get(&sha1) {
            let script = Arc::clone(known);
            let is_new_to_peers = loaded && !script.loaded.swap(true, Ordering::Relaxed);
            books.evaluated -= usize::from(is_new_to_peers);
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
            books.evaluated += 1;
            if books.evaluated > EVALUATED_MAX {
                self.evict(&mut books);
            }
        }
        books.scripts.insert(sha1, Arc::clone(&script));
        Kept { script, is_new_to_peers: true }
    }

    fn evict(&self, books: &mut Books) {
        let oldest = books
            .scripts
            .values()
            .filter(|script| !script.loaded.load(Ordering::Relaxed))
            .min_by_key(|script| script.used.load(Ordering::Relaxed))
            .map(|script| script.sha1);
        if let Some(script) = oldest.and_then(|sha1| books.scripts.remove(&sha1)) {
            script.gone.store(true, Ordering::Release);
            books.evaluated -= 1;
            self.departures.fetch_add(1, Ordering::Release);
            self.evicted.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Forgets all scripts.
    pub fn flush_scripts(&self) {
        let mut books = self.write();
        for script in books.scripts.values() {
            script.gone.store(true, Ordering::Release);
        }
        books.scripts = HashMap::new();
        books.evaluated = 0;
        self.departures.fetch_add(1, Ordering::Release);
    }

    /// How many scripts there are, and the bytes of their texts.
    pub fn scripts(&self) -> (usize, usize) {
        let books = self.read();
        (books.scripts.len(), books.scripts.values().map(|script| script.text.len()).sum())
    }

    /// Changes whenever a library has come or gone.
    #[inline]
    pub fn libraries_version(&self) -> u64 {
        self.libraries_version.load(Ordering::Acquire)
    }

    /// All libraries, by name, and the version they are of.
    pub fn libraries(&self) -> (u64, Vec<Arc<Library>>) {
        let books = self.read();
        (self.libraries_version(), books.libraries.clone())
    }

    /// Changes the libraries now, at `time_us` by the wall clock. `change` sees all of them and leaves what shall be,
    /// or refuses, and then nothing has changed. Returns what other servers are to be told.
    pub fn change_libraries<E>(
        &self,
        time_us: u64,
        change: impl FnOnce(&mut Draft) -> Result<(), E>,
    ) -> Result<Vec<Bytes>, E> {
        let mut all = self.write();
        let before = all.libraries.clone();
        let mut draft = Draft { libraries: before.clone(), flushes: false };
        change(&mut draft)?;
        let Draft { mut libraries, flushes } = draft;
        libraries.sort_by(|a, b| a.name.cmp(&b.name));
        let find = |among: &[Arc<Library>], name: &[u8]| {
            let place = among.binary_search_by(|one| one.name[..].cmp(name));
            place.ok().map(|place| Arc::clone(&among[place]))
        };
        let mut updates = Vec::new();
        let known_times = &mut all.catalogue;
        if flushes {
            let at = known_times.next(time_us, self.server);
            known_times.flush(at);
            updates.push(ScriptUpdate::LibrariesFlushed { at }.to_bytes());
        }
        for library in before.iter().filter(|it| !flushes && find(&libraries, &it.name).is_none()) {
            let at = known_times.next(time_us, self.server);
            known_times.record(&library.name, at, None);
            updates.push(ScriptUpdate::LibraryDeleted { at, name: &library.name }.to_bytes());
        }
        for library in &libraries {
            let known = find(&before, &library.name).filter(|_| !flushes);
            if !known.is_some_and(|known| Arc::ptr_eq(&known, library)) {
                let at = known_times.next(time_us, self.server);
                known_times.record(&library.name, at, Some(Arc::clone(library)));
                updates.push(ScriptUpdate::Library { at, text: &library.text }.to_bytes());
            }
        }
        self.set_out(&mut all);
        Ok(updates)
    }

    /// Another server has changed a library, or deleted it.
    pub fn receive_library(&self, name: &[u8], at: Stamp, library: Option<Arc<Library>>) {
        let mut books = self.write();
        books.catalogue.record(name, at, library);
        self.set_out(&mut books);
    }

    /// Another server has deleted all libraries.
    pub fn receive_flush(&self, at: Stamp) {
        let mut books = self.write();
        books.catalogue.flush(at);
        self.set_out(&mut books);
    }

    /// Whether the library was there once.
    pub fn was_deleted(&self, name: &[u8]) -> bool {
        self.read().catalogue.was_deleted(name)
    }

    /// Whether something as new is known of a library.
    pub fn knows_library(&self, name: &[u8], at: Stamp) -> bool {
        self.read().catalogue.knows(name, at)
    }

    /// Publishes the current catalogue to the lanes.
    fn set_out(&self, books: &mut Books) {
        books.libraries = books.catalogue.libraries();
        self.libraries_version.fetch_add(1, Ordering::Release);
    }

    /// The libraries and their deletions, as updates.
    pub fn library_updates(&self) -> Vec<Bytes> {
        self.read().catalogue.updates().map(ScriptUpdate::to_bytes).collect()
    }

    /// Forgets all libraries as if they had never been loaded, so that no other server deletes its own.
    pub fn forget_libraries(&self) {
        let mut books = self.write();
        books.catalogue = LibraryCatalogue::default();
        self.set_out(&mut books);
    }

    /// Everything that is known here, for a server that may know nothing.
    pub fn all_updates(&self) -> Vec<Bytes> {
        let books = self.read();
        let scripts = books.scripts.values().map(|script| ScriptUpdate::Script {
            text: &script.text,
            loaded: script.loaded.load(Ordering::Relaxed),
        });
        books.catalogue.updates().chain(scripts).map(ScriptUpdate::to_bytes).collect()
    }
}
