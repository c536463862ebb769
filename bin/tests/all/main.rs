//! These tests run the program as a separate process, and check the rules about the source tree.

mod support;

mod cluster;
mod configuration;
mod connections;
mod defragmentation;
mod imports;
mod loading;
mod memory;
mod ping;
mod renames;
mod start;
mod unusual_input;
