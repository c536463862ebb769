//! This module saves a value from its history, without ever having all of it in memory. A string is put together in a
//! temporary file. A collection is replayed and encoded part by part.

use std::io;
use std::os::unix::fs::FileExt;

use ringlane_base::wire::Reader;
use ringlane_base::{Database, Now, Shard, Slot};
use ringlane_command::dump::file::{Batch, Encoder, LongCollection};
use ringlane_store::types::HashChange;
use ringlane_store::{CollectionView, Effect, KeyState, Name, Store, TypeName, Value};

use super::history::History;
use super::pieces::Pieces;
use super::router::{Change, Router, STREAM_REST};
use super::scratch::{OVERHEAD_BYTES, Scratch, bytes_of_store, malformed, new_store, replayed};

/// The key under which a part is replayed.
const PART_KEY: Name<'static> = Name { database: Database(0), bytes: b"part" };

pub struct LongValue<'a> {
    pub key: Name<'a>,
    pub state: &'a KeyState,
    pub history: History<'a>,
    pub scratch: &'a Scratch,
    /// The snapshot's instant.
    pub now: Now,
}

impl LongValue<'_> {
    pub fn save(
        &self,
        encoder: &mut Encoder,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.history.type_name() != TypeName::String {
            return self.save_collection(encoder, emit);
        }
        let (mut file, mut length) = (self.scratch.file()?, 0);
        let mut write = |bytes: &[u8], offset: u64| {
            length = length.max(offset + bytes.len() as u64);
            file.write_all_at(bytes, offset)
        };
        self.history.visit(|effect| match *effect {
            Effect::Text { text, .. } => write(text, 0),
            Effect::Integer { integer, .. } => write(integer.to_string().as_bytes(), 0),
            Effect::Patch { offset, bytes, .. } => write(bytes, offset),
            _ => Err(malformed()),
        })?;
        file.set_len(length)?;
        encoder.encode_text(self.key, self.state, &mut file, emit)
    }

    fn save_collection(
        &self,
        encoder: &mut Encoder,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<()> {
        let (type_name, mut bytes, mut first_expiry) = (self.history.type_name(), 0, None);
        self.visit_changes(|change, length| {
            bytes += length + OVERHEAD_BYTES;
            if let Change::Hash(HashChange::Expire { at: Some(at), .. }) = change {
                let at = at.wall(self.now);
                first_expiry = Some(at.min(first_expiry.unwrap_or(at)));
            }
            Ok(())
        })?;
        let mut router = Router::new(type_name, bytes, self.scratch)?;
        self.visit_changes(|change, _| router.route(change))?;
        let (parts, order) = router.finish(type_name)?;
        let mut long = LongCollection::new(type_name, first_expiry, self.scratch.file()?);
        for part in order.into_iter().filter_map(|index| parts.get(index, self.scratch)) {
            let mut store = replay_part(part, type_name)?;
            let _charge = self.scratch.charge(bytes_of_store(&store));
            if let Some(view) = view_of_part(&mut store) {
                encoder.add_part(self.key, &mut long, view)?;
            }
        }
        let rest = parts.get(STREAM_REST, self.scratch).filter(|_| type_name == TypeName::Stream);
        let mut rest = rest.map(|it| replay_part(it, type_name)).transpose()?;
        encoder.encode_parts(self.key, self.state, long, rest.as_mut().and_then(view_of_part), emit)
    }

    /// Passes on each change of a collection with its length.
    fn visit_changes(
        &self,
        mut take: impl FnMut(&Change<'_>, usize) -> io::Result<()>,
    ) -> io::Result<()> {
        self.history.visit(|effect| {
            let (Effect::Collection { type_name, mut changes, .. }
            | Effect::Edit { type_name, mut changes, .. }) = *effect
            else {
                return Err(malformed());
            };
            while !changes.is_empty() {
                let before = changes.left();
                let change = Change::read(type_name, &mut changes).map_err(|_| malformed())?;
                take(&change, before - changes.left())?;
            }
            Ok(())
        })
    }
}

fn replay_part(part: Pieces<'_>, type_name: TypeName) -> io::Result<Store> {
    let mut store = new_store(Shard::of(Slot::of(PART_KEY.bytes)));
    part.read(|changes, _| {
        let edit = Effect::Edit { key: PART_KEY, type_name, changes: Reader::new(changes) };
        replayed(store.apply(&edit))?;
        store.free_removed();
        Ok(true)
    })?;
    Ok(store)
}

fn view_of_part(store: &mut Store) -> Option<CollectionView<'_>> {
    let key = store.key(PART_KEY.database, PART_KEY.bytes);
    if let Value::Collection(view) = store.peek(&key)? { Some(view) } else { None }
}
