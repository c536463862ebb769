//! This part of `PubSub` registers changes to subscriptions on the responsible lanes. Each of those acknowledges them in
//! the order of its messages, and a change reaches `Subscribers` with the acknowledgement of its sequencer. A connection
//! therefore gets exactly the messages for which PUBLISH has counted it.
//!
//! Each function that begins a registration returns this lane's own acknowledgement if that is due at once.

use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Change, Channels, Kind, Note};

use super::PubSub;
use crate::agenda::Agenda;
use crate::confirmations::{Acknowledgement, Confirmation, Departure};
use crate::request::Request;
use crate::subscriptions::{Subscriptions, Update, charge};

impl PubSub {
    #[inline]
    pub fn agenda(&self) -> &Agenda {
        &self.agenda
    }

    pub fn agenda_mut(&mut self) -> &mut Agenda {
        &mut self.agenda
    }

    /// Returns the approximate memory that subscriptions take on this lane.
    pub fn subscription_bytes(&self) -> usize {
        self.subscribers.bytes() + self.registry().bytes()
    }

    /// Returns the memory that these subscriptions may need on all lanes.
    pub fn bytes_to_subscribe(&self, kind: Kind, names: &[&[u8]]) -> usize {
        names.iter().map(|name| self.placement.bytes_to_subscribe(kind, name)).sum()
    }

    /// Returns the connections that a sequencer may count for any of these channels, some of them repeatedly.
    pub fn subscribers_of_any(&mut self, all: impl Iterator<Item = Channels>) -> Vec<ConnectionId> {
        let added = self.confirmations.additions();
        all.flat_map(|it| [self.subscribers.of_any(&it), added.of_any(&it)]).flatten().collect()
    }

    /// Makes a connection a subscriber, unless it is one.
    pub fn attach<'a>(
        &mut self,
        of: &'a mut Option<Box<Subscriptions>>,
        is_of_lane_port: bool,
    ) -> &'a mut Subscriptions {
        self.connections += usize::from(of.is_none());
        of.get_or_insert_with(|| Box::new(Subscriptions::new(is_of_lane_port)))
    }

    /// Reverses `attach`. The subscriptions that it returns must be ended by `depart`.
    pub fn detach(&mut self, of: &mut Option<Box<Subscriptions>>) -> Option<Box<Subscriptions>> {
        self.connections -= usize::from(of.is_some());
        of.take()
    }

    /// Begins the next slice of a connection's queued commands. `inspect` sees its changes.
    pub fn change_slice(
        &mut self,
        id: ConnectionId,
        subscriptions: &mut Subscriptions,
        mailer: &mut Mailer,
        inspect: impl FnOnce(&[Change]),
    ) -> Option<Acknowledgement> {
        let Update { changes, reply } =
            self.agenda.spend(|budget| subscriptions.apply_slice(self.placement, budget));
        inspect(&changes);
        let parts = self.parts_of(changes);
        subscriptions.await_lanes(self.placement, parts.iter().map(|(lane, _)| *lane), reply);
        self.register(id, parts, Confirmation::Slice, mailer)
    }

    /// Applies all of a command, whose reply has a place of its own.
    pub fn change_whole(
        &mut self,
        id: ConnectionId,
        subscriptions: &mut Subscriptions,
        request: Request,
        place: u32,
        mailer: &mut Mailer,
    ) -> Option<Acknowledgement> {
        let Update { changes, reply } = subscriptions.apply_whole(request, self.placement);
        self.register(id, self.parts_of(changes), Confirmation::Whole { place, reply }, mailer)
    }

    /// Ends the next slice of the subscriptions of a connection that was closed or reset.
    pub fn depart(
        &mut self,
        id: ConnectionId,
        mut departure: Departure,
        mailer: &mut Mailer,
    ) -> Option<Acknowledgement> {
        let changes = self.agenda.spend(|budget| departure.subscriptions.end_some(budget));
        self.register(id, self.parts_of(changes), Confirmation::Departure(departure), mailer)
    }

    /// Registers changes to the subscriptions of a lane, and acknowledges them.
    pub fn on_register(
        &mut self,
        from: LaneId,
        changes: &[Change],
        ticket: u32,
        mailer: &mut Mailer,
    ) -> Option<Acknowledgement> {
        self.record(from, changes);
        if from == self.lane {
            return self.on_registered(ticket);
        }
        mailer.post_note(from, Note::Registered { ticket });
        None
    }

    /// Handles a lane's acknowledgement. If messages are queued, `deliver_next` returns it after them.
    pub fn on_registered(&mut self, ticket: u32) -> Option<Acknowledgement> {
        if self.delivery.has_queue() {
            self.delivery.enqueue_mark(ticket);
            return None;
        }
        Some(self.acknowledge(ticket, &mut 0))
    }

    /// Lets the changes of a ticket take effect, and subtracts them from `budget`.
    pub(super) fn acknowledge(&mut self, ticket: u32, budget: &mut usize) -> Acknowledgement {
        let (acknowledgement, changes) = self.confirmations.acknowledge(ticket);
        for Change { kind, name, is_added, .. } in changes {
            charge(budget, &name);
            if is_added {
                self.subscribers.add(kind, &name, acknowledgement.connection);
            } else {
                self.subscribers.remove(kind, &name, acknowledgement.connection);
            }
        }
        acknowledgement
    }

    /// Returns the lanes that have to register any of these changes, each with those.
    fn parts_of(&self, changes: Vec<Change>) -> Vec<(LaneId, Vec<Change>)> {
        let parts = (0..).map(LaneId).zip(self.placement.by_lane(changes));
        parts.filter(|(_, changes)| !changes.is_empty()).collect()
    }

    fn register(
        &mut self,
        connection: ConnectionId,
        parts: Vec<(LaneId, Vec<Change>)>,
        confirmation: Confirmation,
        mailer: &mut Mailer,
    ) -> Option<Acknowledgement> {
        if parts.is_empty() {
            return Some(Acknowledgement {
                connection,
                lane: self.lane,
                confirmation: Some(confirmation),
            });
        }
        let (entry, mut own) =
            (self.confirmations.insert(connection, confirmation, parts.len()), None);
        for (lane, changes) in parts {
            let sequenced =
                changes.iter().filter(|it| self.placement.sequencer_of(it.kind, &it.name) == lane);
            let ticket = self.confirmations.add_part(entry, lane, sequenced.cloned().collect());
            // The lane's own part must not pass a message that waits in its own block.
            if lane == self.lane && !mailer.is_behind() {
                own = self.on_register(lane, &changes, ticket, mailer);
            } else {
                mailer.post_note(lane, Note::Register { changes, ticket });
            }
        }
        own
    }

    fn record(&mut self, from: LaneId, changes: &[Change]) {
        for change in changes {
            let is_home =
                change.kind != Kind::Pattern && self.placement.home_of(&change.name) == self.lane;
            self.registry.borrow_mut().change(from, change, is_home);
        }
    }
}
