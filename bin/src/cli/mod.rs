//! This module implements `ringlane cli`, which sends commands to a server as redis-cli does, and prints the same output.
//!
//! | file | owns |
//! |---|---|
//! | `arguments.rs` | the command line |
//! | `command.rs` | where commands come from, and the exit code |
//! | `link.rs` | the connection, its login, and redirects |
//! | `output.rs` | the raw and the quoted form of a reply |

pub mod arguments;
pub mod command;
mod link;
mod output;
