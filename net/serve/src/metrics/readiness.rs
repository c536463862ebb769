//! This module decides whether the server is ready for clients. INFO reports the result, and `/ready` over HTTP and
//! `ringlane ping` read it there, so that all three agree.

use std::sync::atomic::Ordering;

use ringlane_base::SHARD_COUNT;
use ringlane_io::clock;

use crate::metrics::table::Facts;

const READY: &str = "ready";
const READY_FOR_READS: &str = "ready for reads only";
const NO_MAJORITY: &str = "this node cannot reach a majority of the Raft voters";
const NO_PRIMARY: &str = "some shards of the cluster have no primary";
const UNREACHABLE_PRIMARY: &str = "this node cannot reach the primaries of some shards";
const NEW_REGION: &str = "this new region waits for its first sync";

/// The value of the field `readiness`: `ready`, a sentence that begins with `ready for reads only`, or why not.
pub fn of(facts: &Facts<'_>) -> String {
    let shards = facts.shared.cluster_state.as_ref().map_or(0, |it| it.freshness().stale_shards());
    let is_new = facts.shared.region_status.awaits_first_sync(&facts.live.regions);
    match for_all_commands(facts) {
        // It stays ready from the end of its lease on, so that a load balancer never drops it.
        NO_MAJORITY if shards > 0 && !is_new => format!(
            "{READY_FOR_READS}: {NO_MAJORITY}; it reads {shards} of {SHARD_COUNT} shards from replicas that may be stale"
        ),
        readiness => readiness.to_owned(),
    }
}

fn for_all_commands(facts: &Facts<'_>) -> &'static str {
    if facts.shared.disk.is_loading() {
        return if facts.shared.disk.has_load_failed.load(Ordering::SeqCst) {
            "this node cannot load its journal"
        } else {
            "this server is loading its data"
        };
    }
    let is_new = facts.shared.region_status.awaits_first_sync(&facts.live.regions);
    let Some(cluster_state) = &facts.shared.cluster_state else {
        return if is_new { NEW_REGION } else { READY };
    };
    if cluster_state.resigns() {
        return "this node is shutting down";
    }
    match facts.cluster().filter(|it| it.nodes > 0) {
        None => "this node has found no cluster yet",
        Some(_) if clock::since_boot() >= cluster_state.writes_until() => NO_MAJORITY,
        Some(_) if is_new => NEW_REGION,
        // These two come last, because `is_about_other_nodes` takes them to mean that nothing else is wrong.
        Some(it) if it.shards.with_primary < it.shards.total => NO_PRIMARY,
        Some(_) if cluster_state.usage().misses_primary => UNREACHABLE_PRIMARY,
        Some(_) => READY,
    }
}

/// Whether a node that is not ready for this reason has its data and its lease, and serves the other shards.
pub fn is_about_other_nodes(why_not: &str) -> bool {
    [NO_PRIMARY, UNREACHABLE_PRIMARY].contains(&why_not)
}

/// Reads the readiness from the reply to `INFO server`. A server that is ready for reads only says so in the
/// text. The error is the reason why the server is not ready.
pub fn read(info: &str) -> Result<Option<&str>, &str> {
    match info.lines().find_map(|line| line.strip_prefix("readiness:")) {
        Some(READY) => Ok(None),
        Some(limit) if limit.starts_with(READY_FOR_READS) => Ok(Some(limit)),
        Some(why_not) => Err(why_not),
        None => Err("INFO has no readiness field: check that this is a Ringlane server"),
    }
}
