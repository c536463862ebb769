//! This module implements `ringlane top`, which shows live statistics of a server in a terminal. It reads them with
//! INFO and PATTERNS, like any other client.
//!
//! | file | owns |
//! |---|---|
//! | `arguments.rs` | the command line |
//! | `command.rs` | the connection and the polling loop |
//! | `contents.rs` | the reply of PATTERNS |
//! | `keyboard.rs` | the key `q`, and the modes of the terminal |
//! | `screen.rs` | the layout of the page |

pub mod arguments;
pub mod command;
mod contents;
mod keyboard;
mod screen;
