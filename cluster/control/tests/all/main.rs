//! The control plane, with real threads, sockets and directories.

#![allow(clippy::unwrap_used, reason = "a panic is a failed test")]

mod support;

mod classes;
mod clusters;
mod directories;
mod node_port;
