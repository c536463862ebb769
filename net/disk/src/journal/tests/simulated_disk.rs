//! This module simulates one directory on a disk that keeps only what it has promised.
//!
//! A power failure keeps any subset of the unsynced pages and of the unsynced changes of names. A failed sync marks
//! pages as clean without storing them, as Linux does.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, Cursor, ErrorKind, IoSlice};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use fastrand::Rng;

use crate::journal::directory::Directory;
use crate::journal::disk::{Disk, Input, Output};
use crate::journal::{Chain, Damage, Journal};

/// Pages are small, so that every frame spans several of them.
const PAGE_BYTES: usize = 32;
const GARBAGE: u8 = 0xA5;

pub type Files = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Copy, Default)]
pub struct Faults {
    /// The percentage of operations that fail, and of writes that are short.
    pub percent: u8,
    pub capacity: Option<usize>,
    pub fails_syncs: bool,
}

#[derive(Default)]
struct Inode {
    cached: Vec<u8>,
    stored: Vec<u8>,
    dirty_pages: BTreeSet<usize>,
}

impl Inode {
    /// What the disk holds once the chosen dirty pages have reached it.
    fn flushed(&self, size: usize, filler: u8, mut is_chosen: impl FnMut() -> bool) -> Vec<u8> {
        let mut bytes = self.stored.clone();
        bytes.resize(size, filler);
        let end = size.min(self.cached.len());
        for page in self.dirty_pages.iter().filter(|_| is_chosen()) {
            let range = end.min(page * PAGE_BYTES)..end.min((page + 1) * PAGE_BYTES);
            bytes[range.clone()].copy_from_slice(&self.cached[range]);
        }
        bytes
    }

    fn after_power_failure(&self, random: &mut Rng) -> Vec<u8> {
        let (old, new) = (self.stored.len(), self.cached.len());
        let size = [old, new, random.usize(old.min(new)..=old.max(new))][random.usize(..3)];
        self.flushed(size, if random.bool() { 0 } else { GARBAGE }, || random.u8(..4) > 0)
    }
}

#[derive(Default)]
struct State {
    inodes: Vec<Inode>,
    names: BTreeMap<PathBuf, usize>,
    stored_names: BTreeMap<PathBuf, usize>,
    /// The new name of an inode, or its removal.
    unsynced_names: Vec<(usize, Option<PathBuf>)>,
    faults: Faults,
    random: Rng,
    operations: usize,
    crashes: Vec<Files>,
}

fn set_name(names: &mut BTreeMap<PathBuf, usize>, inode: usize, name: Option<&Path>) {
    names.retain(|_, it| *it != inode);
    names.extend(name.map(|name| (name.into(), inode)));
}

impl State {
    fn is_unlucky(&mut self) -> bool {
        self.random.u8(..100) < self.faults.percent
    }

    /// Records what a power failure before this operation would leave, and decides whether the operation fails.
    fn begin_operation(&mut self) -> io::Result<()> {
        self.operations += 1;
        let files = self.after_power_failure();
        self.crashes.push(files);
        if self.is_unlucky() { Err(io::Error::other("the disk failed")) } else { Ok(()) }
    }

    fn after_power_failure(&mut self) -> Files {
        let mut names = self.stored_names.clone();
        for (inode, name) in self.unsynced_names.iter().filter(|_| self.random.bool()) {
            set_name(&mut names, *inode, name.as_deref());
        }
        names
            .into_iter()
            .map(|(name, inode)| (name, self.inodes[inode].after_power_failure(&mut self.random)))
            .collect()
    }

    fn free_bytes(&self) -> Option<usize> {
        let used = self.names.values().map(|&it| self.inodes[it].cached.len()).sum();
        self.faults.capacity.map(|it| it.saturating_sub(used))
    }

    fn find(&self, path: &Path) -> io::Result<usize> {
        Ok(*self.names.get(path).ok_or(ErrorKind::NotFound)?)
    }

    fn change_name(&mut self, inode: usize, name: Option<&Path>) -> io::Result<()> {
        self.begin_operation()?;
        set_name(&mut self.names, inode, name);
        self.unsynced_names.push((inode, name.map(Into::into)));
        Ok(())
    }
}

#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<State>>);

impl SimulatedDisk {
    pub fn empty() -> Self {
        Self::new(Files::new(), 0)
    }

    pub fn new(files: Files, seed: u64) -> Self {
        let mut state = State { random: Rng::with_seed(seed), ..State::default() };
        for (name, stored) in files {
            state.names.insert(name, state.inodes.len());
            state.inodes.push(Inode { cached: stored.clone(), stored, ..Inode::default() });
        }
        state.stored_names = state.names.clone();
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub fn directory(&self) -> Directory {
        Directory::new(Arc::new(self.clone()), Path::new(""))
    }

    pub fn journal(&self) -> Journal {
        Journal::new(self.directory(), None)
    }

    pub fn scan(&self) -> Result<Option<Chain>, Damage> {
        Chain::scan_in(self.directory())
    }

    pub fn chain(&self) -> Chain {
        self.scan().unwrap().unwrap()
    }

    pub fn set_faults(&self, faults: Faults) {
        self.state().faults = faults;
    }

    pub fn operations(&self) -> usize {
        self.state().operations
    }

    pub fn files(&self) -> Files {
        let state = self.state();
        state
            .names
            .iter()
            .map(|(name, &it)| (name.clone(), state.inodes[it].cached.clone()))
            .collect()
    }

    pub fn after_power_failure(&self) -> Files {
        self.state().after_power_failure()
    }

    /// What a power failure would have left before each operation since the last call.
    pub fn take_crashes(&self) -> Vec<Files> {
        mem::take(&mut self.state().crashes)
    }
}

impl Disk for SimulatedDisk {
    fn list(&self, _: &Path) -> io::Result<Vec<OsString>> {
        Ok(self.state().names.keys().rev().map(Into::into).collect())
    }

    fn read(&self, path: &Path) -> io::Result<(Box<dyn Input>, u64)> {
        let state = self.state();
        let bytes = &state.inodes[state.find(path)?].cached;
        Ok((Box::new(Cursor::new(bytes.clone())), bytes.len() as u64))
    }

    fn edit(&self, path: &Path) -> io::Result<Box<dyn Output>> {
        Ok(Box::new(OpenFile { disk: self.clone(), inode: self.state().find(path)? }))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn Output>> {
        let mut state = self.state();
        assert!(state.find(path).is_err());
        let inode = state.inodes.len();
        state.inodes.push(Inode::default());
        state.change_name(inode, Some(path))?;
        Ok(Box::new(OpenFile { disk: self.clone(), inode }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.state().find(from)?;
        self.state().change_name(inode, Some(to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let inode = self.state().find(path)?;
        self.state().change_name(inode, None)
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        let state = &mut *self.state();
        state.begin_operation()?;
        state.stored_names.clone_from(&state.names);
        state.unsynced_names.clear();
        Ok(())
    }
}

struct OpenFile {
    disk: SimulatedDisk,
    inode: usize,
}

impl Output for OpenFile {
    fn write(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        let mut state = self.disk.state();
        state.begin_operation()?;
        let mut bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        if state.is_unlucky() {
            bytes.truncate(state.random.usize(1..=bytes.len()));
        }
        bytes.truncate(state.free_bytes().unwrap_or(usize::MAX));
        if bytes.is_empty() {
            return Err(ErrorKind::StorageFull.into());
        }
        let (start, end) = (offset as usize, offset as usize + bytes.len());
        let inode = &mut state.inodes[self.inode];
        inode.cached.resize(end.max(inode.cached.len()), 0);
        inode.cached[start..end].copy_from_slice(&bytes);
        inode.dirty_pages.extend(start / PAGE_BYTES..end.div_ceil(PAGE_BYTES));
        Ok(bytes.len())
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.begin_operation()?;
        state.inodes[self.inode].cached.resize(size as usize, 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let state = &mut *self.disk.state();
        let succeeds = state.begin_operation().is_ok() && !state.faults.fails_syncs;
        let inode = &mut state.inodes[self.inode];
        inode.stored =
            inode.flushed(inode.cached.len(), GARBAGE, || succeeds || state.random.bool());
        inode.dirty_pages.clear();
        if succeeds { Ok(()) } else { Err(io::Error::other("the sync failed")) }
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.state().free_bytes().map(|it| it as u64)
    }
}
