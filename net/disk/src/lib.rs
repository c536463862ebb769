//! This crate writes and reads the files in which keys outlive a restart, and those of cold values. Its functions block,
//! so a lane calls only those of `cold::ColdFile`.
//!
//! | module | contents |
//! |---|---|
//! | `host` | what the crate needs from a server |
//! | `journal` | the files of the journal |
//! | `snapshot` | writing RDB files |
//! | `load` | loading a journal or an RDB file at the start, and checking one |
//! | `cold` | the cold files and their I/O threads |

pub mod cold;
mod host;
pub mod journal;
pub mod load;
pub mod snapshot;

pub use host::{Host, Stopped, Task};
