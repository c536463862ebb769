//! Implements locks. A lock is a string key that holds its fencing token and is never evicted.

use ringlane_base::Due;
use ringlane_store::{Expiry, Intent, Key, LEASE_MS_MAX, NewValue, NoticeClasses, Removal, Stamp};

use super::arguments::{durations, milliseconds, stamp, write_stamp};
use super::regions::check_unclassed;
use crate::strings::{length_of, with_bytes};
use crate::{CommandError, Context, Wait, Waiting};

/// The longest time for which a lock is taken or renewed, which is 49 days.
const LOCK_MS_MAX: u64 = u32::MAX as u64;

fn lock_ms(text: &[u8]) -> Result<u64, CommandError> {
    milliseconds("the time of a lock", text, 1..=LOCK_MS_MAX)
}

fn is_held_by(
    context: &mut Context<'_>,
    key: &Key<'_>,
    token: Stamp,
) -> Result<bool, CommandError> {
    let Some(value) = context.store.peek(key) else { return Ok(false) };
    let has_token = with_bytes(value, Stamp::parse)? == Some(token);
    check_unclassed(context.store, key)?;
    Ok(has_token && context.store.stamp(key).flatten().is_some())
}

fn write_lock(
    context: &mut Context<'_>,
    key: &Key<'_>,
    token: Stamp,
    ms: u64,
) -> Result<(), CommandError> {
    let expiry = Expiry::At(Due::after(ms, context.store.now()));
    context.store.set_with(key, NewValue::Integer(token.0 as i64), expiry, Intent::Lock(token))?;
    context.notify(NoticeClasses::STRING, "set", key);
    context.notify(NoticeClasses::GENERIC, "expire", key);
    Ok(())
}

/// `LOCK key ms [WAIT ms]`
pub fn lock(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, ms, now) = (context.new_key(1)?, lock_ms(&context.args[2])?, context.store.now());
    let [wait_ms] = durations(context.args.from(3), [("WAIT", LEASE_MS_MAX)])?;
    length_of(context.store.peek(&key))?;
    let token = match (context.store.expiry_to_change(&key), wait_ms) {
        (None, _) if context.waiting != Waiting::Over => {
            let token = context.store.next_stamp(key.slot);
            write_lock(context, &key, token, ms)?;
            Some(token)
        }
        (Some(expiry), Some(wait_ms @ 1..)) if context.waiting == Waiting::Allowed => {
            let again = expiry.map(|at| now.steady.plus(at.left_ms(now).max(1)));
            return Err(CommandError::Blocked(Box::new(Wait {
                until: Some(now.steady.plus(wait_ms)),
                again,
                arguments: None,
            })));
        }
        _ => None,
    };
    write_stamp(context.reply, token);
    Ok(())
}

/// `LOCK.RENEW key token ms`
pub fn renew(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, token, ms) =
        (context.key(1), stamp("token", &context.args[2])?, lock_ms(&context.args[3])?);
    let is_held = is_held_by(context, &key, token)?;
    if is_held {
        write_lock(context, &key, token, ms)?;
    }
    context.reply.integer(is_held.into());
    Ok(())
}

/// `UNLOCK key token`
pub fn unlock(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, token) = (context.key(1), stamp("token", &context.args[2])?);
    let is_released =
        is_held_by(context, &key, token)? && context.store.remove(&key, Removal::Deleted);
    if is_released {
        context.notify(NoticeClasses::GENERIC, "del", &key);
    }
    context.reply.integer(is_released.into());
    Ok(())
}
