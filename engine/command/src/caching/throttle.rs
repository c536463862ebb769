//! Implements `CL.THROTTLE` with the generic cell rate algorithm (GCRA), as <https://github.com/brandur/redis-cell> does.
//!
//! The key holds the time at which its bucket is full again, in nanoseconds since 1970, and expires then. The time that is
//! left until then is the bucket's debt.

use ringlane_base::{Due, number};
use ringlane_store::{Expiry, Intent, NewValue, NoticeClasses, Value};

use super::regions::check_unclassed;
use crate::strings::with_bytes;
use crate::{Args, CommandError, Context, parse};

const NS_PER_MS: u64 = 1_000_000;
const NS_PER_SECOND: u64 = 1_000_000_000;
const OUT_OF_RANGE: CommandError =
    CommandError::Fixed("ERR the rate limit would not be full again before the year 2262");

struct Request {
    /// The tokens in a full bucket.
    limit: u64,
    /// The time in which one token is added.
    interval_ns: u64,
    quantity: u64,
}

impl Request {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        if args.len() > 6 {
            return Err(CommandError::WrongArity("cl.throttle"));
        }
        let read = |index, name: &str, least: i64| {
            let value = args
                .get(index)
                .map_or(Some(1), number::parse_integer)
                .filter(|it| (least..i64::MAX).contains(it));
            value.map(|it| it as u64).ok_or_else(|| {
                CommandError::Text(format!(
                    "ERR {name} must be an integer from {least} to {}",
                    i64::MAX - 1
                ))
            })
        };
        let (burst, count, seconds) =
            (read(2, "burst", 0)?, read(3, "count", 1)?, read(4, "seconds", 1)?);
        let period_ns = seconds
            .checked_mul(NS_PER_SECOND)
            .ok_or(CommandError::Fixed("ERR seconds must be less than 584 years"))?;
        if count > period_ns {
            return Err(CommandError::Fixed("ERR count must not exceed one billion a second"));
        }
        Ok(Self {
            limit: burst + 1,
            interval_ns: period_ns / count,
            quantity: read(5, "quantity", 0)?,
        })
    }
}

/// `CL.THROTTLE key burst count seconds [quantity]`
pub fn throttle(context: &mut Context<'_>) -> Result<(), CommandError> {
    let Request { limit, interval_ns, quantity } = Request::parse(context.args)?;
    let (key, now) = (context.new_key(1)?, context.store.now());
    let now_ns = now.wall.0.saturating_mul(NS_PER_MS);
    let full_at_ns = match context.store.get_to_change(&key) {
        None => 0,
        Some(Value::Integer(time)) => time,
        Some(value) => with_bytes(value, parse::integer)??,
    };
    check_unclassed(context.store, &key)?;
    let mut debt_ns = (full_at_ns.max(0) as u64).saturating_sub(now_ns);
    let mut used = debt_ns.div_ceil(interval_ns);
    let is_limited = used + quantity > limit;
    // A request is limited only if `debt_ns` exceeds `spare * interval_ns`, so this arithmetic cannot overflow.
    let retry_ns = limit
        .checked_sub(quantity)
        .filter(|_| is_limited)
        .map(|spare| debt_ns - spare * interval_ns);
    if !is_limited && quantity > 0 {
        debt_ns = debt_ns.saturating_add(quantity.saturating_mul(interval_ns));
        used += quantity;
        let full_at_ns = i64::try_from(now_ns.saturating_add(debt_ns)).map_err(|_| OUT_OF_RANGE)?;
        // The expiry uses the monotonic clock, so that no client stays limited when the wall clock is set back.
        let expiry = Expiry::At(Due::after(debt_ns.div_ceil(NS_PER_MS), now));
        context.store.set_with(&key, NewValue::Integer(full_at_ns), expiry, Intent::RateLimit)?;
        context.notify(NoticeClasses::STRING, "set", &key);
        context.notify(NoticeClasses::GENERIC, "expire", &key);
    }
    let seconds = |ns: u64| ns.div_ceil(NS_PER_SECOND) as i64;
    let reply = [
        is_limited.into(),
        limit as i64,
        limit.saturating_sub(used) as i64,
        retry_ns.map_or(-1, seconds),
        seconds(debt_ns),
    ];
    context.reply.array(reply.len());
    for number in reply {
        context.reply.integer(number);
    }
    Ok(())
}
