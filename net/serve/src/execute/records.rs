//! This module runs the requests that are records of a block, and delivers the answers that are. It is the counterpart of
//! `plain` at the lane that owns the key: a handler writes its reply straight into the block for the client's lane.
//! Requests that need more, for example because their slot is locked, are put into a parcel and take the general path.

use ringlane_base::LaneId;
use ringlane_command::{Args, CommandSpec, Flags};
use ringlane_store::Traces;

use crate::caching::policy::writes_through;
use crate::execute::checks::LaneChecks;
use crate::execute::lookahead::Lookahead;
use crate::execute::plain::TIMED_TOGETHER_MAX;
use crate::execute::run::{run_here, run_key};
use crate::io::clock;
use crate::lane::state::LaneState;
use crate::message::block::{Block, Cursor, Header, Next, RequestRecord};
use crate::message::exec_options::{Outcome, Slices};
use crate::message::lane_message::LaneMessage;
use crate::message::outbox;

/// Answers that are delivered between two readings of the clock.
const ANSWERS_TOGETHER_MAX: usize = 32;

/// A block of the lane `from` that is being read.
pub struct Reading<'a> {
    pub from: LaneId,
    pub block: &'a Block,
    pub cursor: &'a mut Cursor,
    pub lookahead: &'a mut Lookahead,
}

impl Reading<'_> {
    #[inline(always)]
    fn pass(&mut self, record: &RequestRecord<'_>) {
        Block::pass_request(self.cursor, record);
        self.lookahead.pass();
    }
}

/// Runs the next request of a block, and a few that follow it. `ticks` holds the start time and is set to the end time.
#[inline]
pub fn run_requests(state: &mut LaneState, reading: &mut Reading<'_>, ticks: &mut u64) {
    if !(allows_fast_path(state) && run_alike(state, reading, ticks)) {
        run_in_parcel(state, reading);
        *ticks = clock::ticks();
    }
}

/// Delivers the next answer of a block, and a few that follow it.
#[inline]
pub fn deliver_answers(state: &mut LaneState, block: &Block, cursor: &mut Cursor) {
    for _ in 0..ANSWERS_TOGETHER_MAX {
        let (return_to, stretch) = block.read_answer(cursor);
        state.on_reply(return_to, block.replies(), stretch);
        if block.next(cursor) != Next::Answer {
            break;
        }
    }
}

/// Runs the requests that this lane has addressed to itself, and delivers their answers.
pub(super) fn run_own(state: &mut LaneState) {
    let (from, mut lookahead) = (state.lane, std::mem::take(&mut state.own_lookahead));
    while let Some(mut block) = state.outbox.take_own() {
        let (mut cursor, mut ticks) = (Cursor::default(), 0);
        lookahead.add(&block, &cursor, &state.store);
        loop {
            match block.next(&mut cursor) {
                Next::Request => {
                    let (cursor, lookahead) = (&mut cursor, &mut lookahead);
                    let reading = &mut Reading { from, block: &block, cursor, lookahead };
                    run_requests(state, reading, &mut ticks);
                }
                Next::Answer => deliver_answers(state, &block, &mut cursor),
                Next::Message => {
                    let LaneMessage::Requests(parcel) = block.take_message(&mut cursor) else {
                        unreachable!("a lane posts no messages to itself");
                    };
                    state.run_parcel(from, parcel);
                }
                Next::End => break,
            }
        }
        lookahead.clear();
        state.outbox.recycle_buffer(block.into_parts().0);
    }
    state.own_lookahead = lookahead;
}

/// Whether nothing about the lane makes every request take the general path.
#[inline]
fn allows_fast_path(state: &LaneState) -> bool {
    // Commands are timed in groups, which is too coarse for HOTKEYS and for a low threshold of the slow log.
    state.watch_ticks > state.batch_ticks
        && !state.store.encodes_values()
        && !state.key_watchers.is_held()
        && !LaneChecks::of(state).has_full_replica
}

/// Whether this request has to wait, be refused or be returned.
#[inline(always)]
fn needs_parcel(
    state: &mut LaneState,
    from: LaneId,
    (header, record): (&Header, &RequestRecord<'_>),
    words: &[&[u8]],
) -> bool {
    let (spec, database) = (header.spec(), header.options(state.handler_limits).database);
    (state.locks.any() && state.locks.is_closed(record.key.slot))
        || (spec.flags.contains(Flags::DENYOOM) && state.store.refuses_writes())
        || writes_through(state.store.classes(), spec, Args::new(words, &[]), database)
        || (state.nodes.is_some() && !state.may_run_here(from, &header.request(record), words))
}

/// Runs requests of one command for as long as they follow each other. Returns false if the first needs a parcel.
#[inline(never)]
fn run_alike(state: &mut LaneState, reading: &mut Reading<'_>, ticks: &mut u64) -> bool {
    let Reading { from, block, .. } = *reading;
    let (spec, is_part) = (reading.cursor.header().spec(), reading.cursor.header().is_part());
    let (mut words, mut count, mut last) = (Slices::new(), 0, None);
    loop {
        let (header, record) = (*reading.cursor.header(), block.request(reading.cursor));
        record.read_words(&mut words);
        reading.lookahead.prefetch(&state.store);
        if needs_parcel(state, from, (&header, &record), &words)
            || !run_one(state, from, (&header, &record), Args::new(&words, &[]))
        {
            break;
        }
        reading.pass(&record);
        (count, last) = (count + 1, Some((header, record)));
        let is_alike = |it: &Header| std::ptr::eq(it.spec(), spec) && it.is_part() == is_part;
        if count == TIMED_TOGETHER_MAX
            || state.key_watchers.is_touched(&state.store)
            || block.next(reading.cursor) != Next::Request
            || !is_alike(reading.cursor.header())
        {
            break;
        }
    }
    state.store.set_traces(Traces::default());
    let Some((header, record)) = last else { return false };
    // The parts of the client's own lane run within the time that is taken there.
    if from != state.lane {
        let begun = std::mem::replace(ticks, clock::ticks());
        count_run(state, from, (&header, &record), (count as u64, ticks.wrapping_sub(begun)));
    }
    state.hand_out_changes();
    true
}

/// Runs a request and writes its answer. Returns false if the handler has asked to run elsewhere or later.
#[inline(always)]
fn run_one(
    state: &mut LaneState,
    from: LaneId,
    (header, record): (&Header, &RequestRecord<'_>),
    args: Args<'_>,
) -> bool {
    let LaneState { store, outbox, stats, handler_limits, .. } = state;
    let (spec, options) = (header.spec(), header.options(*handler_limits));
    store.set_traces(options.traces);
    outbox.records_for(from).add_answer((header, record), |out| {
        let start = out.bytes.len();
        let outcome = if header.is_part() {
            run_key(store, spec, args, record.key, &options, out)
        } else {
            run_here(store, spec, args, Some(record.key), &options, None, out)
        };
        if outcome == Outcome::Failed {
            stats.failed(spec.id, &out.bytes[start..]);
        }
        outcome != Outcome::Offload
    })
}

/// Counts requests of one command that took these ticks together. If that is slow, the last one gets the blame.
#[inline]
fn count_run(
    state: &mut LaneState,
    from: LaneId,
    (header, last): (&Header, &RequestRecord<'_>),
    (count, ticks): (u64, u64),
) {
    let spec: &CommandSpec = header.spec();
    if header.is_part() {
        state.stats.add_time(spec, ticks);
    } else if ticks < state.watch_ticks {
        state.stats.count(spec, count, ticks, state.live.latency_tracking);
    } else {
        let mut words = Slices::new();
        last.read_words(&mut words);
        if count > 1 {
            state.stats.count(spec, count - 1, 0, state.live.latency_tracking);
        }
        state.observe_request(from, &header.request(last), (ticks, &words), None);
    }
}

/// Runs the next request on the general path, together with those behind it that need that path too.
#[inline(never)]
fn run_in_parcel(state: &mut LaneState, reading: &mut Reading<'_>) {
    let Reading { from, block, .. } = *reading;
    let (mut parcel, mut words) = (state.outbox.fresh(), Slices::new());
    let takes_all = !allows_fast_path(state);
    while !outbox::is_full(&parcel) && block.next(reading.cursor) == Next::Request {
        let (header, record) = (*reading.cursor.header(), block.request(reading.cursor));
        record.read_words(&mut words);
        if !(takes_all
            || parcel.is_empty()
            || needs_parcel(state, from, (&header, &record), &words))
        {
            break;
        }
        reading.lookahead.prefetch(&state.store);
        parcel.push(header.request(&record).named(words[0]), &words[1..], &[]);
        reading.pass(&record);
    }
    state.run_requests(from, parcel, 0);
}
