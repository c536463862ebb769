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
use crate::named::{functions_name_all_keys, names_all_keys};
use crate::registry::{Kept, Registry, Script, mentions_publish, sha1_hex};
use crate::rights::Rights;
use crate::run::{
    HeavyCall, Listeners, Observed, Published, READ_ONLY_REPLICA, Reach, ReadKey, Run, RunState,
    StoreKind, Watcher,
};
use crate::tape::Tape;
use crate::undeclared_keys::{AllFree, Needs, OnScratch, Permission, SlotAccess, Touched};
use crate::update::ScriptUpdate;
use crate::vm::{Failure, Function, Outcome, Style, Vm};
use crate::watch::{Clocks, TimeLimits, Watch};

/// The settings that scripts obey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptLimits {
    pub time: TimeLimits,
    /// Bytes that a lane's interpreter may hold. 0: no limit.
    pub memory_bytes_max: usize,
    /// Whether a script that needs more may use the `Allowance`.
    pub may_borrow: bool,
    /// `script-allow-undeclared-keys`.
    pub undeclared: bool,
}

/// A script that this lane has compiled.
struct Compiled {
    script: Arc<Script>,
    /// What errors call it: its SHA-1.
    name: String,
    function: Function,
    flags: ScriptFlags,
    /// It can touch no key that it does not name.
    names_all: bool,
}

/// An interpreter and what it has compiled.
#[derive(Default)]
pub(crate) struct Interpreter {
    pub(crate) vm: Option<Vm>,
    by_sha1: HashMap<[u8; 40], Rc<Compiled>, RandomState>,
    /// By the hash of the text, so that EVAL needs no SHA-1.
    by_text: HashMap<u64, Rc<Compiled>, RandomState>,
    /// `Registry::departures` when it was last looked at.
    departures: u64,
    pub(crate) functions: crate::functions::LaneFunctions,
    isolation: Isolation,
}

/// A script that was left before its end, with its interpreter: its lane has another one meanwhile.
pub struct PausedScript {
    interpreter: Box<Interpreter>,
    state: RunState,
    /// What errors call it: its SHA-1, or the function's name.
    name: String,
    style: Style,
}

impl PausedScript {
    /// The command that it waits for.
    pub fn heavy(&self) -> Option<&HeavyCall> {
        self.state.heavy.as_ref()
    }

    /// Takes the undeclared slots that it has touched on its lane since the last call. None stands for all, and comes
    /// once.
    pub fn take_touched(&mut self) -> Option<Vec<Slot>> {
        self.state.reach.touched.take_new()
    }

    /// The script continues on a scratch store, and the caller holds its permit.
    pub fn move_to_scratch(&mut self) {
        self.state.reach.place = StoreKind::Scratch;
        self.state.permission = Permission::Given;
    }

    /// Whether the command that it waits for may read this key, which it names by a pattern.
    ///
    /// # Errors
    /// The refusal.
    pub fn check_reach(&self, key: &Key<'_>) -> Result<(), CommandError> {
        self.state.reach.check(key)
    }

    /// Whether it has changed anything: then it goes on to its end.
    pub fn wrote(&self) -> bool {
        self.state.wrote
    }

    /// What errors call it: its SHA-1, or the function's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it is a function.
    pub fn is_function(&self) -> bool {
        self.style == Style::Function
    }

    /// Ends it with an error, when it is resumed.
    pub fn kill(&mut self) {
        self.interpreter.vm.as_mut().expect("it runs on it").kill();
    }
}

/// Interpreters that are kept though no script runs on them, beside the lane's own.
const SPARES_MAX: usize = 1;
/// Scripts of a lane that may be paused; each holds an interpreter of its own.
pub const PAUSED_MAX: usize = 32;
const TOO_MANY_PAUSED: &str =
    "BUSY This lane is already running its limit of 32 scripts. Try again later.";
const NO_ROOM_FOR_PAUSED: &str = "BUSY This lane is already running as many scripts as the limit on the \
    process's memory mappings allows. Try again later.";

static PAUSED_LIMIT: OnceLock<usize> = OnceLock::new();

/// Lets each lane pause fewer scripts than `PAUSED_MAX`. Call it once, before the first script runs.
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
    /// See `set_user`.
    pub(crate) user: Option<Arc<User>>,
    /// See `set_on_replica`.
    is_on_replica: bool,
    /// See `take_denied`.
    denied: Option<Box<Rights>>,
    pub(crate) interpreter: Box<Interpreter>,
    #[allow(clippy::vec_box, reason = "it goes in its box to the scripts that are paused")]
    spares: Vec<Box<Interpreter>>,
    /// The script that was just left, until it is taken.
    paused: Option<Box<PausedScript>>,
    /// How many are paused, wherever they are.
    paused_count: usize,
    /// An interpreter holds what its scripts have left.
    has_garbage: bool,
    published: Vec<Published>,
    /// What other servers of the cluster are to be told; None: there are none.
    updates: Option<Vec<Bytes>>,
    /// See `set_repeats`.
    pub(crate) repeats: bool,
    /// What the script that ended last has read.
    reads: HashSet<ReadKey>,
    listeners: Option<Rc<dyn Listeners>>,
    watcher: Option<Rc<dyn Watcher>>,
    /// Counts of the commands that they have called, by the ids of their rows.
    called: Vec<CommandStats>,
    observed: Observed,
    /// Commands of the script that ended last that were slow.
    slow: VecDeque<SlowCommand>,
    slot_access: Rc<dyn SlotAccess>,
    /// Of the scratch store on which the commands to come run, if their scripts may touch any key.
    on_scratch: Option<OnScratch>,
    is_full: bool,
    /// Scripts and functions that were run.
    pub runs: u64,
    /// Of these, those that were stopped by a limit.
    pub interrupted: u64,
    /// Errors of commands that scripts have called, but for those that they have ended with.
    pub errors: ErrorCodes,
}

const NO_SCRIPT: CommandError =
    CommandError::Fixed("NOSCRIPT No matching script. Please use EVAL.");

impl LaneScripts {
    /// The scripts of a lane that owns all slots, until `set_slot_access` says otherwise.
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
            has_garbage: false,
            published: Vec::new(),
            updates: None,
            repeats: false,
            reads: HashSet::new(),
            listeners: None,
            watcher: None,
            called: vec![CommandStats::default(); table::ID_COUNT],
            observed: Observed::default(),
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

    /// New settings, from the next script on.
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

    /// Sets the watcher of the commands that scripts call, if there is one.
    pub fn set_watcher(&mut self, watcher: Option<Rc<dyn Watcher>>) {
        self.watcher = watcher;
    }

    /// From now on what is learnt here is kept for other servers.
    pub fn set_tells(&mut self) {
        self.updates.get_or_insert_default();
    }

    /// Clients of a cluster send a change of libraries to each of its parts: whether the next command may be such a
    /// change that has been made already, which is no error then.
    pub fn set_repeats(&mut self, repeats: bool) {
        self.repeats = repeats;
    }

    /// Whether other servers are to be told something.
    #[inline]
    pub fn has_updates(&self) -> bool {
        self.updates.as_ref().is_some_and(|update| !update.is_empty())
    }

    /// Returns the updates for other nodes, in the encoding that `hear` reads.
    pub fn take_updates(&mut self) -> Vec<Bytes> {
        self.updates.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn tell(&mut self, told: impl IntoIterator<Item = Bytes>) {
        if let Some(update) = &mut self.updates {
            update.extend(told);
        }
    }

    /// Takes what another server has told. False: it means nothing to this version.
    pub fn hear(&mut self, update: &[u8]) -> bool {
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

    /// The rights of the script that has just ended, if some of its calls were denied.
    pub fn take_denied(&mut self) -> Option<Box<Rights>> {
        self.denied.take()
    }

    /// Whose entries the store of the commands to come holds.
    pub fn set_place(&mut self, place: StoreKind) {
        self.place = place;
        self.is_full = false;
    }

    /// They run on a scratch store, where these keys are and others come as scripts turn to them.
    pub fn set_scratch(&mut self, on_scratch: OnScratch) {
        self.on_scratch = Some(on_scratch);
    }

    /// Sets whether the lanes lack memory, which a scratch store cannot tell. This lasts until `set_place`.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// The keys of that scratch store.
    pub fn scratch(&self) -> Option<&OnScratch> {
        self.on_scratch.as_ref()
    }

    /// The same; the scratch store is left.
    pub fn take_scratch(&mut self) -> Option<OnScratch> {
        self.on_scratch.take()
    }

    /// Sets the source of slot ownership and locks. Until it is set, the lane owns all slots and none is locked.
    pub fn set_slot_access(&mut self, slot_access: Rc<dyn SlotAccess>) {
        self.slot_access = slot_access;
    }

    /// Whether a script may touch keys that it does not name: one that is said as EVAL, EVALSHA and FCALL say it.
    pub fn allows_undeclared_keys(&self, source: &[u8]) -> bool {
        self.limits.undeclared && !self.names_all(source)
    }

    /// Whether such a script, or the library of such a function, mentions PUBLISH.
    pub fn may_publish(&self, source: &[u8]) -> bool {
        let compiled =
            <[u8; 40]>::try_from(source).ok().and_then(|sha1| self.interpreter.by_sha1.get(&sha1));
        let known = compiled
            .map(|it| it.script.may_publish)
            .or_else(|| Some(self.registry.find_by_name(source)?.may_publish));
        known.unwrap_or_else(|| {
            mentions_publish(source) || self.is_library_of(source, mentions_publish)
        })
    }

    fn names_all(&self, source: &[u8]) -> bool {
        let Interpreter { by_text, by_sha1, .. } = &*self.interpreter;
        let by_text = by_text.get(&by_text.hasher().hash_one(source));
        if let Some(compiled) = by_text.filter(|it| *it.script.text == *source) {
            return compiled.names_all;
        }
        if let Some(script) = self.registry.find_by_name(source) {
            let compiled = by_sha1.get(&script.sha1);
            return compiled.map_or_else(|| names_all_keys(&script.text), |it| it.names_all);
        }
        names_all_keys(source) || self.is_library_of(source, functions_name_all_keys)
    }

    /// Whether scripts have published messages since they were taken last.
    #[inline]
    pub fn has_published(&self) -> bool {
        !self.published.is_empty()
    }

    /// The messages that scripts have published, to be sent now.
    pub fn take_published(&mut self) -> Vec<Published> {
        std::mem::take(&mut self.published)
    }

    /// Counts of the commands that scripts have called, by the ids of their rows.
    pub fn called(&self) -> &[CommandStats] {
        &self.called
    }

    /// What is kept of them beside their counts, from the next on.
    pub fn set_observed(&mut self, observed: Observed) {
        self.observed = observed;
    }

    /// The commands that were slow of the script that has just ended, in their order.
    pub fn take_slow(&mut self) -> VecDeque<SlowCommand> {
        std::mem::take(&mut self.slow)
    }

    /// They are counted anew.
    pub fn forget_called(&mut self) {
        self.called.fill(CommandStats::default());
    }

    /// The keys that the last script read, if any client uses tracking. See `READS_MAX`.
    pub fn take_reads(&mut self) -> HashSet<ReadKey> {
        std::mem::take(&mut self.reads)
    }

    /// Bytes that the interpreter holds.
    pub fn memory_bytes(&self) -> usize {
        let all = self.spares.iter().chain([&self.interpreter]);
        all.filter_map(|it| it.vm.as_ref()).map(Vm::memory_bytes).sum()
    }

    /// Whether interpreters hold much that their scripts have left.
    #[inline]
    pub fn has_garbage(&self) -> bool {
        self.has_garbage
    }

    /// Lets go of a part of that, some 100 µs long; not in the middle of a script.
    pub fn collect_some(&mut self) {
        let all = self.spares.iter_mut().chain([&mut self.interpreter]);
        let mut littered = all.filter_map(|it| it.vm.as_mut()).filter(|vm| vm.has_garbage());
        match littered.next() {
            Some(vm) => vm.collect_some(),
            None => self.has_garbage = false,
        }
    }

    /// Gives back the memory that the interpreters keep for speed; not in the middle of a script. Their garbage is left
    /// to `collect_some`.
    pub fn return_memory(&mut self) {
        let all = self.spares.iter_mut().chain([&mut self.interpreter]);
        for vm in all.filter_map(|it| it.vm.as_mut()) {
            vm.return_memory();
            self.has_garbage |= vm.has_garbage();
        }
    }

    /// The script that was just left, after a command that has answered `CommandError::Offload`. It is none if
    /// that was another command.
    pub fn take_paused(&mut self) -> Option<Box<PausedScript>> {
        self.paused.take()
    }

    /// Whether so many scripts are paused that further ones may soon be refused.
    pub fn is_crowded(&self) -> bool {
        self.paused_count >= paused_max() / 2
    }

    /// How many scripts of this lane are paused.
    pub fn paused_count(&self) -> usize {
        self.paused_count
    }

    /// Goes on with a script, whose slots have stayed locked meanwhile. `answer` is that of the command
    /// that it waits for, if it does, with the ticks that it took.
    ///
    /// # Errors
    /// What it ends with, or `CommandError::Offload`: it is paused again, to be taken.
    #[allow(clippy::boxed_local, reason = "it comes as it was taken")]
    pub fn resume(
        &mut self,
        mut paused: Box<PausedScript>,
        answer: Option<(Result<Tape, CommandError>, u64)>,
        (store, limits): (&mut Store, HandlerLimits),
        lane_stores: Option<&mut dyn LaneStores>,
        reply: &mut dyn Reply,
    ) -> Result<(), CommandError> {
        std::mem::swap(&mut self.interpreter, &mut paused.interpreter);
        let PausedScript { interpreter, mut state, name, style } = *paused;
        self.keep(interpreter);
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
            observed: self.observed,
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

    /// Ends a script that has changed nothing, as if it had never run: it begins anew.
    pub fn abandon(
        &mut self,
        paused: Box<PausedScript>,
        (store, limits): (&mut Store, HandlerLimits),
    ) {
        if let Some(watcher) = &self.watcher {
            watcher.forget(paused.state.told);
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
            let ended = self.resume(paused, answer, (store, limits), None, &mut Tape::default());
            debug_assert!(ended.is_err(), "it was killed");
            next = self.paused.take();
        }
        (self.interrupted, self.errors) = (interrupted, errors);
        self.denied = None;
        self.runs -= 1;
    }

    /// The script waits, with its interpreter, to be taken; the lane gets another.
    fn pause(&mut self, name: String, style: Style, state: RunState) -> CommandError {
        let mut spare = self.spares.pop().unwrap_or_default();
        spare.set_limits(self.limits);
        let interpreter = std::mem::replace(&mut self.interpreter, spare);
        self.paused = Some(Box::new(PausedScript { interpreter, state, name, style }));
        self.paused_count += 1;
        CommandError::Offload
    }

    /// Keeps an interpreter that is not needed now, or lets it go.
    fn keep(&mut self, interpreter: Box<Interpreter>) {
        if interpreter.vm.is_some() && self.spares.len() < SPARES_MAX {
            self.spares.push(interpreter);
        }
    }

    /// A script has come to its end, or is left for a while.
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
                        Err(told(failure, &name))
                    }
                };
                // The code that sends an error to a client counts it.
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

    /// The interpreter, made if there is none.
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

    /// Drops what was compiled of scripts that are no longer known.
    fn forget_departed(&mut self) {
        let departures = self.registry.departures();
        let interpreter = &mut *self.interpreter;
        if departures == interpreter.departures {
            return;
        }
        interpreter.departures = departures;
        let Some(vm) = &mut interpreter.vm else { return };
        interpreter.by_text.retain(|_, compiled| !compiled.script.is_gone());
        interpreter.by_sha1.retain(|_, compiled| {
            let gone = compiled.script.is_gone();
            if gone {
                vm.release(compiled.function);
            }
            !gone
        });
    }

    /// The script in a text, compiled.
    fn by_text(&mut self, text: &[u8]) -> Result<Rc<Compiled>, CommandError> {
        let hash = self.interpreter.by_text.hasher().hash_one(text);
        if let Some(compiled) = self.interpreter.by_text.get(&hash)
            && *compiled.script.text == *text
        {
            self.registry.mark_used(&compiled.script);
            return Ok(Rc::clone(compiled));
        }
        let compiled = self.learn(sha1_hex(text), text, false)?;
        self.interpreter.by_text.insert(hash, Rc::clone(&compiled));
        Ok(compiled)
    }

    /// Compiles a text and makes it known.
    fn learn(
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
            // It went and came back between two looks.
            self.forget_departed();
            return self.remember(script, compiled.flags, None);
        }
        let (flags, start) = flags::of_script(text)?;
        let function = self.compile(&text[start..])?;
        let script = self.keep_script(sha1, text, loaded);
        self.remember(script, flags, Some(function))
    }

    fn keep_script(&mut self, sha1: [u8; 40], text: &[u8], loaded: bool) -> Arc<Script> {
        let Kept { script, is_new_to_peers } = self.registry.keep(sha1, text, loaded);
        if is_new_to_peers && self.updates.is_some() {
            self.tell([ScriptUpdate::Script { text, loaded }.to_bytes()]);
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

    fn remember(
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
        let names_all = names_all_keys(&script.text);
        let name = String::from_utf8_lossy(&sha1).into_owned();
        let compiled = Rc::new(Compiled { script, name, function, flags, names_all });
        self.interpreter.by_sha1.insert(sha1, Rc::clone(&compiled));
        Ok(compiled)
    }

    /// The script of this SHA-1, compiled.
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
        self.remember(script, flags, None)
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
        let (flags, names_all) = (compiled.flags, compiled.names_all);
        let (function, name) = (compiled.function, &compiled.name);
        self.run(context, (function, Style::Script, names_all), name, (flags, read_only))
    }

    fn switch_user(&mut self) {
        self.vm();
        let Interpreter { vm, functions, isolation, .. } = &mut *self.interpreter;
        let vm = vm.as_mut().expect("it has just been made");
        isolation.switch(self.user.as_deref(), self.runs, vm, functions);
    }

    /// Refuses a script with these flags that may not run now.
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
        if self.paused_count >= paused_max() {
            let is_lowered = paused_max() < PAUSED_MAX;
            return refuse(if is_lowered { NO_ROOM_FOR_PAUSED } else { TOO_MANY_PAUSED });
        }
        Ok(())
    }

    /// Runs a function of Lua with the command's keys and arguments.
    pub(crate) fn run(
        &mut self,
        context: &mut Context<'_>,
        (function, style, names_all): (Function, Style, bool),
        name: &str,
        (flags, read_only): (ScriptFlags, bool),
    ) -> Result<(), CommandError> {
        self.admit(context.store, flags, read_only)?;
        let count = parse::integer(&context.args[2]).map_or(0, |count| count as usize);
        let (keys, arguments) = context.args.from(3).split_at(count);
        let reach = self.reach(keys, context.routed.filter(|it| it.index() == 3), names_all);
        let state = RunState {
            database: context.database,
            rights: self.user.clone().map(|user| Box::new(Rights::new(user))),
            read_only: read_only || flags.no_writes,
            is_on_replica: self.is_on_replica,
            allow_oom: flags.allow_oom,
            resp3: false,
            reach,
            wrote: false,
            permission: match self.place {
                StoreKind::Lane => Permission::None,
                StoreKind::Scratch => Permission::Given,
            },
            reads: Reads::default(),
            calls: Vec::new(),
            slow: VecDeque::new(),
            told: self.watcher.as_ref().map_or(0, |watcher| watcher.told()),
            heavy: None,
            listing: None,
            errors: ErrorCodes::default(),
            read_keys: self
                .listeners
                .as_ref()
                .is_some_and(|it| it.keep_copies())
                .then(HashSet::new),
        };
        let mut run = Run {
            store: context.store,
            limits: context.limits,
            published: &mut self.published,
            listeners: self.listeners.as_deref(),
            watcher: self.watcher.as_deref(),
            called: &mut self.called,
            observed: self.observed,
            slot_access: &*self.slot_access,
            on_scratch: self.on_scratch.as_ref(),
            lane_stores: None,
            direct_call: None,
            is_full: self.is_full,
            state,
        };
        self.runs += 1;
        let vm = self.interpreter.vm.as_mut().expect("something was compiled");
        let outcome = vm.run(function, style, (keys, arguments), &mut run);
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

    /// What a script with these keys may touch. `routed` is the first of them, if it has been hashed.
    fn reach(&self, keys: &[&[u8]], routed: Option<RoutedKey>, names_all: bool) -> Reach {
        let can_lock_more = self.place == StoreKind::Lane || self.on_scratch.is_some();
        let mut reach = Reach {
            place: self.place,
            keys: Vec::new(),
            slots: smallvec::SmallVec::new(),
            alone: self.slot_access.is_alone(),
            uses_undeclared_keys: self.limits.undeclared && can_lock_more && !names_all,
            touched: Touched::default(),
        };
        match (self.place, routed) {
            (StoreKind::Lane, Some(only)) if keys.len() == 1 => reach.slots.push(only.slot),
            (StoreKind::Lane, _) => {
                reach.slots.extend(keys.iter().map(|key| Slot::of(key)));
                reach.slots.sort_unstable();
                reach.slots.dedup();
            }
            (StoreKind::Scratch, _) => {
                reach.keys.extend(keys.iter().map(|key| Box::from(*key)));
                reach.keys.sort_unstable();
            }
        }
        reach
    }

    fn load(&mut self, context: &mut Context<'_>) -> Result<(), CommandError> {
        let text = context.args.get(2).expect("arity was checked");
        let compiled = self.learn(sha1_hex(text), text, true)?;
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
        self.tell([ScriptUpdate::ScriptsFlushed.to_bytes()]);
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

/// Runs the command that the script has called, now that it has what that needed.
fn call_again(run: &mut Run<'_>, called: &HeavyCall, clocks: Clocks) -> Result<Tape, CommandError> {
    let mut tape = Tape::default();
    run.call(&called.words(), &mut tape, clocks).map(|()| tape)
}

/// What a client is told of a failure of a script of this name.
pub(crate) fn told(failure: Failure, name: &str) -> CommandError {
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
        self.forget_departed();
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
