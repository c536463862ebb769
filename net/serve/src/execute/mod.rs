//! This module takes one command from bytes to reply. The command is parsed and routed (`plan`), passes the checks that
//! may park its connection or refuse it (`admission`), is sent to where it runs (`dispatch`), reaches that lane's store
//! (`visit`) and runs (`run`). If several lanes took part, their replies are merged (`gather`). Most commands take the fast
//! path (`plain`), which needs only `plan` and `run`; `checks` decides for which clients they can, and `obstacles` for which
//! commands. `alone` runs the requests whose replies may come late.
//!
//! Every command reaches a lane's store through `execute/visit.rs`, which counts it and notifies the watchers of its
//! keys. The fast paths in `execute/plain.rs` and `execute/forwarded.rs` do the same for a run of single-key commands.

mod admission;
pub mod alone;
pub mod batch;
pub mod call;
mod checks;
pub mod cold;
pub mod counted;
mod disk_checks;
pub mod dispatch;
pub mod for_all_nodes;
mod forwarded;
pub mod gather;
mod lag_check;
pub mod lookahead;
pub mod obstacles;
pub mod openings;
pub mod oversized;
pub mod overtaking;
pub mod pause;
pub mod plain;
pub mod plan;
mod policies;
pub mod records;
pub mod refusals;
pub mod repeated_reads;
pub mod replica_reads;
pub mod rights;
mod role_check;
pub mod run;
mod scatter;
pub mod scope;
pub mod served;
pub mod stale_reads;
pub mod unfinished;
pub mod visit;
pub mod web_guard;
