//! This module names the data types, and pairs a collection with its type.

use std::sync::Arc;

use ringlane_base::wire::choices;

use crate::types::{Body, BodyView, Collection};

/// The data types, with the names that TYPE and SCAN use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum TypeName {
    String = 0,
    List = 1,
    Set = 2,
    SortedSet = 3,
    Hash = 4,
    Stream = 5,
}

impl TypeName {
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Hash => "hash",
            Self::Stream => "stream",
        }
    }

    /// The type with this number, which must be valid.
    #[inline]
    pub fn from_number(number: u8) -> Self {
        match number {
            0 => Self::String,
            1 => Self::List,
            2 => Self::Set,
            3 => Self::SortedSet,
            4 => Self::Hash,
            5 => Self::Stream,
            other => unreachable!("no type has the number {other}"),
        }
    }
}

choices! { TypeName { 0 String 1 List 2 Set 3 SortedSet 4 Hash 5 Stream } }

/// A collection that is borrowed from the store. The views in `types` read its elements.
#[derive(Clone, Copy, Debug)]
pub struct CollectionView<'a> {
    pub type_name: TypeName,
    pub body: BodyView<'a>,
    /// The `Arc` that owns a large collection, if available. It lets `to_owned` share the collection instead of copying
    /// it.
    pub large: Option<&'a Arc<Collection>>,
}

impl CollectionView<'_> {
    /// Returns an owned collection. A large structure is shared, and a packed block is copied.
    pub fn to_owned(self) -> OwnedCollection {
        let body = match (self.body, self.large) {
            (BodyView::Packed(block), _) => Body::Packed(block.to_vec()),
            (BodyView::Large(_), Some(large)) => Body::Large(Arc::clone(large)),
            (BodyView::Large(large), None) => Body::Large(Arc::new(large.clone())),
        };
        OwnedCollection { type_name: self.type_name, body }
    }
}

/// Packed blocks are compared by their bytes, and large structures by address. To compare elements, use the views in
/// `types`.
impl PartialEq for CollectionView<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.type_name == other.type_name
            && match (self.body, other.body) {
                (BodyView::Packed(a), BodyView::Packed(b)) => a == b,
                (BodyView::Large(a), BodyView::Large(b)) => std::ptr::eq(a, b),
                (BodyView::Packed(_) | BodyView::Large(_), _) => false,
            }
    }
}

impl Eq for CollectionView<'_> {}

/// An owned collection that can be sent to another thread. A large collection is not copied, but shared with the lane
/// that stores it.
#[derive(Clone, Debug)]
pub struct OwnedCollection {
    pub type_name: TypeName,
    pub body: Body,
}

impl OwnedCollection {
    pub fn view(&self) -> CollectionView<'_> {
        let (body, large) = match &self.body {
            Body::Packed(block) => (BodyView::Packed(block), None),
            Body::Large(large) => (BodyView::Large(large), Some(large)),
        };
        CollectionView { type_name: self.type_name, body, large }
    }
}

impl PartialEq for OwnedCollection {
    fn eq(&self, other: &Self) -> bool {
        self.view() == other.view()
    }
}

impl Eq for OwnedCollection {}

/// Returns the length of an integer's decimal representation, including the sign.
#[inline]
pub fn integer_text_len(integer: i64) -> usize {
    let digits = integer.unsigned_abs().checked_ilog10().map_or(1, |log| log as usize + 1);
    digits + usize::from(integer < 0)
}
