//! This module takes one command from bytes to reply. The command is parsed and routed (`plan`), sent to where it runs
//! (`dispatch`), admitted to that lane's store (`visit`) and run (`run`). If several lanes took part, their replies are
//! merged (`gather`). `refusals` and `pause` handle commands that are refused or held back on the way. Most commands
//! take the fast path (`plain`), which needs only `plan` and `run`; `checks` decides when they can. `policies` sets a
//! command's consistency level, and `alone` runs the requests whose replies may come late.

mod admission;
mod alone;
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
pub mod held;
pub mod lookahead;
pub mod openings;
pub mod pause;
pub mod plain;
pub mod plan;
mod policies;
pub mod records;
pub mod refusals;
pub mod replica_reads;
pub mod rights;
pub mod run;
pub mod scope;
pub mod served;
pub mod stale_reads;
pub mod visit;
pub mod web_guard;
