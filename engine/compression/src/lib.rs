//! This crate compresses the strings of classes with zstd. The lanes of a process train one dictionary for each class
//! together. Neither dictionaries nor compressed values leave the process, except for the cold file.
//!
//! ```text
//! writes and walks ── samples ──▶ Dictionaries ──▶ a thread calls `train_next`
//!         ▲                            │
//!         └──── the new dictionary ────┘
//! ```
//!
//! A *long* value has several blocks, which take more than a turn. It is stored plain and queued, and is replaced once all
//! its blocks are compressed. To read it, a command waits for a ticket, as it does for a cold value.
//!
//! | File | Contents |
//! |---|---|
//! | `dictionary.rs` | the calls of zstd |
//! | `blocks.rs` | reading a value block by block |
//! | `long.rs` | compressing a long value block by block |
//! | `ratio.rs` | which values are worth compressing, and how well a class compresses |
//! | `training.rs` | training and judging one dictionary |
//! | `shared.rs` | the samples and dictionaries of a process, and when a class is trained |
//! | `numbers.rs` | the dictionaries to which a store's entries refer |
//! | `deferred.rs` | the keys that wait to be compressed |
//! | `reads.rs` | the long values that are decompressed for tickets |
//! | `owned.rs` | a compressed value on its way to a scratch store and back |
//! | `state.rs` | all that one store keeps |
//! | `operations/` | what the store calls |
//! | `host.rs` | what the crate may ask of the store |

mod blocks;
mod deferred;
mod dictionary;
mod host;
mod long;
mod numbers;
mod operations;
mod owned;
mod ratio;
mod reads;
mod shared;
mod state;
mod training;

pub use deferred::QUEUE_BYTES_MAX;
pub use dictionary::Dictionary;
pub use host::Host;
pub use numbers::Numbers;
pub use operations::compressing_class;
pub use operations::upkeep::{end_compression_turn, is_compression_lagging, work_on_compression};
pub use operations::writes::with_block;
pub use owned::OwnedCompressed;
pub use ratio::{compressed_bytes, stored_bytes};
pub use shared::{Dictionaries, FIRST_SAMPLE_BYTES, LONG_BACKLOG_BYTES_MAX, SAMPLE_BYTES_MAX};
pub use state::{Compression, decompression_units};
pub use state::{CompressionStats, TURN_UNITS, compression_units};
