//! This file lets a lane without traffic rest. It then ticks twice a second instead of twenty times, and also at each
//! deadline, so timeouts and expiry keep their precision (`docs/decisions/lane-sleep.md`).
//!
//! ```text
//! ticks by the ring's timer ── a second without traffic ──▶ rests: each wait ends with the next deadline
//!                           ◀────────── any traffic ───────
//! ```

use std::sync::atomic::Ordering;

use ringlane_base::Millis;
use ringlane_cluster_copies::CALM_TURN_MS_MAX;
use ringlane_io::clock;
use ringlane_io::ring::TICK_MS;
use ringlane_store::ClassUses;

use super::Lane;
use crate::clients::parked::Reason;
use crate::lane::clients::{BUFFERS_KEPT_MS, IDLE_CHECKS_PER_TICK, idle_deadline_ms};
use crate::nodes::role::Role;
use crate::shared::state::Running;

/// A lane rests after this time without traffic. By then, its connections may give their buffers back.
const QUIET_MS: u64 = BUFFERS_KEPT_MS + TICK_MS;

/// The longest time between two ticks at rest. They fall on its multiples, so all lanes of a node wake up together.
const REST_TICK_MS: u64 = CALM_TURN_MS_MAX;

/// Whether a lane rests. Its times are on the clock that starts when the machine boots.
#[derive(Default)]
pub(super) struct Rest {
    is_on: bool,
    /// How often other lanes and threads have asked for the lane's attention.
    calls: u64,
    /// The last value of `Lane::activity`, and when it was first seen.
    activity: u64,
    quiet_since: Millis,
    ticked_at: Millis,
    survey: Survey,
}

/// An incremental scan for the earliest time at which an idle connection may have to be closed. Its times are by the
/// steady clock.
#[derive(Default)]
struct Survey {
    /// The index of the next connection, and the earliest deadline of those before it.
    next: usize,
    earliest_ms: u64,
    /// The result of the last complete survey.
    deadline_ms: u64,
}

impl Rest {
    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.is_on
    }

    #[inline]
    pub(super) fn note_call(&mut self) {
        self.calls += 1;
    }

    /// Handles a timer tick. Returns whether the lane now begins to rest.
    fn begins(&mut self, activity: u64, now: Millis) -> bool {
        if std::mem::replace(&mut self.activity, activity) != activity {
            self.quiet_since = now;
        }
        self.is_on = now.since(self.quiet_since) >= QUIET_MS;
        (self.ticked_at, self.survey) = (now, Survey::default());
        self.is_on
    }

    /// The time of the next tick, if nothing needs one before `deadline`.
    fn next_tick(&self, deadline: Millis) -> Millis {
        let soonest = self.ticked_at.plus(TICK_MS);
        let latest = Millis((self.ticked_at.0 + 1).next_multiple_of(REST_TICK_MS));
        deadline.max(soonest).min(latest)
    }
}

impl Lane {
    /// Rearms the timer after a tick, unless the lane begins to rest.
    #[cold]
    pub(super) fn set_tick_or_rest(&mut self) {
        let rests = self.rest.begins(self.activity(), clock::since_boot());
        let line = &self.state.shared.lines[self.state.lane.index()];
        if line.is_resting.swap(rests, Ordering::AcqRel) && !rests {
            self.state.shared.memory.account().wake_keeper();
            self.state.shared.disk.wake_thread();
        }
        if !rests {
            self.ring.set_tick();
        }
    }

    /// Enters the ring while the lane rests, and ticks if it is time. Traffic in the last turn ends the rest, but only
    /// here, so that its replies leave first.
    #[cold]
    pub(super) fn enter_at_rest(&mut self, wait: bool) -> std::io::Result<()> {
        if self.activity() != self.rest.activity {
            self.rest.is_on = false;
            self.ring.set_tick();
            return self.ring.enter(wait);
        }
        let now = clock::since_boot();
        let tick_at = self.rest.next_tick(self.calm_until(now));
        let wait_ms = if wait { tick_at.since(now).min(REST_TICK_MS) } else { 0 };
        // Report the lane as alive for the length of its planned sleep, so that it does not appear stuck.
        self.note_alive(now.plus(wait_ms.saturating_sub(TICK_MS)));
        self.ring.enter_within(wait_ms as u16)?;
        let now = clock::since_boot();
        self.note_alive(now);
        if now >= tick_at {
            self.rest.ticked_at = now;
            self.survey_connections();
            self.tick();
        }
        Ok(())
    }

    fn note_alive(&self, until: Millis) {
        if let Some(cluster_state) = &self.state.shared.cluster_state {
            cluster_state.note_turn(self.state.lane, until);
        }
    }

    /// Returns a number that changes with any traffic other than probes and reports. While the node has no lease, it
    /// changes with every turn, so the lane does not rest.
    fn activity(&self) -> u64 {
        let state = &self.state;
        let of_cluster = state.cluster.nodes.as_ref().map_or(0, |nodes| {
            nodes.activity() + if nodes.may_write() { 0 } else { state.metrics.stats.turns }
        });
        self.rest.calls
            + self.input_count()
            + state.metrics.stats.writes
            + state.metrics.stats.connections_received
            + state.clients.connections.len() as u64
            + state.store.stats().evicted
            + state.config.live_version
            + state.budget.ledger_version
            + of_cluster
    }

    /// When the next tick is needed. It may be in the past.
    fn calm_until(&self, now: Millis) -> Millis {
        if !self.is_calm() {
            return now;
        }
        let (state, steady) = (&self.state, self.state.store.now().steady);
        let left_ms = [
            state.store.next_due_ms(),
            state.store.cold_due_ms(),
            state.watchers.blocked.next_timeout().map(|at| at.since(steady)),
            Some(self.rest.survey.deadline_ms.saturating_sub(steady.0)),
        ];
        let own = now.plus(left_ms.into_iter().flatten().fold(REST_TICK_MS, u64::min));
        match (&state.cluster.nodes, &state.shared.cluster_state) {
            (Some(nodes), Some(shared)) => own.min(nodes.calm_until()).min(shared.writes_until()),
            _ => own,
        }
    }

    /// Whether no work that depends on ticks is in progress. Regions and the shares of classes need every tick.
    fn is_calm(&self) -> bool {
        let state = &self.state;
        let has_role = match state.cluster.role_check.role() {
            Role::Unrestricted | Role::Primary | Role::Replica(_) => true,
            Role::Parked | Role::Down | Role::Changing { .. } | Role::Unknown => false,
        };
        has_role
            && state.shared.running() == Running::Serving
            && !state.shared.memory.is_defragmenting()
            && self.paused_listeners.is_empty()
            && state.clients.pause.is_none()
            && state.cluster.document_waits.is_empty()
            && !state.tasks.locks.any()
            && state.tasks.offloads.len() == 0
            && state.storage.fetches.is_idle()
            && !state.budget.pacer.must_wait()
            && state.clients.ready.is_empty()
            && state.clients.parked.count(Reason::Budget) == 0
            && state.clients.parked.count(Reason::WideReads) == 0
            && !state.storage.disk.is_loading()
            && !state.cluster.stream.has_checkpoints()
            && state.storage.caching.is_calm()
            && !state.store.classes().uses(ClassUses::SHARES)
            && !state.cluster.regions.is_active()
            && state.store.region().is_none()
    }

    /// Scans the next `IDLE_CHECKS_PER_TICK` connections for their deadlines, unless the last survey is still valid.
    fn survey_connections(&mut self) {
        let (state, survey) = (&self.state, &mut self.rest.survey);
        if clock::now().steady.0 < survey.deadline_ms {
            return;
        }
        let places = state.clients.connections.places();
        let until = places.min(survey.next + IDLE_CHECKS_PER_TICK);
        let connections =
            (survey.next..until).filter_map(|place| state.clients.connections.at(place));
        let deadlines =
            connections.map(|it| idle_deadline_ms(it, state.config.live.timeout_seconds));
        let so_far_ms = if survey.next == 0 { u64::MAX } else { survey.earliest_ms };
        (survey.next, survey.earliest_ms) = (until, deadlines.fold(so_far_ms, u64::min));
        if until == places {
            (survey.next, survey.deadline_ms) = (0, survey.earliest_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rest_begins_once_the_activity_has_stayed_the_same() {
        let mut rest = Rest::default();
        for (activity, now_ms, begins) in [
            (1, 5000, false),
            (1, 4999 + QUIET_MS, false),
            (2, 7000, false),
            (2, 7000 + QUIET_MS, true),
            (3, 20_000, false),
        ] {
            assert_eq!(rest.begins(activity, Millis(now_ms)), begins, "at {now_ms} ms");
        }
    }

    #[test]
    fn a_tick_at_rest_comes_with_the_next_deadline() {
        for (ticked_ms, deadline_ms, tick_ms) in
            [(1000, u64::MAX, 1500), (1003, 1700, 1500), (1000, 1234, 1234), (1000, 0, 1050)]
        {
            let rest = Rest { ticked_at: Millis(ticked_ms), ..Rest::default() };
            assert_eq!(rest.next_tick(Millis(deadline_ms)), Millis(tick_ms));
        }
    }
}
