//! This crate implements hashes, lists, sets, sorted sets and streams as pure data. It knows nothing about keys or stores.
//!
//! A collection changes only through an `Edit`, which records each change. The same changes to the same collection give
//! the same result, which is what replicas rely on.

pub mod compare;
pub mod memory;
mod typed;
pub mod types;

pub use typed::{CollectionView, OwnedCollection, TypeName, integer_text_len};
