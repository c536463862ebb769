//! Spreads the connections over the HTTP threads, of which there is at most one for each lane. The first always runs.
//! Another starts when every running thread has a connection, and ends when it has had none for `http-timeout`.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use ringlane_base::LaneId;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::routes::Routes;
use crate::state::State;

/// How long responses in progress may take to finish when the server shuts down.
const ENDING_TIME_MAX: Duration = Duration::from_millis(100);

pub struct Threads {
    /// By the number of their lane.
    running: Mutex<Vec<Option<Thread>>>,
    /// Changes when the server shuts down.
    ends: watch::Receiver<()>,
}

struct Thread {
    runtime: Handle,
    routes: Arc<Routes>,
    /// Each connection holds a receiver, which counts it and tells it to close.
    connections: watch::Sender<()>,
    /// None once `join` has taken it.
    handle: Option<JoinHandle<()>>,
}

/// A connection's place on a thread.
pub struct Seat {
    pub runtime: Handle,
    pub routes: Arc<Routes>,
    /// Changes when the connection is to close. The connection counts until this is dropped.
    pub ends: watch::Receiver<()>,
}

impl Threads {
    /// Starts the first thread, and returns its runtime too. All threads end when `ends` changes.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn start(state: &Arc<State>, ends: watch::Receiver<()>) -> io::Result<(Arc<Self>, Handle)> {
        let running = (0..state.lanes.count()).map(|_| None).collect();
        let threads = Arc::new(Self { running: Mutex::new(running), ends });
        let first = threads.spawn(0, Arc::clone(state))?;
        let runtime = first.runtime.clone();
        threads.lock()[0] = Some(first);
        Ok((threads, runtime))
    }

    /// Finds a place on the thread with the fewest connections. Only the first thread, whose state this is, may call it.
    pub fn seat(self: &Arc<Self>, state: &State) -> Seat {
        let mut running = self.lock();
        if running.iter().flatten().all(|thread| thread.connections.receiver_count() > 0)
            && let Some(index) = running.iter().position(Option::is_none)
        {
            let state = Arc::new(state.for_lane(LaneId(index as u16)));
            running[index] = self.spawn(index, state).inspect_err(log_failed_start).ok();
        }
        let emptiest = running.iter().flatten().min_by_key(|it| it.connections.receiver_count());
        let Thread { runtime, routes, connections, .. } = emptiest.expect("the caller is running");
        Seat { runtime: runtime.clone(), routes: Arc::clone(routes), ends: connections.subscribe() }
    }

    /// Waits for all threads, after `ends` has changed.
    pub fn join(&self) {
        // The first may start others until it has ended, and needs its entry until then.
        let lanes = self.lock().len();
        for index in 0..lanes {
            let handle = self.lock()[index].as_mut().and_then(|thread| thread.handle.take());
            if handle.is_some_and(|handle| handle.join().is_err()) {
                tracing::warn!("an HTTP thread did not stop cleanly");
            }
        }
    }

    fn spawn(self: &Arc<Self>, index: usize, state: Arc<State>) -> io::Result<Thread> {
        let connections = watch::Sender::new(());
        let main = Arc::clone(self).run(index, Arc::clone(&state), connections.clone());
        // The runtime is made once its thread exists, because a task may not drop one.
        let (sender, receiver) = mpsc::sync_channel::<Runtime>(1);
        let name = if index == 0 { "http".to_owned() } else { format!("http-{index}") };
        let handle = std::thread::Builder::new().name(name).spawn(move || {
            if let Ok(runtime) = receiver.recv() {
                runtime.block_on(main);
                // Do not wait for name lookups that are still running.
                runtime.shutdown_background();
            }
        })?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.spawn(state.pool.courier());
        let (routes, handle) = (Arc::new(Routes::new(state)), Some(handle));
        let thread = Thread { runtime: runtime.handle().clone(), routes, connections, handle };
        sender.send(runtime).expect("the thread waits for its runtime");
        Ok(thread)
    }

    /// The main function of a thread.
    async fn run(self: Arc<Self>, index: usize, state: Arc<State>, connections: watch::Sender<()>) {
        let mut ends = self.ends.clone();
        let retired = async {
            loop {
                connections.closed().await;
                sleep(state.time_limit()).await;
                if self.lock()[index].take_if(|it| it.connections.is_closed()).is_some() {
                    return;
                }
            }
        };
        tokio::select! {
            () = retired, if index > 0 => {}
            // An error means that the `Http` handle was dropped.
            _ = ends.changed() => {
                let _ = connections.send(());
                let _ = timeout(ENDING_TIME_MAX, connections.closed()).await;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<Thread>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn log_failed_start(error: &io::Error) {
    // Each further connection tries again.
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        tracing::warn!(
            "cannot start another HTTP thread, so fewer serve the connections: {error}; check the \
             limits on threads and open files"
        );
    });
}
