//! This module keeps the stores within the memory limit while a client replays Redis's log.

use std::cell::{Cell, RefCell};
use std::path::Path;

use ringlane_base::Database;
use ringlane_command::dump::file::Flavour;
use ringlane_store::{Classes, Store, TaskStatus};

use super::evicted::{Evicted, Verdict};
use super::lanes::{Lanes, UNITS_PER_CALL};
use super::{LoadError, Loaded};
use crate::Host;

/// Replays a log as a client of the server, and returns the flavour of its RDB file if it has one.
pub type LogReplay<'a> = &'a dyn Fn(&LogLoad<'_>) -> Result<Option<Flavour>, String>;

/// The settings that concern the replay of a log.
pub struct LogOptions {
    pub maxmemory: Option<u64>,
    pub is_volatile: bool,
    pub classes: Classes,
    pub skips_unsupported: bool,
}

/// One attempt to replay a log. An error of its methods has to end the replay.
pub struct LogLoad<'a> {
    pub path: &'a Path,
    pub options: &'a LogOptions,
    lanes: &'a Lanes<'a>,
    may_evict: bool,
    evicted: RefCell<Evicted>,
    needs_all_keys: Cell<bool>,
}

/// Loads a log into empty stores, which must be in import mode.
pub fn redis_log(
    path: &Path,
    host: &dyn Host,
    options: &LogOptions,
    replay: LogReplay<'_>,
) -> Result<Loaded, LoadError> {
    let lanes = Lanes::new(host);
    lanes.ask(|store| store.allow_overflow(true))?;
    let mut load = LogLoad::new(path, options, &lanes, true);
    let mut result = load.attempt(replay);
    if load.needs_all_keys.get() {
        tracing::warn!(
            "The log needs keys that were evicted, so it is loaded again, beyond maxmemory if need be."
        );
        load = LogLoad::new(path, options, &lanes, false);
        result = load.attempt(replay);
    }
    let keys = lanes.ask(|store| {
        store.allow_overflow(false);
        store.total_len() as u64
    })?;
    let skipped_keys = load.evicted.borrow().count() as u64;
    Ok(Loaded { keys: keys.iter().sum(), skipped_keys, flavour: result?, ..Loaded::default() })
}

impl<'a> LogLoad<'a> {
    fn new(path: &'a Path, options: &'a LogOptions, lanes: &'a Lanes<'a>, may_evict: bool) -> Self {
        let evicted = Evicted::new(options.is_volatile, options.classes.clone()).into();
        Self { path, options, lanes, may_evict, evicted, needs_all_keys: false.into() }
    }

    /// Evicts keys if the stores exceed their limits. Every command that `admit` has allowed must have run.
    pub fn make_room(&self) -> Result<(), String> {
        let Some(limit) = self.options.maxmemory.filter(|_| self.may_evict) else { return Ok(()) };
        let keys = self.evict().map_err(|_| "the server is stopping")?;
        let mut evicted = self.evicted.borrow_mut();
        for (database, key) in &keys {
            evicted.insert(*database, key);
        }
        evicted.check_size(limit)
    }

    /// Takes each command of the log, and passes `send` the commands that have to run for it.
    pub fn admit(
        &self,
        words: &[&[u8]],
        mut send: impl FnMut(&[&[u8]]) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut evicted = self.evicted.borrow_mut();
        match evicted.judge(words) {
            Verdict::Run => send(words),
            Verdict::Skip(keys) => keys.iter().try_for_each(|(database, key)| {
                send(&[b"SELECT", database.0.to_string().as_bytes()])?;
                send(&[b"UNLINK", key])?;
                send(&[b"SELECT", evicted.selected().0.to_string().as_bytes()])
            }),
            Verdict::NeedsAllKeys => {
                self.needs_all_keys.set(true);
                Err("a command needs a key that was evicted".to_owned())
            }
        }
    }

    /// Replays the log, and empties the stores again if that fails.
    fn attempt(&self, replay: LogReplay<'_>) -> Result<Option<Flavour>, LoadError> {
        let reason = match replay(self) {
            Ok(flavour) => return Ok(flavour),
            Err(reason) => reason,
        };
        self.lanes.ask(|store| store.flush(None))?;
        self.lanes.host().forget_definitions();
        Err(LoadError::Unusable(format!("{} cannot be loaded: {reason}", self.path.display())))
    }

    /// Has each store give up the same fraction of its memory, because the lanes share their limit.
    fn evict(&self) -> Result<Vec<(Database, Vec<u8>)>, LoadError> {
        let excess: i64 = self.lanes.pressures()?.iter().map(|it| it.excess).sum();
        if excess <= 0 {
            return Ok(Vec::new());
        }
        let used: usize = self.lanes.ask(|store| store.memory().total())?.iter().sum();
        let fraction = excess as f64 / used as f64;
        let keys = self.lanes.poll(|| {
            let (mut bytes, mut keys) = (None, Vec::new());
            move |store: &mut Store| {
                let bytes =
                    bytes.get_or_insert((store.memory().total() as f64 * fraction) as usize);
                let status = store.evict_overflow(bytes, UNITS_PER_CALL, &mut keys);
                (status == TaskStatus::Done).then(|| std::mem::take(&mut keys))
            }
        })?;
        Ok(keys.concat())
    }
}
