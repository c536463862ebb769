//! A request is what is left to do of one SUBSCRIBE or UNSUBSCRIBE command.

use ringlane_memory::Reservation;
use ringlane_message::notes::Kind;
use ringlane_resp::Version;

use crate::placement::Placement;

pub struct Request {
    pub(crate) kind: Kind,
    pub(crate) is_added: bool,
    pub(crate) version: Version,
    /// The bytes of all names.
    names: Vec<u8>,
    /// Where each name begins, and where the last one ends.
    bounds: Vec<usize>,
    taken: usize,
    /// The memory of the subscriptions that have yet to be added.
    reservation: Option<Reservation>,
}

impl Request {
    /// The reservation must be for `PubSub::bytes_to_subscribe`.
    pub fn subscribe(
        kind: Kind,
        names: &[&[u8]],
        version: Version,
        reservation: Option<Reservation>,
    ) -> Self {
        Self { is_added: true, reservation, ..Self::unsubscribe(kind, names, version) }
    }

    /// Without names, it ends all subscriptions of this kind.
    pub fn unsubscribe(kind: Kind, names: &[&[u8]], version: Version) -> Self {
        let mut bounds = Vec::with_capacity(names.len() + 1);
        let mut end = 0;
        bounds.push(end);
        for name in names {
            end += name.len();
            bounds.push(end);
        }
        Self {
            kind,
            is_added: false,
            version,
            names: names.concat(),
            bounds,
            taken: 0,
            reservation: None,
        }
    }

    pub(crate) fn has_names(&self) -> bool {
        self.taken + 1 < self.bounds.len()
    }

    pub(crate) fn take_name(&mut self, placement: Placement) -> Option<&[u8]> {
        let name = &self.names[self.bounds[self.taken]..*self.bounds.get(self.taken + 1)?];
        self.taken += 1;
        if let Some(reservation) = &mut self.reservation {
            reservation.release(placement.bytes_to_subscribe(self.kind, name));
        }
        Some(name)
    }

    /// Returns the first element of its confirmations.
    pub(crate) fn word(&self) -> &'static str {
        match (self.kind, self.is_added) {
            (Kind::Channel, true) => "subscribe",
            (Kind::Pattern, true) => "psubscribe",
            (Kind::Shard, true) => "ssubscribe",
            (Kind::Channel, false) => "unsubscribe",
            (Kind::Pattern, false) => "punsubscribe",
            (Kind::Shard, false) => "sunsubscribe",
        }
    }
}
