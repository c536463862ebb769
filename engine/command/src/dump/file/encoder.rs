//! Encodes the keys of stores in batches, which a writer on any thread puts into a file.

use std::io;

use ringlane_base::wire::{Wire, bytes_of};
use ringlane_base::{Database, Now};
use ringlane_store::{KeyState, Name, PlainStrings, SnapshotWalk, Store, TaskStatus, Value};

use super::format::{FREQ_OFFSET, Flavour, MetadataFields, aux, opcode, write_aux};
use crate::dump::is_spent;
use crate::dump::lzf::Compressor;
use crate::dump::write::{Encoding, string};

/// The batches of all databases are passed on when they have reached this size together.
pub const BATCH_BYTES: usize = 256 << 10;

/// The effects for other regions are divided into AUX fields of about this size.
const REGIONS_FIELD_BYTES: usize = 32 << 10;

/// Encoded keys of one database, or only AUX fields.
#[derive(Default)]
pub struct Batch {
    pub(super) database: Database,
    pub(super) keys: u64,
    pub(super) expiring: u64,
    /// The version that the file needs for these keys.
    pub(super) version: u16,
    pub(super) bytes: Vec<u8>,
}

type Visit<'a> = dyn FnMut(Database, &[u8], Value<'_>, &KeyState) -> io::Result<()> + 'a;

pub struct Encoder {
    encoding: Encoding,
    now: Now,
    metadata: Vec<u8>,
}

impl Encoder {
    /// `now` is the snapshot's instant.
    pub fn new(flavour: Flavour, compresses: bool, now: Now) -> Self {
        let encoding = Encoding { flavour, compressor: compresses.then(Compressor::default) };
        Self { encoding, now, metadata: Vec::new() }
    }

    /// Passes the live keys of a store without cold values to `emit`.
    pub fn encode(
        &mut self,
        store: &Store,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        self.encode_with(store, &PlainStrings::default(), emit)
    }

    /// Does the same for a store and further strings, which are in its databases.
    pub fn encode_with(
        &mut self,
        store: &Store,
        strings: &PlainStrings<'_>,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        self.encode_regions(store, emit)?;
        let now = self.now;
        self.encode_keys(store.databases(), emit, |visit| {
            store.visit_live(now, &mut *visit)?;
            strings.visit_live(now, visit)
        })
    }

    /// Passes on the next keys of a store that may have cold values. `encode_regions` comes first.
    pub fn encode_fetched(
        &mut self,
        store: &mut Store,
        walk: &mut SnapshotWalk,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<TaskStatus> {
        let now = self.now;
        self.encode_keys(store.databases(), emit, |visit| store.visit_fetched(walk, now, visit))
    }

    #[inline]
    fn encode_keys<R>(
        &mut self,
        databases: u8,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
        walk: impl FnOnce(&mut Visit<'_>) -> io::Result<R>,
    ) -> io::Result<R> {
        let mut batches: Vec<Batch> = (0..databases).map(|_| Batch::default()).collect();
        let mut emit_all = |batches: &mut [Batch]| {
            batches
                .iter_mut()
                .filter(|it| !it.bytes.is_empty())
                .try_for_each(|it| emit(std::mem::take(it)))
        };
        let mut bytes = 0;
        let mut visit = |database: Database, key: &[u8], value: Value<'_>, state: &KeyState| {
            let batch = &mut batches[database.index()];
            if bytes == 0 {
                // Nearly always one database has all keys.
                batch.bytes.reserve(BATCH_BYTES + BATCH_BYTES / 4);
            }
            let before = batch.bytes.len();
            batch.database = database;
            self.add(batch, key, value, state)?;
            bytes += batch.bytes.len() - before;
            if bytes < BATCH_BYTES {
                return Ok(());
            }
            bytes = 0;
            emit_all(&mut batches)
        };
        let result = walk(&mut visit)?;
        emit_all(&mut batches).map(|()| result)
    }

    /// Passes on what the store knows of other regions.
    pub fn encode_regions(
        &self,
        store: &Store,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut emit_field = |effects: &mut Vec<u8>| {
            let mut batch = Batch::default();
            write_aux(aux::REGIONS, &std::mem::take(effects), &mut batch.bytes);
            emit(batch)
        };
        let mut effects = Vec::new();
        for shard in store.saved_region_shards() {
            store.visit_region_effects(shard, self.now, |effect| {
                effect.write(&mut effects);
                if effects.len() < REGIONS_FIELD_BYTES { Ok(()) } else { emit_field(&mut effects) }
            })?;
        }
        if effects.is_empty() { Ok(()) } else { emit_field(&mut effects) }
    }

    #[inline]
    fn add(
        &mut self,
        batch: &mut Batch,
        key: &[u8],
        value: Value<'_>,
        state: &KeyState,
    ) -> io::Result<()> {
        if is_spent(value, self.now) {
            let name = Name { database: batch.database, bytes: key };
            if let Some(tombstone) = state.metadata.as_ref().and_then(|it| it.tombstone(name)) {
                write_aux(aux::REGIONS, &bytes_of(&tombstone), &mut batch.bytes);
            }
            return Ok(());
        }
        let out = &mut batch.bytes;
        if let Some(metadata) = &state.metadata {
            let fields: MetadataFields<'_> =
                (metadata.stamp, (metadata.attributes, &metadata.tags));
            self.metadata.clear();
            fields.write(&mut self.metadata);
            write_aux(aux::METADATA, &self.metadata, out);
        }
        if let Some(expiry) = state.expiry {
            out.push(opcode::EXPIRY_MS);
            out.extend_from_slice(&expiry.wall(self.now).0.min(i64::MAX as u64).to_le_bytes());
            batch.expiring += 1;
        }
        if let Some(bits) = state.eviction_bits {
            out.extend_from_slice(&[opcode::FREQ, bits + FREQ_OFFSET]);
        }
        let type_at = out.len();
        out.push(0);
        string(key, out);
        let Ok(kind) = self.encoding.body(value, self.now, out) else {
            let key = key[..key.len().min(128)].escape_ascii();
            return Err(io::Error::other(format!(
                "an entry of the stream '{key}' is too long for an RDB file"
            )));
        };
        out[type_at] = kind;
        batch.version = batch.version.max(Encoding::version_of(kind));
        batch.keys += 1;
        Ok(())
    }
}
