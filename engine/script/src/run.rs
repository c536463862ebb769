//! Runs the commands that one execution of a script calls, and decides what they may do on which store. It does not
//! depend on Lua.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use ringlane_base::{ClientId, Database, Slot};
use ringlane_command::caching::check_write;
use ringlane_command::cold::{Availability, Reading, TOO_MUCH_COLD_DATA};
use ringlane_command::compressed::exceeds_decompression_limit;
use ringlane_command::keys::keyspace::filtered_handler;
use ringlane_command::lookups::look_up;
use ringlane_command::slow::SlowCommand;
use ringlane_command::spec::Handler;
use ringlane_command::{
    Access, Args, CommandError, CommandSpec, CommandStats, Context, ErrorCodes, Flags,
    HandlerLimits, Lookups, Merge, Reply, RoutedKey, Run as Runs, ServeCommand, Waiting, merge,
    parse, table,
};
use ringlane_store::{Key, Reads, Store};
use smallvec::SmallVec;

use crate::direct_calls::{DirectCall, LaneStores};
use crate::listing::Listing;
use crate::published::{Published, Unsent};
use crate::rights::Rights;
use crate::tape::Tape;
use crate::undeclared_keys::{Needs, OnScratch, Permission, SlotAccess, Touched};
use crate::watch::Clocks;

/// Arguments of a command that a script calls.
pub type Slices<'a> = SmallVec<&'a [u8], 16>;

/// The kind of store on which a script runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreKind {
    /// The lane's own store.
    Lane,
    /// A temporary store with only the script's keys, for a script that spans several lanes.
    Scratch,
}

/// The keys that a script may access.
#[derive(Debug)]
pub struct KeyScope {
    pub place: StoreKind,
    /// The declared keys, if the script runs on a scratch store. If it runs on a lane's store, this is empty and
    /// `slots` has their slots instead. Both lists are sorted.
    pub keys: Vec<Box<[u8]>>,
    pub slots: SmallVec<Slot, 8>,
    /// Whether the lane owns all slots.
    pub alone: bool,
    /// Whether the script may access any key.
    pub uses_undeclared_keys: bool,
    pub touched: Touched,
}

/// The subscribers of channels.
pub trait Listeners {
    /// Returns the number of subscribers on this node that would receive a message.
    fn count(&self, channel: &[u8], sharded: bool) -> u32;

    /// Whether any client uses CLIENT TRACKING, so that the keys which scripts read must be recorded.
    fn has_tracking_clients(&self) -> bool;
}

/// An observer that records the commands that scripts call, for MONITOR.
pub trait Watcher {
    /// Records a command that has run in `database`.
    fn called(&self, database: Database, args: &[&[u8]]);
    /// Returns the number of recorded calls that have not yet been forwarded to MONITOR clients.
    fn recorded_calls(&self) -> usize;
    /// Discards all but the first `count` recorded calls.
    fn forget(&self, count: usize);
}

/// The settings for latency tracking and the slow log of the commands that scripts call.
#[derive(Clone, Copy, Debug)]
pub struct CallMetricsOptions {
    /// Whether latencies are recorded.
    pub latencies: bool,
    /// A command is slow if it takes at least this many clock ticks (`Clocks::ticks`).
    pub slow_ticks: u64,
    /// The most slow commands that are kept for one script. Older ones are dropped.
    pub slow_max: usize,
}

impl Default for CallMetricsOptions {
    fn default() -> Self {
        Self { latencies: false, slow_ticks: u64::MAX, slow_max: 0 }
    }
}

/// The most entries in `RunState::calls`. If the script restarts, calls beyond these cannot be subtracted from the
/// command statistics, and so are counted twice.
const CALLS_NOTED_MAX: usize = 10_000;

/// A command that a script has called, and that must wait or run elsewhere.
pub struct HeavyCall {
    pub spec: &'static CommandSpec,
    pub database: Database,
    /// The command's name, followed by its arguments.
    pub args: Vec<Bytes>,
    pub needs: Needs,
}

impl HeavyCall {
    pub fn words(&self) -> Slices<'_> {
        self.args.iter().map(|arg| &arg[..]).collect()
    }
}

/// The state of a script's execution, which survives pauses.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the run")]
pub struct RunState {
    pub database: Database,
    /// None if the user is unrestricted.
    pub rights: Option<Box<Rights>>,
    pub read_only: bool,
    /// Whether the script's client is connected to a replica.
    pub is_on_replica: bool,
    /// Whether the script has the flag `allow-oom`.
    pub allow_oom: bool,
    /// `redis.setresp(3)` was called.
    pub resp3: bool,
    pub scope: KeyScope,
    /// Whether a write command has started.
    pub wrote: bool,
    pub permission: Permission,
    /// The value of `Watcher::recorded_calls` when the script began. If the script restarts, the later calls are
    /// discarded, so that MONITOR does not show them twice.
    pub watched_calls_at_start: usize,
    /// The script's keyspace hits and misses before it had the permit, and in `calls` the id and duration of each
    /// command in that time. If it must restart to wait for the permit, both are subtracted from the statistics.
    pub reads: Reads,
    pub calls: Vec<(u16, u64)>,
    /// The script's commands for the slow log.
    pub slow: VecDeque<SlowCommand>,
    /// The command for which the script is paused, because it must wait or run elsewhere.
    pub heavy: Option<HeavyCall>,
    /// The reply to the script's last SCAN or KEYS across lanes, from which keys are prefetched.
    pub(crate) listing: Option<Box<Listing>>,
    /// Counts the errors that the script's commands have returned.
    pub errors: ErrorCodes,
    /// The keys that the script has read, if any client uses CLIENT TRACKING.
    pub read_keys: Option<HashSet<ReadKey>>,
}

/// The most keys that are recorded as read by one script. A set of this size may be incomplete.
pub const READS_MAX: usize = 1 << 14;

/// A key that a script has read.
pub type ReadKey = (Database, Bytes);

/// What a script needs to call commands. It is built anew each time the script starts or resumes, and only `state`
/// survives a pause.
pub struct Run<'a> {
    pub store: &'a mut Store,
    pub limits: HandlerLimits,
    pub published: &'a mut Unsent,
    pub listeners: Option<&'a dyn Listeners>,
    pub watcher: Option<&'a dyn Watcher>,
    /// Statistics of the commands that scripts have called, indexed by command id.
    pub called: &'a mut [CommandStats],
    pub metrics_options: CallMetricsOptions,
    pub slot_access: &'a dyn SlotAccess,
    /// The contents of the scratch store, if a script with undeclared keys runs on one.
    pub on_scratch: Option<&'a OnScratch>,
    /// The lanes' stores, on which a script with undeclared keys may run commands directly instead of fetching their
    /// keys to its scratch store. `direct_call` is set if the current command runs that way.
    pub lane_stores: Option<&'a mut dyn LaneStores>,
    pub direct_call: Option<DirectCall>,
    /// Whether the lanes whose values are on the scratch store are out of memory.
    pub is_full: bool,
    pub state: RunState,
}

/// Clients recognise this error by its whole text, so the wording must not change.
pub const READ_ONLY_REPLICA: CommandError =
    CommandError::Fixed("READONLY You can't write against a read only replica.");
const NOT_FROM_SCRIPT: CommandError =
    CommandError::Fixed("ERR This Redis command is not allowed from script");

/// The error of a command that was rejected before it ran.
struct Refused(CommandError);

impl Run<'_> {
    /// Runs a command that a script calls, and writes its reply to the tape.
    ///
    /// # Errors
    /// The command's error, worded as in Redis, or `CommandError::Offload` if the script must pause for the command,
    /// which is then saved in `RunState::heavy`.
    pub fn call(
        &mut self,
        slices: &[&[u8]],
        reply: &mut Tape,
        clocks: Clocks,
    ) -> Result<(), CommandError> {
        let spec = find(slices)?;
        let allowed = self.allow(spec, slices);
        let touches = matches!(spec.run, Runs::Store(_)) || spec.may_replicate();
        if self.state.scope.uses_undeclared_keys && touches && allowed.is_ok() {
            self.acquire_keys(spec, Args::new(slices, &[]))?;
        }
        let begun = (clocks.ticks)();
        let ran = allowed.and_then(|()| self.call_allowed(spec, slices, reply, clocks));
        if self.state.heavy.is_some() {
            return Err(CommandError::Offload); // The command is counted after it has run.
        }
        match ran {
            Err(Refused(error)) => {
                self.called[usize::from(spec.id)].counts.rejected += 1;
                Err(error)
            }
            Ok(outcome) => {
                self.count(spec, slices, (clocks.ticks)().wrapping_sub(begun), outcome.is_err());
                outcome
            }
        }
    }

    /// Records a command in the statistics and, if it was slow, for the slow log. `ticks` is its duration.
    #[inline]
    pub fn count(
        &mut self,
        spec: &'static CommandSpec,
        slices: &[&[u8]],
        ticks: u64,
        failed: bool,
    ) {
        let stats = &mut self.called[usize::from(spec.id)];
        stats.count(1, ticks, self.metrics_options.latencies);
        stats.counts.failed += u64::from(failed);
        if self.may_restart() && self.state.calls.len() < CALLS_NOTED_MAX {
            self.state.calls.push((spec.id, ticks));
        }
        if ticks >= self.metrics_options.slow_ticks {
            self.note_slow(spec, slices, ticks);
        }
    }

    #[cold]
    fn note_slow(&mut self, spec: &'static CommandSpec, slices: &[&[u8]], ticks: u64) {
        let ended = self.store.now().wall;
        self.state.slow.push_back(SlowCommand::new(spec, slices, ended, ticks));
        if self.state.slow.len() > self.metrics_options.slow_max {
            self.state.slow.pop_front();
        }
    }

    /// Returns whether the script may still have to restart, which happens if it needs the permit while another command
    /// holds it.
    #[inline]
    fn may_restart(&self) -> bool {
        self.state.scope.uses_undeclared_keys && self.state.permission == Permission::None
    }

    /// Checks that this script and its user may call the command.
    fn allow(&mut self, spec: &CommandSpec, slices: &[&[u8]]) -> Result<(), Refused> {
        spec.check_arity(slices.len()).map_err(|_| Refused(WRONG_ARITY))?;
        if spec.flags.contains(Flags::NOSCRIPT) {
            return Err(Refused(NOT_FROM_SCRIPT));
        }
        if let Some(rights) = &mut self.state.rights {
            rights.check(spec, slices, self.state.database).map_err(Refused)?;
        }
        if self.state.read_only && spec.access == Access::Write {
            let text = "ERR Write commands are not allowed from read-only scripts.";
            return Err(Refused(CommandError::Fixed(text)));
        }
        if self.state.is_on_replica && spec.access == Access::Write {
            return Err(Refused(READ_ONLY_REPLICA));
        }
        Ok(())
    }

    /// Runs a command that `allow` has accepted. The outer error means that it was rejected before it ran.
    fn call_allowed(
        &mut self,
        spec: &'static CommandSpec,
        slices: &[&[u8]],
        reply: &mut Tape,
        clocks: Clocks,
    ) -> Result<Result<(), CommandError>, Refused> {
        let args = Args::new(slices, &[]);
        match spec.run {
            Runs::Store(handler) => {
                let routed = self.check_keys(spec, args).map_err(Refused)?;
                check_write(self.store, spec, args, self.state.database).map_err(Refused)?;
                if self.store.has_values_to_fetch() {
                    let reading = Reading {
                        spec,
                        args,
                        routed,
                        database: self.state.database,
                        limits: self.limits,
                    };
                    match reading.availability(self.store) {
                        Availability::Readable => {}
                        Availability::OnDisk => {
                            return Ok(self.wait_for(Needs::Values, spec, args));
                        }
                        Availability::TooLarge => return Err(Refused(TOO_MUCH_COLD_DATA)),
                    }
                }
                // A script that has written runs to completion even if memory is full, as in Redis.
                let ignores_oom = self.state.wrote || self.state.allow_oom;
                let asks = spec.flags.contains(Flags::DENYOOM) && !ignores_oom;
                if asks && (self.is_full || self.store.refuses_writes()) {
                    return Err(Refused(CommandError::OutOfMemory));
                }
                self.state.wrote |= spec.access == Access::Write;
                let (before, reads) = (self.store.passes_limit(), self.store.reads());
                self.store.set_passes_limit(before || ignores_oom);
                let mut outcome = self.handle(spec, handler, args, routed, reply);
                self.store.set_passes_limit(before);
                if matches!(outcome, Err(CommandError::Offload)) {
                    self.store.set_reads(reads);
                    if self.state.heavy.is_some() {
                        return Ok(outcome); // The command is retried when its keys have been fetched.
                    }
                    outcome = self.wait_for(Needs::Time, spec, args);
                }
                if self.may_restart() {
                    let (now, sum) = (self.store.reads(), &mut self.state.reads);
                    sum.hits += now.hits - reads.hits;
                    sum.misses += now.misses - reads.misses;
                }
                self.note_reads(spec, args);
                self.notify_watcher(slices);
                Ok(outcome)
            }
            Runs::Serve(command) => {
                let outcome = self.serve(command, spec, args, reply, clocks);
                if matches!(outcome, Ok(()) | Err(CommandError::Offload)) {
                    self.notify_watcher(slices);
                }
                Ok(outcome)
            }
        }
    }

    /// Reports an executed command to MONITOR.
    #[inline]
    fn notify_watcher(&self, slices: &[&[u8]]) {
        if let Some(watcher) = self.watcher {
            watcher.called(self.state.database, slices);
        }
    }

    #[inline]
    fn note_reads(&mut self, spec: &CommandSpec, args: Args<'_>) {
        if let Some(reads) = &mut self.state.read_keys
            && spec.access == Access::Read
            && reads.len() < READS_MAX
        {
            let keys = spec.keys_of(args).map(|index| Bytes::copy_from_slice(&args[index]));
            reads.extend(keys.map(|key| (self.state.database, key)));
        }
    }

    /// Checks that the script may access the command's keys. Returns the slot and hash of the first key.
    fn check_keys(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
    ) -> Result<Option<RoutedKey>, CommandError> {
        let mut routed = None;
        for index in spec.keys_of(args) {
            let key = self.store.key(self.state.database, &args[index]);
            if !self.state.scope.uses_undeclared_keys {
                self.state.scope.check(&key)?;
            }
            routed.get_or_insert(RoutedKey::new(index, key.slot, key.hash));
        }
        match spec.merge {
            Merge::Single | Merge::Together | Merge::Ordered | Merge::Sum => Ok(routed),
            Merge::BroadcastSum
            | Merge::BroadcastOk
            | Merge::BroadcastJoin
            | Merge::Cursor
            | Merge::Pick => {
                let scope = &self.state.scope;
                if scope.place == StoreKind::Lane && (scope.uses_undeclared_keys || scope.alone) {
                    return Ok(None);
                }
                Err(CommandError::Text(format!(
                    "ERR '{}' needs all lanes and cannot be called from a script",
                    spec.name
                )))
            }
        }
    }

    /// Runs the command's handler, or returns `CommandError::Offload` if it would take too long.
    fn handle(
        &mut self,
        spec: &'static CommandSpec,
        handler: Handler,
        args: Args<'_>,
        routed: Option<RoutedKey>,
        reply: &mut Tape,
    ) -> Result<(), CommandError> {
        if let Some(call) = self.direct_call {
            return self.call_directly(call, spec, handler, args, routed, reply);
        }
        let (database, limits) = (self.state.database, self.limits);
        let many_keys = spec.merge.is_by_key() && args.len() > limits.elements_at_once_max;
        if many_keys
            || spec.has_large_arguments(args, limits)
            || exceeds_decompression_limit(self.store, spec, args, database, limits)
        {
            return Err(CommandError::Offload);
        }
        if spec.formed_keys.is_some() {
            return self.handle_with_patterns(spec, handler, args, reply);
        }
        let mut handling = Handling { store: self.store, database, limits, lookups: None };
        if let Some(rights) = &self.state.rights
            && let Some(filtered) = filtered_handler(spec.merge)
        {
            let is_visible = |key: &[u8]| rights.user().may_see(key, database);
            return filtered(&mut handling.context(args, routed, reply), &is_visible);
        }
        handling.run(spec.merge, handler, args, routed, reply)
    }

    /// Runs a command that forms keys from patterns, such as SORT, if the script may access those keys.
    fn handle_with_patterns(
        &mut self,
        spec: &'static CommandSpec,
        handler: Handler,
        args: Args<'_>,
        reply: &mut Tape,
    ) -> Result<(), CommandError> {
        let (database, limits) = (self.state.database, self.limits);
        let (mut lookups, mut name) = (Lookups::default(), Vec::new());
        let (mut needed, mut lacks_some) = (Vec::new(), false);
        loop {
            let lookups = &mut lookups;
            let mut handling =
                Handling { store: self.store, database, limits, lookups: Some(&mut *lookups) };
            let outcome = handling.run(spec.merge, handler, args, None, reply);
            if outcome != Err(CommandError::LooksUp) {
                return outcome;
            }
            // The handler needs the values of the formed keys. They are few enough to look up in one turn, because it
            // would otherwise have returned `CommandError::Offload`.
            while let Some(index) = lookups.next() {
                let field = lookups.name(index, &mut name);
                let key = self.store.key(database, &name);
                self.state.scope.check(&key)?;
                if let Some(on_scratch) = self.on_scratch {
                    needed.push((database, name[..].into()));
                    if !on_scratch.contains(database, &name) {
                        lacks_some = true;
                        lookups.push(None);
                        continue;
                    }
                }
                let has_stubs = self.on_scratch.is_some_and(|it| it.has_stubs);
                if (self.store.has_values_to_fetch() && self.store.fetch_len(&key).is_some())
                    || (has_stubs && self.store.has_stub(&key))
                {
                    // The value must be fetched first, which cannot be done here. Offload the command, so that the
                    // lanes do the lookups and can wait for the disk.
                    return Err(CommandError::Offload);
                }
                let found = look_up(self.store, &key, field.map(|field| &field[..]));
                lookups.push(found);
            }
            if lacks_some {
                // The keys already on the scratch store are requested too, or they might be moved out to make room for
                // the missing ones.
                needed.extend(self.keys_of(spec, args));
                return self.wait_for(Needs::Keys(needed), spec, args);
            }
        }
    }

    /// Runs one of the few server commands that scripts may call.
    fn serve(
        &mut self,
        command: ServeCommand,
        spec: &'static CommandSpec,
        args: Args<'_>,
        reply: &mut Tape,
        clocks: Clocks,
    ) -> Result<(), CommandError> {
        const US: u64 = 1_000_000;
        match (command, args.from(1)) {
            (ServeCommand::Ping, []) => reply.simple("PONG"),
            (ServeCommand::Ping | ServeCommand::Echo, [message]) => reply.bulk(message),
            (ServeCommand::Ping, _) => return Err(WRONG_ARITY),
            (ServeCommand::Time, _) => {
                let now = (clocks.wall_us)();
                reply.array(2);
                reply.bulk(itoa::Buffer::new().format(now / US).as_bytes());
                reply.bulk(itoa::Buffer::new().format(now % US).as_bytes());
            }
            (ServeCommand::Publish | ServeCommand::Spublish, [channel, payload]) => {
                let sharded = command == ServeCommand::Spublish;
                self.published.push(Published {
                    channel: Bytes::copy_from_slice(channel),
                    payload: Bytes::copy_from_slice(payload),
                    sharded,
                })?;
                let count = self.listeners.map_or(0, |them| them.count(channel, sharded));
                reply.integer(i64::from(count));
            }
            // These commands need answers from the other lanes, so the script pauses until it has them.
            (ServeCommand::Info | ServeCommand::Pubsub, _) if self.listeners.is_some() => {
                return self.wait_for(Needs::Time, spec, args);
            }
            (ServeCommand::Select, [number]) => {
                self.state.database = parse::database(number, self.limits.databases)?;
                reply.simple("OK");
            }
            _ => {
                return Err(CommandError::Text(format!(
                    "ERR '{}' is not supported within scripts",
                    spec.name
                )));
            }
        }
        Ok(())
    }
}

/// Runs a script's command on the store of a helper thread, which holds the command's keys.
///
/// # Errors
/// The command's error, or `CommandError::LooksUp`.
pub fn call_offloaded(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
    limits: HandlerLimits,
    lookups: Option<&mut Lookups>,
) -> Result<Tape, CommandError> {
    let Runs::Store(handler) = spec.run else {
        unreachable!("only store commands are offloaded");
    };
    let mut tape = Tape::default();
    Handling { store, database, limits: limits.unbounded(), lookups }
        .run(spec.merge, handler, args, None, &mut tape)?;
    Ok(tape)
}

/// The parts of the `Context` for a command that a script calls.
pub(crate) struct Handling<'a> {
    pub store: &'a mut Store,
    pub database: Database,
    pub limits: HandlerLimits,
    pub lookups: Option<&'a mut Lookups>,
}

impl Handling<'_> {
    /// Runs the handler, and combines its results as `merge` specifies.
    #[inline]
    fn run(
        &mut self,
        merge: Merge,
        handler: Handler,
        args: Args<'_>,
        routed: Option<RoutedKey>,
        reply: &mut Tape,
    ) -> Result<(), CommandError> {
        merge::run(merge, handler, &mut self.context(args, routed, reply))
    }

    #[inline]
    pub(crate) fn context<'a>(
        &'a mut self,
        args: Args<'a>,
        routed: Option<RoutedKey>,
        reply: &'a mut Tape,
    ) -> Context<'a> {
        Context {
            store: self.store,
            args,
            routed,
            database: self.database,
            limits: self.limits,
            waiting: Waiting::Never,
            client: ClientId::NOBODY,
            scripts: None,
            lookups: self.lookups.as_deref_mut(),
            reply,
        }
    }
}

const WRONG_ARITY: CommandError =
    CommandError::Fixed("ERR Wrong number of args calling Redis command from script");

/// Looks up a command or subcommand, with the error message for scripts if it is unknown. The arity is not checked.
#[inline]
pub(crate) fn find(slices: &[&[u8]]) -> Result<&'static CommandSpec, CommandError> {
    const UNKNOWN: CommandError =
        CommandError::Fixed("ERR Unknown Redis command called from script");
    let Some(mut spec) = table::lookup(slices[0]) else { return Err(UNKNOWN) };
    if let (false, Some(name)) = (spec.subcommands.is_empty(), slices.get(1)) {
        spec = spec.subcommand(name).ok_or(UNKNOWN)?;
    }
    Ok(spec)
}

impl KeyScope {
    #[inline]
    fn allows(&self, key: &[u8], slot: Slot) -> bool {
        match self.place {
            _ if self.uses_undeclared_keys => true,
            StoreKind::Lane => {
                self.slots.first() == Some(&slot) || self.slots.binary_search(&slot).is_ok()
            }
            StoreKind::Scratch => self.keys.binary_search_by(|it| (**it).cmp(key)).is_ok(),
        }
    }

    /// Returns an error if the script may not access the key.
    #[inline]
    pub fn check(&self, key: &Key<'_>) -> Result<(), CommandError> {
        if self.allows(key.bytes, key.slot) { Ok(()) } else { Err(self.refusal(key.bytes)) }
    }

    #[cold]
    fn refusal(&self, key: &[u8]) -> CommandError {
        const SHOWN_BYTES_MAX: usize = 128;
        let key = parse::printable(key, SHOWN_BYTES_MAX);
        let advice = match self.place {
            StoreKind::Lane => {
                "name it in KEYS, or give it the hash tag of a key that is named there; outside of a \
                 cluster, or after `ringlane cluster layout single`, script-allow-undeclared-keys \
                 can allow any key"
            }
            StoreKind::Scratch => "keys of several lanes must all be named in KEYS",
        };
        CommandError::Text(format!(
            "ERR Script attempted to access undeclared key '{key}': {advice}"
        ))
    }
}
