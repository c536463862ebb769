//! Implements the `LEASE` commands, and ordinary reads such as GET in classes that have a lease or an origin.

use ringlane_base::{Database, Millis};
use ringlane_store::{
    ClassUses, Expiry, Holder, KEY_BYTES_MAX, Key, LEASE_MS_MAX, LeaseEnd, LeaseTerms, Lookup,
    NoticeClasses, Stamp,
};

use super::arguments::{check_annotations, durations, milliseconds, stamp, write_stamp};
use crate::options::{self, Condition, SetOptions};
use crate::parse::is;
use crate::strings::conditional::allows;
use crate::strings::{length_of, new_value, write_value};
use crate::{CommandError, Context, Wait, Waiting};

/// The duration of the lease for a load from an origin. It exceeds the longest wait in the origin's queue plus the
/// longest call.
const LOAD_MS_MAX: u64 = 65_000;
/// A read waits for at most this many loads from the origin: the running one, and one more if that one's lease is
/// voided.
const AWAITED_LOADS_MAX: u64 = 2;

pub fn origin_error(reason: &str) -> CommandError {
    CommandError::Text(format!("ORIGIN {}", reason.replace(['\r', '\n'], " ")))
}

/// Blocks the command until the key has a value, with a retry when the current lease ends. Returns `Ok` if the command
/// may not block.
fn wait(
    context: &mut Context<'_>,
    key: &Key<'_>,
    until: Millis,
    lease_end: Millis,
) -> Result<(), CommandError> {
    match context.waiting {
        Waiting::Later => Err(CommandError::Offload),
        Waiting::Allowed => {
            context.store.count_miss(key);
            Err(CommandError::Blocked(Box::new(Wait {
                until: Some(until),
                again: Some(lease_end),
                arguments: None,
            })))
        }
        Waiting::Over | Waiting::Never | Waiting::Down => Ok(()),
    }
}

/// Applies the lease or origin of the key's class to an ordinary read such as GET. Returns true if the reply has been
/// written. `takes_lease` is false for reads that must not take the lease of a missing key, such as MGET.
#[inline(always)]
pub fn answer_by_class(context: &mut Context<'_>, takes_lease: bool) -> Result<bool, CommandError> {
    if context.store.classes().uses(ClassUses::FILLS) {
        fill_miss(context, takes_lease)
    } else {
        Ok(false)
    }
}

#[inline(never)]
fn fill_miss(context: &mut Context<'_>, takes_lease: bool) -> Result<bool, CommandError> {
    let (key, now) = (context.key(1), context.store.now().steady);
    if context.waiting == Waiting::Down {
        return refuse_load(context, &key).map(|()| false);
    }
    if !takes_lease && context.store.is_leased_to(&key, context.client) {
        return Ok(miss(context, &key));
    }
    let applies = context.waiting != Waiting::Never
        && key.bytes.len() <= KEY_BYTES_MAX
        && context.store.is_primary_of(ringlane_base::Shard::of(key.slot));
    let Some((_, class)) = context.store.classes().find(key.bytes).filter(|_| applies) else {
        return Ok(false);
    };
    let loads = class.origin.is_some() && key.database == Database(0);
    let (stale_ms, only_looks) = (class.stale_ms, context.waiting == Waiting::Over);
    if loads {
        let terms =
            LeaseTerms { holder: Holder::Origin, lease_ms: LOAD_MS_MAX, stale_ms, only_looks };
        return load(context, &key, terms);
    }
    let (lease_ms, holder_wait_ms) =
        (class.lease_ms, class.holder_wait_ms.unwrap_or(class.lease_ms));
    if lease_ms == 0 || !takes_lease {
        return Ok(false);
    }
    // The first attempt takes no lease. If one is needed, it returns `Offload` and the command runs again, because only
    // after that second attempt does the lane tell the connection that it holds a lease.
    let is_early = context.waiting == Waiting::Later;
    let (holder, only_looks) = (Holder::PlainClient(context.client), only_looks || is_early);
    match context.store.lease(&key, LeaseTerms { holder, lease_ms, stale_ms, only_looks }) {
        Lookup::Stale(None) if is_early && context.store.plain_lease(&key).is_none() => {
            return Err(CommandError::Offload);
        }
        Lookup::Hit | Lookup::Stale(None) => return Ok(false),
        Lookup::Failed(reason) => return answer_failure(context, &key, &reason),
        Lookup::Busy(end) => wait(context, &key, end.min(now.plus(lease_ms)), end)?,
        Lookup::Own(end) if holder_wait_ms > 0 => {
            wait(context, &key, end.min(now.plus(holder_wait_ms)), end)?;
        }
        Lookup::Own(_) | Lookup::Absent | Lookup::Miss(_) | Lookup::Stale(Some(_)) => {}
    }
    Ok(miss(context, &key))
}

/// Handles an ordinary read in a class with an origin, and blocks it while a missing value is loaded. Returns true if
/// the reply has been written.
fn load(context: &mut Context<'_>, key: &Key<'_>, terms: LeaseTerms) -> Result<bool, CommandError> {
    let now = context.store.now().steady;
    let end = match context.store.lease(key, terms) {
        Lookup::Hit | Lookup::Stale(_) => return Ok(false),
        Lookup::Absent => return Ok(miss(context, key)),
        Lookup::Failed(reason) => return answer_failure(context, key, &reason),
        Lookup::Miss(_) => now.plus(LOAD_MS_MAX),
        Lookup::Busy(end) | Lookup::Own(end) => end,
    };
    wait(context, key, now.plus(AWAITED_LOADS_MAX * LOAD_MS_MAX), end)?;
    Err(origin_error("the value was not loaded in time, or too many reads are waiting"))
}

/// Replies to a read whose value could not be loaded into the cache. If the outbox has a value for the key that the
/// origin has not yet received, it is returned, which needs no memory. Otherwise the read fails.
fn answer_failure(
    context: &mut Context<'_>,
    key: &Key<'_>,
    reason: &str,
) -> Result<bool, CommandError> {
    context.store.count_miss(key);
    let value = context.store.undelivered(key).and_then(|write| write.value);
    context.reply.bulk(value.ok_or_else(|| origin_error(reason))?);
    Ok(true)
}

/// Counts a miss, replies with null, and returns true.
fn miss(context: &mut Context<'_>, key: &Key<'_>) -> bool {
    context.store.count_miss(key);
    context.reply.null();
    true
}

/// On a node without a Raft majority, fails a read that would have to load its key from the origin. A null reply would
/// wrongly claim that the origin has no value.
fn refuse_load(context: &mut Context<'_>, key: &Key<'_>) -> Result<(), CommandError> {
    let class = context.store.classes().find(key.bytes);
    let loads = key.database == Database(0) && class.is_some_and(|it| it.1.origin.is_some());
    if !loads || context.store.expiry(key).is_some() {
        return Ok(());
    }
    context.store.count_miss(key);
    Err(origin_error("the key is not cached, and a node without a Raft majority loads nothing"))
}

/// `LEASE.GET key lease-ms [WAIT ms] [STALE ms] [AGAIN]`
pub fn get(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (options, is_again) = match context.args.from(3) {
        [options @ .., last] if is(last, "again") => (options, true),
        options => (options, false),
    };
    if !is_again {
        return get_or_lease(context, options, false);
    }
    let Context { args, routed, database, limits, waiting, client, .. } = *context;
    let reply = &mut *context.reply;
    context.store.repeating(|store| {
        let (scripts, lookups) = (None, None);
        let mut context = Context {
            store,
            args,
            routed,
            database,
            limits,
            waiting,
            client,
            scripts,
            lookups,
            reply,
        };
        get_or_lease(&mut context, options, true)
    })
}

fn get_or_lease(
    context: &mut Context<'_>,
    options: &[&[u8]],
    names_lease: bool,
) -> Result<(), CommandError> {
    let lease_ms = milliseconds("the lease", &context.args[2], 1..=LEASE_MS_MAX)?;
    let [wait_ms, stale_ms] =
        durations(options, [("WAIT", LEASE_MS_MAX), ("STALE", i64::MAX as u64)])?;
    let (key, wait_ms) = (context.new_key(1)?, wait_ms.unwrap_or(lease_ms));
    let stale_ms =
        stale_ms.or_else(|| Some(context.store.classes().find(key.bytes)?.1.stale_ms)).unwrap_or(0);
    length_of(context.store.peek(&key))?;
    let (state, token) = match context.store.lease(
        &key,
        LeaseTerms {
            holder: Holder::Token,
            lease_ms,
            stale_ms,
            only_looks: context.waiting == Waiting::Over,
        },
    ) {
        Lookup::Hit => ("hit", None),
        Lookup::Stale(token) => ("stale", token),
        Lookup::Miss(token) => ("miss", Some(token)),
        Lookup::Absent => ("absent", None),
        Lookup::Failed(reason) => {
            // A value that still waits for the origin can be served from the outbox, even without memory to cache it.
            context.store.count_miss(&key);
            let value = context.store.undelivered(&key).and_then(|write| write.value);
            let value = value.ok_or_else(|| origin_error(&reason))?;
            context.reply.array(3);
            context.reply.bulk(b"hit");
            context.reply.bulk(value);
            write_stamp(context.reply, None);
            return Ok(());
        }
        Lookup::Busy(end) | Lookup::Own(end) => {
            if wait_ms > 0 {
                wait(context, &key, context.store.now().steady.plus(wait_ms), end)?;
            }
            ("busy", None)
        }
    };
    context.reply.array(3);
    context.reply.bulk(state.as_bytes());
    if names_lease && state == "busy" {
        // With AGAIN, a `busy` reply identifies the current lease in place of the value. The token's bits are inverted,
        // so that no client mistakes the lease for its own.
        write_stamp(context.reply, context.store.lease_token(&key).map(|it| Stamp(!it.0)));
    } else {
        write_value(context.reply, context.store.get(&key))?;
    }
    write_stamp(context.reply, token);
    Ok(())
}

/// `LEASE.SET key token value [options]`
pub fn set(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, token) = (context.new_key(1)?, stamp("token", &context.args[2])?);
    let options = SetOptions::parse(context.args.from(4), context.rules())?;
    if options.get || !matches!(options.condition, Condition::Always | Condition::Version(_)) {
        return Err(CommandError::Fixed(
            "ERR syntax error: LEASE.SET takes no GET, and no condition but IFVERSION",
        ));
    }
    let expiry = options::store_expiry(options.expiry, context.store.now(), "lease.set")?;
    let annotations = options.annotations()?.unwrap_or_default();
    check_annotations(context.store, &key, annotations, expiry == Expiry::Keep)?;
    if !allows(context, &key, options.condition)? {
        context.store.end_lease(&key, token, LeaseEnd::GivenUp);
    }
    let is_stored =
        context.store.fill(&key, token, new_value(context.args, 3), expiry, annotations)?;
    if is_stored {
        context.notify(NoticeClasses::STRING, "set", &key);
    }
    context.reply.integer(is_stored.into());
    Ok(())
}

/// `LEASE.RENEW key token lease-ms`
pub fn renew(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, token) = (context.key(1), stamp("token", &context.args[2])?);
    let lease_ms = milliseconds("the lease", &context.args[3], 1..=LEASE_MS_MAX)?;
    let is_renewed = context.store.renew_lease(&key, token, lease_ms);
    context.reply.integer(is_renewed.into());
    Ok(())
}

/// `LEASE.END key token [ABSENT ms]`
pub fn end(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, token) = (context.key(1), stamp("token", &context.args[2])?);
    let [absent_ms] = durations(context.args.from(3), [("ABSENT", LEASE_MS_MAX)])?;
    let has_ended =
        context.store.end_lease(&key, token, absent_ms.map_or(LeaseEnd::GivenUp, LeaseEnd::Absent));
    context.reply.integer(has_ended.into());
    Ok(())
}
