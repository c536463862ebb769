//! This module defines the messages that lock slots and claim keys. A command that needs exclusive access to keys of
//! other lanes requests them and their values, and later returns both. `locks` decides which command gets a slot, and
//! `slot_acquire` decides what a command asks for.

pub mod keys;

use bytes::Bytes;
use ringlane_base::{Database, LaneId, Now, SLOT_COUNT, Slot};
use ringlane_cluster_copies::stream::StreamTicket;
use ringlane_io::ring::ConnectionId;
use ringlane_store::{AccessOptions, Detail, Effects, Exported, Stamp};

use self::keys::KeyList;
use crate::parcel::Named;
use crate::waits::{Attempted, Number, WatchId};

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

    /// Ascending.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Slot> {
        self.0.iter().enumerate().flat_map(|(word, bits)| {
            (0..64).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| {
                Slot::new((word * 64 + bit) as u16).expect("below the count by the set's size")
            })
        })
    }
}

/// What a command asks of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// To take the slots, after the commands that have asked earlier.
    Take,
    /// The same for the script with the permit, which holds other slots already.
    TakeLate,
    /// To answer once all slots are free at one moment, or have not been for a long time. None is taken.
    Look,
}

/// The answer of a lane to an `Ask`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Taken,
    /// No slot is taken, and the command must give back those of other lanes, for the script with the permit.
    GaveWay,
    /// All slots are free. The answer to `Ask::Look`.
    Free,
}

/// The command that holds slots, by its number at the lane that runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Coordinator(u32),
    BulkCommand(u32),
}

/// A checked-out key and its current value on their way back. None means that the key was deleted.
pub type Returned = (Named, Option<Exported>);

/// The slots or keys of one lane that a command over several lanes needs to itself.
pub struct LockRequest {
    pub holder: Holder,
    /// The position of the lane among those of the command.
    pub group: usize,
    pub ask: Ask,
    /// Ascending, no duplicates. Empty if the slots were granted before and only entries are
    /// wanted.
    pub slots: Vec<Slot>,
    pub keys: KeyList,
    /// The command needs only its `keys`, and claims them instead of `slots`.
    pub claims: bool,
    /// Once the slots are held, the grant says whether one of this client's marks was touched.
    pub watch: Option<WatchId>,
    /// The number of a command that has waited for its keys: the grant says whether it may try now.
    pub waiter: Option<Number>,
    /// The command has the permit, and keeps the slots that it gets to its end.
    pub has_permit: bool,
    /// The time of a transaction or script that has begun to run. Its keys expire by that.
    pub now: Option<Now>,
}

impl LockRequest {
    /// A request for entries alone, whose slots the command holds.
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
        }
    }
}

/// The answer to a `LockRequest`.
pub struct Grant {
    pub holder: Holder,
    pub group: usize,
    pub answer: Answer,
    /// The keys of the request. If their slots are held, those that exist have their entries.
    pub keys: KeyList,
    /// A key that the client watches was touched.
    pub touched: bool,
    /// An older blocked command must try before this one.
    pub behind: bool,
    /// The detail of changes that the listeners of that lane need.
    pub listens: Detail,
    /// The command's stamps must be greater than this one.
    pub clock: Stamp,
    /// The time by which the lane has left out expired keys.
    pub now: Now,
    /// The number and the length of the cold values among the entries.
    pub cold_values: u64,
    pub cold_bytes: usize,
    /// The cold values were too long. Stubs have come instead, and the commands must not run.
    pub is_refused: bool,
}

impl Grant {
    /// An answer that only returns the keys of the request.
    #[inline]
    pub fn to(request: LockRequest, answer: Answer) -> Self {
        Self {
            holder: request.holder,
            group: request.group,
            answer,
            keys: request.keys,
            touched: false,
            behind: false,
            listens: Detail::Nothing,
            clock: Stamp(0),
            now: Now::default(),
            cold_values: 0,
            cold_bytes: 0,
            is_refused: false,
        }
    }
}

/// Commands have run: their changes to this lane, and the slots to free if these were the last.
#[derive(Default)]
pub struct Release {
    pub slots: Vec<Slot>,
    /// The keys of the commands. Those that were checked out have their new states.
    pub keys: KeyList,
    /// Frees the `keys` of a command with `LockRequest::claims`.
    pub ends_claims: bool,
    /// Set if the pairs among the `keys` are to be written, to the traces of their client.
    pub writes_pairs: Option<AccessOptions>,
    /// The changes that led to the new states, for listeners of the lane.
    pub effects: Effects,
    /// The client whose command it was, if it tracks.
    pub writer: Option<(LaneId, ConnectionId)>,
    /// Set for a blocked command that has made an attempt.
    pub attempted: Option<Attempted>,
    /// In the layout `single`, the place in the stream of all changes to the freed slots or keys.
    pub ticket: Option<StreamTicket>,
}

/// A key that a command asks another lane about.
pub struct Asked {
    /// The position of the key among the command's lookups.
    pub index: usize,
    pub name: Box<[u8]>,
    pub field: Option<Bytes>,
}

/// Keys of one lane that a command asks about; comes back with the answers of one slice.
pub struct LookUp {
    /// The command, at the lane that asks.
    pub coordinator: u32,
    pub database: Database,
    pub access_options: AccessOptions,
    /// See `LockRequest::now`.
    pub now: Option<Now>,
    pub asked: Vec<Asked>,
    /// Values found so far, for the first of `asked`.
    pub found: Vec<Option<Bytes>>,
    /// The length of the cold values among them.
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
