//! This module holds what the threads of a backup share: the login, the display, and the reason to stop.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

use ringlane_client::{Endpoint, Login};

use crate::progress::Progress;
use crate::signals::Signals;

pub struct Job {
    pub login: Option<Login>,
    pub progress: Progress,
    signals: Signals,
    waits: Mutex<Waits>,
    /// The first failure that another attempt cannot repair.
    end: OnceLock<String>,
}

/// Why the backup may be making no progress.
#[derive(Default)]
struct Waits {
    /// Why the last round has brought nothing.
    last_failure: Option<String>,
    /// What is awaited from each address.
    awaited: BTreeMap<String, &'static str>,
}

impl Job {
    /// From now on, a signal takes effect only in `check`.
    pub fn start(login: Option<Login>) -> Result<Self, String> {
        let signals = Signals::block();
        let (progress, waits) = (Progress::start()?, Mutex::default());
        Ok(Self { login, progress, signals, waits, end: OnceLock::new() })
    }

    /// Notes what is awaited from a server, such as `a reply`.
    pub fn set_awaited(&self, server: &Endpoint, awaited: Option<&'static str>) {
        self.explain_stall(|waits| {
            waits.awaited.remove(&server.to_string());
            waits.awaited.extend(awaited.map(|it| (server.to_string(), it)));
        });
    }

    pub fn set_last_failure(&self, failure: Option<String>) {
        self.explain_stall(|waits| waits.last_failure = failure);
    }

    /// Ends the backup in all threads, and returns the reason why it has ended.
    pub fn abort(&self, reason: String) -> String {
        self.end.get_or_init(|| reason).clone()
    }

    /// Fails once the backup has been aborted or interrupted.
    pub fn check(&self) -> Result<(), String> {
        if self.signals.wait_for_end(Some(Instant::now())) {
            self.abort("the backup was interrupted".to_owned());
        }
        self.end.get().cloned().map_or(Ok(()), Err)
    }

    fn explain_stall(&self, change: impl FnOnce(&mut Waits)) {
        let mut waits = self.waits.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut waits);
        let awaited =
            waits.awaited.iter().map(|(from, it)| format!("waiting for {it} from {from}"));
        let causes: Vec<String> = waits.last_failure.iter().cloned().chain(awaited).collect();
        self.progress.set_stall_cause(causes.join("; "));
    }
}
