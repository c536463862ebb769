//! This module compresses the strings of classes with zstd. The lanes of a process train one dictionary for each class
//! together. Neither dictionaries nor compressed values leave the process, except for the cold file.
//!
//! ```text
//! writes and walks ── samples ──▶ Dictionaries ──▶ a thread calls `train_next`
//!         ▲                            │
//!         └──── the new dictionary ────┘
//! ```
//!
//! | File | Contents |
//! |---|---|
//! | `dictionary.rs` | the calls of zstd |
//! | `ratio.rs` | which values are worth compressing, and how well a class compresses |
//! | `training.rs` | training and judging one dictionary |
//! | `shared.rs` | the samples and dictionaries of a process, and when a class is trained |
//! | `numbers.rs` | the dictionaries to which a store's entries refer |
//! | `deferred.rs` | the keys that a turn had no time to compress |
//! | `owned.rs` | a compressed value on its way to a scratch store and back |
//! | `state.rs` | all that one store keeps |
//! | `adapter` | writes, upkeep and scratch stores |

mod adapter;
mod deferred;
mod dictionary;
mod numbers;
pub mod owned;
pub mod ratio;
pub mod shared;
pub mod state;
#[cfg(test)]
mod tests;
mod training;
