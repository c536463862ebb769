//! This module defines the messages that lock slots and claim keys. A command that needs exclusive access to keys of
//! other lanes requests them and their values, and later returns both. In `net/locks`, `locks.rs` decides which command
//! gets a slot, and `slot_acquire.rs` decides what a command asks for.

pub mod keys;

use bytes::Bytes;
use ringlane_base::{Database, LaneId, Now, SLOT_COUNT, Slot};
use ringlane_cluster_copies::stream::StreamTicket;
use ringlane_io::ring::ConnectionId;
use ringlane_store::{AccessOptions, Detail, Effects, Exported, Stamp};

use self::keys::KeyList;
use crate::moment::Moment;
use crate::parcel::Named;
use crate::waits::{Attempted, Number, ReadyKey, WatchId};

pub const WORDS: usize = SLOT_COUNT / 64;

const _: () = assert!(SLOT_COUNT.is_multiple_of(64));

/// A set of slots.
pub struct SlotSet([u64; WORDS]);

impl Default for SlotSet {
    #[inline]
    fn default() -> Self {
        Self([0; WORDS])
    }
}

impl SlotSet {
    #[inline]
    pub fn add(&mut self, slot: Slot) {
        self.0[slot.index() / 64] |= 1 << (slot.index() % 64);
    }

    pub fn of_words(word: impl FnMut(usize) -> u64) -> Self {
        Self(std::array::from_fn(word))
    }

    #[inline]
    pub fn add_all(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(own, bits)| *own |= bits);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0 == [0; WORDS]
    }

    #[inline]
    pub fn remove(&mut self, slot: Slot) {
        self.0[slot.index() / 64] &= !(1 << (slot.index() % 64));
    }

    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() / 64] >> (slot.index() % 64) & 1 == 1
    }

    /// Iterates over the slots in ascending order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Slot> {
        self.0.iter().enumerate().flat_map(|(word, bits)| {
            (0..64).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| {
                Slot::new((word * 64 + bit) as u16).expect("below the count by the set's size")
            })
        })
    }
}

/// The kind of a `LockRequest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Locks the slots, after the commands that requested them earlier.
    Take,
    /// Like `Take`, for the script with the permit, which already holds other slots.
    TakeLate,
    /// Requests an answer once all slots are free at the same time, or after a long wait. It locks nothing.
    Look,
}

/// The answer of a lane to an `Ask`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Taken,
    /// No slot was locked. The command must release its slots on other lanes, so that the script with the permit can
    /// proceed.
    GaveWay,
    /// All slots are free. The answer to `Ask::Look`.
    Free,
}

/// Identifies a command that holds or requests slots. The value is its index among the coordinators or the bulk
/// commands of the lane that runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Coordinator(u32),
    BulkCommand(u32),
}

/// A checked-out key and its current value, as they are returned to the owning lane. `None` means that the key was
/// deleted.
pub type Returned = (Named, Option<Exported>);

/// A request by a multi-lane command for exclusive access to slots or keys of one lane.
pub struct LockRequest {
    pub holder: Holder,
    /// The index of this lane among the command's lanes.
    pub group: usize,
    pub ask: Ask,
    /// The slots to lock, sorted and without duplicates. It is empty if they are already held and only entries are
    /// needed.
    pub slots: Vec<Slot>,
    pub keys: KeyList,
    /// The command needs only its `keys`, and claims them instead of `slots`.
    pub claims: bool,
    /// If set, the grant reports whether a key of this WATCH was touched before the slots were locked.
    pub watch: Option<WatchId>,
    /// The id of a blocked command that is retrying. The grant reports the keys that satisfy it.
    pub waiter: Option<Number>,
    /// Whether the command has the permit, and so keeps its slots until it finishes.
    pub has_permit: bool,
    /// The start time of a running transaction or script, against which its keys' expiries are checked.
    pub now: Option<Now>,
    /// When the request reached its lane, which sets this.
    pub moment: Moment,
}

impl LockRequest {
    /// Creates a request for the entries of keys whose slots the command already holds.
    #[inline]
    pub fn of_entries(holder: Holder, keys: KeyList) -> Self {
        Self {
            holder,
            group: 0,
            ask: Ask::Take,
            slots: Vec::new(),
            keys,
            claims: false,
            watch: None,
            waiter: None,
            has_permit: false,
            now: None,
            moment: Moment::default(),
        }
    }
}

/// The answer to a `LockRequest`.
pub struct Grant {
    pub holder: Holder,
    pub group: usize,
    pub answer: Answer,
    /// The keys of the request. If the slots were granted, each existing key carries its entry.
    pub keys: KeyList,
    /// A key that the client watches was touched.
    pub touched: bool,
    /// The keys that satisfy `LockRequest::waiter`.
    pub ready: Vec<ReadyKey>,
    pub moment: Moment,
    /// How much detail the command must record about its changes for the granting lane, for example to replicate them.
    pub listens: Detail,
    /// The command's stamps must be greater than this one.
    pub clock: Stamp,
    /// The time that the lane used to omit expired keys.
    pub now: Now,
    /// The number and the length of the cold values among the entries.
    pub cold_values: u64,
    pub cold_bytes: usize,
    /// Whether the cold values were too large. The entries then hold stubs, and the commands must not run.
    pub is_refused: bool,
}

impl Grant {
    /// Creates a grant that only returns the request's keys, with defaults in the other fields.
    #[inline]
    pub fn to(request: LockRequest, answer: Answer) -> Self {
        Self {
            holder: request.holder,
            group: request.group,
            answer,
            keys: request.keys,
            touched: false,
            ready: Vec::new(),
            moment: request.moment,
            listens: Detail::Nothing,
            clock: Stamp(0),
            now: Now::default(),
            cold_values: 0,
            cold_bytes: 0,
            is_refused: false,
        }
    }
}

/// The changes that commands have made to one lane's keys and, after the last command, the slots to unlock.
#[derive(Default)]
pub struct Release {
    pub slots: Vec<Slot>,
    /// The keys of the commands. Those that were checked out have their new states.
    pub keys: KeyList,
    /// Whether to release the claims on `keys`, which the command took with `LockRequest::claims`.
    pub ends_claims: bool,
    /// If set, the key-value pairs in `keys` are written with these access options.
    pub writes_pairs: Option<AccessOptions>,
    /// The changes that led to the new states, in the detail that `Grant::listens` asked for.
    pub effects: Effects,
    /// The client that sent the command, if it uses tracking.
    pub writer: Option<(LaneId, ConnectionId)>,
    /// The outcome, if this is a blocking command that has just tried to run.
    pub attempted: Option<Attempted>,
    /// The moment to which the changes belong, if that is not the present.
    pub moment: Option<Moment>,
    /// In the layout `single`, the position in the replication stream for all changes to the released slots or keys.
    pub ticket: Option<StreamTicket>,
}

/// A key that a command asks another lane about.
pub struct Asked {
    /// The position of the key among the command's lookups.
    pub index: usize,
    pub name: Box<[u8]>,
    pub field: Option<Bytes>,
}

/// A command's request for the values of keys on one lane. That lane looks up as many as fit in one slice, and returns
/// the request with their values.
pub struct LookUp {
    /// The index of the command's coordinator on the requesting lane.
    pub coordinator: u32,
    pub database: Database,
    pub access_options: AccessOptions,
    /// See `LockRequest::now`.
    pub now: Option<Now>,
    pub asked: Vec<Asked>,
    /// The values found so far, which correspond to a prefix of `asked`.
    pub found: Vec<Option<Bytes>>,
    /// The total size of the cold values in `found`.
    pub cold_bytes: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_of_slots_gives_them_ascending_and_once() {
        let mut set = SlotSet::default();
        for number in [16383, 5, 64, 5, 0] {
            set.add(Slot::new(number).expect("a slot"));
        }
        let found: Vec<u16> = set.iter().map(Slot::number).collect();
        assert_eq!(found, [0, 5, 64, 16383]);
    }
}
