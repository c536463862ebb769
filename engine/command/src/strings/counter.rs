//! Implements the commands that increment and decrement a number in a string.

use ringlane_base::number;
use ringlane_store::{Expiry, NewValue, NoticeClasses, Value};

use crate::strings::{already_shares, with_bytes};
use crate::{CommandError, Context, parse, strings::extended};

/// `INCR key`
pub fn incr(context: &mut Context<'_>) -> Result<(), CommandError> {
    add(context, 1)
}

/// `DECR key`
pub fn decr(context: &mut Context<'_>) -> Result<(), CommandError> {
    add(context, -1)
}

/// `INCRBY key increment`
pub fn incrby(context: &mut Context<'_>) -> Result<(), CommandError> {
    let increment = parse::integer(&context.args[2])?;
    add(context, increment)
}

/// `DECRBY key decrement`
pub fn decrby(context: &mut Context<'_>) -> Result<(), CommandError> {
    let decrement = parse::integer(&context.args[2])?;
    let increment =
        decrement.checked_neg().ok_or(CommandError::Fixed("ERR decrement would overflow"))?;
    add(context, increment)
}

/// Returns a stored value as an integer, or 0 for a missing key.
#[inline]
pub(crate) fn integer_of(value: Option<Value<'_>>) -> Result<i64, CommandError> {
    match value {
        None => Ok(0),
        Some(Value::Integer(integer)) => Ok(integer),
        Some(Value::Text(text)) => number::parse_integer(text).ok_or(CommandError::NotAnInteger),
        Some(Value::Blob(_)) => Err(CommandError::NotAnInteger),
        Some(Value::Collection(_)) => Err(CommandError::WrongType),
    }
}

fn add(context: &mut Context<'_>, increment: i64) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let is_same = increment == 0 && context.store.peek_shape(&key).is_some();
    let count = |value: Option<Value<'_>>| {
        let Some(sum) = integer_of(value)?.checked_add(increment) else {
            return Err(CommandError::Overflow);
        };
        Ok(sum)
    };
    let after = context.store.quietly_if(is_same, |store| store.set_counted(&key, count))??;
    context.notify(NoticeClasses::STRING, "incrby", &key);
    context.reply.integer(after);
    Ok(())
}

/// `INCRBYFLOAT key increment`. The sum uses 80-bit extended precision, so that its digits match those of Redis on
/// x86-64.
pub fn incrbyfloat(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let before = match context.store.peek(&key) {
        None => Some(extended::Extended::ZERO),
        Some(value) => with_bytes(value, extended::Extended::parse)?,
    };
    let before = before.ok_or(CommandError::NotAFloat)?;
    let increment = extended::Extended::parse(&context.args[2]).ok_or(CommandError::NotAFloat)?;
    let sum = before.plus(increment).ok_or(CommandError::NotFinite)?;
    let text = sum.to_text();
    let is_same = already_shares(context.store, &key, text.as_bytes());
    let value = NewValue::Text(text.as_bytes());
    context.store.quietly_if(is_same, |store| store.set(&key, value, Expiry::Keep))?;
    context.notify(NoticeClasses::STRING, "incrbyfloat", &key);
    context.reply.bulk(text.as_bytes());
    Ok(())
}
