//! This module lets a lane with time to spare run a sleeping lane's turn instead of waking its thread
//! (`docs/decisions/light-load.md`).
//!
//! ```text
//! owner:  keep the ring ─▶ lend the rest of the lane ─▶ wait in the kernel ─▶ take the lane back
//! guest:  post a block ─▶ find the lane asleep ─▶ borrow it ─▶ run its turn ─▶ let it sleep on, or wake it
//! ```

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_cluster_core::layout::STREAM_LANE;
use ringlane_io::clock;
use ringlane_io::ring::Ring;
use ringlane_message::loan::Lent;
use ringlane_store::thread_allocated;

use super::Lane;
use super::lent::LentLane;
use crate::disk::adapter as disk;
use crate::lane::state::LaneState;
use crate::shared::state::Shared;

/// If a guest turn takes longer than this, the lane's own thread is woken next time, so that such work runs in
/// parallel.
const CHEAP_TURN_US_MAX: u64 = 100;

/// No guest turn begins once the lane's own turn has taken this long.
pub(super) const VISITS_US_MAX: u64 = 300;

/// For this long after entering its ring, a lane may read replies from other lanes without another system call.
const WITHOUT_KERNEL_US_MAX: u64 = 100;

/// A lane's ring. It is missing while the lane is lent, because only the owner's thread may use it.
pub(super) struct OwnRing(Option<Box<Ring>>);

impl OwnRing {
    pub(super) fn new(ring: Ring) -> Self {
        Self(Some(Box::new(ring)))
    }
}

impl Deref for OwnRing {
    type Target = Ring;

    #[inline(always)]
    fn deref(&self) -> &Ring {
        self.0.as_ref().expect("a guest uses no ring")
    }
}

impl DerefMut for OwnRing {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Ring {
        self.0.as_mut().expect("a guest uses no ring")
    }
}

pub(super) struct Guests {
    /// The shared state, which is moved out during a loan. Cloning the `Arc` would write to a counter that all lanes
    /// share.
    shared: Option<Arc<Shared>>,
    /// When the lane last left the kernel, in ticks.
    entered_at: u64,
    /// The guest turns have been postponed by one turn, to send the lane's replies first or because its time was up.
    are_postponed: bool,
    was_expensive: bool,
}

impl Guests {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared: Some(shared), entered_at: 0, are_postponed: false, was_expensive: false }
    }
}

/// Why a lane is woken although the sender could have been its guest.
enum Refusal {
    /// The lane is busy, at rest or just waking up, or has another guest.
    NotLent,
    Time,
    NeedsOwner,
}

/// The owner's side.
impl Lane {
    /// Whether the thread that calls this is a guest.
    #[inline(always)]
    pub(super) fn is_lent(&self) -> bool {
        self.ring.0.is_none()
    }

    /// Enters the ring. Guests may run the lane's turns while it waits.
    #[inline]
    pub(super) fn enter(&mut self, wait: bool) -> std::io::Result<()> {
        if !self.state.light_load.allows_guests() {
            return self.ring.enter(wait);
        }
        let entered =
            if wait { self.lend(|ring| ring.enter(true)) } else { self.ring.enter(false) };
        self.guests.entered_at = clock::ticks();
        entered
    }

    /// Lends the lane to guests while `wait` runs. `prepare_to_wait` must have returned true.
    pub(super) fn lend<R>(&mut self, wait: impl FnOnce(&mut Ring) -> R) -> R {
        let (mut ring, shared) =
            self.ring.0.take().zip(self.guests.shared.take()).expect("it is not lent");
        let loan = &shared.lines[self.state.lane.index()].loan;
        // SAFETY: only the lane's own thread has its ring, and so gets here.
        let result = unsafe { loan.lend(LentLane::of(self), || wait(&mut ring)) };
        (self.ring.0, self.guests.shared) = (Some(ring), Some(shared));
        result
    }

    /// Whether this turn can skip the system call and directly read the replies that the previous turn's guest turns
    /// produced.
    #[inline]
    pub(super) fn may_skip_kernel(&mut self) -> bool {
        self.state.light_load.allows_guests()
            && self.has_new_numbers()
            && self.tried.connections.is_empty()
            && self.ring.is_settled()
            && clock::ticks().wrapping_sub(self.guests.entered_at)
                < WITHOUT_KERNEL_US_MAX * self.state.config.ticks_per_us
            && self.has_messages()
    }

    /// Whether the turn's time is up while input waits.
    #[inline]
    pub(super) fn has_backlog(&self) -> bool {
        (!self.arrivals.is_empty() || !self.state.clients.ready.is_empty())
            && self.clock.wall_us() > self.budget_us
    }

    /// Ensures that a lane which this one has found asleep gets a turn, by a guest turn or a wake-up.
    #[inline]
    pub(super) fn owe_or_wake(&mut self, lane: LaneId) {
        if self.is_lent() || self.state.light_load.allows_guests() {
            self.state.light_load.owe(lane);
        } else {
            self.wake(lane);
        }
    }

    fn wake(&mut self, lane: LaneId) {
        if let Some(waker) = self.state.shared.lines[lane.index()].waker.get() {
            self.state.metrics.stats.wake_ups += 1;
            self.ring.wake_lane(waker);
        }
    }

    /// Runs a guest turn for each sleeping lane that this one is responsible for, or wakes it.
    pub(super) fn visit_sleepers(&mut self) {
        self.guests.are_postponed = !self.guests.are_postponed
            && (!self.ring.is_settled() || self.clock.wall_us() > self.budget_us);
        if self.guests.are_postponed {
            return;
        }
        let shared = self.guests.shared.take().expect("visits do not nest");
        while let Some(lane) = self.state.light_load.take_owed() {
            if let Err(refusal) = self.visit(&shared, lane) {
                let stats = &mut self.state.metrics.stats;
                *match refusal {
                    Refusal::NotLent => &mut stats.guests_not_lent,
                    Refusal::Time => &mut stats.guests_without_time,
                    Refusal::NeedsOwner => &mut stats.guests_needing_owner,
                } += 1;
                self.wake(lane);
            }
        }
        self.guests.shared = Some(shared);
    }

    fn visit(&mut self, shared: &Shared, lane: LaneId) -> Result<(), Refusal> {
        let borrowed = shared.lines[lane.index()].loan.try_borrow();
        let mut host =
            borrowed.and_then(|it| it.filter_map(LentLane::open)).ok_or(Refusal::NotLent)?;
        if self.state.light_load.is_by_load()
            && (std::mem::take(&mut host.guests.was_expensive)
                || self.clock.wall_us() > VISITS_US_MAX)
        {
            return Err(Refusal::Time);
        }
        if !host.admits_guest() {
            return Err(Refusal::NeedsOwner);
        }
        // The allocator counts by thread, but this turn's allocations must be charged to the borrowed lane.
        let taken = thread_allocated();
        let owners_reading = host.state.budget.credit.replace_reading(taken);
        let sleeps_on = host.take_guest_turn();
        let charged = host.state.budget.credit.replace_reading(owners_reading).wrapping_sub(taken);
        self.state.budget.credit.exempt(charged);
        while let Some(next) = host.state.light_load.take_owed() {
            self.state.light_load.owe(next);
        }
        if sleeps_on { Ok(()) } else { Err(Refusal::NeedsOwner) }
    }
}

/// The guest's side.
impl Lane {
    /// Whether a guest may run this lane's turn, which must neither start a script nor need an activity that guests
    /// skip.
    fn admits_guest(&self) -> bool {
        let LaneState { tasks, budget, cluster, storage, shared, lane, .. } = &self.state;
        let is_steady = cluster.nodes.as_ref().zip(shared.cluster_state.as_ref()).is_none_or(
            |(nodes, shared)| {
                *lane != STREAM_LANE
                    && nodes.is_steady(shared)
                    && !cluster.stream.has_confirmed()
                    && nodes.role(cluster.stream.is_open()) == cluster.role_check.role()
            },
        );
        is_steady
            && tasks.coordinators.len() + tasks.bulk_commands.len() + tasks.offloads.len() == 0
            && !tasks.locks.may_resume_script()
            && storage.fetches.is_idle()
            && self.state.exchange.cut_parcels.is_empty()
            && !budget.credit.is_closed()
            && !budget.pacer.must_wait()
            && !cluster.regions.is_active()
            && disk::is_steady(&self.state)
    }

    /// Runs a turn as a guest. Returns whether the lane may stay asleep.
    fn take_guest_turn(&mut self) -> bool {
        self.clock.begin_without_cpu_time();
        self.set_time();
        let runs = self.state.tasks.scripts.runs;
        self.work_as_guest();
        debug_assert_eq!(runs, self.state.tasks.scripts.runs, "a guest runs no script");
        let (wall_us, stats) = (self.clock.wall_us(), &mut self.state.metrics.stats);
        stats.turns += 1;
        stats.guest_turns += 1;
        stats.turns_us += wall_us;
        self.guests.was_expensive = wall_us > CHEAP_TURN_US_MAX;
        self.admits_guest() && self.prepare_to_sleep()
    }

    /// The guest's version of `serve`. It only reads blocks, and not even those if earlier activities of this turn have
    /// changed the node's role.
    pub(super) fn serve_as_guest(&mut self) {
        if self.state.cluster.nodes.is_none() || self.admits_guest() {
            self.note_input();
            self.read_blocks();
        }
    }

    /// Returns the state of a sleeping lane if a script on another lane may use its store directly. The lane must have
    /// run all its blocks, so that the script overtakes none.
    pub(super) fn open_for_script(lane: &mut Lent) -> Option<&mut LaneState> {
        let lane = LentLane::open(lane)?;
        (lane.admits_guest() && lane.has_run_all_blocks()).then_some(&mut lane.state)
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::time::Duration;

    use ringlane_io::ring::Waker;

    use super::*;
    use crate::lane::light_load::{LightLoad, Mode};
    use crate::lane::turn::harness::{Node, Setup};

    #[test]
    fn a_failed_wake_up_is_repeated_with_the_doorbell() {
        let mut node = Node::new(&Setup { lanes: 2, settings: &[], has_helpers: false }, |_| {});
        let [sender, sleeper] = &mut node.lanes[..] else { unreachable!() };
        // With epoll, a wake-up cannot fail.
        let Waker::Uring(_) = sender.ring.waker() else { return };
        let is_rung = || rustix::io::read(&sleeper.doorbell, &mut [0; 8]).is_ok();
        let no_ring = Waker::Uring(sleeper.doorbell.as_raw_fd());
        for (waker, fails) in [(sleeper.ring.waker(), false), (no_ring, true)] {
            sender.ring.wake_lane(&waker);
            sender.ring.enter(false).expect("the ring works");
            sender.reap();
            assert_eq!(is_rung(), fails);
        }
    }

    #[test]
    fn a_lane_is_woken_after_an_expensive_guest_turn_or_when_the_sender_is_late() {
        let mut node = Node::new(&Setup { lanes: 2, settings: &[], has_helpers: false }, |_| {});
        let [sender, host] = &mut node.lanes[..] else { unreachable!() };
        sender.state.light_load = LightLoad::new(Mode::ByLoad);
        for (was_expensive, late_us) in [(true, 0), (false, 2 * VISITS_US_MAX)] {
            host.guests.was_expensive = was_expensive;
            sender.clock.begin_without_cpu_time();
            std::thread::sleep(Duration::from_micros(late_us));
            let visited = host.lend(|_| sender.visit(&node.shared, LaneId(1)));
            assert!(matches!(visited, Err(Refusal::Time)));
            assert!(!host.guests.was_expensive, "the next guest may try again");
        }
    }
}
