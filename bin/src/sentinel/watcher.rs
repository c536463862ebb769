//! Keeps the view of a cluster node current. It follows the table, probes the other nodes, and wakes the connections
//! when there are events.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlane_cluster_control::{Endpoint, Options};
use ringlane_serve::Lanes;
use ringlane_serve::metrics::report::Changes;
use ringlane_settings::Settings;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::events;
use super::monitor::{Monitor, Ports};
use super::view::View;

/// How often the table is looked up for subscribers.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// How often each node is probed, and how soon again when clients ask for it. The port needs no password, so its clients
/// must not be able to keep other nodes busy.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// How long a reply waits for probes and offsets. Clients are often given only 100 ms for a Sentinel.
const CHECK_MAX: Duration = Duration::from_millis(50);

/// How often the lanes are asked for offsets at most.
const OFFSETS_INTERVAL_MIN: Duration = Duration::from_secs(1);

pub struct Watcher {
    settings: Arc<Settings>,
    lanes: Lanes,
    monitor: Mutex<Monitor>,
    /// Its receivers are woken only by a view that has events.
    views: watch::Sender<Arc<View>>,
    /// Asks for the next probes at once.
    demand: watch::Sender<()>,
    probed: Notify,
    offsets_asked_at: Mutex<Option<Instant>>,
}

impl Watcher {
    /// Starts its tasks on this runtime.
    ///
    /// # Errors
    /// The thread for the probes' TLS handshakes cannot be started.
    pub fn start(
        settings: Arc<Settings>,
        lanes: Lanes,
        ports: Ports,
        options: &Options,
        runtime: &Handle,
    ) -> io::Result<Arc<Self>> {
        let (probes, now) = (options.probe()?, Instant::now());
        let watcher = Arc::new(Self {
            settings,
            lanes,
            monitor: Mutex::new(Monitor::new(ports, now)),
            views: watch::Sender::new(Arc::new(View::empty(now))),
            demand: watch::Sender::new(()),
            probed: Notify::new(),
            offsets_asked_at: Mutex::default(),
        });
        let shared = Arc::clone(&watcher);
        let begin_probing = move |id: String| {
            let (watcher, mut probe) = (Arc::clone(&shared), probes.another());
            tokio::spawn(async move {
                while let Some((node, within)) = watcher.target(&id) {
                    let (mut demand, began_at) = (watcher.demand.subscribe(), Instant::now());
                    let hears = probe.hears_leader(&node, within).await;
                    watcher.monitor().note_probe(&id, hears, began_at, Instant::now());
                    watcher.probed.notify_waiters();
                    if hears.is_some() {
                        sleep(PROBE_INTERVAL_MIN).await;
                        let _ = timeout(PROBE_INTERVAL, demand.changed()).await;
                    } else {
                        sleep(PROBE_INTERVAL).await;
                    }
                }
            })
        };
        runtime.spawn(Arc::clone(&watcher).follow_table(begin_probing));
        Ok(watcher)
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<View>> {
        self.views.subscribe()
    }

    /// Returns the current view, and wakes the connections if it has events.
    pub fn look(&self) -> Arc<View> {
        let reads_when_down = self.settings.live().allows_reads_when_down;
        // The lock is held throughout, so that no view replaces a later one.
        let mut monitor = self.monitor();
        let referral = self.lanes.referral().unwrap_or_default();
        let view = Arc::new(monitor.look(referral, reads_when_down, Instant::now()).clone());
        self.views.send_if_modified(|latest| {
            let old = std::mem::replace(latest, Arc::clone(&view));
            old.contact != view.contact || !events::between(&old, &view, "").is_empty()
        });
        view
    }

    /// Probes all nodes of the layout `single` now. A client often asks within a millisecond of a node's death, and
    /// node-redis 5 tries that node for ever if it is told that it is up.
    pub async fn check_nodes(&self) {
        if !self.monitor().referral().is_single {
            return;
        }
        let asked_at = Instant::now();
        self.demand.send_replace(());
        let check = async {
            self.read_offsets(asked_at).await;
            loop {
                let probed = self.probed.notified();
                if self.monitor().has_probed_since(asked_at) {
                    return;
                }
                probed.await;
            }
        };
        // A node that is slow keeps its state until its probe ends.
        let _ = timeout(CHECK_MAX, check).await;
    }

    pub fn note_stopping(&self) {
        self.monitor().note_stopping(Instant::now());
    }

    async fn read_offsets(&self, now: Instant) {
        {
            let mut asked_at = self.offsets_asked_at.lock().unwrap_or_else(PoisonError::into_inner);
            let is_due = asked_at.is_none_or(|at| now.duration_since(at) >= OFFSETS_INTERVAL_MIN);
            if !is_due || self.views.borrow().replicas.is_empty() {
                return;
            }
            *asked_at = Some(now);
        }
        if let Ok(pending) = self.lanes.ask_for_reports(false)
            && let Some(reports) = pending.all().await
        {
            self.monitor().note_changes(Changes::of(&reports));
        }
    }

    /// Keeps one task for each other node. It ends by itself when the table no longer has that start of the node.
    async fn follow_table(self: Arc<Self>, begin_probing: impl Fn(String) -> JoinHandle<()>) {
        let mut tasks: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
        loop {
            self.look();
            tasks.retain(|_, task| !task.is_finished());
            for node in self.monitor().referral().others() {
                tasks.entry(node.id.clone()).or_insert_with(|| begin_probing(node.id.clone()));
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// The node to probe, and how long it may take to answer.
    fn target(&self, id: &str) -> Option<(Endpoint, Duration)> {
        let monitor = self.monitor();
        Some((monitor.referral().node(id)?.clone(), monitor.failure_timeout()))
    }

    fn monitor(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
