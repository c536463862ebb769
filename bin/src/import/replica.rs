//! This module runs the thread that follows the server named by the setting `replicaof`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use ringlane_client::{Endpoint, Login};
use ringlane_serve::{ImportLink, ImportStatus, Lanes};
use ringlane_settings::Settings;
use tracing::{error, info, warn};

use super::failure::Failure;
use super::follower::{Follower, Progress, Scope, wait_to_retry};
use super::mode::{flavour_name, reminder};
use super::stall::OnStall;
use super::target::Target;
use super::unsupported::Skipped;
use super::{lock, spawn};

type Primary = (String, u16);

/// The value of the setting, and the flag that is set when it changes.
#[derive(Clone)]
struct Order {
    primary: Option<Primary>,
    stop: Arc<AtomicBool>,
}

struct Replica {
    settings: Arc<Settings>,
    lanes: Lanes,
}

/// The status that INFO shows for one primary. It is None once the import has ended, so that a link that is still closing
/// cannot make the server read-only again.
#[derive(Clone)]
struct Shown {
    status: Arc<Mutex<Option<ImportStatus>>>,
    lanes: Lanes,
}

/// Starts the thread, which sleeps while the setting is empty, and the reminder of `import-mode`.
pub fn start(settings: &Arc<Settings>, lanes: Lanes) -> Result<(), String> {
    reminder::start(settings)?;
    let order = Arc::new(Mutex::new(Order { primary: None, stop: Arc::default() }));
    let (wake, woken) = sync_channel(1);
    let shared = Arc::clone(&order);
    settings.follow(move |live| {
        let mut order = lock(&shared);
        if order.primary != live.replica_of {
            order.stop.store(true, Ordering::Relaxed);
            *order = Order { primary: live.replica_of.clone(), stop: Arc::default() };
            // If the channel is full, the thread is about to wake anyway.
            let _ = wake.try_send(());
        }
    });
    let replica = Replica { settings: Arc::clone(settings), lanes };
    spawn("import", move || replica.run(&order, &woken)).map(drop)
}

impl Replica {
    fn run(&self, order: &Mutex<Order>, woken: &Receiver<()>) {
        while woken.recv().is_ok() {
            let Order { primary, stop } = {
                let order = lock(order);
                // This order includes any change that has been signalled since.
                let _ = woken.try_recv();
                order.clone()
            };
            match primary {
                Some(primary) => self.follow(&primary, &stop),
                None => self.lanes.set_import(None),
            }
        }
    }

    /// Follows until the setting changes or a failure is permanent. The last status stays, and with it import mode.
    fn follow(&self, primary @ (host, port): &Primary, stop: &Arc<AtomicBool>) {
        let (source, shown) = (format!("{host}:{port}"), Shown::new(primary, &self.lanes));
        let on_stall = shown.on_stall(source.clone());
        info!("connecting to the primary {source}");
        let (mut follower, mut last_failure, mut is_copying) = (None, None, false);
        let mut skipped = Skipped::default();
        loop {
            let (attempted_at, mut is_up) = (Instant::now(), false);
            let report = &mut |progress| match progress {
                Progress::Copying => {
                    is_copying = true;
                    info!("receiving a full copy from {source}, which replaces all keys");
                    shown.update(|it| {
                        (it.link, it.offset, it.error) = (ImportLink::Syncing, 0, None);
                    });
                }
                Progress::Copied(flavour) => self
                    .settings
                    .set(&[("import-flavour", flavour_name(flavour))])
                    .expect("the setting takes the name of each flavour"),
                Progress::Applied(offset, now_skipped) => {
                    if !std::mem::replace(&mut is_up, true) {
                        info!("following {source} from offset {offset}");
                    }
                    if std::mem::replace(&mut skipped, now_skipped) == Skipped::default()
                        && let Some(summary) = skipped.summary()
                    {
                        warn!("so far, {summary}");
                    }
                    (last_failure, is_copying) = (None, false);
                    shown.update(|it| {
                        (it.link, it.offset, it.error) = (ImportLink::Up, offset, None);
                        it.skipped_keys = skipped.keys;
                    });
                }
            };
            match self.attempt(&mut follower, primary.clone(), stop, &on_stall, report) {
                Ok(()) => {}
                Err(Failure::Permanent(reason)) => {
                    error!(
                        "the import from {source} has stopped, and writes are refused until REPLICAOF NO ONE: {reason}"
                    );
                    shown.update(|it| (it.link, it.error) = (ImportLink::Failed, Some(reason)));
                    if !follower.take().is_some_and(|mut it| it.needs_skipping()) {
                        return shown.end();
                    }
                    while !self.settings.live().skips_unsupported
                        && wait_to_retry(Instant::now(), stop)
                    {}
                    shown.update(|it| it.link = ImportLink::Connecting);
                }
                Err(failure) => {
                    if last_failure.as_ref() != Some(&failure) {
                        warn!("cannot follow {source}, and will keep trying: {failure}");
                    }
                    let reason = Some(failure.to_string());
                    shown.update(|it| (it.link, it.error) = (ImportLink::Connecting, reason));
                    follower.take_if(|_| matches!(failure, Failure::Target(_)));
                    last_failure = Some(failure);
                }
            }
            if !wait_to_retry(attempted_at, stop) {
                break;
            }
        }
        shown.end();
        log_end(&source, is_copying, skipped);
    }

    fn attempt(
        &self,
        follower: &mut Option<Follower>,
        (host, port): Primary,
        stop: &Arc<AtomicBool>,
        on_stall: &OnStall,
        report: &mut dyn FnMut(Progress),
    ) -> Result<(), Failure> {
        let follower = if let Some(follower) = follower {
            follower
        } else {
            let scope = Scope { partition: None, has_functions: true, is_empty: false };
            let mut target = Target::local_reporting(&self.lanes, Arc::clone(on_stall))?;
            let settings = Arc::clone(&self.settings);
            target.skip_unsupported(move || settings.live().skips_unsupported);
            let directory = self.settings.start().directory;
            follower.insert(Follower::new(target, scope, directory, Arc::clone(stop)))
        };
        let live = self.settings.live();
        let user = live.primary_user.clone().map(String::into_bytes);
        let login =
            live.primary_password.clone().map(|password| Login { user, password: password.into() });
        let source = match self.settings.tls().filter(|_| live.tls_replication) {
            Some(certificates) => {
                let connector = certificates.replication_connector();
                Endpoint::Tls(
                    host,
                    port,
                    connector.map_err(|error| Failure::Source(error.to_string()))?,
                )
            }
            None => Endpoint::Tcp(host, port),
        };
        follower.follow(source, login, Arc::clone(on_stall), report)
    }
}

impl Shown {
    fn new((host, port): &Primary, lanes: &Lanes) -> Self {
        let status = Some(ImportStatus {
            host: host.clone(),
            port: *port,
            link: ImportLink::Connecting,
            offset: 0,
            error: None,
            skipped_keys: 0,
        });
        lanes.set_import(status.clone());
        Self { status: Arc::new(Mutex::new(status)), lanes: lanes.clone() }
    }

    fn update(&self, change: impl FnOnce(&mut ImportStatus)) {
        if let Some(status) = &mut *lock(&self.status) {
            change(status);
            self.lanes.set_import(Some(status.clone()));
        }
    }

    fn end(&self) {
        *lock(&self.status) = None;
    }

    /// Logs a stall, and shows it as the import's error.
    fn on_stall(&self, source: String) -> OnStall {
        let shown = self.clone();
        Arc::new(move |reason| {
            if let Some(reason) = reason {
                warn!("the import from {source} makes no progress: {reason}");
            } else {
                info!("the import from {source} continues");
            }
            shown.update(|status| {
                if status.link != ImportLink::Failed {
                    status.error = reason.map(str::to_owned);
                }
            });
        })
    }
}

fn log_end(source: &str, is_copying: bool, skipped: Skipped) {
    if is_copying {
        warn!("stopped following {source} before its copy was complete");
    } else if let Some(summary) = skipped.summary() {
        warn!("stopped following {source}; {summary}");
    } else {
        info!("stopped following {source}");
    }
}
