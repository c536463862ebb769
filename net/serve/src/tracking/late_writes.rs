//! This module covers writes of tracked keys that wait for a lock or run in slices, so that the rest of their pipeline can
//! go ahead. The output of tracking clients waits for such a write for a moment. Then the writer's connection is stopped.
//! If it has begun a later command, the key is invalidated in advance, which is safe because reads wait behind the write.

use ringlane_base::LaneId;
use ringlane_command::Args;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::Slices;
use ringlane_message::notes::Note;
use ringlane_message::parcel::{Parcel, ReturnTo};

use crate::lane::state::LaneState;
use crate::tracking::waits::{LateWrite, Stage};

/// How long the output of tracking clients waits for a write.
pub const LATE_WRITE_MS_MAX: u64 = 2;
/// The most keys that are awaited on a lane. Further ones are invalidated in advance at once.
pub const LATE_KEYS_MAX: usize = 256;

/// Takes the next step for each late write.
#[cold]
pub fn review(state: &mut LaneState) {
    let mut writes = std::mem::take(&mut state.watchers.late_writes.0);
    writes.retain_mut(|write| {
        let key = write.key.as_key();
        let has_run =
            !state.tasks.locks.is_closed(key.slot) || !state.watchers.tracking.is_tracked(&key);
        let is_overtaken = match (write.stage, write.place) {
            _ if has_run => false,
            (Stage::AwaitedUntil(deadline), _) if state.store.now().steady < deadline => {
                return true;
            }
            (Stage::AwaitedUntil(_), None) => true,
            (Stage::AwaitedUntil(_), Some((lane, id, place))) if lane == state.lane => {
                stop(state, id, place)
            }
            (Stage::AwaitedUntil(_), Some((lane, id, place))) => {
                state.exchange.mailer.post_note(lane, Note::LateWrite(id, place));
                write.stage = Stage::Asked;
                return true;
            }
            (Stage::Asked, _) => return true,
            (Stage::Answered { is_overtaken }, _) => is_overtaken,
        };
        if is_overtaken {
            state.watchers.invalidate_early(&mut state.store, &key, write.writer);
        }
        state.watchers.tracking.queue().push_relay(write.relay);
        false
    });
    state.watchers.late_writes.0 = writes;
}

/// Answers `Note::LateWrite`.
pub fn stop_writer(state: &mut LaneState, from: LaneId, id: ConnectionId, place: u32) {
    let is_overtaken = stop(state, id, place);
    state.exchange.mailer.post_note(from, Note::Overtaken(id, place, is_overtaken));
}

/// Lets a connection's next command wait for a late write. Returns true if it is too late for that.
fn stop(state: &mut LaneState, id: ConnectionId, place: u32) -> bool {
    let Some(connection) = state.clients.connections.get(id) else { return true };
    connection.replies.is_owed(place)
        && !(connection.replies.is_last(place) && connection.await_replies())
}

impl LaneState {
    /// Notes that the requests of a parcel from the lane `from` will finish later than the commands behind them.
    pub fn note_late_writes(&mut self, from: LaneId, parcel: &Parcel) {
        if !self.shared.tracking.any()
            || self.cluster.is_spread
            || from.index() >= self.shared.lanes()
        {
            return;
        }
        let LaneState { watchers, store, shared, .. } = self;
        let awaited = Stage::AwaitedUntil(store.now().steady.plus(LATE_WRITE_MS_MAX));
        for request in parcel.requests.iter().filter(|it| it.spec.may_replicate()) {
            // An early invalidation also stands for the writes of others that come first, so it must not be placed like that of
            // the client's own write.
            let writer = request.mark.filter(|it| it.noloop).map(|it| (from, it.connection));
            let place = match request.return_to {
                ReturnTo::Place { connection, sequence } => Some((from, connection, sequence)),
                ReturnTo::Part { .. } | ReturnTo::Slice { .. } => None,
            };
            let mut words = Slices::new();
            parcel.slices(request, &mut words);
            for at in request.spec.keys_of(Args::new(&words, &[])) {
                let key = store.key(request.database, words[at]);
                if !watchers.tracking.is_tracked(&key) {
                    continue;
                }
                if watchers.late_writes.0.len() < LATE_KEYS_MAX {
                    let relay = shared.relays.begin();
                    watchers.late_writes.0.push(LateWrite {
                        key: key.into(),
                        writer,
                        place,
                        relay,
                        stage: awaited,
                    });
                } else {
                    watchers.invalidate_early(store, &key, writer);
                }
            }
        }
    }
}
