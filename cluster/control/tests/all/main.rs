//! The control plane, with real threads, sockets and directories.

#![allow(clippy::unwrap_used, reason = "a panic is a failed test")]

mod support;

mod clusters;
mod configuration;
mod directories;
mod node_port;
mod tls;
