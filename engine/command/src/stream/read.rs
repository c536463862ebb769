//! Implements XREAD and XREADGROUP, which return new entries of streams and may block until there are some.

use std::sync::Arc;

use ringlane_base::{Millis, Now};
use ringlane_store::types::{Consumer, Delivery, Group, Stream, StreamEntry, StreamId, StreamView};
use ringlane_store::{Key, NoticeClasses, Store};

use crate::blocking::{Condition, GroupRead, Met};
use crate::parse::{self, is};
use crate::stream::{
    VISITS_PER_ENTRY, claim_bytes_of, claim_entries, id, write_entries, write_entry,
    write_entry_parts, write_id,
};
use crate::{Args, CommandError, Context, HandlerLimits, Reply, Wait, Waiting};

/// The BLOCK option, which applies when there is nothing to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Block {
    No,
    Forever,
    Until(Millis),
}

/// The options of XREAD and XREADGROUP.
struct Options<'a> {
    /// The most entries per stream, or 0 for no limit.
    count: usize,
    block: Block,
    /// The names of the group and the consumer.
    group: Option<(&'a [u8], &'a [u8])>,
    no_acknowledge: bool,
    /// The minimum idle time of CLAIM, in milliseconds. Entries that have been pending that long are also delivered,
    /// whichever consumer owns them.
    claim: Option<u64>,
    /// The argument index of the first key, and the number of keys.
    first: usize,
    streams: usize,
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, of_group: bool, now: Now) -> Result<Self, CommandError> {
        let mut options = Self {
            count: 0,
            block: Block::No,
            group: None,
            no_acknowledge: false,
            claim: None,
            first: 0,
            streams: 0,
        };
        let mut at = 1;
        while let [word, after @ ..] = args.from(at) {
            if is(word, "block") && !after.is_empty() {
                options.block = timeout(after[0], now)?;
                at += 1;
            } else if is(word, "count") && !after.is_empty() {
                options.count = usize::try_from(parse::integer(after[0])?).unwrap_or(0);
                at += 1;
            } else if is(word, "streams") && !after.is_empty() {
                if !after.len().is_multiple_of(2) {
                    return Err(unbalanced(of_group));
                }
                (options.first, options.streams) = (at + 1, after.len() / 2);
                break;
            } else if is(word, "group") && after.len() >= 2 {
                options.group = Some((after[0], after[1]));
                at += 2;
                require_xreadgroup("GROUP", of_group)?;
            } else if is(word, "noack") {
                options.no_acknowledge = true;
                require_xreadgroup("NOACK", of_group)?;
            } else if is(word, "claim") && !after.is_empty() {
                require_xreadgroup("CLAIM", of_group)?;
                options.claim = Some(idle_time(after[0])?);
                at += 1;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        if options.streams == 0 {
            return Err(CommandError::Syntax);
        }
        if of_group && options.group.is_none() {
            return Err(CommandError::Fixed("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(options)
    }
}

fn require_xreadgroup(option: &str, of_group: bool) -> Result<(), CommandError> {
    if of_group {
        return Ok(());
    }
    Err(CommandError::Text(format!(
        "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
    )))
}

fn unbalanced(of_group: bool) -> CommandError {
    CommandError::Fixed(if of_group {
        "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be \
         specified."
    } else {
        "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be \
         specified."
    })
}

/// Parses the minimum idle time of CLAIM, in milliseconds.
fn idle_time(text: &[u8]) -> Result<u64, CommandError> {
    let idle = parse::integer(text)
        .map_err(|_| CommandError::Fixed("ERR min-idle-time is not an integer or out of range"))?;
    u64::try_from(idle)
        .map_err(|_| CommandError::Fixed("ERR min-idle-time must be a positive integer"))
}

/// Converts the timeout of BLOCK, in milliseconds, to a deadline on the monotonic clock.
fn timeout(text: &[u8], now: Now) -> Result<Block, CommandError> {
    const NO_INTEGER: CommandError =
        CommandError::Fixed("ERR timeout is not an integer or out of range");
    match parse::integer(text).map_err(|_| NO_INTEGER)? {
        ..0 => Err(CommandError::Fixed("ERR timeout is negative")),
        0 => Ok(Block::Forever),
        wait @ 1.. => match wait.checked_add(now.wall.0 as i64) {
            Some(_) => Ok(Block::Until(now.steady.plus(wait as u64))),
            None => Err(CommandError::Fixed("ERR timeout is out of range")),
        },
    }
}

/// The position from which a stream is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadFrom {
    After(StreamId),
    /// `>`: the entries that have not been delivered to the group.
    New,
}

/// `XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key …] id [id …]`
pub fn xread(context: &mut Context<'_>) -> Result<(), CommandError> {
    let options = Options::parse(context.args, false, context.store.now())?;
    let mut served = Vec::new();
    let mut made_absolute = Vec::new();
    for index in 0..options.streams {
        let key = context.key(options.first + index);
        let at = options.first + options.streams + index;
        let text = context.args.get(at).expect("as many ids as keys");
        let stream = context.store.view::<Stream>(&key)?;
        let after = after_id(text, stream)?;
        if matches!(text, b"$" | b"+") {
            made_absolute.push((at, after));
        }
        let top = stream.and_then(StreamView::last);
        if top.is_some_and(|top| top.id > after) {
            served.push((options.first + index, after));
        }
    }
    if served.is_empty() {
        return block_or_reply_null(context, options.block, Wait::default(), &made_absolute);
    }
    let limits = limits_of_each(context.limits, served.len());
    for (index, after) in &served {
        let key = context.key(*index);
        let stream =
            context.store.peek_collection::<Stream>(&key)?.expect("its existence was checked");
        let from = after.next().expect("a greater id exists");
        let entries = stream.range(from, StreamId::MAX);
        claim_entries(limits, stream, entries, limit(options.count))?;
    }
    context.reply.parts(served.len());
    for (index, after) in served {
        let key = context.key(index);
        context.reply.part();
        context.reply.bulk(key.bytes);
        let stream = context.store.view::<Stream>(&key)?.expect("its existence was checked");
        let from = after.next().expect("a greater id exists");
        write_entries(context.reply, stream.range(from, StreamId::MAX), limit(options.count));
    }
    Ok(())
}

fn limit(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

/// Returns the id after which XREAD starts to read.
fn after_id(text: &[u8], stream: Option<StreamView<'_>>) -> Result<StreamId, CommandError> {
    let last = || stream.map_or(StreamId::MIN, StreamView::last_id);
    match text {
        b"$" => Ok(last()),
        b"+" => {
            let top = stream.and_then(StreamView::last);
            Ok(top.and_then(|top| top.id.previous()).unwrap_or_else(last))
        }
        b">" => Err(CommandError::Fixed(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
             <consumer> option.",
        )),
        _ => id(text),
    }
}

/// Handles a read that found nothing. It blocks with the conditions in `wait` if BLOCK was given and blocking is
/// allowed, and otherwise replies with null. `made_absolute` holds the index and the resolved id of each `$` or `+`
/// argument, so that a retry reads from the same position.
fn block_or_reply_null(
    context: &mut Context<'_>,
    block: Block,
    mut wait: Wait,
    made_absolute: &[(usize, StreamId)],
) -> Result<(), CommandError> {
    let may_wait = context.waiting == Waiting::Allowed;
    wait.until = match block {
        Block::Forever if may_wait => None,
        Block::Until(at) if may_wait => Some(at),
        Block::No | Block::Forever | Block::Until(_) => {
            context.reply.null_array();
            return Ok(());
        }
    };
    wait.arguments = (!made_absolute.is_empty()).then(|| {
        let mut arguments: Vec<Vec<u8>> =
            context.args.from(0).iter().map(|argument| argument.to_vec()).collect();
        for (at, id) in made_absolute {
            arguments[*at] = id.to_string().into_bytes();
        }
        arguments
    });
    Err(CommandError::Blocked(Box::new(wait)))
}

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [CLAIM milliseconds] [NOACK]
/// STREAMS key [key …] id [id …]`
pub fn xreadgroup(context: &mut Context<'_>) -> Result<(), CommandError> {
    let options = Options::parse(context.args, true, context.store.now())?;
    let (group, consumer) = options.group.expect("XREADGROUP requires GROUP");
    let (now, mut served, mut idle) = (context.store.now(), Vec::new(), Vec::new());
    let mut wait = Wait::default();
    for index in 0..options.streams {
        let key = context.key(options.first + index);
        let text = context.args.get(options.first + options.streams + index);
        let stream = context.store.view::<Stream>(&key)?;
        let known = stream.and_then(|stream| stream.group(group).map(|group| (stream, group)));
        let Some((stream, known)) = known else {
            return Err(CommandError::Text(format!(
                "NOGROUP No such key '{}' or consumer group '{}' in XREADGROUP with GROUP option",
                parse::printable(key.bytes, usize::MAX),
                parse::printable(group, usize::MAX),
            )));
        };
        let from = from_id(text.expect("as many ids as keys"))?;
        let fresh = stream.last().is_some_and(|top| top.id > known.last);
        let claimable_at = options.claim.and_then(|idle| claimable_at(stream, known, idle, now));
        if from != ReadFrom::New || fresh || claimable_at.is_some_and(|at| at <= now.steady) {
            served.push((options.first + index, from));
        } else {
            wait.again = wait.again.into_iter().chain(claimable_at).min();
            idle.push(options.first + index);
        }
    }
    let limits = limits_of_each(context.limits, served.len());
    for (index, from) in &served {
        let key = context.key(*index);
        let stream =
            context.store.peek_collection::<Stream>(&key)?.expect("its existence was checked");
        let known = stream.group(group).expect("its existence was checked");
        claim_reading(limits, stream, known, consumer, *from, &options)?;
    }
    let waits =
        served.is_empty() && options.block != Block::No && context.waiting == Waiting::Allowed;
    see_consumer(context, &options, &idle, waits)?;
    if served.is_empty() {
        return block_or_reply_null(context, options.block, wait, &[]);
    }
    context.reply.parts(served.len());
    for (index, from) in served {
        let key = context.key(index);
        context.reply.part();
        context.reply.bulk(key.bytes);
        if is_new(context, &key, group, consumer)? {
            context.notify(NoticeClasses::STREAM, "xgroup-createconsumer", &key);
        }
        match from {
            ReadFrom::New => deliver(context, &key, &options)?,
            ReadFrom::After(after) => redeliver(context, &key, &options, after)?,
        }
    }
    Ok(())
}

/// Returns the conditions of a read that has blocked, each with the position of its key.
pub(crate) fn conditions(args: Args<'_>, of_group: bool) -> Vec<(usize, Condition)> {
    // With the time at zero, a timeout that was in range still is.
    let options = Options::parse(args, of_group, Now::default()).expect("the command has blocked");
    let claim_ms = options.claim;
    let group = options.group.map(|(name, _)| Arc::new(GroupRead { name: name.into(), claim_ms }));
    let condition = |at: usize| match &group {
        Some(group) => Condition::Group(Arc::clone(group)),
        None => Condition::EntryAfter(id(&args[at + options.streams]).expect("it is absolute")),
    };
    (options.first..options.first + options.streams).map(|at| (at, condition(at))).collect()
}

pub(crate) fn has_entry_after(store: &Store, key: &Key<'_>, after: StreamId) -> bool {
    let stream = store.peek_collection::<Stream>(key).ok().flatten();
    stream.and_then(StreamView::last).is_some_and(|top| top.id > after)
}

/// Returns when a blocked XREADGROUP would get a reply from this stream, which is an error if the group is gone.
pub(crate) fn next_delivery(store: &Store, key: &Key<'_>, read: &GroupRead) -> Met {
    let (stream, now) = (store.peek_collection::<Stream>(key).ok().flatten(), store.now());
    let Some((stream, group)) = stream.and_then(|it| Some((it, it.group(&read.name)?))) else {
        return Met::Now;
    };
    if stream.last_id() > group.last && stream.last().is_some_and(|top| top.id > group.last) {
        return Met::Now;
    }
    match read.claim_ms.and_then(|idle| claimable_at(stream, group, idle, now)) {
        Some(at) if at <= now.steady => Met::Now,
        Some(at) => Met::At(at),
        None => Met::Never,
    }
}

fn from_id(text: &[u8]) -> Result<ReadFrom, CommandError> {
    match text {
        b">" => Ok(ReadFrom::New),
        b"$" => Err(CommandError::Fixed(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history \
             of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ \
             ID would just return an empty result set.",
        )),
        b"+" => Err(CommandError::Fixed(
            "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history \
             of this consumer by specifying a proper ID, or use the > ID to get new messages. The + \
             ID would just return an empty result set.",
        )),
        _ => Ok(match id(text)? {
            // No entry can follow the maximum id, and Redis treats it as `>`.
            StreamId::MAX => ReadFrom::New,
            after => ReadFrom::After(after),
        }),
    }
}

/// Returns a group that is known to exist.
fn group_of<'s>(stream: StreamView<'s>, name: &[u8]) -> &'s Group {
    stream.group(name).expect("the group was checked to exist")
}

/// Whether the consumer does not exist in the group yet.
fn is_new(
    context: &mut Context<'_>,
    key: &Key<'_>,
    group: &[u8],
    consumer: &[u8],
) -> Result<bool, CommandError> {
    let stream = context.store.view::<Stream>(key)?;
    Ok(stream.is_some_and(|stream| group_of(stream, group).consumer(consumer).is_none()))
}

/// Updates the consumer's seen time in the streams that had nothing to deliver. If the command is about to block
/// (`waits`), it only creates a missing consumer, so that waiting is no write.
fn see_consumer(
    context: &mut Context<'_>,
    options: &Options<'_>,
    keys: &[usize],
    waits: bool,
) -> Result<(), CommandError> {
    let (group, consumer) = options.group.expect("XREADGROUP requires GROUP");
    for &index in keys {
        let key = context.key(index);
        let new = is_new(context, &key, group, consumer)?;
        if waits && !new {
            continue;
        }
        context.store.edit::<Stream, _>(&key, 0, |stream| stream.see_consumer(group, consumer))?;
        if new {
            context.notify(NoticeClasses::STREAM, "xgroup-createconsumer", &key);
        }
    }
    Ok(())
}

/// Returns the limits for each of the streams that one command reads, which may all be the same stream.
fn limits_of_each(limits: HandlerLimits, streams: usize) -> HandlerLimits {
    /// Together, the streams may do this many times the work of one, because they seldom have equal shares of it.
    const WHOLE_SHARES_MAX: usize = 4;
    if streams <= WHOLE_SHARES_MAX || limits.elements_at_once_max == usize::MAX {
        return limits;
    }
    let elements_at_once_max = limits.elements_at_once_max / streams.div_ceil(WHOLE_SHARES_MAX);
    HandlerLimits { elements_at_once_max, ..limits }
}

/// Returns `CommandError::Offload` if this read of XREADGROUP is too much work for one turn.
fn claim_reading(
    limits: HandlerLimits,
    stream: StreamView<'_>,
    known: &Group,
    consumer: &[u8],
    from: ReadFrom,
    options: &Options<'_>,
) -> Result<(), CommandError> {
    match from {
        ReadFrom::New => {
            if options.claim.is_some() {
                let pending = known.pending_len().min(limit(options.count));
                limits.claim(pending.saturating_mul(VISITS_PER_ENTRY))?;
                let pending = known.pending_by_age().take(limit(options.count));
                let entries = pending.filter_map(|(id, _)| stream.get(id));
                claim_bytes_of(limits, stream, entries)?;
            }
            let start = known.last.next().unwrap_or(StreamId::MAX);
            let entries = stream.range(start, StreamId::MAX);
            claim_entries(limits, stream, entries, limit(options.count))?;
        }
        ReadFrom::After(after) => {
            let pending = known.consumer(consumer).map_or(0, Consumer::pending_len);
            let visits = pending.min(limit(options.count)).saturating_mul(VISITS_PER_ENTRY);
            limits.claim(visits)?;
            let start = after.next().unwrap_or(StreamId::MAX);
            let pending = known.pending_of_consumer(consumer, start, StreamId::MAX);
            let entries = pending.take(limit(options.count)).filter_map(|(id, _)| stream.get(id));
            claim_bytes_of(limits, stream, entries)?;
        }
    }
    Ok(())
}

/// Returns when the longest-pending entry that still exists can be claimed. Delivery times use the wall clock, but the
/// result is a time on the monotonic clock.
fn claimable_at(stream: StreamView<'_>, group: &Group, idle: u64, now: Now) -> Option<Millis> {
    let mut pending = group.pending_by_age();
    let (_, oldest) = pending.find(|(id, _)| stream.get(*id).is_some())?;
    Some(now.steady.plus(oldest.delivered_at.plus(idle).since(now.wall)))
}

/// Delivers new entries to the consumer. With CLAIM, entries that have been idle long enough are delivered before them,
/// longest idle first.
fn deliver(
    context: &mut Context<'_>,
    key: &Key<'_>,
    options: &Options<'_>,
) -> Result<(), CommandError> {
    let (group, consumer) = options.group.expect("XREADGROUP requires GROUP");
    let reply = &mut *context.reply;
    context.store.edit::<Stream, _>(key, 0, |stream| {
        let (view, now) = (stream.view(), stream.now.wall);
        let known = group_of(view, group);
        let most = limit(options.count);
        let claimed: Vec<_> = match options.claim {
            None => Vec::new(),
            Some(idle) => known
                .pending_by_age()
                .take_while(|(_, given)| given.delivered_at.0.saturating_add(idle) <= now.0)
                .filter_map(|(id, given)| Some((view.get(id)?, given)))
                .take(most)
                .collect(),
        };
        let mut read = (known.last, known.read);
        let start = known.last.next().unwrap_or(StreamId::MAX);
        let fresh: Vec<_> = view.range(start, StreamId::MAX).take(most - claimed.len()).collect();
        reply.array(claimed.len() + fresh.len());
        for (entry, given) in &claimed {
            let idle = now.0.saturating_sub(given.delivered_at.0);
            write_claimed(reply, *entry, idle, given.deliveries);
        }
        for entry in &fresh {
            read = (entry.id, view.read_after(read, entry.id));
            match options.claim {
                None => write_entry(reply, *entry),
                Some(_) => write_claimed(reply, *entry, 0, 0),
            }
        }
        let again: Vec<_> =
            claimed.iter().map(|(entry, given)| (entry.id, given.deliveries + 1)).collect();
        let ids: Vec<StreamId> = fresh.iter().map(|entry| entry.id).collect();
        if !ids.is_empty() {
            stream.set_group(group, read.0, read.1);
        }
        if !again.is_empty() || !ids.is_empty() {
            stream.set_consumer(group, consumer, now, Some(now));
        }
        for (id, count) in again {
            stream.deliver(group, id, Delivery { consumer, at: now, count });
        }
        if !options.no_acknowledge {
            for id in ids {
                stream.deliver(group, id, Delivery { consumer, at: now, count: 1 });
            }
        }
    })?;
    Ok(())
}

/// Redelivers the consumer's pending entries whose ids are greater than `after`.
fn redeliver(
    context: &mut Context<'_>,
    key: &Key<'_>,
    options: &Options<'_>,
    after: StreamId,
) -> Result<(), CommandError> {
    let (group, consumer) = options.group.expect("XREADGROUP requires GROUP");
    let reply = &mut *context.reply;
    context.store.edit::<Stream, _>(key, 0, |stream| {
        let (view, now) = (stream.view(), stream.now.wall);
        let known = group_of(view, group);
        let pending: Vec<_> = after.next().map_or(Vec::new(), |start| {
            let pending = known.pending_of_consumer(consumer, start, StreamId::MAX);
            pending.take(limit(options.count)).collect()
        });
        reply.array(pending.len());
        let mut again = Vec::with_capacity(pending.len());
        for (id, given) in pending {
            if let Some(entry) = view.get(id) {
                write_entry(reply, entry);
                again.push((id, given.deliveries + 1));
            } else {
                write_deleted(reply, id);
            }
        }
        stream.see_consumer(group, consumer);
        for (id, count) in again {
            stream.deliver(group, id, Delivery { consumer, at: now, count });
        }
    })?;
    Ok(())
}

/// Writes an entry with its idle time in milliseconds and its previous delivery count.
fn write_claimed(reply: &mut dyn Reply, entry: StreamEntry<'_>, idle: u64, deliveries: u64) {
    reply.array(4);
    write_entry_parts(reply, entry);
    reply.integer(i64::try_from(idle).unwrap_or(i64::MAX));
    reply.integer(i64::try_from(deliveries).unwrap_or(i64::MAX));
}

/// Writes a pending entry that has been deleted from the stream.
fn write_deleted(reply: &mut dyn Reply, id: StreamId) {
    reply.array(2);
    write_id(reply, id);
    reply.null_array();
}
