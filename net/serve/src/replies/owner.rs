//! This file defers the requests whose replies exceed their allowance, and runs them later (`deferred.rs` has the order).
//!
//! A read runs, and its reply is discarded if it has copied too much. A read of a cold value, one that needs a helper
//! thread, and a script with long replies are deferred before they run. Other writes are never deferred: a pop frees as
//! much as it returns.

use std::sync::Arc;

use ringlane_base::{KeyHash, LaneId, Slot};
use ringlane_command::{Access, Args, CommandSpec, Flags, FormedKeys, Keys, RoutedKey, Run};
use ringlane_io::clock;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_locks::{Stamp, Waiter};
use ringlane_message::exec_options::Slices;
use ringlane_message::lane_message::{LaneMessage, Offer};
use ringlane_message::parcel::{Parcel, Request, ReturnTo, SlotTurn};
use ringlane_session::reply::RespReply;
use ringlane_store::{Reads, Store};

use crate::execute::obstacles::Candidate;
use crate::lane::state::LaneState;
use crate::nodes::wire::{address_of, id_of, without_depth};
use crate::replies::allowance::{AWAITED_DEPTH, UNASKED_BYTES_MAX};
use crate::replies::deferred::{CLIENT_GONE, Entry, Scan, Stage, Ticket, Use};
use crate::replies::fetch;
use crate::replies::forced::OldValue;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::state::Running;

/// The number of a script's first bytes that tell it from others, together with its length.
const SCRIPT_PREFIX_BYTES: usize = 256;

/// Whether a command changes no data, so that its reply may be discarded unless it grants a lease.
#[inline]
pub fn is_repeatable(spec: &CommandSpec) -> bool {
    spec.access == Access::Read
        && matches!(spec.run, Run::Store(_))
        && !spec.may_replicate()
        && !spec.runs_script()
        && !spec.flags.intersects(Flags::BLOCKING | Flags::LONG_POLL)
}

/// Takes back the reply of a read, and the hit that it will count again.
///
/// It keeps the reply and returns false if the read may have taken a lease. A repeated read would find that lease busy,
/// and nobody would refresh the value. Each lease lets at most one copied string exceed its allowance in this way.
#[cold]
#[must_use]
pub fn discard_reply(
    store: &mut Store,
    spec: &CommandSpec,
    out: &mut ReplyBuffer,
    from: Mark,
) -> bool {
    if spec.flags.contains(Flags::AWAITS_FILL) && spec.keys == Keys::First && store.take_new_token()
    {
        return false;
    }
    out.truncate(from);
    let reads = store.reads();
    store.set_reads(Reads { hits: reads.hits.saturating_sub(1), ..reads });
    true
}

/// Replaces the reply to a declined request, which is alone in its parcel. The scripts of a client that has left would
/// otherwise all hold their replies at once.
#[cold]
pub fn drop_reply(
    request: &Request,
    replies: &mut ReplyBuffer,
    answers: &mut Vec<(ReturnTo, Stretch)>,
) {
    *replies = ReplyBuffer::default();
    RespReply::new(replies, request.version).error_line(&CLIENT_GONE);
    *answers = vec![(request.return_to, replies.whole())];
}

/// Whether a request has an allowance, and its sender understands an offer for a request that has not run. A read at a
/// replica must not be late, because its client's later writes take another path.
#[inline]
pub fn may_defer(state: &LaneState, from: LaneId, request: &Request) -> bool {
    request.depth > 0
        && request.at_replica.is_none()
        && (from.index() < state.shared.lanes()
            || state.cluster.nodes.as_ref().is_some_and(|nodes| nodes.speaks(6)))
}

/// Returns the expected length of a script's reply, if that exceeds the allowance.
#[inline]
pub fn long_script_bytes(state: &LaneState, request: &Request, script: &[u8]) -> Option<usize> {
    let deferred = &state.tasks.deferred;
    (deferred.knows_long_scripts() && request.spec.runs_script())
        .then(|| deferred.script_reply_bytes(script_hash(state, script)))
        .filter(|bytes| deferred.exceeds(*bytes, request.depth))
}

#[inline]
pub fn note_script_reply(state: &mut LaneState, script: &[u8], bytes: usize) {
    if state.tasks.deferred.knows_long_scripts() || state.tasks.deferred.exceeds(bytes, u8::MAX) {
        let script = script_hash(state, script);
        state.tasks.deferred.note_script_reply(script, bytes);
    }
}

fn script_hash(state: &LaneState, script: &[u8]) -> u64 {
    let prefix = &script[..script.len().min(SCRIPT_PREFIX_BYTES)];
    KeyHash::of(state.store.hash_seed(), prefix).0 ^ script.len() as u64
}

/// Returns the length to offer for a read that needs a helper thread, unless it may begin at once. Its real length is
/// known only afterwards, so such reads run a few at a time.
pub fn offloaded_bytes(state: &LaneState, request: &Request) -> Option<usize> {
    (is_repeatable(request.spec) && (request.depth > 1 || state.tasks.offloads.len() > 0))
        .then_some(UNASKED_BYTES_MAX)
}

/// Defers a request that could run now, and offers its reply.
#[cold]
pub fn defer(state: &mut LaneState, from: LaneId, request: &Request, args: Args<'_>, bytes: usize) {
    let mut parcel = Parcel::of_one(*request, args);
    let slot = queue_slot(state, &parcel).filter(|_| request.depth != AWAITED_DEPTH);
    state.prepare_to_park(from, &mut parcel);
    let stamp = state.tasks.locks.stamp(Some(request.return_to));
    let entry = entry(state, from, parcel, stamp, Stage::Offered);
    state.tasks.deferred.add(slot, entry);
    if let Some(slot) = slot.filter(|slot| !state.tasks.locks.is_set_aside(*slot)) {
        set_aside(state, slot);
    }
    // The discarded read may have found its key expired.
    state.notify_key_changes();
    make_offer(state, from, request.return_to, bytes);
}

fn make_offer(state: &mut LaneState, from: LaneId, ticket: ReturnTo, bytes: usize) {
    state.metrics.stats.requests_deferred += 1;
    let offer = Offer { owner: state.lane, ticket, bytes };
    if from == state.lane {
        fetch::on_offer(state, offer.ticket, offer);
    } else {
        state.exchange.mailer.post(from, LaneMessage::Offer(Box::new((offer.ticket, offer))));
    }
}

/// Whether the collection of a forced read takes less memory than the replies of the reads behind it probably would.
#[cold]
pub fn is_worth_copying(state: &mut LaneState, request: &Request, args: Args<'_>) -> bool {
    let LaneState { tasks, store, .. } = state;
    let may_copy = tasks.offloads.has_helpers() && needs_only_its_value(request, args.len() - 1);
    let routed = request.routed.filter(|_| may_copy);
    let Some(saved_bytes) = routed.and_then(|it| tasks.deferred.bytes_saved_by_old_value(it))
    else {
        return false;
    };
    let key = store.key(request.database, &args[1]);
    store.peek_shape(&key).is_some_and(|it| it.text_len.is_none())
        && store.export(&key).is_some_and(|it| it.value.shared().1 < saved_bytes)
}

/// Whether a request is a read of its first argument, which involves no tracking, acknowledgement or check of rights.
fn needs_only_its_value(request: &Request, arguments: usize) -> bool {
    is_repeatable(request.spec)
        && has_only_first_key(request.spec, arguments)
        && request.has_default_options()
        && matches!(request.return_to, ReturnTo::Place { .. })
}

fn has_only_first_key(spec: &CommandSpec, arguments: usize) -> bool {
    (spec.keys == Keys::First && spec.formed_keys.is_none())
        || (spec.keys == Keys::All && arguments == 1)
}

/// Lets the next reads of a key leave their queue with its old value. The read that has copied it must still hold the slot.
#[cold]
pub fn detach_reads(state: &mut LaneState, key: RoutedKey, old_value: OldValue) {
    let (old_value, cluster) = (Arc::new(old_value), &state.cluster);
    let accepts = |Entry { ticket: (from, _), parcel, .. }: &Entry| {
        let (request, (database, name)) = (&parcel.requests[0], &old_value.key);
        request.database == *database
            && parcel.argument(request, 0) == &name[..]
            && cluster.may_run_in(*from, key.slot, request.epoch)
    };
    for (from, ticket) in state.tasks.deferred.detach_reads(key, &old_value, accepts) {
        make_offer(state, from, ticket, UNASKED_BYTES_MAX);
    }
}

/// Sets a slot aside, and moves the requests that already wait for it into its queue.
fn set_aside(state: &mut LaneState, slot: Slot) {
    state.tasks.locks.set_aside(slot);
    while state.tasks.locks.first_request(slot).is_some_and(|it| queue_slot(state, it).is_some())
        && let Some((from, parcel, stamp)) = state.tasks.locks.take_first_request(slot)
    {
        let entry = entry(state, from, parcel, stamp, Stage::Joined);
        state.tasks.deferred.add(Some(slot), entry);
    }
}

/// Adds a request to the queue of a slot that is set aside. Returns it if it has to wait in the usual way, which forces
/// that queue.
pub fn join(state: &mut LaneState, from: LaneId, parcel: Box<Parcel>) -> Option<Box<Parcel>> {
    let locks = &state.tasks.locks;
    let slot = (!state.tasks.deferred.is_empty()).then(|| queue_slot(state, &parcel)).flatten();
    let Some(slot) = slot.filter(|slot| locks.is_set_aside(*slot) && !locks.is_wanted(*slot))
    else {
        return Some(parcel);
    };
    let stamp = state.tasks.locks.stamp(Some(parcel.requests[0].return_to));
    let entry = entry(state, from, parcel, stamp, Stage::Joined);
    state.tasks.deferred.add(Some(slot), entry);
    None
}

/// Returns the slot of a request that uses no other, and whose reply cannot be late for another reason. The connection
/// of any other request that can be deferred waits for its reply (`execute/overtaking.rs`).
fn queue_slot(state: &LaneState, parcel: &Parcel) -> Option<Slot> {
    let (request, mut words) = (&parcel.requests[0], Slices::new());
    parcel.slices(request, &mut words);
    let (spec, args) = (request.spec, Args::new(&words, &parcel.blobs));
    let mut slots = spec.keys_of(args).map(|index| Slot::of(&args[index]));
    let first = slots.next()?;
    let stays_in_slot = slots.all(|slot| slot == first)
        && !matches!(request.return_to, ReturnTo::Slice { .. })
        && !state.tasks.allows_undeclared_keys(spec, args)
        && parcel.formed_keys(request) != FormedKeys::Any
        && !Candidate::of(request, args).has_delayed_reply(state.store.classes());
    stays_in_slot.then_some(first)
}

fn entry(
    state: &LaneState,
    from: LaneId,
    parcel: Box<Parcel>,
    stamp: Stamp,
    first_stage: Stage,
) -> Entry {
    let request = &parcel.requests[0];
    let spec = request.spec;
    let first = if request.arguments() > 0 { parcel.argument(request, 0) } else { &[] };
    let has_one_key = has_only_first_key(spec, request.arguments())
        || (spec.runs_script() && parcel.argument(request, 1) == b"1");
    let uses = Use {
        key: request.routed.filter(|_| has_one_key).map(|key| key.hash),
        writes: spec.access != Access::Read || spec.may_replicate(),
        client: (from, request.client),
        is_long: may_defer(state, from, request)
            && long_script_bytes(state, request, first).is_some(),
        takes_old_value: may_defer(state, from, request)
            && needs_only_its_value(request, request.arguments()),
    };
    Entry {
        ticket: ticket_of(state, from, request.return_to),
        parcel,
        stamp,
        uses,
        stage: first_stage,
        old_value: None,
    }
}

fn ticket_of(state: &LaneState, from: LaneId, return_to: ReturnTo) -> Ticket {
    let is_local = from.index() < state.shared.lanes();
    (from, if is_local { return_to } else { address_of(id_of(return_to)) })
}

/// Handles the response to an offer.
pub fn on_fetch(state: &mut LaneState, from: LaneId, ticket: ReturnTo, is_wanted: bool) {
    let response = if is_wanted { Stage::Fetched } else { Stage::Declined };
    state.tasks.deferred.on_response((from, ticket), response);
}

/// Runs the deferred requests whose sender and slot match, unless a command holds that slot.
pub fn run_now(state: &mut LaneState, matches: impl Fn(LaneId, Option<Slot>) -> bool) {
    state.tasks.deferred.force_all(matches);
    while state.tasks.deferred.is_due() {
        work(state);
    }
}

/// A handover or a shutdown waits until no slot is set aside, and must not wait for a client.
pub fn tick(state: &mut LaneState) {
    let is_stopping = state.shared.running() != Running::Serving
        || state.cluster.stream.is_draining()
        || state.shared.cluster_state.as_ref().is_some_and(SharedClusterState::is_leaving);
    if is_stopping {
        state.tasks.deferred.force_all(|_, _| true);
    }
}

#[inline]
pub fn is_due(state: &LaneState) -> bool {
    state.tasks.deferred.is_due() || state.tasks.locks.has_stirred()
}

/// Runs the requests that are due, for one slice.
#[cold]
pub fn work(state: &mut LaneState) {
    let begun = clock::ticks();
    let has_time =
        |state: &LaneState| clock::ticks().wrapping_sub(begun) <= state.config.slice_ticks();
    while let Some(slot) = state.tasks.locks.next_stirred() {
        state.tasks.deferred.schedule(slot);
    }
    while let Some(entry) = state.tasks.deferred.next_unordered() {
        run(state, entry, None);
        if !has_time(state) {
            return;
        }
    }
    while let Some(slot) = state.tasks.deferred.begin_scan() {
        if state.tasks.locks.is_wanted(slot) {
            state.tasks.deferred.force(slot);
        }
        let (mut scan, mut is_cut) = (Scan::new(slot, !state.cluster.is_spread), false);
        while !is_cut
            && !state.tasks.locks.holds(slot)
            && let Some(entry) = state.tasks.deferred.next_in(&mut scan)
        {
            run(state, entry, Some(slot));
            is_cut = !has_time(state);
        }
        if state.tasks.deferred.end_scan() {
            state.tasks.locks.end_set_aside(slot);
            state.resume_lock_waiters();
        } else if is_cut {
            state.tasks.deferred.schedule(slot);
        }
        if !has_time(state) {
            return;
        }
    }
}

fn run(state: &mut LaneState, entry: Entry, queue: Option<Slot>) {
    let Entry { ticket: (from, _), mut parcel, stamp, stage, old_value, .. } = entry;
    let request = &mut parcel.requests[0];
    if stage != Stage::Joined {
        request.depth = 0;
    }
    if stage == Stage::Declined {
        request.set_unwanted();
    }
    if stage == Stage::Fetched && from.index() >= state.shared.lanes() {
        request.return_to = without_depth(request.return_to);
    }
    let Request { return_to, version, spec, .. } = *request;
    // The last read with an old value runs even if it is declined, so that a helper frees the value.
    if let Some(old) = old_value.filter(|it| stage != Stage::Declined || Arc::strong_count(it) == 1)
    {
        return state.read_old_value(from, parcel, &old);
    }
    if stage == Stage::Declined && is_repeatable(spec) {
        parcel.refuse(return_to, version, &CLIENT_GONE);
        parcel.clear_requests();
        return state.deliver(from, parcel);
    }
    let is_forced = stage == Stage::Offered
        && is_repeatable(spec)
        && matches!(return_to, ReturnTo::Place { .. });
    parcel.turn = queue.map(|slot| if is_forced { SlotTurn::Forced(slot) } else { SlotTurn::Due });
    state.exchange.command_time.advance(state.store.now().steady);
    let resumed = state.tasks.locks.resume_with(Waiter::Request(from, parcel), stamp);
    state.resume_waiter(resumed);
}
