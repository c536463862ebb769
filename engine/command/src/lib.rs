//! This crate contains the command table and the handlers, grouped by family. Each command has one row and one
//! function. The crate has no sockets, threads or clocks: a handler receives its arguments, one lane's store and a
//! reply to write.

#![allow(
    clippy::unnecessary_wraps,
    reason = "a handler answers a Result, whether it can be refused or not"
)]

#[macro_use]
mod rows;
pub mod table;

pub mod blocking;
pub mod cold;
pub mod compressed;
pub mod context;
mod counts;
mod durations;
pub mod error;
mod error_codes;
pub mod merge;
pub mod propagated;
pub mod renames;
pub mod reply;
mod rules;
pub mod slow;
pub mod spec;

mod bitmap;
pub mod caching;
pub mod dump;
mod geo;
mod hash;
mod hyperloglog;
pub mod keys;
mod list;
pub mod lookups;
mod memcached;
pub mod script;
mod set;
mod sorted;
mod stream;
mod strings;

pub mod compatibility;
pub mod forks;
pub mod introspect;
pub mod lolwut;
pub mod reference;

mod docs;
mod options;
pub mod parse;
mod several;

/// The Redis version that Ringlane reports, from which clients decide which commands to send. If it is 8 or later,
/// rueidis and valkey-go probe for a cluster with a command that a standalone Ringlane server refuses, so they treat it
/// as standalone.
pub const REDIS_VERSION: &str = "8.2.0";

pub use context::{Args, Context, HandlerLimits, RoutedKey, Waiting, blob_of};
pub use counts::{CommandCounts, CommandStats};
pub use durations::Durations;
pub use error::{CommandError, Wait};
pub use error_codes::ErrorCodes;
pub use lookups::{FormedKeys, Lookups};
pub use merge::Merge;
pub use reply::Reply;
pub use rules::Rules;
pub use script::{ScriptCommand, ScriptHost, ScriptSource};
pub use spec::{
    Access, Arity, Categories, CommandSpec, Flags, Group, Handler, KeyPositions, Keys, Needs, Run,
    ServeCommand,
};
