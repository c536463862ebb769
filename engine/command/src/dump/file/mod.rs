//! Reads and writes RDB files. In the layout below, a number after a field is its size in bytes.
//!
//! ```text
//! file:  | "REDIS" and 4 digits, or "VALKEY" and 3 | item … | 0xFF | CRC-64 8, since version 5 |
//! entry: | metadata, if any | expiry, if any | FREQ or IDLE, if any | type 1 | key | body |
//! ```
//!
//! | file | contents |
//! |---|---|
//! | `format` | the opcodes, and what Ringlane keeps in FREQ and AUX |
//! | `window` | the part of a source that is in memory |
//! | `skip` | finding the end of a value |
//! | `reader` | the items of a file |
//! | `parts` | reading a long collection in parts |
//! | `entry`, `build` | one key, and how it is restored |
//! | `encoder`, `outlet`, `writer` | encoding the keys of stores in batches, and making a file of them |

mod build;
mod encoder;
mod entry;
mod error;
mod format;
mod outlet;
mod parts;
mod reader;
mod skip;
#[cfg(test)]
mod tests;
mod window;
mod writer;

pub use encoder::{Encoder, LongCollection};
pub use entry::{Entry, Restorer};
pub use error::{Cause, ReadError};
pub use format::Flavour;
pub use outlet::{BATCH_BYTES, Batch};
pub use reader::{Item, Reader};
pub use writer::{Preface, Target, Writer};
