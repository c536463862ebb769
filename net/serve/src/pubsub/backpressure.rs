//! This file holds back whoever would add to a full queue of messages (`ringlane_pubsub::queues`): a client's next
//! command, the next slice of a bulk command, expiry, or the clients of another node. After a wait, one command or
//! slice runs in any case, so that a busy client cannot starve the others.

use ringlane_base::{Database, LaneId};
use ringlane_command::{Args, CommandSpec, Flags, Keys, Run, ServeCommand};
use ringlane_message::notes::{Load, Note, Signal, Source};
use ringlane_session::DataUse;
use ringlane_store::NoticeClasses;

use crate::clients::connection::Connection;
use crate::clients::parked::{Reason, Wait};
use crate::execute::call::{Admission, Call, Stop, Target};
use crate::lane::state::{LaneState, LaneWatchers};
use crate::pubsub::commands::published_kind;
use crate::pubsub::losses;
use crate::pubsub::waits::{Backpressure, RoomWait};

#[inline]
pub fn is_due(LaneWatchers { backpressure, pubsub, .. }: &LaneWatchers) -> bool {
    pubsub.queues().has_news()
        || (backpressure.is_on && backpressure.reviewed != Some(pubsub.queues().openings()))
}

/// Runs before the commands of a turn. Returns whether a wait of expiry may have ended.
#[inline]
pub fn begin_turn(state: &mut LaneState) -> bool {
    let queues = state.watchers.pubsub.queues();
    (state.watchers.backpressure.is_on || queues.is_any_full() || queues.has_news())
        && review(state)
}

/// Runs at the end of a turn, and wakes the lanes for which it has made room or lost messages.
#[inline]
pub fn end_turn(state: &mut LaneState) {
    for lane in state.watchers.pubsub.queues_mut().take_lanes_to_wake() {
        // The lane may be about to sleep, so it is woken in any case. Other senders then need not wake it again.
        state.shared.lines[lane.index()].doze.take_sleeper();
        state.shared.wake(lane);
    }
}

#[cold]
fn review(state: &mut LaneState) -> bool {
    losses::disconnect(state);
    let queues = state.watchers.pubsub.queues();
    queues.await_opening();
    let openings = queues.openings();
    let has_changed = state.watchers.backpressure.reviewed.replace(openings) != Some(openings);
    if has_changed {
        end_waits(state);
    }
    let Backpressure { is_on, bulk_commands, owed, pauses, .. } = &mut state.watchers.backpressure;
    *is_on = state.watchers.pubsub.queues().is_any_full()
        || state.clients.parked.count(Reason::Messages) > 0
        || !(bulk_commands.is_empty() && owed.is_empty() && pauses.is_empty());
    has_changed || !*is_on
}

fn end_waits(state: &mut LaneState) {
    let Backpressure { bulk_commands, owed, pauses, .. } = &mut state.watchers.backpressure;
    let queues = state.watchers.pubsub.queues();
    let is_over = |wait| match wait {
        RoomWait::Queue(wait) => queues.is_over(wait),
        RoomWait::Peer(number) => pauses.iter().all(|it| it.2 != number),
    };
    for (peer, signal, _) in owed.extract_if(.., |it| queues.is_over(it.2)) {
        state.exchange.mailer.post_note(peer, Note::Signal(signal));
    }
    for (index, _) in bulk_commands.extract_if(.., |it| is_over(it.1)) {
        state.tasks.bulk_commands.end_wait_for_room(index);
    }
    let has_room = |wait| matches!(wait, Wait::Messages(wait) if is_over(wait));
    for id in
        state.clients.parked.unpark_if(Reason::Messages, &mut state.clients.connections, has_room)
    {
        state.mark_ready(id);
        state.clients.resume.push(id);
    }
}

pub fn does_expiry_wait(LaneWatchers { backpressure, pubsub, .. }: &LaneWatchers) -> bool {
    backpressure.is_on && pubsub.queues().wait_for(&[Source::Expiry]).is_some()
}

/// Whether the request links are not read. Before protocol 6, nothing else slows down another node.
#[inline]
pub fn do_links_wait(state: &LaneState) -> bool {
    // `Source::Links` is missing, because two nodes would otherwise wait for each other.
    const SOURCES: &[Source] =
        &[Source::Clients, Source::Scripts, Source::Keyspace, Source::Keyevent, Source::Bursts];
    state.watchers.backpressure.is_on
        && !has_signals(state)
        && state.watchers.pubsub.queues().wait_for(SOURCES).is_some()
}

fn has_signals(state: &LaneState) -> bool {
    state.cluster.nodes.as_ref().is_some_and(|it| it.speaks(6))
}

fn sources_of(load: Load) -> &'static [Source] {
    match load {
        Load::Scripts => &[Source::Scripts, Source::Links],
        Load::Writes => &[Source::Keyspace, Source::Keyevent, Source::Bursts],
    }
}

fn wait_of_call(state: &LaneState, connection: &Connection, call: &Call<'_>) -> Option<RoomWait> {
    let Call { spec, target, args, .. } = *call;
    let queues = state.watchers.pubsub.queues();
    if !spec.flags.contains(Flags::ADMIN)
        && let Some(wait) = queues.wait_for(&[Source::Monitor])
    {
        return Some(RoomWait::Queue(wait));
    }
    match &connection.transaction {
        Some(_) if connection.queues(spec) => None,
        Some(transaction) if spec.flags.contains(Flags::RUNS_QUEUED) => {
            transaction.writing().find_map(|(spec, words)| {
                wait_of(state, spec, Args::new(&words, &[]), Target::Several, transaction.database)
            })
        }
        // The command that WITH wraps has not been looked up yet.
        _ if matches!(spec.run, Run::Serve(ServeCommand::With)) => [Load::Scripts, Load::Writes]
            .into_iter()
            .find_map(|it| wait_of_load(state, Target::Several, it)),
        _ => wait_of(state, spec, args, target, connection.session.database),
    }
}

fn wait_of(
    state: &LaneState,
    spec: &CommandSpec,
    args: Args<'_>,
    target: Target,
    database: Database,
) -> Option<RoomWait> {
    let pubsub = &state.watchers.pubsub;
    if let Some(kind) = published_kind(spec) {
        return pubsub.wait_of_message(kind, args.get(1)?).map(RoomWait::Queue);
    }
    if let Some(wait) = wait_of_load(state, target, Load::Scripts)
        && state.tasks.may_publish(spec, args)
    {
        return Some(wait);
    }
    if !may_notify(state, spec) {
        return None;
    }
    if !matches!(spec.keys, Keys::First) || target == Target::Several || is_remote(state, target) {
        return wait_of_load(state, target, Load::Writes);
    }
    pubsub.wait_of_change(database, args.get(1)?).map(RoomWait::Queue)
}

fn wait_of_load(state: &LaneState, target: Target, load: Load) -> Option<RoomWait> {
    let LaneWatchers { backpressure, pubsub, .. } = &state.watchers;
    let here = pubsub.queues().wait_for(sources_of(load)).filter(|_| !is_remote(state, target));
    here.map(RoomWait::Queue).or_else(|| backpressure.wait_for_peer(target, load))
}

fn is_remote(state: &LaneState, target: Target) -> bool {
    matches!(target, Target::Lane(lane) if lane.index() >= state.shared.lanes())
}

fn may_notify(state: &LaneState, spec: &CommandSpec) -> bool {
    match DataUse::of(spec) {
        DataUse::None => false,
        DataUse::Reads => state.store.is_noticed(NoticeClasses::KEY_MISS),
        DataUse::Writes => true,
    }
}

impl LaneState {
    /// Parks the connection if its command may add to a full queue.
    #[cold]
    pub fn park_for_messages(&mut self, call: &Call<'_>) -> Admission {
        let connection = self.clients.connections.at(call.connection.index as usize);
        let wait = connection
            .filter(|it| it.session.authenticated && !it.has_waited_for_room)
            .and_then(|it| wait_of_call(self, it, call));
        let connection = self.clients.connections.running(call.connection);
        connection.has_waited_for_room = wait.is_some();
        let Some(wait) = wait else { return Ok(()) };
        self.clients.parked.park(connection, Wait::Messages(wait));
        Err(Stop::Parked)
    }

    /// Returns true if the next slice of a bulk command has to wait. The command is then scheduled again later.
    #[inline]
    pub fn hold_bulk_command(&mut self, index: u32, spec: &CommandSpec) -> bool {
        let may_wait = self.watchers.backpressure.is_on && may_notify(self, spec);
        let wait = may_wait.then(|| wait_of_load(self, Target::Slices, Load::Writes)).flatten();
        self.watchers.backpressure.bulk_commands.extend(wait.map(|wait| (index, wait)));
        wait.is_some()
    }

    /// Lets a peer send more messages, now or once there is room.
    pub fn answer_mark(&mut self, peer: LaneId) {
        let LaneWatchers { backpressure, pubsub, .. } = &mut self.watchers;
        if backpressure.is_on
            && let Some(wait) = pubsub.queues().wait_for(&[Source::Clients])
        {
            backpressure.owe(peer, Signal::Passed, wait);
        } else {
            self.exchange.mailer.post_note(peer, Note::Signal(Signal::Passed));
        }
    }

    /// Asks a peer that has sent requests to hold back those that may add to a full queue.
    #[cold]
    pub fn pause_peer(&mut self, peer: LaneId) {
        for load in [Load::Scripts, Load::Writes] {
            if has_signals(self)
                && let Some(wait) = self.watchers.pubsub.queues().wait_for(sources_of(load))
                && self.watchers.backpressure.owe(peer, Signal::Resume(load), wait)
            {
                self.exchange.mailer.post_note(peer, Note::Signal(Signal::Pause(load)));
            }
        }
    }
}
