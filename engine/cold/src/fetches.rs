//! This module tracks fetches and tickets. A fetch is one cold value that is being read or has been read, and it lasts
//! as long as a ticket refers to it. All tickets that want a value share one fetch. A ticket may also wait for long
//! values to be decompressed (`engine/compression/src/reads.rs`).

use std::collections::BTreeSet;

use bytes::Bytes;
use ringlane_entries::table::stored::{Codec, ColdValue};
use ringlane_entries::tickets::{FetchFor, FetchId, FetchTicket, TicketId, Tickets};
use smallvec::SmallVec;

use crate::record::Record;

type Map<K, V> = hashbrown::HashMap<K, V, foldhash::fast::FixedState>;

/// The tables shrink to this capacity when the last ticket is released.
const IDLE_CAPACITY: usize = 256;

/// A cold value, with what finds its entry.
pub struct Target {
    pub value: ColdValue,
    physical: u8,
    key: SmallVec<u8, 48>,
}

impl Target {
    pub fn record(&self) -> Record<'_> {
        Record { physical: self.physical, key: &self.key, value_len: self.value.len as usize }
    }
}

enum State {
    Pending,
    Held {
        bytes: Bytes,
        memory_bytes: usize,
    },
    /// No entry has the value any more.
    Obsolete,
}

struct Fetch {
    target: Target,
    state: State,
    tickets: SmallVec<TicketId, 2>,
    has_timed_out: bool,
    is_for_client: bool,
}

struct Ticket {
    /// None for a ticket of the store itself, which is not announced when it is fetched.
    purpose: Option<FetchFor>,
    fetches: SmallVec<FetchId, 2>,
    pending: usize,
}

#[derive(Default)]
pub(crate) struct Fetches {
    all: Map<FetchId, Fetch>,
    /// The fetches that are not obsolete.
    by_offset: Map<u64, FetchId>,
    /// The pending fetches whose reads have not begun, and the length of their values.
    queue: BTreeSet<FetchId>,
    queued_bytes: usize,
    /// The pending fetches that wait for a stall to end.
    parked: BTreeSet<FetchId>,
    held_bytes: usize,
    tickets: Map<TicketId, Ticket>,
    /// The tickets whose last pending fetch has ended, until they are taken or released.
    announced: BTreeSet<TicketId>,
    /// The fetches of long compressed values that have ceased to be pending, until they are taken.
    ended_long: Vec<FetchId>,
    last_id: u64,
}

impl Fetches {
    pub fn open(&mut self, purpose: Option<FetchFor>) -> FetchTicket {
        self.last_id += 1;
        let id = TicketId(self.last_id);
        self.tickets.insert(id, Ticket { purpose, fetches: SmallVec::new(), pending: 0 });
        FetchTicket::new(id)
    }

    /// Adds a value to a ticket, and queues its read unless another ticket has it.
    pub fn add(&mut self, ticket: &FetchTicket, record: Record<'_>, value: ColdValue) -> FetchId {
        let id = *self.by_offset.entry(value.offset).or_insert_with(|| {
            self.last_id += 1;
            FetchId(self.last_id)
        });
        let fetch = self.all.entry(id).or_insert_with(|| {
            self.queue.insert(id);
            self.queued_bytes += record.value_len;
            let target =
                Target { value, physical: record.physical, key: SmallVec::from(record.key) };
            Fetch {
                target,
                state: State::Pending,
                tickets: SmallVec::new(),
                has_timed_out: false,
                is_for_client: false,
            }
        });
        if let Err(position) = fetch.tickets.binary_search(&ticket.id()) {
            fetch.tickets.insert(position, ticket.id());
            let holder = self.tickets.get_mut(&ticket.id()).expect("the ticket is of this store");
            holder.fetches.push(id);

            fetch.is_for_client |= holder.purpose == Some(FetchFor::Client);
            if matches!(fetch.state, State::Pending) {
                holder.pending += 1;
                self.announced.remove(&ticket.id());
            }
        }
        id
    }

    /// Returns the values that may be promoted, which are those that a client's ticket was the last to hold. A promotion may
    /// spill other values, and a full sync must not record such effects between its parts.
    #[allow(clippy::needless_pass_by_value, reason = "a ticket is released once")]
    pub fn release(&mut self, ticket: FetchTicket) -> SmallVec<(Target, Bytes), 1> {
        let holder = self.tickets.remove(&ticket.id()).expect("the ticket is of this store");
        self.announced.remove(&ticket.id());
        let mut released = SmallVec::new();
        for id in holder.fetches {
            let fetch = self.all.get_mut(&id).expect("a ticket keeps its fetches");
            fetch.tickets.remove(fetch.tickets.partition_point(|it| *it < ticket.id()));

            if fetch.tickets.is_empty() {
                let state = self.set_state(id, State::Obsolete);
                let fetch = self.all.remove(&id).expect("it was just found");
                if let (State::Held { bytes, .. }, Some(FetchFor::Client)) = (state, holder.purpose)
                {
                    released.push((fetch.target, bytes));
                }
            }
        }
        if self.tickets.is_empty() {
            self.all.shrink_to(IDLE_CAPACITY);
            self.by_offset.shrink_to(IDLE_CAPACITY);
            self.tickets.shrink_to(IDLE_CAPACITY);
        }
        released
    }

    pub fn is_fetched(&self, ticket: &FetchTicket) -> bool {
        self.tickets[&ticket.id()].pending == 0
    }

    pub fn is_for_client(&self, ticket: &FetchTicket) -> bool {
        self.tickets[&ticket.id()].purpose == Some(FetchFor::Client)
    }

    #[inline]
    pub fn has_announced(&self) -> bool {
        !self.announced.is_empty()
    }

    pub fn take_announced(&mut self) -> Option<TicketId> {
        self.announced.pop_first()
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The bytes of a value, if a ticket holds them.
    pub fn get(&self, value: ColdValue) -> Option<&Bytes> {
        self.held(self.id_of(value)?)
    }

    /// Whether a ticket holds a value or waits for it.
    pub fn is_wanted(&self, value: ColdValue) -> bool {
        self.by_offset.contains_key(&value.offset)
    }

    /// The target of a fetch that still waits for its value.
    pub fn pending(&self, id: FetchId) -> Option<&Target> {
        self.all.get(&id).filter(|it| matches!(it.state, State::Pending)).map(|it| &it.target)
    }

    pub(crate) fn first_queued(&self) -> Option<(FetchId, &Target)> {
        self.queue.first().map(|id| (*id, &self.all[id].target))
    }

    /// The length of the value that is read next, if a client waits for it.
    pub fn next_client_bytes(&self) -> Option<usize> {
        let fetch = &self.all[self.queue.first()?];
        fetch.is_for_client.then_some(fetch.target.value.len as usize)
    }

    /// Sets a pending fetch aside, unless a client waits for it or this is the second of its reads that has timed out.
    pub fn park(&mut self, id: FetchId) -> bool {
        let Some(fetch) = self.all.get_mut(&id).filter(|it| matches!(it.state, State::Pending))
        else {
            return false;
        };
        if fetch.is_for_client
            || (!self.queue.contains(&id) && std::mem::replace(&mut fetch.has_timed_out, true))
        {
            return false;
        }
        self.dequeue(id);
        self.parked.insert(id)
    }

    /// Queues the parked fetches again.
    pub fn unpark(&mut self) {
        while let Some(id) = self.parked.pop_first() {
            self.queue.insert(id);
            self.queued_bytes += self.all[&id].target.value.len as usize;
        }
    }

    pub fn dequeue(&mut self, id: FetchId) {
        self.parked.remove(&id);
        if self.queue.remove(&id) {
            self.queued_bytes -= self.all[&id].target.value.len as usize;
        }
    }

    /// Gives a fetch the value that was read for it, if it is still pending.
    pub fn deliver(&mut self, id: FetchId, bytes: Bytes, memory_bytes: usize) {
        if self.pending(id).is_some() {
            self.set_state(id, State::Held { bytes, memory_bytes });
        }
    }

    /// Gives a fetch a copy of a value that is at hand, if it is still pending.
    pub fn deliver_copy(&mut self, id: FetchId, bytes: &[u8]) {
        if self.pending(id).is_some() {
            self.set_state(
                id,
                State::Held { bytes: Bytes::copy_from_slice(bytes), memory_bytes: bytes.len() },
            );
        }
    }

    /// Follows a value that compaction has moved.
    pub fn relocate(&mut self, from: u64, to: ColdValue, bytes: &[u8]) {
        if let Some(id) = self.by_offset.remove(&from) {
            self.by_offset.insert(to.offset, id);
            self.all.get_mut(&id).expect("it has an offset").target.value = to;
            self.deliver_copy(id, bytes);
        }
    }

    /// Ends the fetch of a value that no entry has any more, if there is one.
    pub fn forget(&mut self, value: ColdValue) {
        if let Some(&id) = self.by_offset.get(&value.offset) {
            self.set_state(id, State::Obsolete);
        }
    }

    /// Moves a fetch to a later state, and returns the previous one.
    fn set_state(&mut self, id: FetchId, state: State) -> State {
        self.dequeue(id);
        let fetch = self.all.get_mut(&id).expect("the caller has found it");
        let before = std::mem::replace(&mut fetch.state, state);
        match before {
            State::Pending => {
                if fetch.target.value.codec.is_some_and(Codec::is_long) {
                    self.ended_long.push(id);
                }
                for id in &fetch.tickets {
                    let ticket =
                        self.tickets.get_mut(id).expect("a released ticket has left its fetches");
                    ticket.pending -= 1;
                    if ticket.pending == 0 && ticket.purpose.is_some() {
                        self.announced.insert(*id);
                    }
                }
            }
            State::Held { memory_bytes, .. } => self.held_bytes -= memory_bytes,
            // Another value may have its offset by now.
            State::Obsolete => return before,
        }
        if let State::Held { memory_bytes, .. } = fetch.state {
            self.held_bytes += memory_bytes;
        } else {
            self.by_offset.remove(&fetch.target.value.offset);
        }
        before
    }
}

impl Tickets for Fetches {
    fn begin_wait(&mut self, ticket: TicketId) {
        self.tickets.get_mut(&ticket).expect("the ticket is of this store").pending += 1;
        self.announced.remove(&ticket);
    }

    fn end_wait(&mut self, id: TicketId) {
        let ticket = self.tickets.get_mut(&id).expect("a released ticket waits for nothing");
        ticket.pending -= 1;
        if ticket.pending == 0 {
            self.announced.insert(id);
        }
    }

    #[inline]
    fn has_ended_long(&self) -> bool {
        !self.ended_long.is_empty()
    }

    fn take_ended_long(&mut self) -> Option<FetchId> {
        self.ended_long.pop()
    }

    fn id_of(&self, value: ColdValue) -> Option<FetchId> {
        self.by_offset.get(&value.offset).copied()
    }

    fn is_pending(&self, id: FetchId) -> bool {
        self.pending(id).is_some()
    }

    fn held(&self, id: FetchId) -> Option<&Bytes> {
        match &self.all.get(&id)?.state {
            State::Held { bytes, .. } => Some(bytes),
            State::Pending | State::Obsolete => None,
        }
    }
}
