//! This module queues a lane's tasks for the leases of plain GET. `leases` runs them after the commands of the turn.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use ringlane_base::{ClientId, LaneId};
use ringlane_command::Flags;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::Parcel;
use ringlane_message::waits::{LeaseEvent, LeaseId, LeaseNote, Number};
use ringlane_store::{ClassUses, Stamp, Store};

use crate::caching::policy::{is_plain_read, may_take_lease};

pub enum LeaseTask {
    /// A message from the lane to itself.
    Note(LeaseNote),
    /// A command has been queued behind a GET that waits for this connection's own lease, so that GET must stop
    /// waiting.
    Review(ConnectionId),
    /// These clients have left, so their leases up to this token end.
    Release(RangeInclusive<ClientId>, Stamp),
}

/// The queue of lease tasks. Each results from a command or a closed connection, and takes less time than its cause
/// did.
#[derive(Default)]
pub struct LeaseTasks(VecDeque<LeaseTask>);

impl LeaseTasks {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn push(&mut self, task: LeaseTask) {
        self.0.push_back(task);
    }

    pub(super) fn pop(&mut self) -> Option<LeaseTask> {
        self.0.pop_front()
    }

    /// Sends a note from this lane to any lane.
    pub(super) fn send(&mut self, from: LaneId, to: LaneId, note: LeaseNote, mailer: &mut Mailer) {
        // A `LeaseOrder` must not overtake the commands of its connection in the lane's own block.
        if to == from && !(matches!(note, LeaseNote::Order(_)) && mailer.is_behind()) {
            self.push(LeaseTask::Note(note));
        } else {
            mailer.post(to, LaneMessage::Lease(Box::new(note)));
        }
    }
}

/// Returns the range of IDs that covers all connections of a lane.
pub fn clients_of(lane: LaneId) -> RangeInclusive<ClientId> {
    ClientId { lane, number: 0 }..=ClientId { lane, number: u16::MAX - 1 }
}

/// Returns the lease event to report to the lane `from` about its request. `waits` is the request's number if it is
/// blocked, and None if it has been answered.
pub(super) fn lease_update(
    store: &Store,
    from: LaneId,
    parcel: &Parcel,
    waits: Option<Number>,
) -> Option<LeaseNote> {
    let (request, client) = (&parcel.requests[0], parcel.requests[0].client_at(from));
    if !(store.classes().uses(ClassUses::LEASES)
        && may_take_lease(request.spec)
        && client.is_known())
    {
        return None;
    }
    let key = store.key(request.database, parcel.argument(request, 0));
    let (holder, Stamp(token), end) = store.plain_lease(&key)?;
    let lease = LeaseId { token, slot: key.slot.number() };
    let event = match waits {
        Some(number) => LeaseEvent::Awaited { lease, number, is_own: holder == client },
        None if holder == client => {
            LeaseEvent::Held { lease, left_ms: end.since(store.now().steady) }
        }
        None => return None,
    };
    Some(LeaseNote::Event(request.return_to, event))
}

/// Whether a GET that began to wait at `since` now finds a newer lease, so the computation that it waited for produced
/// no value. It then gets a miss, because the callers of a computation that keeps failing would otherwise run one after
/// another.
pub(super) fn has_outwaited_lease(store: &Store, parcel: &Parcel, since: Stamp) -> bool {
    let request = &parcel.requests[0];
    may_take_lease(request.spec)
        && store
            .plain_lease(&store.key(request.database, parcel.argument(request, 0)))
            .is_some_and(|(_, token, _)| token > since)
}

/// Returns the event that tells the client's lane that a read is waiting, for reads to which `lease_update` does not
/// apply. A GET or MGET that waits for an origin needs none, because its value arrives regardless of what its
/// connection does.
pub(super) fn queued_update(store: &Store, parcel: &Parcel) -> Option<LeaseNote> {
    let request = &parcel.requests[0];
    let loads = || {
        let class = store.classes().find(parcel.argument(request, 0));
        is_plain_read(request.spec) && class.is_some_and(|(_, it)| it.origin.is_some())
    };
    (request.spec.flags.contains(Flags::AWAITS_FILL) && !loads())
        .then_some(LeaseNote::Event(request.return_to, LeaseEvent::Queued))
}
