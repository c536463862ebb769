//! This file defines the units that are routed between lanes, and finds the slots and shards that each one touches.

use ringlane_base::{Millis, Shard, Slot};
use ringlane_cluster_core::Epoch;
use ringlane_command::keys::keyspace::{ScanRequest, scan_cursor};
use ringlane_command::{Args, Merge};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::Slices;
use ringlane_message::gather::{Broadcast, Gathers, Recipient};
use ringlane_message::lane_message::{Abandoned, RemoteTransaction};
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_store::{cursor_end, cursor_slot};

use crate::nodes::blocking::{self, Timeout};

/// Something that is routed, held or returned as a whole.
pub enum Work {
    /// One request, alone in its parcel.
    Request(Box<Parcel>),
    /// A transaction whose keys are in one slot.
    RemoteTransaction(Box<RemoteTransaction>),
    /// A command on all shards.
    Broadcast(Box<Broadcast>),
}

impl Work {
    /// Returns the slot of the keys, and the epoch under which the work was sent. Work on all shards, or on none, has
    /// no route.
    pub fn route(&self) -> Option<(Slot, Epoch)> {
        match self {
            Self::Request(parcel) => route_of(parcel),
            Self::RemoteTransaction(transaction) => route_of(&transaction.commands),
            Self::Broadcast(_) => None,
        }
    }

    /// Whether `test` holds for every shard that the work touches.
    pub fn all_shards(&self, test: impl Fn(Shard) -> bool) -> bool {
        match self {
            Self::Request(parcel) => {
                let (request, mut words) = (&parcel.requests[0], Slices::new());
                parcel.slices(request, &mut words);
                all_shards_of(request, &words, test)
            }
            Self::RemoteTransaction(_) => {
                self.route().is_none_or(|(slot, _)| test(Shard::of(slot)))
            }
            Self::Broadcast(_) => true,
        }
    }

    /// Returns the commands, unless the work is a command on all shards.
    pub fn commands(&self) -> Option<&Parcel> {
        match self {
            Self::Request(parcel) => Some(parcel),
            Self::RemoteTransaction(transaction) => Some(&transaction.commands),
            Self::Broadcast(_) => None,
        }
    }

    pub fn commands_mut(&mut self) -> Option<&mut Parcel> {
        match self {
            Self::Request(parcel) => Some(parcel),
            Self::RemoteTransaction(transaction) => Some(&mut transaction.commands),
            Self::Broadcast(_) => None,
        }
    }

    /// Returns where the reply goes, if the work is a single request.
    pub fn return_to(&self) -> Option<ReturnTo> {
        match self {
            Self::Request(parcel) => Some(parcel.requests[0].return_to),
            Self::RemoteTransaction(_) | Self::Broadcast(_) => None,
        }
    }

    pub fn is_scan(&self) -> bool {
        matches!(self, Self::Request(parcel) if parcel.requests[0].spec.merge == Merge::Cursor)
    }

    /// Returns the remaining timeout, if the work is a blocking command.
    pub fn blocking_timeout(&self) -> Option<Timeout> {
        match self {
            Self::Request(parcel) => blocking::timeout(parcel),
            Self::RemoteTransaction(_) | Self::Broadcast(_) => None,
        }
    }

    /// Returns when the work began to wait for an owner, if it has waited before.
    pub fn held_since(&self) -> Option<Millis> {
        match self {
            Self::Request(parcel) => parcel.held_since,
            Self::RemoteTransaction(transaction) => transaction.commands.held_since,
            Self::Broadcast(broadcast) => broadcast.since,
        }
    }

    /// Returns the connection that waits for work of this lane. `coordinated` finds it by a transaction's number.
    pub fn client<L>(
        &self,
        gathers: &mut Gathers<L>,
        coordinated: impl FnOnce(u32) -> Option<ConnectionId>,
    ) -> Option<ConnectionId> {
        match self {
            Self::Request(parcel) => match parcel.requests[0].return_to {
                ReturnTo::Place { connection, .. } => Some(connection),
                ReturnTo::Part { gather, .. } => client_of(gathers.find(gather)?.to),
                ReturnTo::Slice { .. } => None,
            },
            Self::RemoteTransaction(transaction) => coordinated(transaction.coordinator),
            Self::Broadcast(broadcast) => client_of(broadcast.to),
        }
    }

    /// Whether work from a lane of this node is among what that lane has abandoned.
    pub fn is_among(&self, abandoned: &Abandoned) -> bool {
        match self {
            Self::Request(parcel) => abandoned.includes(parcel.requests[0].return_to),
            Self::RemoteTransaction(transaction) => {
                abandoned.remote_transaction == Some(transaction.coordinator)
            }
            Self::Broadcast(_) => false,
        }
    }
}

pub fn client_of(recipient: Recipient) -> Option<ConnectionId> {
    match recipient {
        Recipient::Place { connection, .. } => Some(connection),
        Recipient::Step { .. } | Recipient::Script(_) | Recipient::Round(_) | Recipient::Nobody => {
            None
        }
    }
}

/// Whether none of these commands changes anything, so that they can be repeated.
pub fn only_reads(commands: &Parcel) -> bool {
    commands.requests.iter().all(|request| !request.spec.may_replicate())
}

/// Copies one request of a parcel into a parcel of its own.
pub fn copy_alone(parcel: &Parcel, request: Request) -> Box<Parcel> {
    let mut alone = Box::<Parcel>::default();
    parcel.copy_to(&mut alone, request, 0..request.arguments());
    (alone.held_since, alone.left_ms) = (parcel.held_since, parcel.left_ms);
    alone
}

/// Returns the slot of commands whose keys are in one slot, and the epoch under which they were sent.
pub fn route_of(commands: &Parcel) -> Option<(Slot, Epoch)> {
    commands.requests.iter().find_map(|request| Some((slot_in(commands, request)?, request.epoch)))
}

/// Like `slot_of`, for a request of this parcel.
pub fn slot_in(parcel: &Parcel, request: &Request) -> Option<Slot> {
    request.routed.map(|key| key.slot).or_else(|| {
        let mut words = Slices::new();
        parcel.slices(request, &mut words);
        slot_of(request, words.len(), |index| words[index])
    })
}

/// Returns the slot of a request's keys. For a SCAN it is the slot at which the cursor starts.
#[inline]
pub fn slot_of<'a>(
    request: &Request,
    count: usize,
    word: impl Fn(usize) -> &'a [u8],
) -> Option<Slot> {
    if let Some(routed) = request.routed {
        return Some(routed.slot);
    }
    if request.spec.merge == Merge::Cursor {
        return scan_cursor(word(1)).ok().map(cursor_slot);
    }
    let mut keys = request.spec.key_positions(count, &word);
    keys.next().map(|index| Slot::of(word(index)))
}

/// Whether `test` holds for every shard that a request touches.
pub fn all_shards_of(request: &Request, words: &[&[u8]], test: impl Fn(Shard) -> bool) -> bool {
    if request.spec.merge == Merge::Cursor {
        return scanned(words).all(test);
    }
    let slot = slot_of(request, words.len(), |index| words[index]);
    slot.is_none_or(|slot| test(Shard::of(slot)))
}

/// Returns the shards that a slice of a SCAN covers. An invalid SCAN covers none, so any lane can refuse it.
fn scanned(words: &[&[u8]]) -> impl Iterator<Item = Shard> {
    let is_valid = ScanRequest::parse(Args::new(words, &[])).is_ok();
    let cursor = scan_cursor(words[1]).ok().filter(|_| is_valid);
    cursor.into_iter().flat_map(|cursor| {
        let end = cursor_end(cursor);
        let shards = Shard::all().skip(Shard::of(cursor_slot(cursor)).index());
        shards.take_while(move |shard| end.is_none_or(|end| *shard < Shard::of(end)))
    })
}
