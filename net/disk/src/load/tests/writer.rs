//! This module writes the journal of a standalone server whose stores a test changes.

use std::path::{Path, PathBuf};

use ringlane_base::wire::{Wire, bytes_of};
use ringlane_base::{Database, LaneId, Now, Owners, Shard, Slot};
use ringlane_journal::Record;
use ringlane_store::{
    Class, Classes, Detail, GROUP_HEAD_BYTES, Key, Listener, Store, SyncProgress,
};

use super::host::{Contents, DATABASES, LOADED, Threads, WRITTEN, contents, stores};
use crate::journal::{Chain, Journal};
use crate::load::{self, LoadError, Loaded, Options};

pub const STANDALONE: Options = Options { is_cluster: false, databases: DATABASES };

pub fn classes() -> Classes {
    let words: [&[&str]; 2] =
        [&["kept", "kept:", "evict", "no"], &["sent", "sent:", "origin", "api", "write", "behind"]];
    words.iter().fold(Classes::default(), |all, it| all.with(Class::parse(it).unwrap()).unwrap())
}

pub struct Writer {
    owners: Owners,
    pub stores: Vec<Store>,
    pub journal: Journal,
    pub directory: tempfile::TempDir,
}

impl Writer {
    pub fn new(owners: Owners) -> Self {
        let (directory, mut stores) = (tempfile::tempdir().unwrap(), stores(&owners, WRITTEN));
        for store in &mut stores {
            store.set_classes(&classes());
        }
        Self { owners, stores, journal: Journal::open(directory.path()).unwrap(), directory }
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub fn last_file(&self) -> PathBuf {
        let paths = self.path().read_dir().unwrap().map(|it| it.unwrap().path());
        paths
            .filter(|it| it.extension().is_some_and(|it| it == "journal" || it == "partial"))
            .max()
            .unwrap()
    }

    pub fn key<'k>(&mut self, database: u8, name: &'k str) -> (&mut Store, Key<'k>) {
        let store = &mut self.stores[self.owners.lane_of(Slot::of(name.as_bytes())).index()];
        let key = store.key(Database(database), name.as_bytes());
        (store, key)
    }

    pub fn append(&mut self, record: &Record<'_>) {
        self.journal.append(&[&bytes_of(record)], WRITTEN).unwrap();
    }

    /// Writes the changes since the last call as one frame.
    pub fn commit(&mut self) {
        let mut frame = Vec::new();
        for (lane, store) in (0..).map(LaneId).map(Some).zip(&mut self.stores) {
            store.read_encoded_effects(false, |effects| {
                Record::Changes { lane, ahead_ms: 0, effects }.write(&mut frame);
            });
        }
        self.journal.append(&[&frame], WRITTEN).unwrap();
    }

    /// Begins a file, and copies all keys into it. `change` is called after each slice that has a key.
    pub fn copy(&mut self, slice_bytes: usize, mut change: impl FnMut(&mut Self)) {
        self.journal.begin_file(WRITTEN).unwrap();
        self.stores.iter_mut().for_each(|it| it.listen(Listener::Replicas, Detail::Changes));
        let lanes: Vec<u8> =
            Shard::all().flat_map(|it| bytes_of(&self.owners.lane_of_shard(it))).collect();
        self.append(&Record::Owners { lanes: &lanes });
        self.append(&Record::Classes { encoded: &classes().encode() });
        for shard in Shard::all() {
            let lane = self.owners.lane_of_shard(shard);
            let (id, mut copied) =
                (self.stores[lane.index()].begin_sync(shard), SyncProgress::Some);
            while copied != SyncProgress::All {
                let group;
                (copied, group) = self.stores[lane.index()].next_sync_part(id, slice_bytes);
                self.append(&Record::Slice {
                    lane: Some(lane),
                    effects: &group[GROUP_HEAD_BYTES..],
                });
                if shard.slots().any(|slot| self.stores[lane.index()].slot_len(slot) > 0) {
                    change(self);
                    self.commit();
                }
            }
            self.stores[lane.index()].end_sync(id);
        }
    }

    pub fn complete(&mut self) {
        self.journal.completion_job().run().unwrap();
    }

    pub fn rewrite(&mut self) {
        self.copy(64 << 10, |_| ());
        self.complete();
    }

    /// What the stores would hold at the time of the load.
    pub fn expected(&mut self) -> Contents {
        let later =
            Now { wall: LOADED.wall, steady: WRITTEN.steady.plus(LOADED.wall.since(WRITTEN.wall)) };
        let mut all = Contents::new();
        for store in &mut self.stores {
            store.begin_turn(later);
            all.extend(contents(store));
            store.begin_turn(WRITTEN);
        }
        all
    }

    pub fn load(&self, host: &Threads) -> Result<Loaded, LoadError> {
        load::journal(&Chain::scan(self.path()).unwrap().unwrap(), host, STANDALONE)
    }
}
