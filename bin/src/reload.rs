//! This module reads the TLS files again on SIGHUP and every `tls-auto-reload-interval`. It has its own thread, so that
//! a slow file system delays neither lanes nor signals.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};
use std::{io, thread};

use ringlane_settings::Settings;
use ringlane_tls::Certificates;

/// How often the thread checks whether a reload is due. CONFIG SET can change the interval at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Reloader(SyncSender<()>);

impl Reloader {
    /// Starts the thread if the server has certificates.
    pub fn start(settings: &Arc<Settings>) -> io::Result<Self> {
        let (sender, requests) = mpsc::sync_channel(1);
        if let Some(certificates) = settings.tls() {
            let settings = Arc::clone(settings);
            thread::Builder::new()
                .name("certificates".to_owned())
                .spawn(move || run(&settings, &certificates, &requests))?;
        }
        Ok(Self(sender))
    }

    pub fn request(&self) {
        // This fails if a request is waiting already, or if there is nothing to reload.
        let _ = self.0.try_send(());
    }
}

fn run(settings: &Settings, certificates: &Certificates, requests: &Receiver<()>) {
    let (mut read_at, mut last_error) = (Instant::now(), None);
    loop {
        let is_requested = match requests.recv_timeout(CHECK_INTERVAL) {
            Ok(()) => true,
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let is_due = |seconds| read_at.elapsed().as_secs() >= seconds;
        if !is_requested && !settings.live().tls_reload_seconds.is_some_and(is_due) {
            continue;
        }
        read_at = Instant::now();
        let version = certificates.version();
        let error = settings.reload_tls().err();
        // The timer logs only changes.
        if is_requested || error != last_error || version != certificates.version() {
            if let Some(error) = &error {
                tracing::warn!(
                    "could not reload the TLS certificates, so the old ones stay in use: {error}"
                );
            } else {
                tracing::info!("reloaded the TLS certificates");
            }
        }
        last_error = error;
    }
}
