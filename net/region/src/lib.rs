//! This crate holds the connections to other regions. It runs on a thread of its own, and moves opaque requests and
//! answers between them and the lanes. The lanes decide when a session has been silent too long, and when to try again.
//!
//! | file | responsibility |
//! |---|---|
//! | `dialer.rs` | DNS, TCP and TLS |
//! | `connection.rs` | the login, and the requests and answers of one session |
//! | `failure.rs` | the wording of failures |
//! | `log.rs` | the log lines about links |
//! | `first_sync.rs` | when a new region becomes ready |

mod connection;
mod dialer;
mod failure;
mod first_sync;
mod log;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};

use ringlane_serve::{Lanes, RegionSession};
use ringlane_settings::{LiveSettings, REGIONS_MAX, Settings};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::task::{LocalSet, spawn_local};

use crate::dialer::Dialer;

/// Starts the thread as soon as there is a link. The server must have loaded its data.
pub fn start(settings: &Arc<Settings>, lanes: Lanes) {
    first_sync::recall(settings, &lanes);
    let (cpus, has_started) = (sched_getaffinity(None).ok(), AtomicBool::new(false));
    let weak = Arc::downgrade(settings);
    let start_if_linked = move |live: &LiveSettings| {
        if !live.regions.links().is_empty()
            && let Some(settings) = weak.upgrade()
            && !has_started.swap(true, Ordering::Relaxed)
            && let Err(error) = spawn(settings, lanes.clone(), cpus)
        {
            has_started.store(false, Ordering::Relaxed);
            tracing::error!(
                "Cannot start the thread that connects to other regions: {error}. CONFIG SET tries again."
            );
        }
    };
    settings.follow(start_if_linked);
}

fn spawn(settings: Arc<Settings>, lanes: Lanes, cpus: Option<CpuSet>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(REGIONS_MAX)
        .build()?;
    let run = move || {
        // A lane may have started this thread, which would then be pinned to that lane's core.
        if let Some(cpus) = cpus {
            let _ = sched_setaffinity(None, &cpus);
        }
        LocalSet::new().block_on(&runtime, serve(settings, lanes));
    };
    thread::Builder::new().name("regions".to_owned()).spawn(run).map(drop)
}

async fn serve(settings: Arc<Settings>, lanes: Lanes) {
    first_sync::note_own_keys(&settings, &lanes).await;
    spawn_local(first_sync::watch(Arc::clone(&settings), lanes.clone()));
    spawn_local(log::watch(Arc::clone(&settings), lanes.clone()));
    let (sessions, mut dialers) = (lanes.region_sessions(), Vec::<Rc<Dialer>>::new());
    while let Ok(session) = sessions.recv_async().await {
        let live = settings.live();
        dialers.retain(|dialer| live.regions.links().contains(dialer.link()));
        let Some(link) = live.regions.link(session.region()) else { continue };
        let at = dialers.iter().position(|dialer| dialer.link() == link).unwrap_or_else(|| {
            dialers.push(Rc::new(Dialer::new(link.clone(), Arc::clone(&settings))));
            dialers.len() - 1
        });
        spawn_local(run_session(Rc::clone(&dialers[at]), session));
    }
}

async fn run_session(dialer: Rc<Dialer>, session: RegionSession) {
    let carry = async {
        match dialer.connect().await {
            Ok(stream) => connection::carry(stream, &session).await,
            Err(failure) => failure,
        }
    };
    let failure = tokio::select! {
        biased;
        () = session.closed() => return,
        failure = carry => failure,
    };
    session.fail(format!("{} {failure}", dialer.link().address));
}
