//! This module warns in the server's log while `import-mode` is on without a sign of an import. An import that was killed
//! leaves the mode on, and so does a configuration file that names it.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use ringlane_settings::Settings;
use tracing::{info, warn};

use super::super::spawn;
use super::RENEW_INTERVAL;

/// An import that has missed two renewals is probably gone.
const UNRENEWED_MAX: Duration = RENEW_INTERVAL.saturating_mul(3);
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
const EFFECT: &str = "so no key expires or is evicted, and writes are refused once memory is full";

/// Starts the thread, which sleeps while the mode is off.
pub fn start(settings: &Arc<Settings>) -> Result<(), String> {
    let (wake, woken) = sync_channel(1);
    // If the channel is full, the thread is about to wake anyway.
    let _ = wake.try_send(());
    settings.on_change(move |_| {
        let _ = wake.try_send(());
    });
    if settings.live().import_mode && settings.import_mode_set_at().is_none() {
        warn!(
            "import-mode is on in this server's configuration, {EFFECT}; unless that is intended, \
             send CONFIG SET import-mode no, and remove the setting from the configuration"
        );
    }
    let settings = Arc::clone(settings);
    spawn("import-mode", move || run(&settings, &woken)).map(drop)
}

fn run(settings: &Settings, woken: &Receiver<()>) {
    while woken.recv().is_ok() {
        if !settings.live().import_mode {
            continue;
        }
        info!("import-mode is on, {EFFECT}");
        let mut warned_at = Instant::now();
        while settings.live().import_mode {
            let due = match settings.import_mode_set_at() {
                Some(set_at) if set_at + UNRENEWED_MAX > warned_at => set_at + UNRENEWED_MAX,
                Some(_) | None => warned_at + REPEAT_INTERVAL,
            };
            if woken.recv_timeout(due.saturating_duration_since(Instant::now())).is_err() {
                warn!(
                    "import-mode is still on, {EFFECT}, but no `ringlane import --follow` is \
                     renewing it; if no import is running, send CONFIG SET import-mode no"
                );
                warned_at = Instant::now();
            }
        }
        info!("import-mode is off, so keys expire and are evicted again");
    }
}
