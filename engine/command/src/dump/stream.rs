//! Encodes and decodes streams in Redis's serialisation format. It writes the encoding of Redis 7.0, and reads those of
//! 5.0 to 8.8. The counts, the order of ids and the owners of pending entries are validated, not trusted. In the
//! layouts below, 8 and 16 after a field are its size in bytes, and `..` marks repetition.
//!
//! ```text
//! value:    | nodes: id 16, listpack | length | last | first | deleted | added | groups
//! group:    | name | last | read | pending: id 16, time 8, deliveries | consumers
//! consumer: | name | seen 8 | active 8 | ids 16      ids in 16 bytes: big-endian; else two lengths
//! node:     | entries | deleted | names n | name .. | 0 | entry ..    (elements of a listpack)
//! entry:    | flags | ms | seq | n, if not with the node's names | name, if so, value .. | elements |
//! ```
//!
//! The encoding of 5.0 lacks `first`, `deleted`, `added` and `read`, and `active` exists only since 7.2. The ids of
//! entries are relative to their node's id. Since 8.6, the producers' idempotency records follow:
//!
//! ```text
//! after the groups:  | duration | maximum size | producers | ids added | duplicates |
//! producer:          | name | records: idempotency id, entry id .. |        entry ids as two lengths
//! ```
//!
//! These records are skipped, because XADD does not support IDMP. Since 8.8, a group ends with the ids of the entries
//! that XNACK released. They become pending for the consumer with the empty name (see `stream::release`).

use std::collections::BTreeMap;

use ringlane_base::Millis;
use ringlane_store::types::{
    Delivery, Edit, Group, Pending, Stream, StreamEntry, StreamId, StreamView,
};

use super::packed::{self, Listpack};
use super::rdb_type;
use super::read::{Bytes, TEXT_BYTES_MAX};
use super::write::{Encoding, length, string};
use crate::CommandError;
use crate::stream::release::NOBODY;

const DELETED: i64 = 1;
const SAME_NAMES: i64 = 2;

/// The limits on the entries and bytes of a stream node, which are Redis's defaults.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES_MAX: usize = 4096;
/// The size of the largest stream node that Redis creates.
const LISTPACK_BYTES_MAX: usize = 1 << 30;
/// The encoding of a group's `entries-read` when it is unknown.
const READ_UNKNOWN: u64 = u64::MAX;
/// The largest counter that is accepted, so that later increments cannot overflow.
const COUNT_MAX: u64 = i64::MAX as u64;

/// A decoded stream.
#[derive(Clone, Debug, PartialEq)]
pub struct RestoredStream {
    nodes: Vec<Node>,
    last: StreamId,
    deleted: StreamId,
    added: u64,
    groups: Vec<RestoredGroup>,
    /// The total size of all entries, counting the field names once per entry.
    pub bytes: usize,
}

#[derive(Clone, Debug, PartialEq)]
struct Node {
    names: Vec<Vec<u8>>,
    entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq)]
struct Entry {
    id: StreamId,
    /// Whether `items` holds only the values for the node's field names. Otherwise it alternates names and values.
    same_names: bool,
    items: Vec<Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq)]
struct RestoredGroup {
    name: Vec<u8>,
    last: StreamId,
    read: Read,
    consumers: Vec<RestoredConsumer>,
    released: Vec<PendingEntry>,
}

/// A pending entry's id, delivery time and delivery count.
type PendingEntry = (StreamId, Millis, u64);

/// A group's `entries-read` counter in a payload.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Read {
    /// The encoding of Redis 5 lacks the counter, so it is estimated.
    Absent,
    Unknown,
    Known(u64),
}

#[derive(Clone, Debug, PartialEq)]
struct RestoredConsumer {
    name: Vec<u8>,
    seen: Millis,
    active: Option<Millis>,
    pending: Vec<PendingEntry>,
}

/// Writes a stream without its type code.
///
/// # Errors
/// Fails if an entry is too long for a node.
pub fn write(
    stream: StreamView<'_>,
    encoding: &mut Encoding,
    out: &mut Vec<u8>,
) -> Result<(), CommandError> {
    let mut nodes = Vec::new();
    let count = write_nodes(stream, encoding, &mut nodes, &mut |_| ())?;
    length(count, out);
    out.extend_from_slice(&nodes);
    write_end(stream, Extent::of(stream), out);
    Ok(())
}

/// The number of a stream's entries, and the id of the first.
#[derive(Clone, Copy, Default)]
pub struct Extent {
    entries: u64,
    first: Option<StreamId>,
}

impl Extent {
    pub fn of(stream: StreamView<'_>) -> Self {
        Self { entries: stream.len() as u64, first: stream.first().map(|first| first.id) }
    }

    #[must_use]
    pub fn followed_by(self, later: Self) -> Self {
        Self { entries: self.entries + later.entries, first: self.first.or(later.first) }
    }
}

fn nodes_of(stream: StreamView<'_>) -> impl Iterator<Item = NodeWriter<'_>> {
    let mut entries = stream.range(StreamId::MIN, StreamId::MAX).peekable();
    std::iter::from_fn(move || {
        let mut node = NodeWriter::new(entries.next()?);
        while let Some(entry) = entries.next_if(|_| node.has_room()) {
            node.add(entry);
        }
        Some(node)
    })
}

pub fn count_nodes(stream: StreamView<'_>) -> u64 {
    nodes_of(stream).count() as u64
}

/// Writes the nodes, and returns their number. `drain` is as for `Encoding::elements`.
pub fn write_nodes(
    stream: StreamView<'_>,
    encoding: &mut Encoding,
    out: &mut Vec<u8>,
    drain: &mut impl FnMut(&mut Vec<u8>),
) -> Result<u64, CommandError> {
    let mut count = 0;
    for node in nodes_of(stream) {
        raw_id(node.first.id, out, true);
        encoding.string(&node.finish()?, out);
        drain(out);
        count += 1;
    }
    Ok(count)
}

/// Writes the metadata and consumer groups that follow the nodes. `extent` describes the entries in those nodes.
pub fn write_end(stream: StreamView<'_>, extent: Extent, out: &mut Vec<u8>) {
    length(extent.entries, out);
    id(stream.last_id(), out);
    id(extent.first.unwrap_or(StreamId::MIN), out);
    id(stream.max_deleted_id(), out);
    length(stream.entries_added(), out);
    length(stream.groups().len() as u64, out);
    for (name, group) in stream.groups() {
        string(name, out);
        write_group(group, out);
    }
}

/// Writes a placeholder for what `write_end` writes, in the encoding of Redis 7.0, with values that are valid after any
/// nodes. When a stream is read in parts, it makes each part before the last a complete stream.
pub fn write_open_end(out: &mut Vec<u8>) {
    length(COUNT_MAX, out);
    for end in [StreamId::MAX, StreamId::MIN, StreamId::MIN] {
        id(end, out);
    }
    length(0, out);
    length(0, out);
}

fn write_group(group: &Group, out: &mut Vec<u8>) {
    id(group.last, out);
    length(group.read.unwrap_or(READ_UNKNOWN), out);
    length(group.pending_len() as u64, out);
    for (id, _, pending) in group.pending_range(StreamId::MIN, StreamId::MAX) {
        raw_id(id, out, false);
        let Pending { delivered_at, deliveries, .. } = pending;
        out.extend_from_slice(&delivered_at.0.to_le_bytes());
        length(deliveries, out);
    }
    length(group.consumers().len() as u64, out);
    for (name, consumer) in group.consumers() {
        string(name, out);
        out.extend_from_slice(&consumer.seen.0.to_le_bytes());
        length(consumer.pending_len() as u64, out);
        for (id, _) in group.pending_of_consumer(name, StreamId::MIN, StreamId::MAX) {
            raw_id(id, out, false);
        }
    }
}

fn id(id: StreamId, out: &mut Vec<u8>) {
    length(id.ms, out);
    length(id.seq, out);
}

fn raw_id(id: StreamId, out: &mut Vec<u8>, as_string: bool) {
    if as_string {
        length(16, out);
    }
    out.extend_from_slice(&id.ms.to_be_bytes());
    out.extend_from_slice(&id.seq.to_be_bytes());
}

/// A builder of one stream node.
struct NodeWriter<'a> {
    first: StreamEntry<'a>,
    entries: Listpack,
    count: usize,
}

impl<'a> NodeWriter<'a> {
    fn new(first: StreamEntry<'a>) -> Self {
        let mut writer = Self { first, entries: Listpack::default(), count: 0 };
        writer.add(first);
        writer
    }

    fn has_room(&self) -> bool {
        self.count < NODE_ENTRIES_MAX && self.entries.len() < NODE_BYTES_MAX
    }

    fn add(&mut self, entry: StreamEntry<'a>) {
        let names = |entry: StreamEntry<'a>| entry.fields().map(|(name, _)| name);
        let same = entry.len() == self.first.len()
            && names(entry).zip(names(self.first)).all(|(name, first)| name == first);
        let count = entry.len() as i64;
        let base = self.first.id;
        self.entries.integer(if same { SAME_NAMES } else { 0 });
        self.entries.integer(entry.id.ms.wrapping_sub(base.ms) as i64);
        self.entries.integer(entry.id.seq.wrapping_sub(base.seq) as i64);
        if !same {
            self.entries.integer(count);
        }
        for (name, value) in entry.fields() {
            if !same {
                self.entries.item(name);
            }
            self.entries.item(value);
        }
        self.entries.integer(if same { count + 3 } else { 2 * count + 4 });
        self.count += 1;
    }

    fn finish(self) -> Result<Vec<u8>, CommandError> {
        let mut node = Listpack::default();
        node.integer(self.count as i64);
        node.integer(0);
        node.integer(self.first.len() as i64);
        self.first.fields().for_each(|(name, _)| node.item(name));
        node.integer(0);
        node.append(&self.entries);
        if node.len() > LISTPACK_BYTES_MAX {
            return Err(CommandError::Fixed("ERR an entry of the stream is too long for DUMP"));
        }
        Ok(node.finish())
    }
}

/// Decodes a stream. `form` is its type code, one of `rdb_type::STREAMS`.
pub fn read(form: u8, bytes: &mut Bytes<'_>) -> Option<RestoredStream> {
    let payload = bytes.0.len();
    let mut stream = RestoredStream {
        nodes: Vec::new(),
        last: StreamId::MIN,
        deleted: StreamId::MIN,
        added: 0,
        groups: Vec::new(),
        bytes: 0,
    };
    let nodes = bytes.count(17)?;
    let mut above = StreamId::MIN;
    for _ in 0..nodes {
        let base = Bytes(&bytes.string()?).id()?;
        let node = read_node(base, packed::listpack(&bytes.string()?)?, &mut above)?;
        stream.bytes = stream.bytes.checked_add(node.bytes())?;
        stream.nodes.push(node);
    }
    // Field names are encoded once per node but restored once per entry. This expansion is bounded like that of a
    // compressed string.
    if stream.bytes > TEXT_BYTES_MAX.max(payload.saturating_mul(264)) {
        return None;
    }
    let entries: usize = stream.nodes.iter().map(|node| node.entries.len()).sum();
    let count = bytes.length()?;
    stream.last = bytes.lengths_id()?;
    // Old versions of Redis could store too high a length, and later ones keep it.
    if count < entries as u64 || stream.last < above {
        return None;
    }
    stream.added = entries as u64;
    if form != rdb_type::STREAM_5 {
        bytes.lengths_id()?; // The first id is ignored, because the entries determine it.
        stream.deleted = bytes.lengths_id()?;
        stream.added = bytes.length().filter(|added| *added <= COUNT_MAX)?;
    }
    let groups = bytes.count(5)?;
    for _ in 0..groups {
        stream.groups.push(read_group(form, bytes)?);
    }
    if form >= rdb_type::STREAM_8_6 {
        skip_producers(bytes)?;
    }
    is_distinct(&stream.groups, |group| &group.name).then_some(stream)
}

/// Skips the producers' idempotency records.
fn skip_producers(bytes: &mut Bytes<'_>) -> Option<()> {
    bytes.length()?;
    bytes.length()?;
    for _ in 0..bytes.count(2)? {
        bytes.string()?;
        for _ in 0..bytes.count(3)? {
            bytes.string()?;
            bytes.lengths_id()?;
        }
    }
    bytes.length()?;
    bytes.length().map(|_| ())
}

impl Node {
    fn bytes(&self) -> usize {
        let sum = |items: &[Vec<u8>]| items.iter().map(Vec::len).sum::<usize>();
        let names = sum(&self.names);
        let entry = |entry: &Entry| sum(&entry.items) + if entry.same_names { names } else { 0 };
        self.entries.iter().map(entry).sum()
    }
}

/// Decodes a node from the elements of its listpack. Each id must be greater than `above`, which is then set to that
/// id.
fn read_node(base: StreamId, elements: Vec<Vec<u8>>, above: &mut StreamId) -> Option<Node> {
    let mut elements = Elements(elements.into_iter());
    let (count, gone) = (elements.count()?, elements.count()?);
    let fields = elements.count()?;
    let names = elements.take(fields)?;
    if elements.integer()? != 0 {
        return None;
    }
    let mut entries = Vec::new();
    let mut deleted_found = 0;
    while elements.0.len() > 0 {
        let before = elements.0.len();
        let flags = elements.integer()?;
        let (ms, seq) = (elements.integer()? as u64, elements.integer()? as u64);
        let id = StreamId { ms: base.ms.wrapping_add(ms), seq: base.seq.wrapping_add(seq) };
        let same_names = flags & SAME_NAMES != 0;
        let items = if same_names { fields } else { elements.count()?.checked_mul(2)? };
        let items = elements.take(items)?;
        let passed = before - elements.0.len();
        if elements.count()? != passed || items.is_empty() {
            return None;
        }
        if flags & DELETED != 0 {
            deleted_found += 1;
            continue;
        }
        if id <= *above {
            return None;
        }
        *above = id;
        entries.push(Entry { id, same_names, items });
    }
    (entries.len() == count && deleted_found == gone).then_some(Node { names, entries })
}

/// The unread elements of a node's listpack.
struct Elements(std::vec::IntoIter<Vec<u8>>);

impl Elements {
    fn integer(&mut self) -> Option<i64> {
        std::str::from_utf8(&self.0.next()?).ok()?.parse().ok()
    }

    fn count(&mut self) -> Option<usize> {
        self.integer()?.try_into().ok()
    }

    fn take(&mut self, count: usize) -> Option<Vec<Vec<u8>>> {
        (count <= self.0.len()).then(|| self.0.by_ref().take(count).collect())
    }
}

fn read_group(form: u8, bytes: &mut Bytes<'_>) -> Option<RestoredGroup> {
    let name = bytes.string()?.into_owned();
    let last = bytes.lengths_id()?;
    let read = match form {
        rdb_type::STREAM_5 => Read::Absent,
        _ => match bytes.length()? {
            READ_UNKNOWN => Read::Unknown,
            read if read <= COUNT_MAX => Read::Known(read),
            _ => return None,
        },
    };
    let mut pending = BTreeMap::new();
    for _ in 0..bytes.count(25)? {
        let id = bytes.id()?;
        let (at, deliveries) = (millis(bytes.time()?).unwrap_or_default(), bytes.length()?);
        let twice = pending.insert(id, (at, deliveries)).is_some();
        if twice || deliveries > COUNT_MAX {
            return None;
        }
    }
    let mut consumers = Vec::new();
    for _ in 0..bytes.count(10)? {
        let name = bytes.string()?.into_owned();
        let seen = millis(bytes.time()?).unwrap_or_default();
        let active = if form >= rdb_type::STREAM_7_2 { millis(bytes.time()?) } else { Some(seen) };
        let pending = take_pending(bytes, &mut pending)?;
        consumers.push(RestoredConsumer { name, seen, active, pending });
    }
    let released =
        if form >= rdb_type::STREAM_8_8 { take_pending(bytes, &mut pending)? } else { Vec::new() };
    let is_valid = pending.is_empty() && is_distinct(&consumers, |consumer| &consumer.name);
    is_valid.then_some(RestoredGroup { name, last, read, consumers, released })
}

/// Reads a list of ids, and moves their entries out of the group's pending entries, so that each has only one owner.
/// Returns `None` if an id is not in `of_group`.
fn take_pending(
    bytes: &mut Bytes<'_>,
    of_group: &mut BTreeMap<StreamId, (Millis, u64)>,
) -> Option<Vec<PendingEntry>> {
    let count = bytes.count(16)?;
    let take = |_| {
        let id = bytes.id()?;
        of_group.remove(&id).map(|(at, deliveries)| (id, at, deliveries))
    };
    (0..count).map(take).collect()
}

fn is_distinct<T>(items: &[T], name: fn(&T) -> &Vec<u8>) -> bool {
    items.iter().map(name).collect::<std::collections::HashSet<_>>().len() == items.len()
}

impl Bytes<'_> {
    /// Reads an id that is encoded as 16 big-endian bytes.
    fn id(&mut self) -> Option<StreamId> {
        let (ms, seq) = (self.array()?, self.array()?);
        Some(StreamId { ms: u64::from_be_bytes(ms), seq: u64::from_be_bytes(seq) })
    }

    /// Reads an id that is encoded as two lengths.
    fn lengths_id(&mut self) -> Option<StreamId> {
        Some(StreamId { ms: self.length()?, seq: self.length()? })
    }

    /// Reads a Unix time in milliseconds, which is negative for never.
    fn time(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }
}

/// Returns None for a negative time, which means never.
fn millis(time: i64) -> Option<Millis> {
    u64::try_from(time).ok().map(Millis)
}

impl RestoredStream {
    /// Appends this part of a split stream to `stream`, which holds the earlier parts. Returns false, and changes
    /// nothing, unless its ids are greater than those in `stream`.
    pub fn append_to(&self, stream: &mut Edit<'_, Stream>) -> bool {
        let greatest = stream.view().last().map_or(StreamId::MIN, |entry| entry.id);
        let first = self.nodes.iter().find_map(|node| node.entries.first());
        let fits = self.last >= greatest && first.is_none_or(|entry| entry.id > greatest);
        if fits {
            stream.set_state(greatest, 0, StreamId::MIN);
            self.put(stream);
        }
        fits
    }

    /// Adds the decoded entries, metadata and groups to `stream`, which is empty or holds only earlier parts.
    pub fn put(&self, stream: &mut Edit<'_, Stream>) {
        for node in &self.nodes {
            for entry in &node.entries {
                let items = entry.items.iter().map(Vec::as_slice);
                let fields: Vec<&[u8]> = if entry.same_names {
                    let names = node.names.iter().map(Vec::as_slice);
                    names.zip(items).flat_map(|(name, value)| [name, value]).collect()
                } else {
                    items.collect()
                };
                stream.append(entry.id, &fields);
            }
        }
        stream.set_state(self.last, self.added, self.deleted);
        for group in &self.groups {
            let read = match group.read {
                Read::Absent => stream.view().distance(group.last),
                Read::Unknown => None,
                Read::Known(read) => Some(read),
            };
            stream.set_group(&group.name, group.last, read);
            for consumer in &group.consumers {
                stream.set_consumer(&group.name, &consumer.name, consumer.seen, consumer.active);
                for &(id, at, count) in &consumer.pending {
                    let delivery = Delivery { consumer: &consumer.name, at, count };
                    stream.deliver(&group.name, id, delivery);
                }
            }
            for &(id, at, count) in &group.released {
                stream.deliver(&group.name, id, Delivery { consumer: NOBODY, at, count });
            }
        }
    }
}
