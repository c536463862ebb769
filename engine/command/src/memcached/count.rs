//! Implements `MC.COUNT`. Its counters are unsigned. Increments wrap around, and decrements stop at 0.

use ringlane_base::short_cas::matches;
use ringlane_store::{Expiry, Key, NewValue, NoticeClasses, Store, Value};

use super::options::{Options, Switches};
use super::report::{Field, Refusal, Report};
use super::{cas_of, change_expiry, stamped};
use crate::caching::regions::NOT_A_COUNTER;
use crate::{CommandError, Context};

/// `MC.COUNT key [options]`
pub fn count(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, options) = (context.new_key(1)?, Options::parse(context.args, 2)?);
    let (counter, expiry) = match next_state(context, &key, &options) {
        Ok(state) => state,
        Err(refusal) => {
            refusal.send(context.reply);
            return Ok(());
        }
    };
    let is_new = !matches!(expiry, Expiry::Keep);
    let mut digits = itoa::Buffer::new();
    let value = match i64::try_from(counter) {
        Ok(integer) => NewValue::Integer(integer),
        Err(_) if context.store.is_counter(key.bytes) => return Err(NOT_A_COUNTER),
        Err(_) => NewValue::Text(digits.format(counter).as_bytes()),
    };
    write(context.store, &key, value, expiry)?;
    context.notify(NoticeClasses::STRING, "incrby", &key);

    let (mut report, now) = (Report::new(), context.store.now());
    report.add(Field::Counter, counter);
    let early_expiry = if is_new {
        options.early_ttl.map(|time| time.due(now))
    } else {
        options.has(Switches::REPORTS_OLD_TTL).then(|| context.store.expiry(&key).flatten())
    };
    if let Some(ttl) = options.ttl.filter(|_| !is_new && context.store.exists(&key)) {
        change_expiry(context, &key, ttl.due(now));
    }
    if options.has(Switches::REPORTS_TTL) {
        report.add_ttl(early_expiry.unwrap_or_else(|| context.store.expiry(&key).flatten()), now);
    }
    if options.has(Switches::REPORTS_CAS)
        && let Some(Some(stamp)) = context.store.stamp(&key)
    {
        report.add(Field::Cas, stamp.0);
    }
    report.send(context.reply);
    Ok(())
}

/// As in memcached, a full cache refuses only a new counter. One that exists grows by a few bytes at most.
fn write(
    store: &mut Store,
    key: &Key<'_>,
    value: NewValue<'_>,
    expiry: Expiry,
) -> Result<(), CommandError> {
    let (exists, was_admitted) = (expiry == Expiry::Keep, store.is_admitted());
    if !exists && store.refuses_writes() {
        store.note_refused();
        return Err(CommandError::OutOfMemory);
    }
    store.set_admitted(was_admitted || exists);
    let written = store.set_incremented(key, value, expiry);
    if written.is_ok() {
        store.annotate(key, stamped(None));
    }
    store.set_admitted(was_admitted);
    Ok(written?)
}

fn next_state(
    context: &mut Context<'_>,
    key: &Key<'_>,
    options: &Options,
) -> Result<(u64, Expiry), Refusal> {
    let Some(item) = context.store.peek_item(key) else {
        if options.if_missing.is_none() {
            return Err(Refusal::Missing);
        }
        if context.store.peek_shape(key).is_some() {
            return Err(Refusal::NotStored);
        }
        return Ok((options.initial, options.first_ttl.expiry(context.store.now())));
    };
    let is_empty = item.value.text_len() == Some(0);
    if !is_empty && options.cas.is_some_and(|cas| cas != 0 && !matches(cas, cas_of(&item))) {
        return Err(Refusal::OtherCas);
    }
    let (old, delta) =
        (counter_of(item.value).ok_or(Refusal::NotANumber)?, options.delta.unwrap_or(1));
    let decrements = options.has(Switches::DECREMENTS);
    Ok((if decrements { old.saturating_sub(delta) } else { old.wrapping_add(delta) }, Expiry::Keep))
}

/// Parses a value as a counter. As in memcached, only its first word has to be a number.
fn counter_of(value: Value<'_>) -> Option<u64> {
    match value {
        Value::Integer(integer) => u64::try_from(integer).ok(),
        Value::Text(text) => {
            let word = text.trim_ascii_start().split(u8::is_ascii_whitespace).next()?;
            str::from_utf8(word).ok()?.parse().ok()
        }
        Value::Blob(_) | Value::Collection(_) => None,
    }
}
