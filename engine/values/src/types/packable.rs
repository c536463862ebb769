//! This module defines the two representations of a hash, list, set or sorted set: one packed block of bytes while it
//! is small, and a reference-counted structure when it is large. It moves them into and out of an entry, and never
//! looks at their contents.

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use ringlane_base::Now;

use super::{Body, BodyView, Collection, CollectionType, Edit, Structure};

/// Implemented by the large representation of each collection type that also has a packed one. The trait defines how
/// both representations are read and changed.
pub trait Packs: Structure {
    /// The read-only view. See `CollectionType::View`.
    type View<'a>: Copy
    where
        Self: 'a;

    fn view(repr: PackableView<'_, Self>, now: Now) -> Self::View<'_>;
    /// Returns the number of elements in a packed block.
    fn packed_len(block: &[u8]) -> usize;
    /// Replays a recorded change. See `CollectionType::repeat`.
    fn repeat(edit: &mut Edit<'_, Packable<Self>>, change: &Self::Change<'_>) -> bool;
}

/// A collection that is either a packed block or a large structure `S`.
#[derive(Clone, Debug)]
pub enum Packable<S> {
    Packed(Vec<u8>),
    Large(Shared<S>),
}

/// A borrowed `Packable`.
#[derive(Debug)]
pub enum PackableView<'a, S> {
    Packed(&'a [u8]),
    Large(&'a S),
}

impl<S> Clone for PackableView<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for PackableView<'_, S> {}

impl<S: Packs> Packable<S> {
    pub(super) fn repr(&self) -> PackableView<'_, S> {
        match self {
            Self::Packed(block) => PackableView::Packed(block),
            Self::Large(large) => PackableView::Large(large),
        }
    }
}

impl<S: Packs> CollectionType for Packable<S> {
    type Structure = S;
    type View<'a> = S::View<'a>;

    fn empty() -> Self {
        Self::Packed(Vec::new())
    }

    fn from_packed(bytes: Vec<u8>) -> Self {
        Self::Packed(bytes)
    }

    fn from_large(large: Arc<Collection>) -> Self {
        Self::Large(Shared::of(large))
    }

    fn into_body(self) -> Body {
        match self {
            Self::Packed(bytes) => Body::Packed(bytes),
            Self::Large(large) => Body::Large(large.collection),
        }
    }

    fn view(body: BodyView<'_>, now: Now) -> S::View<'_> {
        let repr = match body {
            BodyView::Packed(block) => PackableView::Packed(block),
            BodyView::Large(large) => PackableView::Large(structure(large)),
        };
        S::view(repr, now)
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Packed(block) => S::packed_len(block) == 0,
            Self::Large(large) => large.collection.is_empty(),
        }
    }

    fn repeat(edit: &mut Edit<'_, Self>, change: &S::Change<'_>) -> bool {
        S::repeat(edit, change)
    }
}

impl<S: Packs> Edit<'_, Packable<S>> {
    pub fn view(&self) -> S::View<'_> {
        S::view(self.value.repr(), self.now)
    }
}

/// A copy-on-write handle to a `Collection` that is known to hold an `S`.
#[derive(Clone, Debug)]
pub struct Shared<S> {
    collection: Arc<Collection>,
    structure: PhantomData<S>,
}

impl<S: Structure> Shared<S> {
    pub fn new(structure: S) -> Self {
        Self::of(Arc::new(structure.into_collection()))
    }

    /// Wraps a collection, which must hold an `S`.
    pub fn of(collection: Arc<Collection>) -> Self {
        debug_assert_eq!(collection.type_name(), S::TYPE);
        Self { collection, structure: PhantomData }
    }

    pub fn into_collection(self) -> Arc<Collection> {
        self.collection
    }

    /// Returns whether the structure has other owners, so that `make_mut` would copy it.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.collection) > 1
    }

    /// Returns the structure for modification, copying it first if it is shared.
    pub fn make_mut(&mut self) -> &mut S {
        S::of_mut(Arc::make_mut(&mut self.collection)).expect(HEADER)
    }

    /// Returns whether both point to the same allocation.
    #[cfg(test)]
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.collection, &other.collection)
    }
}

impl<S: Structure> Deref for Shared<S> {
    type Target = S;

    #[inline]
    fn deref(&self) -> &S {
        structure(&self.collection)
    }
}

const HEADER: &str = "the structure has the type in the entry's header";

#[inline]
pub(super) fn structure<S: Structure>(collection: &Collection) -> &S {
    S::of(collection).expect(HEADER)
}
