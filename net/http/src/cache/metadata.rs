//! Turns the reply of META into the fields of an entry, and finds out whether the server accepts that command.

use std::sync::atomic::Ordering;

use axum::http::HeaderValue;
use axum::response::Response;
use chrono::{DateTime, SecondsFormat};
use ringlane_command::renames;
use ringlane_resp::Value;
use serde::Serialize;

use crate::cache::maps::{count, elements, field, text};
use crate::cache::value::seconds;
use crate::pool::Batch;
use crate::problem::Problem;
use crate::sender::may_run;
use crate::state::State;

/// What the server keeps about a key besides its value and expiry. A field that it does not keep is null.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Metadata {
    /// A decimal number that grows with every write.
    pub version: Option<String>,
    #[cfg_attr(test, schema(format = DateTime))]
    created_at: Option<String>,
    #[cfg_attr(test, schema(format = DateTime))]
    updated_at: Option<String>,
    /// The time to live in seconds that each read restores.
    sliding: Option<u64>,
    tags: Vec<String>,
    pub class: Option<String>,
    /// The cluster node that is the key's primary.
    node: Option<String>,
    shard: Option<u64>,
}

impl Metadata {
    pub fn of(reply: &Value) -> Self {
        let time = |name| format_time(i64::try_from(count(field(reply, name))?).ok()?);
        Self {
            version: text(field(reply, "version")),
            created_at: time("created_at"),
            updated_at: time("updated_at"),
            sliding: seconds(count(field(reply, "sliding"))),
            tags: elements(field(reply, "tags")).iter().filter_map(text).collect(),
            class: text(field(reply, "class")),
            node: text(field(reply, "node")),
            shard: count(field(reply, "shard")),
        }
    }

    pub fn of_version(version: Option<String>) -> Self {
        Self { version, ..Self::default() }
    }

    /// Adds `Ringlane-Version` to the response, if the version is known.
    pub fn add_header(&self, mut response: Response) -> Response {
        if let Some(Ok(version)) = self.version.as_deref().map(HeaderValue::from_str) {
            response.headers_mut().insert("ringlane-version", version);
        }
        response
    }
}

/// Formats Unix milliseconds as in RFC 3339.
pub fn format_time(unix_ms: i64) -> Option<String> {
    let time = DateTime::from_timestamp_millis(unix_ms)?;
    Some(time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Whether operations may ask for versions and metadata, which a cluster refuses until all its nodes support them.
/// The user must be allowed to run META on one of the request's keys.
pub async fn is_available<'a>(
    state: &State,
    keys: impl IntoIterator<Item = &'a [u8]>,
) -> Result<bool, Problem> {
    let Some(key) = keys.into_iter().find(|key| may_run(&[b"META", key])) else { return Ok(false) };
    if state.has_metadata.load(Ordering::Relaxed) {
        return Ok(true);
    }
    let mut is_available = !renames::is_lost(b"META");
    if is_available && state.cluster.is_some() {
        // META is accepted or refused when it is queued, so the probe needs no shard.
        let mut probe = Batch::of(&[b"MULTI"]);
        probe.push(&[b"META", key]);
        if !renames::is_lost(b"DISCARD") {
            probe.push(&[b"DISCARD"]);
        }
        is_available = Box::pin(state.pool.ask(&probe)).await?.success(probe.commands()).is_ok();
    }
    state.has_metadata.fetch_or(is_available, Ordering::Relaxed);
    Ok(is_available)
}
