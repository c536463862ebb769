//! This file encodes the messages between lanes of different nodes. A request travels as the words of its command,
//! because commands have different numbers in different versions. The receiver computes slots and hashes again. A
//! malformed frame is refused as a whole, and has no effect.

use ringlane_access::UserId;
use ringlane_base::{ClientId, HashSeed, KeyHash, Slot};
use ringlane_cluster_copies::Level;
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_cluster_core::documents::Document;
use ringlane_cluster_core::wire::{Malformed, Reader, Wire, choices, fields, write_bytes};
use ringlane_command::{CommandError, CommandSpec, Flags, Keys, RoutedKey, Run, renames, table};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::{ExecOptions, Mark, user_for};
use ringlane_message::lane_message::{Await, RemoteTransaction, Returned, Settle};
use ringlane_message::mailer::PARCEL_REQUESTS_MAX;
use ringlane_message::notes::Kind;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::waits::{LeaseEvent, LeaseOrder, Unblock, WatchId};
use ringlane_metrics::names::{self, SentName};
use ringlane_resp::Version;
use ringlane_resp::limits::{ARGS_MAX, LEGACY_ARGS_MAX};
use ringlane_store::AccessOptions;
use smallvec::SmallVec;

use crate::nodes::notes::PeerNote;
use crate::nodes::sent::RequestId;

/// The longest word, which equals the highest `proto-max-bulk-len`.
const WORD_BYTES_MAX: usize = 512 << 20;
/// The most commands in one transaction, which equals the highest `transaction-commands-max`.
const COMMANDS_MAX: usize = 1 << 30;
/// The most keys in one message of WATCH.
const WATCHED_KEYS_MAX: usize = 1 << 16;

/// A message between lanes of different nodes. Requests, replies and transactions are not among these, because they are
/// encoded directly from their parcels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    Note(PeerNote),
    /// The requests that follow were checked against this version of the users.
    UsersVersion(u64),
    /// The reply to this request will be delayed.
    Late(RequestId),
    /// The sender does not own this request's keys. `left_ms` is the remaining timeout of a blocking command.
    NotHome {
        id: RequestId,
        returned: Returned,
        left_ms: Option<u64>,
    },
    /// The client's blocked command is to end.
    Unblock {
        id: RequestId,
        how: Unblock,
    },
    /// The sender does not own the keys of the transaction whose coordinator has this number.
    RemoteTransactionNotHome {
        number: u32,
        returned: Returned,
    },
    Watch {
        gather: u32,
        connection: ConnectionId,
        id: WatchId,
        keys: Words,
    },
    Watched {
        gather: u32,
    },
    Touched {
        connection: ConnectionId,
        id: WatchId,
    },
    Unwatch(WatchId),
    Settle(Settle),
    /// Everything that was sent before the `Settle` of this version has run or has been returned.
    Settled {
        version: u64,
    },
    Publish {
        kind: Kind,
        channel: Word,
        payload: Word,
    },
    Ping,
    Pong,
    Await(Await),
    Awaited {
        gather: u32,
        replicas: u32,
    },
    /// The client of an `Await` waits no longer.
    CancelAwait {
        gather: u32,
    },
    /// A change to scripts or functions, encoded by `ringlane_script`.
    ScriptUpdate(Word),
    /// The value of `notify-keyspace-events`.
    KeyspaceEvents(Word),
    /// It is answered with `Awaited`.
    AwaitUsers {
        gather: u32,
        version: u64,
    },
    /// Like `AwaitUsers`, for the other documents. It requires protocol 4.
    AwaitDocument {
        gather: u32,
        document: Document,
        version: u64,
    },
    /// The client of this request has left.
    Abandoned(RequestId),
    RemoteTransactionAbandoned {
        number: u32,
    },
    /// The sender offers to close the idle link, and sends nothing more until it has the response.
    Close,
    Closed {
        agrees: bool,
    },
    /// The sender's node is about to stop. It has answered everything that it has run, and runs nothing more. This and
    /// its response require protocol 4.
    Leaving,
    LeavingSeen,
    /// This and the next message are sent only for the clients that `write_clients` has named.
    LeaseEvent(RequestId, LeaseEvent),
    LeaseOrder(LeaseOrder),
    /// The sender keeps the request's reply of this length. From protocol 6 on, the request may not have run yet. Only a
    /// request with a depth gets an offer.
    Offer {
        id: RequestId,
        bytes: u32,
    },
    /// Asks for an offered reply, or for a short error in its place.
    Fetch {
        id: RequestId,
        is_wanted: bool,
    },
    /// Nothing of the transaction has run, because a reply of about this length would exceed its allowance. This
    /// requires protocol 6.
    RemoteTransactionOffer {
        number: u32,
        bytes: u32,
    },
}

/// A byte string from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word(pub Vec<u8>);

/// Keys that a client watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Words(pub Vec<Word>);

/// The first byte of a frame.
const REQUESTS: u8 = 0;
const ANSWERS: u8 = 1;
const REMOTE_TRANSACTION: u8 = 2;
const REMOTE_TRANSACTION_DONE: u8 = 3;
const MESSAGE: u8 = 4;

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    Ran,
    /// A watched key was touched, and it has not run.
    Touched,
    /// It has run, and its changes may not survive a failover.
    Unknown,
}

/// A decoded frame.
pub enum Frame {
    Requests(Box<Parcel>),
    /// Replies, each with an address from which `id_of` tells its request.
    Answers(Box<Parcel>),
    RemoteTransaction {
        number: u32,
        watch: Option<WatchId>,
        commands: Box<Parcel>,
    },
    RemoteTransactionDone {
        number: u32,
        ended: Ended,
        replies: ReplyBuffer,
        answers: Vec<Stretch>,
    },
    Message(PeerMessage),
}

fields! {
    RequestId { parcel, position }
}

choices! {
    Ended { 0 Ran 1 Touched 2 Unknown }
    PeerMessage {
        0 Late(id)
        1 NotHome { id, returned, left_ms }
        2 Unblock { id, how }
        3 RemoteTransactionNotHome { number, returned }
        4 Watch { gather, connection, id, keys }
        5 Watched { gather }
        6 Touched { connection, id }
        7 Unwatch(id)
        8 Settle(wanted)
        9 Settled { version }
        10 Publish { kind, channel, payload }
        11 Ping
        12 Pong
        13 Await(wanted)
        14 Awaited { gather, replicas }
        15 ScriptUpdate(update)
        32 KeyspaceEvents(value)
        64 AwaitUsers { gather, version }
        16 CancelAwait { gather }
        17 Abandoned(id)
        18 RemoteTransactionAbandoned { number }
        19 Close
        20 Closed { agrees }
        21 Leaving
        22 LeavingSeen
        23 Offer { id, bytes }
        24 Fetch { id, is_wanted }
        25 RemoteTransactionOffer { number, bytes }
        80 LeaseEvent(id, update)
        81 LeaseOrder(order)
        48 Note(note)
        65 UsersVersion(version)
        66 AwaitDocument { gather, document, version }
    }
}

impl Wire<'_> for Word {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.bytes(WORD_BYTES_MAX).map(|bytes| Self(bytes.to_vec()))
    }
}

impl Wire<'_> for Words {
    fn write(&self, out: &mut Vec<u8>) {
        (self.0.len() as u32).write(out);
        self.0.iter().for_each(|word| word.write(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        (0..count(from, WATCHED_KEYS_MAX)?)
            .map(|_| Wire::read(from))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

/// Reads the number of items that follow, which may be at most `max`.
fn count(from: &mut Reader<'_>, max: usize) -> Result<usize, Malformed> {
    let count = u32::read(from)? as usize;
    if count > max { Err(Malformed::TooLong) } else { Ok(count) }
}

/// Set in the word count of a request whose client imports, because `RequestFlags` is full.
const IMPORTS: u32 = 1 << 31;
/// Set there if the ID of the request's user follows.
const HAS_USER: u32 = 1 << 30;
/// Set there if the request is a read at a replica, and the age of its floor follows.
const AT_REPLICA: u32 = 1 << 29;
/// The count itself has this many bits. The next eight hold the request's depth, which is 0 before protocol 5.
const COUNT_BITS: u32 = 21;
/// Under protocol 6, this count means that the real one follows.
const LONG_COUNT: u32 = (1 << COUNT_BITS) - 1;
const _: () = assert!(LEGACY_ARGS_MAX < LONG_COUNT as usize);

/// The options that travel with a request.
#[derive(Clone, Copy)]
struct RequestFlags(u8);

impl RequestFlags {
    const RESP3: u8 = 1;
    /// Reads do not count as a use of the key (`CLIENT NO-TOUCH`).
    const UNUSED: u8 = 2;
    /// The reply is one part of a larger reply.
    const PART: u8 = 4;
    /// The request has been blocked before, and its remaining timeout follows.
    const WAITED: u8 = 8;
    /// The position of the two bits that hold the consistency level.
    const LEVEL: u32 = 4;
    /// The keys that it writes record the time of the write.
    const UPDATED: u8 = 64;
    /// Its client uses client-side caching, and its `Mark` follows.
    const TRACKED: u8 = 128;

    fn of(request: &Request, left_ms: Option<u64>) -> Self {
        let is_part = !matches!(request.return_to, ReturnTo::Place { .. });
        let bits = [
            (request.version == Version::Resp3, Self::RESP3),
            (!request.access_options.marks_used, Self::UNUSED),
            (request.access_options.records_write_time, Self::UPDATED),
            (is_part, Self::PART),
            (request.mark.is_some(), Self::TRACKED),
            (left_ms.is_some(), Self::WAITED),
        ];
        let bits: u8 = bits.into_iter().filter(|(is, _)| *is).map(|(_, bit)| bit).sum();
        Self(bits | (request.level as u8) << Self::LEVEL)
    }

    fn level(self) -> Result<Level, Malformed> {
        Level::ALL
            .get(usize::from(self.0 >> Self::LEVEL & 3))
            .copied()
            .ok_or(Malformed::Meaningless)
    }

    fn has(self, bit: u8) -> bool {
        self.0 & bit != 0
    }
}

#[inline(always)]
fn write_request(parcel: &Parcel, request: &Request, left_ms: Option<u64>, out: &mut Vec<u8>) {
    RequestFlags::of(request, left_ms).0.write(out);
    if let Some(left_ms) = left_ms {
        left_ms.write(out);
    }
    if let Some(mark) = request.mark {
        mark.write(out);
    }
    request.epoch.write(out);
    let imports = if request.access_options.is_importing { IMPORTS } else { 0 };
    let has_user = if request.user().is_some() { HAS_USER } else { 0 };
    let at_replica = if request.at_replica.is_some() { AT_REPLICA } else { 0 };
    let depth = u32::from(request.depth) << COUNT_BITS;
    let words = request.arguments() as u32 + 1;
    (words.min(LONG_COUNT) | depth | imports | has_user | at_replica).write(out);
    if words >= LONG_COUNT {
        words.write(out);
    }
    if let Some(user) = request.user() {
        user.get().write(out);
    }
    if let Some(FloorAge(age)) = request.at_replica {
        age.write(out);
    }
    // The other node may have other renames. Those of the client's node have been applied.
    let own_name = renames::are_installed().then(|| renames::own_name(request.spec).as_bytes());
    write_bytes(own_name.unwrap_or(request.name), out);
    (0..request.arguments()).for_each(|index| write_bytes(parcel.argument(request, index), out));
}

/// Writes the requests of a parcel with this number. `left_ms` is the remaining timeout of its one request, if that
/// has been blocked at another lane.
pub fn write_requests(number: u32, parcel: &Parcel, left_ms: Option<u64>, out: &mut Vec<u8>) {
    out.push(REQUESTS);
    number.write(out);
    (parcel.requests.len() as u32).write(out);
    parcel.requests.iter().for_each(|request| write_request(parcel, request, left_ms, out));
}

/// Appends the client of each request to what `write_requests` has written. Only from protocol 4 on.
pub fn write_clients(parcel: &Parcel, out: &mut Vec<u8>) {
    parcel.requests.iter().for_each(|request| request.client.write(out));
}

/// Returns the address that the receiver of a request uses for its reply. It also holds the request's depth.
fn return_to(id: RequestId, flags: RequestFlags, depth: u8) -> ReturnTo {
    let position = u32::from(depth) << u8::BITS | u32::from(id.position);
    if flags.has(RequestFlags::PART) {
        return ReturnTo::Part { gather: id.parcel, part: position };
    }
    let connection = ConnectionId { index: id.parcel, generation: 0 };
    ReturnTo::Place { connection, sequence: position }
}

/// Returns an address whose reply is sent without an offer.
pub fn address_of(id: RequestId) -> ReturnTo {
    return_to(id, RequestFlags(0), 0)
}

/// Returns the address with which the reply to a peer's request is sent without an offer.
pub fn without_depth(address: ReturnTo) -> ReturnTo {
    let is_part = matches!(address, ReturnTo::Part { .. });
    return_to(id_of(address), RequestFlags(if is_part { RequestFlags::PART } else { 0 }), 0)
}

/// Returns the depth of the peer's request that a reply with this address belongs to.
pub fn depth_of(return_to: ReturnTo) -> usize {
    let (ReturnTo::Place { sequence: position, .. }
    | ReturnTo::Part { part: position, .. }
    | ReturnTo::Slice { part: position, .. }) = return_to;
    (position >> u8::BITS) as usize
}

/// Returns the peer's request that a reply with this address belongs to.
pub fn id_of(return_to: ReturnTo) -> RequestId {
    let (parcel, position) = match return_to {
        ReturnTo::Place { connection, sequence } => (connection.index, sequence),
        ReturnTo::Part { gather, part } | ReturnTo::Slice { bulk: gather, part, .. } => {
            (gather, part)
        }
    };
    RequestId { parcel, position: position as u8 }
}

/// A command without subcommands, under the name and with the number of words that a request had.
#[derive(Clone, Copy)]
struct Resolved<'a> {
    sent: (&'a [u8], usize),
    spec: &'static CommandSpec,
    name: SentName,
}

/// Looks a command up, unless the previous request of the frame was alike, as it usually is.
#[inline]
fn resolve<'a>(
    words: &[&'a [u8]],
    previous: &mut Option<Resolved<'a>>,
) -> Result<(&'static CommandSpec, SentName), CommandError> {
    let sent = (words.first().copied().unwrap_or_default(), words.len());
    // Names are so short that a call of `memcmp` would take longer than this loop.
    let is_alike = |it: &Resolved<'_>| it.sent.1 == sent.1 && it.sent.0.iter().eq(sent.0);
    if let Some(Resolved { spec, name, .. }) = previous.filter(is_alike) {
        return Ok((spec, name));
    }
    let spec = table::resolve_own(words)?;
    let name = names::as_sent(spec, sent.0);
    *previous = (spec.keys == Keys::First).then_some(Resolved { sent, spec, name });
    Ok((spec, name))
}

#[inline(always)]
fn read_request<'a>(
    from: &mut Reader<'a>,
    id: RequestId,
    seed: HashSeed,
    previous: &mut Option<Resolved<'a>>,
    parcel: &mut Parcel,
) -> Result<(), Malformed> {
    let flags = RequestFlags(u8::read(from)?);

    if flags.has(RequestFlags::WAITED) {
        parcel.left_ms = Some(u64::read(from)?);
    }
    let mark = flags.has(RequestFlags::TRACKED).then(|| Mark::read(from)).transpose()?;
    let epoch = Wire::read(from)?;
    let mut words: SmallVec<&[u8], 8> = SmallVec::new();
    let word_count = u32::read(from)?;
    let length = match word_count & LONG_COUNT {
        LONG_COUNT => {
            let length = count(from, ARGS_MAX.min(from.left() / size_of::<u32>()))?;
            words.reserve_exact(length);
            length
        }
        short => short as usize,
    };
    let user = match word_count & HAS_USER {
        0 => None,
        _ => Some(UserId::new(u64::read(from)?).ok_or(Malformed::Meaningless)?),
    };
    let at_replica =
        (word_count & AT_REPLICA != 0).then(|| u8::read(from).map(FloorAge)).transpose()?;
    for _ in 0..length {
        words.push(from.bytes(WORD_BYTES_MAX)?);
    }
    let version = if flags.has(RequestFlags::RESP3) { Version::Resp3 } else { Version::Resp2 };
    let words = &words[..];
    let (spec, name) = match resolve(words, previous) {
        Ok((spec, name)) if matches!(spec.run, Run::Store(_)) => (spec, name),
        Ok(_) => return Err(Malformed::Meaningless),
        // This may be a command of a newer version. Its client is told that it does not exist here.
        Err(error) => {
            parcel.refuse(address_of(id), version, &error);
            return Ok(());
        }
    };
    let first = if spec.keys == Keys::First { Some(1) } else { first_key(spec, words)? };
    let routed = first.map(|index| {
        RoutedKey::new(index, Slot::of(words[index]), KeyHash::of(seed, words[index]))
    });
    let access_options = AccessOptions {
        marks_used: !flags.has(RequestFlags::UNUSED),
        records_write_time: flags.has(RequestFlags::UPDATED),
        is_importing: word_count & IMPORTS != 0,
    };
    let user = user.and_then(|user| user_for(spec, user));
    let options = ExecOptions {
        version,
        access_options,
        level: flags.level()?,
        at_replica,
        mark,
        user,
        ..ExecOptions::default()
    };
    // `Unblock` finds a blocked command by an address without a depth, and regions limit their long polls themselves.
    let waits = spec.flags.intersects(Flags::BLOCKING | Flags::LONG_POLL);
    let depth = if waits { 0 } else { (word_count >> COUNT_BITS) as u8 };
    let mut request = Request::new(return_to(id, flags, depth), spec, routed, options);
    (request.name, request.epoch, request.client) = (name, epoch, ClientId::NOBODY.number);
    request.depth = depth;
    parcel.push(request, &words[1..], &[]);
    Ok(())
}

/// Returns the position of a request's first key, and checks that all of its keys have one slot.
fn first_key(spec: &CommandSpec, words: &[&[u8]]) -> Result<Option<usize>, Malformed> {
    let mut keys = spec.key_positions(words.len(), |index| words[index]);
    let Some(first) = keys.next() else { return Ok(None) };
    let slot = Slot::of(words[first]);
    let has_one_slot = keys.all(|index| Slot::of(words[index]) == slot);
    has_one_slot.then_some(Some(first)).ok_or(Malformed::Meaningless)
}

fn read_requests(
    from: &mut Reader<'_>,
    seed: HashSeed,
    mut parcel: Box<Parcel>,
) -> Result<Box<Parcel>, Malformed> {
    let (number, mut previous) = (u32::read(from)?, None);
    let count = count(from, PARCEL_REQUESTS_MAX)?;
    for position in 0..count {
        let id = RequestId { parcel: number, position: position as u8 };
        read_request(from, id, seed, &mut previous, &mut parcel)?;
    }
    if !from.is_empty() {
        // A request that has been refused is not in the parcel.
        let (clients, _) = from.take(count * size_of::<u16>())?.as_chunks();
        for request in &mut parcel.requests {
            let position = usize::from(id_of(request.return_to).position);
            request.client = u16::from_le_bytes(clients[position]);
        }
    }
    Ok(parcel)
}

/// Writes the answers of a parcel whose requests came from the other side.
pub fn write_answers(parcel: &Parcel, out: &mut Vec<u8>) {
    out.push(ANSWERS);
    (parcel.answers.len() as u32).write(out);
    for (return_to, stretch) in &parcel.answers {
        id_of(*return_to).write(out);
        write_reply(&parcel.replies, *stretch, out);
    }
}

/// Copies the rest of the frame in one piece, so the numbers and lengths stay between the replies.
fn read_answers(from: &mut Reader<'_>, mut parcel: Box<Parcel>) -> Result<Box<Parcel>, Malformed> {
    let count = u32::read(from)?;
    let (start, all) = (parcel.replies.mark(), from.left());
    let mut rest = *from;
    parcel.replies.bytes.extend_from_slice(rest.take(all)?);
    for _ in 0..count {
        let id = RequestId::read(from)?;
        let length = from.bytes(usize::MAX)?.len();
        let end = all - from.left();
        let stretch = Stretch { from: start.after(end - length), to: start.after(end) };
        parcel.answers.push((address_of(id), stretch));
    }
    Ok(parcel)
}

#[inline]
fn write_reply(replies: &ReplyBuffer, stretch: Stretch, out: &mut Vec<u8>) {
    if replies.blob_bytes() == 0 {
        return write_bytes(replies.plain(stretch), out);
    }
    (replies.len_of(stretch) as u32).write(out);
    replies.copy_stretch(stretch, out);
}

/// A reply may hold many values, so only its frame limits its length.
fn read_reply(from: &mut Reader<'_>, replies: &mut ReplyBuffer) -> Result<Stretch, Malformed> {
    let begin = replies.mark();
    replies.bytes.extend_from_slice(from.bytes(usize::MAX)?);
    Ok(Stretch { from: begin, to: replies.mark() })
}

/// Writes the commands on data of a transaction.
pub fn write_remote_transaction(
    number: u32,
    watch: Option<WatchId>,
    commands: &Parcel,
    out: &mut Vec<u8>,
) {
    out.push(REMOTE_TRANSACTION);
    number.write(out);
    watch.write(out);
    (on_data(commands).count() as u32).write(out);
    on_data(commands).for_each(|request| write_request(commands, request, None, out));
}

/// Returns the commands of a transaction that run at the owner of its keys.
pub fn on_data(commands: &Parcel) -> impl Iterator<Item = &Request> {
    commands.requests.iter().filter(|request| matches!(request.spec.run, Run::Store(_)))
}

fn read_remote_transaction(from: &mut Reader<'_>, seed: HashSeed) -> Result<Frame, Malformed> {
    let (number, watch) = (Wire::read(from)?, Wire::read(from)?);
    let mut commands = Box::<Parcel>::default();
    for _ in 0..count(from, COMMANDS_MAX)? {
        let id = RequestId { parcel: number, position: 0 };
        read_request(from, id, seed, &mut None, &mut commands)?;
    }
    let slots = |request: &Request| request.routed.map(|routed| routed.slot);
    let mut slots = commands.requests.iter().filter_map(slots);
    let first = slots.next();
    // A refused command already has its reply, which would put the other replies out of order.
    if !commands.answers.is_empty() || !slots.all(|slot| Some(slot) == first) {
        return Err(Malformed::Meaningless);
    }
    Ok(Frame::RemoteTransaction { number, watch, commands })
}

/// Writes the answers to a transaction, or why there are none.
pub fn write_remote_transaction_done(remote_transaction: &RemoteTransaction, out: &mut Vec<u8>) {
    let RemoteTransaction { coordinator, touched, is_unknown, commands, .. } = remote_transaction;
    let ended = match (touched, is_unknown) {
        (true, _) => Ended::Touched,
        (false, true) => Ended::Unknown,
        (false, false) => Ended::Ran,
    };
    out.push(REMOTE_TRANSACTION_DONE);
    coordinator.write(out);
    ended.write(out);
    (commands.answers.len() as u32).write(out);
    for (_, stretch) in &commands.answers {
        write_reply(&commands.replies, *stretch, out);
    }
}

pub fn write_message(message: &PeerMessage, out: &mut Vec<u8>) {
    out.push(MESSAGE);
    message.write(out);
}

/// Reads a frame. `fresh` provides an empty parcel, whose buffers are reused.
///
/// # Errors
/// This version cannot decode the frame, and no part of it may be acted on.
pub fn read_with(
    frame: &[u8],
    seed: HashSeed,
    fresh: impl FnOnce() -> Box<Parcel>,
) -> Result<Frame, Malformed> {
    let mut from = Reader::new(frame);
    let received = match u8::read(&mut from)? {
        REQUESTS => Frame::Requests(read_requests(&mut from, seed, fresh())?),
        ANSWERS => Frame::Answers(read_answers(&mut from, fresh())?),
        REMOTE_TRANSACTION => read_remote_transaction(&mut from, seed)?,
        REMOTE_TRANSACTION_DONE => {
            let (number, ended) = (Wire::read(&mut from)?, Wire::read(&mut from)?);
            let (mut replies, mut answers) = (ReplyBuffer::default(), Vec::new());
            for _ in 0..count(&mut from, COMMANDS_MAX)? {
                answers.push(read_reply(&mut from, &mut replies)?);
            }
            Frame::RemoteTransactionDone { number, ended, replies, answers }
        }
        MESSAGE => Frame::Message(Wire::read(&mut from)?),
        _ => return Err(Malformed::Meaningless),
    };
    from.end()?;
    Ok(received)
}

/// Like `read_with`, with a new parcel.
#[cfg(any(test, fuzzing))]
pub fn read(frame: &[u8], seed: HashSeed) -> Result<Frame, Malformed> {
    read_with(frame, seed, Box::default)
}

/// Decodes a frame of a link or a relay, and checks that encoding it again preserves its meaning.
#[cfg(any(test, fuzzing))]
pub fn read_frame(frame: &[u8]) {
    ringlane_session::relayed_session::check_round_trip(frame);
    let seed = HashSeed(1);
    let mut again = Vec::new();
    match read(frame, seed) {
        Ok(Frame::Message(message)) => {
            write_message(&message, &mut again);
            assert_eq!(again, frame, "{message:?}");
        }
        Ok(Frame::Requests(parcel)) => {
            write_requests(0, &parcel, parcel.left_ms, &mut again);
            let Ok(Frame::Requests(same)) = read(&again, seed) else { panic!("no requests") };
            assert_eq!(same.requests.len(), parcel.requests.len());
        }
        Ok(Frame::RemoteTransaction { number, watch, commands }) => {
            write_remote_transaction(number, watch, &commands, &mut again);
            let Ok(Frame::RemoteTransaction { commands: same, .. }) = read(&again, seed) else {
                panic!("no transaction")
            };
            assert_eq!(same.requests.len(), commands.requests.len());
        }
        Ok(Frame::Answers(_) | Frame::RemoteTransactionDone { .. }) | Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Shard;
    use ringlane_cluster_core::Epoch;
    use ringlane_cluster_core::wire::{bytes_of, read_whole};
    use ringlane_command::HandlerLimits;
    use ringlane_message::exec_options::Slices;

    use super::*;

    const SEED: HashSeed = HashSeed(3);

    fn parcel(commands: &[&[&[u8]]]) -> Parcel {
        let mut parcel = Parcel::default();
        for (position, words) in commands.iter().enumerate() {
            let spec = table::resolve(words).expect("a command");
            let connection = ConnectionId { index: 5, generation: 6 };
            let return_to = ReturnTo::Place { connection, sequence: position as u32 };
            let options =
                ExecOptions { limits: HandlerLimits::default(), ..ExecOptions::default() };
            let mut request = Request::new(return_to, spec, None, options).named(words[0]);
            request.epoch = Epoch(4);
            parcel.push(request, &words[1..], &[]);
        }
        parcel
    }

    fn words(parcel: &Parcel) -> Vec<Vec<Vec<u8>>> {
        let words = |request: &Request| {
            let mut words = Slices::new();
            parcel.slices(request, &mut words);
            words.iter().map(|word| word.to_vec()).collect()
        };
        parcel.requests.iter().map(words).collect()
    }

    #[test]
    fn a_word_count_that_exceeds_its_bits_follows_them() {
        let mut words: Vec<&[u8]> = vec![b""; LONG_COUNT as usize];
        words[0] = b"RPUSH";
        let mut frame = Vec::new();
        write_requests(0, &parcel(&[&words, &[b"dbsize"]]), None, &mut frame);
        let Ok(Frame::Requests(parcel)) = read(&frame, SEED) else { panic!("no requests") };
        assert!(parcel.requests.iter().map(Request::arguments).eq([words.len() - 1, 0]));
        assert_eq!(depth_of(parcel.requests[0].return_to), 0);
    }

    #[test]
    fn requests_arrive_as_they_were_sent_and_are_numbered() {
        let sent: &[&[&[u8]]] =
            &[&[b"sEt", b"key", b"value"], &[b"XGROUP", b"CREATE", b"s", b"g", b"$"], &[b"dbsize"]];
        let sent = parcel(sent);
        let mut frame = Vec::new();
        write_requests(77, &sent, Some(9), &mut frame);
        let Ok(Frame::Requests(received)) = read(&frame, SEED) else { panic!("requests") };
        assert_eq!(words(&received), words(&sent));
        assert!(received.requests.iter().all(|request| request.epoch == Epoch(4)));
        let ids: Vec<RequestId> = received.requests.iter().map(|it| id_of(it.return_to)).collect();
        assert_eq!(ids, [0, 1, 2].map(|position| RequestId { parcel: 77, position }));
        assert_eq!(received.left_ms, Some(9));
        let slots = received.requests.iter().map(|it| it.routed.map(|routed| routed.slot));
        assert_eq!(slots.collect::<Vec<_>>(), [Some(Slot::of(b"key")), Some(Slot::of(b"s")), None]);
    }

    #[test]
    fn how_a_request_is_to_run_arrives_with_it() {
        for bits in 0..24u8 {
            let mut sent = parcel(&[&[b"SORT", b"key"]]);
            let request = &mut sent.requests[0];
            request.set_user(UserId::new(u64::from(bits % 5)));
            request.access_options = AccessOptions {
                marks_used: bits & 1 == 0,
                records_write_time: bits & 2 != 0,
                is_importing: bits % 3 == 0,
            };
            request.version = if bits & 4 == 0 { Version::Resp2 } else { Version::Resp3 };
            request.level = Level::ALL[usize::from(bits / 8)];
            let expected = (request.access_options, request.version, request.level, request.user());
            let mut frame = Vec::new();
            write_requests(1, &sent, None, &mut frame);
            let Ok(Frame::Requests(received)) = read(&frame, SEED) else { panic!("requests") };
            let received = received.requests[0];
            assert_eq!(
                (received.access_options, received.version, received.level, received.user()),
                expected
            );
        }
    }

    #[test]
    fn malformed_frames_are_refused_and_unknown_commands_are_answered() {
        let mut frame = vec![REQUESTS];
        1u32.write(&mut frame);
        1u32.write(&mut frame);
        frame.push(0);
        Epoch(0).write(&mut frame);
        1u32.write(&mut frame);
        write_bytes(b"newer", &mut frame);
        let Ok(Frame::Requests(received)) = read(&frame, SEED) else { panic!("requests") };
        assert!(received.requests.is_empty() && received.answers.len() == 1);
        assert!(received.replies.bytes.starts_with(b"-ERR unknown command 'newer'"));
        for bytes in [&b""[..], &[9], &frame[..frame.len() - 1], &[&frame[..], &[0]].concat()] {
            assert!(read(bytes, SEED).is_err(), "{bytes:?}");
        }
        let mut across = Vec::new();
        write_requests(1, &parcel(&[&[b"sinter", b"a", b"b"]]), None, &mut across);
        assert!(read(&across, SEED).is_err(), "keys of two slots");
        let mut serve = Vec::new();
        write_requests(1, &parcel(&[&[b"shutdown"]]), None, &mut serve);
        assert!(read(&serve, SEED).is_err(), "no command on data");
    }

    #[test]
    fn damaged_frames_are_refused_or_decode_consistently() {
        let sent =
            parcel(&[&[b"SET", b"k", b"v", b"PX", b"5"], &[b"MGET", b"k"], &[b"KEYS", b"*"]]);
        let mut frames = [const { Vec::new() }; 4];
        write_requests(7, &sent, Some(9), &mut frames[0]);
        write_remote_transaction(7, Some(WatchId { client: 1, round: 2 }), &sent, &mut frames[1]);
        write_message(&PeerMessage::Watched { gather: 1 }, &mut frames[2]);
        write_message(&PeerMessage::ScriptUpdate(Word(b"text".to_vec())), &mut frames[3]);
        for frame in &mut frames {
            for (at, bit) in (0..frame.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
                frame[at] ^= 1 << bit;
                read_frame(frame);
                frame[at] ^= 1 << bit;
            }
            (0..frame.len()).for_each(|length| read_frame(&frame[..length]));
        }
    }

    /// Released versions send these bytes, so later versions have to understand them.
    #[test]
    fn messages_keep_their_bytes() {
        let id = RequestId { parcel: 0x0102, position: 3 };
        let connection = ConnectionId { index: 4, generation: 5 };
        let watch = WatchId { client: 6, round: 7 };
        let word = |text: &str| Word(text.as_bytes().to_vec());
        let shards = [Shard::new(1), Shard::new(1023)].into_iter().flatten().collect();
        let wanted =
            Await { gather: 8, shards, replicas: 2, timeout_ms: Some(9), ..Await::default() };
        let epochs = Some(ringlane_cluster_core::Epoch(5));
        let with_epochs = Await { journals: Some(true), epochs, ..Await::default() };
        let returned = Returned { version: 4, is_late: true };
        let settle = Settle { version: 1, shards: Shard::new(2).into_iter().collect() };
        let keys = Words(vec![word("a")]);
        let publish =
            PeerMessage::Publish { kind: Kind::Shard, channel: word("c"), payload: word("p") };
        for (message, bytes) in [
            (PeerMessage::Late(id), "000201000003"),
            (
                PeerMessage::NotHome { id, returned, left_ms: Some(5) },
                "010201000003040000000000000001010500000000000000",
            ),
            (PeerMessage::Unblock { id, how: Unblock::Gone }, "02020100000302"),
            (
                PeerMessage::RemoteTransactionNotHome { number: 1, returned },
                "0301000000040000000000000001",
            ),
            (
                PeerMessage::Watch { gather: 1, connection, id: watch, keys },
                "04010000000400000005000000060000000000000007000000010000000100000061",
            ),
            (PeerMessage::Watched { gather: 1 }, "0501000000"),
            (
                PeerMessage::Touched { connection, id: watch },
                "060400000005000000060000000000000007000000",
            ),
            (PeerMessage::Unwatch(watch), "07060000000000000007000000"),
            (PeerMessage::Settle(settle), "08010000000000000001000200"),
            (PeerMessage::Settled { version: 1 }, "090100000000000000"),
            (publish, "0a0201000000630100000070"),
            (PeerMessage::Ping, "0b"),
            (PeerMessage::Pong, "0c"),
            (PeerMessage::Await(wanted), "0d0800000002000100ff0302000000010900000000000000"),
            (PeerMessage::Await(with_epochs), "0d00000000000000000000000201010500000000000000"),
            (PeerMessage::Awaited { gather: 1, replicas: 2 }, "0e0100000002000000"),
            (PeerMessage::ScriptUpdate(word("n")), "0f010000006e"),
            (PeerMessage::CancelAwait { gather: 1 }, "1001000000"),
            (PeerMessage::Abandoned(id), "110201000003"),
            (PeerMessage::RemoteTransactionAbandoned { number: 1 }, "1201000000"),
            (PeerMessage::Close, "13"),
            (PeerMessage::Closed { agrees: true }, "1401"),
            (PeerMessage::Leaving, "15"),
            (PeerMessage::LeavingSeen, "16"),
            (
                PeerMessage::Offer { id: RequestId { parcel: 1, position: 2 }, bytes: 3 },
                "17010000000203000000",
            ),
            (
                PeerMessage::Fetch { id: RequestId { parcel: 1, position: 2 }, is_wanted: true },
                "18010000000201",
            ),
            (PeerMessage::RemoteTransactionOffer { number: 1, bytes: 2 }, "190100000002000000"),
            (PeerMessage::LeaseOrder(LeaseOrder::Release { client: 1 }), "51010100"),
        ] {
            let written: Vec<String> =
                bytes_of(&message).iter().map(|byte| format!("{byte:02x}")).collect();
            let written = written.concat();
            assert_eq!(written, bytes, "{message:?}");
            assert_eq!(read_whole(&bytes_of(&message)), Ok(message));
        }
    }

    #[test]
    fn fuzz_seeds_of_frame_pass() {
        ringlane_testing::replay_fuzz_seeds("frame", read_frame);
    }
}
