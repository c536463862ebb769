//! This module starts the thread of a lane and pins it if `cores` is set. With `io_uring`, glommio's executor divides
//! the thread's time between requests and upkeep. glommio itself needs `io_uring`, so with epoll a plain thread divides
//! its time in the same way. Each thread creates its ring before it receives anything to serve, so a failure to create
//! a ring leaves no part of a server behind.
//!
//! A panic in a lane ends the process with its reason, because a missing lane would leave its keys unreachable.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use glommio::{GlommioError, Latency, LocalExecutorBuilder, Placement, Shares};
use ringlane_base::LaneId;
use ringlane_io::clock;
use ringlane_io::listeners::Listeners;
use ringlane_io::ring::{IoBackend, Ring};
use ringlane_message::mailer::Peer;
use ringlane_settings::Settings;
use tracing::warn;

use crate::lane::core_share;
use crate::lane::light_load::{LightLoad, Mode};
use crate::lane::state::LaneState;
use crate::lane::turn::Lane;
use crate::offload::disk_jobs::{DiskJobs, DiskThread};
use crate::offload::helpers::OffloadHelpers;
use crate::offload::offloads::Offloads;
use crate::offload::prefaulter::Prefaulter;
use crate::shared::state::Shared;

/// The scheduler shares of requests and of background work when they compete for the core.
const REQUEST_SHARES: usize = 1000;
const UPKEEP_SHARES: usize = 250;
/// The preemption interval of glommio, set so long that it never passes, because a lane yields by itself. glommio 0.9
/// parks forever despite runnable tasks if a preemption is due before it has run any task. That would happen if the
/// process or its core were paused for longer than the interval (`docs/decisions/lane-sleep.md`).
const PREEMPTION: Duration = Duration::from_hours(100 * 365 * 24);
/// The sizes of the executor's own rings. They are small, because its reactor is never polled.
const EXECUTOR_RING_DEPTH: usize = 16;
const EXECUTOR_IO_BYTES: usize = 64 << 10;

/// The reason why a lane's thread could not be started.
#[derive(Debug)]
pub enum Failure {
    /// A ring of the lane or of its executor could not be made.
    Ring(io::Error),
    /// The system could not create another thread.
    Thread(io::Error),
}

impl Failure {
    /// Classifies an executor's startup error as a failure to create a ring or a thread.
    fn of_executor(error: GlommioError<()>) -> Self {
        // glommio rejects a low locked-memory limit even on kernels that do not enforce it. It uses an error type of
        // its own, which may be wrapped in an I/O error.
        if format!("{error:?}").contains("MemLockLimit") {
            return Self::Ring(io::Error::from_raw_os_error(libc::ENOMEM));
        }
        let source = io::Error::from(error);
        match source.raw_os_error() {
            Some(libc::EAGAIN) => Self::Thread(source),
            _ => Self::Ring(source),
        }
    }
}

/// The resources that a lane's thread needs to start serving.
pub struct Plan {
    pub listeners: Listeners,
    pub peers: Vec<Option<Peer>>,
    pub shared: Arc<Shared>,
    pub settings: Arc<Settings>,
    pub disk_thread: DiskThread,
    pub offloads: OffloadHelpers,
    pub prefaulter: Prefaulter,
    /// Receives the result of starting the lane.
    pub begun: flume::Sender<io::Result<()>>,
}

enum Handle {
    Executor(glommio::ExecutorJoinHandle<()>),
    Plain(std::thread::JoinHandle<()>),
}

/// The thread of one lane. It exits if this handle is dropped before a `Plan` has been sent.
pub struct LaneThread {
    handle: Handle,
    plans: flume::Sender<Plan>,
}

impl LaneThread {
    /// Tells the lane to start serving.
    pub fn serve(&self, plan: Plan) {
        // A thread that has ended has already reported the reason.
        let _ = self.plans.send(plan);
    }

    /// Waits for the thread to exit. A thread that has not received a `Plan` exits at once.
    ///
    /// # Errors
    /// The lane's executor did not start.
    pub fn join(self) -> Result<(), Failure> {
        drop(self.plans);
        match self.handle {
            Handle::Executor(handle) => handle.join().map_err(Failure::of_executor),
            Handle::Plain(handle) => {
                handle.join().expect("a lane that panics ends the process");
                Ok(())
            }
        }
    }
}

/// Starts a thread with a ring for each lane. Each thread then waits for its `Plan`.
///
/// # Errors
/// A thread or a ring could not be created. All threads have exited in that case.
pub fn start(
    io_backend: IoBackend,
    lanes: usize,
    cores: &[usize],
) -> Result<Vec<LaneThread>, Failure> {
    let mut threads = Vec::new();
    let (ready, rings) = flume::bounded(lanes);
    let mut failure = None;
    for lane in 0..lanes {
        let (sender, plans) = flume::bounded(1);
        let core = cores.get(lane % cores.len().max(1)).copied();
        let setup = ThreadSetup {
            lane: LaneId(lane as u16),
            io_backend,
            core,
            ready: ready.clone(),
            plans,
        };
        match setup.take() {
            Ok(handle) => threads.push(LaneThread { handle, plans: sender }),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    drop(ready);
    let made = rings.iter().map(|made| made.map_err(Failure::Ring));
    let made: Vec<Result<(), Failure>> = made.collect();
    if failure.is_none() && made.len() == lanes && made.iter().all(Result::is_ok) {
        return Ok(threads);
    }
    // A lane whose executor did not start has reported nothing. Its thread returns the reason.
    let ends: Vec<Result<(), Failure>> = threads.into_iter().map(LaneThread::join).collect();
    let said = failure.or_else(|| made.into_iter().chain(ends).find_map(Result::err));
    Err(said.expect("a lane reports its ring or ends with an error"))
}

/// What a thread needs to pin itself and create its ring.
struct ThreadSetup {
    lane: LaneId,
    io_backend: IoBackend,
    core: Option<usize>,
    ready: flume::Sender<io::Result<()>>,
    plans: flume::Receiver<Plan>,
}

impl ThreadSetup {
    fn take(self) -> Result<Handle, Failure> {
        let name = format!("lane-{}", self.lane.0);
        match self.io_backend {
            IoBackend::Uring(_) => {
                let handle = executor(&name).spawn(move || serve_on_executor(self));
                handle.map(Handle::Executor).map_err(Failure::of_executor)
            }
            IoBackend::Epoll => {
                let handle = std::thread::Builder::new()
                    .name(name)
                    .spawn(move || serve_without_executor(self));
                handle.map(Handle::Plain).map_err(Failure::Thread)
            }
        }
    }

    /// Creates the ring, waits for the `Plan`, and creates the lane. Returns `None` if startup fails or is abandoned.
    // Not inlined, so that its large temporaries do not stay in the stack frame of the lane's main loop.
    #[inline(never)]
    fn begin(self) -> Option<Lane> {
        // `core_affinity` panics on a CPU that its mask cannot hold.
        if let Some(id) = self.core
            && (id >= libc::CPU_SETSIZE as usize
                || !core_affinity::set_for_current(core_affinity::CoreId { id }))
        {
            warn!(
                lane = self.lane.0,
                core = id,
                "Could not pin the lane to its core. Check the `cores` setting."
            );
        }
        core_share::ask_for_short_slices();
        let (ring, made) = match Ring::new(self.io_backend) {
            Ok(ring) => (Some(ring), Ok(())),
            Err(error) => (None, Err(error)),
        };
        let _ = self.ready.send(made);
        drop(self.ready);
        let (ring, plan) = (ring?, self.plans.recv().ok()?);
        let mut state = LaneState::new(self.lane, plan.shared, plan.settings, clock::now());
        state.tasks.disk_jobs = DiskJobs::new(Some(plan.disk_thread));
        state.tasks.offloads = Offloads::new(Some(plan.offloads));
        state.store.share_sampling(state.shared.lanes());
        state.budget.prefaulter = Some(plan.prefaulter);
        let is_forced = state.config.settings.start().test_values.guests;
        state.light_load =
            LightLoad::new(if is_forced { Mode::ForcedGuests } else { Mode::ByLoad });
        if let Some(nodes) = &mut state.cluster.nodes {
            nodes.allow_delays();
        }
        match Lane::new(state, ring, plan.listeners, plan.peers) {
            Ok(mut lane) => {
                lane.start_ticks();
                let _ = plan.begun.send(Ok(()));
                Some(lane)
            }
            Err(error) => {
                let _ = plan.begun.send(Err(error));
                None
            }
        }
    }
}

/// Runs one turn. Returns false once the server has stopped.
fn take_turn(lane: &mut Lane) -> bool {
    lane.turn().unwrap_or_else(|error| {
        panic!("The I/O backend of a lane failed, so the node must stop: {error}")
    })
}

/// The main loop of a lane on a thread without an executor. It runs turns, with upkeep between them. When both have
/// work, upkeep waits until requests have had their share of time since its last slice.
fn serve_without_executor(setup: ThreadSetup) {
    const TURNS_PART: u64 = (REQUEST_SHARES / UPKEEP_SHARES) as u64;
    let Some(mut lane) = setup.begin() else { return };
    let mut owed_ticks: u64 = 0;
    loop {
        let (begun, input_count) = (clock::ticks(), lane.input_count());
        if !take_turn(&mut lane) {
            return;
        }
        owed_ticks = owed_ticks.saturating_sub(clock::ticks().wrapping_sub(begun));
        let is_idle = lane.input_count() == input_count && !lane.has_requests();
        if lane.is_upkeep_due() && (is_idle || owed_ticks == 0) {
            let begun = clock::ticks();
            lane.upkeep();
            owed_ticks = clock::ticks().wrapping_sub(begun) * TURNS_PART;
        }
    }
}

fn executor(name: &str) -> LocalExecutorBuilder {
    LocalExecutorBuilder::new(Placement::Unbound)
        .name(name)
        .io_memory(EXECUTOR_IO_BYTES)
        .ring_depth(EXECUTOR_RING_DEPTH)
        .preempt_timer(PREEMPTION)
}

/// The main loop of a lane on glommio's executor.
async fn serve_on_executor(setup: ThreadSetup) {
    let Some(lane) = setup.begin() else { return };
    let lane = Rc::new(RefCell::new(lane));
    let executor = glommio::executor();
    let requests = executor.create_task_queue(
        Shares::Static(REQUEST_SHARES),
        Latency::NotImportant,
        "requests",
    );
    let upkeep =
        executor.create_task_queue(Shares::Static(UPKEEP_SHARES), Latency::NotImportant, "upkeep");
    let due = Rc::new(glommio::sync::Semaphore::new(0));
    let background =
        glommio::spawn_local_into(do_upkeep(Rc::clone(&lane), Rc::clone(&due)), upkeep)
            .expect("the queue was just made")
            .detach();
    let serving = glommio::spawn_local_into(take_turns(lane, due), requests)
        .expect("the queue was just made");
    serving.await;
    drop(background);
}

/// Runs turns in a loop, and yields whenever background work is due.
async fn take_turns(lane: Rc<RefCell<Lane>>, due: Rc<glommio::sync::Semaphore>) {
    loop {
        let (goes_on, upkeep_due) = {
            let mut lane = lane.borrow_mut();
            let goes_on = take_turn(&mut lane);
            (goes_on, lane.is_upkeep_due())
        };
        if !goes_on {
            due.close();
            return;
        }
        if upkeep_due {
            if due.available() == 0 {
                due.signal(1);
            }
            glommio::executor().yield_task_queue_now().await;
        }
    }
}

/// Runs a slice of background work each time `take_turns` signals that some is due.
async fn do_upkeep(lane: Rc<RefCell<Lane>>, due: Rc<glommio::sync::Semaphore>) {
    while due.acquire(1).await.is_ok() {
        lane.borrow_mut().upkeep();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_paused_lane_is_never_preempted() {
        // This is several times glommio's default preemption interval.
        const PAUSE: Duration = Duration::from_millis(300);
        let handle = executor("paused").spawn(|| async {
            let start = Instant::now();
            while start.elapsed() < PAUSE {
                std::thread::sleep(PAUSE);
            }
            glommio::executor().need_preempt()
        });
        let wants_the_core = handle.expect("it starts").join().expect("it ends");
        assert!(!wants_the_core, "before its first task it would park for ever");
    }
}
