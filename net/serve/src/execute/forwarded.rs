//! This is the fast path on the lane that owns the key of a forwarded request, as `plain` is on the client's lane. It
//! runs consecutive simple requests for the same command, and times them together. They may come from a block's records
//! or from a parcel. `dispatch` would treat each of them the same way, and handles all other requests.

use ringlane_base::LaneId;
use ringlane_command::{Args, Flags, RoutedKey, Waiting};
use ringlane_io::clock;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_message::block::is_simple;
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_store::{AccessOptions, Asked, KEYS_AHEAD, Store};

use crate::caching::policy::writes_through;
use crate::execute::batch::TIMED_GROUP_MAX;
use crate::execute::checks::LaneChecks;
use crate::execute::run::{run_here, run_key};
use crate::execute::visit::Visit;
use crate::lane::state::{LaneCluster, LaneConfig, LaneExchange, LaneMetrics, LaneState};
use crate::replies::owner;

/// An ordered source of requests from one lane, which also collects their replies.
pub(super) trait Requests<'a> {
    /// Returns the next request if it is simple, and reads its arguments. Only `answer` advances to the following
    /// request.
    fn peek(&mut self, words: &mut Slices<'a>, store: &Store) -> Option<Request>;

    /// Answers the next request with the reply that `write` appends, unless that returns false.
    fn answer(
        &mut self,
        mailer: &mut Mailer,
        to: ReturnTo,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool;
}

/// Whether the state of the lane allows the fast path.
#[inline]
pub(super) fn is_open(state: &LaneState) -> bool {
    // Timing in groups is too coarse for HOTKEYS and for a low threshold of the slow log.
    state.config.watch_ticks > state.config.batch_ticks
        && !state.store.encodes_values()
        && !state.watchers.key_watchers.is_held()
        && !LaneChecks::of(state).has_full_replica
}

/// Whether a simple request may have to wait, be refused or be returned to its sender, which the fast path cannot do.
#[inline(always)]
pub(super) fn needs_general_path(
    state: &mut LaneState,
    from: LaneId,
    request: &Request,
    words: &[&[u8]],
) -> bool {
    let Request { spec, routed, database, .. } = *request;
    (state.tasks.locks.any() && routed.is_none_or(|key| state.tasks.locks.is_closed(key.slot)))
        || (spec.flags.contains(Flags::DENYOOM) && state.store.refuses_writes())
        || writes_through(state.store.classes(), spec, Args::new(words, &[]), database)
        || (state.cluster.nodes.is_some() && !state.may_run_here(from, request, words))
}

/// Runs the next request and the following ones for the same command. Returns false if the first needs the general
/// path. `ticks` holds the start time and is set to the end time.
#[inline(never)]
pub(super) fn run_group<'a>(
    state: &mut LaneState,
    from: LaneId,
    requests: &mut impl Requests<'a>,
    ticks: &mut u64,
) -> bool {
    // Two buffers alternate, so that the arguments of the last completed request remain for the slow log.
    let mut words = [Slices::new(), Slices::new()];
    let (mut count, mut last, mut slots) = (0, None::<Request>, [None; TIMED_GROUP_MAX]);
    while count < TIMED_GROUP_MAX
        && let Some(request) = requests.peek(&mut words[count % 2], &state.store)
        && last.as_ref().is_none_or(|last| is_same_group(last, &request))
        && !needs_general_path(state, from, &request, &words[count % 2])
        && run_one(state, requests, from, &request, Args::new(&words[count % 2], &[]))
    {
        slots[count] = request.routed.map(|key| key.slot);
        (count, last) = (count + 1, Some(request));
        if state.watchers.key_watchers.is_touched(&state.store) {
            break;
        }
    }
    let Some(last) = &last else {
        state.store.set_access_options(AccessOptions::default());
        return false;
    };
    let begun = std::mem::replace(ticks, clock::ticks());
    let taken = ticks.wrapping_sub(begun);
    // A slow request is sampled by `observe_request`.
    if (is_part(last) || taken < state.config.watch_ticks)
        && state.metrics.stats.slot_sampler().is_due(taken)
    {
        let (costs, slots) = (&state.shared.slot_costs, slots[..count].iter().copied());
        state.metrics.stats.slot_sampler().sample_run(costs, taken, slots);
    }
    // Without ordering across lanes, a part on the client's own lane runs at once, so its time is already included in
    // that of the whole command.
    if !is_part(last) || from != state.lane || state.exchange.mailer.is_ordered() {
        count_run(state, from, last, &words[(count - 1) % 2], count as u64, taken);
    }
    state.end_access(Some(last));
    true
}

#[inline(always)]
fn is_part(request: &Request) -> bool {
    matches!(request.return_to, ReturnTo::Part { .. })
}

#[inline(always)]
fn is_same_group(one: &Request, other: &Request) -> bool {
    std::ptr::eq(one.spec, other.spec) && is_part(one) == is_part(other)
}

/// Runs a request and writes its answer. Returns false if the handler has asked to run elsewhere or later, or if its
/// reply exceeds the allowance.
#[inline(always)]
fn run_one<'a>(
    state: &mut LaneState,
    requests: &mut impl Requests<'a>,
    from: LaneId,
    request: &Request,
    args: Args<'_>,
) -> bool {
    let LaneState {
        config: LaneConfig { handler_limits, .. },
        exchange: LaneExchange { mailer, .. },
        cluster: LaneCluster { is_spread, .. },
        metrics: LaneMetrics { stats, .. },
        tasks,
        store,
        ..
    } = state;
    let Request { spec, routed, return_to, .. } = *request;
    let (waiting, client) = (Waiting::Later, request.client_at(from));
    let options = ExecOptions { waiting, client, ..request.options(*handler_limits) };
    store.set_access_options(options.access_options);
    requests.answer(mailer, return_to, |out| {
        let mark = out.mark();
        let start = mark.bytes_before();
        let outcome = if is_part(request) {
            // Outside the layout `spread`, the command passed the memory check before it was split, so its parts are
            // not refused.
            store.set_admitted(!*is_spread);
            let outcome = run_key(store, spec, args, routed, &options, out);
            store.set_admitted(false);
            outcome
        } else {
            run_here(store, spec, args, routed, &options, None, out)
        };
        if outcome == Outcome::Failed {
            stats.failed(spec.id, &out.bytes[start..]);
        } else if tasks.deferred.exceeds(out.bytes.len() - start, request.depth)
            && owner::is_repeatable(spec)
        {
            owner::discard_reply(store, out, mark);
            return false;
        }
        outcome != Outcome::Offload
    })
}

/// Records `count` requests for one command that took `ticks` in total. If that is slow, the time is charged to the
/// last one.
#[inline(always)]
fn count_run(
    state: &mut LaneState,
    from: LaneId,
    last: &Request,
    words: &[&[u8]],
    count: u64,
    ticks: u64,
) {
    if is_part(last) {
        state.metrics.stats.add_time(last.spec, ticks);
    } else if ticks < state.config.watch_ticks {
        state.metrics.stats.count(last.spec, count, ticks, state.config.live.latency_tracking);
    } else {
        if count > 1 {
            state.metrics.stats.count(last.spec, count - 1, 0, state.config.live.latency_tracking);
        }
        let visit = Visit::of(from, last, Args::new(words, &[]), state.config.handler_limits);
        state.count_run(&visit, Outcome::Fine, &ReplyBuffer::default(), Mark::default(), ticks);
    }
}

/// The requests of a parcel, and its answers so far.
pub(super) struct InParcel<'a> {
    parcel: &'a Parcel,
    /// The position of the next request.
    pub(super) next: usize,
    pub(super) replies: ReplyBuffer,
    pub(super) answers: Vec<(ReturnTo, Stretch)>,
    /// The requests whose keys are prefetched, and a placeholder key for those that have none.
    ahead: Option<(&'a [Request], RoutedKey)>,
    asked: Asked,
}

impl<'a> InParcel<'a> {
    pub(super) fn new(
        parcel: &'a Parcel,
        next: usize,
        replies: ReplyBuffer,
        answers: Vec<(ReturnTo, Stretch)>,
    ) -> Self {
        let rest = &parcel.requests[next..];
        let key = rest.iter().find_map(|request| request.routed).filter(|_| rest.len() > 1);
        let ahead = key.map(|key| (rest, key));
        Self { parcel, next, replies, answers, ahead, asked: Asked::default() }
    }

    /// Prefetches the keys of the next request and of those that follow it closely.
    #[inline(always)]
    pub(super) fn prefetch(&mut self, store: &Store) {
        let Some((requests, spare)) = self.ahead else { return };
        let place = |request: &Request| {
            let RoutedKey { slot, hash, .. } = request.routed.unwrap_or(spare);
            (slot, hash)
        };
        let far = self.parcel.requests.as_ptr().wrapping_add(self.next + KEYS_AHEAD);
        store.fetch_near(&mut self.asked, requests, place, |it| std::ptr::from_ref(it) < far);
    }
}

impl<'a> Requests<'a> for InParcel<'a> {
    #[inline(always)]
    fn peek(&mut self, words: &mut Slices<'a>, store: &Store) -> Option<Request> {
        let request = self.parcel.requests.get(self.next)?;
        if !self.parcel.blobs.is_empty() || !is_simple(request, request.arguments()) {
            return None;
        }
        self.prefetch(store);
        words.clear();
        self.parcel.slices(request, words);
        Some(*request)
    }

    #[inline(always)]
    fn answer(
        &mut self,
        _: &mut Mailer,
        to: ReturnTo,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool {
        let from = self.replies.mark();
        let is_answered = write(&mut self.replies);
        if is_answered {
            self.answers.push((to, Stretch { from, to: self.replies.mark() }));
            self.next += 1;
        }
        is_answered
    }
}
