//! Runs the commands that one execution of a script calls, and decides what they may do on which store. It does not
//! depend on Lua.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use ringlane_base::{ClientId, Database, Slot};
use ringlane_command::caching::check_write;
use ringlane_command::cold::{Availability, Reading, TOO_MUCH_COLD_DATA};
use ringlane_command::compressed::decompresses_much;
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
use crate::rights::Rights;
use crate::tape::Tape;
use crate::undeclared_keys::{Needs, OnScratch, Permission, SlotAccess, Touched};
use crate::watch::Clocks;

/// Arguments of a command that a script calls.
pub type Slices<'a> = SmallVec<[&'a [u8]; 16]>;

/// Whose entries the store of a run holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreKind {
    /// A lane's.
    Lane,
    /// Those of the declared keys and no others: a command over several lanes.
    Scratch,
}

/// Which keys a script may touch.
#[derive(Debug)]
pub struct Reach {
    pub place: StoreKind,
    /// The keys that the script was given, if it may touch no others, or else their slots; ascending.
    pub keys: Vec<Box<[u8]>>,
    pub slots: SmallVec<[Slot; 8]>,
    /// Whether the lane owns all slots there are.
    pub alone: bool,
    /// It may touch any key.
    pub uses_undeclared_keys: bool,
    pub touched: Touched,
}

/// A message that a script has published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    pub channel: Bytes,
    pub payload: Bytes,
    /// By SPUBLISH.
    pub sharded: bool,
}

/// The subscribers of channels.
pub trait Listeners {
    /// How many would receive a message, as far as this lane knows.
    fn count(&self, channel: &[u8], sharded: bool) -> u32;

    /// Whether any client uses tracking, so that the keys which scripts read must be recorded.
    fn keep_copies(&self) -> bool;
}

/// An observer of the commands that scripts call.
pub trait Watcher {
    /// A command has run in this database.
    fn called(&self, database: Database, args: &[&[u8]]);
    /// The number of calls that it has recorded and not yet passed on.
    fn told(&self) -> usize;
    /// Discards the calls that were recorded after that count.
    fn forget(&self, told: usize);
}

/// What is kept of the commands that scripts call, beside their counts.
#[derive(Clone, Copy, Debug)]
pub struct Observed {
    /// Their latencies.
    pub latencies: bool,
    /// Those that have taken so many ticks, ...
    pub slow_ticks: u64,
    /// ... of each script so many, the newest.
    pub slow_max: usize,
}

impl Default for Observed {
    fn default() -> Self {
        Self { latencies: false, slow_ticks: u64::MAX, slow_max: 0 }
    }
}

/// How many messages of scripts may wait to be sent, of one turn of a lane.
pub const PUBLISHED_MAX: usize = 10_000;

/// The most calls that are recorded for a script that may have to restart. Further calls are counted twice.
const CALLS_NOTED_MAX: usize = 10_000;

/// A command that a script has called and that cannot run where it is called.
pub struct HeavyCall {
    pub spec: &'static CommandSpec,
    pub database: Database,
    /// Its name first.
    pub args: Vec<Bytes>,
    pub needs: Needs,
}

impl HeavyCall {
    pub fn words(&self) -> Slices<'_> {
        self.args.iter().map(|arg| &arg[..]).collect()
    }
}

/// What a run keeps while it is paused.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the run")]
pub struct RunState {
    pub database: Database,
    /// None if the user is unrestricted.
    pub rights: Option<Box<Rights>>,
    pub read_only: bool,
    /// Its client has connected to a replica.
    pub is_on_replica: bool,
    /// It was declared to run without regard to memory.
    pub allow_oom: bool,
    /// `redis.setresp(3)` was called.
    pub resp3: bool,
    pub reach: Reach,
    /// Whether a command that writes has run, or runs.
    pub wrote: bool,
    pub permission: Permission,
    /// `Watcher::told` when it began.
    pub told: usize,
    /// What it has read, and the commands that it has called, by the ids of their rows, with the ticks that they took,
    /// before it had the permit.
    pub reads: Reads,
    pub calls: Vec<(u16, u64)>,
    /// Its commands that were slow.
    pub slow: VecDeque<SlowCommand>,
    /// The script waits for this command, which runs elsewhere.
    pub heavy: Option<HeavyCall>,
    /// What the lanes have answered to its last SCAN or KEYS.
    pub(crate) listing: Option<Box<Listing>>,
    /// What its commands have answered with errors.
    pub errors: ErrorCodes,
    /// What its commands have read, if that is noted.
    pub read_keys: Option<HashSet<ReadKey>>,
}

/// Keys of one run that are noted, at most. One that has read so many may have read more.
pub const READS_MAX: usize = 1 << 14;

/// A key that a script has read.
pub type ReadKey = (Database, Bytes);

/// One run of a script, from one pause to the next.
pub struct Run<'a> {
    pub store: &'a mut Store,
    pub limits: HandlerLimits,
    pub published: &'a mut Vec<Published>,
    pub listeners: Option<&'a dyn Listeners>,
    pub watcher: Option<&'a dyn Watcher>,
    /// Counts of what scripts have called, by the ids of the commands' rows.
    pub called: &'a mut [CommandStats],
    pub observed: Observed,
    pub slot_access: &'a dyn SlotAccess,
    /// The contents of the scratch store, if a script with undeclared keys runs on one.
    pub on_scratch: Option<&'a OnScratch>,
    /// The stores on which such a script may run its calls directly, and where the present call does.
    pub lane_stores: Option<&'a mut dyn LaneStores>,
    pub direct_call: Option<DirectCall>,
    /// Lanes whose values are on the scratch store have no memory for more.
    pub is_full: bool,
    pub state: RunState,
}

/// Clients recognise this error by its whole text.
pub const READ_ONLY_REPLICA: CommandError =
    CommandError::Fixed("READONLY You can't write against a read only replica.");
const NOT_FROM_SCRIPT: CommandError =
    CommandError::Fixed("ERR This Redis command is not allowed from script");

/// The command has not run.
struct Refused(CommandError);

impl Run<'_> {
    /// Runs a command that a script calls; its reply goes to the tape.
    ///
    /// # Errors
    /// Its refusal, in Redis's words; `CommandError::Offload`: it is `RunState::heavy` now.
    pub fn call(
        &mut self,
        slices: &[&[u8]],
        reply: &mut Tape,
        clocks: Clocks,
    ) -> Result<(), CommandError> {
        let spec = find(slices)?;
        let allowed = self.allow(spec, slices);
        let touches = matches!(spec.run, Runs::Store(_)) || spec.may_replicate();
        if self.state.reach.uses_undeclared_keys && touches && allowed.is_ok() {
            self.reach_out(spec, Args::new(slices, &[]))?;
        }
        let begun = (clocks.ticks)();
        let ran = allowed.and_then(|()| self.call_allowed(spec, slices, reply, clocks));
        if self.state.heavy.is_some() {
            return Err(CommandError::Offload); // It counts when it has run.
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

    /// Counts a command that has run for so many ticks.
    #[inline]
    pub fn count(
        &mut self,
        spec: &'static CommandSpec,
        slices: &[&[u8]],
        ticks: u64,
        failed: bool,
    ) {
        let stats = &mut self.called[usize::from(spec.id)];
        stats.count(1, ticks, self.observed.latencies);
        stats.counts.failed += u64::from(failed);
        if self.is_unsure() && self.state.calls.len() < CALLS_NOTED_MAX {
            self.state.calls.push((spec.id, ticks));
        }
        if ticks >= self.observed.slow_ticks {
            self.note_slow(spec, slices, ticks);
        }
    }

    #[cold]
    fn note_slow(&mut self, spec: &'static CommandSpec, slices: &[&[u8]], ticks: u64) {
        let ended = self.store.now().wall;
        self.state.slow.push_back(SlowCommand::new(spec, slices, (ended, ticks)));
        if self.state.slow.len() > self.observed.slow_max {
            self.state.slow.pop_front();
        }
    }

    /// Whether the script may still have to begin anew.
    #[inline]
    fn is_unsure(&self) -> bool {
        self.state.reach.uses_undeclared_keys && self.state.permission == Permission::None
    }

    /// Whether this script and its user may call the command.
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

    /// The outcome of a command, unless it is refused before it runs.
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
                // A script that has written goes on to its end, as in Redis.
                let goes_on = self.state.wrote || self.state.allow_oom;
                let asks = spec.flags.contains(Flags::DENYOOM) && !goes_on;
                if asks && (self.is_full || self.store.refuses_writes()) {
                    return Err(Refused(CommandError::OutOfMemory));
                }
                self.state.wrote |= spec.access == Access::Write;
                let (before, reads) = (self.store.passes_limit(), self.store.reads());
                self.store.set_passes_limit(before || goes_on);
                let mut outcome = self.handle(spec, handler, args, routed, reply);
                self.store.set_passes_limit(before);
                if matches!(outcome, Err(CommandError::Offload)) {
                    self.store.set_reads(reads);
                    if self.state.heavy.is_some() {
                        return Ok(outcome); // It runs once more when its keys are there.
                    }
                    outcome = self.wait_for(Needs::Time, spec, args);
                }
                if self.is_unsure() {
                    let (now, sum) = (self.store.reads(), &mut self.state.reads);
                    sum.hits += now.hits - reads.hits;
                    sum.misses += now.misses - reads.misses;
                }
                self.note_reads(spec, args);
                self.show(slices);
                Ok(outcome)
            }
            Runs::Serve(command) => {
                let outcome = self.serve(command, spec, args, reply, clocks);
                if matches!(outcome, Ok(()) | Err(CommandError::Offload)) {
                    self.show(slices);
                }
                Ok(outcome)
            }
        }
    }

    /// The command has run, as MONITOR shows it.
    #[inline]
    fn show(&self, slices: &[&[u8]]) {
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

    /// Refuses keys that are out of reach; the first key, hashed.
    fn check_keys(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
    ) -> Result<Option<RoutedKey>, CommandError> {
        let mut routed = None;
        for index in spec.keys_of(args) {
            let key = self.store.key(self.state.database, &args[index]);
            if !self.state.reach.uses_undeclared_keys {
                self.state.reach.check(&key)?;
            }
            routed.get_or_insert(RoutedKey::new(index, key.slot, key.hash));
        }
        match spec.merge {
            Merge::Single | Merge::Together | Merge::Ordered | Merge::Sum => Ok(routed),
            Merge::SpreadSum
            | Merge::SpreadOk
            | Merge::SpreadJoin
            | Merge::Cursor
            | Merge::Pick => {
                let reach = &self.state.reach;
                if reach.place == StoreKind::Lane && (reach.uses_undeclared_keys || reach.alone) {
                    return Ok(None);
                }
                Err(CommandError::Text(format!(
                    "ERR '{}' needs all lanes and cannot be called from a script",
                    spec.name
                )))
            }
        }
    }

    /// Runs it here, unless it would take too long.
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
            || spec.is_given_much(args, limits)
            || decompresses_much(self.store, spec, args, database, limits)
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

    /// Runs a command here that names keys by patterns, if the script may touch them.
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
            // What it may look up within one turn is little, or it had asked for more time.
            while let Some(index) = lookups.next() {
                let field = lookups.name(index, &mut name);
                let key = self.store.key(database, &name);
                self.state.reach.check(&key)?;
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
                    // The lanes look the keys up, and can wait for the disk meanwhile.
                    return Err(CommandError::Offload);
                }
                let found = look_up(self.store, &key, field.map(|field| &field[..]));
                lookups.push(found);
            }
            if lacks_some {
                // The keys that are there are named too, since they may have to make room for the others.
                needed.extend(self.keys_of(spec, args));
                return self.wait_for(Needs::Keys(needed), spec, args);
            }
        }
    }

    /// Keeps a message that is sent when the script has ended.
    fn publish(
        &mut self,
        channel: &[u8],
        payload: &[u8],
        sharded: bool,
    ) -> Result<(), CommandError> {
        if self.published.len() >= PUBLISHED_MAX {
            return Err(CommandError::Fixed("ERR too many messages published by scripts"));
        }
        let channel = Bytes::copy_from_slice(channel);
        self.published.push(Published {
            channel,
            payload: Bytes::copy_from_slice(payload),
            sharded,
        });
        Ok(())
    }

    /// The few commands about the server that make sense within a script.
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
                self.publish(channel, payload, sharded)?;
                let count = self.listeners.map_or(0, |them| them.count(channel, sharded));
                reply.integer(i64::from(count));
            }
            // The script waits until the lanes have answered.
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

/// Runs a command that a script has called on the store of a helper, which holds its keys.
///
/// # Errors
/// Its refusal, or `CommandError::LooksUp`.
pub fn call_offloaded(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    (database, limits): (Database, HandlerLimits),
    lookups: Option<&mut Lookups>,
) -> Result<Tape, CommandError> {
    let Runs::Store(handler) = spec.run else {
        unreachable!("only commands on data take their time");
    };
    let mut tape = Tape::default();
    Handling { store, database, limits: limits.unbounded(), lookups }
        .run(spec.merge, handler, args, None, &mut tape)?;
    Ok(tape)
}

/// What handlers of called commands are given.
pub(crate) struct Handling<'a> {
    pub store: &'a mut Store,
    pub database: Database,
    pub limits: HandlerLimits,
    pub lookups: Option<&'a mut Lookups>,
}

impl Handling<'_> {
    /// As the row's `merge` says.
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

/// The row of a command, with the words that scripts get. Its arity is not checked.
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

impl Reach {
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

    /// Refuses a key that is out of reach.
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
