//! This module implements the program's part in a cluster: running as a node, and the `ringlane cluster` command.
//!
//! | file | owns |
//! |---|---|
//! | `node.rs` | starting the control plane of this node, and the handover at shutdown |
//! | `settings.rs` | the settings that the control plane reads |
//! | `arguments.rs` | the command line of `ringlane cluster` |
//! | `command.rs` | its subcommands, which query a node and wait for changes |
//! | `seeds.rs` | the comparison of the settings that only a new cluster takes with what the cluster has |
//! | `unapplied.rs` | that comparison on a running node |
//! | `apply.rs` | `ringlane cluster apply`, which removes the differences |
//! | `target.rs` | the node that they ask |
//! | `report.rs` | the status as text |

pub mod apply;
pub mod arguments;
pub mod command;
pub mod node;
mod origins;
pub mod report;
mod seeds;
mod settings;
pub mod target;
mod unapplied;
