//! Samples the metrics while the server runs. It adds each sample to the history, evaluates the alerts, and reports
//! those that fire or are resolved.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringlane_serve::metrics::report::{self, CLASS_FIELDS, LaneReport};
use ringlane_serve::{AlertState, OriginsSample, Phase};
use tokio::time::{MissedTickBehavior, interval};

use crate::observe::alerts::{ALERTS, Alerts, HANGS, WINDOW, are_on};
use crate::observe::history::SERIES;
use crate::observe::measure::{Measure, Reading};
use crate::observe::webhook::Webhook;
use crate::observe::{INTERVAL, reports};
use crate::state::State;

/// The number of samples in the window of the alerts.
const LOOKS_IN_WINDOW: usize = (WINDOW.as_secs() / INTERVAL.as_secs()) as usize;

pub struct Watcher {
    state: Arc<State>,
    webhook: Webhook,
    alerts: Alerts,
    /// The newest at the end.
    window: VecDeque<Reading>,
    /// The number of samples since the newest reading that failed because a lane did not respond.
    missed: u32,
}

impl Watcher {
    pub fn new(state: Arc<State>) -> Self {
        let webhook = Webhook::start(Arc::clone(&state.settings), Arc::clone(&state.numbers));
        Self { state, webhook, alerts: Alerts::default(), window: VecDeque::new(), missed: 0 }
    }

    /// `is_asked` means that an HTTP port is open, so clients can request the history.
    pub async fn watch(mut self, is_asked: bool) {
        let mut looks = interval(INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            looks.tick().await;
            if !is_asked && !are_on(&self.state.live().alerts) {
                continue;
            }
            match reports(&self.state).await {
                Ok(reports) => self.note(&reports),
                Err(_) if self.state.lanes.serve_on() => self.miss(),
                Err(_) => return,
            }
        }
    }

    fn note(&mut self, reports: &[LaneReport]) {
        let state = Arc::clone(&self.state);
        let live = state.live();
        let series = SERIES.iter().map(|(_, measure)| *measure);
        let measures = series.chain(ALERTS.iter().map(|alert| alert.measure));
        let facts = state.lanes.facts(&state.settings, &live, reports);
        let now = Reading::take(&facts, measures.collect::<Vec<Measure>>());
        self.state.observed.lock().note(self.window.back(), &now);
        self.judge(&now);
        self.state.lanes.publish_origins_sample(OriginsSample {
            alerts: self.alerts.for_status(),
            undelivered_writes: facts.number("undelivered_writes") as u64,
            undelivered_by_class: undelivered_by_class(reports),
            refused_writes: facts.number("origin_refused_writes") as u64,
        });
        if self.window.len() == LOOKS_IN_WINDOW {
            self.window.pop_front();
        }
        self.window.push_back(now);
        self.missed = 0;
    }

    /// Evaluates the alerts on the last reading again, because a lane hangs.
    fn miss(&mut self) {
        self.missed += 1;
        let all = self.state.numbers.reports_missed.fetch_add(1, Ordering::Relaxed) + 1;
        let last = self.window.back();
        let now = last.map(|last| last.later(INTERVAL * self.missed, HANGS, all as f64));
        if let Some(now) = now {
            self.judge(&now);
        }
    }

    fn judge(&mut self, now: &Reading) {
        let settings = &self.state.live().alerts;
        let changed = self.alerts.step(self.window.front(), now, settings);
        self.state.lanes.publish_alerts(&self.alerts.states);
        for alert in changed {
            log(&alert);
            if settings.webhook.is_some() {
                let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
                let instance = format!("{}:{}", host.trim(), self.state.lanes.main_port());
                self.webhook.tell(&alert, &instance);
            }
        }
    }
}

fn undelivered_by_class(reports: &[LaneReport]) -> BTreeMap<String, u64> {
    let at = CLASS_FIELDS.iter().position(|it| *it == "undelivered").expect("it is a field");
    let counts = report::classes(reports).into_iter().map(|(name, numbers)| (name, numbers[at]));
    counts.filter(|(_, count)| *count > 0).collect()
}

fn log(alert: &AlertState) {
    let AlertState { name, value, threshold, summary, .. } = alert;
    if alert.phase == Phase::Firing {
        let value = value.unwrap_or_default();
        tracing::warn!(value, threshold, "alert {name} is firing: {summary}");
    } else {
        tracing::info!("alert {name} is resolved");
    }
}
