//! This module runs a transaction over several slots in the layout `spread`, as `split-transactions` allows. The commands
//! of each slot run at its owner as a transaction of their own, and their replies are put back in order. The connection
//! runs nothing else meanwhile.
//!
//! Only one part at a time may wait for room for its long reply (`offered.rs`). It does so on behalf of all others.

mod plan;
pub mod progress;
mod scripts;

use ringlane_command::CommandError;
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::Parcel;

use self::plan::Plan;
use self::progress::{PartId, Room, Split, Stage};
use crate::clients::parked::Reason;
use crate::lane::state::LaneState;
use crate::multi::coordinator::coordinators::Coordinator;
use crate::multi::offered;
use crate::multi::queue::Transaction;

/// Begins a transaction without watched keys.
pub fn begin(state: &mut LaneState, id: ConnectionId, transaction: Transaction) {
    state.show_transaction(id, &transaction.commands, 0);
    let connection = state.clients.connections.running(id);
    connection.parked.add(Reason::Command);
    let mut coordinator = Coordinator::new(id, connection.replies.reserve_place(), Box::default());
    (coordinator.is_transaction, coordinator.serves) = (true, transaction.serves);
    let splits = &mut state.tasks.split_transactions;
    let number = splits.under_way.insert(Box::new(Split {
        coordinator: state.tasks.coordinators.under_way.insert(coordinator),
        plan: Plan::new(transaction.commands, transaction.slot.expect("it has several slots")),
        stage: Stage::Dividing,
        is_due: false,
        next_part: 0,
        returned: Vec::new(),
        sent: 0,
        answered: 0,
        room: Room::Unasked,
    }));
    splits.schedule(number);
}

/// Gives the transactions that are due one step each in turn, for one slice.
#[cold]
pub fn work(state: &mut LaneState) {
    let begun = clock::ticks();
    while clock::ticks().wrapping_sub(begun) <= state.config.slice_ticks()
        && let Some(number) = state.tasks.split_transactions.due.pop_front()
    {
        step(state, number);
    }
}

fn step(state: &mut LaneState, number: u32) {
    let split = state.tasks.split_transactions.under_way.get(number);
    split.is_due = false;
    match split.stage {
        Stage::Dividing if split.plan.divide(&state.store) => split.stage = Stage::Running,
        Stage::Running if split.answered == split.plan.parts() => split.stage = Stage::Merging,
        Stage::Running => {
            let Some(index) = split.take_unsent() else { return };
            send(state, PartId { transaction: number, index: index as u32 });
        }
        Stage::Merging if split.plan.merge() => split.stage = Stage::Freeing,
        Stage::Freeing if split.plan.free() => return finish(state, number),
        Stage::Dividing | Stage::Merging | Stage::Freeing => {}
    }
    state.tasks.split_transactions.schedule(number);
}

fn send(state: &mut LaneState, part: PartId) {
    let split = state.tasks.split_transactions.under_way.get(part.transaction);
    let ((slot, commands), room) = (split.plan.take_part(part.index as usize), split.room);
    let coordinators = &mut state.tasks.coordinators.under_way;
    let whole = coordinators.get(split.coordinator);
    let mut coordinator = Coordinator::new(whole.connection, whole.sequence, Box::default());
    coordinator.split = Some(part);
    let mut transaction = RemoteTransaction::new(coordinators.insert(coordinator), None, commands);
    if room == Room::Unasked {
        offered::limit(state, &mut transaction);
    }
    state.send_to_owner(state.cluster.owners.lane_of(slot), Box::new(transaction));
}

/// Takes a part with its replies, or the error with which it has failed.
pub fn on_outcome(
    state: &mut LaneState,
    part: PartId,
    outcome: Result<Box<Parcel>, &CommandError>,
) {
    let split = state.tasks.split_transactions.under_way.get(part.transaction);
    if split.room == Room::Unasked {
        // No offer covers these replies, so they count like the commands until the client is answered.
        let id = state.tasks.coordinators.under_way.get(split.coordinator).connection;
        state.clients.note_forwarded(id, outcome.as_ref().map_or(0, |it| it.replies.len()));
    } else if split.room == Room::Awaited(part.index) {
        split.room = Room::Granted;
    }
    split.plan.put_part(part.index as usize, outcome);
    (split.sent, split.answered) = (split.sent - 1, split.answered + 1);
    state.tasks.split_transactions.schedule(part.transaction);
}

fn finish(state: &mut LaneState, number: u32) {
    let split = state.tasks.split_transactions.under_way.remove(number);
    let mut coordinator = state.tasks.coordinators.under_way.remove(split.coordinator);
    (coordinator.commands, coordinator.replies, coordinator.stretches) = split.plan.finish();
    let (connection, sequence) = (coordinator.connection, coordinator.sequence);
    state.answer_coordinator(coordinator);
    offered::end_offer(state, connection, sequence);
}
