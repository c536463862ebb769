//! This module runs the requests and delivers the replies that a block carries as flat records. On the fast path, a
//! handler writes its reply straight into the block for the client's lane. Other requests, such as those whose slot is
//! locked, are put into a parcel and take the general path.

use ringlane_base::LaneId;
use ringlane_command::Args;
use ringlane_io::clock;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_message::block::{Block, Cursor, Header, Next, Record};
use ringlane_message::exec_options::Slices;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::{self, Mailer};
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_store::Store;

use crate::execute::batch::ArgumentBuffer;
use crate::execute::forwarded::{self, Common, Requests};
use crate::execute::lookahead::Lookahead;
use crate::execute::obstacles::Candidate;
use crate::lane::state::LaneState;

/// The maximum number of replies that are delivered between two checks of the clock.
const REPLIES_PER_TIME_CHECK: usize = 64;

/// The state of reading a block from the lane `from`.
pub struct Reading<'a> {
    pub from: LaneId,
    pub block: &'a Block,
    pub cursor: &'a mut Cursor,
    pub lookahead: &'a mut Lookahead,
}

/// The records of one call of `run_group`. A run consists of the records under one header.
struct InBlock<'a> {
    from: LaneId,
    block: &'a Block,
    first: &'a Cursor,
    cursor: Cursor,
    lookahead: &'a mut Lookahead,
    answers: Header,
}

impl<'a> Requests<'a> for InBlock<'a> {
    #[inline(always)]
    fn begin_run(&mut self, from: LaneId) -> Option<Common> {
        if self.block.next(&mut self.cursor) != Next::Request {
            return None;
        }
        let header = self.cursor.header();
        self.answers = header.of_answers();
        let (spec, is_part, epoch) = (header.spec(), header.is_part(), header.epoch());
        Some(Common { spec, is_part, epoch, options: header.options(from) })
    }

    #[inline(always)]
    fn peek<'r>(
        &mut self,
        room: &'r mut ArgumentBuffer<'a>,
        store: &Store,
    ) -> Option<(Record, &'r [&'a [u8]])> {
        let (record, words) = self.block.record(&self.cursor)?;
        self.lookahead.prefetch(store);
        Some((record, room.collect(words)))
    }

    #[inline(always)]
    fn answer(
        &mut self,
        mailer: &mut Mailer,
        record: Record,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool {
        let is_answered =
            mailer.answers_for(self.from, &self.answers).add_answer(record.number, write);
        if is_answered {
            self.block.pass_request(&mut self.cursor);
            self.lookahead.pass();
        }
        is_answered
    }

    #[cold]
    fn last(&self, count: usize, words: &mut Slices<'a>) -> Request {
        let mut cursor = *self.first;
        for _ in 1..count {
            self.block.pass_request(&mut cursor);
            self.block.next(&mut cursor);
        }
        self.block.request(&cursor, words)
    }
}

/// Runs the request that `Block::next` has found, and a few that follow it. `ticks` holds the start time and is set to the
/// end time.
#[inline]
pub fn run_requests(state: &mut LaneState, reading: &mut Reading<'_>, ticks: &mut u64) {
    if forwarded::is_open(state) {
        let Reading { from, block, .. } = *reading;
        let (first, lookahead) = (&*reading.cursor, &mut *reading.lookahead);
        let mut records =
            InBlock { from, block, first, cursor: *first, lookahead, answers: Header::default() };
        if forwarded::run_group(state, from, &mut records, ticks) {
            *reading.cursor = records.cursor;
            return;
        }
    }
    run_in_parcel(state, reading);
    *ticks = clock::ticks();
}

/// Delivers the answer that `Block::next` has found, and a few that follow it.
#[inline(never)]
pub fn deliver_answers(state: &mut LaneState, block: &Block, cursor: &mut Cursor) {
    let mut left = REPLIES_PER_TIME_CHECK;
    while left > 0 && block.next(cursor) == Next::Answer {
        let (header, mut at) = (*cursor.header(), *cursor);
        let answers = std::iter::from_fn(
            #[inline(always)]
            || block.take_answer(&mut at),
        )
        .take(left);
        left -= deliver_run(state, &header, block.replies(), answers);
        *cursor = at;
    }
}

/// Delivers answers under one header, as `on_reply` would one by one, and returns their number. Their recipient is looked up
/// and checked only once.
#[inline(always)]
fn deliver_run(
    state: &mut LaneState,
    header: &Header,
    replies: &ReplyBuffer,
    answers: impl Iterator<Item = (u32, Stretch)>,
) -> usize {
    let is_usual =
        state.clients.offers.is_empty() && !state.budget.credit.is_closed() && !replies.has_blobs();
    let recipient = header.return_to(0);
    if let ReturnTo::Place { connection: id, .. } = recipient
        && is_usual
        && state.cluster.role_check.admits_all()
        && let Some(connection) = state.clients.connections.get(id)
        && connection.blocked.is_none()
        && connection.offered.is_none()
        && connection.forwarded == 0
    {
        let (count, last_bytes) = connection.replies.fill_places(replies, answers);
        connection.note_answered();
        connection.note_replies(count, last_bytes);
        connection.mark_dirty(&mut state.clients.dirty);
        if !connection.input.is_empty() {
            state.mark_ready(id);
        }
        state.clients.client_memory.note_replies(count);
        return count;
    }
    match recipient {
        ReturnTo::Part { gather: index, .. } if is_usual && !state.store.may_fetch() => {
            let gather = state.exchange.gathers.get(index);
            let count = answers.map(|(part, it)| gather.add_reply(part, replies, it)).count();
            state.clients.client_memory.note_replies(count);
            if gather.remaining == 0 {
                state.finish_gather(index);
            }
            count
        }
        ReturnTo::Place { .. } | ReturnTo::Part { .. } | ReturnTo::Slice { .. } => answers
            .map(|(number, it)| state.on_reply(header.return_to(number), replies, it))
            .count(),
    }
}

/// Runs the requests that the lane has sent to itself without a sequence number, and delivers the replies to all
/// requests that it has sent to itself.
pub fn run_own(state: &mut LaneState) {
    let (from, mut lookahead) = (state.lane, std::mem::take(&mut state.exchange.own_lookahead));
    while let Some(mut block) = state.exchange.mailer.take_own() {
        let (mut cursor, mut ticks) = (Cursor::default(), clock::ticks());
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
                        unreachable!("messages to the lane itself are ordered");
                    };
                    state.run_parcel(from, parcel);
                }
                Next::End => break,
            }
        }
        lookahead.clear();
        state.exchange.mailer.recycle_buffer(block.into_parts().0);
    }
    state.exchange.own_lookahead = lookahead;
}

/// Runs the next request on the general path, together with those behind it that need that path too.
#[inline(never)]
fn run_in_parcel(state: &mut LaneState, reading: &mut Reading<'_>) {
    let (from, takes_all) = (reading.from, !forwarded::is_open(state));
    let (mut parcel, mut words) = (state.exchange.mailer.fresh(), Slices::new());
    while !mailer::is_full(&parcel) && reading.block.next(reading.cursor) == Next::Request {
        reading.lookahead.prefetch(&state.store);
        let request = reading.block.request(reading.cursor, &mut words);
        let candidate = Candidate::of(&request, Args::new(&words, &[]));
        if !(takes_all
            || parcel.is_empty()
            || forwarded::needs_general_path(state, from, candidate, request.epoch))
        {
            break;
        }
        parcel.push(request.named(words[0]), &words[1..], &[]);
        reading.block.pass_request(reading.cursor);
        reading.lookahead.pass();
    }
    let may_cut = reading.block.number > 0;
    state.run_requests(from, parcel, 0, may_cut);
}
