//! This library holds what the measuring tools share: load generation, latencies, CPU and memory accounting, servers to
//! compare with, traces and reports. The servers that it starts listen only on the loopback interface.

pub mod keyspace;
mod session;
pub mod zipf;

pub mod client;
pub mod cluster;
pub mod protocol;
pub mod sockets;
mod target;
pub mod tls;

pub mod collections;
pub mod commands;
pub mod cpu;
#[cfg(feature = "tools")]
pub mod latency;
pub mod machine;
pub mod misses;
#[cfg(feature = "tools")]
pub mod probe;
pub mod signals;

pub mod groups;
#[cfg(feature = "tools")]
pub mod load;
pub mod saturate;
pub mod servers;
pub mod workload;

pub mod curve;
pub mod lru;
pub mod trace;

pub mod svg;
pub mod table;

/// Ends a tool: one line on stderr and exit code 1 for an error.
pub fn finish(result: anyhow::Result<()>) -> std::process::ExitCode {
    match result {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            std::process::ExitCode::FAILURE
        }
    }
}
