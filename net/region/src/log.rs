//! This module logs when a link fails, works again or resets shards, once for all lanes and sessions of the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_base::LogLimit;
use ringlane_cluster_regions::LinkState;
use ringlane_serve::Lanes;
use ringlane_settings::Settings;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A link that keeps changing gets at most this many lines in each period. Its latest state is logged later.
const LINES_MAX: usize = 10;
const PERIOD_MS: u64 = 60_000;

pub async fn watch(settings: Arc<Settings>, lanes: Lanes) {
    let mut logs = BTreeMap::<String, LinkLog>::new();
    while lanes.serve_on() {
        let regions = settings.live().regions.clone();
        logs.retain(|name, _| regions.link(name).is_some());
        for link in lanes.region_status().of_node(&regions).links {
            let (name, now) = (&link.region, Instant::now());
            let log = logs.entry(name.clone()).or_default();
            if log.admits_resets(link.counts.resets, now) {
                tracing::warn!(
                    "The link to the region {name} is resetting shards, because this region has missed deletions, evictions or a flush there. Shared keys that may be stale are removed. To restore a backup in all regions, use `ringlane import`."
                );
            }
            if let Some(error) = &link.error {
                if log.admits(error, now) {
                    let verdict = if link.state < LinkState::Down {
                        "works in part"
                    } else {
                        "does not work"
                    };
                    tracing::warn!("The link to the region {name} {verdict}: {error}");
                }
            } else if link.state == LinkState::Up && link.shards > 0 && log.admits("up", now) {
                tracing::info!("The link to the region {name} is up.");
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[derive(Default)]
struct LinkLog {
    last: String,
    state_lines: LogLimit<Instant, LINES_MAX, PERIOD_MS>,
    resets: u64,
    reset_lines: LogLimit<Instant, 1, PERIOD_MS>,
}

impl LinkLog {
    /// Whether there are new resets, and none has been logged in this period.
    fn admits_resets(&mut self, resets: u64, now: Instant) -> bool {
        std::mem::replace(&mut self.resets, resets) < resets && self.reset_lines.admits(now)
    }

    /// Whether this state is to be logged now.
    fn admits(&mut self, state: &str, now: Instant) -> bool {
        let is_due = self.last != state && self.state_lines.admits(now);
        if is_due {
            state.clone_into(&mut self.last);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(PERIOD_MS);

    #[test]
    fn a_flapping_link_gets_few_lines_and_its_last_state_follows_later() {
        let (mut log, now) = (LinkLog::default(), Instant::now());
        let states = ["down", "up"].repeat(LINES_MAX);
        assert_eq!(states.iter().filter(|state| log.admits(state, now)).count(), LINES_MAX);
        assert!(log.admits("down", now + PERIOD));
        assert!(!log.admits("down", now + PERIOD));
    }
}
