//! This module builds the reply of a SCAN that proceeds slice by slice and lane by lane.

use std::sync::Arc;

use ringlane_base::{LaneId, Owners, Slot};
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_command::keys::keyspace::{ScanRequest, scan_cursor};
use ringlane_command::merge::MISFIT;
use ringlane_command::{Args, CommandSpec, Reply, table};
use ringlane_io::reply_buffer::{PIECE_BYTES, ReplyBuffer, Stretch};
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;
use ringlane_store::{cursor_slot, cursor_until, cursor_with_replicas};

use crate::exec_options::ExecOptions;
use crate::merge::header_number;

/// Keys that one slice looks at: some 200 µs if they are not in the processor's cache.
pub const SLICE_KEYS: usize = 512;

/// A SCAN under way.
pub struct Scan {
    pub spec: &'static CommandSpec,
    pub options: ExecOptions,
    /// The arguments of the command, with the cursor of the next slice.
    pub args: Vec<Vec<u8>>,
    /// The lane of the next slice.
    pub lane: LaneId,
    /// It keeps to that lane, and to the keys that this owns.
    pub is_alone: bool,
    /// The slot where that lane's part ends and the next lane's begins. None: no lane comes after
    /// it.
    pub end: Option<Slot>,
    /// Keys that COUNT still allows to look at. None if the arguments are wrong: the first lane
    /// answers with the error.
    pub left: Option<usize>,
    pub found: usize,
    /// The keys found so far, encoded one after another; or the error.
    pub keys: ReplyBuffer,
    /// The lane has come to the end of its part.
    pub changes_lane: bool,
    form: Form,
    /// For a stale read, the lanes that hold the replicas. They replace the owners.
    replicas: Option<Arc<Owners>>,
}

/// The form of the whole answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// A cursor and keys, for SCAN.
    Page,
    /// For KEYS.
    Keys,
    /// For DBSIZE.
    Count,
}

/// The answer to a slice, taken apart: the part before the keys.
struct Found<'a> {
    cursor: &'a [u8],
    keys: usize,
    /// The length of that part in bytes.
    length: usize,
}

impl<'a> Found<'a> {
    /// None if the answer has another form.
    fn read(reply: &'a [u8]) -> Option<Self> {
        let (_, outer) = header_number(reply)?;
        let (digits, header) = header_number(reply.get(outer..)?)?;
        let rest = reply.get(outer + header..)?;
        let cursor = rest.get(..usize::try_from(digits).ok()?)?;
        let (keys, inner) = header_number(rest.get(cursor.len() + 2..)?)?;
        let length = outer + header + cursor.len() + 2 + inner;
        Some(Self { cursor, keys: usize::try_from(keys).ok()?, length })
    }
}

/// Whether the command takes several slices on one lane.
pub fn is_long(args: Args<'_>) -> bool {
    ScanRequest::parse(args).is_ok_and(|request| request.count > SLICE_KEYS)
}

impl Scan {
    /// A SCAN that keeps to this lane until it is aimed.
    pub fn new(
        spec: &'static CommandSpec,
        options: ExecOptions,
        args: Args<'_>,
        lane: LaneId,
    ) -> Self {
        Self {
            spec,
            options,
            args: args.from(0).iter().map(|argument| argument.to_vec()).collect(),
            lane,
            is_alone: true,
            end: None,
            left: ScanRequest::parse(args).ok().map(|request| request.count),
            found: 0,
            keys: ReplyBuffer::default(),
            changes_lane: false,
            form: Form::Page,
            replicas: None,
        }
    }

    /// KEYS, as a SCAN that goes on to the end and so finds the keys of shards that move meanwhile.
    pub fn listing(pattern: &[u8], options: ExecOptions, lane: LaneId) -> Self {
        let spec = table::find(b"scan").expect("it is in the table");
        let most = i64::MAX.to_string();
        let words = [&b"scan"[..], b"0", b"match", pattern, b"count", most.as_bytes()];
        Self { form: Form::Keys, ..Self::new(spec, options, Args::new(&words, &[]), lane) }
    }

    /// DBSIZE, without the keys that have expired.
    pub fn counting(options: ExecOptions, lane: LaneId) -> Self {
        Self { form: Form::Count, ..Self::listing(b"*", options, lane) }
    }

    /// Chooses the lane that has the slot of the cursor, and where that lane's part ends.
    pub fn aim(&mut self, owners: &Owners) {
        self.is_alone = false;
        let owners = self.replicas.as_deref().unwrap_or(owners);
        if let Ok(slot) = scan_cursor(&self.args[1]).map(cursor_slot) {
            (self.lane, self.end) = (owners.lane_of(slot), owners.next_run(slot));
        }
    }

    /// Makes the rest of the SCAN a stale read at these lanes.
    pub fn use_replicas(&mut self, holders: Arc<Owners>) {
        self.options.at_replica = Some(FloorAge::STALE);
        self.replicas = None;
        self.aim(&holders);
        self.replicas = Some(holders);
    }

    /// The cursor that the next slice gives to its store, unless the client's is malformed.
    pub fn slice_cursor(&self) -> Option<u64> {
        let cursor = cursor_until(scan_cursor(&self.args[1]).ok()?, self.end);
        Some(if self.replicas.is_some() { cursor_with_replicas(cursor) } else { cursor })
    }

    /// How many keys the next slice may look at.
    pub fn slice(&self) -> Option<usize> {
        self.left.map(|left| left.min(SLICE_KEYS))
    }

    /// Takes the answer to a slice: a cursor, which is 0 at the end of the lane's part, and keys.
    /// False: the scan goes on.
    pub fn take(&mut self, reply: &ReplyBuffer, stretch: Stretch) -> bool {
        let plain = reply.plain(stretch);
        let (Some(left), Some(slice), Some(b'*')) = (self.left, self.slice(), plain.first()) else {
            return self.refuse(|keys| keys.append(reply, stretch));
        };
        let Some(Found { cursor, keys: found, length }) = Found::read(plain) else {
            let version = self.options.version;
            return self.refuse(|keys| RespReply::new(keys, version).error_line(&MISFIT));
        };
        self.args[1] = cursor.to_vec();
        if self.form != Form::Count {
            let from = stretch.from.after(length);
            self.keys.append(reply, Stretch { from, to: stretch.to });
            // So that very many keys are not copied again with each slice.
            self.keys.share_end(PIECE_BYTES);
        }
        self.found += found;
        if self.args[1] == b"0" {
            self.left = Some(left.saturating_sub(found));
            self.changes_lane = self.end.is_some();
            return !self.changes_lane;
        }
        // A slice uses up its keys, whatever it has found.
        self.left = Some(left - slice);
        left == slice
    }

    /// Makes this the whole answer. Returns true: the scan is over.
    fn refuse(&mut self, write: impl FnOnce(&mut ReplyBuffer)) -> bool {
        self.keys.clear();
        write(&mut self.keys);
        self.left = None;
        true
    }

    /// Writes the whole answer.
    pub fn write(self, version: Version, out: &mut ReplyBuffer) {
        let mut keys = self.keys;
        if self.left.is_some() {
            let mut reply = RespReply::new(out, version);
            match self.form {
                Form::Page => {
                    reply.array_header(2);
                    reply.bulk_line(&self.args[1]);
                    reply.array_header(self.found);
                }
                Form::Keys => reply.array_header(self.found),
                Form::Count => reply.integer(self.found as i64),
            }
        }
        out.append_all(&mut keys);
    }
}
