//! This file tracks the responses that one peer owes. It turns this lane's messages into frames, and the peer's frames
//! into the messages that a lane of this node would have sent. A response counts only if it is owed, so a node cannot
//! answer twice or for another node. If the peer is lost, each client still gets exactly one reply.
//!
//! A write is repeated only if it is known not to have run, unless it blocks or flushes. A repeated read never sees a
//! later write of its connection.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use ringlane_base::{Database, LaneId, Millis};
use ringlane_cluster_core::documents::Document;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::Offer;
use ringlane_message::lane_message::{Abandoned, LaneMessage, RemoteTransaction};
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Message, Note, Source};
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::waits::{LeaseNote, Unblock, WatchId, WatchRequest};

use crate::nodes::blocking;
use crate::nodes::kept_replies::KeptReplies;
use crate::nodes::link::write_frame;
use crate::nodes::notes::PeerNote;
use crate::nodes::outputs::{Failure, Output};
use crate::nodes::sent::{RequestId, Sent};
use crate::nodes::users::carries_user;
use crate::nodes::wire::address_of;
use crate::nodes::wire::{self, Ended, PeerMessage, Word, Words, id_of};
use crate::nodes::work::{self, Work};
use crate::replies::allowance::UNASKED_BYTES_MAX;

/// A watching client of another node has that node's client id. The peer's number is stored above this many bits.
const WATCHER_BITS: u32 = 48;

/// What a frame from a peer means for the lane.
pub enum Received {
    /// A message that is handled as if a lane of this node had sent it.
    Message(LaneMessage),
    /// A client of the peer's node has published this.
    Publish(Message),
    Note(PeerNote),
    /// The peer offers the reply to a request that has been withdrawn.
    UnwantedOffer(Offer),
    /// The peer has fetched this reply.
    Fetched(Box<Parcel>),
    /// The version of the users that the following requests need.
    UsersVersion(u64),
    /// Changes to scripts and functions.
    ScriptUpdate(Vec<u8>),
    /// The client of this request has left.
    RequestAbandoned(RequestId),
    /// The client of the transaction with this number has left.
    TransactionAbandoned(u32),
    /// The peer answers a ping.
    Pong,
    /// The peer offers to close the request link.
    CloseOffer,
    /// The peer responds to this lane's offer to close the request link.
    CloseResponse {
        agrees: bool,
    },
    /// A transaction came back with the wrong number of replies. Its outcome is unknown, and the link is to be closed.
    MalformedTransaction(Box<RemoteTransaction>),
}

/// Everything that this lane has sent to one peer and that the peer has not answered.
#[derive(Default)]
pub struct InFlight {
    requests: Sent,
    /// Transactions by the numbers of their coordinators.
    transactions: HashMap<u32, Box<RemoteTransaction>>,
    /// The gathers of WATCH commands.
    watches: BTreeSet<u32>,
    /// The gathers of WAIT commands.
    waits: BTreeSet<u32>,
    /// The version of this lane's users.
    users_version: u64,
    /// Requests name their clients, which may hold leases or have deferred requests.
    names_clients: bool,
    /// The peer's node is about to stop, and runs nothing that it has not answered.
    is_leaving: bool,
    farewell: Farewell,
    /// Requests state their depth, so the peer may offer their replies.
    takes_offers: bool,
    /// This and `kept` are boxed, because a lane may have thousands of peers, and few of them have offers.
    offered: Option<Box<Offered>>,
    /// The replies that this lane has offered to the peer.
    kept: Option<Box<KeptReplies>>,
}

/// The requests whose replies the peer has offered. Later writes may be answered before them.
#[derive(Default)]
struct Offered {
    ids: HashSet<RequestId>,
    /// The clients whose writes have been answered meanwhile.
    writers: HashSet<u16>,
    /// Any client may have written meanwhile, in a transaction, a flush or at a shard's next primary.
    has_unknown_writers: bool,
}

impl Offered {
    #[cold]
    fn note_answered(&mut self, id: RequestId, request: Option<&Request>) {
        self.ids.remove(&id);
        if let Some(write) = request.filter(|it| it.spec.may_replicate()) {
            self.writers.insert(write.client);
            self.has_unknown_writers |= write.spec.is_on_databases();
        }
    }

    /// Whether a repetition of this read might see a later write of its client.
    fn is_overtaken(&self, id: RequestId, client: u16) -> bool {
        self.ids.contains(&id) && (self.has_unknown_writers || self.writers.contains(&client))
    }
}

/// Whether the peer knows that this node is about to stop.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Farewell {
    #[default]
    Unsent,
    Sent,
    Seen,
}

impl InFlight {
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
            && self.transactions.is_empty()
            && self.watches.is_empty()
            && self.waits.is_empty()
    }

    pub fn requests(&self) -> &Sent {
        &self.requests
    }

    /// Since when the peer has owed a response that does not block. Only requests keep their time.
    pub fn owed_since(&self, now: Millis) -> Option<Millis> {
        let has_others = !self.transactions.is_empty() || !self.watches.is_empty();
        self.requests.active_since().or(has_others.then_some(now))
    }

    /// Returns the unanswered requests that were sent since the last call, except those that a write has overtaken.
    pub fn take_unreviewed(&mut self) -> Vec<RequestId> {
        let mut ids = self.requests.take_unreviewed();
        if let Some(offered) = &self.offered {
            let client_of = |id| self.requests.get(id).map(|(_, request)| request.client);
            ids.retain(|id| client_of(*id).is_some_and(|it| !offered.is_overtaken(*id, it)));
        }
        ids
    }

    /// Takes back a request whose reply is no longer wanted.
    pub fn withdraw(&mut self, id: RequestId) -> Option<Box<Parcel>> {
        self.requests.take_back(id)
    }

    pub fn set_users_version(&mut self, version: u64) {
        self.users_version = version;
    }

    pub fn set_names_clients(&mut self, names_clients: bool) {
        self.names_clients = names_clients;
    }

    pub fn kept_replies(&mut self) -> Option<&mut KeptReplies> {
        self.kept.as_deref_mut()
    }

    pub fn set_takes_offers(&mut self, takes_offers: bool) {
        self.takes_offers = takes_offers;
    }

    /// Tells the peer once that this node is about to stop, after it has fetched all replies. Returns whether it has seen that.
    pub fn say_leaving(&mut self, out: &mut Vec<u8>) -> bool {
        if self.farewell == Farewell::Unsent
            && self.kept.as_deref().is_none_or(KeptReplies::is_empty)
        {
            self.farewell = Farewell::Sent;
            frame_message(&PeerMessage::Leaving, out);
        }
        self.farewell == Farewell::Seen
    }

    pub fn note_leaving(&mut self) {
        self.is_leaving = true;
    }

    fn name_users_version(&self, commands: &Parcel, out: &mut Vec<u8>) {
        if self.users_version > 0 && carries_user(commands) {
            frame_message(&PeerMessage::UsersVersion(self.users_version), out);
        }
    }

    /// Appends the frames of a message to `out`, and records the responses that it asks for. `mailer` takes back empty
    /// parcels.
    pub fn send(
        &mut self,
        message: LaneMessage,
        now: Millis,
        out: &mut Vec<u8>,
        mailer: &mut Mailer,
    ) {
        match message {
            LaneMessage::Requests(mut parcel) => {
                if !self.takes_offers {
                    parcel.requests.iter_mut().for_each(|request| request.depth = 0);
                }
                self.name_users_version(&parcel, out);
                let (number, parcel) = self.requests.add(parcel, now);
                write_frame(out, |out| {
                    wire::write_requests(number, parcel, parcel.left_ms, out);
                    if self.names_clients {
                        wire::write_clients(parcel, out);
                    }
                });
            }
            LaneMessage::Answers(mut parcel) => {
                if parcel.replies.len() * usize::from(u8::MAX) > UNASKED_BYTES_MAX {
                    self.kept.get_or_insert_default().keep_long(&mut parcel, |id, bytes| {
                        frame_message(&PeerMessage::Offer { id, bytes: bytes as u32 }, out);
                    });
                }
                write_frame(out, |out| wire::write_answers(&parcel, out));
                mailer.recycle(parcel);
            }
            LaneMessage::RemoteTransaction(transaction) => {
                let RemoteTransaction { coordinator, watch, commands, .. } = &*transaction;
                self.name_users_version(commands, out);
                write_frame(out, |out| {
                    wire::write_remote_transaction(*coordinator, *watch, commands, out);
                });
                self.transactions.insert(transaction.coordinator, transaction);
            }
            LaneMessage::RemoteTransactionDone(done) => match done.offered_bytes {
                Some(bytes) => {
                    let (number, bytes) = (done.coordinator, bytes.try_into().unwrap_or(u32::MAX));
                    frame_message(&PeerMessage::RemoteTransactionOffer { number, bytes }, out);
                }
                None => write_frame(out, |out| wire::write_remote_transaction_done(&done, out)),
            },
            LaneMessage::Notes(notes) => {
                for note in notes {
                    let Note::Announce(Message { kind, channel, payload, .. }) = note else {
                        if let Some(note) = PeerNote::of(note) {
                            frame_message(&PeerMessage::Note(note), out);
                        }
                        continue;
                    };
                    let (channel, payload) = (Word(channel.into()), Word(payload.into()));
                    frame_message(&PeerMessage::Publish { kind, channel, payload }, out);
                }
            }
            LaneMessage::Abandoned(abandoned) => self.send_abandoned(&abandoned, out),
            other => {
                if let Some(message) = self.translate(other) {
                    frame_message(&message, out);
                }
            }
        }
    }

    /// Names to the peer each request and transaction that it owes to a client that has left.
    fn send_abandoned(&mut self, abandoned: &Abandoned, out: &mut Vec<u8>) {
        for id in self.requests.owed_perhaps_to(abandoned.connection) {
            if self.requests.return_to(id).is_some_and(|return_to| abandoned.includes(return_to)) {
                frame_message(&PeerMessage::Abandoned(id), out);
            }
        }
        if let Some(number) = abandoned.remote_transaction
            && self.transactions.contains_key(&number)
        {
            frame_message(&PeerMessage::RemoteTransactionAbandoned { number }, out);
        }
    }

    /// Translates a message that carries neither requests nor replies. Returns None if there is nothing to send.
    fn translate(&mut self, message: LaneMessage) -> Option<PeerMessage> {
        Some(match message {
            LaneMessage::NotHome(parcel, returned) => {
                let id = id_of(parcel.requests[0].return_to);
                PeerMessage::NotHome { id, returned, left_ms: parcel.left_ms }
            }
            LaneMessage::RemoteTransactionNotHome(transaction, returned) => {
                PeerMessage::RemoteTransactionNotHome { number: transaction.coordinator, returned }
            }
            LaneMessage::Offer(offer) => {
                let bytes = u32::try_from(offer.1.bytes).unwrap_or(u32::MAX);
                PeerMessage::Offer { id: id_of(offer.0), bytes }
            }
            LaneMessage::Fetch { ticket, is_wanted } => {
                PeerMessage::Fetch { id: id_of(ticket), is_wanted }
            }
            LaneMessage::Late(return_to) => PeerMessage::Late(id_of(return_to)),
            LaneMessage::Lease(note) => match *note {
                LeaseNote::Event(return_to, event) => {
                    PeerMessage::LeaseEvent(id_of(return_to), event)
                }
                LeaseNote::Order(order) => PeerMessage::LeaseOrder(order),
            },
            LaneMessage::Unblock { connection, sequence, how } => {
                let id = self.requests.blocked(connection, sequence)?;
                if how == Unblock::Gone {
                    // No reply is wanted, and none will come.
                    self.requests.complete(id);
                }
                PeerMessage::Unblock { id, how }
            }
            LaneMessage::Watch(request) => {
                let WatchRequest { gather, connection, id, keys, .. } = *request;
                self.watches.insert(gather);
                let keys = Words(keys.into_iter().map(|key| Word(key.into())).collect());
                PeerMessage::Watch { gather, connection, id, keys }
            }
            LaneMessage::KeyspaceEvents(value) => PeerMessage::KeyspaceEvents(Word(value.into())),
            LaneMessage::ScriptUpdate(event) => PeerMessage::ScriptUpdate(Word(event.into())),
            LaneMessage::Await(wanted) => {
                self.waits.insert(wanted.gather);
                PeerMessage::Await(*wanted)
            }
            LaneMessage::AwaitDocument { gather, document, version } => {
                self.waits.insert(gather);
                if document == Document::Users {
                    PeerMessage::AwaitUsers { gather, version }
                } else {
                    PeerMessage::AwaitDocument { gather, document, version }
                }
            }
            LaneMessage::CancelAwait { gather } => PeerMessage::CancelAwait { gather },
            LaneMessage::Awaited { gather, replicas } => PeerMessage::Awaited { gather, replicas },
            LaneMessage::Watched { gather } => PeerMessage::Watched { gather },
            LaneMessage::Touched { connection, watch } => {
                PeerMessage::Touched { connection, id: without_peer(watch) }
            }
            LaneMessage::Unwatch(watch) => PeerMessage::Unwatch(watch),
            LaneMessage::Settle(wanted) => PeerMessage::Settle(*wanted),
            LaneMessage::Settled(version) => PeerMessage::Settled { version },
            // The others pass only between the lanes of one node, because in a cluster each command has one slot.
            _ => {
                tracing::error!("Dropped an internal message that cannot be sent to another node.");
                return None;
            }
        })
    }

    /// Takes the peer's replies, and addresses those that are owed. `mailer` takes back empty parcels.
    pub fn receive_answers(&mut self, mut parcel: Box<Parcel>, mailer: &mut Mailer) -> Received {
        parcel.answers.retain_mut(|(address, _)| {
            let id = id_of(*address);
            if let Some(offered) = &mut self.offered {
                offered.note_answered(id, self.requests.get(id).map(|(_, request)| request));
                self.offered.take_if(|it| it.ids.is_empty());
            }
            // The client of a request that is not owed has its reply already, for example after a lost link.
            let Some((return_to, completed)) = self.requests.complete(id) else {
                return false;
            };
            if let Some(completed) = completed {
                mailer.recycle(completed);
            }
            *address = return_to;
            true
        });
        Received::Message(LaneMessage::Answers(parcel))
    }

    /// Takes the outcome of a transaction, which has one reply for each of its commands on data.
    pub fn receive_transaction_done(
        &mut self,
        number: u32,
        ended: Ended,
        replies: ReplyBuffer,
        answers: Vec<Stretch>,
    ) -> Option<Received> {
        let mut transaction = self.transactions.remove(&number)?;
        self.note_unknown_writer();
        transaction.touched = ended == Ended::Touched;
        transaction.is_unknown = ended == Ended::Unknown;
        let is_complete =
            ended != Ended::Ran || answers.len() == wire::on_data(&transaction.commands).count();
        transaction.commands.replies = replies;
        let anywhere = ReturnTo::Part { gather: 0, part: 0 };
        transaction.commands.answers = answers.into_iter().map(|it| (anywhere, it)).collect();
        Some(if is_complete {
            Received::Message(LaneMessage::RemoteTransactionDone(transaction))
        } else {
            Received::MalformedTransaction(transaction)
        })
    }

    /// Takes any other message of the peer with the number `from`. Returns None if the lane has nothing to do.
    #[allow(clippy::too_many_lines, reason = "it has one arm for each message")]
    pub fn receive(&mut self, from: LaneId, message: PeerMessage) -> Option<Received> {
        Some(Received::Message(match message {
            PeerMessage::Late(id) => LaneMessage::Late(self.requests.return_to(id)?),
            PeerMessage::Offer { id, bytes } => return Some(self.receive_offer(from, id, bytes)),
            PeerMessage::Fetch { id, is_wanted } => {
                match self.kept.as_mut().and_then(|kept| kept.take(id, is_wanted)) {
                    Some(reply) => return Some(Received::Fetched(reply)),
                    None => LaneMessage::Fetch { ticket: address_of(id), is_wanted },
                }
            }
            PeerMessage::LeaseEvent(id, event) => {
                LaneMessage::Lease(Box::new(LeaseNote::Event(self.requests.return_to(id)?, event)))
            }
            PeerMessage::LeaseOrder(order) => LaneMessage::Lease(Box::new(LeaseNote::Order(order))),
            PeerMessage::NotHome { id, returned, left_ms } => {
                let mut parcel = self.requests.take_back(id)?;
                parcel.left_ms = left_ms;
                LaneMessage::NotHome(parcel, returned)
            }
            PeerMessage::RemoteTransactionNotHome { number, returned } => {
                LaneMessage::RemoteTransactionNotHome(self.transactions.remove(&number)?, returned)
            }
            PeerMessage::RemoteTransactionOffer { number, bytes } => {
                let mut transaction = self.transactions.remove(&number)?;
                transaction.offered_bytes = Some((bytes as usize).max(1));
                LaneMessage::RemoteTransactionDone(transaction)
            }
            PeerMessage::Unblock { id, how } => {
                let connection = ConnectionId { index: id.parcel, generation: 0 };
                LaneMessage::Unblock { connection, sequence: u32::from(id.position), how }
            }
            PeerMessage::Watch { gather, connection, id, keys } => {
                watch_request(gather, connection, with_peer(from, id), keys)
            }
            PeerMessage::Watched { gather } => {
                LaneMessage::Watched { gather: self.watches.take(&gather)? }
            }
            PeerMessage::Touched { connection, id } => {
                LaneMessage::Touched { connection, watch: id }
            }
            PeerMessage::Unwatch(id) => LaneMessage::Unwatch(with_peer(from, id)),
            PeerMessage::Await(wanted) => LaneMessage::Await(Box::new(wanted)),
            PeerMessage::AwaitUsers { gather, version } => {
                LaneMessage::AwaitDocument { gather, document: Document::Users, version }
            }
            PeerMessage::AwaitDocument { gather, document, version } => {
                LaneMessage::AwaitDocument { gather, document, version }
            }
            PeerMessage::CancelAwait { gather } => LaneMessage::CancelAwait { gather },
            PeerMessage::Awaited { gather, replicas } => {
                LaneMessage::Awaited { gather: self.waits.take(&gather)?, replicas }
            }
            PeerMessage::Settle(wanted) => LaneMessage::Settle(Box::new(wanted)),
            PeerMessage::Settled { version } => {
                self.note_unknown_writer();
                LaneMessage::Settled(version)
            }
            PeerMessage::Publish { kind, channel, payload } => {
                let (channel, payload) = (Bytes::from(channel.0), Bytes::from(payload.0));
                return Some(Received::Publish(Message {
                    kind,
                    channel,
                    payload,
                    source: Source::Clients,
                    owner: None,
                }));
            }
            PeerMessage::Abandoned(id) => return Some(Received::RequestAbandoned(id)),
            PeerMessage::RemoteTransactionAbandoned { number } => {
                return Some(Received::TransactionAbandoned(number));
            }
            PeerMessage::UsersVersion(version) => return Some(Received::UsersVersion(version)),
            PeerMessage::Note(note) => return Some(Received::Note(note)),
            PeerMessage::Close => return Some(Received::CloseOffer),
            PeerMessage::Closed { agrees } => return Some(Received::CloseResponse { agrees }),
            PeerMessage::KeyspaceEvents(value) => LaneMessage::KeyspaceEvents(value.0.into()),
            PeerMessage::LeavingSeen => {
                self.farewell = Farewell::Seen;
                return None;
            }
            // `Transport` handles these.
            PeerMessage::Ping
            | PeerMessage::Pong
            | PeerMessage::ScriptUpdate(_)
            | PeerMessage::Leaving => return None,
        }))
    }

    fn note_unknown_writer(&mut self) {
        if let Some(offered) = &mut self.offered {
            offered.has_unknown_writers = true;
        }
    }

    fn receive_offer(&mut self, owner: LaneId, id: RequestId, bytes: u32) -> Received {
        self.offered.get_or_insert_default().ids.insert(id);
        let offer = Offer { owner, ticket: address_of(id), bytes: (bytes as usize).max(1) };
        match self.requests.return_to(id) {
            Some(to) => Received::Message(LaneMessage::Offer(Box::new((to, offer)))),
            None => Received::UnwantedOffer(offer),
        }
    }

    /// Gives up all responses because the peer is lost, and returns what takes their place.
    pub fn lose(&mut self, now: Millis) -> Vec<Output> {
        let watches =
            std::mem::take(&mut self.watches).into_iter().map(|gather| Output::Watched { gather });
        let waits = std::mem::take(&mut self.waits)
            .into_iter()
            .map(|gather| Output::Awaited { gather, replicas: 0 });
        let mut outputs: Vec<Output> = watches.chain(waits).collect();
        outputs.extend(self.lose_requests(now));
        for (_, transaction) in self.transactions.drain() {
            // Its connection has sent nothing behind it.
            let is_repeated = self.is_leaving || work::only_reads(&transaction.commands);
            outputs.push(repeat_or_fail(Work::RemoteTransaction(transaction), is_repeated));
        }
        self.farewell = Farewell::Unsent;
        (self.offered, self.kept) = (None, None);
        outputs
    }

    /// A write fails if it may have run. A read is sent again, unless its client has sent such a write to its slot
    /// later, which it would then see. So is a blocking command, whose client would do the same after an error.
    ///
    /// No write overtakes a read of its client in the same slot, so answered writes count only against offered replies.
    fn lose_requests(&mut self, now: Millis) -> Vec<Output> {
        let mut have_written = HashSet::new();
        let mut outputs = Vec::new();
        for id in self.requests.owed().into_iter().rev() {
            let Some(sent_at) = self.requests.sent_at(id) else { continue };
            let Some(mut parcel) = self.requests.take_back(id) else { continue };
            blocking::note_waited(&mut parcel, now.since(sent_at));
            let request = &parcel.requests[0];
            let target = (request.client, work::route_of(&parcel).map(|(slot, _)| slot));
            // The client of a command on all shards waits for it, and flushing the shards twice does no harm.
            let is_repeated = if self.is_leaving || request.spec.is_on_databases() {
                true
            } else if request.spec.may_replicate() {
                have_written.insert(target);
                blocking::timeout(&parcel).is_some()
            } else {
                !have_written.contains(&target)
                    && !self.offered.as_ref().is_some_and(|it| it.is_overtaken(id, request.client))
            };
            outputs.push(repeat_or_fail(Work::Request(parcel), is_repeated));
        }
        outputs.reverse();
        outputs
    }
}

fn repeat_or_fail(work: Work, is_repeated: bool) -> Output {
    if is_repeated { Output::Hold(work) } else { Output::Fail(work, Failure::Unknown) }
}

fn watch_request(gather: u32, connection: ConnectionId, id: WatchId, keys: Words) -> LaneMessage {
    let (database, keys) = (Database(0), keys.0.into_iter().map(|key| key.0.into()).collect());
    LaneMessage::Watch(Box::new(WatchRequest { gather, connection, id, database, keys }))
}

/// Appends one message as a frame.
pub fn frame_message(message: &PeerMessage, out: &mut Vec<u8>) {
    write_frame(out, |out| wire::write_message(message, out));
}

/// Returns the id under which this lane knows a watching client of a peer.
pub fn with_peer(peer: LaneId, id: WatchId) -> WatchId {
    WatchId { client: u64::from(peer.0) << WATCHER_BITS | without_peer(id).client, ..id }
}

/// Whether a watching client belongs to this peer.
pub fn is_of_peer(id: WatchId, peer: LaneId) -> bool {
    id.client >> WATCHER_BITS == u64::from(peer.0)
}

fn without_peer(id: WatchId) -> WatchId {
    WatchId { client: id.client & ((1 << WATCHER_BITS) - 1), ..id }
}

#[cfg(test)]
mod tests {
    use ringlane_message::lane_message::Await;

    use super::*;
    use crate::nodes::fixtures::{HERE, PEER, client, describe, parcel};

    fn after_sending(messages: impl IntoIterator<Item = LaneMessage>) -> InFlight {
        let mut in_flight = InFlight::default();
        for message in messages {
            in_flight.send(message, Millis(0), &mut Vec::new(), &mut Mailer::new(HERE, 2));
        }
        in_flight
    }

    fn transaction(number: u32) -> LaneMessage {
        let commands = parcel(&[(1, "INCR k")]);
        LaneMessage::RemoteTransaction(Box::new(RemoteTransaction::new(number, None, commands)))
    }

    #[test]
    fn a_reply_counts_once_and_only_if_it_is_owed() {
        let mut in_flight = after_sending([LaneMessage::Requests(parcel(&[(7, "GET k")]))]);
        let mut answers = Box::<Parcel>::default();
        for (gather, part) in [(1, 1), (2, 0), (1, 0), (1, 0)] {
            answers.answers.push((ReturnTo::Part { gather, part }, answers.replies.whole()));
        }
        let received = in_flight.receive_answers(answers, &mut Mailer::new(HERE, 2));
        let Received::Message(LaneMessage::Answers(parcel)) = received else { panic!("replies") };
        let places: Vec<ReturnTo> = parcel.answers.iter().map(|(place, _)| *place).collect();
        assert_eq!(places, [ReturnTo::Place { connection: client(7), sequence: 0 }]);
        assert!(in_flight.is_empty());
        assert!(in_flight.receive(PEER, PeerMessage::Watched { gather: 0 }).is_none());
    }

    #[test]
    fn after_a_loss_reads_are_retried_unless_their_client_wrote_later() {
        let requests =
            parcel(&[(1, "GET k"), (2, "TTL k"), (1, "INCR k"), (1, "TYPE k"), (3, "BLPOP l 0")]);
        let wait = Await { gather: 4, replicas: 1, ..Await::default() };
        let mut in_flight = after_sending([
            LaneMessage::Requests(requests),
            transaction(9),
            LaneMessage::Await(Box::new(wait)),
        ]);
        let expected = [
            "wait 4 has 0",
            "fail get Unknown",
            "hold ttl",
            "fail incr Unknown",
            "hold type",
            "hold blpop",
            "fail transaction Unknown",
        ];
        assert_eq!(describe(in_flight.lose(Millis(5))), expected);
        assert!(in_flight.is_empty());
    }

    #[test]
    fn after_a_loss_only_a_later_write_to_its_slot_fails_a_read() {
        let requests = parcel(&[(1, "GET a"), (1, "LLEN l"), (1, "INCR b"), (1, "BLPOP l 0")]);
        let reading = RemoteTransaction::new(9, None, parcel(&[(2, "GET b")]));
        let mut in_flight = after_sending([
            LaneMessage::Requests(requests),
            LaneMessage::RemoteTransaction(Box::new(reading)),
        ]);
        let outputs = in_flight.lose(Millis(5));
        assert!(matches!(outputs.last(), Some(Output::Hold(Work::RemoteTransaction(_)))));
        assert_eq!(
            describe(outputs)[..4],
            ["hold get", "fail llen Unknown", "fail incr Unknown", "hold blpop"]
        );
    }

    #[test]
    fn an_offered_read_is_not_retried_after_a_write_of_its_client_was_answered() {
        let requests = parcel(&[(1, "GET k"), (2, "GETRANGE k 0 -1"), (1, "DEL k")]);
        let mut in_flight = after_sending([LaneMessage::Requests(requests)]);
        let id = |position| RequestId { parcel: 1, position };
        for position in [0, 1] {
            in_flight.receive(PEER, PeerMessage::Offer { id: id(position), bytes: 1 << 20 });
        }
        let mut answers = Box::<Parcel>::default();
        answers.answers.push((wire::address_of(id(2)), answers.replies.whole()));
        in_flight.receive_answers(answers, &mut Mailer::new(HERE, 2));
        assert_eq!(describe(in_flight.lose(Millis(5))), ["fail get Unknown", "hold getrange"]);
    }

    #[test]
    fn a_transaction_that_returns_without_its_replies_is_malformed() {
        let mut in_flight = after_sending([transaction(9)]);
        let mut done =
            || in_flight.receive_transaction_done(9, Ended::Ran, ReplyBuffer::default(), vec![]);
        assert!(matches!(done(), Some(Received::MalformedTransaction(_))));
        assert!(done().is_none());
    }
}
