//! Implements `MC.GET` and `MC.TOUCH`, and the leases of memcached's meta reads.

use ringlane_base::{Due, Shard};
use ringlane_store::{Holder, Item, Key, LEASE_MS_MAX, LeaseTerms, Lookup, Value};

use super::options::{Options, Switches};
use super::report::{Field, Report};
use super::{cas_of, change_expiry};
use crate::caching::leases::answer_by_class;
use crate::strings::write_value;
use crate::{CommandError, Context, Reply, Waiting};

/// `MC.GET key [options]`
pub fn get(context: &mut Context<'_>) -> Result<(), CommandError> {
    let options = Options::parse(context.args, 2)?;
    if options.ttl.or(options.if_missing).or(options.refresh).is_some() {
        return Err(CommandError::Syntax);
    }
    // A client that does not ask for the value will not compute it, so it takes no lease.
    if answer_by_class(context, !options.has(Switches::AMONG_MANY | Switches::OMITS_VALUE))? {
        return Ok(());
    }
    let key = context.key(1);
    let details = Switches::REPORTS_LEASE
        | Switches::REPORTS_TTL
        | Switches::REPORTS_USE
        | Switches::LEAVES_NO_TRACE;
    if options.has(details) {
        return read_in_detail(context, &key, &options);
    }
    let item = context.store.get_item(&key);
    send_item(context.reply, item, &options, &mut Report::new())
}

/// `MC.TOUCH key [options]`
pub fn touch(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (key, options) = (context.new_key(1)?, Options::parse(context.args, 2)?);
    read_in_detail(context, &key, &options)
}

fn read_in_detail(
    context: &mut Context<'_>,
    key: &Key<'_>,
    options: &Options,
) -> Result<(), CommandError> {
    let (mut report, now) = (Report::new(), context.store.now());
    if options.has(Switches::REPORTS_USE)
        && let Some(object) = context.store.object(key)
    {
        report.add(Field::WasRead, u64::from(object.frequency > 0));
        report.add(Field::IdleSeconds, object.idle_seconds);
        report.add(Field::MemoryBytes, object.bytes as u64);
    }
    let Some((old, is_stale)) = context.store.freshness(key) else {
        context.store.count_miss(key);
        return answer_miss(context, key, options);
    };
    let new = options.ttl.map_or(old, |ttl| ttl.due(now));
    let expiry_for = |uses_old| if options.has(uses_old) { old } else { new };
    // Setting the expiry may change the stamp (the CAS value), so it is done before the reply is written. An expiry in
    // the past removes the value, so it is set afterwards.
    let removes = options.ttl.is_some() && new.is_some_and(|at| at.is_due(now));
    if options.ttl.is_some() && !removes {
        change_expiry(context, key, new);
        if is_stale {
            context.store.mark_stale(key);
        }
    }
    if options.has(Switches::REPORTS_TTL) {
        report.add_ttl(expiry_for(Switches::REPORTS_OLD_TTL), now);
    }
    if options.has(Switches::REPORTS_LEASE) {
        let is_ending = expiry_for(Switches::REFRESHES_BY_OLD_TTL)
            .zip(options.refresh.and_then(|time| time.due(now)))
            .is_some_and(|(expiry, threshold)| expiry.left_ms(now) < threshold.left_ms(now));
        if is_stale {
            report.mark(Field::Stale);
        }
        if is_stale || is_ending {
            report.mark(lease_refresh(context, key, new));
        } else if context.store.lease_token(key).is_some() {
            report.mark(Field::LeaseBusy);
        }
    }
    let item = if options.has(Switches::LEAVES_NO_TRACE) {
        context.store.looked_up(key, true);
        context.store.peek_item(key)
    } else {
        context.store.get_item(key)
    };
    send_item(context.reply, item, options, &mut report)?;
    if removes {
        change_expiry(context, key, new);
    }
    Ok(())
}

#[inline(always)]
fn send_item(
    reply: &mut dyn Reply,
    item: Option<Item<'_>>,
    options: &Options,
    report: &mut Report,
) -> Result<(), CommandError> {
    let Some(item) = item else { return write_value(reply, None) };
    if item.flags != 0 {
        report.add(Field::Flags, item.flags.into());
    }
    if options.has(Switches::REPORTS_CAS) {
        report.add(Field::Cas, cas_of(&item));
    }
    if options.has(Switches::OMITS_VALUE) {
        report.add(Field::ValueBytes, item.value.text_len().unwrap_or(0) as u64);
        report.send(reply);
        return Ok(());
    }
    if !report.is_empty() {
        reply.array(2);
        report.send(reply);
    }
    write_value(reply, Some(item.value))
}

/// Replies to a read of a missing key. A reader that asks for the lease (`N`) gets an empty item whose CAS value is the
/// lease's token, and any other reader gets null.
fn answer_miss(
    context: &mut Context<'_>,
    key: &Key<'_>,
    options: &Options,
) -> Result<(), CommandError> {
    let (mut report, now) = (Report::new(), context.store.now());
    let end = options.if_missing.map(|_| options.first_ttl.due(now));
    let (field, end) = match end.and_then(|end| lease(context, key, end)) {
        Some(Lookup::Miss(_)) => {
            (Field::LeaseWon, options.early_ttl.map_or(end.flatten(), |time| time.due(now)))
        }
        Some(Lookup::Busy(end) | Lookup::Own(end)) => {
            (Field::LeaseBusy, Some(Due::after(end.since(now.steady), now)))
        }
        // Asking for the lease may have restored the key from the outbox, which has the writes that the origin lacks.
        Some(Lookup::Hit | Lookup::Stale(_)) => {
            return send_item(context.reply, context.store.peek_item(key), options, &mut report);
        }
        Some(Lookup::Absent | Lookup::Failed(_)) | None => return write_value(context.reply, None),
    };
    report.mark(field);
    report.add_ttl(end, now);
    let item = Item { value: Value::Text(b""), stamp: context.store.lease_token(key), flags: 0 };
    send_item(context.reply, Some(item), options, &mut report)
}

/// Returns `LeaseWon` if this reader should refresh the value, and `LeaseBusy` if another reader or the origin will. If
/// this store cannot grant leases, every reader wins, because otherwise none might refresh it.
fn lease_refresh(context: &mut Context<'_>, key: &Key<'_>, end: Option<Due>) -> Field {
    let has_origin =
        context.store.classes().find(key.bytes).is_some_and(|it| it.1.origin.is_some());
    if has_origin || lease(context, key, end) == Some(Lookup::Stale(None)) {
        Field::LeaseBusy
    } else {
        Field::LeaseWon
    }
}

/// Takes the key's lease unless another reader has it. Returns None if this store cannot grant it: on a replica, in a
/// scratch store, or on a node without a Raft majority.
pub(super) fn lease(context: &mut Context<'_>, key: &Key<'_>, end: Option<Due>) -> Option<Lookup> {
    let store = &mut *context.store;
    let lease_ms = end.map_or(LEASE_MS_MAX, |at| at.left_ms(store.now()).clamp(1, LEASE_MS_MAX));
    let terms =
        LeaseTerms { holder: Holder::Token, lease_ms, stale_ms: u64::MAX, only_looks: false };
    (context.waiting != Waiting::Down
        && !store.is_scratch()
        && store.is_primary_of(Shard::of(key.slot)))
    .then(|| store.lease(key, terms))
}
