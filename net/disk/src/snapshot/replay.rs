//! This module is the second pass of a save: it turns the effects of one shard at a time into encoded keys. It takes the first
//! of these ways that stays within its memory.
//!
//! | the effects | way |
//! |---|---|
//! | are short | They are read as a whole, and plain strings bypass the scratch store. |
//! | leave little | They are replayed on a scratch store as they are read. |
//! | concern several keys | They are divided by key (`split`), and each part is treated in the same way. |
//! | make a long value | The value is saved from its history (`history`, `long_value`). |
//!
//! A save of a running server holds only a part of a shard or of a value at a time, and passes the rest through
//! temporary files.

use std::io;

use ringlane_base::{Now, Shard};
use ringlane_command::dump::file::{Batch, Encoder};
use ringlane_store::{Name, PlainStrings, Stamp, Store};

use super::history::{self, History};
use super::long_value::LongValue;
use super::output::Options;
use super::pieces::Pieces;
use super::scratch::{Scratch, bytes_of_store, malformed, new_store, replayed};
use super::split::{LONE_PART, split};

pub struct Replay<'a> {
    scratch: &'a Scratch,
    encoder: Encoder,
    now: Now,
    emit: &'a mut dyn FnMut(Batch) -> io::Result<()>,
    /// The greatest clock of the shards so far.
    clock: Stamp,
    /// The number of keys in the last effects that were read as a whole.
    last_keys: usize,
}

impl<'a> Replay<'a> {
    pub fn new(
        scratch: &'a Scratch,
        options: &Options,
        emit: &'a mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> Self {
        let encoder = options.encoder().with_batch_bytes(scratch.batch_bytes());
        Self { scratch, encoder, now: options.now, emit, clock: Stamp::default(), last_keys: 0 }
    }

    pub fn clock(&self) -> Stamp {
        self.clock
    }

    pub fn save(&mut self, shard: Shard, pieces: Pieces<'_>) -> io::Result<()> {
        self.save_part(shard, pieces, true)
    }

    fn save_part(&mut self, shard: Shard, pieces: Pieces<'_>, may_split: bool) -> io::Result<()> {
        let scratch = self.scratch;
        if pieces.bytes() <= scratch.whole_bytes_max() {
            return self.save_whole(shard, pieces);
        }
        if self.save_if_it_fits(shard, pieces)? {
            return Ok(());
        }
        let parts = if may_split { split(pieces, scratch)? } else { None };
        let Some((parts, count)) = parts else { return self.save_histories(shard, pieces) };
        (0..count).try_for_each(|index| {
            let part = parts.get(index, scratch);
            part.map_or(Ok(()), |part| self.save_part(shard, part, index != LONE_PART))
        })
    }

    fn save_whole(&mut self, shard: Shard, pieces: Pieces<'_>) -> io::Result<()> {
        let (mut store, mut whole) = (new_store(shard), Vec::new());
        pieces.read(|effects, ahead_ms| {
            whole.push((effects.to_vec(), ahead_ms));
            Ok(true)
        })?;
        let mut strings = PlainStrings::with_capacity(self.last_keys + self.last_keys / 8);
        for (effects, ahead_ms) in &whole {
            strings.note(effects, *ahead_ms).map_err(|_| malformed())?;
        }
        for (effects, ahead_ms) in &whole {
            replay(&mut store, &strings.others(effects).map_err(|_| malformed())?, *ahead_ms)?;
        }
        self.last_keys = strings.noted_keys();
        let _charge =
            self.scratch.charge(pieces.bytes() + strings.bytes() + bytes_of_store(&store));
        self.clock = self.clock.max(store.clock());
        self.encoder.encode_with(&store, &strings, self.emit)
    }

    /// Returns false, and saves nothing, if the scratch store would become too large.
    fn save_if_it_fits(&mut self, shard: Shard, pieces: Pieces<'_>) -> io::Result<bool> {
        let (mut store, mut charge) = (new_store(shard), self.scratch.charge(0));
        let bytes_max = self.scratch.store_bytes_max();
        let fits = pieces.read(|effects, ahead_ms| {
            if bytes_of_store(&store) + effects.len() > bytes_max {
                return Ok(false);
            }
            replay(&mut store, effects, ahead_ms)?;
            charge.set(bytes_of_store(&store));
            Ok(true)
        })?;
        if fits {
            self.clock = self.clock.max(store.clock());
            self.encoder.encode(&store, self.emit)?;
        }
        Ok(fits)
    }

    fn save_histories(&mut self, shard: Shard, pieces: Pieces<'_>) -> io::Result<()> {
        let (mut store, scratch, now) = (new_store(shard), self.scratch, self.now);
        history::replay(pieces, &mut store)?;
        let _charge = scratch.charge(bytes_of_store(&store));
        self.clock = self.clock.max(store.clock());
        self.encoder.encode_regions(&store, self.emit)?;
        store.visit_live(now, |database, bytes, value, state| {
            let (key, history) = (Name { database, bytes }, History::of(value, pieces)?);
            LongValue { key, state, history, scratch, now }.save(&mut self.encoder, self.emit)
        })
    }
}

fn replay(store: &mut Store, effects: &[u8], ahead_ms: i64) -> io::Result<()> {
    let result = store.replay_encoded(effects, ahead_ms);
    store.free_removed();
    replayed(result)
}
