//! The helper threads run offloaded commands. Each owns a scratch store that holds the keys of one command and nothing
//! else. A helper touches no lane and no connection: a lane checks values out to it and gets them back whole.

use std::sync::Arc;
use std::time::Duration;

use ringlane_base::{LaneId, Now, SLOT_COUNT};
use ringlane_command::{Args, CommandError, HandlerLimits, Lookups};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::reply_buffer::{PIECE_BYTES, ReplyBuffer};
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::parcel::{Named, Parcel, Request};
use ringlane_message::returns::{CommandOwner, Done};
use ringlane_metrics::process::allocator;
use ringlane_script::{Tape, call_offloaded};
use ringlane_store::{
    Budget, Detail, Exported, Listener, NoticeClasses, Options, PackLimits, Reads, Store,
    WritePolicy, thread_allocated,
};

use crate::execute::run::{run_here, run_looking_up};
use crate::shared::inbox::Message;
use crate::shared::state::Shared;
use crate::wait::attempt::{Attempt, run_waiting};

/// A server has one helper per lane, up to this limit. While one runs a very long command, the others serve the queue.
pub const HELPERS_MAX: usize = 4;
/// Commands of all lanes that may wait for a helper. Further ones wait at their lanes.
pub const ORDERS_MAX: Threshold = Threshold::new(64, 2);
/// The `nice(2)` value of helpers. At 10, a helper that shares a core with a busy lane gets a tenth of the lane's CPU
/// time.
const NICENESS: i32 = 10;
/// Units of upkeep between two commands, in which the scratch store frees what the last one left.
const UPKEEP_UNITS: u32 = 4096;
/// A helper without orders for this long gives its memory back.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// Settings and state of the lane that the scratch store takes over.
pub struct Surroundings {
    pub now: Now,
    pub limits: HandlerLimits,
    pub pack_limits: PackLimits,
    pub policy: WritePolicy,
    pub import_mode: bool,
    pub notices: NoticeClasses,
    /// The detail of changes that the listeners of the lane need.
    pub listens: Detail,
}

/// A command to run.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about it")]
pub struct Order {
    pub lane: LaneId,
    pub whose: CommandOwner,
    pub commands: Box<Parcel>,
    /// The position of the command among `commands`.
    pub position: usize,
    /// Whether it is a blocking command. It never blocks on a helper, because it is offloaded only when data is
    /// available.
    pub may_wait: bool,
    /// A script has called the command and waits for the answer.
    pub called: bool,
    /// Set for a command that names keys by patterns.
    pub lookups: Option<Box<Lookups>>,
    /// The command was sent to a helper before.
    pub again: bool,
    /// The lane wants a copy of the first value in `entries`.
    pub returns_copy: bool,
    pub surroundings: Surroundings,
    /// The values of those of its keys that exist.
    pub entries: Vec<(Named, Exported)>,
    /// Keys that the command may change: their values are returned.
    pub checked_out: Vec<Named>,
}

/// A handle to the helpers, which end when the last lane has dropped it.
#[derive(Clone)]
pub struct OffloadHelpers(flume::Sender<Box<Order>>);

impl OffloadHelpers {
    /// Starts the helper threads and waits until they have their stores, which count as part of the empty server.
    ///
    /// # Errors
    /// A thread could not be spawned.
    pub fn start(shared: &Arc<Shared>, databases: u8) -> std::io::Result<Self> {
        let (helpers, orders) = Self::without_threads();
        let (ready, all_ready) = flume::bounded::<()>(0);
        for number in 0..shared.lanes().min(HELPERS_MAX) {
            let (shared, orders) = (Arc::clone(shared), orders.clone());
            let builder = std::thread::Builder::new().name(format!("offload-{number}"));
            let ready = ready.clone();
            builder.spawn(move || {
                let worker = OffloadWorker::new(&shared, databases);
                drop(ready);
                work(&shared, worker, &orders);
            })?;
        }
        drop(ready);
        // Nothing is sent: this ends when the last sender is dropped.
        let _ = all_ready.recv();
        Ok(helpers)
    }

    /// Returns the handle, and the queue from which an `OffloadWorker` is to take the orders.
    pub fn without_threads() -> (Self, flume::Receiver<Box<Order>>) {
        let (sender, orders) = flume::bounded(ORDERS_MAX.get());
        (Self(sender), orders)
    }

    /// Queues an order, or returns it if the queue is full.
    pub fn send(&self, order: Box<Order>) -> Result<(), Box<Order>> {
        self.0.try_send(order).map_err(flume::TrySendError::into_inner)
    }

    /// Orders that wait for a helper.
    pub fn waiting(&self) -> usize {
        self.0.len()
    }
}

/// The main loop of a helper thread.
fn work(shared: &Shared, mut worker: OffloadWorker, orders: &flume::Receiver<Box<Order>>) {
    // SAFETY: takes integers only; on Linux it concerns the calling thread. If it fails, the helper
    // works all the same.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
    while let Some(order) = worker.next_order(orders) {
        let before = thread_allocated();
        worker.carry_out(shared, *order);
        // If this does not fit, the lanes send no further orders for a while.
        shared.memory.account().reserve(thread_allocated().wrapping_sub(before));
    }
}

/// The state of one helper thread, which is its scratch store.
pub struct OffloadWorker(Store);

impl OffloadWorker {
    pub fn new(shared: &Shared, databases: u8) -> Self {
        let mut scratch = Store::new(Options {
            hash_seed: shared.hash_seed,
            random_seed: fastrand::u64(..),
            databases,
            slots: 0..SLOT_COUNT as u16,
        });
        scratch.set_scratch(true);
        scratch.return_all_memory();
        Self(scratch)
    }

    /// Waits for an order, and releases memory after `IDLE_AFTER`. Returns None once the last lane has ended.
    fn next_order(&mut self, orders: &flume::Receiver<Box<Order>>) -> Option<Box<Order>> {
        orders.recv_timeout(IDLE_AFTER).ok().or_else(|| {
            self.0.return_all_memory();
            allocator().inspect(|allocator| (allocator.flush_thread_cache)());
            orders.recv().ok()
        })
    }

    /// Runs a command and sends the outcome to its lane.
    pub fn carry_out(&mut self, shared: &Shared, order: Order) {
        let (scratch, lane) = (&mut self.0, order.lane);
        shared.send_back(lane, Message::Outcome(Box::new(run(scratch, order))));
        scratch.flush(None);
        while scratch.work(Budget { units: UPKEEP_UNITS }).more {}
    }
}

fn run(scratch: &mut Store, order: Order) -> Done {
    let Order { whose, commands, position, surroundings, entries, checked_out, .. } = order;
    let how = How { may_wait: order.may_wait, called: order.called, lookups: order.lookups };
    let begun = clock::ticks();
    scratch.set_pack_limits(surroundings.pack_limits);
    scratch.set_write_policy(surroundings.policy);
    scratch.set_import_mode(surroundings.import_mode);
    scratch.begin_turn(surroundings.now);
    let mut copy = entries.first().filter(|_| order.returns_copy).cloned();
    if let Some((_, entry)) = &mut copy {
        entry.value.unshare();
    }
    let mut shared: Vec<Named> = Vec::new();
    for (named, entry) in entries {
        let key = scratch.key(named.0, &named.1);
        scratch.import(&key, &entry).expect("the scratch store has no limit");
        if checked_out.is_empty() {
            shared.push(named);
        }
    }
    scratch.listen(Listener::Replicas, surroundings.listens);
    scratch.set_notice_mask(surroundings.notices);
    let request = &commands.requests[position];
    let mut slices = Slices::new();
    commands.slices(request, &mut slices);
    let args = Args::new(&slices, &commands.blobs);
    // A command is offloaded only after its lane has checked its user.
    let options = ExecOptions { user: None, ..request.options(surroundings.limits.unbounded()) };
    scratch.set_reads(Reads::default());
    scratch.set_access_options(options.access_options);
    let mut reply = ReplyBuffer::default();
    let outcome = run_command(scratch, request, args, options, how, &mut reply);
    drop(slices);
    let Answered { ran, called, lookups } = outcome;
    // A command that has asked for further keys runs again, and its reads are counted then.
    let reads = if lookups.is_some() { Reads::default() } else { scratch.reads() };
    scratch.set_reads(reads);
    if ran == Outcome::Fine {
        reply.cut_into_pieces(PIECE_BYTES);
    }
    let effects = scratch.take_effects();
    scratch.listen(Listener::Replicas, Detail::Nothing);
    scratch.set_notice_mask(NoticeClasses::empty());
    let mut take = |named: &Named| {
        let key = scratch.key(named.0, &named.1);
        scratch.check_out(&key)
    };
    let back = checked_out.into_iter().map(|named| {
        let state = take(&named);
        (named, state)
    });
    let back = back.collect();
    // Changing a shared value would copy it first, so shared values are dropped before the lane gets the result.
    for named in &shared {
        drop(take(named));
    }
    Done {
        whose,
        ran,
        reply,
        called,
        lookups,
        reads,
        pattern_reads: scratch.take_pattern_reads(),
        back,
        copy,
        effects,
        notices: scratch.take_notices(),
        ticks: clock::ticks().wrapping_sub(begun),
        commands,
    }
}

/// How a command is to be run.
struct How {
    may_wait: bool,
    called: bool,
    lookups: Option<Box<Lookups>>,
}

/// The outcome of a command; see `Done`.
struct Answered {
    ran: Outcome,
    called: Option<Result<Tape, CommandError>>,
    lookups: Option<Box<Lookups>>,
}

fn run_command(
    scratch: &mut Store,
    request: &Request,
    args: Args<'_>,
    options: ExecOptions,
    how: How,
    reply: &mut ReplyBuffer,
) -> Answered {
    let How { may_wait, called, mut lookups } = how;
    let looks_up = |lookups| Answered { ran: Outcome::Fine, called: None, lookups };
    let ran = if called {
        let (database, limits) = (options.database, options.limits);
        let answer =
            call_offloaded(scratch, request.spec, args, database, limits, lookups.as_deref_mut());
        if matches!(answer, Err(CommandError::LooksUp)) {
            return looks_up(lookups);
        }
        let ran = if answer.is_err() { Outcome::Failed } else { Outcome::Fine };
        return Answered { ran, called: Some(answer), lookups: None };
    } else if let Some(found) = &mut lookups {
        let ran = run_looking_up(scratch, request.spec, args, &options, None, found, reply);
        let Some(ran) = ran else { return looks_up(lookups) };
        ran
    } else if may_wait {
        let ran = run_waiting(scratch, request, args, options, Attempt::Last, reply);
        ran.expect("its last attempt does not wait")
    } else {
        run_here(scratch, request.spec, args, request.routed, &options, None, reply)
    };
    assert!(ran != Outcome::Offload, "nothing bounds it here");
    Answered { ran, called: None, lookups: None }
}
