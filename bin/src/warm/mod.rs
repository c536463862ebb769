//! This module implements `ringlane warm`, which reads a list of keys so that the server loads them from their origins.

pub mod arguments;
pub mod command;
mod keys;
