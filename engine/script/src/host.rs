//! Holds a lane's compiled scripts, and implements the commands that run them. The sources are in the registry,
//! which all lanes share. Each lane has its own interpreter, which is created on first use.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::BuildHasher;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use foldhash::fast::RandomState;
use ringlane_access::User;
use ringlane_base::Slot;
use ringlane_command::slow::SlowCommand;
use ringlane_command::{
    CommandError, CommandStats, Context, ErrorCodes, HandlerLimits, Reply, RoutedKey,
    ScriptCommand, ScriptHost, ScriptSource, parse, table,
};
use ringlane_store::{Key, Reads, Store};

use crate::allowance::Loan;
use crate::direct_calls::LaneStores;
use crate::flags::{self, ScriptFlags};
use crate::isolation::Isolation;
use crate::named::declares_all_keys;
use crate::published::{Published, Unsent};
use crate::registry::{Kept, Registry, Script, mentions_publish, sha1_hex};
use crate::rights::Rights;
use crate::run::{
    CallMetricsOptions, HeavyCall, KeyScope, Listeners, READ_ONLY_REPLICA, ReadKey, Run, RunState,
    StoreKind, Watcher,
};
use crate::tape::Tape;
use crate::undeclared_keys::{AllFree, Needs, OnScratch, Permission, SlotAccess, Touched};
use crate::update::ScriptUpdate;
use crate::vm::{Failure, Function, Outcome, Style, Vm};
use crate::watch::{Clocks, TimeLimits, Watch};

/// The settings that limit scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptLimits {
    pub time: TimeLimits,
    /// The most bytes that an interpreter may allocate, or 0 for no limit.
    pub memory_bytes_max: usize,
    /// Whether a script that needs more memory may borrow from the `Allowance`.
    pub may_borrow: bool,
    /// The setting `script-allow-undeclared-keys`.
    pub undeclared: bool,
}

/// A script that this lane has compiled.
struct Compiled {
    script: Arc<Script>,
    /// The script's SHA-1, which identifies it in error messages.
    name: String,
    function: Function,
    flags: ScriptFlags,
    /// Whether the script is known to access only declared keys.
    declares_keys: bool,
}

/// A compiled script or library function that is about to run.
#[derive(Clone, Copy)]
pub(crate) struct Callable<'a> {
    pub function: Function,
    pub style: Style,
    /// The script's SHA-1 or the function's name, for error messages.
    pub name: &'a str,
    pub flags: ScriptFlags,
    /// Whether the code is known to access only declared keys.
    pub declares_keys: bool,
}

/// An interpreter with its compiled scripts and functions.
#[derive(Default)]
pub(crate) struct Interpreter {
    pub(crate) vm: Option<Vm>,
    by_sha1: HashMap<[u8; 40], Rc<Compiled>, RandomState>,
    /// The scripts by a fast hash of their source, so that EVAL need not compute the SHA-1.
    by_text: HashMap<u64, Rc<Compiled>, RandomState>,
    /// The scripts that could be evicted when `release_removed_scripts` last ran, or when they were compiled.
    evictable: Vec<Rc<Compiled>>,
    /// The value of `Registry::removals` when `release_removed_scripts` last ran.
    removals: u64,
    pub(crate) functions: crate::functions::LaneFunctions,
    isolation: Isolation,
}

/// A suspended script with its interpreter. The lane uses another interpreter meanwhile.
pub struct PausedScript {
    interpreter: Box<Interpreter>,
    state: RunState,
    /// The script's SHA-1 or the function's name, for error messages.
    name: String,
    style: Style,
}

impl PausedScript {
    /// Returns the command that the script is waiting for, if any.
    pub fn heavy(&self) -> Option<&HeavyCall> {
        self.state.heavy.as_ref()
    }

    /// Takes the undeclared slots that the script has accessed on its lane since the last call, for the caller to lock
    /// during the pause. `None` means all slots of the lane, and is returned only once.
    pub fn take_touched(&mut self) -> Option<Vec<Slot>> {
        self.state.scope.touched.take_new()
    }

    /// Makes the script continue on a scratch store. The caller holds the permit for it.
    pub fn move_to_scratch(&mut self) {
        self.state.scope.place = StoreKind::Scratch;
        self.state.permission = Permission::Given;
    }

    /// Checks that the script may access a key that its pending command has formed from a pattern, as SORT BY does.
    ///
    /// # Errors
    /// The script may not access the key.
    pub fn check_key_access(&self, key: &Key<'_>) -> Result<(), CommandError> {
        self.state.scope.check(key)
    }

    /// Returns whether the script has written. If so, it must run to completion.
    pub fn wrote(&self) -> bool {
        self.state.wrote
    }

    /// Returns the script's SHA-1 or the function's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn is_function(&self) -> bool {
        self.style == Style::Function
    }

    /// Makes the script fail with an error when it is resumed.
    pub fn kill(&mut self) {
        self.interpreter.vm.as_mut().expect("a paused script has an interpreter").kill();
    }
}

/// The most idle interpreters that a lane keeps besides its current one.
const SPARES_MAX: usize = 1;
/// The most scripts that may be paused on one lane. Each holds its own interpreter. Further scripts wait.
pub const PAUSED_MAX: usize = 32;

static PAUSED_LIMIT: OnceLock<usize> = OnceLock::new();

/// Limits each lane to `scripts` paused scripts, capped at `PAUSED_MAX`. Call it once, before the first script runs.
pub fn limit_paused(scripts: usize) {
    PAUSED_LIMIT.get_or_init(|| scripts.min(PAUSED_MAX));
}

fn paused_max() -> usize {
    PAUSED_LIMIT.get().map_or(PAUSED_MAX, |scripts| *scripts)
}

/// The scripts of one lane.
#[allow(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub struct LaneScripts {
    pub(crate) registry: Arc<Registry>,
    pub(crate) clocks: Clocks,
    limits: ScriptLimits,
    place: StoreKind,
    /// The restricted user as whom new scripts run, or `None` for an unrestricted user.
    pub(crate) user: Option<Arc<User>>,
    /// Whether new scripts are refused writes, as on a Redis replica.
    is_on_replica: bool,
    /// The user and the denied calls of the script that has just ended, if it had any, until `take_denied` is called.
    denied: Option<Box<Rights>>,
    pub(crate) interpreter: Box<Interpreter>,
    #[allow(clippy::vec_box, reason = "each box moves into a paused script")]
    spares: Vec<Box<Interpreter>>,
    /// The script that was just paused, until `take_paused` is called.
    paused: Option<Box<PausedScript>>,
    /// The number of paused scripts, including those that the caller has taken.
    paused_count: usize,
    /// See `set_has_queue`.
    has_queue: bool,
    /// Whether an interpreter needs a garbage collection.
    has_garbage: bool,
    published: Unsent,
    /// The updates to send to other nodes, or `None` outside a cluster.
    updates: Option<Vec<Bytes>>,
    /// Whether a library change that is already applied succeeds instead of failing. See `set_repeats`.
    pub(crate) repeats: bool,
    /// The keys that the last finished script has read.
    reads: HashSet<ReadKey>,
    listeners: Option<Rc<dyn Listeners>>,
    watcher: Option<Rc<dyn Watcher>>,
    /// Statistics of the commands that scripts have called, indexed by command id.
    called: Vec<CommandStats>,
    metrics_options: CallMetricsOptions,
    /// The slow commands of the last finished script.
    slow: VecDeque<SlowCommand>,
    slot_access: Rc<dyn SlotAccess>,
    /// The keys that the current scratch store has so far. It is set only for scripts that may use undeclared keys.
    on_scratch: Option<OnScratch>,
    is_full: bool,
    /// The number of script and function executions.
    pub runs: u64,
    /// The number of executions that were aborted by a limit.
    pub interrupted: u64,
    /// Counts the errors of commands that scripts have called, except errors that became a script's own reply.
    pub errors: ErrorCodes,
}

const NO_SCRIPT: CommandError =
    CommandError::Fixed("NOSCRIPT No matching script. Please use EVAL.");

impl LaneScripts {
    /// Creates the script host of a lane, which is assumed to own all slots until `set_slot_access` is called.
    pub fn new(registry: Arc<Registry>, clocks: Clocks) -> Self {
        Self {
            registry,
            clocks,
            limits: ScriptLimits {
                time: TimeLimits::default(),
                memory_bytes_max: 0,
                may_borrow: false,
                undeclared: false,
            },
            place: StoreKind::Lane,
            user: None,
            denied: None,
            interpreter: Box::default(),
            spares: Vec::new(),
            paused: None,
            paused_count: 0,
            has_queue: false,
            has_garbage: false,
            published: Unsent::default(),
            updates: None,
            repeats: false,
            reads: HashSet::new(),
            listeners: None,
            watcher: None,
            called: vec![CommandStats::default(); table::ID_COUNT],
            metrics_options: CallMetricsOptions::default(),
            slow: VecDeque::new(),
            slot_access: Rc::new(AllFree),
            on_scratch: None,
            is_full: false,
            is_on_replica: false,
            runs: 0,
            interrupted: 0,
            errors: ErrorCodes::default(),
        }
    }

    /// Sets the limits, which apply from the next script on.
    pub fn set_limits(&mut self, limits: ScriptLimits) {
        if limits == self.limits {
            return;
        }
        self.limits = limits;
        for interpreter in self.spares.iter_mut().chain([&mut self.interpreter]) {
            interpreter.set_limits(limits);
        }
    }

    /// Sets the source of subscriber counts for PUBLISH in scripts. Until it is set, the count is 0.
    pub fn set_listeners(&mut self, listeners: Rc<dyn Listeners>) {
        self.listeners = Some(listeners);
    }

    /// Sets or removes the observer that reports the commands of scripts to MONITOR.
    pub fn set_watcher(&mut self, watcher: Option<Rc<dyn Watcher>>) {
        self.watcher = watcher;
    }

    /// Starts recording changes of scripts and libraries as updates for other nodes.
    pub fn enable_updates(&mut self) {
        self.updates.get_or_insert_default();
    }

    /// Sets whether FUNCTION LOAD, DELETE and RESTORE succeed if their change is already applied. Cluster clients send
    /// these commands to every primary, so the change may have arrived before the command.
    pub fn set_repeats(&mut self, repeats: bool) {
        self.repeats = repeats;
    }

    /// Returns whether updates are waiting to be sent to other nodes.
    #[inline]
    pub fn has_updates(&self) -> bool {
        self.updates.as_ref().is_some_and(|update| !update.is_empty())
    }

    /// Returns the updates for other nodes, in the encoding that `apply_update` reads.
    pub fn take_updates(&mut self) -> Vec<Bytes> {
        self.updates.as_mut().map_or_default(std::mem::take)
    }

    pub(crate) fn queue_updates(&mut self, new: impl IntoIterator<Item = Bytes>) {
        if let Some(update) = &mut self.updates {
            update.extend(new);
        }
    }

    /// Applies an update from another node. Returns false if this version does not understand it.
    pub fn apply_update(&mut self, update: &[u8]) -> bool {
        match ScriptUpdate::read(update) {
            Some(ScriptUpdate::Script { text, loaded }) => {
                self.registry.keep(sha1_hex(text), text, loaded);
            }
            Some(ScriptUpdate::ScriptsFlushed) => self.registry.flush_scripts(),
            Some(ScriptUpdate::Library { at, text }) => return self.receive_library(at, text),
            Some(ScriptUpdate::LibraryDeleted { at, name }) => {
                self.registry.receive_library(name, at, None);
            }
            Some(ScriptUpdate::LibrariesFlushed { at }) => self.registry.receive_flush(at),
            None => return false,
        }
        true
    }

    /// Sets the restricted user of the scripts that begin from now on. None stands for an unrestricted user.
    pub fn set_user(&mut self, user: Option<Arc<User>>) {
        self.user = user;
    }

    /// Sets whether the scripts that begin from now on are refused writes, as those on a Redis replica are.
    #[inline]
    pub fn set_on_replica(&mut self, is_on_replica: bool) {
        self.is_on_replica = is_on_replica;
    }

    /// Takes the user and the denied calls of the script that has just ended, for ACL LOG. Returns `None` if no call
    /// was denied.
    pub fn take_denied(&mut self) -> Option<Box<Rights>> {
        self.denied.take()
    }

    /// Sets the kind of store on which the next commands run.
    pub fn set_store_kind(&mut self, place: StoreKind) {
        self.place = place;
        self.is_full = false;
    }

    /// Sets the keys that are already on the scratch store. Others are fetched when a script accesses them.
    pub fn set_scratch(&mut self, on_scratch: OnScratch) {
        self.on_scratch = Some(on_scratch);
    }

    /// Sets whether the lanes are out of memory, so that a script on a scratch store gets OOM errors although that
    /// store is not full itself. `set_store_kind` clears the flag.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// Returns the keys on the scratch store.
    pub fn scratch(&self) -> Option<&OnScratch> {
        self.on_scratch.as_ref()
    }

    /// Takes the keys on the scratch store, when the caller stops using that store.
    pub fn take_scratch(&mut self) -> Option<OnScratch> {
        self.on_scratch.take()
    }

    /// Sets the source of slot ownership and locks. Until it is set, the lane owns all slots and none is locked.
    pub fn set_slot_access(&mut self, slot_access: Rc<dyn SlotAccess>) {
        self.slot_access = slot_access;
    }

    /// Returns whether a script may access undeclared keys. `source` is the first argument of EVAL, EVALSHA or FCALL.
    pub fn allows_undeclared_keys(&self, source: &[u8]) -> bool {
        self.limits.undeclared && !self.declares_keys(source)
    }

    /// Returns whether a script, or a function's library, mentions PUBLISH. `source` is the first argument of EVAL,
    /// EVALSHA or FCALL.
    pub fn may_publish(&self, source: &[u8]) -> bool {
        let compiled =
            <[u8; 40]>::try_from(source).ok().and_then(|sha1| self.interpreter.by_sha1.get(&sha1));
        let known = compiled
            .map(|it| it.script.may_publish)
            .or_else(|| Some(self.registry.find_by_name(source)?.may_publish));
        known.unwrap_or_else(|| {
            mentions_publish(source) || self.is_library_of(source, |it| it.may_publish)
        })
    }

    fn declares_keys(&self, source: &[u8]) -> bool {
        let Interpreter { by_text, by_sha1, .. } = &*self.interpreter;
        let by_text = by_text.get(&by_text.hasher().hash_one(source));
        if let Some(compiled) = by_text.filter(|it| *it.script.text == *source) {
            return compiled.declares_keys;
        }
        if let Some(script) = self.registry.find_by_name(source) {
            let compiled = by_sha1.get(&script.sha1);
            return compiled.map_or_else(|| declares_all_keys(&script.text), |it| it.declares_keys);
        }
        declares_all_keys(source) || self.is_library_of(source, |it| it.declares_keys)
    }

    /// Returns whether scripts have published messages since the last `take_published`.
    #[inline]
    pub fn has_published(&self) -> bool {
        !self.published.is_empty()
    }

    /// Takes the messages that scripts have published, which the caller must send.
    pub fn take_published(&mut self) -> Vec<Published> {
        self.published.take()
    }

    /// Returns statistics of the commands that scripts have called, indexed by command id.
    pub fn called(&self) -> &[CommandStats] {
        &self.called
    }

    /// Sets how latencies and slow commands are recorded for the calls of scripts.
    pub fn set_call_metrics_options(&mut self, metrics_options: CallMetricsOptions) {
        self.metrics_options = metrics_options;
    }

    /// Takes the slow commands of the script that has just ended, oldest first.
    pub fn take_slow(&mut self) -> VecDeque<SlowCommand> {
        std::mem::take(&mut self.slow)
    }

    /// Resets the statistics of the commands that scripts have called.
    pub fn reset_call_stats(&mut self) {
        self.called.fill(CommandStats::default());
    }

    /// Takes the keys that the last script read. They are recorded only if a client uses CLIENT TRACKING. A set of
    /// `READS_MAX` keys or more may be incomplete.
    pub fn take_reads(&mut self) -> HashSet<ReadKey> {
        std::mem::take(&mut self.reads)
    }

    /// Returns the bytes allocated by the current and spare interpreters.
    pub fn memory_bytes(&self) -> usize {
        let all = self.spares.iter().chain([&self.interpreter]);
        all.filter_map(|it| it.vm.as_ref()).map(Vm::memory_bytes).sum()
    }

    /// Returns whether an interpreter has enough garbage to be worth collecting.
    #[inline]
    pub fn has_garbage(&self) -> bool {
        self.has_garbage
    }

    /// Collects garbage for about 100 µs. It must not be called while a script runs.
    pub fn collect_some(&mut self) {
        let all = self.spares.iter_mut().chain([&mut self.interpreter]);
        let mut with_garbage = all.filter_map(|it| it.vm.as_mut()).filter(|vm| vm.has_garbage());
        match with_garbage.next() {
            Some(vm) => vm.collect_some(),
            None => self.has_garbage = false,
        }
    }

    /// Frees the memory that the interpreters cache for speed, and leaves their garbage to `collect_some`. It must not
    /// be called while a script runs.
    pub fn return_memory(&mut self) {
        let all = self.spares.iter_mut().chain([&mut self.interpreter]);
        for vm in all.filter_map(|it| it.vm.as_mut()) {
            vm.return_memory();
            self.has_garbage |= vm.has_garbage();
        }
    }

    /// Takes the script that was just paused, after a command has returned `CommandError::Offload`. Returns `None` if
    /// that command was not a script, or if it has not begun because it must wait for an interpreter.
    pub fn take_paused(&mut self) -> Option<Box<PausedScript>> {
        self.paused.take()
    }

    /// Returns whether the paused scripts have reached half of their limit, so that new scripts may soon have to wait.
    pub fn is_crowded(&self) -> bool {
        self.paused_count >= paused_max() / 2
    }

    /// Returns whether one more script could be paused.
    pub fn has_interpreter(&self) -> bool {
        self.paused_count < paused_max()
    }

    /// Sets whether earlier scripts wait for an interpreter. New ones then leave half of the interpreters to them.
    pub fn set_has_queue(&mut self, has_queue: bool) {
        self.has_queue = has_queue;
    }

    /// Returns the number of paused scripts of this lane.
    pub fn paused_count(&self) -> usize {
        self.paused_count
    }

    /// Resumes a paused script, whose slots the caller has kept locked. If the script waits for a command, `answer` is
    /// that command's result and its duration in clock ticks. Without an answer, the command is retried here.
    ///
    /// # Errors
    /// The script's error, or `CommandError::Offload` if it has paused again (see `take_paused`).
    #[allow(clippy::boxed_local, reason = "`take_paused` returns a box")]
    pub fn resume(
        &mut self,
        mut paused: Box<PausedScript>,
        answer: Option<(Result<Tape, CommandError>, u64)>,
        store: &mut Store,
        limits: HandlerLimits,
        lane_stores: Option<&mut dyn LaneStores>,
        reply: &mut dyn Reply,
    ) -> Result<(), CommandError> {
        std::mem::swap(&mut self.interpreter, &mut paused.interpreter);
        let PausedScript { interpreter, mut state, name, style } = *paused;
        self.keep_spare(interpreter);
        self.interpreter.set_limits(self.limits);
        self.paused_count -= 1;
        let heavy = state.heavy.take();
        let mut run = Run {
            store,
            limits,
            published: &mut self.published,
            listeners: self.listeners.as_deref(),
            watcher: self.watcher.as_deref(),
            called: &mut self.called,
            metrics_options: self.metrics_options,
            slot_access: &*self.slot_access,
            on_scratch: self.on_scratch.as_ref(),
            lane_stores: lane_stores.map(|it| it as _),
            direct_call: None,
            is_full: self.is_full,
            state,
        };
        if let (Some(heavy), Some((answer, ticks))) = (&heavy, &answer)
            && (answer.is_ok() || heavy.needs == Needs::Time)
        {
            run.count(heavy.spec, &heavy.words(), *ticks, answer.is_err());
        }
        if let (Some(heavy), Some((Ok(reply), _))) = (&heavy, &answer) {
            run.note_listing(heavy, reply);
        }
        let called = heavy.filter(|_| answer.is_none());
        let answer = answer.map(|(answer, _)| answer);
        let vm = self.interpreter.vm.as_mut().expect("the script has run on it");
        let answer = match called {
            Some(called) if vm.interruption().is_none() => {
                match call_again(&mut run, &called, self.clocks) {
                    Err(CommandError::Offload) => {
                        let state = run.state;
                        return Err(self.pause(name, style, state));
                    }
                    answer => Some(answer),
                }
            }
            Some(_) => vm.interruption().map(|words| Err(CommandError::Fixed(words))),
            None => answer,
        };
        let outcome = vm.resume(answer, &mut run);
        let state = run.state;
        self.stopped(name, style, outcome, state, reply)
    }

    /// Aborts a script that has not written and rolls back its statistics, so that it can be restarted.
    pub fn abandon(&mut self, paused: Box<PausedScript>, store: &mut Store, limits: HandlerLimits) {
        if let Some(watcher) = &self.watcher {
            watcher.forget(paused.state.watched_calls_at_start);
        }
        let (now, its) = (store.reads(), paused.state.reads);
        store.set_reads(Reads {
            hits: now.hits.saturating_sub(its.hits),
            misses: now.misses.saturating_sub(its.misses),
        });
        for (id, ticks) in &paused.state.calls {
            self.called[usize::from(*id)].take_back(*ticks);
        }
        let errors = std::mem::take(&mut self.errors);
        let interrupted = self.interrupted;
        let mut next = Some(paused);
        while let Some(mut paused) = next {
            paused.kill();
            let anew = Err(CommandError::Fixed("ERR the script is being restarted"));
            let answer = paused.heavy().map(|_| (anew, 0));
            let ended = self.resume(paused, answer, store, limits, None, &mut Tape::default());
            debug_assert!(ended.is_err(), "it was killed");
            next = self.paused.take();
        }
        (self.interrupted, self.errors) = (interrupted, errors);
        self.denied = None;
        self.runs -= 1;
    }

    /// Keeps the script and its interpreter for `take_paused`, and gives the lane another interpreter.
    fn pause(&mut self, name: String, style: Style, state: RunState) -> CommandError {
        let mut spare = self.spares.pop().unwrap_or_default();
        spare.set_limits(self.limits);
        let interpreter = std::mem::replace(&mut self.interpreter, spare);
        self.paused = Some(Box::new(PausedScript { interpreter, state, name, style }));
        self.paused_count += 1;
        CommandError::Offload
    }

    /// Keeps an idle interpreter as a spare, or drops it if there are enough.
    fn keep_spare(&mut self, interpreter: Box<Interpreter>) {
        if interpreter.vm.is_some() && self.spares.len() < SPARES_MAX {
            self.spares.push(interpreter);
        }
    }

    /// Writes the reply of a script that has ended, or keeps one that has paused for `take_paused`.
    fn stopped(
        &mut self,
        name: String,
        style: Style,
        outcome: Outcome,
        mut state: RunState,
        reply: &mut dyn Reply,
    ) -> Result<(), CommandError> {
        let vm = self.interpreter.vm.as_mut().expect("the script has run on it");
        match outcome {
            Outcome::Ended(ended) => {
                self.reads = state.read_keys.take().unwrap_or_default();
                self.denied = state.rights.take().filter(|it| !it.denials().is_empty());
                self.slow = std::mem::take(&mut state.slow);
                if state.permission == Permission::Own {
                    self.slot_access.give_back_permit();
                }
                self.has_garbage |= vm.has_garbage();
                let answered = match ended {
                    Ok(()) => vm.answer(reply),
                    Err(failure) => {
                        self.interrupted += u64::from(vm.was_interrupted());
                        Err(error_reply(failure, &name))
                    }
                };
                // A command's error that becomes the script's reply is counted when it is sent to the client. Remove it
                // from the script's counts, or it would be counted twice.
                if let Err(error) = &answered
                    && vm.ended_with_error_of_command()
                {
                    state.errors.take_back(error.to_string().as_bytes());
                }
                self.errors.merge(&state.errors);
                answered
            }
            Outcome::Paused(_) => Err(self.pause(name, style, state)),
        }
    }

    /// Returns the interpreter, which is created on first use.
    pub(crate) fn vm(&mut self) -> &mut Vm {
        let limits = self.limits;
        let clocks = self.clocks;
        self.interpreter.vm.get_or_insert_with(|| {
            Vm::new(
                Watch::new(clocks, limits.time),
                limits,
                Loan::new(Arc::clone(&self.registry.allowance)),
            )
        })
    }

    /// Releases the compiled code of scripts that have been removed from the registry.
    fn release_removed_scripts(&mut self) {
        let removals = self.registry.removals();
        let interpreter = &mut *self.interpreter;
        if removals == interpreter.removals {
            return;
        }
        let before = std::mem::replace(&mut interpreter.removals, removals);
        let Interpreter { vm: Some(vm), by_sha1, by_text, evictable, .. } = interpreter else {
            return;
        };
        if self.registry.has_flushed_since(before) {
            *evictable = by_sha1.values().cloned().collect();
        }
        evictable.retain(|compiled| {
            let script = &compiled.script;
            if !script.is_removed() {
                return script.is_evictable();
            }
            by_text.remove(&by_text.hasher().hash_one(&*script.text));
            by_sha1.remove(&script.sha1);
            vm.release(compiled.function);
            false
        });
    }

    /// Returns the script with this source, compiling it if necessary.
    fn by_text(&mut self, text: &[u8]) -> Result<Rc<Compiled>, CommandError> {
        let hash = self.interpreter.by_text.hasher().hash_one(text);
        if let Some(compiled) = self.interpreter.by_text.get(&hash)
            && *compiled.script.text == *text
        {
            self.registry.mark_used(&compiled.script);
            return Ok(Rc::clone(compiled));
        }
        let compiled = self.compile_and_register(sha1_hex(text), text, false)?;
        self.interpreter.by_text.insert(hash, Rc::clone(&compiled));
        Ok(compiled)
    }

    /// Compiles a script and adds it to the registry.
    fn compile_and_register(
        &mut self,
        sha1: [u8; 40],
        text: &[u8],
        loaded: bool,
    ) -> Result<Rc<Compiled>, CommandError> {
        if let Some(compiled) = self.interpreter.by_sha1.get(&sha1) {
            let compiled = Rc::clone(compiled);
            let script = self.keep_script(sha1, text, loaded);
            if Arc::ptr_eq(&script, &compiled.script) {
                self.registry.mark_used(&script);
                return Ok(compiled);
            }
            // The script was removed from the registry and added again since `release_removed_scripts` last ran. The
            // compiled code belongs to the removed entry, so release it and compile again.
            self.release_removed_scripts();
            return self.cache_compiled(script, compiled.flags, None);
        }
        let (flags, start) = flags::of_script(text)?;
        let function = self.compile(&text[start..])?;
        let script = self.keep_script(sha1, text, loaded);
        self.cache_compiled(script, flags, Some(function))
    }

    fn keep_script(&mut self, sha1: [u8; 40], text: &[u8], loaded: bool) -> Arc<Script> {
        let Kept { script, is_new_to_peers } = self.registry.keep(sha1, text, loaded);
        if is_new_to_peers && self.updates.is_some() {
            self.queue_updates([ScriptUpdate::Script { text, loaded }.to_bytes()]);
        }
        script
    }

    fn compile(&mut self, program: &[u8]) -> Result<Function, CommandError> {
        self.vm().compile(program, c"@user_script", Style::Script).map_err(|failure| {
            let text = failure.text;
            CommandError::Text(match text.strip_prefix("ERR ") {
                Some(_) => text,
                None => format!("ERR Error compiling script (new function): {text}"),
            })
        })
    }

    fn cache_compiled(
        &mut self,
        script: Arc<Script>,
        flags: ScriptFlags,
        function: Option<Function>,
    ) -> Result<Rc<Compiled>, CommandError> {
        let function = if let Some(function) = function {
            function
        } else {
            let (_, start) = flags::of_script(&script.text)?;
            self.compile(&script.text[start..])?
        };
        let sha1 = script.sha1;
        let declares_keys = declares_all_keys(&script.text);
        let name = String::from_utf8_lossy(&sha1).into_owned();
        let compiled = Rc::new(Compiled { script, name, function, flags, declares_keys });
        self.interpreter.by_sha1.insert(sha1, Rc::clone(&compiled));
        if compiled.script.is_evictable() {
            self.interpreter.evictable.push(Rc::clone(&compiled));
        }
        Ok(compiled)
    }

    /// Returns the script with this SHA-1, compiling it if necessary.
    fn by_sha1(&mut self, sha1: &[u8]) -> Result<Rc<Compiled>, CommandError> {
        let mut small: [u8; 40] = sha1.try_into().map_err(|_| NO_SCRIPT)?;
        small.make_ascii_lowercase();
        if let Some(compiled) = self.interpreter.by_sha1.get(&small) {
            self.registry.mark_used(&compiled.script);
            return Ok(Rc::clone(compiled));
        }
        let script = self.registry.find(&small).ok_or(NO_SCRIPT)?;
        self.registry.mark_used(&script);
        let (flags, _) = flags::of_script(&script.text)?;
        self.cache_compiled(script, flags, None)
    }

    /// `EVAL` and `EVALSHA`.
    fn evaluate(
        &mut self,
        context: &mut Context<'_>,
        source: ScriptSource,
        read_only: bool,
    ) -> Result<(), CommandError> {
        let name = context.args.get(1).expect("arity was checked");
        if !self.interpreter.isolation.is_current(self.user.as_deref()) {
            self.switch_user();
        }
        let compiled = match source {
            ScriptSource::Text => self.by_text(name)?,
            ScriptSource::Sha1 => self.by_sha1(name)?,
            ScriptSource::Function => return self.call_function(context, read_only),
        };
        let (flags, declares_keys) = (compiled.flags, compiled.declares_keys);
        let (function, name) = (compiled.function, &compiled.name);
        let callable = Callable { function, style: Style::Script, name, flags, declares_keys };
        self.run(context, callable, read_only)
    }

    fn switch_user(&mut self) {
        self.vm();
        let Interpreter { vm, functions, isolation, .. } = &mut *self.interpreter;
        let vm = vm.as_mut().expect("it has just been made");
        isolation.switch(self.user.as_deref(), self.runs, vm, functions);
    }

    /// Returns an error if a script with these flags may not run now.
    #[inline]
    fn admit(
        &self,
        store: &mut Store,
        flags: ScriptFlags,
        read_only: bool,
    ) -> Result<(), CommandError> {
        let refuse = |text: &'static str| Err(CommandError::Fixed(text));
        if read_only && !flags.no_writes && !flags.plain {
            return refuse("ERR Can not execute a script with write flag using *_ro command.");
        }
        let no_writes = read_only || flags.no_writes;
        if self.is_on_replica && !flags.plain && !no_writes {
            return Err(READ_ONLY_REPLICA);
        }
        if !flags.plain && !flags.allow_oom && !no_writes && (self.is_full || store.is_full()) {
            store.note_refused();
            return refuse(
                "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
            );
        }
        if !self.has_interpreter() || (self.has_queue && self.is_crowded()) {
            return Err(CommandError::Offload);
        }
        Ok(())
    }

    /// Runs a Lua function with the command's keys and arguments.
    pub(crate) fn run(
        &mut self,
        context: &mut Context<'_>,
        callable: Callable<'_>,
        read_only: bool,
    ) -> Result<(), CommandError> {
        let Callable { function, style, name, flags, declares_keys } = callable;
        self.admit(context.store, flags, read_only)?;
        let count = parse::integer(&context.args[2]).map_or(0, |count| count as usize);
        let (keys, arguments) = context.args.from(3).split_at(count);
        let scope = self.scope(keys, context.routed.filter(|it| it.index() == 3), declares_keys);
        let state = RunState {
            database: context.database,
            rights: self.user.clone().map(|user| Box::new(Rights::new(user))),
            read_only: read_only || flags.no_writes,
            is_on_replica: self.is_on_replica,
            allow_oom: flags.allow_oom,
            resp3: false,
            scope,
            wrote: false,
            permission: match self.place {
                StoreKind::Lane => Permission::None,
                StoreKind::Scratch => Permission::Given,
            },
            reads: Reads::default(),
            calls: Vec::new(),
            slow: VecDeque::new(),
            watched_calls_at_start: self
                .watcher
                .as_ref()
                .map_or(0, |watcher| watcher.recorded_calls()),
            heavy: None,
            listing: None,
            errors: ErrorCodes::default(),
            read_keys: self
                .listeners
                .as_ref()
                .is_some_and(|it| it.has_tracking_clients())
                .then(HashSet::new),
        };
        let mut run = Run {
            store: context.store,
            limits: context.limits,
            published: &mut self.published,
            listeners: self.listeners.as_deref(),
            watcher: self.watcher.as_deref(),
            called: &mut self.called,
            metrics_options: self.metrics_options,
            slot_access: &*self.slot_access,
            on_scratch: self.on_scratch.as_ref(),
            lane_stores: None,
            direct_call: None,
            is_full: self.is_full,
            state,
        };
        self.runs += 1;
        let vm = self.interpreter.vm.as_mut().expect("something was compiled");
        let outcome = vm.run(function, style, keys, arguments, &mut run);
        let state = &mut run.state;
        if matches!(outcome, Outcome::Ended(Ok(()))) && state.errors.is_empty() {
            if let Some(reads) = state.read_keys.take() {
                self.reads = reads;
            }
            std::mem::swap(&mut self.slow, &mut state.slow);
            if state.permission == Permission::Own {
                self.slot_access.give_back_permit();
            }
            self.has_garbage |= vm.has_garbage();
            return vm.answer(context.reply);
        }
        let state = run.state;
        self.stopped(name.to_owned(), style, outcome, state, context.reply)
    }

    /// Returns the keys and slots that a script with these declared keys may access. `routed` has the slot of the first
    /// key, if that has already been computed.
    fn scope(&self, keys: &[&[u8]], routed: Option<RoutedKey>, declares_keys: bool) -> KeyScope {
        let can_lock_more = self.place == StoreKind::Lane || self.on_scratch.is_some();
        let mut scope = KeyScope {
            place: self.place,
            keys: Vec::new(),
            slots: smallvec::SmallVec::new(),
            alone: self.slot_access.is_alone(),
            uses_undeclared_keys: self.limits.undeclared && can_lock_more && !declares_keys,
            touched: Touched::default(),
        };
        match (self.place, routed) {
            (StoreKind::Lane, Some(only)) if keys.len() == 1 => scope.slots.push(only.slot),
            (StoreKind::Lane, _) => {
                scope.slots.extend(keys.iter().map(|key| Slot::of(key)));
                scope.slots.sort_unstable();
                scope.slots.dedup();
            }
            (StoreKind::Scratch, _) => {
                scope.keys.extend(keys.iter().map(|key| Box::from(*key)));
                scope.keys.sort_unstable();
            }
        }
        scope
    }

    fn load(&mut self, context: &mut Context<'_>) -> Result<(), CommandError> {
        let text = context.args.get(2).expect("arity was checked");
        let compiled = self.compile_and_register(sha1_hex(text), text, true)?;
        context.reply.bulk(&compiled.script.sha1);
        Ok(())
    }

    fn exists(&self, context: &mut Context<'_>) {
        let names = context.args.from(2);
        context.reply.array(names.len());
        for name in names {
            context.reply.integer(i64::from(self.registry.find_by_name(name).is_some()));
        }
    }

    fn show(&self, context: &mut Context<'_>) -> Result<(), CommandError> {
        let none = CommandError::Fixed("NOSCRIPT No matching script.");
        let script = self.registry.find_by_name(&context.args[2]).ok_or(none)?;
        context.reply.bulk(&script.text);
        Ok(())
    }

    fn flush(&mut self, context: &mut Context<'_>) -> Result<(), CommandError> {
        match context.args.from(2) {
            [] => {}
            [how] if parse::is(how, "async") || parse::is(how, "sync") => {}
            _ => {
                let text = "ERR SCRIPT FLUSH only support SYNC|ASYNC option";
                return Err(CommandError::Fixed(text));
            }
        }
        self.registry.flush_scripts();
        self.queue_updates([ScriptUpdate::ScriptsFlushed.to_bytes()]);
        context.reply.simple("OK");
        Ok(())
    }
}

impl Interpreter {
    fn set_limits(&mut self, limits: ScriptLimits) {
        if let Some(vm) = &mut self.vm {
            vm.set_limits(limits);
        }
    }
}

/// Retries a script's pending command, now that the caller has provided what it waited for (`Needs`).
fn call_again(run: &mut Run<'_>, called: &HeavyCall, clocks: Clocks) -> Result<Tape, CommandError> {
    let mut tape = Tape::default();
    run.call(&called.words(), &mut tape, clocks).map(|()| tape)
}

/// Converts the failure of the script `name` to an error reply.
pub(crate) fn error_reply(failure: Failure, name: &str) -> CommandError {
    CommandError::Text(match failure.place {
        Some((source, line)) => format!("{} script: {name}, on {source}:{line}.", failure.text),
        None => failure.text,
    })
}

impl ScriptHost for LaneScripts {
    fn run(
        &mut self,
        context: &mut Context<'_>,
        command: ScriptCommand,
    ) -> Result<(), CommandError> {
        self.release_removed_scripts();
        self.reads.clear();
        match command {
            ScriptCommand::Run { source, read_only } => self.evaluate(context, source, read_only),
            ScriptCommand::ScriptExists => {
                self.exists(context);
                Ok(())
            }
            ScriptCommand::ScriptFlush => self.flush(context),
            ScriptCommand::ScriptLoad => self.load(context),
            ScriptCommand::ScriptShow => self.show(context),
            ScriptCommand::FunctionDelete => self.delete_library(context),
            ScriptCommand::FunctionDump => {
                self.dump_libraries(context);
                Ok(())
            }
            ScriptCommand::FunctionFlush => self.flush_libraries(context),
            ScriptCommand::FunctionList => self.list_libraries(context),
            ScriptCommand::FunctionLoad => self.load_library(context),
            ScriptCommand::FunctionRestore => self.restore_libraries(context),
        }
    }
}
