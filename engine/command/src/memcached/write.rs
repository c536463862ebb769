//! Implements `MC.STORE`.

use ringlane_base::number::parse_integer;
use ringlane_base::short_cas::matches;
use ringlane_base::{Due, Millis};
use ringlane_store::{
    Expiry, Intent, Key, NewValue, NoticeClasses, OwnedValue, Removal, Store, Value, WriteMode,
    bytes_to_patch,
};

use super::options::{Mode, Options, Switches};
use super::read::lease;
use super::report::{Field, Refusal, Report};
use super::{cas_of, change_expiry, stamped};
use crate::caching::arguments::check_flags;
use crate::caching::guard::check_condition;
use crate::caching::regions::NOT_A_COUNTER;
use crate::keys::delete;
use crate::strings::{new_value, put_with, with_bytes};
use crate::{Args, CommandError, Context};

const FLAGS_WOULD_BE_LOST: CommandError = CommandError::Fixed(
    "ERR the class of this key writes to an origin or has regions sum, so the flags must be 0",
);
const NOT_FOR_ORIGIN: CommandError = CommandError::Fixed(
    "ERR the class of this key writes to an origin, so its values can only be replaced or deleted",
);

type Outcome = Result<Result<(), Refusal>, CommandError>;

/// `MC.STORE key value [options]`
pub fn store(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, options) = (context.new_key(1)?, Options::parse(context.args, 3)?);
    check_class(context, &key, &options)?;
    check_flags(context.store, &key, options.flags)?;
    let outcome = match (options.mode, options.cas) {
        (Mode::Delete, _) => remove(context, &key, &options),
        (Mode::Cancel, _) => Ok(Err(Refusal::NotStored)),
        _ if context.store.refuses_writes() => {
            context.store.note_refused();
            Err(CommandError::OutOfMemory)
        }
        (Mode::Set, None) => {
            let expiry = options.ttl.unwrap_or_default().expiry(context.store.now());
            put(context, &key, expiry, &options)
        }
        (Mode::Set | Mode::Replace, Some(cas)) => swap(context, &key, cas, &options),
        (Mode::Add | Mode::Replace, _) => put_by_presence(context, &key, &options),
        (Mode::Append | Mode::Prepend, _) => extend(context, &key, &options),
    };
    if matches!(outcome, Err(CommandError::OutOfMemory)) {
        drop_outdated(context, &key, &options);
    }
    if let Err(refusal) = outcome? {
        refusal.send(context.reply);
        return Ok(());
    }
    let mut report = Report::new();
    if options.has(Switches::REPORTS_CAS)
        && let Some(Some(stamp)) = context.store.stamp(&key)
    {
        report.add(Field::Cas, stamp.0);
    }
    if options.has(Switches::REPORTS_SIZE) {
        let bytes = context.store.peek_shape(&key).and_then(|it| it.text_len);
        report.add(Field::ValueBytes, bytes.unwrap_or(context.args[2].len()) as u64);
    }
    report.send(context.reply);
    Ok(())
}

/// Removes the old value after a write that should have replaced or invalidated it has run out of memory. The client
/// may never read the error, and would then keep getting the outdated value.
#[cold]
fn drop_outdated(context: &mut Context<'_>, key: &Key<'_>, options: &Options) {
    let is_outdated = options.has(Switches::OUTDATES)
        || matches!((options.mode, options.cas), (Mode::Set, None) | (Mode::Delete, _));
    if is_outdated
        && context.store.peek_shape(key).is_some_and(|it| it.text_len.is_some())
        && !(writes_to_origin(context.store, key) || context.store.is_counter(key.bytes))
    {
        change_expiry(context, key, Some(Due::at(Millis(1))));
    }
}

/// Returns the key flags of `MC.STORE` for these arguments. With `RW`, a cold value is fetched before the command runs.
pub fn key_flags(args: Args<'_>) -> &'static str {
    let reads = Options::parse(args, 3).is_ok_and(|it| {
        it.cas.is_some() || matches!(it.mode, Mode::Append | Mode::Prepend | Mode::Delete)
    });
    if reads { "RW update" } else { "OW update" }
}

#[inline]
fn writes_to_origin(store: &Store, key: &Key<'_>) -> bool {
    store.classes().write_mode(key.database, key.bytes) != WriteMode::No
}

/// Refuses operations that are not supported for a key that is written to an origin, or for a counter shared between
/// regions.
#[inline]
fn check_class(
    context: &Context<'_>,
    key: &Key<'_>,
    options: &Options,
) -> Result<(), CommandError> {
    let is_counter = context.store.is_counter(key.bytes);
    if !is_counter && !writes_to_origin(context.store, key) {
        return Ok(());
    }
    let is_allowed = match options.mode {
        Mode::Set | Mode::Add | Mode::Replace => {
            !options.has(Switches::INVALIDATES)
                && (!is_counter || parse_integer(&context.args[2]).is_some())
        }
        Mode::Append | Mode::Prepend => false,
        Mode::Delete => {
            !(options.has(Switches::EMPTIES) || is_counter && options.has(Switches::INVALIDATES))
        }
        Mode::Cancel => true,
    };
    if !is_allowed {
        return Err(if is_counter { NOT_A_COUNTER } else { NOT_FOR_ORIGIN });
    }
    if options.flags == 0 { Ok(()) } else { Err(FLAGS_WOULD_BE_LOST) }
}

fn put(context: &mut Context<'_>, key: &Key<'_>, expiry: Expiry, options: &Options) -> Outcome {
    let value = new_value(context.args, 2);
    put_with(context, key, value, expiry, Some(stamped(Some(options.flags)))).map(Ok)
}

/// Implements memcached's `add` and `replace`. Neither overwrites a key that holds another type than a string.
fn put_by_presence(context: &mut Context<'_>, key: &Key<'_>, options: &Options) -> Outcome {
    let is_hidden = context.store.is_leased_to(key, context.client);
    let is_allowed = match context.store.peek_shape(key).filter(|_| !is_hidden) {
        Some(shape) => options.mode == Mode::Replace && shape.text_len.is_some(),
        None => options.mode == Mode::Add,
    };
    if !is_allowed {
        context.store.note_use(key);
        return Ok(Err(Refusal::NotStored));
    }
    check_condition(context.store, key)?;
    put(context, key, options.ttl.unwrap_or_default().expiry(context.store.now()), options)
}

fn swap(context: &mut Context<'_>, key: &Key<'_>, cas: u64, options: &Options) -> Outcome {
    let expiry = options.ttl.unwrap_or_default().expiry(context.store.now());
    let Some(current) = context.store.peek_item(key).map(|item| cas_of(&item)) else {
        return fill(context, key, cas, expiry, options);
    };
    if matches(cas, current) {
        return put(context, key, expiry, options);
    }
    if !options.has(Switches::INVALIDATES) || !(1..current).contains(&cas) {
        return Ok(Err(Refusal::OtherCas));
    }
    let was_leased = context.store.lease_token(key).is_some();
    let outcome = put(context, key, Expiry::Keep, options)?;
    context.store.mark_stale(key);
    if was_leased {
        // The write has voided the lease, but its holder is still computing the value. Take the lease again, so that no
        // other reader starts to compute it too.
        let end = context.store.expiry(key).flatten();
        lease(context, key, end);
    }
    Ok(outcome)
}

/// Stores the value of a missing key if the CAS value is the token of its lease.
fn fill(
    context: &mut Context<'_>,
    key: &Key<'_>,
    cas: u64,
    expiry: Expiry,
    options: &Options,
) -> Outcome {
    let Some(token) = context.store.lease_token(key) else { return Ok(Err(Refusal::Missing)) };
    if !matches(cas, token.0) {
        return Ok(Err(Refusal::OtherCas));
    }
    if writes_to_origin(context.store, key) {
        return put(context, key, expiry, options);
    }
    let value = new_value(context.args, 2);
    if !context.store.fill(key, token, value, expiry, stamped(Some(options.flags)))? {
        return Ok(Err(Refusal::Missing));
    }
    context.notify(NoticeClasses::STRING, "set", key);
    Ok(Ok(()))
}

/// Appends or prepends. The item keeps its flags and its expiry, but as in memcached it is no longer stale.
fn extend(context: &mut Context<'_>, key: &Key<'_>, options: &Options) -> Outcome {
    let (args, limits) = (context.args, context.limits);
    let Some(item) = context.store.peek_item(key) else {
        return match options.if_missing.filter(|_| context.store.peek_shape(key).is_none()) {
            Some(time) => put(context, key, time.expiry(context.store.now()), options),
            None => Ok(Err(Refusal::NotStored)),
        };
    };
    if options.cas.is_some_and(|cas| cas != 0 && !matches(cas, cas_of(&item))) {
        return Ok(Err(Refusal::OtherCas));
    }
    let (added, old_bytes) = (&args[2], item.value.text_len().unwrap_or(0));
    let bytes = old_bytes + added.len();
    if bytes > limits.value_bytes_max || options.bytes_max.is_some_and(|max| bytes as u64 > max) {
        return Ok(Err(Refusal::NotStored));
    }
    if options.mode == Mode::Append {
        limits.claim_stored(bytes_to_patch(Some(item.value), old_bytes, added.len()))?;
        context.store.mark_fresh(key);
        context.store.append(key, added)?;
        context.store.annotate(key, stamped(None));
        context.notify(NoticeClasses::STRING, "append", key);
    } else {
        limits.claim_stored(bytes)?;
        let (text, flags) = (with_bytes(item.value, |old| [added, old].concat())?, item.flags);
        context.store.mark_fresh(key);
        put_with(context, key, NewValue::Text(&text), Expiry::Keep, Some(stamped(Some(flags))))?;
    }
    Ok(Ok(()))
}

/// Deletes an item, empties it or makes it stale.
fn remove(context: &mut Context<'_>, key: &Key<'_>, options: &Options) -> Outcome {
    let now = context.store.now();
    let Some(item) = context.store.peek_item(key) else {
        return Ok(end_lease(context.store, key, options.cas));
    };
    if options.cas.is_some_and(|cas| !matches(cas, cas_of(&item))) {
        return Ok(Err(Refusal::OtherCas));
    }
    if options.has(Switches::EMPTIES) {
        let expiry = options.ttl.unwrap_or_default().expiry(now);
        put_with(context, key, NewValue::Text(b""), expiry, Some(stamped(Some(options.flags))))?;
    } else if options.has(Switches::INVALIDATES) {
        // Rewriting the unchanged value gives it a new stamp, voids its lease and notifies other regions. Nothing is
        // sent to an origin.
        let (old, intent) =
            (OwnedValue::from(item.value), Intent::Annotated(stamped(Some(item.flags))));
        let value = match old.as_value() {
            Value::Text(text) => NewValue::Text(text),
            Value::Integer(integer) => NewValue::Integer(integer),
            Value::Blob(blob) => NewValue::Blob(blob),
            Value::Collection(_) => return Err(CommandError::WrongType),
        };
        context.store.set_with(key, value, Expiry::Keep, intent)?;
        if let Some(ttl) = options.ttl {
            change_expiry(context, key, ttl.due(now));
        }
    } else {
        delete(context, key);
    }
    if options.has(Switches::INVALIDATES) {
        context.store.mark_stale(key);
    }
    Ok(Ok(()))
}

/// Voids the lease of a missing key, so that a value which was computed before the deletion is refused.
fn end_lease(store: &mut Store, key: &Key<'_>, cas: Option<u64>) -> Result<(), Refusal> {
    let token = store.lease_token(key);
    let is_allowed = cas.is_none_or(|cas| token.is_some_and(|it| matches(cas, it.0)));
    if is_allowed && store.peek_shape(key).is_none() {
        store.remove(key, Removal::Deleted);
        return token.map(drop).ok_or(Refusal::Missing);
    }
    Err(token.map_or(Refusal::Missing, |_| Refusal::OtherCas))
}
