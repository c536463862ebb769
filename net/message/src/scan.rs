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

/// The number of keys that one slice examines. This takes about 200 µs if they are not in the processor's cache.
pub const SLICE_KEYS: usize = 512;

/// The state of a SCAN in progress.
pub struct Scan {
    pub spec: &'static CommandSpec,
    pub options: ExecOptions,
    /// The arguments of the command, with the cursor of the next slice.
    pub args: Vec<Vec<u8>>,
    /// The lane of the next slice.
    pub lane: LaneId,
    /// Whether the scan is limited to the keys that `lane` owns.
    pub is_alone: bool,
    /// The slot at which the range of `lane` ends and the next lane's begins, or `None` for the last range.
    pub end: Option<Slot>,
    /// The number of keys that COUNT still allows the scan to examine. It is `None` if the arguments are invalid, in
    /// which case the first lane replies with the error.
    pub left: Option<usize>,
    pub found: usize,
    /// The encoded keys found so far, or an error reply.
    pub keys: ReplyBuffer,
    /// Whether the scan has finished the current lane's range, and must move to the next lane.
    pub changes_lane: bool,
    /// At a lane port of the layout `spread`, how often shards had moved when the call began.
    pub moves: Option<u64>,
    form: Form,
    /// For a stale read, the lanes that hold the replicas. They are scanned instead of the lanes that own the slots.
    replicas: Option<Arc<Owners>>,
}

/// The shape of the final reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// A cursor and keys, for SCAN.
    Page,
    /// An array of keys, for KEYS.
    Keys,
    /// The number of keys, for DBSIZE.
    Count,
}

/// The parsed start of a slice's reply, up to its first key.
struct Found<'a> {
    cursor: &'a [u8],
    keys: usize,
    /// The number of bytes before the first key.
    length: usize,
}

impl<'a> Found<'a> {
    /// Parses the start of a SCAN reply. Returns `None` if it is malformed.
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
    /// Creates a SCAN of only the keys of `lane`. Calling `aim` extends it to all lanes.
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
            moves: None,
            form: Form::Page,
            replicas: None,
        }
    }

    /// Creates a complete scan for KEYS, which also finds the keys of shards that move meanwhile.
    pub fn listing(pattern: &[u8], options: ExecOptions, lane: LaneId) -> Self {
        let spec = table::find(b"scan").expect("it is in the table");
        let most = i64::MAX.to_string();
        let words = [&b"scan"[..], b"0", b"match", pattern, b"count", most.as_bytes()];
        Self { form: Form::Keys, ..Self::new(spec, options, Args::new(&words, &[]), lane) }
    }

    /// Creates a complete scan for DBSIZE, which does not count expired keys.
    pub fn counting(options: ExecOptions, lane: LaneId) -> Self {
        Self { form: Form::Count, ..Self::listing(b"*", options, lane) }
    }

    /// Selects the lane that owns the cursor's slot, and finds the end of that lane's range.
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

    /// Returns the store cursor for the next slice, or `None` if the client's cursor is malformed.
    pub fn slice_cursor(&self) -> Option<u64> {
        let cursor = cursor_until(scan_cursor(&self.args[1]).ok()?, self.end);
        Some(if self.replicas.is_some() { cursor_with_replicas(cursor) } else { cursor })
    }

    /// Returns the cursor of the final reply, which is 0 after an error.
    pub fn next_cursor(&self) -> u64 {
        self.left.and_then(|_| scan_cursor(&self.args[1]).ok()).unwrap_or(0)
    }

    /// Returns the number of keys that the next slice may examine.
    pub fn slice(&self) -> Option<usize> {
        self.left.map(|left| left.min(SLICE_KEYS))
    }

    /// Adds the reply to a slice, whose cursor is 0 at the end of the lane's range. Returns whether the scan is
    /// finished.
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
            // Sharing the buffer avoids copying a large result again with each slice.
            self.keys.share_end(PIECE_BYTES);
        }
        self.found += found;
        if self.args[1] == b"0" {
            self.left = Some(left.saturating_sub(found));
            self.changes_lane = self.end.is_some();
            return !self.changes_lane;
        }
        // The whole slice counts against COUNT, however many keys matched.
        self.left = Some(left - slice);
        left == slice
    }

    /// Replaces the result with the error that `write` produces. Always returns true, because the scan is finished.
    fn refuse(&mut self, write: impl FnOnce(&mut ReplyBuffer)) -> bool {
        self.keys.clear();
        write(&mut self.keys);
        self.left = None;
        true
    }

    /// Writes the final reply.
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
