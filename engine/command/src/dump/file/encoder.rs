//! Encodes the keys of stores into batches of RDB data. A `Writer`, which may be on another thread, appends them to a
//! file.

use std::io::{self, Read, Seek, Write};

use ringlane_base::wire::{Wire, bytes_of};
use ringlane_base::{Database, Millis, Now};
use ringlane_store::types::{CollectionType, Stream};
use ringlane_store::{
    CollectionView, KeyState, Name, PlainStrings, SnapshotWalk, Store, TaskStatus, TypeName, Value,
};

use super::format::{FREQ_OFFSET, Flavour, MetadataFields, aux, opcode, write_aux};
use super::outlet::{BATCH_BYTES, Batch, Outlet};
use crate::dump::lzf::Compressor;
use crate::dump::stream::{self, Extent};
use crate::dump::write::{Encoding, Head, string, visit_parts};
use crate::dump::{is_fully_expired, rdb_type};

/// The state for replication between regions is split into AUX fields of about this size.
const REGIONS_FIELD_BYTES: usize = 32 << 10;

/// A value that takes more memory than this number of batches is emitted in parts.
const VALUE_BATCHES_MAX: usize = 4;

/// A collection that is encoded one part at a time. The encoded elements are buffered in a file, because the format
/// puts their count first.
pub struct LongCollection<F> {
    head: Head,
    extent: Extent,
    elements: F,
}

impl<F> LongCollection<F> {
    /// `elements` is an empty file that buffers the encoded elements. For a hash, `first_expiry` must not be later than
    /// the expiry of any field, and may be `None` only if no field expires.
    pub fn new(type_name: TypeName, first_expiry: Option<Millis>, elements: F) -> Self {
        let head = Head { type_name, count: 0, first_expiry };
        Self { head, extent: Extent::default(), elements }
    }
}

type Visit<'a> = dyn FnMut(Database, &[u8], Value<'_>, &KeyState) -> io::Result<()> + 'a;

pub struct Encoder {
    encoding: Encoding,
    now: Now,
    metadata: Vec<u8>,
    /// The combined size at which the batches of all databases are emitted.
    batch_bytes: usize,
}

impl Encoder {
    /// `now` is the snapshot's instant.
    pub fn new(flavour: Flavour, compresses: bool, now: Now) -> Self {
        let encoding = Encoding { flavour, compressor: compresses.then(Compressor::default) };
        Self { encoding, now, metadata: Vec::new(), batch_bytes: BATCH_BYTES }
    }

    #[must_use]
    pub fn with_batch_bytes(self, batch_bytes: usize) -> Self {
        Self { batch_bytes, ..self }
    }

    /// Encodes the live keys of a store, and passes the batches to `emit`. The store must have no cold values.
    pub fn encode(
        &mut self,
        store: &Store,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        self.encode_with(store, &PlainStrings::default(), emit)
    }

    /// Like `encode`, but also emits `strings`: further string keys of the same databases, which are held outside the
    /// store.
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

    /// Like `encode`, for a store that may have cold values. It continues `walk` until it has to wait for the disk, so
    /// call it until the walk has ended. Call `encode_regions` first.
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
        let mut bytes = 0;
        let mut visit = |database: Database, key: &[u8], value: Value<'_>, state: &KeyState| {
            if self.is_long(value) {
                return self.encode_long(Name { database, bytes: key }, value, state, emit);
            }
            let batch = &mut batches[database.index()];
            if bytes == 0 {
                // Reserve a whole batch for the database of the first key, because it nearly always has all keys.
                batch.bytes.reserve(self.batch_bytes + self.batch_bytes / 4);
            }
            let before = batch.bytes.len();
            batch.database = database;
            self.add(batch, key, value, state)?;
            bytes += batch.bytes.len() - before;
            if bytes < self.batch_bytes {
                return Ok(());
            }
            bytes = 0;
            emit_all(&mut batches, emit)
        };
        let result = walk(&mut visit)?;
        emit_all(&mut batches, emit).map(|()| result)
    }

    /// Emits the store's state for replication between regions, as AUX fields.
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

    /// Emits a key whose string value is read from `text` in parts.
    pub fn encode_text(
        &mut self,
        key: Name<'_>,
        state: &KeyState,
        text: &mut (impl Read + Seek),
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        let (mut outlet, mut out) = self.open(key, state, rdb_type::TEXT, emit);
        self.encoding.long_string(text, &mut out, &mut |out| outlet.drain(out))?;
        outlet.finish(out)
    }

    /// Encodes the elements of `part`, and appends them to the buffer file of `long`. `key` is only for error messages.
    pub fn add_part(
        &mut self,
        key: Name<'_>,
        long: &mut LongCollection<impl Write>,
        part: CollectionView<'_>,
    ) -> io::Result<()> {
        let (mut out, mut result, bytes_max) = (Vec::new(), Ok(()), self.batch_bytes);
        let first_expiry = long.head.first_expiry;
        let count = self.encoding.elements(part, first_expiry, self.now, &mut out, &mut |out| {
            if out.len() >= bytes_max && result.is_ok() {
                result = long.elements.write_all(out);
                out.clear();
            }
        });
        long.head.count += count.map_err(|_| too_long(key.bytes))?;
        if part.type_name == TypeName::Stream {
            long.extent = long.extent.followed_by(Extent::of(Stream::view(part.body, self.now)));
        }
        result.and_then(|()| long.elements.write_all(&out))
    }

    /// Emits a collection after all its parts have been added. For a stream, `rest` holds everything but the entries.
    pub fn encode_parts(
        &mut self,
        key: Name<'_>,
        state: &KeyState,
        mut long: LongCollection<impl Read + Seek>,
        rest: Option<CollectionView<'_>>,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        if long.head.count == 0 && rest.is_none() {
            let mut batch = Batch::default();
            leave_out(key, state, &mut batch);
            return emit(batch);
        }
        let (mut outlet, mut out) = self.open(key, state, self.encoding.kind_of(long.head), emit);
        self.encoding.head(long.head, &mut out);
        visit_parts(&mut long.elements, |part| {
            out.extend_from_slice(part);
            outlet.drain(&mut out);
        })?;
        if let Some(rest) = rest {
            stream::write_end(Stream::view(rest.body, self.now), long.extent, &mut out);
        }
        outlet.finish(out)
    }

    #[inline]
    fn is_long(&self, value: Value<'_>) -> bool {
        let bytes = match value {
            Value::Text(text) => text.len(),
            Value::Blob(blob) => blob.len(),
            Value::Collection(CollectionView { large: Some(large), .. }) => large.bytes(),
            Value::Collection(_) | Value::Integer(_) => 0,
        };
        bytes > VALUE_BATCHES_MAX * self.batch_bytes && !is_fully_expired(value, self.now)
    }

    #[cold]
    fn encode_long(
        &mut self,
        key: Name<'_>,
        value: Value<'_>,
        state: &KeyState,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        let view = match value {
            Value::Text(text) => {
                return self.encode_text(key, state, &mut io::Cursor::new(text), emit);
            }
            Value::Blob(blob) => {
                return self.encode_text(key, state, &mut io::Cursor::new(blob), emit);
            }
            Value::Integer(_) => unreachable!("an integer is short"),
            Value::Collection(view) => view,
        };
        let head = Head::of(view, self.now);
        let (mut outlet, mut out) = self.open(key, state, self.encoding.kind_of(head), emit);
        self.encoding.head(head, &mut out);
        self.encoding
            .elements(view, head.first_expiry, self.now, &mut out, &mut |out| outlet.drain(out))
            .map_err(|_| too_long(key.bytes))?;
        if view.type_name == TypeName::Stream {
            let stream = Stream::view(view.body, self.now);
            stream::write_end(stream, Extent::of(stream), &mut out);
        }
        outlet.finish(out)
    }

    /// Begins a key whose value is emitted in parts.
    fn open<'a>(
        &mut self,
        key: Name<'_>,
        state: &KeyState,
        kind: u8,
        emit: &'a mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> (Outlet<'a>, Vec<u8>) {
        let mut batch = Batch::default();
        let type_at = self.begin_key(&mut batch, key.bytes, state);
        (batch.database, batch.version) = (key.database, Encoding::version_of(kind));
        batch.bytes[type_at] = kind;
        Outlet::new(batch, self.batch_bytes, emit)
    }

    #[inline]
    fn add(
        &mut self,
        batch: &mut Batch,
        key: &[u8],
        value: Value<'_>,
        state: &KeyState,
    ) -> io::Result<()> {
        if is_fully_expired(value, self.now) {
            leave_out(Name { database: batch.database, bytes: key }, state, batch);
            return Ok(());
        }
        let type_at = self.begin_key(batch, key, state);
        let kind =
            self.encoding.body(value, self.now, &mut batch.bytes).map_err(|_| too_long(key))?;
        batch.bytes[type_at] = kind;
        batch.version = batch.version.max(Encoding::version_of(kind));
        Ok(())
    }

    /// Writes a key's metadata, expiry, eviction bits and name. Returns the position of the placeholder for its type
    /// code.
    #[inline]
    fn begin_key(&mut self, batch: &mut Batch, key: &[u8], state: &KeyState) -> usize {
        let out = &mut batch.bytes;
        if let Some(metadata) = &state.metadata {
            let fields: MetadataFields<'_> =
                (metadata.stamp, (metadata.attributes, &metadata.tags));
            self.metadata.clear();
            fields.write(&mut self.metadata);
            let has_flags = metadata.attributes.flags != 0;
            let name = if has_flags { aux::METADATA_WITH_FLAGS } else { aux::METADATA };
            write_aux(name, &self.metadata, out);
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
        batch.keys += 1;
        type_at
    }
}

fn emit_all(
    batches: &mut [Batch],
    emit: &mut dyn FnMut(Batch) -> io::Result<()>,
) -> io::Result<()> {
    batches.iter_mut().filter(|it| !it.bytes.is_empty()).try_for_each(|it| emit(std::mem::take(it)))
}

/// Omits a key whose elements have all expired, and writes its tombstone if other regions need one.
fn leave_out(key: Name<'_>, state: &KeyState, batch: &mut Batch) {
    if let Some(tombstone) = state.metadata.as_ref().and_then(|it| it.tombstone(key)) {
        write_aux(aux::REGIONS, &bytes_of(&tombstone), &mut batch.bytes);
    }
}

#[cold]
fn too_long(key: &[u8]) -> io::Error {
    let key = key[..key.len().min(128)].escape_ascii();
    io::Error::other(format!("an entry of the stream '{key}' is too long for an RDB file"))
}
