//! Decodes collections of the common encodings straight into the store while a file is loaded, without a temporary copy
//! of each element. RESTORE cannot do so, because it must not change anything if the payload turns out to be malformed.

use ringlane_store::types::{End, Hash, List, Put, Set, SortedSet, Stream};
use ringlane_store::{Key, Misfit, Store};

use crate::dump::read::{self, Bytes, Restored};
use crate::dump::{packed, put, rdb_type};

/// Two reusable buffers. The first holds the string being decoded, and the second holds a field or member while its
/// value or score is decoded.
pub type Buffers = [Vec<u8>; 2];

/// Creates a collection at a key that does not exist. An error may leave a partial collection.
pub fn collection(
    store: &mut Store,
    key: &Key<'_>,
    kind: u8,
    body: &[u8],
    version: u16,
    buffers: &mut Buffers,
) -> Result<(), Misfit> {
    let bytes = &mut Bytes(body);
    let built = match kind {
        rdb_type::LIST | rdb_type::LIST_LISTPACKS => store.edit::<List, _>(key, 0, |list| {
            strings(kind, bytes, &mut buffers[0], &mut |element| {
                list.push(End::Back, element);
                Some(())
            })
        }),
        rdb_type::SET | rdb_type::SET_LISTPACK => store.edit::<Set, _>(key, 0, |set| {
            strings(kind, bytes, &mut buffers[0], &mut |member| set.insert(member).then_some(()))
        }),
        rdb_type::HASH | rdb_type::HASH_LISTPACK => store.edit::<Hash, _>(key, 0, |hash| {
            pairs(kind, bytes, buffers, |field, value| hash.set(field, value).then_some(()))
        }),
        rdb_type::SORTED | rdb_type::SORTED_LISTPACK => {
            store.edit::<SortedSet, _>(key, 0, |sorted| {
                scored(kind, bytes, buffers, |member, score| {
                    (!score.is_nan() && matches!(sorted.put(member, score), Put::Added))
                        .then_some(())
                })
            })
        }
        _ => {
            let value = read::body(kind, body, version).ok_or(Misfit::Malformed)?;
            return Ok(put(store, key, &value, 0)?);
        }
    };
    built?.filter(|()| bytes.0.is_empty()).ok_or(Misfit::Malformed)
}

/// Adds a further part to the collection at a key.
pub fn extension(
    store: &mut Store,
    key: &Key<'_>,
    kind: u8,
    body: &[u8],
    version: u16,
    buffers: &mut Buffers,
) -> Result<(), Misfit> {
    if !rdb_type::STREAMS.contains(&kind) {
        return collection(store, key, kind, body, version, buffers);
    }
    let Some(Restored::Stream(part)) = read::body(kind, body, version) else {
        return Err(Misfit::Malformed);
    };
    let fits = store.edit::<Stream, _>(key, 0, |stream| part.append_to(stream))?;
    if fits { Ok(()) } else { Err(Misfit::Malformed) }
}

fn strings(
    kind: u8,
    bytes: &mut Bytes<'_>,
    buffer: &mut Vec<u8>,
    visit: &mut dyn FnMut(&[u8]) -> Option<()>,
) -> Option<()> {
    match kind {
        rdb_type::LIST | rdb_type::SET | rdb_type::HASH => {
            let count = bytes.count(1)? * if kind == rdb_type::HASH { 2 } else { 1 };
            (0..count).try_for_each(|_| visit(bytes.string_in(buffer)?))
        }
        rdb_type::LIST_LISTPACKS => {
            (0..bytes.count(1)?).try_for_each(|_| match bytes.length()? {
                1 => visit(bytes.string_in(buffer)?),
                2 => packed::visit_listpack(bytes.string_in(buffer)?, visit),
                _ => None,
            })
        }
        _ => packed::visit_listpack(bytes.string_in(buffer)?, visit),
    }
}

fn pairs(
    kind: u8,
    bytes: &mut Bytes<'_>,
    [buffer, first]: &mut Buffers,
    mut visit: impl FnMut(&[u8], &[u8]) -> Option<()>,
) -> Option<()> {
    let mut is_open = false;
    strings(kind, bytes, buffer, &mut |text| {
        is_open = !is_open;
        if !is_open {
            return visit(first, text);
        }
        text.clone_into(first);
        Some(())
    })?;
    (!is_open).then_some(())
}

fn scored(
    kind: u8,
    bytes: &mut Bytes<'_>,
    buffers: &mut Buffers,
    mut visit: impl FnMut(&[u8], f64) -> Option<()>,
) -> Option<()> {
    if kind == rdb_type::SORTED {
        return (0..bytes.count(2)?).try_for_each(|_| {
            visit(bytes.string_in(&mut buffers[0])?, f64::from_le_bytes(bytes.array()?))
        });
    }
    pairs(kind, bytes, buffers, |member, score| {
        visit(member, str::from_utf8(score).ok()?.parse().ok()?)
    })
}
