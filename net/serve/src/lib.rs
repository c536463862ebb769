//! This crate is the server: its sockets, lanes and routing. A lane is one thread and owns its state. Lanes share
//! nothing but their mailboxes and `shared`.
//!
//! | Module | Owns |
//! |---|---|
//! | `clients/` | the connections of a lane |
//! | `shared/` | the state that lanes share with each other and with other threads |
//! | `execute/` | one command from bytes to reply |
//! | `multi/` | commands over several slots or lanes: MULTI, MSET, scripts over keys of several lanes |
//! | `offload/` | work that must not hold a lane: heavy commands, long scripts, disk jobs |
//! | `wait/` | clients that wait for keys: BLPOP, WATCH |
//! | `nodes/` | routing and replication between the nodes of a cluster |
//! | `regions/` | sending to and receiving from other regions |
//! | `memory/` | `maxmemory` |
//! | `metrics/` | the table of metrics, and the counters behind INFO, SLOWLOG and LATENCY |
//! | `pubsub/`, `tracking/` | the lane's side of `net/pubsub` and `net/tracking` |
//! | `caching/` | invalidation, classes, origins and hot copies |
//! | `disk/` | the lane's part in loading, the journal and snapshots |
//! | `held_output.rs` | output that waits for the journal or for replicas |
//! | `cold/` | commands that wait for cold values, and the jobs for the cold file |
//! | `admin/` | commands about connections and the server |
//! | `lane/` | the event loop of a lane and its state |
//! | `lanes.rs` | the interface to the lanes for other threads of the process |
//! | `server.rs`, `ports.rs` | startup and shutdown, and opening the ports |

mod access;
mod admin;
mod caching;
mod clients;
mod cold;
mod disk;
mod documents;
mod execute;
mod held_output;
mod lane;
mod lanes;
mod memory;
pub mod metrics;
mod multi;
mod nodes;
mod offload;
mod ports;
mod pubsub;
mod regions;
mod replies;
mod server;
mod shared;
mod tracking;
mod wait;

pub use access::credentials::{Credentials, LoginError};
pub use admin::renames::rename_commands;
pub use execute::scope::Scope;
pub use lane::turn::in_memory;
#[cfg(fuzzing)]
pub use lane::turn::stepped;
pub use lanes::{Lanes, Pending, PendingReports, Refused};
pub use metrics::rows::set_commit;
#[cfg(fuzzing)]
pub use nodes::wire::read_frame;
pub use ringlane_command::REDIS_VERSION;
pub use ringlane_io::listeners::listen;
pub use ringlane_io::shortcut::{Courier, Found, Shortcut};
pub use ringlane_memory::{
    Account, ClientBudget, SHORT_BYTES, SPARE_AFTER_MS, STALL_MS_MAX, Standing,
};
pub use ringlane_metrics::process::{Allocator, AllocatorUsage, set_allocator};
pub use ringlane_persistence::{Adoption, ImportLink, ImportStatus};
pub use ringlane_script::vm::STACK_BYTES as SCRIPT_STACK_BYTES;
pub use ringlane_script::{
    PAUSED_MAX as PAUSED_SCRIPTS_MAX, dump_libraries, limit_paused as limit_paused_scripts,
};
pub use ringlane_session::proxy::SpeaksFor;
pub use ringlane_session::reply::limit_replies;
pub use server::{
    LOCKED_BYTES_PER_LANE, Server, StartError, Stopper, start, start_unloaded, start_with_hash_seed,
};
pub use shared::alerts::{AlertState, OriginAlert, OriginsSample, Phase};
pub use shared::http_numbers::HttpNumbers;
pub use shared::inbox::Caller;
pub use shared::origins::{OriginAction, OriginAnswer, OriginJob, OriginState};
pub use shared::region_sessions::RegionSession;
pub use shared::region_status::SharedRegionStatus;
