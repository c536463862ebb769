//! Implements OBJECT and MEMORY USAGE, which show how a value is stored.

use ringlane_store::{ObjectInfo, Reads};

use crate::parse::{self, is};
use crate::{CommandError, Context};

/// `OBJECT ENCODING key`
pub fn encoding(context: &mut Context<'_>) -> Result<(), CommandError> {
    if let Some(object) = look_up(context) {
        context.reply.bulk(object.encoding.as_bytes());
    }
    Ok(())
}

/// `OBJECT FREQ key`
pub fn freq(context: &mut Context<'_>) -> Result<(), CommandError> {
    if let Some(object) = look_up(context) {
        context.reply.integer(i64::from(object.frequency));
    }
    Ok(())
}

/// `OBJECT IDLETIME key`. The reply is in seconds.
pub fn idletime(context: &mut Context<'_>) -> Result<(), CommandError> {
    if let Some(object) = look_up(context) {
        context.reply.integer(object.idle_seconds as i64);
    }
    Ok(())
}

/// `OBJECT LASTUPDATED key`. The reply is a Unix time in milliseconds, or null if none was recorded.
pub fn last_updated(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(2);
    match context.store.updated(&key) {
        Some(Some(updated)) => context.reply.integer(updated.0 as i64),
        Some(None) | None => context.reply.null(),
    }
    Ok(())
}

/// `OBJECT REFCOUNT key`. The count is always 1, because each value belongs to one key.
pub fn refcount(context: &mut Context<'_>) -> Result<(), CommandError> {
    if look_up(context).is_some() {
        context.reply.integer(1);
    }
    Ok(())
}

/// `MEMORY USAGE key [SAMPLES count]`. Sizes are tracked exactly, so SAMPLES has no effect.
pub fn memory_usage(context: &mut Context<'_>) -> Result<(), CommandError> {
    let mut rest = context.args.from(3).iter();
    while let Some(option) = rest.next() {
        if !is(option, "samples") {
            return Err(CommandError::Syntax);
        }
        let samples = parse::integer(rest.next().ok_or(CommandError::Syntax)?)?;
        if samples < 0 {
            return Err(CommandError::Syntax);
        }
    }
    if let Some(object) = object_or_null(context) {
        context.reply.integer(object.bytes as i64);
    }
    Ok(())
}

/// Like `object_or_null`, but counts a hit or a miss. As in Redis, the miss sends no notification.
fn look_up(context: &mut Context<'_>) -> Option<ObjectInfo> {
    let object = object_or_null(context);
    let found = u64::from(object.is_some());
    context.store.add_reads(Reads { hits: found, misses: 1 - found });
    object
}

/// Returns information about the key in argument 2. Replies with null if the key does not exist.
fn object_or_null(context: &mut Context<'_>) -> Option<ObjectInfo> {
    let key = context.key(2);
    let object = context.store.object(&key);
    if object.is_none() {
        context.reply.null();
    }
    object
}
