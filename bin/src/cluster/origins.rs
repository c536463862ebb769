//! Passes what this node knows about its origins and its clients to the control plane, for the cluster's status.

use std::fmt;

use ringlane_cluster_control::{AlertStatus, OriginsReport, OriginsSource, OriginsStatus};
use ringlane_serve::{AlertState, Lanes, OriginAlert};

pub struct NodeOrigins(pub Lanes);

impl fmt::Debug for NodeOrigins {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("NodeOrigins").finish_non_exhaustive()
    }
}

impl OriginsSource for NodeOrigins {
    fn report(&self) -> OriginsReport {
        let sample = self.0.origins_sample();
        let origins = OriginsStatus {
            failing: self.0.failing_origins(),
            undelivered_writes: sample.undelivered_writes,
            undelivered_by_class: sample.undelivered_by_class.clone(),
            refused_writes: sample.refused_writes,
        };
        OriginsReport {
            origins,
            layout_refusals: self.0.layout_refusals(),
            alerts: sample.alerts.iter().map(alert_status).collect(),
        }
    }
}

fn alert_status(alert: &OriginAlert) -> AlertStatus {
    let AlertState { name, since_unix_ms, value, threshold, summary, .. } = alert.state;
    AlertStatus {
        name: name.to_owned(),
        nodes: Vec::new(),
        since_unix_ms,
        value: value.unwrap_or_default() as u64,
        threshold: threshold as u64,
        summary: summary.to_owned(),
        degrades: alert.degrades,
    }
}
