//! This module decides when a new region becomes *established*. From then on, its readiness does not depend on other
//! regions. A cluster records that in its Raft log, and a standalone server with an empty file in its directory.
//!
//! A region that cannot sync is established after `region-ready-timeout`. Otherwise two new regions would wait for each
//! other for ever behind load balancers that check readiness.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_cluster_regions::LinkState;
use ringlane_resp::{Value, Version};
use ringlane_serve::{Caller, Lanes};
use ringlane_settings::Settings;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_TIME_MAX: Duration = Duration::from_secs(10);

/// Establishes a standalone server that was established before its restart.
pub fn recall(settings: &Settings, lanes: &Lanes) {
    if marker(settings).is_some_and(|path| path.exists()) {
        lanes.region_status().establish();
    }
}

/// Establishes a standalone server that has keys before its first session, for example from its disk.
pub async fn note_own_keys(settings: &Settings, lanes: &Lanes) {
    if settings.start().cluster.is_none()
        && let Ok(reports) = lanes.ask_for_reports(false)
        && reports.all().await.iter().flatten().any(|lane| lane.keys() > 0)
    {
        lanes.region_status().establish();
    }
}

pub async fn watch(settings: Arc<Settings>, lanes: Lanes) {
    let (status, mut stalled_since) = (lanes.region_status(), Instant::now());
    while !status.is_established() && !settings.live().regions.is_established() {
        sleep(CHECK_INTERVAL).await;
        let live = settings.live();
        // One node decides for its cluster.
        if !lanes.leads_first_shard() || !status.awaits_first_sync(&live.regions) {
            stalled_since = Instant::now();
            continue;
        }
        let links = link_states(&settings, &lanes).await.unwrap_or_default();
        let count =
            |state: LinkState| links.iter().filter(|it| *it == state.name().as_bytes()).count();
        if count(LinkState::Syncing) > 0 {
            stalled_since = Instant::now();
        } else if !links.is_empty() && count(LinkState::Up) == links.len() {
            tracing::info!("The first sync with the other regions has ended.");
            status.establish();
        } else if stalled_since.elapsed().as_secs() >= live.region_ready_timeout_seconds {
            tracing::warn!(
                "This new region could not sync with all others within region-ready-timeout, and is ready without \
                 their keys."
            );
            status.establish();
        }
    }
    spawn_blocking(move || {
        if let Some(path) = marker(&settings).filter(|path| !path.exists())
            && let Err(error) = std::fs::write(&path, b"")
        {
            let path = path.display();
            tracing::warn!(
                "Cannot create {path}, so this region counts as new if it restarts without keys: {error}"
            );
        }
    });
}

/// The file of a standalone server whose links outlive a restart.
fn marker(settings: &Settings) -> Option<PathBuf> {
    let file = format!("ringlane-region-{}.synced", settings.live().regions.name()?);
    let keeps_links =
        settings.path().is_some() || !settings.configured_regions().links().is_empty();
    let start = settings.start();
    (keeps_links && start.cluster.is_none()).then(|| start.directory.join(file))
}

/// The state of each link in the whole cluster.
async fn link_states(settings: &Settings, lanes: &Lanes) -> Option<Vec<Vec<u8>>> {
    let (renames, caller) =
        (settings.start().renames, Caller { version: Version::Resp3, ..Caller::default() });
    let pending = lanes.run(caller, &[renames.apply("REGION")?.as_bytes(), b"STATUS"]).ok()?;
    let reply = timeout(STATUS_TIME_MAX, pending.recv_async()).await.ok()?.ok()?;
    let (status, _) = Value::parse(&reply.to_bytes()).ok()??;
    let Value::Map(links) = field(status, "links")? else { return None };
    let state =
        |(_, link)| if let Value::Bulk(state) = field(link, "state")? { Some(state) } else { None };
    links.into_iter().map(state).collect()
}

fn field(map: Value, name: &str) -> Option<Value> {
    let Value::Map(pairs) = map else { return None };
    pairs.into_iter().find(|(key, _)| *key == Value::Bulk(name.into())).map(|(_, value)| value)
}
