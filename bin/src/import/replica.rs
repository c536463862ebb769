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
use super::target::Target;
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

/// Starts the thread, which sleeps while the setting is empty.
pub fn start(settings: &Arc<Settings>, lanes: Lanes) -> Result<(), String> {
    let order = Arc::new(Mutex::new(Order { primary: None, stop: Arc::default() }));
    let (wake, woken) = sync_channel(1);
    let shared = Arc::clone(&order);
    let update = move |primary: &Option<Primary>| {
        let mut order = lock(&shared);
        if order.primary != *primary {
            order.stop.store(true, Ordering::Relaxed);
            *order = Order { primary: primary.clone(), stop: Arc::default() };
            // If the channel is full, the thread is about to wake anyway.
            let _ = wake.try_send(());
        }
    };
    let listener = update.clone();
    settings.on_change(move |live| listener(&live.replica_of));
    // A client may change the setting at this very moment.
    let mut seen = None;
    while seen != Some(settings.version()) {
        seen = Some(settings.version());
        update(&settings.live().replica_of);
    }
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
        let source = format!("{host}:{port}");
        let show = |link, offset, error| {
            self.lanes.set_import(Some(ImportStatus {
                host: host.clone(),
                port: *port,
                link,
                offset,
                error,
            }));
        };
        show(ImportLink::Connecting, 0, None);
        info!("connecting to the primary {source}");
        let (mut follower, mut last_failure, mut offset, mut is_copying) = (None, None, 0, false);
        loop {
            let (attempted_at, mut is_up) = (Instant::now(), false);
            let result =
                self.attempt(
                    &mut follower,
                    primary.clone(),
                    stop,
                    &mut |progress| match progress {
                        Progress::Copying => {
                            is_copying = true;
                            info!("receiving a full copy from {source}, which replaces all keys");
                            show(ImportLink::Syncing, 0, None);
                        }
                        Progress::Applied(applied) => {
                            if !std::mem::replace(&mut is_up, true) {
                                info!("following {source} from offset {applied}");
                            }
                            (offset, last_failure, is_copying) = (applied, None, false);
                            show(ImportLink::Up, offset, None);
                        }
                    },
                );
            match result {
                Ok(()) => {}
                Err(Failure::Permanent(reason)) => {
                    error!(
                        "the import from {source} has stopped, and writes are refused until REPLICAOF NO ONE: {reason}"
                    );
                    return show(ImportLink::Failed, offset, Some(reason));
                }
                Err(failure) => {
                    if last_failure.as_ref() != Some(&failure) {
                        warn!("cannot follow {source}, and will keep trying: {failure}");
                    }
                    show(ImportLink::Connecting, offset, Some(failure.to_string()));
                    follower.take_if(|_| matches!(failure, Failure::Target(_)));
                    last_failure = Some(failure);
                }
            }
            if !wait_to_retry(attempted_at, stop) {
                break;
            }
        }
        if is_copying {
            warn!("stopped following {source} before its copy was complete");
        } else {
            info!("stopped following {source}");
        }
    }

    fn attempt(
        &self,
        follower: &mut Option<Follower>,
        (host, port): Primary,
        stop: &Arc<AtomicBool>,
        report: &mut dyn FnMut(Progress),
    ) -> Result<(), Failure> {
        let follower = if let Some(follower) = follower {
            follower
        } else {
            let scope = Scope { partition: None, has_functions: true, is_empty: false };
            let (target, directory) =
                (Target::local(&self.lanes)?, self.settings.start().directory);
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
        follower.follow(source, login, report)
    }
}
