//! This file keeps the requests that were sent to one peer until they are answered. A request that the peer returns, or
//! that is lost with the link, is taken from here to be sent again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ringlane_base::Millis;
use ringlane_command::Flags;
use ringlane_io::ring::ConnectionId;
use ringlane_message::mailer::PARCEL_REQUESTS_MAX;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};

use crate::nodes::work::copy_alone;

/// A request by the number of its parcel and its position there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    pub parcel: u32,
    pub position: u8,
}

const _: () = assert!(PARCEL_REQUESTS_MAX <= u128::BITS as usize);

/// A parcel some of whose requests are not answered.
struct Waiting {
    parcel: Box<Parcel>,
    /// A bit for each request.
    owed: u128,
    sent_at: Millis,
}

impl Waiting {
    /// The positions of the unanswered requests that do not block.
    fn unblocked_positions(&self) -> impl Iterator<Item = u8> {
        let owed = (0u8..).zip(&self.parcel.requests).filter(|(at, _)| self.owed >> at & 1 == 1);
        owed.filter(|(_, it)| !it.spec.flags.contains(Flags::BLOCKING)).map(|(at, _)| at)
    }
}

#[derive(Default)]
pub struct Sent {
    /// There are usually so few that a search takes less time than a hash.
    parcels: BTreeMap<u32, Waiting>,
    /// Each client's command that may be blocked at the peer.
    blocked: HashMap<ConnectionId, RequestId>,
    /// The parcels that may be owed a reply to a command that does not block.
    active: BTreeSet<u32>,
    last: u32,
    /// The value of `last` at the last `take_unreviewed`.
    reviewed: u32,
}

impl Sent {
    /// Keeps the requests of a parcel that is about to be sent, and returns them with its number.
    pub fn add(&mut self, parcel: Box<Parcel>, now: Millis) -> (u32, &Parcel) {
        self.last = self.last.wrapping_add(1);
        let owed = u128::MAX >> (u128::BITS as usize - parcel.requests.len().clamp(1, 128));
        for (position, request) in parcel.requests.iter().enumerate() {
            if request.spec.flags.contains(Flags::BLOCKING)
                && let ReturnTo::Place { connection, .. } = request.return_to
            {
                let id = RequestId { parcel: self.last, position: position as u8 };
                self.blocked.insert(connection, id);
            }
        }
        let waiting = Waiting { parcel, owed, sent_at: now };
        if waiting.unblocked_positions().next().is_some() {
            self.active.insert(self.last);
        }
        self.parcels.insert(self.last, waiting);
        (self.last, &self.parcels[&self.last].parcel)
    }

    pub fn is_empty(&self) -> bool {
        self.parcels.is_empty()
    }

    /// When the first parcel was sent that is owed a reply to a command that does not block.
    pub fn active_since(&self) -> Option<Millis> {
        let mut active = self.active.iter().filter_map(|parcel| self.parcels.get(parcel));
        active.find(|it| it.unblocked_positions().next().is_some()).map(|it| it.sent_at)
    }

    /// Returns the unanswered requests that do not block and were sent since the last call.
    pub fn take_unreviewed(&mut self) -> Vec<RequestId> {
        let reviewed = std::mem::replace(&mut self.reviewed, self.last);
        // Parcel numbers wrap around.
        let first = if reviewed <= self.last { reviewed.saturating_add(1) } else { 0 };
        let ids = self.parcels.range(first..).flat_map(|(&parcel, waiting)| {
            waiting.unblocked_positions().map(move |position| RequestId { parcel, position })
        });
        ids.collect()
    }

    pub fn sent_at(&self, id: RequestId) -> Option<Millis> {
        self.parcels.get(&id.parcel).map(|waiting| waiting.sent_at)
    }

    /// Returns where the reply to a request goes, or None if no reply is owed.
    pub fn return_to(&self, id: RequestId) -> Option<ReturnTo> {
        self.get(id).map(|(_, request)| request.return_to)
    }

    /// Returns a request with its parcel, or None if no reply is owed.
    pub fn get(&self, id: RequestId) -> Option<(&Parcel, &Request)> {
        let Waiting { parcel, owed, .. } = self.parcels.get(&id.parcel)?;
        let is_owed = owed.checked_shr(u32::from(id.position)).is_some_and(|bits| bits & 1 == 1);
        let request = parcel.requests.get(usize::from(id.position));
        request.filter(|_| is_owed).map(|request| (&**parcel, request))
    }

    /// Marks a request as answered, unless no reply is owed. Returns where its reply goes, and its parcel if all requests
    /// in it are answered.
    #[inline]
    pub fn complete(&mut self, id: RequestId) -> Option<(ReturnTo, Option<Box<Parcel>>)> {
        let waiting = self.parcels.get_mut(&id.parcel)?;
        let request = waiting.parcel.requests.get(usize::from(id.position))?;
        let bit =
            1u128.checked_shl(u32::from(id.position)).filter(|bit| waiting.owed & bit != 0)?;
        let return_to = request.return_to;
        if request.spec.flags.contains(Flags::BLOCKING)
            && let ReturnTo::Place { connection, .. } = return_to
        {
            self.blocked.remove(&connection);
        }
        waiting.owed &= !bit;
        let completed = if waiting.owed == 0 {
            self.active.remove(&id.parcel);
            self.parcels.remove(&id.parcel)
        } else {
            None
        };
        Some((return_to, completed.map(|waiting| waiting.parcel)))
    }

    /// Returns the unanswered requests that may be a client's. It does not visit the blocked commands of others.
    pub fn owed_perhaps_to(&mut self, client: ConnectionId) -> Vec<RequestId> {
        let mut ids = Vec::new();
        self.active.retain(|&parcel| {
            let before = ids.len();
            let positions =
                self.parcels.get(&parcel).into_iter().flat_map(Waiting::unblocked_positions);
            ids.extend(positions.map(|position| RequestId { parcel, position }));
            ids.len() > before
        });
        ids.extend(self.blocked.get(&client).copied());
        ids
    }

    /// Takes back a request that will not be answered, in a parcel of its own.
    pub fn take_back(&mut self, id: RequestId) -> Option<Box<Parcel>> {
        self.return_to(id)?;
        let parcel = &self.parcels.get(&id.parcel)?.parcel;
        let alone = copy_alone(parcel, parcel.requests[usize::from(id.position)]);
        self.complete(id);
        Some(alone)
    }

    /// Returns a client's blocking command, if its reply goes to this place.
    pub fn blocked(&self, connection: ConnectionId, sequence: u32) -> Option<RequestId> {
        let id = *self.blocked.get(&connection)?;
        let place = ReturnTo::Place { connection, sequence };
        (self.return_to(id) == Some(place)).then_some(id)
    }

    /// Returns all unanswered requests, in the order in which they were sent.
    pub fn owed(&self) -> Vec<RequestId> {
        let ids = self.parcels.iter().flat_map(|(parcel, waiting)| {
            let positions = (0..waiting.parcel.requests.len() as u8)
                .filter(|position| waiting.owed >> position & 1 == 1);
            positions.map(|position| RequestId { parcel: *parcel, position })
        });
        let mut ids: Vec<RequestId> = ids.collect();
        // Parcel numbers wrap around.
        ids.sort_unstable_by_key(|id| {
            (id.parcel.wrapping_sub(self.last.wrapping_add(1)), id.position)
        });
        ids
    }
}
