//! This module answers waiting reads with the result of a load that the store has not kept, because its key was invalidated
//! meanwhile or because there was no room. Trying those reads again would only begin another load.

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_command::{Args, CommandError, Reply};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::exec_options::{Outcome, Slices};
use ringlane_message::parcel::Parcel;
use ringlane_session::reply::RespReply;
use ringlane_store::{BLOB_BYTES_MIN, OwnedKey, Stamp};

use crate::access::waiting;
use crate::caching::policy::is_plain_read;
use crate::execute::counted::Counted;
use crate::execute::visit::Visit;
use crate::lane::state::LaneState;
use crate::wait::queues::Runner;

/// The result of a load: a value, no value, or the origin's error.
pub type Loaded = Result<Option<Bytes>, CommandError>;

/// Answers the reads of a key that began to wait before the store issued the stamp `before`.
pub fn answer_reads(state: &mut LaneState, key: &OwnedKey, before: Stamp, loaded: &Loaded) {
    let blocked = &state.watchers.blocked;
    let mut numbers: Vec<_> = blocked.queues.numbers(key).collect();
    numbers.retain(|number| {
        let waiter = &blocked.waiters[number];
        waiter.since < before
            && matches!(&waiter.runner, Runner::Here(_, it) if is_plain_read(it.requests[0].spec))
    });
    if numbers.is_empty() {
        return;
    }
    // All reads are dequeued first, because answering one may wake the others.
    let reads: Vec<_> = numbers.into_iter().filter_map(|number| state.dequeue(number)).collect();
    for read in reads {
        if let Runner::Here(from, parcel) = read.runner {
            answer(state, from, parcel, loaded);
        }
    }
    // The key is reported as changed. The result is not stored, so no later invalidation would find it, and neither
    // WATCH nor a client-side cache may rely on it.
    state.watchers.key_watchers.change(&key.as_key(), state.store.exists(&key.as_key()));
}

fn answer(state: &mut LaneState, from: LaneId, mut parcel: Box<Parcel>, loaded: &Loaded) {
    let request = parcel.requests[0];
    let checked = waiting::check(state, from, &parcel, &request).and_then(|()| loaded.clone());
    let value = match checked {
        Ok(value) => value,
        Err(error) => return state.answer_error(from, parcel, &error),
    };
    let (mut replies, mut words) = (ReplyBuffer::default(), Slices::new());
    parcel.slices(&request, &mut words);
    let visit = Visit::of(from, &request, Args::new(&words, &[]), state.config.handler_limits);
    let visit = Visit { counted: Counted::Error, ..visit };
    state.visit_store(&visit, &mut replies, &mut 0, |_, _, out| {
        let mut reply = RespReply::new(out, request.version);
        match &value {
            Some(value) if value.len() >= BLOB_BYTES_MIN => reply.blob(value),
            Some(value) => reply.bulk(value),
            None => reply.null(),
        }
        Outcome::Fine
    });
    drop(words);
    parcel.answers.push((request.return_to, replies.whole()));
    parcel.replies = replies;
    parcel.clear_requests();
    state.deliver(from, parcel);
}
