//! This module defines the values that leave a store for another lane or thread.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::Due;
use ringlane_entries::metadata::Metadata;
use ringlane_entries::{BLOB_BYTES_MIN, NewValue, Value};
use ringlane_values::OwnedCollection;
use ringlane_values::types::{Body, Collection};

use crate::OwnedCompressed;

/// An entry's value, expiry and metadata, able to leave the lane (RENAME, COPY, MOVE, transactions).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    pub value: OwnedValue,
    pub expiry: Option<Due>,
    /// None if the key has none.
    pub metadata: Option<Box<Metadata>>,
}

/// A value that travels between lanes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnedValue {
    Text(Box<[u8]>),
    Integer(i64),
    Blob(Bytes),
    Compressed(Box<OwnedCompressed>),
    Collection(OwnedCollection),
}

impl OwnedValue {
    /// The same value, borrowed for storing.
    pub fn as_new(&self) -> NewValue<'_> {
        match self {
            Self::Text(text) => NewValue::Text(text),
            Self::Integer(integer) => NewValue::Integer(*integer),
            Self::Blob(blob) => NewValue::Blob(blob),
            Self::Compressed(compressed) => NewValue::Blob(compressed.plain()),
            Self::Collection(collection) => NewValue::Collection(collection),
        }
    }

    /// The same value, borrowed as a store shows it.
    pub fn as_value(&self) -> Value<'_> {
        match self {
            Self::Text(text) => Value::Text(text),
            Self::Integer(integer) => Value::Integer(*integer),
            Self::Blob(blob) => Value::Blob(blob),
            Self::Compressed(compressed) => match compressed.plain() {
                blob if blob.len() >= BLOB_BYTES_MIN => Value::Blob(blob),
                text => Value::Text(text),
            },
            Self::Collection(collection) => Value::Collection(collection.view()),
        }
    }

    /// Copies shared data now, so that the first change does not have to.
    pub fn unshare(&mut self) {
        match self {
            Self::Text(_) | Self::Integer(_) | Self::Compressed(_) => {}
            Self::Blob(blob) => *blob = Bytes::copy_from_slice(blob),
            Self::Collection(OwnedCollection { body, .. }) => match body {
                Body::Packed(_) => {}
                Body::Large(large) => *large = Arc::new(Collection::clone(large)),
            },
        }
    }

    /// How much `unshare` copies: elements, and the bytes that they take.
    pub fn shared(&self) -> (usize, usize) {
        match self {
            Self::Text(_) | Self::Integer(_) | Self::Compressed(_) => (0, 0),
            Self::Blob(blob) => (1, blob.len()),
            Self::Collection(OwnedCollection { body, .. }) => match body {
                Body::Packed(_) => (0, 0),
                Body::Large(large) => (large.len(), large.bytes()),
            },
        }
    }
}

impl From<Value<'_>> for OwnedValue {
    /// A copy that can leave the lane; blobs and large collections are shared, not copied.
    fn from(value: Value<'_>) -> Self {
        match value {
            Value::Text(text) => Self::Text(text.into()),
            Value::Integer(integer) => Self::Integer(integer),
            Value::Blob(blob) => Self::Blob(blob.clone()),
            Value::Collection(view) => Self::Collection(view.to_owned()),
        }
    }
}
