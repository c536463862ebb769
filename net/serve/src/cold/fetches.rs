//! This file records what waits for cold values on a lane, and what can resume. Each command waits for one ticket at most.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringlane_base::LaneId;
use ringlane_command::HandlerLimits;
use ringlane_message::parcel::Parcel;
use ringlane_message::slots::{LockRequest, LookUp};
use ringlane_message::waits::{Number, QueueId};
use ringlane_store::{OwnedKey, Store, TicketId};

use crate::cold::grant_holds::{ColdGrant, GrantHolds};
use crate::cold::hold::{Hold, cold_bytes, is_on_disk};
use crate::cold::queues::Queues;

/// What resumes when its values have arrived.
pub enum Fetcher {
    Queue(QueueId),
    Offload(u32),
    Grant(LaneId, Box<(LockRequest, ColdGrant)>),
    LookUp(LaneId, Box<LookUp>, Hold),
    /// Without a hold, the command's keys have too much cold data.
    Blocked(Number, Option<Hold>),
}

#[derive(Default)]
pub struct Fetches {
    queues: Queues,
    grant_holds: GrantHolds,
    waiting: BTreeMap<TicketId, Fetcher>,
    due: VecDeque<Fetcher>,
    /// The blocked commands in `waiting` and `due`.
    blocked: BTreeSet<Number>,
    /// The queues whose first request is a script that waits for an interpreter.
    scripts: VecDeque<QueueId>,
}

impl Fetches {
    #[inline]
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    pub fn queues_mut(&mut self) -> &mut Queues {
        &mut self.queues
    }

    #[inline]
    pub fn grant_holds(&mut self) -> &mut GrantHolds {
        &mut self.grant_holds
    }

    pub fn is_idle(&self) -> bool {
        self.queues.is_empty()
            && self.grant_holds.is_empty()
            && self.waiting.is_empty()
            && self.due.is_empty()
    }

    /// Has `next` return the fetcher once the ticket is fetched, or at once if there is none.
    pub fn wait(&mut self, ticket: Option<TicketId>, fetcher: Fetcher) {
        match ticket {
            Some(ticket) => drop(self.waiting.insert(ticket, fetcher)),
            None => self.due.push_back(fetcher),
        }
    }

    pub fn enqueue(
        &mut self,
        id: QueueId,
        parcel: Box<Parcel>,
        store: &mut Store,
        limits: HandlerLimits,
    ) {
        if let Some(hold) = self.queues.push(id, parcel, store, limits) {
            let ticket = hold.awaited(store);
            self.wait(ticket, Fetcher::Queue(id));
        }
    }

    /// Releases the hold of a request that has left its queue, perhaps before the store has reported its ticket.
    pub fn end_request(&mut self, mut hold: Hold, store: &mut Store) {
        if let Some(ticket) = hold.ticket() {
            self.waiting.remove(&ticket);
        }
        hold.release(store);
    }

    pub fn wait_for_interpreter(&mut self, id: QueueId) {
        self.scripts.push_back(id);
    }

    /// Starts the fetches for the next keys that a coordinator asks about.
    pub fn look_up(&mut self, from: LaneId, message: Box<LookUp>, store: &mut Store) {
        let mut hold = Hold::default();
        hold.add_some(store, message.database, message.asked.iter().map(|asked| &asked.name));
        self.wait(hold.awaited(store), Fetcher::LookUp(from, message, hold));
    }

    /// Whether a blocked command has to wait for values before its next attempt. If so, their fetches start.
    pub fn delays_blocked(
        &mut self,
        number: Number,
        keys: &[OwnedKey],
        store: &mut Store,
        limits: HandlerLimits,
    ) -> bool {
        let waits = keys.iter().any(|key| is_on_disk(store, &key.as_key()));
        if waits && self.blocked.insert(number) {
            let bytes: usize = keys.iter().map(|key| cold_bytes(store, &key.as_key())).sum();
            if bytes > limits.cold_bytes_max {
                self.wait(None, Fetcher::Blocked(number, None));
            } else {
                let mut hold = Hold::default();
                for key in keys {
                    hold.add(store, &key.as_key());
                }
                self.wait(hold.awaited(store), Fetcher::Blocked(number, Some(hold)));
            }
        }
        waits
    }

    /// Takes out the queued requests whose shards or senders have left, in their order.
    pub fn withdraw(
        &mut self,
        store: &mut Store,
        has_left: impl Fn(LaneId, &Parcel) -> bool,
    ) -> Vec<(LaneId, Box<Parcel>)> {
        let left = self.queues.withdraw(has_left);
        let left = left.into_iter().map(|(id, queued)| {
            self.end_request(queued.hold, store);
            self.due.push_back(Fetcher::Queue(id));
            (id.from, queued.parcel)
        });
        left.collect()
    }

    #[inline]
    pub(super) fn is_due(&self, has_interpreter: impl FnOnce() -> bool) -> bool {
        !self.due.is_empty() || (!self.scripts.is_empty() && has_interpreter())
    }

    pub(super) fn next(&mut self, store: &mut Store, has_interpreter: bool) -> Option<Fetcher> {
        while let Some(ticket) = store.next_fetched() {
            // The other tickets are those of copies, and of requests that are not first in their queues.
            self.due.extend(self.waiting.remove(&ticket));
        }
        if has_interpreter && let Some(id) = self.scripts.pop_front() {
            return Some(Fetcher::Queue(id));
        }
        let fetcher = self.due.pop_front()?;
        if let Fetcher::Blocked(number, _) = &fetcher {
            self.blocked.remove(number);
        }
        Some(fetcher)
    }
}
