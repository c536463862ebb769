//! This module holds the alert states that the HTTP thread computes. Lanes only read them, for INFO. It also holds
//! that thread's latest numbers about origins, for the cluster's status.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// How far an alert has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Ok,
    /// Its number has passed the threshold, but not for long enough.
    Pending,
    Firing,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Pending => "pending",
            Self::Firing => "firing",
        }
    }
}

/// An alert and its state.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertState {
    pub name: &'static str,
    pub phase: Phase,
    /// Since when it is in this phase.
    pub since_unix_ms: u64,
    /// When it last began to fire; 0: never.
    pub fired_unix_ms: u64,
    /// None if the alert has no data or is turned off.
    pub value: Option<f64>,
    /// 0: it is turned off.
    pub threshold: f64,
    /// What is wrong while it fires.
    pub summary: &'static str,
}

/// An alert about origins that is firing.
#[derive(Clone, Debug)]
pub struct OriginAlert {
    pub state: AlertState,
    /// Whether the cluster counts as degraded meanwhile.
    pub degrades: bool,
}

/// What the cluster's status tells about this node's origins.
#[derive(Clone, Debug, Default)]
pub struct OriginsSample {
    pub alerts: Vec<OriginAlert>,
    pub undelivered_writes: u64,
    /// Only the classes that have any.
    pub undelivered_by_class: BTreeMap<String, u64>,
    pub refused_writes: u64,
}

#[derive(Default)]
pub struct SharedAlerts {
    /// All alerts; none before the first look.
    states: Mutex<Arc<[AlertState]>>,
    origins: Mutex<Arc<OriginsSample>>,
}

impl SharedAlerts {
    pub fn publish(&self, alerts: &[AlertState]) {
        *self.states.lock().unwrap_or_else(PoisonError::into_inner) = alerts.into();
    }

    pub fn read(&self) -> Arc<[AlertState]> {
        Arc::clone(&self.states.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn publish_origins(&self, sample: OriginsSample) {
        *self.origins.lock().unwrap_or_else(PoisonError::into_inner) = sample.into();
    }

    pub fn read_origins(&self) -> Arc<OriginsSample> {
        Arc::clone(&self.origins.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
