//! Implements conditional writes: the conditions of SET, DELEX and DELIFEQ, one condition for several keys
//! (MSETEX), and the digests that are compared in place of long values.

use ringlane_store::Key;
use twox_hash::XxHash3_64;

use crate::caching::arguments::stamp;
use crate::keys::delete;
use crate::options::{self, Condition, SetOptions};
use crate::parse;
use crate::strings::{put_pairs, with_bytes};
use crate::{Args, CommandError, Context};

/// The hexadecimal digits of a 64-bit digest.
const DIGEST_DIGITS: usize = 16;

/// Returns the unseeded 64-bit XXH3 hash in hexadecimal, which is the reply of DIGEST.
fn digest_of(bytes: &[u8]) -> String {
    format!("{:0DIGEST_DIGITS$x}", XxHash3_64::oneshot(bytes))
}

/// Whether the key meets the condition. A condition on the value requires a string.
pub(crate) fn allows(
    context: &mut Context<'_>,
    key: &Key<'_>,
    condition: Condition<'_>,
) -> Result<bool, CommandError> {
    let (store, limits) = (&mut *context.store, context.limits);
    let is_hidden = condition != Condition::Always && store.is_leased_to(key, context.client);
    let (expected, wanted) = match condition {
        Condition::Always => return Ok(true),
        Condition::Version(text) => {
            let expected = stamp("version", text)?;
            return Ok(store
                .stamp(key)
                .filter(|_| !is_hidden)
                .map_or(expected.0 == 0, |it| it == Some(expected)));
        }
        Condition::Absent => return Ok(is_hidden || !store.note_use(key)),
        Condition::Present => return Ok(!is_hidden && store.peek_shape(key).is_some()),
        Condition::Equals(text) | Condition::DigestEquals(text) => (text, true),
        Condition::Differs(text) | Condition::DigestDiffers(text) => (text, false),
    };
    let of_digest = matches!(condition, Condition::DigestEquals(_) | Condition::DigestDiffers(_));
    let Some(value) = store.get(key).filter(|_| !is_hidden) else { return Ok(!wanted) };
    // Strings of different lengths are unequal without reading their bytes, so that comparison counts as free.
    let length = value.text_len().unwrap_or(0);
    let compared_bytes = if of_digest || length == expected.len() { length } else { 0 };
    limits.claim_bytes(compared_bytes)?;
    with_bytes(value, |bytes| {
        if !of_digest {
            return Ok((bytes == expected) == wanted);
        }
        if expected.len() != DIGEST_DIGITS {
            return Err(CommandError::Fixed("ERR must be exactly 16 hexadecimal characters"));
        }
        Ok(digest_of(bytes).as_bytes().eq_ignore_ascii_case(expected) == wanted)
    })?
}

/// `DIGEST key`
pub fn digest(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    match context.store.get(&key) {
        None => context.reply.null(),
        Some(value) => {
            context.limits.claim_bytes(value.text_len().unwrap_or(0))?;
            let digest = with_bytes(value, digest_of)?;
            context.reply.bulk(digest.as_bytes());
        }
    }
    Ok(())
}

/// `DELIFEQ key value`
pub fn delifeq(context: &mut Context<'_>) -> Result<(), CommandError> {
    let value = context.args.get(2).expect("arity was checked");
    delete_if(context, Condition::Equals(value))
}

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest | IFVERSION version]`. All conditions but
/// IFVERSION need a string.
pub fn delex(context: &mut Context<'_>) -> Result<(), CommandError> {
    let condition = match context.args.from(2) {
        [] => return delete_if(context, Condition::Always),
        [word, value] => Condition::of_value(word, value),
        _ => return Err(CommandError::WrongArity("delex")),
    };
    let key = context.key(1);
    if let Some(version @ Condition::Version(_)) = condition {
        // Version 0 matches a key that is not cached. The `exists` check keeps such a key from being deleted at its
        // origin.
        let deleted =
            allows(context, &key, version)? && context.store.exists(&key) && delete(context, &key);
        context.reply.integer(deleted.into());
        return Ok(());
    }
    // The checks are in Redis's order: the key's existence, its type, and then the condition's name.
    let Some(value) = context.store.peek(&key) else {
        context.reply.integer(0);
        return Ok(());
    };
    if value.text_len().is_none() {
        return Err(CommandError::Fixed(
            "ERR Key should be of string type if conditions are specified",
        ));
    }
    let condition = condition
        .ok_or(CommandError::Fixed("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?;
    delete_if(context, condition)
}

/// Returns the key flags of DELEX for these arguments.
pub fn delex_key_flags(args: Args<'_>) -> &'static str {
    if args.len() > 2 { "RW delete" } else { "RM delete" }
}

/// Deletes the key if it meets the condition, and replies with the number of deleted keys.
fn delete_if(context: &mut Context<'_>, condition: Condition<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let deleted = allows(context, &key, condition)? && delete(context, &key);
    context.reply.integer(i64::from(deleted));
    Ok(())
}

/// `MSETEX numkeys key value [key value …] [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`: all or
/// nothing.
pub fn msetex(context: &mut Context<'_>) -> Result<(), CommandError> {
    const NO_COUNT: CommandError = CommandError::Fixed("ERR invalid numkeys value");
    let count = parse::integer(&context.args[1]).map_err(|_| NO_COUNT)?;
    let count = i32::try_from(count).ok().filter(|count| *count > 0).ok_or(NO_COUNT)?;
    let end = 2 + 2 * count as usize;
    if context.args.len() < end {
        return Err(CommandError::Fixed("ERR wrong number of key-value pairs"));
    }
    let options = SetOptions::parse_pairs(context.args, end)?;
    let expiry = options::store_expiry(options.expiry, context.store.now(), "msetex")?;
    for index in (2..end).step_by(2) {
        let key = context.new_key(index)?;
        if !allows(context, &key, options.condition)? {
            context.reply.integer(0);
            return Ok(());
        }
    }
    put_pairs(context, 2..end, expiry)?;
    context.reply.integer(1);
    Ok(())
}
