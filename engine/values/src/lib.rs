//! This crate implements hashes, lists, sets, sorted sets and streams as pure data. It knows nothing about keys or stores.
//!
//! A collection changes only through an `Edit`, which records each change. Replicas rely on the fact that replaying
//! those changes on an equal collection gives an equal result.

pub mod compare;
pub mod memory;
mod typed;
pub mod types;

pub use typed::{CollectionView, OwnedCollection, TypeName, integer_text_len};
