//! This file holds work whose shard has no owner at present, during a failover or a handover. When the owners may have
//! changed, the work is routed again in the order of its arrival. The work that `Delays` chooses waits here too.
//!
//! Work whose client disconnects while it is held does not run, because the client has probably timed out and sent the
//! command again.

use std::collections::VecDeque;

use ringlane_base::{LaneId, Millis, Shard, ShardSet};
use ringlane_cluster_core::Epoch;
use ringlane_command::Flags;
use ringlane_message::lane_message::{LaneMessage, Returned};
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::ReturnTo;
use ringlane_message::waits::Unblock;

use crate::nodes::blocking::{self, Timeout};
use crate::nodes::delays::Delays;
use crate::nodes::everywhere;
use crate::nodes::outputs::{Failure, Output};
use crate::nodes::patience::{HELD_MS_MAX, Patience};
use crate::nodes::routing::Router;
use crate::nodes::table::Table;
use crate::nodes::work::Work;

/// Work that was held for less than this runs even if its client has left. A client may close its sending side and wait
/// for the replies, or not want any, and a planned handover must not fail its commands.
pub const ABANDONED_MS_MIN: u64 = 100;

/// Stands for the return of work that the lane has taken back from a lost peer. It waits for no newer table.
pub const TAKEN_BACK: Returned = Returned { version: 0, is_late: false };

/// One piece of held work.
pub struct UnroutedWork {
    /// The lane that waits for the reply.
    from: LaneId,
    work: Work,
    since: Millis,
    /// The table version of the lane that returned the work. None if it was not returned.
    returned: Option<u64>,
    /// It has been at an owner before, so it is older than the work for its shard that has not.
    has_been_routed: bool,
    /// The sender has reported that the client has left.
    is_abandoned: bool,
}

/// All work that one lane holds.
#[derive(Default)]
pub struct HeldWork {
    /// Work that has been at an owner. It is routed first.
    returned: VecDeque<UnroutedWork>,
    queue: VecDeque<UnroutedWork>,
    /// The table, a link, the lease or the time has changed since the work was last routed.
    is_due: bool,
    /// From this place of `queue` on, there is work for a shard that is down, which should not wait for the next tick.
    urgent_from: Option<usize>,
    patience: Patience,
    delays: Delays,
    /// The node has had no lease for so long that no work waits for an owner.
    is_impatient: bool,
    /// The digest of all epochs when a command on all shards was last routed, and when it was found to have changed.
    epochs: (Epoch, Millis),
    misrouted: u64,
    timeouts: u64,
}

impl HeldWork {
    /// Holds work behind all that arrived before it.
    pub fn hold(&mut self, from: LaneId, work: Work, now: Millis) {
        self.is_due |= self.is_impatient;
        if self.down_ms(&work, now) > 0 {
            self.urgent_from.get_or_insert(self.queue.len());
        }
        self.push(UnroutedWork::new(from, work, None, now));
    }

    /// Takes work that has just come from a peer. Returns it unless it has to wait for lagging replicas.
    pub fn delay(&mut self, from: LaneId, work: Work, now: Millis) -> Option<Work> {
        if !self.delays.take(from, &work) {
            return Some(work);
        }
        self.push(UnroutedWork::new(from, work, None, now));
        None
    }

    /// Takes the shards of this lane whose replicas lag.
    pub fn set_lagging(&mut self, shards: ShardSet) {
        self.delays.set_lagging(shards);
        self.mark_due();
    }

    #[inline]
    pub fn delays(&self) -> &Delays {
        &self.delays
    }

    pub fn delays_mut(&mut self) -> &mut Delays {
        &mut self.delays
    }

    pub fn patience(&self) -> &Patience {
        &self.patience
    }

    pub fn patience_mut(&mut self) -> &mut Patience {
        &mut self.patience
    }

    /// For how long some work or its shard has waited for an owner.
    pub fn waited_ms(&self, held: &UnroutedWork, now: Millis) -> u64 {
        now.since(held.since).max(self.down_ms(&held.work, now))
    }

    fn down_ms(&self, work: &Work, now: Millis) -> u64 {
        self.patience.down_ms(work.route().map(|(slot, _)| Shard::of(slot)), now)
    }

    pub fn iter(&self) -> impl Iterator<Item = &UnroutedWork> {
        self.returned.iter().chain(&self.queue)
    }

    /// Holds a read that has run here without being confirmed, so that it runs again.
    pub fn repeat(&mut self, from: LaneId, work: Work, now: Millis) {
        self.is_due = true;
        self.push(UnroutedWork {
            has_been_routed: true,
            ..UnroutedWork::new(from, work, None, now)
        });
    }

    /// Takes work that has reached this lane, which cannot run it now. Returns it to its sender, or hands it back to
    /// the caller if it has to be held.
    pub fn turn_away(
        &mut self,
        from: LaneId,
        work: Work,
        router: Router<'_>,
        mailer: &mut Mailer,
    ) -> Option<Work> {
        self.misrouted += 1;
        self.is_due = true;
        if from == router.table().lane() || router.route_received(from, &work) != from {
            return Some(work);
        }
        mailer.post(from, returning(work, router.table(), false));
        None
    }

    /// Takes work of this lane's clients that another lane has returned.
    pub fn on_returned(
        &mut self,
        lane: LaneId,
        mut work: Work,
        returned: Returned,
        now: Millis,
    ) -> Option<Output> {
        if returned.is_late {
            let blocks = work.blocking_timeout().is_some();
            return Some(if blocks { Output::Hold(work) } else { self.give_up(work) });
        }
        let mut output = None;
        if let Work::Request(parcel) = &mut work
            && parcel.requests[0].spec.flags.contains(Flags::BLOCKING)
        {
            // The time that it has spent waiting for a key does not count as being held.
            parcel.held_since = None;
            output = Some(Output::BlockedNowhere(parcel.requests[0].return_to));
        }
        // A lane that returned a part of a command on all shards may be about to adopt the table, so that waits.
        self.is_due |= !matches!(work, Work::Broadcast(_));
        let version = (returned != TAKEN_BACK).then_some(returned.version);
        self.push(UnroutedWork {
            has_been_routed: true,
            ..UnroutedWork::new(lane, work, version, now)
        });
        output
    }

    /// Takes out the work that is due to be routed. Each piece has to be passed to `route`, and its output
    /// applied, before the next.
    #[inline]
    pub fn take_due(&mut self) -> Option<VecDeque<UnroutedWork>> {
        if !self.is_due() {
            return None;
        }
        let urgent_from = self.urgent_from.take();
        if !std::mem::take(&mut self.is_due) {
            return Some(self.queue.split_off(urgent_from?.min(self.queue.len())));
        }
        self.delays.restart();
        let mut all = std::mem::take(&mut self.returned);
        all.append(&mut self.queue);
        Some(all)
    }

    /// Routes one piece of work, and holds it again if it still has to wait. `has_client_left` is asked only about work
    /// of this lane's clients.
    pub fn route(
        &mut self,
        mut held: UnroutedWork,
        router: Router<'_>,
        now: Millis,
        has_client_left: impl FnOnce(&Work) -> bool,
    ) -> Option<Output> {
        let table = router.table();
        self.extend_while_shards_move(&mut held, table, now);
        let (is_own, held_ms) = (held.from == table.lane(), now.since(held.since));
        let is_delayed = self.delays.is_on()
            && !router.is_local(held.from)
            && router.route_received(held.from, &held.work) == table.lane()
            && self.delays.take(held.from, &held.work);
        if is_delayed {
            // This is no wait for an owner, so it is neither limited here nor ended by the client.
            self.push(UnroutedWork { since: now, ..held });
            return None;
        }
        let is_abandoned = held_ms >= ABANDONED_MS_MIN
            && if is_own { has_client_left(&held.work) } else { held.is_abandoned };
        let to = match (is_abandoned, is_own) {
            (true, _) => LaneId::NOBODY,
            (false, true) => router.route_own(&held.work, held.returned),
            (false, false) => router.route_received(held.from, &held.work),
        };
        let timeout = held.work.blocking_timeout();
        let wait_ms_max =
            self.patience.wait_ms_max(self.down_ms(&held.work, now), table.failure_timeout());
        let is_in_time = !self.is_impatient && now.since(held.since) < wait_ms_max;
        // Only the lane of its client holds a blocking command beyond the usual limit.
        let may_wait = match timeout {
            None => is_in_time,
            Some(Timeout::Never) => is_own || is_in_time,
            Some(Timeout::LeftMs(left_ms)) => held_ms < left_ms && (is_own || is_in_time),
        };
        if to == LaneId::NOBODY && may_wait && !is_abandoned {
            self.push(held);
            return None;
        }
        let UnroutedWork { from, mut work, since, has_been_routed, .. } = held;
        if is_own && to != LaneId::NOBODY && (has_been_routed || to != from) {
            work = match work {
                // The marks of its WATCH were at the former owner.
                Work::RemoteTransaction(mut transaction) if transaction.watch.is_some() => {
                    transaction.touched = true;
                    return Some(Output::DeliverTransaction { to: from, transaction });
                }
                other => other,
            };
        }
        if let (Work::Request(parcel), Some(_)) = (&mut work, timeout) {
            blocking::note_waited(parcel, held_ms);
            parcel.held_since = None;
        }
        Some(match (to, is_own) {
            (LaneId::NOBODY, true) if timeout.is_some() => Output::TimeOut(work),
            (LaneId::NOBODY, true) => self.give_up(work),
            (LaneId::NOBODY, false) => {
                Output::Post { to: from, message: returning(work, table, true) }
            }
            (_, true) if work.is_scan() => {
                let ReturnTo::Part { gather, .. } = work.return_to()? else { return None };
                Output::RestartScan { gather }
            }
            _ if to == table.lane() => running(from, work),
            (_, true) => Output::Post { to, message: forwarding(work, since, router) },
            (_, false) => Output::Post { to, message: returning(work, table, false) },
        })
    }

    /// A command on all shards needs a moment at which no shard moves, so its time counts from the last move.
    fn extend_while_shards_move(&mut self, held: &mut UnroutedWork, table: &Table, now: Millis) {
        let Work::Broadcast(broadcast) = &mut held.work else { return };
        let epochs = everywhere::all_epochs(table);
        if self.epochs.0 != epochs {
            self.epochs = (epochs, now);
        }
        held.since = held.since.max(self.epochs.1);
        broadcast.since = broadcast.since.map(|_| held.since);
    }

    /// Fails work that has been held for too long.
    pub fn give_up(&mut self, work: Work) -> Output {
        self.timeouts += 1;
        // Some lanes may have run their parts of a command on all shards.
        let may_have_run =
            matches!(&work, Work::Broadcast(it) if it.since.is_some() && it.spec.may_replicate());
        Output::Fail(work, if may_have_run { Failure::Unknown } else { Failure::Down })
    }

    /// Returns to a lane the work that it has sent for these shards, in order.
    pub fn return_to_sender(
        &mut self,
        from: LaneId,
        shards: &ShardSet,
        table: &Table,
        mailer: &mut Mailer,
    ) {
        let is_wanted = |held: &UnroutedWork| {
            held.from == from
                && held.work.route().is_some_and(|(slot, _)| shards.has(Shard::of(slot)))
        };
        for queue in [&mut self.returned, &mut self.queue] {
            let (taken, left) = std::mem::take(queue).into_iter().partition(is_wanted);
            *queue = left;
            for held in taken {
                mailer.post(from, returning(held.work, table, false));
            }
        }
    }

    /// Ends a client's blocking command, if it is held.
    pub fn unblock(&mut self, place: ReturnTo, how: Unblock) -> Option<Output> {
        let held = [&mut self.returned, &mut self.queue].into_iter().find_map(|queue| {
            queue.remove(queue.iter().position(|held| held.work.return_to() == Some(place))?)
        })?;
        match how {
            Unblock::Timeout => Some(Output::TimeOut(held.work)),
            Unblock::Error => Some(Output::Fail(held.work, Failure::Unblocked)),
            Unblock::Gone => None,
        }
    }

    /// Records that the client of some work from another lane has left.
    pub fn mark_abandoned(&mut self, from: LaneId, is_its: impl Fn(&Work) -> bool) {
        let all = self.returned.iter_mut().chain(&mut self.queue);
        for held in all.filter(|held| held.from == from && is_its(&held.work)) {
            held.is_abandoned = true;
        }
    }

    /// Drops the work of a peer that is unreachable.
    pub fn forget(&mut self, from: LaneId) {
        for queue in [&mut self.returned, &mut self.queue] {
            queue.retain(|held| held.from != from);
        }
    }

    pub fn set_impatient(&mut self, is_impatient: bool) {
        self.is_due |= is_impatient;
        self.is_impatient = is_impatient;
    }

    pub fn is_impatient(&self) -> bool {
        self.is_impatient
    }

    /// Has the work routed again in the next turn.
    pub fn mark_due(&mut self) {
        self.is_due = true;
        if self.count() == 0 {
            self.delays.restart();
        }
    }

    #[inline]
    pub fn is_due(&self) -> bool {
        self.count() > 0 && (self.is_due || self.urgent_from.is_some())
    }

    #[inline]
    pub fn count(&self) -> usize {
        self.returned.len() + self.queue.len()
    }

    /// Counts the work that reached this lane when it did not own the keys.
    pub fn misrouted(&self) -> u64 {
        self.misrouted
    }

    /// Counts the work that was held for too long.
    pub fn timeouts(&self) -> u64 {
        self.timeouts
    }

    fn push(&mut self, held: UnroutedWork) {
        let queue = if held.has_been_routed { &mut self.returned } else { &mut self.queue };
        queue.push_back(held);
    }
}

impl UnroutedWork {
    /// The work, if it comes from a client of this lane.
    pub fn work_of(&mut self, lane: LaneId) -> Option<&mut Work> {
        (self.from == lane).then_some(&mut self.work)
    }

    pub fn own_work(&self, lane: LaneId) -> Option<&Work> {
        (self.from == lane).then_some(&self.work)
    }

    pub fn into_work(self) -> Work {
        self.work
    }

    /// Returns the work with the time at which its wait began.
    pub fn into_waiting_work(mut self) -> Work {
        if let Some(commands) = self.work.commands_mut() {
            commands.held_since = Some(self.since);
        }
        self.work
    }

    fn new(from: LaneId, mut work: Work, returned: Option<u64>, now: Millis) -> Self {
        for request in work.commands_mut().into_iter().flat_map(|it| &mut it.requests) {
            request.redirect_to_primary();
        }
        let since = work.held_since().unwrap_or(now);
        Self { from, work, since, returned, has_been_routed: false, is_abandoned: false }
    }
}

/// Whether a command on all shards has been repeated for as long as a client can be expected to wait.
pub fn is_overdue(since: Millis, table: &Table, now: Millis) -> bool {
    now.since(since) >= table.failure_timeout().stretch(HELD_MS_MAX)
}

/// Makes the message that returns work to its sender. `is_late` means that it has waited here for long enough.
pub fn returning(work: Work, table: &Table, is_late: bool) -> LaneMessage {
    let returned = Returned { version: table.version(), is_late };
    match work {
        Work::Request(parcel) => LaneMessage::NotHome(parcel, returned),
        Work::RemoteTransaction(transaction) => {
            LaneMessage::RemoteTransactionNotHome(transaction, returned)
        }
        Work::Broadcast(_) => unreachable!("a command on all shards stays at its client's lane"),
    }
}

/// Makes the message that sends work to its owner. The time that it has been held goes with it.
fn forwarding(work: Work, since: Millis, router: Router<'_>) -> LaneMessage {
    match work {
        Work::Request(mut parcel) => {
            parcel.held_since = blocking::timeout(&parcel).is_none().then_some(since);
            router.stamp(&mut parcel);
            LaneMessage::Requests(parcel)
        }
        Work::RemoteTransaction(mut transaction) => {
            transaction.commands.held_since = Some(since);
            router.stamp(&mut transaction.commands);
            LaneMessage::RemoteTransaction(transaction)
        }
        Work::Broadcast(_) => unreachable!("a command on all shards stays at its client's lane"),
    }
}

fn running(from: LaneId, work: Work) -> Output {
    match work {
        Work::Request(parcel) => Output::RunRequest { from, parcel },
        Work::RemoteTransaction(transaction) => Output::RunTransaction { from, transaction },
        Work::Broadcast(broadcast) => Output::RunEverywhere(broadcast),
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::exec_options::ExecOptions;
    use ringlane_message::gather::{Broadcast, Recipient};

    use super::*;
    use crate::nodes::fixtures::{Cluster, HERE, PEER, describe, member, parcel, shard_of};

    const START: Millis = Millis(1000);

    fn request(line: &str) -> Work {
        Work::Request(parcel(&[(1, line)]))
    }

    /// Routes all work `ms` after `START`.
    fn route(held: &mut HeldWork, cluster: &mut Cluster, ms: u64, has_left: bool) -> Vec<String> {
        let owners = cluster.owners();
        let router = Router::new(&cluster.table, &owners);
        held.mark_due();
        let due = held.take_due().unwrap_or_default().into_iter();
        describe(due.filter_map(|it| held.route(it, router, START.plus(ms), |_| has_left)))
    }

    /// Returns a cluster in which this lane has no lease, and a key that has no owner for that reason.
    fn without_lease() -> (Cluster, String) {
        let mut cluster = Cluster::new();
        let key = cluster.key_at(HERE);
        cluster.table.set_lease(false);
        (cluster, key)
    }

    #[test]
    fn returned_work_runs_before_work_that_was_never_sent() {
        let ((mut cluster, key), mut held) = (without_lease(), HeldWork::default());
        held.hold(HERE, request(&format!("GET {key}")), START);
        let returned = Returned { version: 1, is_late: false };
        assert!(held.on_returned(HERE, request(&format!("INCR {key}")), returned, START).is_none());
        assert_eq!(route(&mut held, &mut cluster, 10, false).len(), 0);
        cluster.table.set_lease(true);
        assert_eq!(route(&mut held, &mut cluster, 20, false), ["run incr", "run get"]);
    }

    #[test]
    fn work_of_a_lost_peer_runs_before_later_work_without_a_new_epoch() {
        let (mut cluster, mut held) = (Cluster::new(), HeldWork::default());
        let key = cluster.key_at(PEER);
        held.hold(HERE, request(&format!("INCR {key}")), START);
        let mut sent = parcel(&[(1, &format!("GET {key}"))]);
        sent.requests[0].epoch = cluster.table.shard_epoch(shard_of(&key));
        assert!(held.on_returned(HERE, Work::Request(sent), TAKEN_BACK, START).is_none());
        assert_eq!(route(&mut held, &mut cluster, 10, false), ["forward get", "forward incr"]);
    }

    #[test]
    fn a_command_on_all_shards_is_held_for_as_long_as_shards_move() {
        let (mut cluster, mut held) = (Cluster::new(), HeldWork::default());
        let shard = shard_of(&cluster.key_at(PEER));
        cluster.table.set_lease(false);
        let spec = ringlane_command::table::find(b"dbsize").expect("the command exists");
        let (to, options, args) = (Recipient::Nobody, ExecOptions::default(), Vec::new());
        held.hold(
            HERE,
            Work::Broadcast(Box::new(Broadcast { to, spec, options, args, since: None })),
            START,
        );
        assert_eq!(route(&mut held, &mut cluster, 0, false).len(), 0);
        cluster.move_shard(shard, member(0));
        assert_eq!(route(&mut held, &mut cluster, HELD_MS_MAX, false).len(), 0);
        assert_eq!(route(&mut held, &mut cluster, 2 * HELD_MS_MAX, false).len(), 1);
        assert_eq!(held.timeouts(), 1);
    }

    #[test]
    fn only_blocking_commands_are_held_beyond_the_limit() {
        let ((mut cluster, key), mut held) = (without_lease(), HeldWork::default());
        for line in [format!("GET {key}"), format!("BLPOP {key} 0"), format!("BRPOP {key} 6")] {
            held.hold(HERE, request(&line), START);
        }
        assert_eq!(route(&mut held, &mut cluster, HELD_MS_MAX - 1, false).len(), 0);
        assert_eq!(route(&mut held, &mut cluster, HELD_MS_MAX, false), ["fail get Down"]);
        assert_eq!(route(&mut held, &mut cluster, 6000, false), ["time out brpop"]);
        assert_eq!((held.count(), held.timeouts()), (1, 1));
    }

    #[test]
    fn work_for_a_shard_that_has_been_down_for_long_fails_in_the_next_turn() {
        let ((mut cluster, key), mut held) = (without_lease(), HeldWork::default());
        let (owners, now) = (cluster.owners(), START.plus(crate::nodes::patience::DOWN_MS_MAX));
        held.patience_mut().follow(&owners, true, |_| false, START);
        held.hold(HERE, request(&format!("BLPOP {key} 0")), START);
        held.hold(HERE, request(&format!("GET {key}")), now);
        let (due, router) = (held.take_due().unwrap(), Router::new(&cluster.table, &owners));
        let outputs = due.into_iter().filter_map(|it| held.route(it, router, now, |_| false));
        assert_eq!(describe(outputs), ["fail get Down"]);
        assert!(held.count() == 1 && !held.is_due());
    }

    #[test]
    fn work_of_a_client_that_has_left_runs_only_after_a_short_wait() {
        let (mut cluster, mut held) = (Cluster::new(), HeldWork::default());
        let line = format!("INCR {}", cluster.key_at(PEER));
        held.hold(HERE, request(&line), START);
        assert_eq!(route(&mut held, &mut cluster, ABANDONED_MS_MIN - 1, true), ["forward incr"]);
        held.hold(HERE, request(&line), START);
        assert_eq!(route(&mut held, &mut cluster, ABANDONED_MS_MIN, true), ["fail incr Down"]);
    }

    #[test]
    fn work_of_another_lane_is_returned_as_late_after_the_limit() {
        let ((mut cluster, key), mut held) = (without_lease(), HeldWork::default());
        let mut sent = parcel(&[(1, &format!("BLPOP {key} 0"))]);
        sent.requests[0].epoch = cluster.table.shard_epoch(shard_of(&key));
        held.hold(PEER, Work::Request(sent), START);
        assert_eq!(route(&mut held, &mut cluster, 10, false).len(), 0);
        assert_eq!(route(&mut held, &mut cluster, HELD_MS_MAX, false), ["return blpop late=true"]);
    }
}
