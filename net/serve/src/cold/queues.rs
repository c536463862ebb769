//! A request that needs a cold value waits in a queue, and the later requests of its client wait behind it. Their fetches
//! start at once, so a pipeline's reads overlap. Nothing is locked: other clients may read and change the same keys, and
//! a request sees the state at the time when it runs. The reply places of the connections bound the queues.

use std::collections::{BTreeMap, VecDeque};

use ringlane_base::LaneId;
use ringlane_command::HandlerLimits;
use ringlane_command::cold::Availability;
use ringlane_message::parcel::Parcel;
use ringlane_message::waits::QueueId;
use ringlane_store::{Store, TicketId};

use crate::cold::hold::Hold;

/// A request that is alone in its parcel.
pub struct Queued {
    pub parcel: Box<Parcel>,
    pub hold: Hold,
}

impl Queued {
    fn fetch(&mut self, store: &mut Store, limits: HandlerLimits) -> Availability {
        self.parcel.with_reading(0, limits, |reading| {
            let availability = reading.availability(store);
            if availability == Availability::OnDisk {
                self.hold.add_command(store, reading);
            }
            availability
        })
    }
}

#[derive(Default)]
struct Queue {
    requests: VecDeque<Queued>,
    /// The number of requests at the front whose fetches have started.
    started: usize,
}

impl Queue {
    fn read_ahead(&mut self, store: &mut Store, limits: HandlerLimits) {
        while let Some(queued) = self.requests.get_mut(self.started)
            && (self.started == 0 || store.has_fetch_room())
        {
            queued.fetch(store, limits);
            self.started += 1;
        }
    }
}

/// The state of the first request of a queue.
pub enum First {
    Runs(Queued),
    TooLarge(Queued),
    Waits(TicketId),
}

/// The queues of a lane. None of them is empty.
#[derive(Default)]
pub struct Queues(BTreeMap<QueueId, Queue>);

impl Queues {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn contains(&self, id: QueueId) -> bool {
        !self.is_empty() && self.0.contains_key(&id)
    }

    /// Adds a request. Returns its hold if it is the first, for which the caller has to wait.
    pub(super) fn push(
        &mut self,
        id: QueueId,
        parcel: Box<Parcel>,
        store: &mut Store,
        limits: HandlerLimits,
    ) -> Option<&Hold> {
        let queue = self.0.entry(id).or_default();
        queue.requests.push_back(Queued { parcel, hold: Hold::default() });
        queue.read_ahead(store, limits);
        (queue.requests.len() == 1).then(|| &queue.requests[0].hold)
    }

    pub fn first(&self, id: QueueId) -> Option<&Parcel> {
        Some(&self.0.get(&id)?.requests.front()?.parcel)
    }

    /// Takes the first request, unless it has to wait. A key may have been spilled since its fetches started.
    pub fn take_first(
        &mut self,
        id: QueueId,
        store: &mut Store,
        limits: HandlerLimits,
    ) -> Option<First> {
        let queue = self.0.get_mut(&id)?;
        queue.read_ahead(store, limits);
        let first = queue.requests.front_mut()?;
        let availability = first.fetch(store, limits);
        if let Some(ticket) = first.hold.awaited(store) {
            return Some(First::Waits(ticket));
        }
        let first = queue.requests.pop_front()?;
        queue.started -= 1;
        if queue.requests.is_empty() {
            self.0.remove(&id);
        }
        Some(if availability == Availability::TooLarge {
            First::TooLarge(first)
        } else {
            First::Runs(first)
        })
    }

    /// Frees what has been read ahead for a queue that has to wait for something other than the disk.
    pub fn pause(&mut self, id: QueueId, store: &mut Store) {
        let Some(queue) = self.0.get_mut(&id) else { return };
        for queued in queue.requests.iter_mut().take(queue.started).skip(1) {
            queued.hold.release(store);
        }
        queue.started = queue.started.min(1);
    }

    /// Takes out the requests that `leaves` selects, in their order.
    pub(super) fn withdraw(
        &mut self,
        leaves: impl Fn(LaneId, &Parcel) -> bool,
    ) -> Vec<(QueueId, Queued)> {
        let mut left = Vec::new();
        self.0.retain(|id, queue| {
            for queued in std::mem::take(&mut queue.requests) {
                if leaves(id.from, &queued.parcel) {
                    queue.started = 0;
                    left.push((*id, queued));
                } else {
                    queue.requests.push_back(queued);
                }
            }
            !queue.requests.is_empty()
        });
        left
    }
}
