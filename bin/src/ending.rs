//! This module shuts the server down after a signal: it hands shards over to other nodes, drains connections, and
//! exits.

use std::path::PathBuf;
use std::process;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use ringlane_serve::Stopper;
use ringlane_settings::Settings;

use crate::cluster::node::Node;
use crate::logs::Destination;
use crate::reload::Reloader;
use crate::sentinel::Announcer;
use crate::signals::{Signal, Signals};
use crate::systemd;

/// The longest time from stopping the server to the exit of the process, even if connections are still open.
const STOP_MAX: Duration = Duration::from_millis(950);
/// How long a node may take after its handover to find out whether it holds the last replica of any shard.
const FINAL_CHECK_MAX: Duration = Duration::from_millis(2500);
/// The longest time for the last save and the last sync of the journal.
const DISK_MAX: Duration = Duration::from_secs(3600);

/// The interval at which a wait checks whether it is over.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The thread that receives signals, with everything that they act on.
pub struct SignalHandler {
    pub signals: Signals,
    pub logs: Destination,
    pub reloader: Reloader,
    pub pidfile: PidFile,
    pub stopper: Stopper,
    /// None for a standalone server.
    pub node: Option<Arc<Node>>,
    /// None unless the server is a cluster node with a Sentinel port.
    pub announcer: Option<Announcer>,
    pub settings: Arc<Settings>,
}

impl SignalHandler {
    pub fn start(self) -> io::Result<()> {
        if let Some(node) = &self.node {
            node.end_by(Signals::request_stop);
        }
        thread::Builder::new().name("signals".to_owned()).spawn(move || self.run()).map(drop)
    }

    /// The first SIGTERM or SIGINT drains, the second ends at once; SIGHUP reopens the log and the TLS files.
    fn run(&self) {
        while let Some(signal) = self.signals.wait(None) {
            match signal {
                Signal::Reopen => self.reopen(),
                Signal::Stop => break,
            }
        }
        systemd::notify("STOPPING=1");
        self.announcer.iter().for_each(Announcer::announce_stop);
        let waits_for_disk = self.stopper.waits_for_disk(&self.settings.live());
        let _extension = waits_for_disk.then(systemd::extend_timeout);
        let seconds = u64::from(self.settings.live().shutdown_timeout_seconds);
        if let Some(node) = self.node.as_ref().filter(|_| seconds > 0) {
            if waits_for_disk {
                self.wait(Instant::now() + DISK_MAX, || self.stopper.save_before_handover());
            }
            self.hand_over(node, Duration::from_secs(seconds));
            // The process may exit before the Sentinel port would notice the new primary by itself.
            self.announcer.iter().for_each(Announcer::announce_stop);
        }
        tracing::info!(
            "shutting down: draining connections; a second signal stops the server at once"
        );
        self.stopper.stop();
        // The main thread exits as soon as the connections are drained.
        let limit = if waits_for_disk { DISK_MAX } else { STOP_MAX + self.stopper.outbox_wait() };
        self.wait(Instant::now() + limit, || false);
        tracing::warn!(
            "{}",
            if waits_for_disk {
                "the data was not written in time"
            } else {
                "some connections did not drain in time"
            }
        );
        self.pidfile.remove();
        process::exit(i32::from(
            waits_for_disk || self.node.as_ref().is_some_and(|node| node.failure().is_some()),
        ));
    }

    /// Hands this node's shards over to other nodes, within `shutdown-timeout`.
    fn hand_over(&self, node: &Arc<Node>, time: Duration) {
        tracing::info!(
            "shutting down: handing shards over to other nodes for up to {time:?}; \
             a second signal stops the server at once"
        );
        let deadline = Instant::now() + time;
        let node = Arc::clone(node);
        let hands_over = thread::Builder::new()
            .name("handover".to_owned())
            .spawn(move || node.hand_over(deadline));
        match hands_over {
            Ok(handover) => self.wait(deadline + FINAL_CHECK_MAX, || handover.is_finished()),
            Err(error) => {
                tracing::warn!(%error, "cannot start the handover thread; stopping without a handover");
            }
        }
    }

    /// Handles signals until `is_done` or the deadline. A stop signal ends the process.
    fn wait(&self, deadline: Instant, is_done: impl Fn() -> bool) {
        while !is_done() && Instant::now() < deadline {
            match self.signals.wait(Some(deadline.min(Instant::now() + POLL_INTERVAL))) {
                None => {}
                Some(Signal::Reopen) => self.reopen(),
                Some(Signal::Stop) => {
                    tracing::warn!("stopped at once by a second signal");
                    self.pidfile.remove();
                    process::exit(1);
                }
            }
        }
    }

    fn reopen(&self) {
        self.reloader.request();
        match self.logs.reopen() {
            Ok(()) => tracing::info!("reopened the log file"),
            Err(error) => {
                tracing::warn!(%error, "could not reopen the log file; still writing to the old one");
            }
        }
    }
}

/// The pidfile, if one is configured.
#[derive(Clone)]
pub struct PidFile(Option<PathBuf>);

impl PidFile {
    /// A failure is only logged, and the server keeps running.
    pub fn write(path: Option<PathBuf>) -> Self {
        let written = path.filter(|path| {
            let result = std::fs::write(path, format!("{}\n", process::id()));
            if let Err(error) = &result {
                tracing::warn!(%error, "the pidfile {} could not be written", path.display());
            }
            result.is_ok()
        });
        Self(written)
    }

    pub fn remove(&self) {
        if let Some(path) = &self.0 {
            // A supervisor may have removed it already.
            let _ = std::fs::remove_file(path);
        }
    }
}
