//! This module answers queries about a stored collection, given its body and the type from its key's entry.

use ringlane_base::{Now, Soonest};

use super::{BodyView, CollectionType, Hash, List, Set, SortedSet, Stream};
use crate::TypeName;

/// Returns the earliest field expiry of a hash, separately for the wall clock and the steady (monotonic) clock.
pub fn next_field_expiry(body: BodyView<'_>) -> Soonest {
    Hash::view(body, Now::default()).next_expiry()
}

/// Returns the name that OBJECT ENCODING reports.
pub fn encoding(type_name: TypeName, body: BodyView<'_>) -> &'static str {
    let start = Now::default();
    match type_name {
        TypeName::String => unreachable!("a string is no collection"),
        TypeName::List => List::view(body, start).encoding(),
        TypeName::SortedSet => SortedSet::view(body, start).encoding(),
        TypeName::Hash => Hash::view(body, start).encoding(),
        TypeName::Set => Set::view(body, start).encoding(),
        TypeName::Stream => Stream::view(body, start).encoding(),
    }
}
