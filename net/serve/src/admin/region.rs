//! This module implements REGION ADD and REGION REMOVE. A cluster keeps its links in the Raft log, and a standalone server
//! in its settings file.

use ringlane_command::Args;
use ringlane_io::ring::ConnectionId;
use ringlane_message::returns::Finished;
use ringlane_settings::{RegionLink, RewriteError, Settings};

use crate::admin::acl_changes::offload;
use crate::admin::class::{self, refusal};
use crate::documents::catalog::Change;
use crate::execute::served::{Served, Subcommand};
use crate::lane::state::LaneState;
use crate::offload::disk_jobs::DiskJob;

pub const SUBCOMMANDS: &[Subcommand] = &[("add", add), ("remove", remove)];

const NO_FILE: &str = "OK, but only until the server restarts, because it has no settings file";
const NOT_WRITTEN: &str = "OK, but only until the server restarts, because its settings file cannot be written; see its log";

/// `REGION ADD name url`
fn add(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let [name, address] = [2, 3].map(|at| str::from_utf8(&args[at]).unwrap_or_default());
    let link = RegionLink::parse(name, address).map_err(|reason| refusal(&reason))?;
    commit(state, id, "region|add", Change::AddLink(link))
}

/// `REGION REMOVE name`
fn remove(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let name = String::from_utf8_lossy(&args[2]).into_owned();
    commit(state, id, "region|remove", Change::RemoveLink(name))
}

fn commit(state: &mut LaneState, id: ConnectionId, command: &str, change: Change) -> Served {
    if state.cluster.nodes.is_some() {
        return class::commit(state, id, command, change);
    }
    offload(state, id, command, DiskJob::on_settings(move |settings| save(&change, settings)))
}

/// The change applies even if it cannot be saved, so that a read-only file does not keep a dead link in place.
fn save(change: &Change, settings: &Settings) -> Result<Finished, String> {
    let mut count = None;
    settings
        .update_catalog(|catalog| change.apply(catalog, &mut count))
        .map_err(|reason| format!("ERR {reason}"))?;
    let saved = if count == Some(0) { Ok(()) } else { settings.rewrite_regions() };
    if let Err(RewriteError::Failed(reason)) = &saved {
        tracing::warn!(
            "A change of links lasts only until the server restarts, because the settings file cannot be written: {reason}"
        );
    }
    Ok(match (saved, count) {
        (Err(RewriteError::NoFile), None) => Finished::Unsaved(NO_FILE),
        (Err(RewriteError::Failed(_)), None) => Finished::Unsaved(NOT_WRITTEN),
        (Ok(()), None) | (_, Some(_)) => Finished::Changed { count },
    })
}
