//! These rows are the INFO section `alerts`.

use ringlane_metrics::value::Value;

use crate::metrics::table::Source::Alert;
use crate::metrics::table::{Metric, metrics};
use crate::shared::alerts::Phase;

pub const ALERTS: &[Metric] = metrics! {
    "state" Text Count Alert(|it| it.phase.name().into()),
        "The state of the alert: `ok`, `pending` (the threshold is crossed, but not for long enough yet) or `firing`.";
    "firing" Gauge Count Alert(|it| u64::from(it.phase == Phase::Firing).into()),
        "1 while the alert is firing, otherwise 0.";
    "since" Gauge Seconds Alert(|it| (it.since_unix_ms / 1000).into()),
        "Unix time at which the alert entered its current state.";
    "value" Gauge Count Alert(|it| it.value.map_or("".into(), |value| Value::Fraction(value, 3))),
        "The measured value of the alert; empty if there is no data.";
    "threshold" Gauge Count Alert(|it| Value::Fraction(it.threshold, 3)),
        "The threshold of the alert; 0 if the alert is turned off.";
};
