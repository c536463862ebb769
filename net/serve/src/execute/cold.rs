//! This module checks commands for cold values before they run, and runs the requests that have waited for them
//! (`cold/queues.rs`). Only a lane with a cold file or compressed values calls it.
//!
//! A request first waits for the lock on its slot, and only then joins a queue for cold values. It stays in that queue
//! if its slot is locked later. So if one request for a slot is queued and another waits for the lock, the queued one
//! is always the older.

use ringlane_base::LaneId;
use ringlane_command::Keys;
use ringlane_command::cold::{Availability, Reading, TOO_MUCH_COLD_DATA};
use ringlane_command::{Args, Flags, Merge};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::clock;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_locks::Waiter;
use ringlane_message::exec_options::{ExecOptions, Slices};
use ringlane_message::gather::{Kind, Merger};
use ringlane_message::parcel::{Parcel, Request, ReturnTo, SlotTurn};
use ringlane_message::waits::QueueId;
use ringlane_session::reply::RespReply;
use ringlane_store::Store;

use crate::clients::connection::Connection;
use crate::clients::parked::{Parked, Wait};
use crate::cold::fetches::{Fetcher, Fetches};
use crate::cold::queues::{First, Queued};
use crate::cold::replies::parts_exceed;
use crate::cold::writers::{Write, Writers};
use crate::execute::call::{Admission, Call, Dispatched, Stop};
use crate::execute::dispatch::depth_of;
use crate::execute::obstacles::Candidate;
use crate::execute::overtaking::has_several_slots;
use crate::lane::state::{LaneState, LaneTasks};
use crate::nodes::work::{self, Work};
use crate::replies::owner;

/// Whether a command needs values that must first be read from disk or decompressed.
#[inline(never)]
pub fn lacks_values(store: &mut Store, reading: &Reading<'_>) -> bool {
    store.spill_all();
    store.has_values_to_fetch() && reading.availability(store) != Availability::Readable
}

/// Whether new scripts have to wait, because scripts that are paused for disk reads would otherwise use up the Lua
/// interpreters.
pub fn lacks_interpreter(tasks: &LaneTasks) -> bool {
    tasks.scripts.is_crowded() && tasks.offloads.has_fetching_script()
}

fn must_queue(state: &mut LaneState, id: QueueId, reading: &Reading<'_>) -> bool {
    (state.storage.fetches.queues().contains(id) && rule::holds(Rule::QueueBehindFetch))
        || lacks_values(&mut state.store, reading)
        || (reading.spec.runs_script() && lacks_interpreter(&state.tasks))
}

fn enqueue(
    state: &mut LaneState,
    id: QueueId,
    request: &Request,
    args: Args<'_>,
    left_ms: Option<u64>,
) {
    let runs_script = request.spec.runs_script();
    if owner::may_defer(state, id.from, request)
        && (owner::is_repeatable(request.spec) || runs_script)
        && !Candidate::of(request, args).has_delayed_reply(state.store.classes())
    {
        let mut bytes =
            request.reading(args, state.config.handler_limits).cold_bytes(&mut state.store);
        if runs_script {
            // Until it has run, a script is expected to return the values that it needs.
            bytes = owner::long_script_bytes(state, request, &args[1]).unwrap_or(0).max(bytes);
            owner::note_script_reply(state, &args[1], bytes);
        }
        if state.tasks.deferred.exceeds(bytes, request.depth) {
            return owner::defer(state, id.from, request, args, bytes);
        }
    }
    // The requests behind it in this queue could pass it if it were deferred later.
    let (mut parcel, mut request) = (state.exchange.mailer.fresh(), *request);
    request.depth = 0;
    parcel.push(request, args.from(1), args.blobs());
    parcel.left_ms = left_ms;
    state.storage.fetches.enqueue(id, parcel, &mut state.store, state.config.handler_limits);
}

/// Queues a local client's command on this lane's keys if it has to wait for cold values, or behind an earlier command
/// that does. Returns None if it can run now. Its slots must not be locked.
#[inline(never)]
pub(super) fn queue_call(
    state: &mut LaneState,
    call: &Call<'_>,
    options: ExecOptions,
) -> Option<Dispatched> {
    let Call { connection, spec, routed, args, .. } = *call;
    let id = QueueId::of_connection(state.lane, connection);
    let reading =
        Reading { spec, args, routed, database: options.database, limits: options.limits };
    if !must_queue(state, id, &reading) {
        return None;
    }
    let depth = if has_several_slots(spec, args) { 0 } else { depth_of(state, connection, 1) };
    let sequence = state.clients.connections.running(connection).replies.reserve_place();
    let mut request = Request::new(ReturnTo::Place { connection, sequence }, spec, routed, options)
        .named(&args[0]);
    request.depth = depth;
    enqueue(state, id, &request, args, None);
    if spec.merge.is_by_key() {
        // Later commands cannot overtake it: they join the same queue, or wait for its locks if it is then offloaded.
        Some(Dispatched::CountedLater)
    } else {
        Some(Dispatched::Deferred)
    }
}

/// Queues a request of a parcel and returns true if it has to wait for cold values, or behind an earlier request that
/// does. Its slots must not be locked.
#[inline(never)]
pub(super) fn queue_request(
    state: &mut LaneState,
    from: LaneId,
    request: &Request,
    args: Args<'_>,
    left_ms: Option<u64>,
) -> bool {
    // A command on whole databases is never queued: its connection has no earlier requests that it could overtake, and
    // its sender may have locked all slots.
    if request.spec.is_on_databases() {
        return false;
    }
    let id = if from.index() < state.shared.lanes() {
        QueueId::of_client(from, request.client)
    } else if let Some(slot) = work::slot_of(request, args.len(), |index| args.from(index)[0]) {
        QueueId::of_peer(from, slot)
    } else {
        return false;
    };
    // A parcel that the lane sends to itself without a sequence number runs to its end, however long that takes. So the
    // parts of an MGET are queued here once the turn's time for decompression is used up.
    let lacks_time = from == state.lane
        && (!state.exchange.mailer.is_ordered() || request.at_replica.is_some())
        && request.spec.merge == Merge::Ordered
        && state.store.compression().is_time_over();
    let waits =
        lacks_time || must_queue(state, id, &request.reading(args, state.config.handler_limits));
    if waits {
        enqueue(state, id, request, args, left_ms);
    }
    waits
}

/// Runs the requests of a queue until one has to wait, or the slice that began at `begun` is over.
pub fn run_queue(state: &mut LaneState, id: QueueId, begun: u64) {
    while !is_held_up(&mut state.tasks, &mut state.storage.fetches, &mut state.store, id)
        && let Some(first) = state.storage.fetches.queues_mut().take_first(
            id,
            &mut state.store,
            state.config.handler_limits,
        )
    {
        let hold = match first {
            First::Waits(ticket) => {
                return state.storage.fetches.wait(Some(ticket), Fetcher::Queue(id));
            }
            First::Runs(Queued { parcel, hold }) => {
                run(state, id.from, parcel);
                hold
            }
            First::TooLarge(Queued { parcel, hold }) => {
                refuse(state, id.from, parcel);
                hold
            }
        };
        state.storage.fetches.end_request(hold, &mut state.store);
        if clock::ticks().wrapping_sub(begun) > state.config.slice_ticks() {
            return state.storage.fetches.wait(None, Fetcher::Queue(id));
        }
    }
}

/// Pauses a queue and returns true if its first request needs a locked slot, or an interpreter while none is available.
fn is_held_up(
    tasks: &mut LaneTasks,
    fetches: &mut Fetches,
    store: &mut Store,
    id: QueueId,
) -> bool {
    let Some(parcel) = fetches.queues().first(id) else { return false };
    let request = &parcel.requests[0];
    let locked = (tasks.locks.any() && !passes_deferred(tasks, parcel)).then(|| {
        let mut words = Slices::new();
        parcel.slices(request, &mut words);
        tasks.held_slot_of(request.spec, &words)
    });
    if let Some(slot) = locked.flatten() {
        tasks.locks.park([slot][..].into(), Waiter::Queue(id));
    } else if request.spec.runs_script() && lacks_interpreter(tasks) {
        fetches.wait_for_interpreter(id);
    } else {
        return false;
    }
    fetches.queues_mut().pause(id, store);
    true
}

/// Whether only deferred requests close the slot of a queued request. They are younger, or commute with it.
fn passes_deferred(tasks: &LaneTasks, parcel: &Parcel) -> bool {
    let request = &parcel.requests[0];
    let has_one_key = request.spec.keys == Keys::First
        || request.arguments() == 1
        || (request.spec.runs_script() && parcel.argument(request, 1) == b"1");
    let slot = request.routed.filter(|_| has_one_key).map(|key| key.slot);
    slot.is_some_and(|slot| tasks.locks.is_set_aside(slot) && !tasks.locks.holds(slot))
}

fn run(state: &mut LaneState, from: LaneId, mut parcel: Box<Parcel>) {
    // This replica has lost a cold value, so the read is handed back for rerouting. The primary still has the value.
    if parcel.requests[0].at_replica.is_some() && state.store.cold().has_lost_shards() {
        return state.turn_away(from, Work::Request(parcel));
    }
    (parcel.is_fetched, parcel.has_waited) = (true, true);
    parcel.turn = passes_deferred(&state.tasks, &parcel).then_some(SlotTurn::Due);
    state.run_parcel(from, parcel);
}

fn refuse(state: &mut LaneState, from: LaneId, mut parcel: Box<Parcel>) {
    let Request { return_to, version, spec, .. } = parcel.requests[0];
    parcel.refuse(return_to, version, &TOO_MUCH_COLD_DATA);
    parcel.clear_requests();
    state.metrics.stats.rejected(spec.id);
    state.metrics.stats.note_error(TOO_MUCH_COLD_DATA.to_string().as_bytes());
    state.deliver(from, parcel);
}

/// Parks the connection if its command is a write that has to wait until the cold file has caught up.
#[inline(never)]
pub(super) fn park_write(
    parked: &mut Parked,
    connection: &mut Connection,
    writers: &mut Writers,
    store: &Store,
    call: &Call<'_>,
) -> Admission {
    let write = match &connection.transaction {
        Some(queued) if call.spec.flags.contains(Flags::RUNS_QUEUED) => {
            queued.needs_memory().then(|| Write { bytes: queued.bytes(), is_import: false })
        }
        Some(_) | None => Write::of(&connection.session, call.spec, call.args),
    };
    let waits =
        connection.session.authenticated && write.is_some_and(|it| writers.delay(it, store));
    if waits {
        parked.park(connection, Wait::ColdFile);
        return Err(Stop::Parked);
    }
    if let Some(write) = write.filter(|it| it.is_paced(store)) {
        connection.note_import(write.bytes);
    }
    Ok(())
}

/// Returns the error that replaces the next partial reply of an MGET, if the parts so far exceed the size limit.
#[inline(never)]
pub(super) fn refusal_of_part(state: &mut LaneState, gather: u32) -> Option<ReplyBuffer> {
    let bytes_max = state.config.handler_limits.cold_bytes_max.saturating_mul(state.shared.lanes());
    let gather = state.exchange.gathers.get(gather);
    let Kind::Replies { merge: Merger::Row(merge), replies, stretches, .. } = &gather.kind else {
        return None;
    };
    (merge.is_by_key() && parts_exceed(replies, stretches, bytes_max, &state.store)).then(|| {
        let mut refusal = ReplyBuffer::default();
        RespReply::new(&mut refusal, gather.version).error_line(&TOO_MUCH_COLD_DATA);
        refusal
    })
}
