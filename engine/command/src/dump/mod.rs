//! Implements DUMP and RESTORE in the serialisation format of Redis and Valkey, so that keys can move between
//! servers. `write` encodes values, and `read` decodes every encoding that Redis has written since version 2.0.
//! Both work only on bytes. `file` reads and writes whole RDB files.
//!
//! A payload is a type code (1 byte), the value, the RDB version (2 bytes) and a CRC-64 (8 bytes), in little-endian.

mod checksum;
pub mod file;
mod lzf;
mod packed;
mod rdb_type;
mod read;
mod stream;
mod write;

use ringlane_base::{Due, Millis, Now};
use ringlane_store::regions::RegionMode;
use ringlane_store::types::{Hash, List, Set, SortedSet, Stream};
use ringlane_store::{
    Annotations, CollectionType, CollectionView, EditError, Expiry, Key, NewValue, NoticeClasses,
    Removal, Store, TypeName, Value,
};

pub use self::checksum::CRC;
use self::read::Restored;
use crate::caching::arguments::{check_flags, milliseconds, take_tags};
use crate::caching::regions::NOT_A_COUNTER;
use crate::hash::growth;
use crate::parse::{self, is};
use crate::{CommandError, Context};

/// The RDB version of Redis 7.0, which all later versions of Redis and Valkey can read.
const VERSION: u16 = 10;
/// The RDB version of Redis 7.4, which added the expiry of hash fields.
const VERSION_WITH_FIELD_EXPIRY: u16 = 12;
/// The newest supported RDB version of Redis, which is that of Redis 8.8.
const VERSION_MAX: u16 = 14;
/// The RDB version of Valkey 9.
const VERSION_VALKEY: u16 = 80;
/// The number of bytes of a collection's payload that count as one element towards the offload threshold.
const BYTES_PER_ELEMENT: usize = 8;
/// The cost of checksumming a byte, relative to copying it.
const CHECKSUM_COST_PER_BYTE: usize = 4;
/// The size of a payload's footer, which holds the RDB version and the checksum.
const FOOTER_BYTES: usize = 10;

/// `DUMP key`
pub fn dump(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let now = context.store.now();
    let found = context.store.peek_shape(&key).is_some();
    context.store.looked_up(&key, found);
    let Some(value) = context.store.peek(&key).filter(|value| !is_fully_expired(*value, now))
    else {
        context.reply.null();
        return Ok(());
    };
    let (elements, bytes) = match value {
        Value::Collection(CollectionView { large: Some(large), .. }) => {
            (large.len(), large.bytes())
        }
        Value::Collection(_) | Value::Text(_) | Value::Integer(_) => (1, 0),
        Value::Blob(blob) => (1, blob.len() * CHECKSUM_COST_PER_BYTE),
    };
    context.limits.claim_of(elements, elements, bytes)?;
    let mut payload = Vec::new();
    let version = write::value(value, now, &mut payload)?;
    context.reply.bulk(&with_footer(&payload, version));
    context.store.count_hit_if_cold(&key);
    Ok(())
}

/// Whether the value is a hash whose fields have all expired. It is about to be removed, and an empty hash cannot be
/// restored.
fn is_fully_expired(value: Value<'_>, now: Now) -> bool {
    matches!(value, Value::Collection(view) if view.type_name == TypeName::Hash
        && Hash::view(view.body, now).iter().next().is_none())
}

/// Returns a DUMP payload: `body`, followed by the RDB version and the checksum.
pub fn with_footer(body: &[u8], version: u16) -> Vec<u8> {
    let mut payload = Vec::with_capacity(body.len() + FOOTER_BYTES);
    payload.extend_from_slice(body);
    payload.extend_from_slice(&version.to_le_bytes());
    let checksum = CRC.checksum(&payload);
    payload.extend_from_slice(&checksum.to_le_bytes());
    payload
}

/// Verifies a payload's footer, and returns the body and the RDB version.
fn checked(payload: &[u8]) -> Result<(&[u8], u16), CommandError> {
    const WRONG: CommandError =
        CommandError::Fixed("ERR DUMP payload version or checksum are wrong");
    if payload.len() < FOOTER_BYTES {
        return Err(WRONG);
    }
    let (body, footer) = payload.split_at(payload.len() - FOOTER_BYTES);
    let version = u16::from_le_bytes([footer[0], footer[1]]);
    let declared = u64::from_le_bytes(*footer.last_chunk().expect("ten bytes"));
    let whole = &payload[..payload.len() - 8];
    // Redis writes a zero where checksums are turned off.
    let is_valid = declared == 0 || declared == CRC.checksum(whole);
    if !is_valid || !is_known(version) {
        return Err(WRONG);
    }
    Ok((body, version))
}

/// Whether this RDB version is supported.
pub fn is_known(version: u16) -> bool {
    version <= VERSION_MAX || version == VERSION_VALKEY
}

/// The options that follow `RESTORE key ttl payload`.
struct Options<'a> {
    replace: bool,
    absolute: bool,
    annotations: Option<Annotations<'a>>,
}

impl<'a> Options<'a> {
    fn parse(options: &'a [&'a [u8]]) -> Result<Self, CommandError> {
        let mut parsed = Self { replace: false, absolute: false, annotations: None };
        // IDLETIME and FREQ exclude each other, because they belong to different eviction policies.
        let (mut idle, mut used) = (false, false);
        let mut rest = options.iter();
        while let Some(option) = rest.next() {
            if is(option, "replace") {
                parsed.replace = true;
            } else if is(option, "absttl") {
                parsed.absolute = true;
            } else if is(option, "tags") {
                parsed.annotations.get_or_insert_default().tags = take_tags(&mut rest)?;
            } else if is(option, "versioned") {
                parsed.annotations.get_or_insert_default().is_versioned = true;
            } else if is(option, "flags") {
                let flags = parse::integer(rest.next().ok_or(CommandError::Syntax)?)?;
                let flags = u32::try_from(flags).map_err(|_| {
                    CommandError::Fixed("ERR FLAGS must be between 0 and 4294967295")
                })?;
                parsed.annotations.get_or_insert_default().flags = Some(flags);
            } else if is(option, "sliding") {
                let ms = milliseconds(
                    "SLIDING",
                    rest.next().ok_or(CommandError::Syntax)?,
                    1..=u32::MAX.into(),
                )?;
                parsed.annotations.get_or_insert_default().sliding_ms = Some(ms as u32);
            } else if is(option, "idletime") && !used {
                idle = true;
                // The value is validated but ignored. A new key's eviction bits mark it as just used.
                let seconds = parse::integer(rest.next().ok_or(CommandError::Syntax)?)?;
                if seconds < 0 {
                    let text = "ERR Invalid IDLETIME value, must be >= 0";
                    return Err(CommandError::Fixed(text));
                }
            } else if is(option, "freq") && !idle {
                used = true;
                let frequency = parse::integer(rest.next().ok_or(CommandError::Syntax)?)?;
                if !(0..=255).contains(&frequency) {
                    let text = "ERR Invalid FREQ value, must be >= 0 and <= 255";
                    return Err(CommandError::Fixed(text));
                }
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(parsed)
    }
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency] [SLIDING ms] [VERSIONED]`
/// `[FLAGS flags] [TAGS count tag ...]`
pub fn restore(context: &mut Context<'_>) -> Result<(), CommandError> {
    let options = Options::parse(context.args.from(4))?;
    let key = context.new_key(1)?;
    if !options.replace && context.store.peek_shape(&key).is_some() {
        return Err(CommandError::Fixed("BUSYKEY Target key name already exists."));
    }
    let ttl = parse::integer(&context.args[2])?;
    let ttl = u64::try_from(ttl)
        .map_err(|_| CommandError::Fixed("ERR Invalid TTL value, must be >= 0"))?;
    let now = context.store.now();
    let expiry = match ttl {
        0 => None,
        ttl if options.absolute => Some(Due::at(Millis(ttl))),
        ttl => Some(Due::after(ttl, now)),
    };
    if options.annotations.is_some_and(|it| it.sliding_ms.is_some()) && expiry.is_none() {
        return Err(CommandError::Fixed("ERR syntax error: SLIDING needs a TTL"));
    }
    // Decide from the payload's size whether to offload. This assumes short elements, and so may overestimate the work,
    // but offloading a command unnecessarily costs little.
    let payload = &context.args[3];
    match payload.first() {
        Some(&rdb_type::TEXT) | None => {
            context.limits.claim_bytes(payload.len() * CHECKSUM_COST_PER_BYTE)?;
        }
        Some(_) => context.limits.claim(payload.len() / BYTES_PER_ELEMENT)?,
    }
    let (body, version) = checked(&context.args[3])?;
    let restored = read::value(body, version).ok_or_else(|| unreadable(body, version))?;
    if context.store.is_counter(key.bytes)
        && !matches!(&restored, Restored::Text(text) if parse::integer(text).is_ok())
    {
        return Err(NOT_A_COUNTER);
    }
    let flags = options.annotations.and_then(|it| it.flags).unwrap_or(0);
    if flags != 0 && !matches!(restored, Restored::Text(_)) {
        return Err(CommandError::Fixed("ERR only a string can have flags"));
    }
    check_flags(context.store, &key, flags)?;
    let now = context.store.expiry_now();
    let restored = restored.without_expired_fields(now);
    let Some(restored) = restored.filter(|_| expiry.is_none_or(|at| !at.is_due(now))) else {
        if options.replace && context.store.remove(&key, Removal::Deleted) {
            context.notify(NoticeClasses::GENERIC, "del", &key);
        }
        context.reply.simple("OK");
        return Ok(());
    };
    let room = room_for(&restored, body.len());
    if options.replace {
        replace(context.store, &key, &restored, room)?;
    } else {
        put(context.store, &key, &restored, room)?;
    }
    if expiry.is_some() {
        // With `regions invalidate`, creating a key sends nothing to other regions, but shortening an expiry removes
        // the key there. Replacing the default expiry that the class has just set must not count as such a change.
        let is_quiet = context.store.sharing(key.bytes) == RegionMode::Invalidate;
        context.store.quietly_if(is_quiet, |store| store.set_expiry(&key, expiry));
    }
    if let Some(annotations) = options.annotations {
        context.store.annotate(&key, annotations);
    }
    context.notify(NoticeClasses::GENERIC, "restore", &key);
    context.reply.simple("OK");
    Ok(())
}

/// Returns the error for a payload that cannot be decoded, distinguishing an unsupported type from corrupt data.
#[cold]
fn unreadable(body: &[u8], version: u16) -> CommandError {
    match body.first() {
        Some(&kind) if !rdb_type::is_supported(kind, version) => {
            let name = rdb_type::unsupported_name(kind);
            CommandError::Text(format!("ERR Bad data format: unsupported type {name}"))
        }
        Some(_) | None => CommandError::Fixed("ERR Bad data format"),
    }
}

/// Estimates the memory that a restored value needs.
fn room_for(restored: &Restored, payload_bytes: usize) -> usize {
    let room = payload_bytes + growth(&[b""]);
    match restored {
        Restored::Text(text) => text.len(),
        Restored::List(_) | Restored::Set(_) | Restored::Sorted(_) | Restored::Hash(_) => room,
        Restored::Stream(stream) => room.max(stream.bytes),
    }
}

/// Stores the value at a key that may exist. An out-of-memory error can occur only before the old value is removed.
fn replace(
    store: &mut Store,
    key: &Key<'_>,
    restored: &Restored,
    room: usize,
) -> Result<(), EditError> {
    if store.exists(key) {
        store.make_room_to_replace(key, room)?;
    }
    let mut context = store.context();
    // Deleting even an absent key is normally sent to other regions. Suppress that, because restoring an absent key
    // only fills this region's cache.
    let is_absent = store.peek_shape(key).is_none();
    context.is_admitted |= store.quietly_if(is_absent, |store| store.remove(key, Removal::Deleted));
    store.with_context(context, |store| put(store, key, restored, room))
}

/// Stores the value at a key that does not exist.
fn put(
    store: &mut Store,
    key: &Key<'_>,
    restored: &Restored,
    room: usize,
) -> Result<(), EditError> {
    match restored {
        Restored::Text(text) => store.set(key, NewValue::Text(text), Expiry::Never)?,
        Restored::List(elements) => store.edit::<List, _>(key, room, |list| {
            for element in elements {
                list.push(ringlane_store::types::End::Back, element);
            }
        })?,
        Restored::Set(members) => store.edit::<Set, _>(key, room, |set| {
            for member in members {
                set.insert(member);
            }
        })?,
        Restored::Sorted(members) => store.edit::<SortedSet, _>(key, room, |sorted| {
            for (member, score) in members {
                sorted.put(member, *score);
            }
        })?,
        Restored::Hash(fields) => store.edit::<Hash, _>(key, room, |hash| {
            for (field, value, expiry) in fields {
                hash.set(field, value);
                if expiry.is_some() {
                    hash.expire(field, *expiry);
                }
            }
        })?,
        Restored::Stream(restored) => {
            store.edit::<Stream, _>(key, room, |stream| restored.put(stream))?;
        }
    }
    Ok(())
}
