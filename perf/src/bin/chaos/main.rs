//! `scripts/chaos` runs real nodes on this machine under load, and injects faults.
//!
//! | file | owns |
//! |---|---|
//! | `chaos.rs`; `waits.rs`, `forward.rs`, `copying.rs`, `hits.rs` | the jobs: the fault run and the measurements |
//! | `rounds.rs` | one round: load, faults, recovery, checks |
//! | `faults.rs` | the faults and their injection |
//! | `load.rs`, `history.rs` | the clients, their histories, and the consistency checks |
//! | `locks.rs` | the clients that take locks, and the check of their fencing tokens |
//! | `nodes.rs`, `status.rs` | the processes and their cluster status |
//! | `network.rs` | a private network whose links can be cut |

mod chaos;
mod copying;
mod faults;
mod forward;
mod history;
mod hits;
mod load;
mod locks;
mod network;
mod nodes;
mod rounds;
mod status;
mod waits;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use ringlane_perf::signals;

use crate::nodes::Setup;

/// Starts a cluster on this machine, loads every node and injects faults: nodes are killed, paused, throttled, filled,
/// restarted, added and removed, and links are cut (as root, with nftables and iproute2).
///
/// Afterwards it checks that no acknowledged strong or quorum write is lost, that strong operations were linearizable,
/// that no fencing token went back, that every shard has all its replicas again, and that no node exited by itself. If a
/// check fails, it prints the seed and exits with 1.
#[derive(Parser)]
#[command(
    name = "scripts/chaos",
    version,
    verbatim_doc_comment,
    args_conflicts_with_subcommands = true
)]
struct Arguments {
    /// The ringlane binary [default: built by the script that starts this tool]
    #[arg(long, value_name = "PATH", env = "RINGLANE_BINARY", global = true)]
    server: Option<PathBuf>,
    #[command(subcommand)]
    figure: Option<Figure>,
    #[command(flatten)]
    chaos: chaos::Options,
}

/// A measurement to take instead of the fault run.
#[derive(Subcommand)]
enum Figure {
    /// Measure how long clients of other nodes wait when a node is killed
    Outage(waits::Options),
    /// Measure how long they wait when a node is stopped with SIGTERM and restarted
    Handover(waits::Options),
    /// Measure the CPU time of a forwarded request, over all nodes
    Forward(forward::Options),
    /// Measure a lane's latency during a full sync of its shards
    Copying(copying::Options),
    /// Compare the hit ratio of full nodes with that of one lane with as many keys
    Hitratio(hits::Options),
}

fn main() -> std::process::ExitCode {
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let options = Arguments::parse();
    let binary = options.server.context("name the ringlane binary with --server")?;
    let binary = fs::canonicalize(&binary)
        .with_context(|| format!("no ringlane at {}", binary.display()))?;
    signals::catch()?;
    let setup = Setup { binary, founders: 0, guests: 0, cores: Vec::new(), settings: Vec::new() };
    match options.figure {
        None => chaos::run(setup, &options.chaos),
        Some(Figure::Outage(figure)) => waits::outage(setup, &figure),
        Some(Figure::Handover(figure)) => waits::handover(setup, &figure),
        Some(Figure::Forward(figure)) => forward::run(setup, &figure),
        Some(Figure::Hitratio(figure)) => hits::run(&setup, &figure),
        Some(Figure::Copying(figure)) => copying::run(setup, &figure),
    }
}
