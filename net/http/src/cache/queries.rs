//! Defines the query parameters that reads, writes and deletions of `/cache/{key}` take besides `Options`.

use serde::Deserialize;

use crate::cache::numbers::{Milliseconds, Stamp, Ttl};
use crate::cache::operation::{Level, Options};
use crate::conditions::Preconditions;
use crate::problem::Problem;

/// Declares a query that also has the fields of `Options`. Serde cannot both flatten a struct and refuse unknown names.
macro_rules! with_options {
    ($name:ident { $($fields:tt)* }) => {
        #[derive(Debug, Default, Deserialize)]
        #[cfg_attr(test, derive(utoipa::IntoParams))]
        #[serde(deny_unknown_fields)]
        #[cfg_attr(test, into_params(parameter_in = Query))]
        pub struct $name {
            /// The time to live in seconds, counted from now. On a read it renews the expiry.
            #[serde(default, deserialize_with = "Ttl::of_query")]
            #[cfg_attr(test, param(value_type = Option<u64>, minimum = 1, maximum = 3_155_760_000_u64))]
            ttl: Option<Ttl>,
            #[serde(default)]
            #[cfg_attr(test, param(value_type = Option<Level>, inline))]
            consistency_level: Level,
            $($fields)*
        }

        impl $name {
            pub fn options(&self) -> Options {
                Options { ttl: self.ttl, consistency_level: self.consistency_level }
            }
        }
    };
}

with_options!(ReadQuery {
    /// Takes a lease of this many milliseconds if the value is missing or stale. It excludes `ttl` and If-Match.
    #[cfg_attr(test, param(value_type = Option<u64>, minimum = 1, maximum = 3_600_000))]
    pub lease: Option<Milliseconds<1>>,
    /// With `lease`, the milliseconds to wait while another client holds the lease. The default is `lease`.
    #[cfg_attr(test, param(value_type = Option<u64>, maximum = 3_600_000))]
    pub wait: Option<Milliseconds<0>>,
    /// With `lease`, a value is stale if it has fewer milliseconds to live than this.
    pub stale: Option<u64>,
});

with_options!(WriteQuery {
    /// The tags of the key, separated by commas.
    pub tags: Option<String>,
    /// Whether every read renews the expiry. It needs `ttl`.
    pub sliding: Option<bool>,
    /// Stores the value only if the key has this version. Version 0 means that the key does not exist.
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^[0-9]+$"))]
    pub if_version: Option<Stamp>,
    /// Stores the value only if the lease with this token is still valid.
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^[0-9]+$"))]
    pub lease: Option<Stamp>,
});

with_options!(DeleteQuery {
    /// Deletes the key only if it has this version.
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^[0-9]+$"))]
    pub if_version: Option<Stamp>,
    /// Ends the lease with this token, instead of deleting the key.
    #[cfg_attr(test, param(value_type = Option<String>, pattern = "^[0-9]+$"))]
    pub lease: Option<Stamp>,
    /// With `lease`, tells other clients for this many milliseconds that no value exists.
    #[cfg_attr(test, param(value_type = Option<u64>, minimum = 1, maximum = 3_600_000))]
    pub absent: Option<Milliseconds<1>>,
});

const TWO_CONDITIONS: &str =
    "if_version and lease cannot be combined with If-Match or If-None-Match";

fn refuse_if(is_wrong: bool, reason: &'static str) -> Result<(), Problem> {
    if is_wrong { Err(Problem::bad(reason)) } else { Ok(()) }
}

impl ReadQuery {
    pub fn check(&self, preconditions: &Preconditions) -> Result<(), Problem> {
        if self.lease.is_none() {
            return refuse_if(
                self.wait.is_some() || self.stale.is_some(),
                "wait and stale need lease",
            );
        }
        refuse_if(
            self.ttl.is_some() || !preconditions.is_empty(),
            "a read with lease cannot have ttl or If-Match",
        )
    }
}

impl WriteQuery {
    /// `ttl` may come from the body.
    pub fn check(&self, ttl: Option<Ttl>, preconditions: &Preconditions) -> Result<(), Problem> {
        refuse_if(self.sliding == Some(true) && ttl.is_none(), "sliding needs ttl")?;
        let has_condition = self.if_version.is_some() || self.lease.is_some();
        refuse_if(has_condition && !preconditions.is_empty(), TWO_CONDITIONS)
    }
}

impl DeleteQuery {
    pub fn check(&self, preconditions: &Preconditions) -> Result<(), Problem> {
        let (has_version, has_lease) = (self.if_version.is_some(), self.lease.is_some());
        refuse_if(self.absent.is_some() && !has_lease, "absent needs lease")?;
        refuse_if(has_version && has_lease, "a DELETE cannot have both if_version and lease")?;
        refuse_if((has_version || has_lease) && !preconditions.is_empty(), TWO_CONDITIONS)
    }
}
