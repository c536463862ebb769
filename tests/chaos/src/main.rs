//! `scripts/chaos` runs real nodes on this machine under load, and injects faults.
//!
//! | file | owns |
//! |---|---|
//! | `chaos.rs`; `availability.rs`, `forward.rs`, `copying.rs`, `hits.rs` | the fault run; the measurements |
//! | `variant.rs` | the layout, journal and I/O backend of a run |
//! | `rounds.rs` | one round: load, faults, recovery, checks |
//! | `faults.rs`, `injector.rs` | the faults and their injection |
//! | `load.rs`, `connection.rs` | the clients' threads and connections |
//! | `recorder.rs`, `history.rs` | the clients that keep a history, and the consistency checks |
//! | `cache.rs` | the clients that use the cluster as a cache |
//! | `locks.rs` | the clients that take locks, and the check of their fencing tokens |
//! | `queues.rs` | the producers and workers, and the check that each job is delivered once |
//! | `failures.rs`, `outages.rs` | the errors that a fault may cause, and the time that it costs |
//! | `nodes.rs`, `status.rs` | the processes and their cluster status |
//! | `network.rs` | a private network whose links can be cut |

mod availability;
mod cache;
mod chaos;
mod connection;
mod copying;
mod failures;
mod faults;
mod forward;
mod history;
mod hits;
mod injector;
mod load;
mod locks;
mod network;
mod nodes;
mod outages;
mod queues;
mod recorder;
mod rounds;
mod status;
mod variant;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use ringlane_perf::signals;

use crate::{availability::Scope, nodes::Setup};

/// Starts a cluster on this machine, loads every node and injects faults: nodes are killed, paused, throttled, filled,
/// restarted, added and removed, and links are cut (as root, with nftables and iproute2).
///
/// Afterwards it checks that no acknowledged strong or quorum write is lost, that strong operations were linearizable,
/// that no fencing token went back, that restarts, joins and drains caused no error, that every shard has all its
/// replicas again, and that no node exited by itself. If a check fails, it prints the seed and exits with 1.
///
/// The seed also chooses the layout, the journal and the I/O backend, unless flags do.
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
    /// Check how long clients of other nodes wait after each kind of failure and planned work, in both layouts
    Availability(availability::Options),
    /// Check how long clients of other nodes wait after a node is killed, by default in the layout spread
    Outage(availability::Options),
    /// Check how long clients of other nodes wait when a node is stopped with SIGTERM and restarted
    Handover(availability::Options),
    /// Measure the CPU time of a forwarded request, over all nodes
    Forward(forward::Options),
    /// Measure a lane's latency during a full sync of its shards
    Copying(copying::Options),
    /// Compare the hit ratio of a full cluster with that of a single lane that holds as many keys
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
        Some(Figure::Availability(figure)) => availability::run(&setup, Scope::All, &figure),
        Some(Figure::Outage(figure)) => availability::run(&setup, Scope::Kills, &figure),
        Some(Figure::Handover(figure)) => availability::run(&setup, Scope::Restarts, &figure),
        Some(Figure::Forward(figure)) => forward::run(setup, &figure),
        Some(Figure::Hitratio(figure)) => hits::run(&setup, &figure),
        Some(Figure::Copying(figure)) => copying::run(setup, &figure),
    }
}
