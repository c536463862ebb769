//! This module decides whether the server is ready for clients. INFO reports the result, and `/ready` over HTTP and
//! `ringlane ping --ready` read it there, so that all three agree.

use crate::io::clock;
use crate::metrics::table::Facts;

const READY: &str = "ready";

/// The value of the field `readiness`: `ready`, or why not.
pub fn of(facts: &Facts<'_>) -> &'static str {
    if facts.shared.disk.is_loading() {
        return "this server is loading its data";
    }
    let is_new = facts.shared.region_status.awaits_first_sync(&facts.live.regions);
    let of_region = if is_new { "this new region waits for its first sync" } else { READY };
    let Some(cluster_state) = &facts.shared.cluster_state else { return of_region };
    if cluster_state.resigns() {
        return "this node is shutting down";
    }
    match facts.cluster().filter(|it| it.nodes > 0) {
        None => "this node has found no cluster yet",
        Some(_) if clock::since_boot() >= cluster_state.writes_until() => {
            "this node cannot reach a majority of the Raft voters"
        }
        Some(it) if it.shards.with_primary < it.shards.total => {
            "some shards of the cluster have no primary"
        }
        Some(_) if cluster_state.usage().misses_primary => {
            "this node cannot reach the primaries of some shards"
        }
        Some(_) => of_region,
    }
}

/// Reads the readiness from the reply to `INFO server`. The error is the reason why the server is not ready.
pub fn read(info: &str) -> Result<(), &str> {
    match info.lines().find_map(|line| line.strip_prefix("readiness:")) {
        Some(READY) => Ok(()),
        Some(why_not) => Err(why_not),
        None => Err("INFO has no readiness field: check that this is a Ringlane server"),
    }
}
