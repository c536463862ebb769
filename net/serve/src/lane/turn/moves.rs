//! This module places the connections of the main port on lanes, and moves them to balance the lanes in use. These are
//! the lanes that take connections: the first few at light load, and otherwise all.
//!
//! A connection that is about to move is not read, and runs no further command. While connections are consolidated on few
//! lanes, it waits for its replies and moves together with its buffered input, because under a sudden load it would
//! never become idle. Otherwise only idle connections move.
//!
//! A connection with an overdraft of the client budget stays. Its move would pass the overdraft on while it keeps its memory.

use std::sync::atomic::Ordering;

use ringlane_base::LaneId;
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_io::socket::Socket;
use ringlane_message::lane_message::{LaneMessage, Migrant};
use ringlane_session::Session;
use smallvec::SmallVec;

use super::Lane;
use crate::lane::light_load::Totals;
use crate::lane::state::LaneState;
use crate::metrics::collect;
use crate::shared::consolidation::CONSOLIDATED_PER_LANE_MAX;

/// Lanes count as balanced if their connection counts differ by at most this, unless the fuller one is busy.
const UNEVENNESS_MAX: usize = 2;
/// The maximum numbers of connections that one tick hands over, and of table entries that it scans for them.
pub(super) const HANDED_OVER_PER_TICK: usize = 64;
const HANDOVER_SCAN_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Moves {
    /// The index of the connection at which the next tick resumes its scan.
    next: usize,
    /// The connections that wait for their replies before they move, until the next tick at most.
    waiting: Vec<ConnectionId>,
}

/// The number of main-port connections of each lane, and the number of lanes in use.
fn connection_counts(state: &LaneState) -> (SmallVec<usize, 32>, usize) {
    let counts = state.shared.lines.iter().map(|it| it.main_connections.load(Ordering::Relaxed));
    let (counts, consolidation): (SmallVec<_, _>, _) =
        (counts.collect(), &state.shared.consolidation);
    if !state.light_load.consolidates() {
        return (counts, state.shared.lanes());
    }
    let needed = counts.len().min(counts.iter().sum::<usize>() / CONSOLIDATED_PER_LANE_MAX + 1);
    if needed > consolidation.lanes() {
        consolidation.widen(needed);
    }
    (counts, consolidation.lanes())
}

fn measure_load(state: &mut LaneState) {
    let totals = Totals {
        now_us: clock::boot_us(),
        cpu_us: clock::thread_cpu_ns() / 1000,
        turns: state.metrics.stats.turns.saturating_sub(state.metrics.stats.guest_turns),
        commands: collect::operations(state),
    };
    let LaneState { light_load, shared, clients, lane, .. } = state;
    if light_load.sample(*lane, totals, &shared.consolidation) && lane.index() == 0 {
        light_load.try_lanes(&shared.consolidation, shared.free_cores.percent(), shared.lanes());
    }
    if light_load.is_high()
        && shared.consolidation.lanes() < shared.lanes()
        && shared.free_cores.request(totals.now_us)
    {
        shared.memory.account().wake_keeper();
    }
    if clients.intake.is_tight() || clients.client_memory.is_frugal() {
        // Memory for buffers is short. Each lane has its own share of it, so use all lanes.
        shared.consolidation.widen(shared.lanes());
    }
    if lane.index() == 0
        && let Some(period_us) = light_load.take_review()
    {
        state.shared.consolidation.review(period_us, connection_counts(state).0.iter().sum());
    }
}

impl Lane {
    /// Serves a new connection here or, for the main port, on the lane in use with the fewest connections.
    pub(super) fn place_connection(&mut self, socket: Socket, session: Session) {
        let mut to = self.state.lane;
        if session.port_kind == PortKind::Main {
            let (counts, in_use) = connection_counts(&self.state);
            let fewest = (0..in_use).min_by_key(|lane| (counts[*lane], *lane != to.index()));
            to = fewest.map_or(to, |lane| LaneId(lane as u16));
            self.state.shared.lines[to.index()].main_connections.fetch_add(1, Ordering::Relaxed);
        }
        let migrant = Migrant { socket, session, input: Default::default(), is_new: true };
        if to == self.state.lane {
            self.adopt_migrant(migrant);
        } else {
            self.state.exchange.mailer.post(to, LaneMessage::Adopt(Box::new(migrant)));
        }
    }

    /// Measures the load and rebalances the connections. It runs with each tick.
    pub(super) fn spread_connections(&mut self) -> bool {
        if self.state.light_load.consolidates() {
            measure_load(&mut self.state);
        }
        let mut any_stays = false;
        for id in std::mem::take(&mut self.moves.waiting) {
            any_stays |= self.leave(id, false);
        }
        // After an abandoned move, the connection gets one tick to make progress.
        if self.state.shared.lanes() > 1 && !any_stays {
            self.moves.next = self.even_out(self.moves.next);
        }
        false
    }

    /// Chooses connections to hand over, starting at index `from`, and returns the index at which to resume. Several
    /// lanes may overfill the same target, which then spreads the surplus itself.
    fn even_out(&mut self, from: usize) -> usize {
        let (counts, in_use) = connection_counts(&self.state);
        let LaneState { clients, light_load, store, lane, .. } = &mut self.state;
        let Handover { mut surplus, mut room } = if lane.index() < in_use {
            Handover::of(
                lane.index(),
                &counts[..in_use],
                if light_load.is_busy() { 1 } else { UNEVENNESS_MAX },
            )
        } else {
            Handover::of_all(counts[lane.index()], &counts[..in_use])
        };
        surplus = surplus.min(HANDED_OVER_PER_TICK);
        let places = clients.connections.places();
        let until = (from + HANDOVER_SCAN_MAX).min(places);
        for index in from..until {
            if surplus == 0 {
                return from;
            }
            let Some(id) = clients.connections.at(index).map(|it| it.id) else { continue };
            let connection = clients.connections.running(id);
            // A connection of an HTTP thread stays with the lane that this thread prefers.
            let stays = lane.index() >= in_use && connection.session.speaks_for.is_some();
            if !stays
                && connection.leaving_for.is_none()
                && !clients.client_memory.has_overdraft(id)
                && connection.may_move(store.now().steady)
                && ((connection.has_nothing_pending() && connection.receiving)
                    || (light_load.consolidates() && connection.may_pause_to_move()))
            {
                let Some(to) =
                    (0..room.len()).rev().max_by_key(|to| room[*to]).filter(|to| room[*to] > 0)
                else {
                    break;
                };
                connection.leaving_for = Some(LaneId(to as u16));
                clients.leaving.push(id);
            }
            // Count every pending move, including those of earlier ticks, because `counts` does not reflect them yet.
            if let Some(to) = connection.leaving_for {
                if let Some(room) = room.get_mut(to.index()) {
                    *room = room.saturating_sub(1);
                }
                surplus -= 1;
            }
        }
        if until == places { 0 } else { until }
    }

    /// Takes the next step in the move of a connection. Returns true if it stays after all.
    pub(super) fn leave(&mut self, id: ConnectionId, may_wait: bool) -> bool {
        let has_arrivals = self.has_arrivals_of(id);
        let LaneState { clients, light_load, store, shared, .. } = &mut self.state;
        let Some(connection) = clients.connections.get(id) else { return false };
        let Some(to) = connection.leaving_for else { return false };
        if connection.receiving {
            // This function runs again when the receive ends, and after each send.
            self.ring.cancel_receive(id);
            return false;
        }
        let may_pause = light_load.consolidates() && connection.may_pause_to_move();
        if connection.may_move(store.now().steady) && !clients.client_memory.has_overdraft(id) {
            if !has_arrivals
                && (connection.has_nothing_pending() || (may_pause && connection.is_answered()))
            {
                if shared.census.try_begin_move() {
                    self.hand_over(id, to);
                    return false;
                }
            } else if may_pause && may_wait {
                if !self.moves.waiting.contains(&id) {
                    self.moves.waiting.push(id);
                }
                self.tried.is_awaited = true;
                return false;
            }
        }
        connection.leaving_for = None;
        clients.resume.push(id);
        self.state.mark_ready(id);
        true
    }

    fn hand_over(&mut self, id: ConnectionId, to: LaneId) {
        let LaneState { clients, shared, exchange, metrics, lane, .. } = &mut self.state;
        let connection = clients.connections.remove(id).expect("the caller has seen it");
        self.ring.forget_socket(id);
        clients.forget_input(&connection);
        shared.lines[lane.index()].main_connections.fetch_sub(1, Ordering::Relaxed);
        shared.lines[lane.index()].connections.fetch_sub(1, Ordering::Relaxed);
        shared.lines[to.index()].main_connections.fetch_add(1, Ordering::Relaxed);
        metrics.stats.handed_over += 1;
        exchange.mailer.post(to, LaneMessage::Adopt(Box::new(connection.into_migrant())));
    }
}

/// How many connections a lane is to give away, and how many each lane has room for.
struct Handover {
    surplus: usize,
    room: Vec<usize>,
}

impl Handover {
    /// A lane that is not in use hands all its connections to those that are.
    fn of_all(surplus: usize, counts: &[usize]) -> Self {
        let filled = (counts.iter().sum::<usize>() + surplus).div_ceil(counts.len());
        Self { surplus, room: counts.iter().map(|count| filled.saturating_sub(*count)).collect() }
    }

    /// Computes the handover of the lane `mine` from the connection counts of all lanes in use.
    fn of(mine: usize, counts: &[usize], unevenness_max: usize) -> Self {
        let fewest = counts.iter().copied().min().unwrap_or(0);
        if counts[mine] <= fewest + unevenness_max {
            return Self { surplus: 0, room: Vec::new() };
        }
        let all: usize = counts.iter().sum();
        // If the average is fractional, donors go down to its floor, and recipients fill up to its ceiling.
        let (kept, filled) = (all / counts.len(), all.div_ceil(counts.len()));
        let room = counts.iter().map(|count| filled.saturating_sub(*count)).collect();
        Self { surplus: counts[mine].saturating_sub(kept), room }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets all lanes hand over at once based on the same counts, as happens when their ticks coincide.
    fn tick(counts: &[usize]) -> Vec<usize> {
        let mut after = counts.to_vec();
        for mine in 0..counts.len() {
            let Handover { mut surplus, room } = Handover::of(mine, counts, UNEVENNESS_MAX);
            for (to, room) in room.into_iter().enumerate() {
                let given = room.min(surplus);
                surplus -= given;
                after[mine] -= given;
                after[to] += given;
            }
        }
        after
    }

    #[test]
    fn lanes_become_even_and_rest() {
        const TICKS_MAX: usize = 4;
        for start in [
            &[10, 10, 0, 0][..],
            &[6, 6, 6, 6, 6, 6, 6, 2],
            &[5, 5, 5, 5, 5, 5, 5, 1],
            &[6, 6, 6, 2],
            &[0, 0, 0, 40],
            &[7, 3],
            &[1000, 1, 999, 0, 500],
        ] {
            let mut counts = start.to_vec();
            for _ in 0..TICKS_MAX {
                counts = tick(&counts);
            }
            let (most, fewest) = (counts.iter().max(), counts.iter().min());
            let apart = most.expect("lanes") - fewest.expect("lanes");
            assert!(apart <= UNEVENNESS_MAX, "{start:?} became {counts:?}");
            assert_eq!(tick(&counts), counts, "{start:?} does not rest");
            assert_eq!(counts.iter().sum::<usize>(), start.iter().sum());
        }
    }
}
