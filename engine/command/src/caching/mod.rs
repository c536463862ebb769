//! Implements the commands of `docs/caching.md`, which neither Redis nor Valkey has.

pub(crate) mod arguments;
pub(crate) mod guard;
mod invalidate;
pub(crate) mod leases;
mod locks;
mod metadata;
mod refused;
pub(crate) mod regions;
pub(crate) mod rows;
mod throttle;

pub use arguments::{NOT_UPGRADED, check_tags, no_such_class};
pub use guard::{check_write, check_write_across_lanes, may_refuse};
pub(crate) use invalidate::refuse_job;
pub use invalidate::{Job, check_key_count};
pub use leases::origin_error;
pub use refused::{RefusedJob, Selection};
