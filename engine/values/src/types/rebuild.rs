//! This module produces the changes that rebuild a collection from nothing, so that replication does not depend on its
//! memory layout. The changes come in parts, and the collection may be used between two parts.

mod live;

pub use live::PartialSend;

use std::borrow::Cow;

use ringlane_base::{Millis, Now};

use super::{
    BodyView, Changes, CollectionType, End, Hash, HashChange, HashField, List, ListChange, Set,
    SetChange, SortedChange, SortedSet, Stream, StreamChange, StreamId, StreamView,
};
use crate::{CollectionView, TypeName};

/// The time at which a rebuild reads the collection. Nothing has expired at time 0, so expired hash fields are sent
/// too, and the replica keeps them until the primary removes them.
const BEGINNING: Now = Now { wall: Millis(0), steady: Millis(0) };

/// The maximum number of elements that one step of a table scan asks for.
const ELEMENTS_STEP_MAX: usize = 256;

/// The position at which a rebuild resumes. Its meaning depends on the type, and the default is the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// A scan cursor, a list index, or the number of completed consumer groups.
    at: u64,
    /// The id of the next stream entry, or of the current group's next pending entry.
    id: StreamId,
    /// Whether all entries of a stream have been written, so that its groups are next.
    groups: bool,
}

impl Progress {
    pub fn is_beginning(self) -> bool {
        self == Self::default()
    }
}

/// Writes the next part of the changes that rebuild the collection, until `out` has at least `bytes_max` bytes. Returns
/// whether the rebuild is complete. A hash, set or sorted set may change between two parts if the receiver also gets
/// those changes; an element may then arrive twice. A list or stream that changes needs a `PartialSend`.
pub fn part(
    view: CollectionView<'_>,
    from: &mut Progress,
    bytes_max: usize,
    out: &mut Changes,
) -> bool {
    let elements = match view.body {
        BodyView::Packed(_) => ELEMENTS_STEP_MAX,
        BodyView::Large(large) => {
            let average_bytes = large.bytes() / large.len().max(1);
            (bytes_max / average_bytes.max(1)).clamp(1, ELEMENTS_STEP_MAX)
        }
    };
    let mut buffer = itoa::Buffer::new();
    match view.type_name {
        TypeName::String => unreachable!("a string is no collection"),
        TypeName::List => {
            for element in List::view(view.body, BEGINNING).range(from.at as usize, usize::MAX) {
                if out.bytes() >= bytes_max {
                    return false;
                }
                from.at += 1;
                let element = element.bytes(&mut buffer);
                out.push(&ListChange::Push { end: End::Back, element });
            }
            true
        }
        TypeName::Stream => stream_part(Stream::view(view.body, BEGINNING), from, bytes_max, out),
        TypeName::Set => step(from, bytes_max, out, |cursor, out| {
            let set = Set::view(view.body, BEGINNING);
            set.scan(cursor, elements, &mut |member| {
                out.push(&SetChange::Add { member: member.bytes(&mut buffer) });
            })
        }),
        TypeName::Hash => step(from, bytes_max, out, |cursor, out| {
            let hash = Hash::view(view.body, BEGINNING);
            hash.scan_fields(cursor, elements, &mut |field| set_field(field, out))
        }),
        TypeName::SortedSet => step(from, bytes_max, out, |cursor, out| {
            let sorted = SortedSet::view(view.body, BEGINNING);
            sorted.scan(cursor, elements, |member, score| {
                out.push(&SortedChange::Put { member: member.bytes(&mut buffer), score });
            })
        }),
    }
}

/// Continues a scan until `out` has at least `bytes_max` bytes. Returns whether the scan is complete.
fn step(
    from: &mut Progress,
    bytes_max: usize,
    out: &mut Changes,
    mut scan: impl FnMut(u64, &mut Changes) -> u64,
) -> bool {
    loop {
        from.at = scan(from.at, out);
        if from.at == 0 || out.bytes() >= bytes_max {
            return from.at == 0;
        }
    }
}

fn set_field(of: HashField<'_>, out: &mut Changes) {
    let (mut field, mut value) = (itoa::Buffer::new(), itoa::Buffer::new());
    let (field, value) = (of.field.bytes(&mut field), of.value.bytes(&mut value));
    out.push(&HashChange::Set { field, value });
    if let Some(at) = of.expiry {
        out.push(&HashChange::Expire { field, at: Some(at) });
    }
}

/// Writes the next part of a stream: first the entries, then the last id and the counters, and then each group.
fn stream_part(
    stream: StreamView<'_>,
    from: &mut Progress,
    bytes_max: usize,
    out: &mut Changes,
) -> bool {
    if !from.groups {
        for entry in stream.range(from.id, StreamId::MAX) {
            if out.bytes() >= bytes_max {
                from.id = entry.id;
                return false;
            }
            let items: Vec<Vec<u8>> =
                entry.fields().flat_map(|(name, value)| [name.to_vec(), value.to_vec()]).collect();
            let fields: Vec<&[u8]> = items.iter().map(Vec::as_slice).collect();
            out.push(&StreamChange::Add { id: entry.id, fields: Cow::Borrowed(&fields) });
        }
        let (last, added) = (stream.last_id(), stream.entries_added());
        out.push(&StreamChange::State { last, added, deleted: stream.max_deleted_id() });
        (from.groups, from.id) = (true, StreamId::MIN);
    }
    for (name, group) in stream.groups().skip(from.at as usize) {
        if out.bytes() >= bytes_max {
            return false;
        }
        if from.id == StreamId::MIN {
            out.push(&StreamChange::Group { group: name, last: group.last, read: group.read });
            for (consumer, of) in group.consumers() {
                let (seen, active) = (of.seen, of.active);
                out.push(&StreamChange::Consumer { group: name, consumer, seen, active });
            }
        }
        for (id, consumer, pending) in group.pending_range(from.id, StreamId::MAX) {
            if out.bytes() >= bytes_max && id > StreamId::MIN {
                from.id = id;
                return false;
            }
            out.push(&StreamChange::Pending {
                group: name,
                id,
                consumer,
                delivered_at: pending.delivered_at,
                deliveries: pending.deliveries,
            });
        }
        (from.at, from.id) = (from.at + 1, StreamId::MIN);
    }
    true
}
