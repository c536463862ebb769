//! This module runs the requests and delivers the replies that a block carries as flat records. On the fast path, a
//! handler writes its reply straight into the block for the client's lane. Other requests, such as those whose slot is
//! locked, are put into a parcel and take the general path.

use ringlane_base::LaneId;
use ringlane_io::clock;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::block::{Block, Cursor, Next};
use ringlane_message::exec_options::Slices;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::{self, Mailer};
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_store::Store;

use crate::execute::forwarded::{self, Requests};
use crate::execute::lookahead::Lookahead;
use crate::lane::state::LaneState;

/// The maximum number of replies that are delivered between two checks of the clock.
const REPLIES_PER_TIME_CHECK: usize = 32;

/// The state of reading a block from the lane `from`.
pub struct Reading<'a> {
    pub from: LaneId,
    pub block: &'a Block,
    pub cursor: &'a mut Cursor,
    pub lookahead: &'a mut Lookahead,
}

impl Reading<'_> {
    #[inline(always)]
    fn pass(&mut self) {
        self.block.pass_request(self.cursor);
        self.lookahead.pass();
    }
}

impl<'a> Requests<'a> for Reading<'a> {
    #[inline(always)]
    fn peek(&mut self, words: &mut Slices<'a>, store: &Store) -> Option<Request> {
        if self.block.next(self.cursor) != Next::Request {
            return None;
        }
        self.lookahead.prefetch(store);
        Some(self.block.request(self.cursor, words))
    }

    #[inline(always)]
    fn answer(
        &mut self,
        mailer: &mut Mailer,
        to: ReturnTo,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool {
        let is_answered = mailer.answers_for(self.from).add_answer(to, write);
        if is_answered {
            self.pass();
        }
        is_answered
    }
}

/// Runs the next request of a block, and a few that follow it. `ticks` holds the start time and is set to the end time.
#[inline]
pub fn run_requests(state: &mut LaneState, reading: &mut Reading<'_>, ticks: &mut u64) {
    if !(forwarded::is_open(state) && forwarded::run_group(state, reading.from, reading, ticks)) {
        run_in_parcel(state, reading);
        *ticks = clock::ticks();
    }
}

/// Delivers the next answer of a block, and a few that follow it.
#[inline]
pub fn deliver_answers(state: &mut LaneState, block: &Block, cursor: &mut Cursor) {
    for _ in 0..REPLIES_PER_TIME_CHECK {
        let (return_to, stretch) = block.read_answer(cursor);
        state.on_reply(return_to, block.replies(), stretch);
        if block.next(cursor) != Next::Answer {
            break;
        }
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
    while !mailer::is_full(&parcel)
        && let Some(request) = reading.peek(&mut words, &state.store)
        && (takes_all
            || parcel.is_empty()
            || forwarded::needs_general_path(state, from, &request, &words))
    {
        parcel.push(request.named(words[0]), &words[1..], &[]);
        reading.pass();
    }
    let may_cut = reading.block.number > 0;
    state.run_requests(from, parcel, 0, may_cut);
}
