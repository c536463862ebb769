//! Creates, sandboxes and runs one Lua 5.1 state, with limits on its time and memory. This module contains the
//! crate's unsafe code. Commands are handled in `run.rs`, and libraries in `codec`.
//!
//! Lua raises errors with `longjmp`. Therefore no frame between a call into Lua and the enclosing protected call may
//! own anything that must be dropped. So buffers live in the `Bridge`, a Rust string is always dropped before the next
//! call into Lua, and `lua_error` is the last thing that a function does.

mod alarm;
mod base;
mod blocks;
mod fiber;
mod inputs;
mod memory;
mod natives;
mod patterns;
mod sandbox;
mod stack;
mod tables;

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::ptr;

use mlua_sys::{self as ffi, lua_State};
use ringlane_command::{CommandError, Reply};

use crate::allowance::Loan;
use crate::codec::{Scratch, json};
use crate::host::ScriptLimits;
use crate::run::Run;
use crate::tape::{Item, Tape};
use crate::watch::Watch;
pub use fiber::STACK_BYTES;
use fiber::{Fibers, ScriptYielder, Stop};
use inputs::{Inputs, push_strings};
pub use memory::GARBAGE_KIBIBYTES;
use memory::{Collection, Memory};
use stack::{COMMAND_ERROR_FIELD, ITEMS_MAX, Shape};

pub use fiber::Pause;

/// The Rust state that native functions access when Lua calls them. Its address never changes.
pub struct Bridge {
    /// The context in which the script calls commands. It is null while no script is executing, including during
    /// pauses.
    run: *mut Run<'static>,
    /// The handle that suspends the current script, or null if there is none.
    yielder: *const ScriptYielder,
    main: *mut lua_State,
    /// The reply of the command that was called last.
    reply: Tape,
    /// Whether the command for which the script was paused has failed. Its error is then in `message`.
    refused: bool,
    /// The script's return value.
    pub result: Tape,
    /// Whether the script has ended with an error that one of its commands returned.
    ended_with_error_of_command: bool,
    scratch: Scratch,
    /// The buffer for an error message that is passed to Lua.
    message: Vec<u8>,
    /// The arguments of the current command, which point into Lua's strings or into `numbers`.
    arguments: Vec<Argument>,
    numbers: Vec<u8>,
    /// The functions registered so far and their names, while a library is being loaded.
    loading: Option<(Vec<Registered>, BTreeSet<Vec<u8>>)>,
    watch: Watch,
    random: u64,
    /// The most bytes of strings that a script may return, or pass to one library call.
    bytes_max: usize,
    limits: ScriptLimits,
    references: References,
}

/// The location of the bytes of a command's argument.
#[derive(Clone, Copy)]
enum Argument {
    /// A string that stays on Lua's stack during the call.
    Lua(*const u8, usize),
    Number(usize, usize),
}

/// Values kept in Lua's registry.
#[derive(Clone, Copy, Default)]
struct References {
    inputs: Inputs,
    /// The table that library functions see as `_G`.
    function_environment: i32,
    error_handler: i32,
    runner: i32,
    compiler: i32,
    next: i32,
    /// A table that maps each read-only proxy to its real table.
    protected: i32,
}

/// A library function, as passed to `redis.register_function`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    pub name: Vec<u8>,
    pub description: Option<Vec<u8>>,
    pub flags: Vec<Vec<u8>>,
    pub callback: Function,
}

/// A registry reference to a Lua function, which is valid until `Vm::release`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Function(i32);

/// How a Lua function receives keys and arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// A script reads the globals KEYS and ARGV.
    Script,
    /// A library function receives two tables as parameters.
    Function,
    /// The top-level code of a library receives nothing, and only registers functions.
    Library,
}

/// The error with which a script failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub text: String,
    /// The chunk name, such as `@user_script`, and the line number, if they are known.
    pub place: Option<(String, i64)>,
}

impl Failure {
    fn of(text: impl Into<String>) -> Self {
        Self { text: text.into(), place: None }
    }
}

/// Returns the allocator's limit for scripts that may use `bytes_max`. 0 means no limit.
fn allocator_limit(bytes_max: usize) -> usize {
    if bytes_max == 0 { 0 } else { bytes_max.saturating_add(BARE_STATE_BYTES) }
}

/// Returns the most values that a library function may produce under a memory limit of `bytes_max`, where 0 means no
/// limit.
fn items_max(bytes_max: usize) -> usize {
    if bytes_max == 0 { usize::MAX } else { bytes_max / VALUE_BYTES_MIN }
}

impl Bridge {
    /// Sets how much the running script may borrow, and the resulting limits on the bytes and values that it may return
    /// or exchange with a library.
    #[inline]
    fn set_bounds(&mut self, memory: &mut Memory, has_written: bool) {
        if self.limits.may_borrow {
            memory.loan.open(has_written);
        }
        self.bytes_max = self.limits.memory_bytes_max.saturating_add(memory.loan.ceiling());
        self.scratch.items_max = items_max(self.bytes_max);
    }

    /// Stores the text of an error in `message`.
    fn set_error(&mut self, error: &CommandError) {
        self.message.clear();
        self.message.extend_from_slice(&error.text());
    }
}

/// The result of running or resuming a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The script has ended. On success, `Vm::answer` writes its reply.
    Ended(Result<(), Failure>),
    /// The script is paused until `Vm::resume`.
    Paused(Pause),
}

/// The state of the built-in libraries that scripts can change.
#[derive(Clone, Copy)]
pub struct LibraryState {
    json: json::Options,
    random: u64,
}

impl LibraryState {
    /// Returns the initial state. The seed 0 gives the random numbers of a new interpreter.
    pub fn seeded(seed: u64) -> Self {
        Self { json: json::Options::default(), random: base::RANDOM_START ^ seed << 16 }
    }
}

/// A sandboxed Lua interpreter.
pub struct Vm {
    /// This field is first, so that a paused script's stack is dropped before the fields that it refers to.
    fibers: Fibers,
    state: *mut lua_State,
    bridge: Box<Bridge>,
    memory: Box<Memory>,
    /// The garbage collection that is in progress between scripts.
    collection: Option<Collection>,
}

impl Drop for Vm {
    fn drop(&mut self) {
        // SAFETY: `new` created the state, and nothing runs on it. `bridge` and `memory` have not been dropped yet.
        unsafe { ffi::lua_close(self.state) };
    }
}

/// The inputs and results of a protected call of `compiler` or `runner`.
struct Job<'a> {
    function: Function,
    style: Style,
    keys: &'a [&'a [u8]],
    arguments: &'a [&'a [u8]],
    failure: Option<Failure>,
    /// The source to compile. Only `compiler` uses it and `name`.
    chunk: &'a [u8],
    name: &'a CStr,
}

/// The approximate size of a Lua state before any script has run.
const BARE_STATE_BYTES: usize = 128 << 10;
/// The minimum size of a Lua value.
const VALUE_BYTES_MIN: usize = 16;
const NO_MEMORY: &str = "ERR Script needs more memory than script-memory-limit allows";

impl Vm {
    /// Creates an interpreter with all libraries that scripts may use. `watch` enforces their time limits.
    pub fn new(watch: Watch, limits: ScriptLimits, loan: Loan) -> Self {
        let memory_bytes_max = limits.memory_bytes_max;
        let mut bridge = Box::new(Bridge {
            run: ptr::null_mut(),
            yielder: ptr::null(),
            main: ptr::null_mut(),
            reply: Tape::default(),
            refused: false,
            result: Tape::default(),
            ended_with_error_of_command: false,
            scratch: Scratch { items_max: items_max(memory_bytes_max), ..Scratch::default() },
            message: Vec::new(),
            arguments: Vec::new(),
            numbers: Vec::new(),
            loading: None,
            watch,
            random: base::RANDOM_START,
            bytes_max: memory_bytes_max,
            limits,
            references: References::default(),
        });
        // The limit is set only after the sandbox is built, because Lua's own memory does not count against scripts.
        let mut memory = Box::new(Memory::new(loan));
        // SAFETY: `memory` and `bridge` are boxed and outlive the state. `lua_cpcall` catches Lua's errors.
        let state = unsafe {
            let state = ffi::lua_newstate(memory::allocate, (&raw mut *memory).cast());
            assert!(!state.is_null(), "there is memory for a state of Lua");
            memory.state = state;
            let built = ffi::lua_cpcall(state, sandbox::build, (&raw mut *bridge).cast());
            assert!(built == ffi::LUA_OK, "the libraries of scripts can be made");
            state
        };
        bridge.main = state;
        let mut vm = Self { fibers: Fibers::default(), state, bridge, memory, collection: None };
        vm.memory.set_limit(allocator_limit(memory_bytes_max));
        // SAFETY: the state is live and nothing runs on it.
        unsafe { alarm::install_hook(vm.state) };
        vm
    }

    /// Replaces the state of the built-in libraries, and drops the last script's KEYS and ARGV. No script may be paused.
    pub fn replace_state(&mut self, new: LibraryState) -> LibraryState {
        // SAFETY: the state is live and nothing runs on it.
        unsafe { self.bridge.references.inputs.forget(self.state) };
        LibraryState {
            json: std::mem::replace(&mut self.bridge.scratch.json, new.json),
            random: std::mem::replace(&mut self.bridge.random, new.random),
        }
    }

    /// Returns the bytes that the Lua state has allocated.
    pub fn memory_bytes(&self) -> usize {
        self.memory.used
    }

    /// Whether the scripts that have run may have left much garbage.
    pub fn has_garbage(&self) -> bool {
        self.collection.is_some() || self.memory.has_garbage()
    }

    /// Collects garbage for about 100 µs. No script may be running on this state.
    pub fn collect_some(&mut self) {
        let collection = self.collection.get_or_insert_with(Collection::thorough);
        // SAFETY: the state is live and nothing runs on it.
        if unsafe { collection.step(self.state) } {
            self.collection = None;
        }
    }

    /// Frees the memory that is cached for the next script, and begins a collection if that is worthwhile. No script
    /// may be running on this state.
    pub fn return_memory(&mut self) {
        self.fibers.drop_spare();
        // SAFETY: the state is live and nothing runs on it.
        let had_inputs = unsafe { self.bridge.references.inputs.forget(self.state) };
        if self.memory.shrink() || had_inputs {
            self.collection.get_or_insert_with(Collection::thorough);
        }
    }

    /// Sets the limits, which also apply to a paused script.
    pub fn set_limits(&mut self, limits: ScriptLimits) {
        self.bridge.watch.set_limits(limits.time);
        self.bridge.limits = limits;
        self.memory.set_limit(allocator_limit(limits.memory_bytes_max));
        self.restore_bounds();
    }

    fn restore_bounds(&mut self) {
        self.memory.loan.close();
        self.bridge.bytes_max = self.bridge.limits.memory_bytes_max;
        self.bridge.scratch.items_max = items_max(self.bridge.bytes_max);
    }

    /// Returns the error message if the script must be aborted.
    pub fn interruption(&self) -> Option<&'static str> {
        self.bridge.watch.abort_reason().map(|why| self.bridge.watch.error_message(why))
    }

    /// Whether the last script was stopped by a limit.
    pub fn was_interrupted(&self) -> bool {
        self.bridge.watch.is_aborted()
    }

    /// Writes the last script's result to `reply`, and clears it.
    ///
    /// # Errors
    /// The script has returned an error.
    pub fn answer(&mut self, reply: &mut dyn Reply) -> Result<(), CommandError> {
        let result = &mut self.bridge.result;
        if let Some(Item::Error(text)) = result.items.first() {
            let text = result.text(*text).to_vec();
            result.clear();
            return Err(CommandError::Bytes(text));
        }
        result.replay(reply);
        result.clear();
        Ok(())
    }

    /// Returns whether the last script has ended with an error that one of its commands returned.
    pub fn ended_with_error_of_command(&self) -> bool {
        self.bridge.ended_with_error_of_command
    }

    /// Compiles source code to a function. `name` is the chunk name in error messages, such as `@user_script`.
    ///
    /// # Errors
    /// The compiler's error message.
    pub fn compile(
        &mut self,
        chunk: &[u8],
        name: &CStr,
        style: Style,
    ) -> Result<Function, Failure> {
        let mut job = Job {
            function: Function(ffi::LUA_NOREF),
            style,
            keys: &[],
            arguments: &[],
            failure: None,
            chunk,
            name,
        };
        self.make_room_for(chunk.len());
        self.begin_watch(false);
        self.protected(self.bridge.references.compiler, &mut job);
        match job.failure {
            None => Ok(job.function),
            Some(failure) => Err(failure),
        }
    }

    /// Releases a function, so that Lua can collect it.
    pub fn release(&mut self, function: Function) {
        // SAFETY: a reference that `compile` or a registration made; unreferencing writes a number
        // into an existing field, which needs no memory.
        unsafe { ffi::luaL_unref(self.state, ffi::LUA_REGISTRYINDEX, function.0) };
    }

    /// Runs a function until it ends or pauses. Its return value is stored in `Bridge::result`.
    pub fn run(
        &mut self,
        function: Function,
        style: Style,
        keys: &[&[u8]],
        arguments: &[&[u8]],
        run: &mut Run<'_>,
    ) -> Outcome {
        self.bridge.result.clear();
        self.bridge.ended_with_error_of_command = false;
        self.make_room_for(keys.iter().chain(arguments).map(|text| text.len()).sum());
        self.begin_watch(true);
        self.bridge.set_bounds(&mut self.memory, false);
        let (state, runner) = (self.state, self.bridge.references.runner);
        let memory = &raw const *self.memory;
        let bridge = ptr::from_mut(&mut *self.bridge);
        self.bridge.run = ptr::from_mut(run).cast::<Run<'static>>();
        // SAFETY: the state, `memory` and the bridge outlive the fiber. All other captures are moved to the fiber,
        // because this frame no longer exists when a paused script resumes. Keys and arguments are read or copied
        // before the first pause. The frames between here and Lua own only that copy while it runs, which Lua's errors
        // do not pass, because a failure is stored only after it has ended.
        let stop = unsafe {
            self.fibers.begin(move |yielder| {
                (*bridge).yielder = yielder;
                let copied = inputs::Copied::of(keys, arguments);
                let texts = copied.as_ref().map(inputs::Copied::texts);
                let (keys, arguments) =
                    texts.as_ref().map_or((keys, arguments), |it| it.split_at(keys.len()));
                let mut job =
                    Job { function, style, keys, arguments, failure: None, chunk: &[], name: c"" };
                protected(state, runner, &mut job);
                if !(*memory).is_small() {
                    (*bridge).references.inputs.forget(state);
                }
                if job.failure.as_ref().is_some_and(|failure| failure.text == NO_MEMORY) {
                    make_room(state, bridge);
                }
                (*bridge).yielder = ptr::null();
                job.failure
            })
        };
        let no_stack =
            || Stop::Ended(Some(Failure::of("ERR not enough memory for the script's stack")));
        self.stopped(stop.unwrap_or_else(no_stack))
    }

    /// Collects all garbage of earlier scripts if `bytes` of input would not fit otherwise. This cannot pause, because
    /// the input is borrowed only for the current call.
    fn make_room_for(&mut self, bytes: usize) {
        if self.memory.needs_room_for(bytes) {
            // SAFETY: the state is live and nothing runs on it.
            unsafe { self.bridge.references.inputs.forget(self.state) };
            self.collection = Some(Collection::thorough());
            while self.collection.is_some() {
                self.collect_some();
            }
        }
    }

    /// Resumes the paused function. If it was waiting for a command, `answer` is that command's result.
    pub fn resume(
        &mut self,
        answer: Option<Result<Tape, CommandError>>,
        run: &mut Run<'_>,
    ) -> Outcome {
        if let Some(answer) = answer {
            self.bridge.refused = answer.is_err();
            match answer {
                Ok(tape) => self.bridge.reply = tape,
                Err(error) => self.bridge.set_error(&error),
            }
        }
        if run.state.wrote {
            self.bridge.watch.note_written();
        }
        self.bridge.watch.resume();
        self.bridge.set_bounds(&mut self.memory, run.state.wrote);
        self.bridge.run = ptr::from_mut(run).cast::<Run<'static>>();
        let stop = self.fibers.resume();
        self.stopped(stop)
    }

    fn stopped(&mut self, stop: Stop) -> Outcome {
        self.restore_bounds();
        self.bridge.run = ptr::null_mut();
        // Clear the last reply, which would keep a large value alive even after its key is deleted. Keep it if the
        // script has only used up its slice, because it may still be converting that reply to Lua values.
        if !matches!(stop, Stop::Paused(Pause::Time)) {
            self.bridge.reply.clear();
        }
        match stop {
            Stop::Paused(why) => {
                self.bridge.watch.pause();
                Outcome::Paused(why)
            }
            Stop::Ended(None) => Outcome::Ended(Ok(())),
            Stop::Ended(Some(failure)) => Outcome::Ended(Err(failure)),
        }
    }

    /// Makes the paused function fail with an error when it resumes.
    pub fn kill(&mut self) {
        self.bridge.watch.kill();
        // SAFETY: this only sets fields of the state, which is allowed at any time.
        unsafe { alarm::request_time_check(self.state) };
    }

    /// Runs a library's top-level code, and returns the functions that it registers.
    ///
    /// # Errors
    /// The code has failed. No function stays registered.
    pub fn load_library(&mut self, function: Function) -> Result<Vec<Registered>, Failure> {
        self.bridge.loading = Some((Vec::new(), BTreeSet::new()));
        let mut job = Job {
            function,
            style: Style::Library,
            keys: &[],
            arguments: &[],
            failure: None,
            chunk: &[],
            name: c"",
        };
        self.begin_watch(false);
        self.protected(self.bridge.references.runner, &mut job);
        let (registered, _) = self.bridge.loading.take().unwrap_or_default();
        let Some(failure) = job.failure else { return Ok(registered) };
        for function in registered {
            self.release(function.callback);
        }
        Err(failure)
    }

    fn begin_watch(&mut self, pausable: bool) {
        self.memory.forget_largest();
        if self.bridge.watch.begin(pausable) {
            // SAFETY: the state is live and nothing runs on it.
            unsafe { alarm::install_hook(self.state) };
        }
    }

    /// Calls `compiler` or `runner` in protected mode on a separate stack, because the lane's stack is too small for
    /// Lua's deepest recursion.
    fn protected(&mut self, reference: i32, job: &mut Job<'_>) {
        let (state, bridge) = (self.state, ptr::from_mut(&mut *self.bridge));
        let has_run = self.fibers.run_to_completion(|| {
            // SAFETY: the state and the bridge are live.
            unsafe {
                protected(state, reference, job);
                if job.failure.as_ref().is_some_and(|failure| failure.text == NO_MEMORY) {
                    make_room(state, bridge);
                }
            }
        });
        if !has_run {
            job.failure = Some(Failure::of("ERR not enough memory for the script's stack"));
        }
    }
}

/// Calls `compiler` or `runner`, given by its registry reference, with `job` in protected mode.
///
/// # Safety
/// `state` must be live and not running.
unsafe fn protected(state: *mut lua_State, reference: i32, job: &mut Job<'_>) {
    // SAFETY: the pushes outside the protected call do not allocate. The job outlives the call.
    let status = unsafe {
        ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, reference);
        ffi::lua_pushlightuserdata(state, ptr::from_mut(job).cast());
        ffi::lua_pcall(state, 1, 0, 0)
    };
    if status != ffi::LUA_OK {
        // SAFETY: the error is on top; reading a string allocates nothing.
        unsafe {
            let text = match ffi::lua_type(state, -1) {
                ffi::LUA_TSTRING => {
                    String::from_utf8_lossy(stack::bytes_at(state, -1).unwrap_or_default())
                        .into_owned()
                }
                _ => "error object is not a string".to_owned(),
            };
            let text =
                if status == ffi::LUA_ERRMEM { NO_MEMORY.into() } else { format!("ERR {text}") };
            job.failure = Some(Failure::of(text));
            ffi::lua_settop(state, 0);
        }
    }
}

/// Collects garbage after a script has run out of memory, so that the next script has room.
///
/// # Safety
/// The requirements of `alarm::collect` apply. No Lua function may be running.
#[cold]
unsafe fn make_room(state: *mut lua_State, bridge: *mut Bridge) {
    // SAFETY: the caller guarantees that collecting and pausing are allowed.
    unsafe {
        (*bridge).references.inputs.forget(state);
        // Reset the time and instruction counters, so that a limit that the script has exceeded does not abort the
        // collection too.
        (*bridge).watch.begin((*bridge).watch.is_pausable());
        alarm::collect(state, bridge);
    }
}

/// Returns the bridge from the upvalue of the running native function.
///
/// # Safety
/// The caller must be a C function whose first upvalue is the bridge. The reference must not be held while another one
/// is created.
unsafe fn bridge<'a>(state: *mut lua_State) -> &'a mut Bridge {
    // SAFETY: the upvalue is the address of the bridge that owns this state.
    unsafe { &mut *ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Bridge>() }
}

/// Compiles `Job::chunk`. Upvalue 1 is the bridge, argument 1 the job.
unsafe extern "C-unwind" fn compiler(state: *mut lua_State) -> i32 {
    // SAFETY: only `Vm::protected` calls this, with a job that outlives the call. During calls into Lua, no frame owns
    // a value that must be dropped.
    unsafe {
        let job = &mut *ffi::lua_touserdata(state, 1).cast::<Job<'_>>();
        let bridge = ptr::from_mut(bridge(state));
        let references = (*bridge).references;
        if job.chunk.first() == Some(&ffi::LUA_SIGNATURE[0]) {
            let name = job.name.to_string_lossy();
            let name = name.trim_start_matches('@');
            let text = format!("{name}:1: unexpected symbol near 'char(27)'");
            job.failure = Some(Failure::of(text));
            return 0;
        }
        let status = tables::compile(state, bridge, job.chunk, job.name.as_ptr());
        if status != ffi::LUA_OK {
            tables::flatten_error(state);
            let text = stack::bytes_at(state, -1).unwrap_or_default();
            let text = String::from_utf8_lossy(text).into_owned();
            job.failure = Some(Failure::of(if status == ffi::LUA_ERRMEM {
                NO_MEMORY.to_owned()
            } else {
                text
            }));
            return 0;
        }
        if job.style != Style::Script {
            let environment = references.function_environment;
            ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, environment);
            ffi::lua_setfenv(state, -2);
        }
        job.function = Function(ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX));
    }
    0
}

/// Runs `Job::function` and reads its result. Upvalue 1 is the bridge, argument 1 the job.
unsafe extern "C-unwind" fn runner(state: *mut lua_State) -> i32 {
    // SAFETY: the reasoning in `compiler` applies.
    unsafe {
        let job = &mut *ffi::lua_touserdata(state, 1).cast::<Job<'_>>();
        let references = bridge(state).references;
        ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, references.error_handler);
        let handler = ffi::lua_gettop(state);
        if job.style == Style::Script {
            references.inputs.set(state, [job.keys, job.arguments]);
        } else {
            // Code from `loadstring` sees the globals, which still hold the inputs of the last script.
            references.inputs.forget(state);
        }
        ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, job.function.0);
        let mut count = 0;
        if job.style == Style::Function {
            push_strings(state, job.keys);
            push_strings(state, job.arguments);
            count = 2;
        }
        let status = ffi::lua_pcall(state, count, 1, handler);
        if status == ffi::LUA_OK {
            if job.style != Style::Library {
                read_result(state, job);
            }
        } else {
            job.failure = Some(failure_at_top(state, status));
        }
    }
    0
}

/// Converts the value on top of the stack to a reply in `Bridge::result`.
///
/// # Safety
/// Only `runner` may call this.
unsafe fn read_result(state: *mut lua_State, job: &mut Job<'_>) {
    // SAFETY: the bridge's tapes are not otherwise in use; the reader owns nothing.
    unsafe {
        let bridge = ptr::from_mut(bridge(state));
        let resp3 = (*(*bridge).run).state.resp3;
        let mut reader = Bridge::reader(bridge, state, Shape::Reply { resp3 });
        let top = ffi::lua_gettop(state);
        let read = reader.read(top, 0);
        let bridge = &mut *bridge;
        if read.is_err() {
            let text = match bridge.watch.abort_reason() {
                Some(why) => bridge.watch.error_message(why).to_owned(),
                None => format!("ERR {}", String::from_utf8_lossy(&bridge.message)),
            };
            job.failure = Some(Failure::of(text));
        }
    }
}

/// Converts the error on top of the stack, a table from the error handler or a plain string, to a `Failure`.
///
/// # Safety
/// Only `runner` may call this, with an error on top of the stack.
unsafe fn failure_at_top(state: *mut lua_State, status: i32) -> Failure {
    if status == ffi::LUA_ERRMEM {
        return Failure::of(NO_MEMORY);
    }
    // SAFETY: no `String` is owned during a call that could raise an error. The raw reads do not allocate, because the
    // error handler has already interned the field names.
    unsafe {
        if ffi::lua_type(state, -1) != ffi::LUA_TTABLE {
            let text = stack::bytes_at(state, -1).unwrap_or(b"unknown error");
            return Failure::of(format!("ERR {}", String::from_utf8_lossy(text)));
        }
        let table = ffi::lua_gettop(state);
        for name in [c"err", c"source", c"line", COMMAND_ERROR_FIELD] {
            stack::push_bytes(state, name.to_bytes());
            ffi::lua_rawget_(state, table);
        }
        let line = ffi::lua_tonumber(state, table + 3) as i64;
        bridge(state).ended_with_error_of_command = ffi::lua_toboolean(state, table + 4) != 0;
        let text = |index: i32| {
            let is_text = ffi::lua_isstring(state, index) != 0;
            is_text.then(|| stack::bytes_at(state, index)).flatten()
        };
        let (words, source) = (text(table + 1), text(table + 2));
        let text = String::from_utf8_lossy(words.unwrap_or(b"ERR unknown error")).into_owned();
        let place = source.map(|source| (String::from_utf8_lossy(source).into_owned(), line));
        Failure { text, place }
    }
}

const _: () = assert!(ITEMS_MAX < i32::MAX as usize);
