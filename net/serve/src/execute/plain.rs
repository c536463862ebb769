//! This is the fast path for single-key commands (`Flags::PLAIN`) outside transactions and tracking, which are nearly
//! all commands. They run on this lane or go into the block for their key's lane. The checks on a client are made once
//! for a run of its commands. `dispatch` would treat each of them the same way, and handles everything else in a batch.
//! In a cluster, the key's lane may be on another node.

mod forwarding;

use ringlane_base::{LaneId, Owners, Shard};
use ringlane_cluster_copies::Level;
use ringlane_command::cold::{ValueUse, value_use};
use ringlane_command::{Args, CommandSpec, Flags, RoutedKey};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::{ConnectionId, Ring};
use ringlane_message::exec_options::{ExecOptions, Outcome};
use ringlane_message::gather::Gathers;
use ringlane_message::mailer::Mailer;
use ringlane_message::waits::QueueId;
use ringlane_session::DataUse;
use ringlane_store::{AccessOptions, Asked, ClassUses, Classes, KEYS_AHEAD, Key, Store};

use crate::access::{check, login};
use crate::caching::hot_copies::HotCopies;
use crate::caching::policy::{class_level, overtakes_read};
use crate::clients::connection::{Connection, Phase};
use crate::clients::role_port;
use crate::cold::fetches::Fetches;
use crate::cold::writers::Write;
use crate::execute::batch::{Action, ArgumentBuffer, Batch, Planned, PrefetchKey, TIMED_GROUP_MAX};
use crate::execute::call::Target;
use crate::execute::checks::{ClientChecks, LaneChecks};
use crate::execute::dispatch::{note_for_leases, options_of};
use crate::execute::obstacles::{Candidate, may_have_obstacle};
use crate::execute::refusals::awaits_upgrade;
use crate::execute::replica_reads::{Placement, Router, concerns};
use crate::execute::run::run_here;
use crate::execute::unfinished::Unfinished;
use crate::lane::state::{LaneState, LaneTasks};
use crate::memory::connections::ClientMemory;
use crate::memory::connections::SMALL_BYTES;
use crate::metrics::stats::LaneStats;
use crate::nodes::role::Role;
use crate::nodes::state::Nodes;
use crate::replies::allowance::Depths;
use crate::replies::owner;
use crate::shared::state::Shared;
use crate::wait::key_watchers::KeyWatchers;
use forwarding::{RoutedCommand, forward};

/// The cached result of the checks on the current client. It is valid until a command may have changed the client.
struct CheckedClient {
    connection: ConnectionId,
    /// The options for the client's plain commands, or None if it needs one of the `ClientChecks`.
    fast_path_options: Option<ExecOptions>,
}

/// The state of a batch while its commands run.
pub(super) struct BatchRun<'a> {
    pub batch: &'a Batch,
    pub ring: &'a Ring,
    pub unfinished: &'a mut Unfinished,
    checked: Option<CheckedClient>,
    asked: Asked,
    /// The time at which the batch began to run, in clock ticks.
    begun: u64,
    /// The time at which the latest command ended, in clock ticks.
    ended: u64,
}

impl<'a> BatchRun<'a> {
    pub fn new(batch: &'a Batch, unfinished: &'a mut Unfinished, ring: &'a Ring) -> Self {
        let now = clock::ticks();
        Self { batch, ring, unfinished, checked: None, asked: batch.asked, begun: now, ended: now }
    }

    /// Prefetches the keys of the next few commands, starting at position `at`.
    #[inline]
    pub fn prefetch_from(&mut self, store: &Store, at: usize) {
        let is_near = |named: &PrefetchKey| (named.command as usize) < at + KEYS_AHEAD;
        store.fetch_near(&mut self.asked, &self.batch.keys, PrefetchKey::place, is_near);
    }

    /// Records the end of a command, and returns the clock ticks since the previous one ended.
    #[inline]
    pub fn end_command(&mut self) -> u64 {
        let now = clock::ticks();
        now.wrapping_sub(std::mem::replace(&mut self.ended, now))
    }

    /// Returns the clock ticks from the start of the batch to the end of the latest command.
    #[inline]
    pub fn taken(&self) -> u64 {
        self.ended.wrapping_sub(self.begun)
    }

    /// Discards the cached checks before a command that may change its client or the lane.
    pub fn forget(&mut self) {
        self.checked = None;
    }
}

/// Why a group of consecutive calls of the same command has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// The next command is a different one, or the group has reached its maximum size.
    OfGroup,
    /// The next command needs the general path.
    NeedsGeneralPath,
    /// The last command has side effects that must be handled first.
    Interrupted,
}

/// The result of running a group of consecutive calls of the same command.
struct GroupResult {
    /// The number of commands that have run or been forwarded.
    done: usize,
    /// A bit mask of the commands that have run on this lane.
    here: u64,
    end: End,
}

/// A command whose side effects must be handled before the fast path continues.
struct Interrupted<'a> {
    command: &'a Planned,
    spec: &'static CommandSpec,
    /// The command's duration, if it reaches the threshold for the slow log or HOTKEYS.
    slow_ticks: Option<u64>,
}

impl LaneState {
    /// Runs the batch's commands from position `from` until one needs the general path, and returns that command's
    /// position.
    pub(super) fn run_plain(&mut self, run: &mut BatchRun<'_>, from: usize) -> usize {
        let mut next = from;
        while let Some(command) = run.batch.commands.get(next)
            && command.plain().is_some()
            && let Some(options) = self.fast_path_options(command, run)
        {
            let ran = self.run_plain_for_client(run, next, &options);
            if ran == 0 {
                break;
            }
            next += ran;
        }
        next
    }

    /// Returns the options for a plain command, or None if the state of its client or of the lane rules out the fast
    /// path.
    #[inline]
    fn fast_path_options(
        &mut self,
        command: &Planned,
        run: &mut BatchRun<'_>,
    ) -> Option<ExecOptions> {
        // A replica always needs the role check, but it may still answer reads on the fast path.
        let checks = LaneChecks::of(self);
        let needs_role_check =
            checks.needs_role_check && self.cluster.role_check.role().other_primary().is_none();
        if (LaneChecks { needs_role_check, ..checks }).any() || run.unfinished.is_cut(command) {
            return None;
        }
        if self.watchers.pubsub.has_run() {
            self.end_run();
        }
        let id = command.connection;
        if run.checked.as_ref().is_none_or(|known| known.connection != id) {
            run.checked = Some(self.check_client(id));
        }
        run.checked.as_ref().and_then(|known| known.fast_path_options)
    }

    fn check_client(&mut self, id: ConnectionId) -> CheckedClient {
        login::refresh(self, id);
        let connection = self.clients.connections.get(id).filter(|it| !ClientChecks::of(it).any());
        let limits = self.config.handler_limits;
        let fast_path_options = connection.map(|connection| {
            connection.session.uses_primary |=
                self.cluster.role_check.role() == Role::Primary && connection.session.authenticated;
            options_of(connection, self.lane, None, limits)
        });
        CheckedClient { connection: id, fast_path_options }
    }

    /// Runs one client's consecutive plain commands from position `from`. Returns their number, which is 0 if the first
    /// needs the general path.
    #[inline(never)]
    #[allow(clippy::too_many_lines, reason = "it is the loop of the fast path")]
    fn run_plain_for_client(
        &mut self,
        run: &mut BatchRun<'_>,
        from: usize,
        options: &ExecOptions,
    ) -> usize {
        let BatchRun { batch, ring, .. } = *run;
        let Planned { connection: id, source, .. } = batch.commands[from];

        let (batch_ticks, watch_ticks) = (self.config.batch_ticks, self.config.watch_ticks);
        let (keeps_latency, lenders) = (self.config.live.latency_tracking, lenders(self, options));
        let Self { clients, cluster, store, .. } = self;
        let Some(connection) = clients.connections.get(id) else { return 0 };
        let depths = clients.client_memory.depths(self.exchange.mailer.requests_made(), 1);
        clients.client_memory.tell(connection);
        let router = concerns(&connection.session, &cluster.role_check, cluster.nodes.is_some())
            .then(|| Router::new(&mut cluster.replica_reads, self.lane, &cluster.role_check));
        let may_run = cluster.role_check.admits_all() || router.is_some();
        if connection.phase != Phase::Open || connection.is_memory_constrained || !may_run {
            return 0;
        }
        // Commands are timed in groups if the slow log's threshold exceeds a batch's time budget. A plain command then
        // reaches it only if the machine has stalled, so it does not matter which one is logged.
        let together = if watch_ticks > batch_ticks { TIMED_GROUP_MAX } else { 1 };
        store.set_access_options(options.access_options);
        let (mut next, mut interrupted, mut room) = (from, None, ArgumentBuffer::new());

        let mut client = Client {
            cold: ColdChecks::of(store, &self.storage.fetches, self.lane, id),
            copies: self.storage.caching.hot_copies(),
            lenders: if router.is_none() { lenders } else { 0 },
            has_checks: has_checks(store.classes(), connection),
            output_max: output_max_of(&clients.client_memory, connection),
            reply_bytes_max: clients.client_memory.reply_bytes_max(),
            window: connection.window(),
            depths,
            is_node_full: self.budget.is_node_full,
            router,
            store,
            connection,
            stats: &mut self.metrics.stats,
            owed_limit: self.exchange.mailer.owed_limit(),
            lane: self.lane,
            mailer: &mut self.exchange.mailer,
            gathers: &mut self.exchange.gathers,
            key_watchers: &self.watchers.key_watchers,
            tasks: &self.tasks,
            owners: &cluster.owners,
            options,
            batch,
            source,
            input: batch.input(source, ring),
            spread: cluster.nodes.as_deref().filter(|_| cluster.is_spread),
        };

        while let rest @ [command, ..] = &batch.commands[next..]
            && command.source == source
            && let Some(spec) = command.plain()
            && !awaits_upgrade(client.spread, spec)
        {
            run.prefetch_from(client.store, next);
            let GroupResult { done, here, end } = client.run_group(spec, rest, together, &mut room);
            if done == 0 {
                break;
            }
            next += done;
            let ticks = run.end_command();
            client.connection.session.last_command = Some(spec.id);
            if self.storage.disk.holds_replies() {
                client.connection.replies.note_data_use(DataUse::of(spec));
            }
            // A command that is forwarded is counted where it runs.
            if here > 0 {
                client.count(&self.shared, spec, &rest[..done], here, ticks, keeps_latency);
                client.connection.mark_dirty(&mut clients.dirty);
            }
            let slow_ticks = (here > 0 && ticks >= watch_ticks).then_some(ticks);
            if slow_ticks.is_some() || run.taken() > batch_ticks || end == End::Interrupted {
                interrupted = Some(Interrupted { command: &rest[done - 1], spec, slow_ticks });
            }
            if interrupted.is_some() || end == End::NeedsGeneralPath {
                break;
            }
        }
        store.set_access_options(AccessOptions::default());
        connection.session.commands += (next - from) as u64;
        interrupted.inspect(|it| self.apply_side_effects(run, it));
        next - from
    }

    /// Handles the side effects of a command: changed keys, the slow log and the batch's time budget.
    #[cold]
    fn apply_side_effects(&mut self, run: &mut BatchRun<'_>, interrupted: &Interrupted<'_>) {
        let Interrupted { command, spec, slow_ticks } = *interrupted;
        self.end_access(None);
        if let Some(ticks) = slow_ticks {
            let mut room = ArgumentBuffer::new();
            let (slices, _) = run.batch.arguments(command, run.ring, &mut room);
            self.record_slow_or_hot(command.connection, spec, ticks, slices);
        }
        if self.clients.must_pause(command.connection) || run.taken() > self.config.batch_ticks {
            run.unfinished.cut_for_time(command, &mut self.metrics.stats);
        }
    }
}

/// The checks that a client's plain commands need because of a cold file or compressed values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColdChecks {
    None,
    /// No value has to be fetched, but the turn's time for decompression may run out.
    Time,
    EachKey,
    /// An earlier command waits for the disk on this lane.
    Queued,
}

impl ColdChecks {
    #[inline]
    fn of(store: &Store, fetches: &Fetches, lane: LaneId, connection: ConnectionId) -> Self {
        if !store.encodes_values() {
            Self::None
        } else if fetches.queues().contains(QueueId::of_connection(lane, connection)) {
            Self::Queued
        } else if store.may_fetch() {
            Self::EachKey
        } else {
            Self::Time
        }
    }

    /// Whether a command may have to wait. `dispatch` decides whether it does.
    #[inline(always)]
    fn needs_dispatch(
        self,
        store: &mut Store,
        connection: &Connection,
        spec: &CommandSpec,
        target: Target,
        routed: Option<&RoutedKey>,
        words: &[&[u8]],
    ) -> bool {
        self != Self::None && self.may_wait(store, connection, spec, target, routed, words)
    }

    #[inline(never)]
    fn may_wait(
        self,
        store: &mut Store,
        connection: &Connection,
        spec: &CommandSpec,
        target: Target,
        routed: Option<&RoutedKey>,
        words: &[&[u8]],
    ) -> bool {
        // Once the time for decompression is used up, commands go to `dispatch`, which checks the time budget after
        // each one.
        let lacks_time = store.compression().is_time_over();
        if lacks_time || self == Self::Time {
            return lacks_time;
        }
        let args = Args::new(words, &[]);
        if Write::of(&connection.session, spec, args)
            .is_some_and(|write| write.lags(store) || (write.is_import && store.cold().is_on()))
        {
            return true;
        }
        let (Target::Here, Some(&RoutedKey { slot, hash, .. })) = (target, routed) else {
            return false;
        };
        store.spill_all();
        let key = Key { bytes: words[1], slot, hash, database: connection.session.database };
        self == Self::Queued
            || (value_use(spec, args) == ValueUse::Bytes && !store.is_readable(&key))
    }
}

/// One client, with the parts of the lane that its plain commands need.
struct Client<'a> {
    /// Set if the client reads from replicas.
    router: Option<Router<'a>>,
    copies: &'a mut HotCopies,
    /// The client's GETs for lanes with a lower index than this may use hot copies, or share one request. It is the
    /// node's number of lanes, or 0 if neither is allowed.
    lenders: usize,
    /// Whether `needs_dispatch` has to check each command.
    has_checks: bool,
    cold: ColdChecks,
    store: &'a mut Store,
    connection: &'a mut Connection,
    stats: &'a mut LaneStats,
    mailer: &'a mut Mailer,
    gathers: &'a mut Gathers<LaneState>,
    lane: LaneId,
    /// Once the client has this many outstanding replies, even commands on this lane's keys go through a block, so that
    /// they keep their order (`Mailer::owed_limit`).
    owed_limit: usize,
    key_watchers: &'a KeyWatchers,
    tasks: &'a LaneTasks,
    owners: &'a Owners,
    options: &'a ExecOptions,
    batch: &'a Batch,
    /// The index of the client's source in the batch. `input` holds its bytes.
    source: u32,
    input: &'a [u8],
    /// The output length at which the fast path stops, so that the client's memory is accounted for.
    output_max: usize,
    /// A read whose reply copies more than this needs the general path, which defers it.
    reply_bytes_max: usize,
    /// The number of outstanding replies at which the fast path stops.
    window: usize,
    depths: Depths,
    is_node_full: bool,
    /// The lane's cluster state, if the layout is `spread`.
    spread: Option<&'a Nodes>,
}

impl<'a> Client<'a> {
    /// Runs or forwards the leading commands that belong to this client and are calls of the command `spec`. At most
    /// `count_max` run here.
    #[inline(always)]
    #[allow(clippy::too_many_lines, reason = "it is the loop of the fast path")]
    fn run_group(
        &mut self,
        spec: &'static CommandSpec,
        commands: &[Planned],
        count_max: usize,
        room: &mut ArgumentBuffer<'a>,
    ) -> GroupResult {
        if self.is_node_full && spec.flags.contains(Flags::DENYOOM) {
            return GroupResult { done: 0, here: 0, end: End::NeedsGeneralPath };
        }
        let (mut here, has_obstacles) = (0, may_have_obstacle(spec, self.store, self.tasks));
        let group = &commands[..commands.len().min(count_max)];
        for (done, command) in group.iter().enumerate() {
            let Self { store, connection, options, .. } = self;
            let before = |end| GroupResult { done, here, end };
            let behind = |here| GroupResult { done: done + 1, here, end: End::Interrupted };
            // The fields are borrowed, because copying them with other widths than they were written with would stall
            // the CPU.
            let Action::Command { spec: its, target, routed } = &command.action else {
                return before(End::OfGroup);
            };
            if !std::ptr::eq(*its, spec) || command.source != self.source || command.has_blobs() {
                return before(End::OfGroup);
            }
            let words = self.batch.small_arguments(self.input, command, room);
            if self.has_checks && needs_dispatch(store.classes(), command, words, connection) {
                return before(End::NeedsGeneralPath);
            }
            let is_diverted =
                *target == Target::Here && connection.replies.places_waiting() >= self.owed_limit;
            let mut target = if is_diverted { Target::Lane(self.lane) } else { *target };
            if let (Some(router), Some(key)) = (&mut self.router, routed) {
                match router.place_plain(connection, spec, key.slot, words[1], store.classes()) {
                    Placement::Usual => {}
                    Placement::Replica(Target::Lane(lane), age) => {
                        let options = ExecOptions { at_replica: Some(age), ..**options };
                        let command = RoutedCommand { spec, routed: *routed, depths: self.depths };
                        forward(self.mailer, connection, lane, None, command, &options, words);
                        if connection.replies.places_waiting() >= self.window {
                            return behind(here);
                        }
                        continue;
                    }
                    Placement::Replica(here, _) => target = here,
                    Placement::Waits => return before(End::NeedsGeneralPath),
                }
            }
            if self.cold.needs_dispatch(store, connection, spec, target, routed.as_ref(), words) {
                return before(End::NeedsGeneralPath);
            }
            let args = Args::new(words, &[]);
            let candidate = || {
                let (routed, database) = (*routed, options.database);
                Candidate { spec, args, routed, database, level: Level::Async }
            };
            match target {
                Target::Here
                    if !has_obstacles || candidate().obstacle(store, self.tasks).is_none() => {}
                Target::Lane(lane)
                    if (is_diverted || connection.session.port_kind != PortKind::Lane)
                        && lane != LaneId::NOBODY =>
                {
                    if self.owed_limit <= 1
                        && commands.get(done + 1).is_some_and(|it| it.source == self.source)
                        && self.router.is_none()
                        && connection.session.port_kind != PortKind::Lane
                        && let Some(run) = self.forward_run(
                            spec,
                            &if count_max > 1 { commands } else { group }[done..],
                            room,
                        )
                    {
                        return GroupResult {
                            done: done + run.done,
                            here: here | run.here << done,
                            ..run
                        };
                    }
                    let words = self.batch.small_arguments(self.input, command, room);
                    here |= u64::from(self.copy_or_forward(lane, spec, *routed, words)) << done;
                    if self.must_stop_forwarding(here) {
                        return behind(here);
                    }
                    continue;
                }
                _ => return before(End::NeedsGeneralPath),
            }
            if let Some(routed) = routed.filter(|_| self.spread.is_some() && spec.may_replicate()) {
                // A later WAIT waits for the replicas of the shards that the client has written to.
                connection.session.written.insert(Shard::of(routed.slot));
                self.spread.inspect(|it| it.prefetch_replica(Shard::of(routed.slot)));
            }
            let out = connection.replies.reply_target();
            let mark = out.mark();
            match run_here(store, spec, args, *routed, options, None, out) {
                Outcome::Fine => {
                    if out.bytes.len() - mark.bytes_before() > self.reply_bytes_max
                        && owner::is_repeatable(spec)
                        && owner::discard_reply(store, spec, out, mark)
                    {
                        return before(End::NeedsGeneralPath);
                    }
                }
                Outcome::Failed => self.stats.failed(spec.id, &out.bytes[mark.bytes_before()..]),
                Outcome::Offload => return before(End::NeedsGeneralPath),
            }
            connection.replies.reply_written(mark);
            here |= 1 << done;
            if connection.replies.len() >= self.output_max || self.key_watchers.is_touched(store) {
                return behind(here);
            }
        }
        GroupResult { done: group.len(), here, end: End::OfGroup }
    }

    /// Counts commands that were timed together. `here` is a bit mask of those that have run on this lane.
    #[inline(always)]
    fn count(
        &mut self,
        shared: &Shared,
        spec: &CommandSpec,
        commands: &[Planned],
        here: u64,
        ticks: u64,
        keeps_latency: bool,
    ) {
        self.stats.count(spec, here.count_ones().into(), ticks, keeps_latency);
        if self.stats.slot_sampler().is_due(ticks) {
            sample_slots(self.stats, shared, commands, here, ticks);
        }
    }
}

/// Samples the cost per slot of the commands that the bit mask `here` selects.
#[cold]
fn sample_slots(
    stats: &mut LaneStats,
    shared: &Shared,
    commands: &[Planned],
    here: u64,
    ticks: u64,
) {
    let slots = commands.iter().enumerate().map(|(at, command)| {
        let Action::Command { routed, .. } = command.action else { return None };
        routed.filter(|_| here & 1 << at != 0).map(|key| key.slot)
    });
    stats.slot_sampler().sample_run(&shared.slot_costs, ticks, slots);
}

/// Returns the output length at which the fast path stops, so that the client's memory is accounted for.
#[inline]
fn output_max_of(memory: &ClientMemory, connection: &Connection) -> usize {
    if !memory.is_bounded() {
        return usize::MAX;
    }
    (connection.counted.total() + SMALL_BYTES).saturating_sub(connection.pending_send.waiting())
}

/// Returns the node's number of lanes if GETs may use hot copies or share a request, and otherwise 0.
#[inline]
fn lenders(state: &LaneState, options: &ExecOptions) -> usize {
    let has_lease = state.cluster.nodes.as_ref().is_none_or(|nodes| nodes.may_write());
    let is_on = state.config.live.hot_copies && !state.metrics.counts_hot_keys;
    if is_on && has_lease && options.access_options.marks_used { state.shared.lanes() } else { 0 }
}

/// Whether each of the client's commands has to be checked against its rights or the policies of classes.
#[inline]
fn has_checks(classes: &Classes, connection: &Connection) -> bool {
    !connection.session.is_unrestricted
        || connection.session.is_of_replica()
        || has_policies(classes, connection)
}

#[inline]
fn has_policies(classes: &Classes, connection: &Connection) -> bool {
    classes.uses(ClassUses::CONSISTENCY | ClassUses::FILLS)
        || connection.late_reads.has_unconfirmed()
}

/// Whether a command must be refused, or the class of its key requires the general path.
#[inline(never)]
fn needs_dispatch(
    classes: &Classes,
    Planned { action, .. }: &Planned,
    words: &[&[u8]],
    connection: &mut Connection,
) -> bool {
    let Action::Command { spec, routed, .. } = *action else { return true };
    if !check::permits(&connection.session, spec, words, classes)
        || (classes.uses(ClassUses::LEASES) && note_for_leases(connection, action))
        || role_port::refusal(&connection.session, spec).is_some()
    {
        return true;
    }
    let (args, is_owed) = (Args::new(words, &[]), connection.replies.places_waiting() > 0);
    has_policies(classes, connection) && {
        let (database, level) = (connection.session.database, class_level(classes, spec, args));
        Candidate { spec, args, routed, database, level }.has_delayed_reply(classes)
            || overtakes_read(classes, spec, args, &mut connection.late_reads, is_owed)
    }
}
