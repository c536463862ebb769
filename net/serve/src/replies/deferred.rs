//! This file keeps the requests that wait at their owner because their replies are long. It runs nothing itself.
//!
//! Later commands of their pipelines may have run on other lanes, so nobody may see that a deferred request is late. Its
//! slot is therefore set aside, and the slot's further requests join its queue. Such a request runs at once if it commutes
//! with all that wait before it. Otherwise it waits if its client or its own reply is the cause of a wait, and in all
//! other cases the whole queue runs, however long the replies are (`forced.rs`).

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use foldhash::fast::FixedState;
use ringlane_base::{KeyHash, LaneId, Slot};
use ringlane_command::{CommandError, RoutedKey};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_locks::Stamp;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};

use crate::replies::allowance::UNASKED_BYTES_MAX;
use crate::replies::forced::{ForcedReplies, OldValue};

/// The reply to a request whose offer was declined.
pub const CLIENT_GONE: CommandError = CommandError::Fixed("ERR The client has disconnected");

/// The number of scripts whose long replies a lane remembers.
const LONG_SCRIPTS_MAX: usize = 64;

/// The sender of a request, and the address by which it fetches the reply.
pub type Ticket = (LaneId, ReturnTo);

/// What decides whether two requests of one slot commute.
#[derive(Clone, Copy)]
pub struct Use {
    /// None if the request has several keys.
    pub key: Option<KeyHash>,
    pub writes: bool,
    pub client: (LaneId, u16),
    /// The reply is known to exceed the allowance.
    pub is_long: bool,
    /// It is a read of one key that can wait for a fetch, and needs nothing but the value.
    pub takes_old_value: bool,
}

impl Use {
    /// Whether the reads of this key behind the request may get the same old value as those before it.
    fn allows_old_value_of(self, key: KeyHash) -> bool {
        if self.writes {
            return !rule::holds(Rule::OldValueEndsAtWrite);
        }
        self.takes_old_value || self.key.is_some_and(|own| own != key)
    }

    fn takes_old_value_of(self, key: KeyHash) -> bool {
        self.takes_old_value && self.key == Some(key)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The request has joined a queue, and may turn out to be short.
    Joined,
    Offered,
    Fetched,
    /// Its client has left.
    Declined,
}

pub struct Entry {
    pub ticket: Ticket,
    pub parcel: Box<Parcel>,
    pub stamp: Stamp,
    pub uses: Use,
    pub stage: Stage,
    /// Set for a read that has left its queue.
    pub old_value: Option<Arc<OldValue>>,
}

#[derive(Default)]
struct Queue {
    entries: VecDeque<Entry>,
    is_forced: bool,
    is_due: bool,
    forced_replies: ForcedReplies,
}

/// One pass over the queue of a slot.
pub struct Scan {
    slot: Slot,
    /// In the layout `spread`, only the requests of one client have an order.
    is_order_shared: bool,
    /// The keys and clients of the entries that stay, and the keys that those write. None stands for several keys.
    used: HashSet<(Option<KeyHash>, (LaneId, u16)), FixedState>,
    clients: HashSet<(LaneId, u16), FixedState>,
    keys: HashMap<Option<KeyHash>, bool, FixedState>,
    has_writes: bool,
    /// The entries that stay and are not in those tables yet. Most scans follow a fetch, and never need the tables.
    unindexed: Vec<Use>,
}

impl Scan {
    pub fn new(slot: Slot, is_order_shared: bool) -> Self {
        let (used, clients, keys, unindexed) = Default::default();
        Self { slot, is_order_shared, used, clients, keys, has_writes: false, unindexed }
    }

    fn keep(&mut self, uses: Use) {
        self.unindexed.push(uses);
    }

    fn index(&mut self) {
        self.used.reserve(self.unindexed.len());
        self.clients.reserve(self.unindexed.len());
        for Use { key, writes, client, .. } in self.unindexed.drain(..) {
            self.used.insert((key, client));
            self.clients.insert(client);
            *self.keys.entry(key).or_default() |= writes;
            self.has_writes |= writes;
        }
    }

    /// Whether a request of this client stays.
    fn has_client(&mut self, client: (LaneId, u16)) -> bool {
        self.index();
        self.clients.contains(&client)
    }

    /// Whether a request has to follow one that stays. A client's reads of one key keep their order too, because the key
    /// may expire in between.
    fn conflicts(&mut self, Use { key, writes, client, .. }: Use) -> bool {
        self.index();
        if key.is_none() {
            let has_others = self.has_writes || (writes && !self.keys.is_empty());
            return self.clients.contains(&client) || (self.is_order_shared && has_others);
        }
        [key, None].into_iter().any(|key| {
            self.used.contains(&(key, client))
                || (self.is_order_shared && self.keys.get(&key).is_some_and(|it| *it || writes))
        })
    }
}

pub struct Deferred {
    queues: HashMap<Slot, Queue>,
    /// The requests whose connections send nothing until they are answered, that have no key, or that have an old value.
    /// They need no slot.
    unordered: HashMap<Ticket, Entry>,
    offered: HashMap<Ticket, Slot>,
    due: VecDeque<Slot>,
    due_unordered: VecDeque<Entry>,
    /// The slot that is being scanned, and the position of its next entry.
    cursor: Option<(Slot, usize)>,
    /// The recent length of each script's replies, if they were long, by a hash of the script.
    long_scripts: HashMap<u64, usize>,
    /// The allowance at depth 1. Only simulations change it.
    unasked_bytes: usize,
    /// The length of the reply that was discarded last.
    discarded_bytes: Option<usize>,
}

impl Default for Deferred {
    fn default() -> Self {
        Self {
            queues: HashMap::new(),
            unordered: HashMap::new(),
            offered: HashMap::new(),
            due: VecDeque::new(),
            due_unordered: VecDeque::new(),
            cursor: None,
            long_scripts: HashMap::new(),
            unasked_bytes: UNASKED_BYTES_MAX,
            discarded_bytes: None,
        }
    }
}

impl Deferred {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.unordered.is_empty() && self.due_unordered.is_empty()
    }

    #[inline]
    pub fn is_due(&self) -> bool {
        !self.due.is_empty() || !self.due_unordered.is_empty()
    }

    /// Whether a reply of this length exceeds the allowance of this depth.
    #[inline(always)]
    pub fn exceeds(&self, bytes: usize, depth: u8) -> bool {
        bytes * usize::from(depth) > self.unasked_bytes
    }

    #[cfg(test)]
    pub fn set_unasked_bytes(&mut self, bytes: usize) {
        self.unasked_bytes = bytes;
    }

    pub fn note_discarded(&mut self, bytes: usize) {
        self.discarded_bytes = Some(bytes);
    }

    /// Returns the length of the reply that has just been discarded, if any.
    pub fn take_discarded(&mut self) -> Option<usize> {
        self.discarded_bytes.take()
    }

    /// Adds an entry. One that has just been taken from its queue gets its place back.
    pub fn add(&mut self, slot: Option<Slot>, entry: Entry) {
        let Some(slot) = slot else {
            self.unordered.insert(entry.ticket, entry);
            return;
        };
        let entries = &mut self.queues.entry(slot).or_default().entries;
        if entry.stage == Stage::Joined {
            entries.push_back(entry);
            return self.schedule(slot);
        }
        self.offered.insert(entry.ticket, slot);
        let cursor = self.cursor.filter(|(scanned, _)| *scanned == slot);
        entries.insert(cursor.map_or(0, |(_, position)| position), entry);
    }

    /// Has all requests in the queue of a slot run at its next scan.
    pub fn force(&mut self, slot: Slot) {
        self.queues.entry(slot).and_modify(|queue| queue.is_forced = true);
    }

    /// Lets the reply of a forced read share its memory with an equal one of its queue.
    #[cold]
    pub fn share_forced_reply(&mut self, slot: Slot, request: &Request, reply: &mut ReplyBuffer) {
        if let Some(queue) = self.queues.get_mut(&slot) {
            queue.forced_replies.add(request, reply);
        }
    }

    /// If the forced reads of a key have had different replies, estimates the bytes of replies that an old value would save.
    /// Returns None unless that exceeds the allowance of one request.
    pub fn bytes_saved_by_old_value(&mut self, key: RoutedKey) -> Option<usize> {
        let queue = self.queues.get_mut(&key.slot)?;
        let mean_bytes = queue.forced_replies.take_mean_bytes(key.hash)?;
        let uses = queue.entries.iter().map(|it| it.uses);
        let reads = uses
            .take_while(|it| it.allows_old_value_of(key.hash))
            .filter(|it| it.takes_old_value_of(key.hash));
        Some(reads.count().saturating_mul(mean_bytes)).filter(|bytes| self.exceeds(*bytes, 1))
    }

    /// Gives an old value to the next reads of its key, up to the first that `accepts` refuses. Returns the senders and the
    /// addresses of those that still need an offer.
    pub fn detach_reads(
        &mut self,
        key: RoutedKey,
        old_value: &Arc<OldValue>,
        accepts: impl Fn(&Entry) -> bool,
    ) -> Vec<(LaneId, ReturnTo)> {
        let Some(queue) = self.queues.get_mut(&key.slot) else { return Vec::new() };
        let (mut is_open, mut unoffered) = (true, Vec::new());
        for mut entry in std::mem::take(&mut queue.entries) {
            let is_read = entry.uses.takes_old_value_of(key.hash);
            is_open &= entry.uses.allows_old_value_of(key.hash) && (!is_read || accepts(&entry));
            if !is_open || !is_read {
                queue.entries.push_back(entry);
                continue;
            }
            self.offered.remove(&entry.ticket);
            entry.old_value = Some(Arc::clone(old_value));
            if entry.stage == Stage::Joined {
                entry.stage = Stage::Offered;
                unoffered.push((entry.ticket.0, entry.parcel.requests[0].return_to));
            }
            if entry.stage == Stage::Offered {
                self.unordered.insert(entry.ticket, entry);
            } else {
                self.due_unordered.push_back(entry);
            }
        }
        unoffered
    }

    /// Has the queue of a slot scanned.
    pub fn schedule(&mut self, slot: Slot) {
        let Some(queue) = self.queues.get_mut(&slot) else { return };

        if !std::mem::replace(&mut queue.is_due, true) {
            self.due.push_back(slot);
        }
    }

    /// Takes the sender's response to an offer. The request may have run meanwhile.
    pub fn on_response(&mut self, ticket: Ticket, stage: Stage) {
        if let Some(entry) = self.unordered.remove(&ticket) {
            self.due_unordered.push_back(Entry { stage, ..entry });
        } else if let Some(slot) = self.offered.remove(&ticket) {
            let entries = self.queues.get_mut(&slot).into_iter().flat_map(|it| &mut it.entries);
            entries.filter(|it| it.ticket == ticket).take(1).for_each(|it| it.stage = stage);
            self.schedule(slot);
        }
    }

    /// Has the requests run whose sender and slot match, and with them all others in their queues.
    pub fn force_all(&mut self, matches: impl Fn(LaneId, Option<Slot>) -> bool) {
        let is_match = |entry: &Entry| {
            matches(entry.ticket.0, entry.parcel.requests[0].routed.map(|key| key.slot))
        };
        self.due_unordered
            .extend(self.unordered.extract_if(|_, it| is_match(it)).map(|(_, it)| it));
        let queues = self.queues.iter().filter(|(_, queue)| queue.entries.iter().any(is_match));
        let mut slots: Vec<Slot> = queues.map(|(slot, _)| *slot).collect();
        slots.sort_unstable();
        for slot in slots {
            self.force(slot);
            self.schedule(slot);
        }
    }

    /// Drops the requests of a peer that is lost. It repeats them, or reports that their outcome is unknown.
    pub fn forget(&mut self, peer: LaneId) {
        self.unordered.retain(|(from, _), _| *from != peer);
        self.offered.retain(|(from, _), _| *from != peer);
        self.due_unordered.retain(|it| it.ticket.0 != peer);
        for (slot, queue) in &mut self.queues {
            queue.entries.retain(|it| it.ticket.0 != peer);
            if !std::mem::replace(&mut queue.is_due, true) {
                self.due.push_back(*slot);
            }
        }
    }

    pub fn next_unordered(&mut self) -> Option<Entry> {
        self.due_unordered.pop_front()
    }

    /// Returns the next slot whose queue has to be scanned. `end_scan` must follow.
    pub fn begin_scan(&mut self) -> Option<Slot> {
        let slot = self.due.pop_front()?;
        self.queues.entry(slot).and_modify(|queue| queue.is_due = false);
        self.cursor = Some((slot, 0));
        Some(slot)
    }

    /// Takes the next request that may run. Unless its stage is `Joined`, it must not be deferred again.
    pub fn next_in(&mut self, scan: &mut Scan) -> Option<Entry> {
        let (queue, (_, position)) = self.queues.get_mut(&scan.slot).zip(self.cursor.as_mut())?;
        while !queue.is_forced {
            let Entry { stage, uses, .. } = *queue.entries.get(*position)?;
            let is_joined = stage == Stage::Joined;
            // An offered request commutes with all before it.
            let conflicts =
                is_joined && scan.conflicts(uses) && rule::holds(Rule::DeferredKeepsOrder);
            if stage != Stage::Offered && !conflicts {
                return queue.entries.remove(*position);
            }
            queue.is_forced = is_joined && !uses.is_long && !scan.has_client(uses.client);
            scan.keep(uses);
            *position += 1;
        }
        let mut entry = queue.entries.pop_front()?;
        self.offered.remove(&entry.ticket);
        if entry.stage == Stage::Joined {
            entry.stage = Stage::Offered;
        }
        Some(entry)
    }

    /// Returns true if the slot's queue is empty, and has been removed.
    pub fn end_scan(&mut self) -> bool {
        let Some((slot, _)) = self.cursor.take() else { return false };
        self.queues.get(&slot).is_some_and(|it| it.entries.is_empty())
            && self.queues.remove(&slot).is_some()
    }

    #[inline]
    pub fn knows_long_scripts(&self) -> bool {
        !self.long_scripts.is_empty()
    }

    /// A script cannot be run again, so the length of its reply is taken from its last runs.
    pub fn script_reply_bytes(&self, script: u64) -> usize {
        self.long_scripts.get(&script).copied().unwrap_or(0)
    }

    pub fn note_script_reply(&mut self, script: u64, bytes: usize) {
        let bytes = bytes.max(self.long_scripts.remove(&script).unwrap_or(0) / 2);
        if self.exceeds(bytes, u8::MAX) {
            if self.long_scripts.len() == LONG_SCRIPTS_MAX {
                self.long_scripts.clear();
            }
            self.long_scripts.insert(script, bytes);
        }
    }
}
