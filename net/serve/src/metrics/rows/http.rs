//! These rows are the INFO section `http`.

use std::sync::atomic::Ordering::Relaxed;

use crate::metrics::table::Source::Process;
use crate::metrics::table::{Metric, metrics};

pub const HTTP: &[Metric] = metrics! {
    "http_connections" Gauge Count Process(|it| it.shared.http.connections.load(Relaxed).into()),
        "Open HTTP connections, limited by `http-connections-max`.";
    "http_event_streams" Gauge Count Process(|it| it.shared.http.streams.load(Relaxed).into()),
        "Open HTTP event streams, limited by `http-streams-max`.";
    "http_held_bytes" Gauge Bytes Process(|it| it.shared.http.held_bytes.load(Relaxed).into()),
        "Memory held by HTTP request and response bodies, limited by `http-memory-max`.";
    "http_requests" Counter Count Process(|it| it.shared.http.requests.load(Relaxed).into()),
        "HTTP requests received.";
    "http_turned_away" Counter Count Process(|it| it.shared.http.turned_away.load(Relaxed).into()),
        "HTTP connections, event streams and requests rejected because a limit was reached.";
    "alert_notices_sent" Counter Count Process(|it| it.shared.http.notices_sent.load(Relaxed).into()),
        "Alert notifications that `alert-webhook` has accepted.";
    "alert_notices_dropped" Counter Count Process(|it| it.shared.http.notices_dropped.load(Relaxed).into()),
        "Alert notifications dropped because `alert-webhook` did not accept them or their queue was full.";
    "lane_reports_missed" Counter Count Process(|it| it.shared.http.reports_missed.load(Relaxed).into()),
        "Number of times that a lane did not report its metrics to the HTTP server within 4 seconds.";
};
