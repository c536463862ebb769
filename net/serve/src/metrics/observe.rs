//! This module records durations on a lane: those of commands for their statistics and the slow log, and those of
//! upkeep for the events of LATENCY.

use std::collections::VecDeque;
use std::time::Duration;

use ringlane_base::LaneId;
use ringlane_command::slow::SlowCommand;
use ringlane_command::{CommandSpec, Flags};
use ringlane_io::address::Address;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer};
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_metrics::latency_events::Event;
use ringlane_settings::LiveSettings;
use ringlane_store::Store;

use crate::lane::state::{LaneConfig, LaneState};
use crate::metrics::stats::LaneStats;

impl LaneState {
    /// Notes a command of a connection of this lane that has run for so many ticks.
    #[inline]
    pub fn observe(
        &mut self,
        id: ConnectionId,
        spec: &'static CommandSpec,
        ticks: u64,
        args: &[&[u8]],
    ) {
        self.metrics.stats.slot_sampler.count_unsplit(&self.shared.slot_costs, spec, ticks, args);
        if count(&mut self.metrics.stats, &self.config, spec, ticks) {
            self.record_slow_or_hot(id, spec, ticks, args);
        }
    }

    /// Looks closely at a command that has taken `watch_ticks`.
    #[cold]
    pub fn record_slow_or_hot(
        &mut self,
        id: ConnectionId,
        spec: &'static CommandSpec,
        ticks: u64,
        args: &[&[u8]],
    ) {
        let answer = self.clients.connections.get(id).map_or(0, |it| it.replies.newest_len());
        self.note_hot_keys(spec, ticks, args, answer);
        let slow = self.slow(spec, ticks, args);
        self.log_slow(Some(id), slow);
    }

    /// Works like `observe`, for a command with very many `arguments`, of which only the `first` are given.
    pub fn observe_bulk(
        &mut self,
        id: ConnectionId,
        spec: &'static CommandSpec,
        ticks: u64,
        first: &[&[u8]],
        arguments: usize,
    ) {
        if count(&mut self.metrics.stats, &self.config, spec, ticks) {
            let slow = self.slow(spec, ticks, first).into_iter();
            let slow = slow.map(|command| command.with_total_args(arguments)).collect();
            self.log_slow(Some(id), slow);
        }
    }

    /// Records a request from lane `from` that has run for `ticks`. If it has a reply yet, `answer` gives the buffer
    /// and the position at which that reply begins.
    #[inline]
    pub fn observe_request(
        &mut self,
        from: LaneId,
        request: &Request,
        ticks: u64,
        args: &[&[u8]],
        answer: Option<(&ReplyBuffer, Mark)>,
    ) {
        self.metrics.stats.slot_sampler.count(&self.shared.slot_costs, request.spec, ticks, args);
        if count(&mut self.metrics.stats, &self.config, request.spec, ticks) {
            let answer = answer.map_or(0, |(out, from)| out.len_since(from));
            self.note_hot_keys(request.spec, ticks, args, answer);
            let slow = self.slow(request.spec, ticks, args);
            if !slow.is_empty() {
                self.tell_slow(from, request, slow);
            }
        }
    }

    /// Keys that have expired, and keys that were evicted, since the start.
    pub fn gone(&self) -> (u64, u64) {
        let stats = self.store.stats();
        (stats.expired, stats.evicted)
    }

    /// Notes the events of a slice of the store's upkeep. The pair is `gone` before the slice.
    pub fn note_upkeep(&mut self, (expired, evicted): (u64, u64), took: Duration) {
        let (expired, evicted) = (self.gone().0 - expired, self.gone().1 - evicted);
        if expired > 0 {
            self.metrics.stats.expiring_us += took.as_micros() as u64;
        }
        if expired.max(evicted) > 0 {
            let event = if evicted > expired { Event::EvictionCycle } else { Event::ExpireCycle };
            note_event(
                &mut self.metrics.stats,
                &self.store,
                &self.config.live,
                event,
                took.as_millis() as u64,
            );
        }
    }

    /// What the slow log is to have of a command that is looked at closely: the command, behind those that it has
    /// called, if it is a script. None of them takes longer than the script.
    #[cold]
    fn slow(&mut self, spec: &'static CommandSpec, ticks: u64, args: &[&[u8]]) -> Vec<SlowCommand> {
        let called =
            if spec.runs_script() { self.tasks.scripts.take_slow() } else { VecDeque::new() };
        let mut slow: Vec<SlowCommand> = called
            .into_iter()
            .filter(|call| {
                note_slow(&mut self.metrics.stats, &self.store, &self.config, call.spec, call.ticks)
            })
            .collect();
        if note_slow(&mut self.metrics.stats, &self.store, &self.config, spec, ticks) {
            slow.push(SlowCommand::new(spec, args, self.store.now().wall, ticks));
        }
        slow
    }

    /// Tells the lane of the connection, which knows the client, of slow commands.
    #[cold]
    fn tell_slow(&mut self, from: LaneId, request: &Request, commands: Vec<SlowCommand>) {
        match request.return_to {
            ReturnTo::Place { connection, .. } if from != self.lane => {
                self.exchange.mailer.post(from, LaneMessage::Slow { connection, commands });
            }
            ReturnTo::Place { connection, .. } => self.log_slow(Some(connection), commands),
            ReturnTo::Part { .. } | ReturnTo::Slice { .. } => self.log_slow(None, commands),
        }
    }

    /// Adds entries to the slow log. Without the connection, which may have gone, the address is
    /// 0.0.0.0:0.
    #[cold]
    pub fn log_slow(&mut self, id: Option<ConnectionId>, commands: Vec<SlowCommand>) {
        let limit = self.config.live.slowlog_max_len;
        let session = id.and_then(|id| self.clients.connections.get(id)).map(|it| &it.session);
        let (peer, name) =
            session.map_or((Address::NOWHERE, &b""[..]), |it| (it.client(), &it.name));
        for command in commands {
            self.metrics.stats.slowlog.push(command, &peer, name, limit);
        }
    }
}

/// Notes the event of a command that was slow. True if it belongs into the slow log as well.
#[cold]
fn note_slow(
    stats: &mut LaneStats,
    store: &Store,
    config: &LaneConfig,
    spec: &'static CommandSpec,
    ticks: u64,
) -> bool {
    let fast = spec.flags.contains(Flags::FAST);
    let event = if fast { Event::FastCommand } else { Event::Command };
    note_event(stats, store, &config.live, event, ticks / config.ticks_per_us / 1000);
    ticks >= config.slow_ticks && !spec.flags.contains(Flags::SKIP_SLOWLOG)
}

/// Keeps an event that took so many milliseconds, if that is long.
fn note_event(
    stats: &mut LaneStats,
    store: &Store,
    live: &LiveSettings,
    event: Event,
    milliseconds: u64,
) {
    let threshold = live.latency_monitor_threshold_ms;
    if threshold.is_some_and(|threshold| milliseconds >= threshold) {
        stats.events.note(event, store.now().wall.seconds(), milliseconds);
    }
}

/// Counts a command. True if it is to be looked at closely.
#[inline]
fn count(
    stats: &mut LaneStats,
    config: &LaneConfig,
    spec: &'static CommandSpec,
    ticks: u64,
) -> bool {
    stats.count(spec, 1, ticks, config.live.latency_tracking);
    ticks >= config.watch_ticks
}
