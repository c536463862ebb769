//! Implements the commands that read, write and replace strings. Counters are in `counter`, and LCS is in `lcs`.

pub mod conditional;
pub mod counter;
pub mod extended;
pub mod increx;
pub mod lcs;
pub mod rows;

use ringlane_store::regions::RegionMode;
use ringlane_store::{
    Annotations, Expiry, Intent, Key, NewValue, NoticeClasses, OwnedValue, Store, Value,
    bytes_to_patch,
};

use crate::caching::arguments::{check_annotations, write_stamp};
use crate::caching::guard::check_condition;
use crate::caching::leases::answer_by_class;
use crate::keys::delete;
use crate::options::{self, Condition, ExpiryOption, SetOptions, TimeUnit};
use crate::parse;
use crate::strings::conditional::allows;
use crate::{Args, CommandError, Context, Reply, Rules};

/// Writes a stored string, or null for none.
#[inline]
pub(crate) fn write_value(
    reply: &mut dyn Reply,
    value: Option<Value<'_>>,
) -> Result<(), CommandError> {
    match value {
        None => reply.null(),
        Some(Value::Text(text)) => reply.bulk(text),
        Some(Value::Integer(integer)) => {
            reply.bulk(itoa::Buffer::new().format(integer).as_bytes());
        }
        Some(Value::Blob(blob)) => reply.blob(blob),
        Some(Value::Collection(_)) => return Err(CommandError::WrongType),
    }
    Ok(())
}

/// Calls `read` with the bytes of a stored string.
pub(crate) fn with_bytes<R>(
    value: Value<'_>,
    read: impl FnOnce(&[u8]) -> R,
) -> Result<R, CommandError> {
    match value {
        Value::Text(text) => Ok(read(text)),
        Value::Integer(integer) => Ok(read(itoa::Buffer::new().format(integer).as_bytes())),
        Value::Blob(blob) => Ok(read(blob)),
        Value::Collection(_) => Err(CommandError::WrongType),
    }
}

/// Whether the key is shared with other regions and already holds this string, so that a computed result need not be
/// sent to them.
pub(crate) fn already_shares(store: &mut Store, key: &Key<'_>, text: &[u8]) -> bool {
    store.sharing(key.bytes) != RegionMode::Local
        && store.peek(key).is_some_and(|it| with_bytes(it, |old| old == text).unwrap_or(false))
}

/// Returns the length of a stored string, or 0 for a missing key.
pub(crate) fn length_of(value: Option<Value<'_>>) -> Result<usize, CommandError> {
    match value {
        None => Ok(0),
        Some(value) => value.text_len().ok_or(CommandError::WrongType),
    }
}

/// Returns argument `index` as a value to store. An argument with its own allocation is shared instead of copied.
#[inline]
pub(crate) fn new_value(args: Args<'_>, index: usize) -> NewValue<'_> {
    match args.blob(index) {
        Some(blob) => NewValue::Blob(blob),
        None => NewValue::Text(args.get(index).expect("arity was checked")),
    }
}

/// Sets the value and the expiry, and sends the notifications.
#[inline]
pub(crate) fn put(
    context: &mut Context<'_>,
    key: &Key<'_>,
    value: NewValue<'_>,
    expiry: Expiry,
) -> Result<(), CommandError> {
    put_with(context, key, value, expiry, None)
}

#[inline(always)]
pub(crate) fn put_with(
    context: &mut Context<'_>,
    key: &Key<'_>,
    value: NewValue<'_>,
    expiry: Expiry,
    annotations: Option<Annotations<'_>>,
) -> Result<(), CommandError> {
    if let Expiry::At(at) = expiry
        && at.is_due(context.store.expiry_now())
    {
        return put_past(context, key, value, expiry);
    }
    if annotations.is_some() || (expiry == Expiry::Keep && context.store.flags(key) != 0) {
        let intent = Intent::Annotated(annotations.unwrap_or_default().for_new_value());
        context.store.set_with(key, value, expiry, intent)?;
    } else {
        context.store.set(key, value, expiry)?;
    }
    context.store.queue_for_origin(key, Some(value));
    context.notify(NoticeClasses::STRING, "set", key);
    if let Expiry::At(_) = expiry {
        context.notify(NoticeClasses::GENERIC, "expire", key);
    }
    Ok(())
}

/// Handles a write whose expiry is in the past, which removes the key. No `set` notification is sent, because the value
/// is never stored.
#[cold]
fn put_past(
    context: &mut Context<'_>,
    key: &Key<'_>,
    value: NewValue<'_>,
    expiry: Expiry,
) -> Result<(), CommandError> {
    let was_there = context.store.peek_shape(key).is_some();
    context.store.set(key, value, expiry)?;
    context.store.queue_for_origin(key, Some(value));
    if was_there {
        context.notify(NoticeClasses::GENERIC, "del", key);
    }
    Ok(())
}

/// `GET key`
pub fn get(context: &mut Context<'_>) -> Result<(), CommandError> {
    if answer_by_class(context, true)? {
        return Ok(());
    }
    let key = context.key(1);
    write_value(context.reply, context.store.get(&key))
}

/// `GETDEL key`
pub fn getdel(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    write_value(context.reply, context.store.get(&key))?;
    delete(context, &key);
    Ok(())
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
pub fn getex(context: &mut Context<'_>) -> Result<(), CommandError> {
    let option = options::parse_getex(context.args)?;
    let key = context.key(1);
    // The checks are in Redis's order: the option's syntax, the key and its type, and then the time.
    let found = context.store.note_use(&key);
    context.store.looked_up(&key, found);
    if !found {
        context.reply.null();
        return Ok(());
    }
    length_of(context.store.peek(&key))?;
    let expiry = match option {
        ExpiryOption::Unspecified | ExpiryOption::Keep => None,
        ExpiryOption::Persist => Some(None),
        ExpiryOption::Given(unit, text) => {
            Some(Some(options::expiry_time(unit, text, context.store.now(), "getex")?))
        }
    };
    write_value(context.reply, context.store.peek(&key))?;
    match expiry {
        None => {}
        // A key without an expiry does not change, so no notification is sent.
        Some(None) if context.store.expiry(&key).flatten().is_none() => {}
        Some(at) => {
            context.store.set_expiry(&key, at);
            let event = match at {
                None => "persist",
                Some(at) if at.is_due(context.store.expiry_now()) => "del",
                Some(_) => "expire",
            };
            context.notify(NoticeClasses::GENERIC, event, &key);
        }
    }
    Ok(())
}

/// `GETSET key value`
pub fn getset(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let value = new_value(context.args, 2);
    let before = owned_string(context.store.get(&key))?;
    put(context, &key, value, Expiry::Never)?;
    match before {
        None => context.reply.null(),
        Some(before) => write_value(context.reply, Some(before.as_value()))?,
    }
    Ok(())
}

/// Returns a copy of a stored string.
fn owned_string(value: Option<Value<'_>>) -> Result<Option<OwnedValue>, CommandError> {
    match value {
        Some(Value::Collection(_)) => Err(CommandError::WrongType),
        value => Ok(value.map(OwnedValue::from)),
    }
}

/// `GETRANGE key start end`, `SUBSTR key start end`
pub fn getrange(context: &mut Context<'_>) -> Result<(), CommandError> {
    let start = parse::integer(&context.args[2])?;
    let end = parse::integer(&context.args[3])?;
    let key = context.key(1);
    let reply = &mut *context.reply;
    let is_decoded = context.store.has_values_to_fetch() && context.store.fetch_len(&key).is_some();
    let Some(value) = context.store.get(&key) else {
        reply.bulk(b"");
        return Ok(());
    };
    let range = resolve_range(start, end, length_of(Some(value))?);
    match value {
        // A cold or compressed value was decoded just for this command. A short range of it is copied, because a shared
        // slice would keep the whole value in memory while only the slice is accounted for.
        Value::Blob(blob) if is_decoded && range.len() < blob.len() / 4 => reply.bulk(&blob[range]),
        Value::Blob(blob) => reply.blob(&blob.slice(range)),
        Value::Text(_) | Value::Integer(_) | Value::Collection(_) => {
            with_bytes(value, |bytes| reply.bulk(&bytes[range]))?;
        }
    }
    Ok(())
}

/// Converts inclusive offsets to a range within `length` bytes. Negative offsets count from the end.
fn resolve_range(start: i64, end: i64, length: usize) -> std::ops::Range<usize> {
    let length = length as i64;
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from = if start < 0 { (length + start.max(-length)).max(0) } else { start };
    let last = if end < 0 { (length + end.max(-length)).max(0) } else { end }.min(length - 1);
    if from > last || length == 0 {
        return 0..0;
    }
    from as usize..last as usize + 1
}

/// `STRLEN key`
pub fn strlen(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let length = context
        .store
        .get_shape(&key)
        .map_or(Some(0), |shape| shape.text_len)
        .ok_or(CommandError::WrongType)?;
    context.reply.integer(length as i64);
    Ok(())
}

/// Implements `MGET`. It is called once per key, and replies with null for a key of another type.
pub fn mget_one(context: &mut Context<'_>) -> Result<(), CommandError> {
    if answer_by_class(context, false)? {
        return Ok(());
    }
    let key = context.key(1);
    let value = context.store.get(&key);
    let string = value.filter(|value| !matches!(value, Value::Collection(_)));
    write_value(context.reply, string)
}

/// `SET key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest | IFVERSION version] [GET]
/// [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL] [SLIDING] [VERSIONED] [TAGS count tag ...]`
pub fn set(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let value = new_value(context.args, 2);
    if context.args.len() == 3 {
        put(context, &key, value, Expiry::Never)?;
        context.reply.simple("OK");
        return Ok(());
    }
    set_with_options(context, &key, value)
}

/// Returns the key flags of SET for these arguments.
pub fn set_key_flags(args: Args<'_>) -> &'static str {
    // Parse by the lenient rules for imported commands, which also accept everything that a client may send.
    match SetOptions::parse(args.from(3), Rules::Importer) {
        Ok(SetOptions { get: true, .. }) => "RW access update",
        Ok(SetOptions { condition, .. }) if condition.compares() => "RW update",
        Ok(_) | Err(_) => "OW update",
    }
}

fn set_with_options(
    context: &mut Context<'_>,
    key: &Key<'_>,
    value: NewValue<'_>,
) -> Result<(), CommandError> {
    let options = SetOptions::parse(context.args.from(3), context.rules())?;
    let expiry = options::store_expiry(options.expiry, context.store.now(), "set")?;
    let annotations = options.annotations()?;
    if let Some(annotations) = annotations {
        check_annotations(context.store, key, annotations, expiry == Expiry::Keep)?;
    }
    let shows_before = options.get && !context.store.is_leased_to(key, context.client);
    let before = if shows_before { owned_string(context.store.get(key))? } else { None };
    let allowed = allows(context, key, options.condition)?;
    if allowed {
        if options.condition != Condition::Always {
            check_condition(context.store, key)?;
        }
        put_with(context, key, value, expiry, annotations)?;
        if annotations.is_some_and(|it| it.is_versioned) {
            write_stamp(
                context.reply,
                Some(context.store.stamp(key).flatten().unwrap_or_default()),
            );
            return Ok(());
        }
    }
    match before {
        Some(before) => write_value(context.reply, Some(before.as_value()))?,
        None if allowed && !options.get => context.reply.simple("OK"),
        None => context.reply.null(),
    }
    Ok(())
}

/// `SETNX key value`
pub fn setnx(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let absent = allows(context, &key, Condition::Absent)?;
    if absent {
        check_condition(context.store, &key)?;
        put(context, &key, new_value(context.args, 2), Expiry::Never)?;
    }
    context.reply.integer(i64::from(absent));
    Ok(())
}

/// `SETEX key seconds value`
pub fn setex(context: &mut Context<'_>) -> Result<(), CommandError> {
    set_until(context, TimeUnit::Seconds, "setex")
}

/// `PSETEX key milliseconds value`
pub fn psetex(context: &mut Context<'_>) -> Result<(), CommandError> {
    set_until(context, TimeUnit::Milliseconds, "psetex")
}

fn set_until(
    context: &mut Context<'_>,
    unit: TimeUnit,
    name: &'static str,
) -> Result<(), CommandError> {
    let at = options::expiry_time(unit, &context.args[2], context.store.now(), name)?;
    let key = context.new_key(1)?;
    put(context, &key, new_value(context.args, 3), Expiry::At(at))?;
    context.reply.simple("OK");
    Ok(())
}

/// `MSET key value [key value …]`
pub fn mset(context: &mut Context<'_>) -> Result<(), CommandError> {
    set_pairs(context)?;
    context.reply.simple("OK");
    Ok(())
}

/// `MSETNX key value [key value …]`: all or nothing.
pub fn msetnx(context: &mut Context<'_>) -> Result<(), CommandError> {
    for index in (1..context.args.len()).step_by(2) {
        let key = context.key(index);
        if context.store.note_use(&key) {
            context.reply.integer(0);
            return Ok(());
        }
    }
    set_pairs(context)?;
    context.reply.integer(1);
    Ok(())
}

fn set_pairs(context: &mut Context<'_>) -> Result<(), CommandError> {
    for index in (1..context.args.len()).step_by(2) {
        context.new_key(index)?;
    }
    put_pairs(context, 1..context.args.len(), Expiry::Never)
}

/// Sets the key-value pairs in this range of arguments. Only the first can fail for lack of memory, because the command
/// must not stop halfway.
fn put_pairs(
    context: &mut Context<'_>,
    arguments: std::ops::Range<usize>,
    expiry: Expiry,
) -> Result<(), CommandError> {
    let was_admitted = context.store.is_admitted();
    if !was_admitted
        && !context.store.passes_limit()
        && context.store.can_never_hold(arguments.clone().map(|at| context.args[at].len()).sum())
    {
        return Err(CommandError::OutOfMemory);
    }
    let result = arguments.step_by(2).try_for_each(|index| {
        let (key, value) = (context.key(index), new_value(context.args, index + 1));
        put(context, &key, value, expiry)?;
        context.store.set_admitted(true);
        Ok(())
    });
    context.store.set_admitted(was_admitted);
    result
}

/// `APPEND key value`
pub fn append(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let suffix = context.args.get(2).expect("arity was checked");
    let limits = context.limits;
    let value = context.store.peek(&key);
    let length = length_of(value)?;
    if length.saturating_add(suffix.len()) > limits.value_bytes_max {
        return Err(CommandError::StringTooLong);
    }
    if value.is_some() {
        limits.claim_stored(bytes_to_patch(value, length, suffix.len()))?;
    }
    let length = length + suffix.len();
    if context.store.get_to_change(&key).is_some() {
        context.store.quietly_if(suffix.is_empty(), |store| store.append(&key, suffix))?;
    } else {
        // A new key is stored as by SET, so a number gets the integer encoding.
        context.store.set(&key, new_value(context.args, 2), Expiry::Never)?;
    }
    context.notify(NoticeClasses::STRING, "append", &key);
    context.reply.integer(length as i64);
    Ok(())
}

/// `SETRANGE key offset value`
pub fn setrange(context: &mut Context<'_>) -> Result<(), CommandError> {
    let offset = parse::integer(&context.args[2])?;
    let offset = usize::try_from(offset).map_err(|_| CommandError::OffsetOutOfRange)?;
    let patch = context.args.get(3).expect("arity was checked");
    let key = context.new_key(1)?;
    if patch.is_empty() {
        let length = length_of(context.store.peek(&key))?;
        context.reply.integer(length as i64);
        return Ok(());
    }
    let limits = context.limits;
    let value = context.store.peek(&key);
    length_of(value)?;
    if offset.saturating_add(patch.len()) > limits.value_bytes_max {
        return Err(CommandError::StringTooLong);
    }
    limits.claim_stored(bytes_to_patch(value, offset, patch.len()))?;
    let length = context.store.set_range(&key, offset, patch)?;
    context.notify(NoticeClasses::STRING, "setrange", &key);
    context.reply.integer(length as i64);
    Ok(())
}
