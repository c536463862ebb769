//! This module implements `ringlane region`, which manages the links to other regions through a server's main port.

pub mod arguments;
pub mod command;
mod report;
