//! A parcel is a batch of commands that are sent to another lane or stored to run later. It also carries their replies
//! back. It owns its contents and never refers to another lane's memory.

use std::ops::Range;

use bytes::Bytes;
use ringlane_access::UserId;
use ringlane_base::{ClientId, Database, LaneId, Millis, Now, Shard, Slot};
use ringlane_cluster_copies::Level;
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_cluster_core::Epoch;
use ringlane_command::cold::Reading;
use ringlane_command::{
    Args, CommandError, CommandSpec, FormedKeys, HandlerLimits, Keys, RoutedKey, Waiting, blob_of,
    slow,
};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_metrics::names;
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;
use ringlane_store::AccessOptions;

use crate::exec_options::{ExecOptions, Mark, Slices};
use crate::pool::Reusable;

/// Larger buffers are freed instead of reused when a parcel is cleared.
const KEEP_BYTES_MAX: usize = 64 << 10;
/// Request vectors with a larger capacity are freed instead of reused when a parcel is cleared.
const KEEP_REQUESTS_MAX: usize = 1024;

/// Memory for more arguments than this is allocated at once, because growing would copy them several times.
const FEW_ARGUMENTS_MAX: usize = 1024;

/// The destination of a reply on the requesting lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReturnTo {
    /// A reserved position in a connection's sequence of replies.
    Place { connection: ConnectionId, sequence: u32 },
    /// One part of an answer that is merged from several.
    Part { gather: u32, part: u32 },
    /// One part of a slice of a command with very many keys. `holds` means that the command has already locked the
    /// slots that it writes to.
    Slice { bulk: u32, part: u32, holds: bool },
}

impl ReturnTo {
    /// Returns the connection that receives the reply, or `None` for a part of a merged reply.
    #[inline]
    pub fn connection(self) -> Option<ConnectionId> {
        if let Self::Place { connection, .. } = self { Some(connection) } else { None }
    }
}

/// Returns a short id for a connection within its lane. If two ids collide, the connections merely wait for each
/// other's cold values and share their leases.
#[inline]
pub fn client_tag(connection: ConnectionId) -> u16 {
    connection.index as u16
}

#[inline]
pub fn client_id(lane: LaneId, connection: ConnectionId) -> ClientId {
    ClientId { lane, number: client_tag(connection) }
}

/// The request's `sender` is also its `user`.
const CARRIES_USER: u8 = 1;
/// See `ExecOptions::is_read_only`. Only the layout `single` has it, so it is not sent to other nodes.
const READ_ONLY: u8 = 2;
/// The request's client has left. Only the lane that runs it knows that.
const UNWANTED: u8 = 4;
/// The bits from this one on count how often the request has fallen back to a replica.
const ONE_FALLBACK: u8 = 8;

/// Why a request may run although its slot is set aside.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SlotTurn {
    Due,
    /// It is a read in the queue of this slot, and has to run before its client has room for the reply.
    Forced(Slot),
    /// It is such a read, and its helper thread also copies the value for the reads behind it.
    Copying,
}

/// A command that is sent to another lane, or stored to run later.
#[derive(Clone, Copy)]
pub struct Request {
    pub return_to: ReturnTo,
    pub spec: &'static CommandSpec,
    /// The command's name in the letter case that the client used.
    pub name: names::SentName,
    /// The range in `Parcel::args` of the arguments after the name. It is empty until the request is added to a parcel.
    args: (u32, u32),
    pub routed: Option<RoutedKey>,
    pub database: Database,
    pub version: Version,
    pub access_options: AccessOptions,
    /// The consistency level of the command.
    pub level: Level,
    /// Set for a read that a replica answers.
    pub at_replica: Option<FloorAge>,
    /// Set for commands of a client that uses client-side caching (`CLIENT TRACKING`).
    pub mark: Option<Mark>,
    /// See `ExecOptions::sender`. It is sent to another node only if it is also the request's `user`.
    pub sender: Option<UserId>,
    /// The bits `CARRIES_USER`, `READ_ONLY` and `UNWANTED`, and a multiple of `ONE_FALLBACK`.
    restrictions: u8,
    /// In a cluster, the epoch of the key's shard when the request was routed.
    pub epoch: Epoch,
    /// The `client_tag` of the request's connection. Before protocol 6, other nodes get it only while some class uses leases.
    pub client: u16,
    /// The higher this is, the shorter a reply has to be for its owner to send it without a fetch. 0 allows any length.
    pub depth: u8,
}

const _: () = assert!(size_of::<Request>() <= 96);

impl Request {
    /// How many replicas a read tries in place of its primary.
    pub const FALLBACKS_MAX: u8 = 3;

    /// Creates a request without arguments. `Parcel::push` adds them.
    #[inline(always)]
    pub fn new(
        return_to: ReturnTo,
        spec: &'static CommandSpec,
        routed: Option<RoutedKey>,
        options: ExecOptions,
    ) -> Self {
        Self { name: names::small(spec), ..Self::unnamed(return_to, spec, routed, options) }
    }

    /// Like `new`, but without a name. Call `named` before adding the request to a parcel.
    #[inline(always)]
    pub fn unnamed(
        return_to: ReturnTo,
        spec: &'static CommandSpec,
        routed: Option<RoutedKey>,
        options: ExecOptions,
    ) -> Self {
        const NO_NAME: &[u8] = &[];
        let ExecOptions {
            database, version, access_options, level, at_replica, mark, user, ..
        } = options;
        Self {
            return_to,
            spec,
            name: &NO_NAME,
            args: (0, 0),
            routed,
            database,
            version,
            access_options,
            level,
            at_replica,
            mark,
            sender: user.or(options.sender),
            restrictions: (u8::from(user.is_some()) * CARRIES_USER)
                | (u8::from(options.is_read_only) * READ_ONLY),
            epoch: Epoch(0),
            client: return_to.connection().map_or(0, client_tag),
            depth: 0,
        }
    }

    /// Returns the id of the request's client, given the lane that sent the request.
    #[inline]
    pub fn client_at(&self, from: LaneId) -> ClientId {
        ClientId { lane: from, number: self.client }
    }

    /// See `ExecOptions::user`.
    #[inline]
    pub fn user(&self) -> Option<UserId> {
        self.sender.filter(|_| self.restrictions & CARRIES_USER != 0)
    }

    /// Returns whether the request involves no tracking, replica read, replica acknowledgement or further check of
    /// rights.
    #[inline(always)]
    pub fn has_default_options(&self) -> bool {
        self.level == Level::Async
            && self.at_replica.is_none()
            && self.mark.is_none()
            && self.restrictions == 0
    }

    #[inline]
    pub fn set_user(&mut self, user: Option<UserId>) {
        self.sender = user.or(self.sender);
        self.restrictions =
            (self.restrictions & !CARRIES_USER) | (u8::from(user.is_some()) * CARRIES_USER);
    }

    /// Notes that the request has to run, but that nobody reads its reply.
    pub fn set_unwanted(&mut self) {
        self.restrictions |= UNWANTED;
    }

    #[inline]
    pub fn is_unwanted(&self) -> bool {
        self.restrictions & UNWANTED != 0
    }

    /// Returns the request with `connection` as its client.
    #[inline]
    #[must_use]
    pub fn sent_by(self, connection: ConnectionId) -> Self {
        Self { client: client_tag(connection), ..self }
    }

    #[inline]
    pub fn reading<'a>(&self, args: Args<'a>, limits: HandlerLimits) -> Reading<'a> {
        Reading { spec: self.spec, args, routed: self.routed, database: self.database, limits }
    }

    /// Returns the request with the command name as the client spelled it.
    #[inline]
    #[must_use]
    pub fn named(self, sent: &[u8]) -> Self {
        Self { name: names::as_sent(self.spec, sent), ..self }
    }

    /// Returns the options for running the request under the limits of this lane or thread.
    #[inline]
    pub fn options(&self, limits: HandlerLimits) -> ExecOptions {
        let Self { database, version, access_options, level, at_replica, mark, sender, .. } = *self;
        ExecOptions {
            database,
            version,
            access_options,
            level,
            at_replica,
            mark,
            user: self.user(),
            sender,
            limits,
            waiting: Waiting::Never,
            client: ClientId::NOBODY,
            is_read_only: self.restrictions & READ_ONLY != 0,
        }
    }

    /// The acknowledgements that the reply must wait for, if any.
    #[inline]
    pub fn required_acks(&self) -> Option<RequiredAcks> {
        if self.level == Level::Async {
            return None;
        }
        let shard = Shard::of(self.routed?.slot);
        // A `quorum` read must see all `quorum` writes, so it needs all replicas.
        let by_majority = self.level == Level::Quorum && self.spec.may_replicate();
        Some(RequiredAcks { shard, by_majority })
    }

    /// Turns a read into a stale one, because its primary does not answer.
    pub fn fall_back(&mut self) {
        (self.at_replica, self.access_options.marks_used) = (Some(FloorAge::STALE), false);
        self.restrictions += ONE_FALLBACK;
    }

    pub fn fallbacks(&self) -> u8 {
        self.restrictions / ONE_FALLBACK
    }

    /// Turns an unanswered replica read into a request for the primary. Returns false for any other request.
    pub fn redirect_to_primary(&mut self) -> bool {
        let was_at_replica = self.at_replica.take().is_some();
        if was_at_replica {
            // Epoch 0 counts as outdated, so the request is rerouted at once instead of waiting for a newer shard
            // table.
            self.epoch = Epoch(0);
        }
        was_at_replica
    }

    /// Number of arguments after the name.
    #[inline]
    pub fn arguments(&self) -> usize {
        (self.args.1 - self.args.0) as usize
    }

    /// Returns an unrouted copy of the request, for running the command on just one of its keys.
    #[inline]
    #[must_use]
    pub fn of_one_key(self, return_to: ReturnTo) -> Self {
        Self { return_to, routed: None, ..self }
    }

    /// Whether the request is a part of a larger command, with keys of one slot.
    #[inline]
    pub fn is_part_in_slot(&self) -> bool {
        self.routed.is_some() && matches!(self.return_to, ReturnTo::Part { .. })
    }

    /// Returns the slot of the request's keys, if they are known to share one without inspecting them.
    #[inline]
    pub fn only_slot(&self) -> Option<Slot> {
        let has_one = self.spec.keys == Keys::First || self.is_part_in_slot();
        self.routed.filter(|_| has_one).map(|routed| routed.slot)
    }
}

/// The location of an argument: a range of `Parcel::bytes`, or an index into `Parcel::blobs`.
#[derive(Clone, Copy)]
enum ArgumentAt {
    Bytes(u32, u32),
    Blob(u32),
}

/// The replica acknowledgements that the reply to a command on this shard must wait for.
#[derive(Clone, Copy, Debug)]
pub struct RequiredAcks {
    pub shard: Shard,
    pub by_majority: bool,
}

/// A batch of requests, which then carries their replies back in the same allocation.
#[derive(Default)]
pub struct Parcel {
    pub requests: Vec<Request>,
    bytes: Vec<u8>,
    args: Vec<ArgumentAt>,
    pub blobs: Vec<Bytes>,
    pub replies: ReplyBuffer,
    pub answers: Vec<(ReturnTo, Stretch)>,
    /// The time since boot at which the requests began to wait for their shard to have a primary. It is `None` if they
    /// were routed only once.
    pub held_since: Option<Millis>,
    /// The acknowledgements that its replies must wait for, if any.
    pub required_acks: Option<RequiredAcks>,
    /// The remaining timeout of the parcel's single request, if it has already blocked on a key elsewhere.
    pub left_ms: Option<u64>,
    /// Whether the cold values of the parcel's single request have been fetched.
    pub is_fetched: bool,
    /// Whether the parcel's single request has waited, and must be checked again before it runs.
    pub has_waited: bool,
    /// If this is set, the parcel's single request may run although its slot is set aside for deferred requests.
    pub turn: Option<SlotTurn>,
    /// The total size of the cold values that the transaction's writes have read.
    pub cold_bytes: usize,
    /// If a transaction is split across lanes, an estimate of this lane's part of the replies so far. It counts against
    /// the limit on the cold values that the transaction may read.
    pub earlier_reply_bytes: usize,
    /// The time that the requests must use instead of the lane's clock. One lane's part of a transaction uses the
    /// transaction's time, and a part of a command that waits for a slot uses the command's time.
    pub now: Option<Now>,
}

impl Parcel {
    /// Whether a request may use the lane's interpreter, as FUNCTION LOAD and SCRIPT LOAD do too.
    pub fn has_script(&self) -> bool {
        self.requests.iter().any(|it| it.spec.runs_script() || it.spec.is_about_scripts())
    }

    pub fn may_write(&self) -> bool {
        self.requests.iter().any(|it| it.spec.may_replicate())
    }

    /// Creates a parcel with a single request.
    pub fn of_one(request: Request, args: Args<'_>) -> Box<Self> {
        let mut parcel = Box::<Self>::default();
        parcel.required_acks = request.required_acks();
        parcel.requests.reserve_exact(1);
        parcel.push(request.named(&args[0]), args.from(1), args.blobs());
        parcel
    }

    /// Adds a request. `args` excludes the command name. An argument that is one of `blobs` is shared instead of
    /// copied.
    #[inline]
    pub fn push(&mut self, request: Request, args: &[&[u8]], blobs: &[Bytes]) {
        let first = self.args.len() as u32;
        if args.len() > FEW_ARGUMENTS_MAX {
            self.args.reserve(args.len());
        }
        for arg in args {
            let place = match blob_of(arg, blobs) {
                Some(blob) if !arg.is_empty() => {
                    self.blobs.push(blob.clone());
                    ArgumentAt::Blob(self.blobs.len() as u32 - 1)
                }
                Some(_) | None => {
                    let start = self.bytes.len() as u32;
                    self.bytes.extend_from_slice(arg);
                    ArgumentAt::Bytes(start, self.bytes.len() as u32)
                }
            };
            self.args.push(place);
        }
        self.requests.push(Request { args: (first, self.args.len() as u32), ..request });
    }

    /// Returns the connection that sent these commands, if it uses tracking. `lane` is that connection's lane.
    #[inline]
    pub fn writer(&self, lane: LaneId) -> Option<(LaneId, ConnectionId)> {
        let mark = self.requests.first()?.mark?;
        Some((lane, mark.connection))
    }

    /// Appends a request's name and arguments to `slices`.
    pub fn slices<'a>(&'a self, request: &Request, slices: &mut impl Extend<&'a [u8]>) {
        if request.arguments() > FEW_ARGUMENTS_MAX {
            return slices.extend(self.words(request));
        }
        // A few items are added individually, because `SmallVec::extend` is slow for a chained iterator.
        self.words(request).for_each(|word| slices.extend([word]));
    }

    /// Returns the name and the first arguments, up to the slow log's limit.
    pub fn first_slices(&self, request: &Request) -> Vec<&[u8]> {
        self.words(request).take(slow::ARGS_MAX).collect()
    }

    /// Returns the name and the arguments.
    #[inline]
    pub fn words<'a>(
        &'a self,
        request: &Request,
    ) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let Range { start, end } = request.args.0 as usize..request.args.1 as usize;
        let args = self.args[start..end].iter().map(|place| match *place {
            ArgumentAt::Bytes(start, end) => &self.bytes[start as usize..end as usize],
            ArgumentAt::Blob(index) => &self.blobs[index as usize][..],
        });
        std::iter::once(*request.name).chain(args)
    }

    /// Returns an argument of a request. Index 0 is the first one after the name.
    #[inline]
    pub fn argument(&self, request: &Request, index: usize) -> &[u8] {
        match self.args[request.args.0 as usize + index] {
            ArgumentAt::Bytes(start, end) => &self.bytes[start as usize..end as usize],
            ArgumentAt::Blob(index) => &self.blobs[index as usize][..],
        }
    }

    /// Copies a request with a range of its arguments to another parcel. Large values are shared.
    pub fn copy_to(&self, other: &mut Self, request: Request, arguments: Range<usize>) {
        let first = other.args.len() as u32;
        let from = request.args.0 as usize;
        for place in &self.args[from + arguments.start..from + arguments.end] {
            let place = match *place {
                ArgumentAt::Bytes(start, end) => {
                    let at = other.bytes.len() as u32;
                    other.bytes.extend_from_slice(&self.bytes[start as usize..end as usize]);
                    ArgumentAt::Bytes(at, other.bytes.len() as u32)
                }
                ArgumentAt::Blob(index) => {
                    other.blobs.push(self.blobs[index as usize].clone());
                    ArgumentAt::Blob(other.blobs.len() as u32 - 1)
                }
            };
            other.args.push(place);
        }
        other.requests.push(Request { args: (first, other.args.len() as u32), ..request });
    }

    /// Visits every key that a request names, with its database. A key may be visited more than once.
    pub fn visit_keys(
        &self,
        request: &Request,
        databases: u8,
        visit: &mut dyn FnMut(Database, &[u8]),
    ) {
        let mut slices = Slices::new();
        if request.spec.keys == Keys::First && request.spec.second_database.is_none() {
            slices.extend([*request.name, self.argument(request, 0)]);
        } else {
            self.slices(request, &mut slices);
        }
        let args = Args::new(&slices, &self.blobs);
        request.spec.visit_keys(args, request.database, databases, visit);
    }

    /// Calls `look` with the request at this position.
    pub fn with_reading<T>(
        &self,
        position: usize,
        limits: HandlerLimits,
        look: impl FnOnce(&Reading<'_>) -> T,
    ) -> T {
        let (request, mut words) = (&self.requests[position], Slices::new());
        self.slices(request, &mut words);
        look(&request.reading(Args::new(&words, &self.blobs), limits))
    }

    /// Returns which keys the request may derive from patterns, as SORT does with BY and GET.
    pub fn formed_keys(&self, request: &Request) -> FormedKeys {
        if request.spec.formed_keys.is_none() {
            return FormedKeys::None;
        }
        let mut slices = Slices::new();
        self.slices(request, &mut slices);
        request.spec.formed_keys(slices.len(), |index| slices[index])
    }

    /// Returns the size of the copied arguments, excluding shared values.
    #[inline]
    pub fn request_bytes(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.answers.is_empty()
    }

    /// Adds an error reply for a request that cannot run.
    pub fn refuse(&mut self, return_to: ReturnTo, version: Version, error: &CommandError) {
        let from = self.replies.mark();
        RespReply::new(&mut self.replies, version).error_line(error);
        self.answers.push((return_to, Stretch { from, to: self.replies.mark() }));
    }

    /// Empties the parcel for the next batch.
    pub fn clear(&mut self) {
        (self.held_since, self.left_ms, self.required_acks, self.now) = (None, None, None, None);
        (self.cold_bytes, self.earlier_reply_bytes) = (0, 0);
        (self.has_waited, self.is_fetched, self.turn) = (false, false, None);
        self.clear_requests();
        self.replies.clear();
        self.answers.clear();
        if self.replies.bytes.capacity() > KEEP_BYTES_MAX {
            self.replies = ReplyBuffer::default();
        }
    }

    /// Drops the requests once they are answered; only the answers travel on. A read whose reply waits for replicas
    /// stays, because it may have to be repeated.
    pub fn clear_requests(&mut self) {
        if self.required_acks.is_some() && self.requests.iter().all(|it| !it.spec.may_replicate()) {
            return;
        }
        self.requests.clear();
        self.args.clear();
        self.blobs.clear();
        self.bytes.clear();
        if self.bytes.capacity() > KEEP_BYTES_MAX {
            self.bytes = Vec::new();
        }
        if self.requests.capacity() > KEEP_REQUESTS_MAX {
            self.requests = Vec::new();
        }
        if self.args.capacity() > KEEP_BYTES_MAX / size_of::<ArgumentAt>() {
            self.args = Vec::new();
        }
    }
}

impl Reusable for Box<Parcel> {
    fn empty(&mut self) {
        self.clear();
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Parcel>()
            + self.requests.capacity() * size_of::<Request>()
            + self.bytes.capacity()
            + self.args.capacity() * size_of::<ArgumentAt>()
            + self.blobs.capacity() * size_of::<Bytes>()
            + self.replies.capacity_bytes()
            + self.answers.capacity() * size_of::<(ReturnTo, Stretch)>()
    }
}

/// An owned key name with its database.
pub type Named = (Database, Box<[u8]>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loading_code_needs_the_interpreter_as_running_it_does() {
        for line in [
            "EVAL x 0",
            "FCALL f 0",
            "SCRIPT LOAD x",
            "SCRIPT FLUSH",
            "FUNCTION LOAD x",
            "FUNCTION RESTORE x",
            "GET x",
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let spec = ringlane_command::table::resolve(&words).unwrap();
            let request = Request::new(
                ReturnTo::Part { gather: 0, part: 0 },
                spec,
                None,
                ExecOptions::default(),
            );
            let parcel = Parcel::of_one(request, Args::new(&words, &[]));
            assert_eq!(parcel.has_script(), line != "GET x", "{line}");
        }
    }

    #[test]
    fn a_reused_parcel_does_not_skip_the_fetch_of_cold_values() {
        let mut parcel = Parcel { is_fetched: true, ..Parcel::default() };
        parcel.clear();
        assert!(!parcel.is_fetched);
    }
}
