//! Implements the commands that read, write, increment and scan hashes. The expiry of fields is in `expiry`.

pub mod expiry;
pub mod rows;

use ringlane_base::{Now, Shard};
use ringlane_store::types::{Hash, HashView, Item};
use ringlane_store::{Key, NoticeClasses};

use crate::keys::keyspace::{ScanRequest, scan_cursor};
use crate::parse::{self, is};
use crate::set::{Count, Identity, is_small_sample};
use crate::strings::extended::Extended;
use crate::{CommandError, Context, HandlerLimits, Reply};

/// An approximate upper bound on the bytes that a field needs besides its name and value.
const FIELD_OVERHEAD: usize = 64;

/// Estimates the most bytes by which a collection grows when these arguments are added.
pub(crate) fn growth(args: &[&[u8]]) -> usize {
    args.iter().map(|argument| argument.len() + FIELD_OVERHEAD).sum()
}

/// Writes a field or a value.
#[inline]
pub(crate) fn write_item(reply: &mut dyn Reply, item: Item<'_>) {
    reply.bulk(item.bytes(&mut itoa::Buffer::new()));
}

/// Writes a value, or null if there is none.
pub(crate) fn write_or_null(reply: &mut dyn Reply, item: Option<Item<'_>>) {
    match item {
        Some(item) => write_item(reply, item),
        None => reply.null(),
    }
}

/// Sends the `del` notification if the key no longer exists.
pub(crate) fn notify_if_deleted(context: &mut Context<'_>, key: &Key<'_>) {
    let is_noticed = context.store.is_noticed(NoticeClasses::GENERIC);
    if is_noticed && context.store.peek(key).is_none() {
        context.notify(NoticeClasses::GENERIC, "del", key);
    }
}

fn set_pairs(context: &mut Context<'_>, name: &'static str) -> Result<i64, CommandError> {
    let pairs = context.args.from(2);
    if !pairs.len().is_multiple_of(2) {
        return Err(CommandError::WrongArity(name));
    }
    let key = context.new_key(1)?;
    let added = context.store.edit::<Hash, _>(&key, growth(pairs), |hash| {
        let set = |&[field, value]: &[&[u8]; 2]| hash.set(field, value);
        pairs.as_chunks::<2>().0.iter().map(set).filter(|added| *added).count()
    })?;
    context.notify(NoticeClasses::HASH, "hset", &key);
    Ok(added as i64)
}

/// `HSET key field value [field value …]`
pub fn hset(context: &mut Context<'_>) -> Result<(), CommandError> {
    let added = set_pairs(context, "hset")?;
    context.reply.integer(added);
    Ok(())
}

/// `HMSET key field value [field value …]`
pub fn hmset(context: &mut Context<'_>) -> Result<(), CommandError> {
    set_pairs(context, "hmset")?;
    context.reply.simple("OK");
    Ok(())
}

/// `HSETNX key field value`
pub fn hsetnx(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.new_key(1)?;
    let (field, value) = (&context.args[2], &context.args[3]);
    let added = context.store.edit::<Hash, _>(&key, growth(context.args.from(2)), |hash| {
        let absent = !hash.view().contains(field);
        if absent {
            hash.set(field, value);
        }
        absent
    })?;
    if added {
        context.notify(NoticeClasses::HASH, "hset", &key);
    }
    context.reply.integer(i64::from(added));
    Ok(())
}

/// `HGET key field`
pub fn hget(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Hash>(&key)?;
    let value = view.and_then(|hash| hash.get(&context.args[2]));
    if let Some(value) = value {
        context.limits.claim_bytes(value.len())?;
    }
    write_or_null(context.reply, value);
    Ok(())
}

/// `HMGET key field [field …]`
pub fn hmget(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let fields = context.args.from(2);
    write_values(context, &key, fields)
}

/// Replies with the values of these fields, which may repeat.
#[inline]
fn write_values(
    context: &mut Context<'_>,
    key: &Key<'_>,
    fields: &[&[u8]],
) -> Result<(), CommandError> {
    let view = context.store.view::<Hash>(key)?;
    let bytes = view.map_or(0, HashView::bytes);
    let values = fields.iter().map(|field| view.and_then(|hash| hash.get(field)));
    if context.limits.claim_bytes(bytes.saturating_mul(fields.len())).is_ok() {
        context.reply.array(fields.len());
        for value in values {
            write_or_null(context.reply, value);
        }
        return Ok(());
    }
    // The reply may be long. The values are kept while they are measured, so that no field is looked up twice.
    let values: Vec<_> = values.collect();
    context.limits.claim_picks(fields.len(), bytes, values.iter().flatten().map(Item::len))?;
    context.reply.array(fields.len());
    for value in values {
        write_or_null(context.reply, value);
    }
    Ok(())
}

/// `HGETALL key`
pub fn hgetall(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Hash>(&key)?;
    claim_all(context.limits, view)?;
    let reply = &mut *context.reply;
    reply.map(view.map_or(0, live_len));
    for (field, value) in view.into_iter().flat_map(HashView::iter) {
        write_item(reply, field);
        write_item(reply, value);
    }
    Ok(())
}

/// Returns `CommandError::Offload` if replying with these fields' values is too much work for one turn.
pub(crate) fn claim_values(
    limits: HandlerLimits,
    view: Option<HashView<'_>>,
    fields: &[&[u8]],
) -> Result<(), CommandError> {
    let Some(hash) = view else { return Ok(()) };
    let values = fields.iter().filter_map(|field| hash.get(field));
    limits.claim_picks(fields.len(), hash.bytes(), values.map(|value| value.len()))
}

/// Returns `CommandError::Offload` if reading the whole hash is too much work for one turn.
fn claim_all(limits: HandlerLimits, view: Option<HashView<'_>>) -> Result<(), CommandError> {
    view.map_or(Ok(()), |hash| limits.claim_of(hash.len(), hash.len(), hash.bytes()))
}

/// Returns the number of fields, excluding those that have expired but are not removed yet.
fn live_len(hash: HashView<'_>) -> usize {
    if hash.next_expiry().is_none() { hash.len() } else { hash.iter().count() }
}

/// `HKEYS key`
pub fn hkeys(context: &mut Context<'_>) -> Result<(), CommandError> {
    write_half(context, |(field, _)| field)
}

/// `HVALS key`
pub fn hvals(context: &mut Context<'_>) -> Result<(), CommandError> {
    write_half(context, |(_, value)| value)
}

fn write_half(
    context: &mut Context<'_>,
    half: for<'a> fn((Item<'a>, Item<'a>)) -> Item<'a>,
) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Hash>(&key)?;
    claim_all(context.limits, view)?;
    context.reply.array(view.map_or(0, live_len));
    for pair in view.into_iter().flat_map(HashView::iter) {
        write_item(context.reply, half(pair));
    }
    Ok(())
}

/// `HDEL key field [field …]`
pub fn hdel(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let fields = context.args.from(2);
    let removed = context.store.edit::<Hash, _>(&key, 0, |hash| {
        fields.iter().filter(|field| hash.remove(field)).count()
    })?;
    if removed > 0 {
        context.notify(NoticeClasses::HASH, "hdel", &key);
        notify_if_deleted(context, &key);
    }
    context.reply.integer(removed as i64);
    Ok(())
}

/// `HEXISTS key field`
pub fn hexists(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Hash>(&key)?;
    let exists = view.is_some_and(|hash| hash.contains(&context.args[2]));
    context.reply.integer(i64::from(exists));
    Ok(())
}

/// `HLEN key`
pub fn hlen(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    // Only the primary removes expired fields, and a replica may have no primary for a long time. Replicas and scratch
    // stores therefore count the live fields instead of using the stored length.
    let is_replica =
        !context.store.is_primary_of(Shard::of(key.slot)) || context.store.is_scratch();
    let now = context.store.expiry_now();
    let length = match context.store.view::<Hash>(&key)? {
        Some(hash) if is_replica && hash.next_expiry().is_due(now) => {
            context.limits.claim(hash.len())?;
            live_len(hash)
        }
        view => view.map_or(0, HashView::len),
    };
    context.reply.integer(length as i64);
    Ok(())
}

/// `HSTRLEN key field`
pub fn hstrlen(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let view = context.store.view::<Hash>(&key)?;
    let value = view.and_then(|hash| hash.get(&context.args[2]));
    context.reply.integer(value.map_or(0, |value| value.len()) as i64);
    Ok(())
}

/// `HINCRBY key field increment`
pub fn hincrby(context: &mut Context<'_>) -> Result<(), CommandError> {
    const NO_INTEGER: CommandError = CommandError::Fixed("ERR hash value is not an integer");
    let increment = parse::integer(&context.args[3])?;
    let key = context.new_key(1)?;
    let field = &context.args[2];
    let after = context.store.edit::<Hash, _>(&key, growth(&[field, b"123"]), |hash| {
        let before = match hash.view().get(field) {
            None => 0,
            Some(Item::Integer(integer)) => integer,
            Some(Item::Text(text)) => {
                ringlane_base::number::parse_integer(text).ok_or(NO_INTEGER)?
            }
        };
        let after = before.checked_add(increment).ok_or(CommandError::Overflow)?;
        let is_same = increment == 0 && hash.view().contains(field);
        hash.quietly_if(is_same, |hash| {
            hash.set_keeping_expiry(field, itoa::Buffer::new().format(after).as_bytes())
        });
        Ok::<i64, CommandError>(after)
    })??;
    context.notify(NoticeClasses::HASH, "hincrby", &key);
    context.reply.integer(after);
    Ok(())
}

/// `HINCRBYFLOAT key field increment`
pub fn hincrbyfloat(context: &mut Context<'_>) -> Result<(), CommandError> {
    const NO_FLOAT: CommandError = CommandError::Fixed("ERR hash value is not a float");
    let increment = Extended::parse(&context.args[3]).ok_or(CommandError::NotAFloat)?;
    if !increment.is_finite() {
        return Err(CommandError::Fixed("ERR value is NaN or Infinity"));
    }
    let key = context.new_key(1)?;
    let field = &context.args[2];
    let after = context.store.edit::<Hash, _>(&key, growth(&[field, b"1.5"]), |hash| {
        let old = hash.view().get(field);
        let before = match old {
            None => Extended::ZERO,
            Some(value) => {
                Extended::parse(value.bytes(&mut itoa::Buffer::new())).ok_or(NO_FLOAT)?
            }
        };
        let after = before.plus(increment).ok_or(CommandError::NotFinite)?.to_text();
        let is_same = old.is_some_and(|it| it.bytes(&mut itoa::Buffer::new()) == after.as_bytes());
        hash.quietly_if(is_same, |hash| hash.set_keeping_expiry(field, after.as_bytes()));
        Ok::<_, CommandError>(after)
    })??;
    context.notify(NoticeClasses::HASH, "hincrbyfloat", &key);
    context.reply.bulk(after.as_bytes());
    Ok(())
}

/// The largest count that HRANDFIELD accepts with WITHVALUES, as in Redis.
const RANDOM_MAX: i64 = i64::MAX / 2;

/// `HRANDFIELD key [count [WITHVALUES]]`
pub fn hrandfield(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let mut rng = context.store.fork_rng();
    let Some(count) = context.args.get(2) else {
        let view = context.store.view::<Hash>(&key)?;
        let found = view.and_then(|hash| hash.random(&mut rng)).map(|(field, _)| field);
        context.limits.claim_bytes(found.map_or(0, |field| field.len()))?;
        write_or_null(context.reply, found);
        return Ok(());
    };
    let count = parse::negatable(count)?;
    let with_values = match context.args.from(3) {
        [] => false,
        [word] if is(word, "withvalues") => true,
        _ => return Err(CommandError::Syntax),
    };
    if with_values && !(-RANDOM_MAX..=RANDOM_MAX).contains(&count) {
        return Err(CommandError::Fixed("ERR value is out of range"));
    }
    let count = Count::of(count, context.limits.picks_max)?;
    let now = context.store.now();
    let view = context.store.view::<Hash>(&key)?;
    if let Some(hash) = view {
        context.limits.claim(count.visits(hash.len()))?;
    }
    let chosen = match (view, count) {
        (None, _) => Vec::new(),
        (Some(hash), Count::WithRepeats(count)) => pick(hash, count, now, &mut rng),
        (Some(hash), Count::Distinct(count)) => choose(hash, count, &mut rng),
    };
    claim_shown(context.limits, view, &chosen, with_values)?;
    write_chosen(context.reply, &chosen, with_values);
    Ok(())
}

/// Returns `CommandError::Offload` if replying with these fields, and optionally their values, is too much work for one
/// turn.
fn claim_shown(
    limits: HandlerLimits,
    view: Option<HashView<'_>>,
    shown: &[(Item<'_>, Item<'_>)],
    with_values: bool,
) -> Result<(), CommandError> {
    let length = |(field, value): &(Item<'_>, Item<'_>)| {
        field.len() + if with_values { value.len() } else { 0 }
    };
    let lengths = shown.iter().map(length);
    limits.claim_picks(shown.len(), view.map_or(0, HashView::bytes), lengths)
}

/// Returns `count` random fields, which may repeat. The result is empty if the hash has no live field.
fn pick<'a>(
    hash: HashView<'a>,
    count: usize,
    now: Now,
    rng: &mut fastrand::Rng,
) -> Vec<(Item<'a>, Item<'a>)> {
    // If the hash still holds expired fields, each pick could need a scan, so the live fields are collected once.
    if count >= hash.len() || hash.next_expiry().is_due(now) {
        let all: Vec<_> = hash.iter().collect();
        let count = if all.is_empty() { 0 } else { count };
        return (0..count).map(|_| all[rng.usize(..all.len())]).collect();
    }
    (0..count).map_while(|_| hash.random(rng)).collect()
}

/// Returns up to `count` distinct random fields.
fn choose<'a>(
    hash: HashView<'a>,
    count: usize,
    rng: &mut fastrand::Rng,
) -> Vec<(Item<'a>, Item<'a>)> {
    // This loop is not used if any field can expire: with fewer than `count` live fields, it would never end.
    if hash.next_expiry().is_none() && is_small_sample(count, hash.len()) {
        let mut chosen = Vec::with_capacity(count);
        let mut seen = std::collections::HashSet::with_capacity(count);
        while chosen.len() < count {
            let (field, value) = hash.random(rng).expect("the collection is not empty");
            if seen.insert(Identity::of(field)) {
                chosen.push((field, value));
            }
        }
        return chosen;
    }
    let mut all: Vec<_> = hash.iter().collect();
    if count < all.len() {
        rng.shuffle(&mut all);
        all.truncate(count);
    }
    all
}

fn write_chosen(reply: &mut dyn Reply, chosen: &[(Item<'_>, Item<'_>)], with_values: bool) {
    if with_values {
        reply.pairs(chosen.len());
    } else {
        reply.array(chosen.len());
    }
    for (field, value) in chosen {
        if with_values {
            reply.pair();
        }
        write_item(reply, *field);
        if with_values {
            write_item(reply, *value);
        }
    }
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`
pub fn hscan(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let cursor = scan_cursor(&context.args[2])?;
    let Some(hash) = context.store.view::<Hash>(&key)? else {
        ScanRequest::write_nothing(context.reply);
        return Ok(());
    };
    let request = ScanRequest::parse_fields(cursor, context.args.from(3))?;
    // A scan hashes every field that it visits, so even those that are not returned count towards its cost.
    context.limits.claim_of(request.count.min(hash.len()), hash.len(), hash.bytes())?;
    let mut found = Vec::new();
    let next = hash.scan(request.cursor, request.count, &mut |field, value| {
        if request.wants_element(field) {
            found.push((field, value));
        }
    });
    claim_shown(context.limits, Some(hash), &found, !request.names_only)?;
    let reply = &mut *context.reply;
    reply.array(2);
    reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    reply.array(if request.names_only { found.len() } else { found.len() * 2 });
    for (field, value) in found {
        write_item(reply, field);
        if !request.names_only {
            write_item(reply, value);
        }
    }
    Ok(())
}
