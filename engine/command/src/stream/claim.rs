//! Implements XCLAIM and XAUTOCLAIM, which transfer pending entries to another consumer.

use ringlane_base::Millis;
use ringlane_store::types::{Delivery, Pending, Stream, StreamId};
use ringlane_store::{Edit, Key, NoticeClasses};

use crate::parse::{self, is};
use crate::stream::group::{find_group, no_key_or_group};
use crate::stream::{
    claim_bytes_of, entry_bytes, id, interval_start, release, write_entry, write_id,
};
use crate::{Args, CommandError, Context, Reply};

/// The most pending entries that XAUTOCLAIM scans, as a multiple of COUNT.
const ATTEMPTS_PER_ENTRY: u64 = 10;

/// The cost of claiming and returning an entry, as a multiple of the cost of returning one element.
const VISITS_PER_CLAIM: usize = 4;
/// The number of pending entries that cost as much to scan as one element costs to return.
const PENDING_SCANS_PER_VISIT: usize = 4;

/// The options of XCLAIM.
#[derive(Clone, Copy, Default)]
struct Options {
    /// The delivery time from IDLE or TIME, in Unix milliseconds and not yet validated. None means now.
    delivered_at: Option<i64>,
    deliveries: Option<u64>,
    force: bool,
    just_id: bool,
    last: StreamId,
}

impl Options {
    fn parse(arguments: &[&[u8]], now: Millis) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut rest = arguments.iter();
        while let Some(option) = rest.next() {
            let number = |value: Option<&&[u8]>, name: &str| match value {
                None => Err(unrecognised(option)),
                Some(value) => parse::integer(value).map_err(|_| {
                    let text = format!("ERR Invalid {name} option argument for XCLAIM");
                    CommandError::Text(text)
                }),
            };
            if is(option, "force") {
                options.force = true;
            } else if is(option, "justid") {
                options.just_id = true;
            } else if is(option, "idle") {
                let idle = number(rest.next(), "IDLE")?;
                options.delivered_at = Some((now.0 as i64).saturating_sub(idle));
            } else if is(option, "time") {
                options.delivered_at = Some(number(rest.next(), "TIME")?);
            } else if is(option, "retrycount") {
                let count = number(rest.next(), "RETRYCOUNT")?;
                options.deliveries = u64::try_from(count).ok();
            } else if is(option, "lastid") {
                options.last = id(rest.next().ok_or_else(|| unrecognised(option))?)?;
            } else {
                return Err(unrecognised(option));
            }
        }
        Ok(options)
    }

    /// Returns the delivery time to record. A negative or future time counts as now, because the client may have
    /// computed it with a different clock.
    fn time(self, now: Millis) -> Millis {
        match self.delivered_at.map(u64::try_from) {
            Some(Ok(at)) if at <= now.0 => Millis(at),
            Some(Ok(_) | Err(_)) | None => now,
        }
    }
}

#[cold]
fn unrecognised(option: &[u8]) -> CommandError {
    let option = parse::printable(option, usize::MAX);
    CommandError::Text(format!("ERR Unrecognized XCLAIM option '{option}'"))
}

/// Parses the group, the consumer and the minimum idle time in milliseconds.
fn claimant<'a>(args: Args<'a>, command: &str) -> Result<Claimant<'a>, CommandError> {
    let idle_ms = parse::integer(args.from(4)[0]).map_err(|_| {
        CommandError::Text(format!("ERR Invalid min-idle-time argument for {command}"))
    })?;
    Ok(Claimant {
        group: args.from(2)[0],
        consumer: args.from(3)[0],
        idle_ms: u64::try_from(idle_ms).unwrap_or(0),
    })
}

#[derive(Clone, Copy)]
struct Claimant<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    idle_ms: u64,
}

impl Claimant<'_> {
    /// Updates the consumer's seen time, and creates the consumer if necessary. Returns whether it was created.
    fn mark_seen(self, stream: &mut Edit<'_, Stream>) -> bool {
        stream.see_consumer(self.group, self.consumer)
    }

    fn mark_active(self, stream: &mut Edit<'_, Stream>) {
        let now = stream.now.wall;
        stream.set_consumer(self.group, self.consumer, now, Some(now));
    }
}

fn notify_new_consumer(context: &mut Context<'_>, key: &Key<'_>, new: bool) {
    if new {
        context.notify(NoticeClasses::STREAM, "xgroup-createconsumer", key);
    }
}

/// Writes the claimed entries, or only their ids with JUSTID.
fn write_claimed(
    reply: &mut dyn Reply,
    stream: &Edit<'_, Stream>,
    claimed: &[StreamId],
    just_id: bool,
) {
    reply.array(claimed.len());
    for &id in claimed {
        match stream.view().get(id) {
            Some(entry) if !just_id => write_entry(reply, entry),
            Some(_) | None => write_id(reply, id),
        }
    }
}

/// `XCLAIM key group consumer min-idle-time id [id …] [IDLE ms] [TIME unix-ms] [RETRYCOUNT count]
/// [FORCE] [JUSTID] [LASTID id]`
pub fn xclaim(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let group = context.args.from(2)[0];
    if find_group(context, &key, group)?.is_none() {
        return Err(no_key_or_group(&key, group));
    }
    if release::is_xnack(context) {
        return release::release(context);
    }
    let claimant = claimant(context.args, "XCLAIM")?;
    let arguments = context.args.from(5);
    let ids: Vec<StreamId> = arguments.iter().map_while(|text| id(text).ok()).collect();
    let options = Options::parse(&arguments[ids.len()..], context.store.now().wall)?;
    if let (Some(stream), false) = (context.store.peek_collection::<Stream>(&key)?, options.just_id)
    {
        let entries = ids.iter().filter_map(|id| stream.get(*id));
        context.limits.claim_picks(ids.len(), stream.bytes(), entries.map(entry_bytes))?;
    }
    let reply = &mut *context.reply;
    let new = context.store.edit::<Stream, _>(&key, 0, |stream| {
        let group = stream.view().group(claimant.group).expect("the group was checked to exist");
        if options.last > group.last {
            let read = group.read;
            stream.set_group(claimant.group, options.last, read);
        }
        let new = claimant.mark_seen(stream);
        let mut claimed = Vec::with_capacity(ids.len());
        for id in ids {
            if claim(stream, claimant, id, options) {
                claimed.push(id);
            }
        }
        if !claimed.is_empty() {
            claimant.mark_active(stream);
        }
        write_claimed(reply, stream, &claimed, options.just_id);
        new
    })?;
    notify_new_consumer(context, &key, new);
    Ok(())
}

/// Tries to claim one entry, and returns whether it succeeded.
fn claim(
    stream: &mut Edit<'_, Stream>,
    claimant: Claimant<'_>,
    id: StreamId,
    options: Options,
) -> bool {
    let now = stream.now.wall;
    let there = stream.view().get(id).is_some();
    let group = stream.view().group(claimant.group).expect("the group was checked to exist");
    let given = group.pending_of(id).map(|(_, given)| given);
    if !there {
        stream.settle(claimant.group, id);
        return false;
    }
    let before = match given {
        Some(given) if now.since(given.delivered_at) < claimant.idle_ms => return false,
        Some(given) => given.deliveries,
        // A pending entry that FORCE creates counts as delivered once already.
        None if options.force => 1,
        None => return false,
    };
    let more = u64::from(!options.just_id);
    let count = options.deliveries.unwrap_or(before + more);
    let delivery = Delivery { consumer: claimant.consumer, at: options.time(now), count };
    stream.deliver(claimant.group, id, delivery);
    true
}

/// Parses the options of XAUTOCLAIM. Returns COUNT, and whether JUSTID was given.
fn auto_options(arguments: &[&[u8]]) -> Result<(u64, bool), CommandError> {
    const BAD_COUNT: CommandError = CommandError::Fixed("ERR COUNT must be > 0");
    let (mut count, mut just_id) = (100, false);
    let mut rest = arguments.iter();
    while let Some(option) = rest.next() {
        if is(option, "justid") {
            just_id = true;
        } else if is(option, "count") {
            let number = parse::integer(rest.next().ok_or(CommandError::Syntax)?);
            // This is Redis's upper limit for COUNT.
            let most = i64::MAX as u64 / 16;
            count = number.ok().and_then(|number| u64::try_from(number).ok()).ok_or(BAD_COUNT)?;
            if !(1..=most).contains(&count) {
                return Err(BAD_COUNT);
            }
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok((count, just_id))
}

/// The result of XAUTOCLAIM's scan of the pending entries.
#[derive(Default)]
struct Chosen {
    /// The ids to claim, with their previous delivery counts.
    claimed: Vec<(StreamId, u64)>,
    gone: Vec<StreamId>,
    /// The cursor for the next call.
    next: StreamId,
}

fn choose(
    stream: &Edit<'_, Stream>,
    claimant: Claimant<'_>,
    start: StreamId,
    count: u64,
) -> Chosen {
    let view = stream.view();
    let group = view.group(claimant.group).expect("the group was checked to exist");
    let mut chosen = Chosen::default();
    let mut left = count;
    let mut attempts = count.saturating_mul(ATTEMPTS_PER_ENTRY);
    for (id, _, given) in group.pending_range(start, StreamId::MAX) {
        if left == 0 || attempts == 0 {
            chosen.next = id;
            break;
        }
        attempts -= 1;
        if view.get(id).is_none() {
            chosen.gone.push(id);
            left -= 1;
        } else if stream.now.wall.since(given.delivered_at) >= claimant.idle_ms {
            chosen.claimed.push((id, given.deliveries));
            left -= 1;
        }
    }
    chosen
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`
pub fn xautoclaim(context: &mut Context<'_>) -> Result<(), CommandError> {
    let claimant = claimant(context.args, "XAUTOCLAIM")?;
    let start = interval_start(context.args.from(5)[0])?;
    let (count, just_id) = auto_options(context.args.from(6))?;
    let key = context.key(1);
    let (limits, now) = (context.limits, context.store.now().wall);
    let Some((stream, group)) = find_group(context, &key, claimant.group)? else {
        return Err(no_key_or_group(&key, claimant.group));
    };
    let most = usize::try_from(count).unwrap_or(usize::MAX);
    let answered = group.pending_len().min(most).saturating_mul(VISITS_PER_CLAIM);
    let scanned = group.pending_len().min(most.saturating_mul(ATTEMPTS_PER_ENTRY as usize));
    limits.claim(answered.saturating_add(scanned / PENDING_SCANS_PER_VISIT))?;
    if !just_id {
        let pending = group.pending_range(start, StreamId::MAX).take(scanned);
        let idle = |given: &Pending| now.since(given.delivered_at) >= claimant.idle_ms;
        let claimed = pending.filter(|(.., given)| idle(given)).take(most);
        claim_bytes_of(limits, stream, claimed.filter_map(|(id, ..)| stream.get(id)))?;
    }
    let reply = &mut *context.reply;
    let new = context.store.edit::<Stream, _>(&key, 0, |stream| {
        let new = claimant.mark_seen(stream);
        let chosen = choose(stream, claimant, start, count);
        let now = stream.now.wall;
        for id in &chosen.gone {
            stream.settle(claimant.group, *id);
        }
        for (id, deliveries) in &chosen.claimed {
            let count = deliveries + u64::from(!just_id);
            let delivery = Delivery { consumer: claimant.consumer, at: now, count };
            stream.deliver(claimant.group, *id, delivery);
        }
        if !chosen.claimed.is_empty() {
            claimant.mark_active(stream);
        }
        let claimed: Vec<StreamId> = chosen.claimed.iter().map(|(id, _)| *id).collect();
        reply.array(3);
        write_id(reply, chosen.next);
        write_claimed(reply, stream, &claimed, just_id);
        reply.array(chosen.gone.len());
        for id in chosen.gone {
            write_id(reply, id);
        }
        new
    })?;
    notify_new_consumer(context, &key, new);
    Ok(())
}
