//! This crate runs scripts and functions on one lane's store, in a sandboxed Lua 5.1 from `mlua-sys`. It has no
//! sockets, threads or clocks: the clocks and the log are arguments (`watch::Clocks`).
//!
//! | File | Contents |
//! |---|---|
//! | `host.rs` | a lane's compiled scripts; EVAL, SCRIPT |
//! | `functions.rs`, `library.rs` | FCALL, FUNCTION; the format of FUNCTION DUMP |
//! | `registry.rs` | the scripts and libraries that all lanes share |
//! | `catalogue.rs`, `update.rs` | conflict resolution for libraries; the updates that nodes exchange |
//! | `named.rs` | the static check that a script declares all its keys |
//! | `undeclared_keys.rs` | what a script with undeclared keys needs before a command can run |
//! | `run.rs` | the rules for the commands that a script calls |
//! | `published.rs` | the messages that wait for the end of the turn |
//! | `rights.rs` | the check of those commands against a restricted user |
//! | `isolation.rs` | keeps apart what different users leave in an interpreter |
//! | `no_writes.rs` | the check for the `no-writes` flag before a script runs |
//! | `watch.rs` | the limits on a script's time, per slice and in total |
//! | `pattern.rs` | the cost of a pattern, computed before Lua matches it |
//! | `tape.rs` | the flat representation of values between Lua and commands |
//! | `codec/` | cjson, cmsgpack, struct |
//! | `vm/` | the interpreter, and all of the crate's unsafe code |
//!
//! The unsafe code around Lua is in `engine/script/src/vm`. A Lua error uses `longjmp`, which skips destructors, so the
//! stack frames there own nothing that must be dropped.

mod allowance;
pub mod codec;
pub mod host;
mod published;
pub mod registry;
pub mod run;
pub mod tape;
pub mod undeclared_keys;
pub mod vm;
pub mod watch;

mod catalogue;
mod direct_calls;
mod flags;
mod functions;
mod isolation;
mod libraries;
mod library;
mod listing;
mod named;
mod no_writes;
mod number;
mod pattern;
mod rights;
mod update;

pub use direct_calls::LaneStores;
pub use host::{LaneScripts, PAUSED_MAX, PausedScript, ScriptLimits, limit_paused};
pub use isolation::IDLE_USERS_MAX;
pub use library::dump as dump_libraries;
pub use no_writes::writes_nothing;
pub use published::Published;
pub use registry::{Registry, sha1_hex};
pub use rights::{DENIALS_MAX, Rights, check_formed_keys};
pub use run::{
    CallMetricsOptions, HeavyCall, Listeners, READS_MAX, StoreKind, Watcher, call_offloaded,
};
pub use tape::Tape;
pub use undeclared_keys::{AllFree, Needs, OnScratch, SlotAccess};
pub use watch::{Clocks, TimeLimits};
