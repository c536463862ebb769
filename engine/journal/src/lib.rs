//! This crate defines the format of the journal, which `docs/disk-formats.md` describes. It works only on bytes.
//!
//! | module | contents |
//! |---|---|
//! | `header` | the header of a file, which names the file that it continues |
//! | `frame` | the header of a frame |
//! | `record` | the contents of a frame |
//! | `compression` | the contents of a compressed frame |
//! | `reader` | reading frames, and telling a torn tail from damage |
//! | `fault` | why a file cannot be read |

mod compression;
mod fault;
mod frame;
mod header;
mod reader;
mod record;

pub use compression::compress_records;
pub use fault::{Cause, Fault};
pub use frame::{FRAME_HEADER_BYTES, FrameHeader};
pub use header::{FILE_HEADER_BYTES, FileHeader, FileId, Predecessor, SIGNATURE};
pub use reader::{FileReader, Summary};
pub use record::Record;
