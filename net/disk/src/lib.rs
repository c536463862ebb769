//! This crate writes and reads the files in which keys outlive a restart. Its functions block, so no lane calls them.
//!
//! | module | contents |
//! |---|---|
//! | `host` | what the crate needs from a server |
//! | `journal` | the files of the journal |
//! | `snapshot` | writing RDB files |
//! | `load` | loading a journal or an RDB file at the start, and checking one |

mod host;
pub mod journal;
pub mod load;
pub mod snapshot;

pub use host::{Host, Stopped, Task};
