//! Finds the end of a value without decoding it.

use std::io::Read;

use super::error::Cause;
use super::window::Window;
use crate::dump::{VERSION_VALKEY, rdb_type};

pub const TIME_BYTES: usize = 8;
const STREAM_ID_BYTES: usize = 16;

pub fn value(from: &mut Window<impl Read>, kind: u8, version: u16) -> Result<(), Cause> {
    if matches!(kind, rdb_type::HASH_EXPIRY | rdb_type::HASH_LISTPACK_EXPIRY) {
        from.skip(TIME_BYTES)?;
    }
    match kind {
        rdb_type::TEXT
        | rdb_type::HASH_ZIPMAP
        | rdb_type::LIST_ZIPLIST
        | rdb_type::SET_INTSET
        | rdb_type::SORTED_ZIPLIST
        | rdb_type::HASH_ZIPLIST
        | rdb_type::HASH_LISTPACK
        | rdb_type::SORTED_LISTPACK
        | rdb_type::SET_LISTPACK
        | rdb_type::HASH_LISTPACK_EXPIRY_EARLY
        | rdb_type::HASH_LISTPACK_EXPIRY => from.skip_string(),
        rdb_type::SORTED_TEXT_SCORES => from.each(|from| {
            from.skip_string()?;
            // The three highest lengths stand for NaN and the infinities.
            let length = from.byte()?;
            from.skip(if length < 253 { length.into() } else { 0 })
        }),
        _ => {
            let shape = Shape::of(kind, version).ok_or(Cause::UnknownType(kind))?;
            from.each(|from| shape.skip(from))?;
            end(from, kind)
        }
    }
}

/// The layout of a collection's element: its number of encoded lengths, strings and raw bytes.
#[derive(Clone, Copy)]
pub struct Shape {
    lengths: usize,
    strings: usize,
    bytes: usize,
}

impl Shape {
    /// Returns None unless this type is encoded as a count followed by elements of one shape.
    #[inline]
    pub fn of(kind: u8, version: u16) -> Option<Self> {
        let (lengths, strings, bytes) = match kind {
            rdb_type::LIST | rdb_type::SET | rdb_type::LIST_ZIPLISTS => (0, 1, 0),
            rdb_type::LIST_LISTPACKS => (1, 1, 0),
            rdb_type::SORTED => (0, 1, size_of::<f64>()),
            rdb_type::HASH => (0, 2, 0),
            rdb_type::HASH_EXPIRY_EARLY if version == VERSION_VALKEY => (0, 2, TIME_BYTES),
            rdb_type::HASH_EXPIRY_EARLY | rdb_type::HASH_EXPIRY => (1, 2, 0),
            _ if rdb_type::STREAMS.contains(&kind) => (0, 2, 0),
            _ => return None,
        };
        Some(Self { lengths, strings, bytes })
    }

    /// Skips one element.
    #[inline]
    pub fn skip(self, from: &mut Window<impl Read>) -> Result<(), Cause> {
        from.skip_lengths(self.lengths)?;
        (0..self.strings).try_for_each(|_| from.skip_string())?;
        from.skip(self.bytes)
    }
}

/// Skips what follows the elements, which only a stream has. `dump::stream` describes its layout.
pub fn end(from: &mut Window<impl Read>, kind: u8) -> Result<(), Cause> {
    if !rdb_type::STREAMS.contains(&kind) {
        return Ok(());
    }
    from.skip_lengths(if kind == rdb_type::STREAM_5 { 3 } else { 8 })?;
    from.each(|from| consumer_group(from, kind))?;
    if kind < rdb_type::STREAM_8_6 {
        return Ok(());
    }
    from.skip_lengths(2)?;
    from.each(|from| {
        from.skip_string()?;
        from.each(|from| from.skip_string().and_then(|()| from.skip_lengths(2)))
    })?;
    from.skip_lengths(2)
}

fn consumer_group(from: &mut Window<impl Read>, kind: u8) -> Result<(), Cause> {
    from.skip_string()?;
    from.skip_lengths(if kind == rdb_type::STREAM_5 { 2 } else { 3 })?;
    from.each(|from| from.skip(STREAM_ID_BYTES + TIME_BYTES).and_then(|()| from.skip_lengths(1)))?;
    from.each(|from| {
        from.skip_string()?;
        from.skip(if kind >= rdb_type::STREAM_7_2 { 2 * TIME_BYTES } else { TIME_BYTES })?;
        stream_ids(from)
    })?;
    if kind >= rdb_type::STREAM_8_8 { stream_ids(from) } else { Ok(()) }
}

fn stream_ids(from: &mut Window<impl Read>) -> Result<(), Cause> {
    from.each(|from| from.skip(STREAM_ID_BYTES))
}

/// Skips the tagged fields that a module has saved. To save memory, they are released from the window as they are read,
/// together with the earlier bytes of the item.
pub fn module_fields(from: &mut Window<impl Read>) -> Result<(), Cause> {
    loop {
        from.begin_item();
        match from.length()? {
            0 => return Ok(()),
            1 | 2 => from.skip_lengths(1)?,
            3 => from.skip(size_of::<f32>())?,
            4 => from.skip(size_of::<f64>())?,
            5 => from.skip_string()?,
            _ => return Err(Cause::Invalid("the data of a module")),
        }
    }
}

/// Skips an array of Redis 8.8. To save memory, it is released from the window as it is read, together with the earlier
/// bytes of the item. In the layout below, 8 is a size in bytes, and the other numbers are tags.
///
/// ```text
/// array:   | count | 0, or 1 and the index of the next insertion | element .. |
/// element: | index | 0 or 3 and a string, 1 and an integer 8, or 2 and a double 8 |
/// ```
pub fn array(from: &mut Window<impl Read>) -> Result<(), Cause> {
    const INVALID: Cause = Cause::Invalid("an array");
    let count = from.length()?;
    match from.length()? {
        0 => {}
        1 => from.skip_lengths(1)?,
        _ => return Err(INVALID),
    }
    (0..count).try_for_each(|_| {
        from.begin_item();
        from.skip_lengths(1)?;
        match from.length()? {
            0 | 3 => from.skip_string(),
            1 | 2 => from.skip(size_of::<u64>()),
            _ => Err(INVALID),
        }
    })
}
