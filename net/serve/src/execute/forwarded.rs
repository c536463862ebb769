//! This is the fast path on the lane that owns the key of a forwarded request, as `plain` is on the client's lane. It
//! runs consecutive simple requests for the same command, and times them together. They may come from a block's records
//! or from a parcel. `dispatch` would treat each of them the same way, and handles all other requests.

use ringlane_base::LaneId;
use ringlane_cluster_copies::Level;
use ringlane_cluster_core::Epoch;
use ringlane_command::{Args, CommandSpec, HandlerLimits, RoutedKey, Waiting};
use ringlane_io::clock;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_message::block::{Record, is_simple};
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_store::{AccessOptions, Asked, KEYS_AHEAD, Store};

use crate::execute::batch::{ArgumentBuffer, TIMED_READS_MAX, timed_group_max};
use crate::execute::checks::LaneChecks;
use crate::execute::obstacles::{Candidate, may_have_obstacle};
use crate::execute::run::{run_here, run_key};
use crate::execute::visit::Visit;
use crate::lane::state::{LaneCluster, LaneExchange, LaneMetrics, LaneState};
use crate::replies::owner;

/// What consecutive simple requests of one client have in common.
#[derive(Clone, Copy)]
pub(super) struct Common {
    pub spec: &'static CommandSpec,
    /// They are parts of a command with several keys.
    pub is_part: bool,
    pub epoch: Epoch,
    pub options: ExecOptions,
}

/// An ordered source of requests from one lane, which also collects their replies.
pub(super) trait Requests<'a> {
    /// Returns what the next requests have in common, if they are simple.
    fn begin_run(&mut self, from: LaneId) -> Option<Common>;

    /// Returns the next request of that run with its name and arguments. Only `answer` advances to the following request.
    fn peek<'r>(
        &mut self,
        room: &'r mut ArgumentBuffer<'a>,
        store: &Store,
    ) -> Option<(Record, &'r [&'a [u8]])>;

    /// Answers the next request with the reply that `write` appends, unless that returns false.
    fn answer(
        &mut self,
        mailer: &mut Mailer,
        record: Record,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool;

    /// Decodes the last of the `count` requests that `run_group` has just answered.
    fn last(&self, count: usize, words: &mut Slices<'a>) -> Request;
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
    candidate: Candidate<'_>,
    epoch: Epoch,
) -> bool {
    candidate.obstacle(&mut state.store, &state.tasks).is_some()
        || candidate.routed.is_none_or(|key| !state.cluster.may_run_in(from, key.slot, epoch))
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
    let Some(mut common) = requests.begin_run(from) else { return false };
    let Common { spec, is_part, .. } = common;
    let has_checks =
        may_have_obstacle(spec, &state.store, &state.tasks) || state.cluster.nodes.is_some();
    let (mut count, mut slots, mut room) = (0, [None; TIMED_READS_MAX], ArgumentBuffer::new());
    let count_max = timed_group_max(spec);
    'group: loop {
        (common.options.waiting, common.options.limits) =
            (Waiting::Later, state.config.handler_limits);
        state.store.set_access_options(common.options.access_options);
        while let Some((record, words)) = requests.peek(&mut room, &state.store) {
            let (args, database) = (Args::new(words, &[]), common.options.database);
            let candidate =
                Candidate { spec, args, routed: Some(record.key), database, level: Level::Async };
            if (has_checks && needs_general_path(state, from, candidate, common.epoch))
                || !run_one(state, requests, &common, record, args)
            {
                break 'group;
            }
            slots[count] = Some(record.key.slot);
            count += 1;
            if count == count_max || state.watchers.key_watchers.is_touched(&state.store) {
                break 'group;
            }
        }
        match requests.begin_run(from) {
            Some(next) if std::ptr::eq(next.spec, spec) && next.is_part == is_part => common = next,
            Some(_) | None => break,
        }
    }
    state.store.set_access_options(AccessOptions::default());
    if count == 0 {
        return false;
    }
    let begun = std::mem::replace(ticks, clock::ticks());
    let taken = ticks.wrapping_sub(begun);
    let (counts, is_slow) =
        (&mut state.metrics.stats, !is_part && taken >= state.config.watch_ticks);
    // A slow request is sampled by `observe_request`.
    if !is_slow && counts.slot_sampler().is_due(taken) {
        counts.slot_sampler().sample_run(
            &state.shared.slot_costs,
            taken,
            slots[..count].iter().copied(),
        );
    }
    if !is_part && !is_slow {
        counts.count(spec, count as u64, taken, state.config.live.latency_tracking);
    } else if is_part && (from != state.lane || state.exchange.mailer.is_ordered()) {
        // Without ordering across lanes, a part on the client's own lane runs at once, so its time is already included in
        // that of the whole command.
        counts.add_time(spec, taken);
    }
    if is_slow || state.watchers.key_watchers.is_touched(&state.store) {
        let mut words = Slices::new();
        let last = requests.last(count, &mut words);
        if is_slow {
            count_slow_group(state, from, &last, &words, count as u64, taken);
        }
        state.notify_changes_by(Some(&last));
    }
    true
}

/// Runs a request and writes its answer. Returns false if the handler has asked to run elsewhere or later, or if its
/// reply exceeds the allowance.
#[inline(always)]
fn run_one<'a>(
    state: &mut LaneState,
    requests: &mut impl Requests<'a>,
    Common { spec, is_part, options, .. }: &Common,
    record: Record,
    args: Args<'_>,
) -> bool {
    let LaneState {
        exchange: LaneExchange { mailer, .. },
        cluster: LaneCluster { is_spread, .. },
        metrics: LaneMetrics { stats, .. },
        tasks,
        store,
        ..
    } = state;
    requests.answer(
        mailer,
        record,
        #[inline(always)]
        |out| {
            let (mark, routed) = (out.mark(), Some(record.key));
            let start = mark.bytes_before();
            let outcome = if *is_part {
                // Outside the layout `spread`, the command passed the memory check before it was split, so its parts are
                // not refused.
                store.set_admitted(!*is_spread);
                let outcome = run_key(store, spec, args, routed, options, out);
                store.set_admitted(false);
                outcome
            } else {
                run_here(store, spec, args, routed, options, None, out)
            };
            if outcome == Outcome::Failed {
                stats.failed(spec.id, &out.bytes[start..]);
            } else if tasks.deferred.exceeds(out.bytes.len() - start, record.depth)
                && owner::is_repeatable(spec)
                && owner::discard_reply(store, spec, out, mark)
            {
                return false;
            }
            outcome != Outcome::Offload
        },
    )
}

/// Records `count` requests for one command that took `ticks` in total, and charges that time to the last one.
#[cold]
fn count_slow_group(
    state: &mut LaneState,
    from: LaneId,
    last: &Request,
    words: &[&[u8]],
    count: u64,
    ticks: u64,
) {
    if count > 1 {
        state.metrics.stats.count(last.spec, count - 1, 0, state.config.live.latency_tracking);
    }
    let visit = Visit::of(from, last, Args::new(words, &[]), state.config.handler_limits);
    state.count_run(&visit, Outcome::Fine, &ReplyBuffer::default(), Mark::default(), ticks);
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
    /// The position of the request of which the current run consists.
    run: usize,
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
        Self { parcel, next, replies, answers, ahead, asked: Asked::default(), run: next }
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
    fn begin_run(&mut self, from: LaneId) -> Option<Common> {
        let request = self.parcel.requests.get(self.next)?;
        if !self.parcel.blobs.is_empty() || !is_simple(request, request.arguments()) {
            return None;
        }
        self.run = self.next;
        let options = ExecOptions {
            client: request.client_at(from),
            ..request.options(HandlerLimits::default())
        };
        let is_part = matches!(request.return_to, ReturnTo::Part { .. });
        Some(Common { spec: request.spec, is_part, epoch: request.epoch, options })
    }

    #[inline(always)]
    fn peek<'r>(
        &mut self,
        room: &'r mut ArgumentBuffer<'a>,
        store: &Store,
    ) -> Option<(Record, &'r [&'a [u8]])> {
        let request = self.parcel.requests.get(self.next).filter(|_| self.next == self.run)?;
        self.prefetch(store);
        Some((Record::of(request)?, room.collect(self.parcel.words(request))))
    }

    #[inline(always)]
    fn answer(
        &mut self,
        _: &mut Mailer,
        _: Record,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool {
        let from = self.replies.mark();
        let is_answered = write(&mut self.replies);
        if is_answered {
            let to = self.parcel.requests[self.next].return_to;
            self.answers.push((to, Stretch { from, to: self.replies.mark() }));
            self.next += 1;
        }
        is_answered
    }

    fn last(&self, _: usize, words: &mut Slices<'a>) -> Request {
        let request = &self.parcel.requests[self.next - 1];
        self.parcel.slices(request, words);
        *request
    }
}
