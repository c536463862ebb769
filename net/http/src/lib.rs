//! Serves the cache over HTTP, on up to one thread for each lane. Each request is translated into RESP commands, which
//! reach the lanes as if a client had sent them to the main port. Permissions, transactions, consistency levels,
//! routing, limits and metrics are therefore those of RESP, and are not implemented here again.
//!
//! ```text
//! TCP ─▶ accept ─▶ threads ─▶ routes ─▶ guard ─▶ command │ cache │ events ─▶ pool ═ memory or socket ═▶ lanes
//!        limits                         access   request handlers            commands and replies
//! ```
//!
//! | file or directory | owns |
//! |---|---|
//! | `listen.rs`, `accept.rs`, `watched.rs` | the ports and their connections, and timeouts for stalled peers |
//! | `threads.rs`, `state.rs`, `live.rs` | the threads, what each keeps, and its view of the settings |
//! | `guard/` | authentication, cross-site requests and host names |
//! | `sender.rs` | the client and the user of the request that is being served |
//! | `routes.rs`, `openapi.rs` | the routing table and its OpenAPI description |
//! | `command/` | any command, in the formats of Upstash clients |
//! | `cache/` | keys as resources: values, expiries, conditions, leases, locks, rate limits, invalidation and classes |
//! | `cluster.rs` | the cluster's status |
//! | `events.rs` | channels as event streams |
//! | `console.rs` | the web console, whose files are in `net/http/console` |
//! | `health.rs` | liveness and readiness checks |
//! | `observe/` | metrics, their history and alerts |
//! | `pool/` | connections to the lanes, with batches of commands and their replies |
//! | `body.rs`, `memory.rs` | bodies and their shared memory limit |
//! | `long_requests.rs` | the wait of long bodies for the node's budget for clients |
//! | `unread.rs` | the bodies of requests that were answered before they were read |
//! | `conditions.rs`, `fields.rs` | entity tags and preconditions; header fields that are lists |
//! | `compression.rs` | which responses are compressed |
//! | `problem.rs` | error responses |

mod accept;
mod body;
mod cache;
mod cluster;
mod command;
mod compression;
mod conditions;
mod console;
mod events;
mod fields;
mod guard;
mod health;
mod listen;
mod live;
mod long_requests;
mod memory;
mod observe;
#[cfg(test)]
mod openapi;
mod pool;
mod problem;
mod routes;
mod sender;
mod state;
mod threads;
mod unread;
mod watched;

pub use cache::region_status_json;
pub use cluster::ClusterStatus;
pub use listen::{Http, HttpListeners, StartError};
pub use observe::alert_summary;
