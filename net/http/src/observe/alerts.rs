//! Defines the table of alerts and tracks the state of each.
//!
//! ```text
//! ok ── the value passes the threshold ──▶ pending ── and stays there long enough ─▶ firing
//!  ▲──────────────────────── the value recovers, or the alert is turned off ───────────┘
//! ```

use std::time::Duration;

use ringlane_serve::{AlertState, OriginAlert, Phase};
use ringlane_settings::AlertSettings;

use crate::observe::measure::Measure::{CertificateExpiry, Growth, Latency, Now, Ratio, Share};
use crate::observe::measure::{Measure, Moment, Reading};

/// Alerts are evaluated over the last five minutes, or over the uptime if that is shorter.
pub const WINDOW: Duration = Duration::from_secs(300);

/// The severity label of all these alerts, for Prometheus and Alertmanager.
pub const SEVERITY: &str = "warning";

/// Which side of its threshold triggers an alert. A threshold of 0 turns the alert off.
#[derive(Clone, Copy)]
pub enum Beyond {
    AtLeast(fn(&AlertSettings) -> f64),
    Below(fn(&AlertSettings) -> f64),
}

use Beyond::{AtLeast, Below};

impl Beyond {
    pub fn threshold(self, settings: &AlertSettings) -> f64 {
        let (Self::AtLeast(of) | Self::Below(of)) = self;
        of(settings)
    }

    fn is_passed(self, value: f64, threshold: f64) -> bool {
        match self {
            Self::AtLeast(_) => value >= threshold,
            Self::Below(_) => value < threshold,
        }
    }
}

/// Counts the reports that lanes failed to send, so it can be read while a lane hangs.
pub const HANGS: &str = "lane_reports_missed";

/// What a firing alert does to the cluster's status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InStatus {
    Nothing,
    /// It is listed. It may last until an operator acts, so it must not hold up programs that wait for a healthy cluster.
    Warns,
    Degrades,
}

use InStatus::{Degrades, Warns};

/// One alert.
pub struct Alert {
    pub name: &'static str,
    pub measure: Measure,
    pub beyond: Beyond,
    /// How long the condition must hold before the alert fires.
    pub hold_seconds: u64,
    /// What is wrong, in one sentence.
    pub summary: &'static str,
    in_status: InStatus,
}

impl Alert {
    const fn in_status(self, in_status: InStatus) -> Self {
        Self { in_status, ..self }
    }
}

/// A row of the table of alerts.
const fn row(
    name: &'static str,
    measure: Measure,
    beyond: Beyond,
    hold_seconds: u64,
    summary: &'static str,
) -> Alert {
    Alert { name, measure, beyond, hold_seconds, summary, in_status: InStatus::Nothing }
}

fn percent(of: u64) -> f64 {
    of as f64 / 100.0
}

const READS: &[&str] = &["keyspace_hits", "keyspace_misses"];
/// The minimum number of commands or reads, so that a few slow commands or misses trigger no alert.
const ENOUGH: u64 = 1000;
/// Replaces `ENOUGH` for reads of cold values, of which a slow disk finishes few.
const ENOUGH_FETCHES: u64 = 100;

#[rustfmt::skip]
pub const ALERTS: &[Alert] = &[
    row("latency", Latency(99.0, ENOUGH), AtLeast(|it| it.latency_us as f64), 60,
        "The 99th percentile of command latency, in microseconds, is high."),
    row("hit-ratio", Share("keyspace_hits", READS, ENOUGH), Below(|it| percent(it.hit_percent)), 600,
        "The hit ratio is low."),
    row("memory", Ratio("used_memory_rss", "total_system_memory"), AtLeast(|it| percent(it.memory_percent)), 60,
        "The process uses most of the machine's memory, and the kernel may kill it."),
    row("refused-writes", Growth("refused_writes"), AtLeast(|it| it.refused_writes as f64), 0,
        "Writes were refused for lack of memory."),
    row("evictions", Share("evicted_keys_missed", READS, ENOUGH), AtLeast(|it| percent(it.evictions_percent)), 300,
        "Reads miss keys that were evicted recently, so more memory would help."),
    row("rejected-connections", Growth("rejected_connections"), AtLeast(|it| it.rejected_connections as f64), 0,
        "Connections were rejected because maxclients was reached."),
    row("stalls", Growth("long_turns"), AtLeast(|it| it.stalls as f64), 60,
        "Lanes often kept their clients waiting for more than 500 microseconds."),
    row("hangs", Growth(HANGS), AtLeast(|it| it.hangs as f64), 0,
        "A lane did not respond for 4 seconds."),
    row("shards", Now("cluster_shards_without_primary"), AtLeast(|it| it.shards as f64), 15,
        "Some shards have no reachable primary, so their keys are not served."),
    row("copies", Now("cluster_shards_short_of_copies"), AtLeast(|it| it.copies as f64), 300,
        "Some shards are under-replicated."),
    row("lost-shards", Now("cluster_shards_lost"), AtLeast(|it| it.lost_shards as f64), 0,
        "Some shards have lost their keys or gone back in time, because no current replica was left."),
    row("lag", Now("lag_ms"), AtLeast(|it| it.lag_ms as f64), 5,
        "A replica lags behind this node, so a failover could lose writes; the value is the lag in milliseconds."),
    row("slow", Now("cluster_slow_ms"), AtLeast(|it| it.slow_ms as f64), 0,
        "This node is far slower than the others, which wait for it; the value is their wait in milliseconds."),
    row("nodes", Now("cluster_nodes_missing"), AtLeast(|it| it.nodes as f64), 30,
        "Some nodes have no in-sync replica, and are probably down."),
    row("links", Now("cluster_links_broken"), AtLeast(|it| it.links as f64), 30,
        "This node cannot reach another one that runs; the cluster's status names both."),
    row("zones", Now("cluster_shards_in_one_zone"), AtLeast(|it| it.zones as f64), 300,
        "Some shards have all their in-sync replicas in one zone, and would be lost with it."),
    row("persistence", Now("persistence_problems"), AtLeast(|it| it.persistence as f64), 0,
        "Data could not be saved or loaded; INFO persistence gives the cause."),
    row("cold-disk", Now("cold_disk_problems"), AtLeast(|it| it.cold_disk as f64), 0,
        "The disk for cold values is full, failing or stalled; INFO cold gives the cause."),
    row("cold-evictions", Growth("cold_evicted_unspilled"), AtLeast(|it| it.cold_evictions as f64), 0,
        "Keys were evicted because the disk for cold values did not keep up with the writes."),
    row("cold-latency", Share("cold_fetch_seconds", &["cold_fetches"], ENOUGH_FETCHES), AtLeast(|it| it.cold_latency_us as f64 / 1e6), 15,
        "The mean latency of reading cold values, in seconds, is high."),
    row("certificate", CertificateExpiry, Below(|it| it.certificate_days as f64 * 86_400.0), 0,
        "A TLS certificate expires soon or has expired; the value is the seconds left."),
    row("origins", Now("origins_failing"), AtLeast(|it| it.origins as f64), 10,
        "An origin fails or refuses all calls; CLASS ORIGINS gives the cause.").in_status(Degrades),
    row("outbox", Now("oldest_undelivered_seconds"), AtLeast(|it| it.outbox_seconds as f64), 0,
        "Writes are piling up for an origin; the value is the seconds for which the oldest has waited.").in_status(Degrades),
    row("origin-refusals", Now("origin_refused_writes"), AtLeast(|it| it.origin_refusals as f64), 0,
        "An origin has refused acknowledged writes; CLASS REFUSED lists them, to be retried or discarded.").in_status(Warns),
    row("dropped-writes", Growth("origin_dropped_writes"), AtLeast(|it| it.dropped_writes as f64), 0,
        "Acknowledged writes will never reach their origin, because the list of refused writes was full or a flush removed them.").in_status(Warns),
    row("region-links", Now("region_links_down"), AtLeast(|it| it.region_links as f64), 30,
        "Links to other regions are down; REGION STATUS gives the cause."),
    row("region-lag", Now("region_lag_seconds"), AtLeast(|it| it.region_lag_ms as f64 / 1000.0), 60,
        "Writes of another region arrive late; the value is the lag in seconds."),
    row("region-conflicts", Growth("region_conflicts"), AtLeast(|it| it.region_conflicts as f64), 0,
        "Regions often write the same keys at the same time, and only one of these writes is kept."),
    row("region-resets", Growth("region_resets"), AtLeast(|it| it.region_resets as f64), 0,
        "Another region has reset shards here, which lost keys."),
    row("region-tombstones", Now("region_tombstone_fill"), AtLeast(|it| percent(it.region_tombstones_percent)), 0,
        "Tombstones are filling their room; once it is full, they are folded into less exact summaries."),
    row("region-clock", Now("region_clock_offset_seconds"), AtLeast(|it| it.region_clock_ms as f64 / 1000.0), 15,
        "The clock of another region differs from this server's; the value is in seconds."),
];

/// The name of an alert in Prometheus and Alertmanager, such as `RinglaneHitRatio`.
pub fn title(name: &str) -> String {
    let word = |word: &str| word[..1].to_uppercase() + &word[1..];
    format!("Ringlane{}", name.split('-').map(word).collect::<String>())
}

/// What is wrong while the alert of this name fires.
pub fn summary(name: &str) -> Option<&'static str> {
    ALERTS.iter().find(|alert| alert.name == name).map(|alert| alert.summary)
}

/// Whether any alert is turned on.
pub fn are_on(settings: &AlertSettings) -> bool {
    ALERTS.iter().any(|alert| alert.beyond.threshold(settings) > 0.0)
}

/// The current state of all alerts.
#[derive(Default)]
pub struct Alerts {
    /// For each of `ALERTS`, when it entered its current state, by the steady clock.
    since_ms: Vec<u64>,
    pub states: Vec<AlertState>,
}

impl Alerts {
    /// The firing alerts that the cluster's status lists.
    pub fn for_status(&self) -> Vec<OriginAlert> {
        let listed = |(alert, state): (&Alert, &AlertState)| {
            (alert.in_status != InStatus::Nothing && state.phase == Phase::Firing).then(|| {
                OriginAlert { state: state.clone(), degrades: alert.in_status == Degrades }
            })
        };
        ALERTS.iter().zip(&self.states).filter_map(listed).collect()
    }

    /// Evaluates the alerts between two readings. Returns those that have started firing or were resolved.
    pub fn step(
        &mut self,
        from: Option<&Reading>,
        now: &Reading,
        settings: &AlertSettings,
    ) -> Vec<AlertState> {
        let Moment { steady_ms, unix_ms } = now.at;
        if self.states.is_empty() {
            let state = |alert: &Alert| AlertState {
                name: alert.name,
                phase: Phase::Ok,
                since_unix_ms: unix_ms,
                fired_unix_ms: 0,
                value: None,
                threshold: 0.0,
                summary: alert.summary,
            };
            self.states = ALERTS.iter().map(state).collect();
            self.since_ms = vec![steady_ms; ALERTS.len()];
        }
        let mut changed = Vec::new();
        for ((alert, state), since_ms) in
            ALERTS.iter().zip(&mut self.states).zip(&mut self.since_ms)
        {
            state.threshold = alert.beyond.threshold(settings);
            state.value = now.since(from, alert.measure).filter(|_| state.threshold > 0.0);
            let is_passed =
                state.value.is_some_and(|it| alert.beyond.is_passed(it, state.threshold));
            let has_held = steady_ms.saturating_sub(*since_ms) >= alert.hold_seconds * 1000;
            let phase = match state.phase {
                _ if !is_passed => Phase::Ok,
                Phase::Firing => Phase::Firing,
                Phase::Pending if has_held => Phase::Firing,
                Phase::Ok if alert.hold_seconds == 0 => Phase::Firing,
                Phase::Pending | Phase::Ok => Phase::Pending,
            };
            let before = std::mem::replace(&mut state.phase, phase);
            if before != phase {
                (*since_ms, state.since_unix_ms) = (steady_ms, unix_ms);
            }
            if before != Phase::Firing && phase == Phase::Firing {
                state.fired_unix_ms = unix_ms;
            }
            if (before == Phase::Firing) != (phase == Phase::Firing) {
                changed.push(state.clone());
            }
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use ringlane_settings::{Machine, Settings, Sources};

    use super::*;

    fn settings(arguments: &[(&str, &str)]) -> AlertSettings {
        let machine = Machine { cores: vec![0, 1], cpus: 2, memory_bytes: 4 << 30 };
        let all = arguments.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        let sources = Sources { arguments: all.collect(), ..Sources::default() };
        Settings::load(machine, &sources).expect("settings are right").live().alerts.clone()
    }

    #[test]
    fn an_alert_begins_when_it_has_held_and_ends_at_once() {
        let usual = settings(&[]);
        let mut alerts = Alerts::default();
        let silent = |seconds: u64, nodes: f64| {
            Reading::with(seconds * 1000, "cluster_nodes_missing", nodes)
        };
        for (at, nodes, phase, changes) in [
            (0, 0.0, Phase::Ok, 0),
            (5, 1.0, Phase::Pending, 0),
            (10, 0.0, Phase::Ok, 0),
            (15, 1.0, Phase::Pending, 0),
            (40, 1.0, Phase::Pending, 0),
            (45, 2.0, Phase::Firing, 1),
            (50, 2.0, Phase::Firing, 0),
            (55, 0.0, Phase::Ok, 1),
        ] {
            let changed = alerts.step(None, &silent(at, nodes), &usual);
            let state = alerts.states.iter().find(|it| it.name == "nodes").unwrap();
            assert_eq!((state.phase, changed.len()), (phase, changes), "after {at} s");
        }
        let off = settings(&[("alert-nodes", "0")]);
        for at in [100, 200] {
            assert_eq!(alerts.step(None, &silent(at, 9.0), &off), []);
        }
        assert_eq!(alerts.states.iter().find(|it| it.name == "nodes").unwrap().value, None);
    }

    #[test]
    fn what_needs_no_time_begins_at_once() {
        let mut alerts = Alerts::default();
        let rejected =
            |seconds: u64, count: f64| Reading::with(seconds * 1000, "rejected_connections", count);
        let (first, second) = (rejected(0, 3.0), rejected(5, 4.0));
        assert_eq!(alerts.step(None, &first, &settings(&[])), []);
        let changed = alerts.step(Some(&first), &second, &settings(&[]));
        assert_eq!(
            (changed.len(), changed[0].name, changed[0].value),
            (1, "rejected-connections", Some(1.0))
        );
        assert_eq!(title(changed[0].name), "RinglaneRejectedConnections");
        // When a lane hangs, no other metric is known, so no other alert changes.
        let third = second.later(Duration::from_secs(5), HANGS, 1.0);
        let changed = alerts.step(Some(&first), &third, &settings(&[]));
        assert_eq!((changed.len(), changed[0].name), (1, "hangs"));
    }
}
