//! Extracts the contents of a key for comparison, independent of their encoding.

use ringlane_base::{Database, Due, Now};
use ringlane_store::types::{Hash, Item, List, Set, SortedSet, Stream, StreamId, StreamView};
use ringlane_store::{CollectionType, Metadata, OwnedCollection, OwnedValue, Store, TypeName};

/// Value, expiry, and metadata.
pub type Contents = (Vec<u8>, Option<Due>, Option<Box<Metadata>>);

/// Returns a key's value as a client sees it, with its expiry and metadata, or `None` if the key is missing or expired.
/// For example, `12` is the same whether it is stored as an integer or as a string.
pub fn contents(store: &mut Store, database: Database, name: &[u8]) -> Option<Contents> {
    contents_ahead(store, database, name, 0)
}

/// Like `contents`, for a store whose steady clock is `ahead_ms` ahead. That offset is subtracted from expiries on the
/// steady clock.
pub fn contents_ahead(
    store: &mut Store,
    database: Database,
    name: &[u8],
    ahead_ms: i64,
) -> Option<Contents> {
    let now = store.now();
    let exported = store.export(&store.key(database, name))?;
    let text = match exported.value {
        OwnedValue::Text(text) => text.into_vec(),
        OwnedValue::Compressed(compressed) => compressed.plain().to_vec(),
        OwnedValue::Integer(integer) => integer.to_string().into_bytes(),
        OwnedValue::Blob(blob) => blob.to_vec(),
        OwnedValue::Collection(collection) => members(&collection, now, ahead_ms).into_bytes(),
    };
    Some((text, exported.expiry.map(|due| due.moved(-ahead_ms)), exported.metadata))
}

/// Formats a collection's elements in an order that does not depend on its encoding.
fn members(collection: &OwnedCollection, now: Now, ahead_ms: i64) -> String {
    let body = collection.view().body;
    let mut members: Vec<String> = match collection.type_name {
        TypeName::SortedSet => SortedSet::view(body, now)
            .iter()
            .map(|(member, score)| format!("{} {score}", text(member)))
            .collect(),
        TypeName::Hash => Hash::view(body, now)
            .fields()
            .map(|of| {
                let expiry = of.expiry.map(|due| due.moved(-ahead_ms));
                format!("{} {} {expiry:?}", text(of.field), text(of.value))
            })
            .collect(),
        TypeName::Set => Set::view(body, now).iter().map(text).collect(),
        TypeName::List => {
            let elements: Vec<String> = List::view(body, now).iter().map(text).collect();
            return elements.join(" ");
        }
        TypeName::Stream => return of_stream(Stream::view(body, now)),
        TypeName::String => unreachable!("a string is no collection"),
    };
    members.sort();
    format!("{:?} {}", collection.type_name, members.join(" "))
}

fn text(item: Item<'_>) -> String {
    String::from_utf8_lossy(&item.to_vec()).into_owned()
}

fn of_stream(stream: StreamView<'_>) -> String {
    let entries: Vec<_> = stream
        .range(StreamId::MIN, StreamId::MAX)
        .map(|entry| {
            let fields = entry.fields().map(|(name, value)| (text(name), text(value)));
            (entry.id, fields.collect::<Vec<_>>())
        })
        .collect();
    let groups: Vec<_> = stream
        .groups()
        .map(|(name, group)| {
            let pending: Vec<_> = group
                .pending_range(StreamId::MIN, StreamId::MAX)
                .map(|(id, owner, it)| (id, owner.to_vec(), it.delivered_at, it.deliveries))
                .collect();
            let consumers: Vec<_> = group
                .consumers()
                .map(|(name, it)| (name.to_vec(), it.seen, it.active, it.pending_len()))
                .collect();
            (name.to_vec(), group.last, group.read, pending, consumers)
        })
        .collect();
    let state = (stream.last_id(), stream.max_deleted_id(), stream.entries_added());
    format!("{entries:?} {groups:?} {state:?}")
}
