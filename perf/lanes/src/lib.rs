//! This crate measures how the cost of a request grows with the number of lanes, on a machine with only two cores.
//!
//! | Module | Job |
//! |---|---|
//! | `node.rs` | starts the lanes of a server on pinned threads, and takes them through a list of steps |
//! | `schedule.rs` | orders the turns of one thread's lanes as if each had a core |
//! | `clients.rs` | the clients of one lane |
//! | `projection.rs` | adds the kernel's cost, and computes the rate on a core for each lane |
//! | `report.rs` | the tables and the plot |
//! | `instructions/` | the program `perf/instructions`, which counts instructions instead of time |

pub mod clients;
pub mod node;
pub mod projection;
pub mod report;
pub mod schedule;
