//! Implements the native functions of the `redis` API and the entry points of the libraries in `codec`. It also lists
//! them, and the replacements of Lua's base functions, under their Lua names. As everywhere in `vm`, nothing that must
//! be dropped is held while Lua is called.

use std::ffi::CStr;
use std::ptr;

use mlua_sys::{self as ffi, lua_CFunction, lua_Debug, lua_State};

use super::alarm::{interrupt, pause_after, raise_abort_error, request_time_check};
use super::base::{
    bit, collect_garbage, handled_call, is_protected, load, load_string, next, pairs,
    protected_call, random, random_seed, raw_get, raw_set, repeat, set_metatable,
};
use super::fiber::{self, Pause};
use super::stack::{self, LuaConversion, Shape, bytes_at, push_bytes, push_field};
use super::{Argument, Bridge, Function, Registered, bridge, tables};
use ringlane_command::CommandError;

use crate::codec::{self, Fault, json, msgpack, structs};
use crate::run::{Run, Slices, find};
use crate::tape::Item;
use crate::{flags, number};

/// A library call that processes more bytes than this is followed by a time check.
const UNCHECKED_BYTES_MAX: usize = 16 << 10;

/// Bytes hashed between checks of the time limit.
const BYTES_HASHED_PER_TIME_CHECK: usize = 64 << 10;
/// Bytes that are hashed in the time of one Lua instruction.
const BYTES_HASHED_PER_INSTRUCTION: usize = 8;

type Functions = &'static [(&'static CStr, lua_CFunction)];

pub const GLOBALS: Functions = &[
    (c"pcall", protected_call),
    (c"xpcall", handled_call),
    (c"pairs", pairs),
    (c"next", next),
    (c"rawget", raw_get),
    (c"rawset", raw_set),
    (c"setmetatable", set_metatable),
    (c"loadstring", load_string),
    (c"load", load),
    (c"collectgarbage", collect_garbage),
];
pub const STRING: Functions = &[(c"rep", repeat)];
pub const TABLE: Functions = &[(c"insert", tables::insert), (c"remove", tables::remove)];
pub const MATH: Functions = &[(c"random", random), (c"randomseed", random_seed)];
pub const REDIS: Functions = &[
    (c"call", call),
    (c"pcall", pcall),
    (c"error_reply", error_reply),
    (c"status_reply", status_reply),
    (c"sha1hex", sha1hex),
    (c"log", log),
    (c"setresp", set_resp),
    (c"set_repl", set_repl),
    (c"acl_check_cmd", acl_check_cmd),
];
pub const REDIS_OF_SCRIPTS: Functions = &[
    (c"replicate_commands", replicate_commands),
    (c"breakpoint", breakpoint),
    (c"debug", nothing),
];
pub const REDIS_OF_FUNCTIONS: Functions = &[(c"register_function", register_function)];

pub const BIT: Functions = &[
    (c"tobit", bit::tobit),
    (c"bnot", bit::bnot),
    (c"bswap", bit::bswap),
    (c"band", bit::band),
    (c"bor", bit::bor),
    (c"bxor", bit::bxor),
    (c"lshift", bit::lshift),
    (c"rshift", bit::rshift),
    (c"arshift", bit::arshift),
    (c"rol", bit::rol),
    (c"ror", bit::ror),
    (c"tohex", bit::tohex),
];

/// The functions of cjson, cmsgpack and struct, each with the conversion of its arguments.
static LIBRARY: [(codec::Function, Shape); 16] = [
    (json::encode, Shape::Json),
    (json::decode, Shape::Flat),
    (json::encode_sparse_array, Shape::Flat),
    (json::encode_max_depth, Shape::Flat),
    (json::decode_max_depth, Shape::Flat),
    (json::encode_number_precision, Shape::Flat),
    (json::encode_keep_buffer, Shape::Flat),
    (json::encode_invalid_numbers, Shape::Flat),
    (json::decode_invalid_numbers, Shape::Flat),
    (msgpack::pack, Shape::Pack),
    (msgpack::unpack, Shape::Flat),
    (msgpack::unpack_one, Shape::Flat),
    (structs::pack, Shape::Flat),
    (structs::unpack, Shape::Flat),
    (structs::size, Shape::Flat),
    (msgpack::unpack_limit, Shape::Flat),
];

macro_rules! library {
    ($($name:ident $at:literal $text:literal;)*) => {
        $(unsafe extern "C-unwind" fn $name(state: *mut lua_State) -> i32 {
            // SAFETY: called by Lua with the bridge as upvalue 1.
            unsafe { library_function(state, $at, $text) }
        })*
    };
}

library! {
    json_encode 0 0;
    json_decode 1 1;
    json_sparse 2 0;
    json_encode_depth 3 0;
    json_decode_depth 4 0;
    json_precision 5 0;
    json_keep 6 0;
    json_encode_invalid 7 0;
    json_decode_invalid 8 0;
    pack 9 0;
    unpack 10 1;
    unpack_one 11 1;
    struct_pack 12 1;
    struct_unpack 13 2;
    struct_size 14 1;
    unpack_limit 15 1;
}

pub const CJSON: Functions = &[
    (c"encode", json_encode),
    (c"decode", json_decode),
    (c"encode_sparse_array", json_sparse),
    (c"encode_max_depth", json_encode_depth),
    (c"decode_max_depth", json_decode_depth),
    (c"encode_number_precision", json_precision),
    (c"encode_keep_buffer", json_keep),
    (c"encode_invalid_numbers", json_encode_invalid),
    (c"decode_invalid_numbers", json_decode_invalid),
];
pub const CMSGPACK: Functions = &[
    (c"pack", pack),
    (c"unpack", unpack),
    (c"unpack_one", unpack_one),
    (c"unpack_limit", unpack_limit),
];
pub const STRUCT: Functions =
    &[(c"pack", struct_pack), (c"unpack", struct_unpack), (c"size", struct_size)];

/// Calls the function at index `at` of `LIBRARY`. Its first `texts` Lua arguments must be strings.
///
/// # Safety
/// Called by Lua, with the bridge as upvalue 1.
unsafe fn library_function(state: *mut lua_State, at: usize, texts: i32) -> i32 {
    // SAFETY: arguments stay on the stack; the tapes are the bridge's.
    unsafe {
        let count = ffi::lua_gettop(state);
        let (function, shape) = LIBRARY[at];
        // `cjson.decode` (index 1) reports a wrong number of arguments before a wrong type, so skip the type check
        // then.
        for argument in 1..=(if at == 1 && count != 1 { 0 } else { texts }) {
            ffi::luaL_checklstring(state, argument, ptr::null_mut());
        }
        let bridge = ptr::from_mut(bridge(state));
        (*bridge).scratch.clear(count as usize);
        for argument in 1..=count {
            (*bridge).scratch.types.push(type_name(ffi::lua_type(state, argument)));
            if Bridge::reader(bridge, state, shape).read(argument, 0).is_err() {
                if (*bridge).watch.is_aborted() {
                    return raise_abort_error(state, &mut *bridge);
                }
                return raise_message(state, &mut *bridge);
            }
        }
        // This borrow may be held across a pause, because nothing else accesses `Bridge::scratch` meanwhile.
        let scratch = &mut (*bridge).scratch;
        let outcome = function(scratch, &mut |steps| pause_after(bridge, steps).is_some());
        if (*bridge).scratch.input.size() + (*bridge).scratch.output.size() > UNCHECKED_BYTES_MAX {
            request_time_check(state);
        }
        match outcome {
            _ if (*bridge).watch.is_aborted() => raise_abort_error(state, &mut *bridge),
            Ok(()) => {
                let (mut at, results) = (0, (*bridge).scratch.results);
                for _ in 0..results {
                    at = stack::push_item(
                        state,
                        &(*bridge).scratch.output,
                        at,
                        LuaConversion::Plain,
                    );
                }
                results as i32
            }
            Err(fault) => {
                let bridge = &mut *bridge;
                bridge.message.clear();
                bridge.message.extend_from_slice(bridge.scratch.message.as_bytes());
                match fault {
                    Fault::Argument(argument) => {
                        bridge.message.push(0);
                        let text = bridge.message.as_ptr().cast();
                        ffi::luaL_argerror(state, argument as i32, text)
                    }
                    Fault::Failed | Fault::Stopped => raise_message(state, bridge),
                }
            }
        }
    }
}

/// Returns the name of a Lua type.
fn type_name(kind: i32) -> &'static str {
    match kind {
        ffi::LUA_TNIL => "nil",
        ffi::LUA_TBOOLEAN => "boolean",
        ffi::LUA_TNUMBER => "number",
        ffi::LUA_TSTRING => "string",
        ffi::LUA_TTABLE => "table",
        ffi::LUA_TFUNCTION => "function",
        ffi::LUA_TTHREAD => "thread",
        _ => "userdata",
    }
}

/// Raises `Bridge::message` as an error, prefixed with the source location of the calling Lua code.
///
/// # Safety
/// The caller must have been called by Lua, and must own no value that has to be dropped.
unsafe fn raise_message(state: *mut lua_State, bridge: &mut Bridge) -> i32 {
    // SAFETY: the message is copied before the error is raised.
    unsafe {
        ffi::luaL_where(state, 1);
        push_bytes(state, &bridge.message);
        ffi::lua_concat(state, 2);
        ffi::lua_error(state)
    }
}

/// Raises the table `{err = text}`, the form of errors in the `redis` API.
///
/// # Safety
/// The requirements of `raise_message` apply.
pub unsafe fn raise_table(state: *mut lua_State, text: &[u8]) -> i32 {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe {
        push_field(state, c"err", text);
        ffi::lua_error(state)
    }
}

/// Converts an error to a table with its source location. Argument 1 is the error.
pub unsafe extern "C-unwind" fn error_handler(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua as a handler; `place` is plain data that Lua fills.
    unsafe {
        if ffi::lua_type(state, 1) != ffi::LUA_TTABLE || is_protected(state, 1) {
            push_bytes(state, b"ERR ");
            match ffi::lua_type(state, 1) {
                ffi::LUA_TSTRING | ffi::LUA_TNUMBER => ffi::lua_pushvalue(state, 1),
                ffi::LUA_TNIL => push_bytes(state, b"nil"),
                ffi::LUA_TBOOLEAN if ffi::lua_toboolean(state, 1) != 0 => {
                    push_bytes(state, b"true");
                }
                ffi::LUA_TBOOLEAN => push_bytes(state, b"false"),
                kind => {
                    push_bytes(state, CStr::from_ptr(ffi::lua_typename(state, kind)).to_bytes());
                }
            }
            ffi::lua_concat(state, 2);
            ffi::lua_createtable(state, 0, 3);
            ffi::lua_insert(state, -2);
            ffi::lua_setfield(state, -2, c"err".as_ptr());
            ffi::lua_replace(state, 1);
            ffi::lua_settop(state, 1);
        }
        let mut place: lua_Debug = std::mem::zeroed();
        let mut level = 1;
        while ffi::lua_getstack(state, level, &raw mut place) != 0 {
            ffi::lua_getinfo(state, c"Sl".as_ptr(), &raw mut place);
            if level == 1 && CStr::from_ptr(place.what).to_bytes() == b"C" {
                level += 1;
                continue;
            }
            push_bytes(state, b"source");
            push_bytes(state, CStr::from_ptr(place.source).to_bytes());
            ffi::lua_rawset(state, 1);
            push_bytes(state, b"line");
            ffi::lua_pushnumber(state, f64::from(place.currentline));
            ffi::lua_rawset(state, 1);
            break;
        }
    }
    1
}

// ---- Commands

unsafe extern "C-unwind" fn call(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1.
    unsafe { command(state, true) }
}

unsafe extern "C-unwind" fn pcall(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1.
    unsafe { command(state, false) }
}

/// Implements `redis.call`, which raises errors, and `redis.pcall`, which returns them.
///
/// # Safety
/// The caller must have been called by Lua with the bridge as upvalue 1.
unsafe fn command(state: *mut lua_State, raise: bool) -> i32 {
    // SAFETY: the arguments stay on the stack while the command runs. `perform` does not call Lua, and drops its
    // temporaries before it returns.
    unsafe {
        let bridge = ptr::from_mut(bridge(state));
        if (*bridge).watch.wants_pause_before_call() {
            fiber::pause(bridge, Pause::Time);
        }
        if let Some(why) = (*bridge).watch.before_call() {
            return interrupt(state, &mut *bridge, why);
        }
        let performed = match gather(state, &mut *bridge) {
            Ok(()) => perform(&mut *bridge),
            Err(text) => {
                (*bridge).message.clear();
                (*bridge).message.extend_from_slice(text);
                Performed::Misused
            }
        };
        if performed == Performed::Offload {
            fiber::pause(bridge, Pause::Command);
        }
        let bridge = &mut *bridge;
        let answered = match performed {
            Performed::Answered => true,
            Performed::Refused | Performed::Misused => false,
            Performed::Offload => !bridge.refused,
        };
        let failed = if answered {
            let resp3 = bridge.run.as_ref().is_some_and(|run| run.state.resp3);
            let conversion = if resp3 { LuaConversion::Resp3 } else { LuaConversion::Resp2 };
            stack::push_item(state, &bridge.reply, 0, conversion);
            if let Item::Error(text) = bridge.reply.items[0] {
                note_error(bridge.run, bridge.reply.text(text));
                true
            } else {
                false
            }
        } else if performed == Performed::Misused {
            push_field(state, c"err", &bridge.message);
            true
        } else {
            note_error(bridge.run, &bridge.message);
            stack::push_error_of_command(state, &bridge.message);
            true
        };
        if failed && raise {
            ffi::lua_error(state)
        }
    }
    1
}

/// Counts an error that a command has returned to the script.
///
/// # Safety
/// The requirements of `perform` apply.
#[cold]
unsafe fn note_error(run: *mut Run<'static>, text: &[u8]) {
    // SAFETY: the run is valid until `Vm::run` or `Vm::resume` returns, and does not alias Lua's memory.
    unsafe { (*run).state.errors.note(text) };
}

/// Collects a command's arguments in `Bridge::arguments`. Returns an error message if the call or an argument is
/// invalid.
///
/// # Safety
/// The requirements of `command` apply.
unsafe fn gather(state: *mut lua_State, bridge: &mut Bridge) -> Result<(), &'static [u8]> {
    // SAFETY: the types are checked before the values are read, so nothing is converted in place.
    unsafe {
        let count = ffi::lua_gettop(state);
        if bridge.run.is_null() {
            return Err(b"ERR redis.call/pcall can only be called inside a script invocation");
        }
        if count == 0 {
            return Err(b"ERR Please specify at least one argument for this redis lib call");
        }
        bridge.arguments.clear();
        bridge.numbers.clear();
        for index in 1..=count {
            match ffi::lua_type(state, index) {
                ffi::LUA_TSTRING => {
                    let text = bytes_at(state, index).expect("a string");
                    bridge.arguments.push(Argument::Lua(text.as_ptr(), text.len()));
                }
                ffi::LUA_TNUMBER => {
                    let start = bridge.numbers.len();
                    let value = ffi::lua_tonumber(state, index);
                    number::write_argument(&mut bridge.numbers, value);
                    bridge.arguments.push(Argument::Number(start, bridge.numbers.len()));
                }
                _ => {
                    return Err(b"ERR Lua redis lib command arguments must be strings or integers");
                }
            }
        }
    }
    Ok(())
}

/// The outcome of a command that a script has called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Performed {
    /// The reply is in `Bridge::reply`.
    Answered,
    /// The command has failed, and its error is in `Bridge::message`.
    Refused,
    /// The arguments do not form a command, and the error is in `Bridge::message`.
    Misused,
    /// The command runs elsewhere. When the script resumes, `Bridge::refused` says whether it has failed.
    Offload,
}

/// Runs the command whose arguments `gather` has collected.
///
/// # Safety
/// The arguments must still be on Lua's stack.
unsafe fn perform(bridge: &mut Bridge) -> Performed {
    let mut slices = Slices::new();
    // SAFETY: the caller guarantees that the arguments are still on Lua's stack.
    unsafe { add_gathered(&bridge.arguments, &bridge.numbers, &mut slices) };
    // SAFETY: the run is valid until `Vm::run` or `Vm::resume` returns, and does not alias Lua's memory.
    let run = unsafe { &mut *bridge.run };
    bridge.reply.clear();
    let had_written = run.state.wrote;
    let outcome = run.call(&slices, &mut bridge.reply, bridge.watch.clocks());
    drop(slices);
    if run.state.wrote {
        bridge.watch.note_written();
    }
    if run.state.wrote && !had_written {
        // SAFETY: the state is live, and Lua does not allocate meanwhile.
        bridge.set_bounds(unsafe { &mut *super::memory::memory_of(bridge.main) }, true);
    }
    match outcome {
        Ok(()) => Performed::Answered,
        Err(CommandError::Offload) => Performed::Offload,
        Err(error) => {
            bridge.set_error(&error);
            Performed::Refused
        }
    }
}

/// Appends the arguments that `gather` has collected to `slices`.
///
/// # Safety
/// The arguments must stay on Lua's stack for as long as `slices` is used.
#[inline]
unsafe fn add_gathered<'a>(arguments: &[Argument], numbers: &'a [u8], slices: &mut Slices<'a>) {
    for argument in arguments {
        slices.push(match *argument {
            // SAFETY: the caller guarantees that the string is still on Lua's stack.
            Argument::Lua(start, length) => unsafe { std::slice::from_raw_parts(start, length) },
            Argument::Number(start, end) => &numbers[start..end],
        });
    }
}

// ---- Redis's other functions

/// `redis.error_reply`. Returns an error table for `-CODE message`, `CODE message` or `message`.
unsafe extern "C-unwind" fn error_reply(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1.
    unsafe {
        if ffi::lua_gettop(state) != 1 || ffi::lua_type(state, 1) != ffi::LUA_TSTRING {
            push_field(state, c"err", b"ERR wrong number or type of arguments");
            return 1;
        }
        let text = bytes_at(state, 1).expect("a string");
        let text = text.strip_prefix(b"-").unwrap_or(text);
        let end = text.iter().rposition(|byte| !matches!(byte, b'\r' | b'\n'));
        let text = &text[..end.map_or(0, |end| end + 1)];
        let bridge = bridge(state);
        bridge.message.clear();
        if !text.contains(&b' ') {
            bridge.message.extend_from_slice(b"ERR ");
        }
        bridge.message.extend_from_slice(text);
        push_field(state, c"err", &bridge.message);
    }
    1
}

unsafe extern "C-unwind" fn status_reply(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua.
    unsafe {
        if ffi::lua_gettop(state) != 1 || ffi::lua_type(state, 1) != ffi::LUA_TSTRING {
            push_field(state, c"err", b"ERR wrong number or type of arguments");
        } else {
            push_field(state, c"ok", bytes_at(state, 1).expect("a string"));
        }
    }
    1
}

unsafe extern "C-unwind" fn sha1hex(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua; the digest is plain data.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            return raise_table(state, b"ERR wrong number of arguments");
        }
        let text = bytes_at(state, 1).unwrap_or_default();
        let mut digest = crate::registry::Sha1Hex::default();
        for piece in text.chunks(BYTES_HASHED_PER_TIME_CHECK) {
            tables::work(state, piece.len() / BYTES_HASHED_PER_INSTRUCTION);
            digest.add(piece);
        }
        push_bytes(state, &digest.finish());
    }
    1
}

unsafe extern "C-unwind" fn log(state: *mut lua_State) -> i32 {
    const LEVELS: f64 = 4.0;
    // SAFETY: called by Lua with the bridge as upvalue 1. The log callback drops its temporaries before it returns.
    unsafe {
        let count = ffi::lua_gettop(state);
        if count < 2 {
            return raise_table(state, b"ERR redis.log() requires two arguments or more.");
        }
        if ffi::lua_isnumber(state, 1) == 0 {
            return raise_table(state, b"ERR First argument must be a number (log level).");
        }
        let level = ffi::lua_tonumber(state, 1);
        if !(0.0..LEVELS).contains(&level) {
            return raise_table(state, b"ERR Invalid debug level.");
        }
        let bridge = bridge(state);
        bridge.message.clear();
        for index in 2..=count {
            if index > 2 {
                bridge.message.push(b' ');
            }
            bridge.message.extend_from_slice(bytes_at(state, index).unwrap_or_default());
        }
        (bridge.watch.clocks().log)(level as u8, &bridge.message);
    }
    0
}

unsafe extern "C-unwind" fn set_resp(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            return raise_table(state, b"ERR redis.setresp() requires one argument.");
        }
        let version = ffi::lua_tonumber(state, 1) as i64;
        if !matches!(version, 2 | 3) {
            return raise_table(state, b"ERR RESP version must be 2 or 3.");
        }
        if let Some(run) = bridge(state).run.as_mut() {
            run.state.resp3 = version == 3;
        }
    }
    0
}

/// `redis.set_repl`. It only validates its argument, because a script's effects are always replicated.
unsafe extern "C-unwind" fn set_repl(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua.
    unsafe {
        if ffi::lua_gettop(state) != 1 {
            return raise_table(state, b"ERR redis.set_repl() requires two arguments.");
        }
        if !matches!(ffi::lua_tonumber(state, 1) as i64, 0..=3) {
            let text = b"ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.";
            return raise_table(state, text);
        }
    }
    0
}

unsafe extern "C-unwind" fn replicate_commands(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua.
    unsafe { ffi::lua_pushboolean(state, 1) };
    1
}

/// `redis.breakpoint`. Returns false, because there is no debugger.
unsafe extern "C-unwind" fn breakpoint(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua.
    unsafe { ffi::lua_pushboolean(state, 0) };
    1
}

unsafe extern "C-unwind" fn nothing(_: *mut lua_State) -> i32 {
    0
}

/// `redis.acl_check_cmd`. Returns whether the script's user may run a command.
unsafe extern "C-unwind" fn acl_check_cmd(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1. The slices are dropped before Lua is called again.
    unsafe {
        if ffi::lua_gettop(state) == 0 {
            let text = b"ERR Please specify at least one argument for this redis lib call";
            return raise_table(state, text);
        }
        let bridge = bridge(state);
        let is_allowed = if let Some(run) = bridge.run.as_ref()
            && let Some(rights) = &run.state.rights
        {
            if let Err(text) = gather(state, bridge) {
                return raise_table(state, text);
            }
            let mut slices = Slices::new();
            add_gathered(&bridge.arguments, &bridge.numbers, &mut slices);
            find(&slices).ok().map(|spec| rights.would_allow(spec, &slices, run.state.database))
        } else {
            ringlane_command::table::lookup(bytes_at(state, 1).unwrap_or_default()).map(|_| true)
        };
        let Some(is_allowed) = is_allowed else {
            return raise_table(state, b"ERR Invalid command passed to redis.acl_check_cmd()");
        };
        ffi::lua_pushboolean(state, i32::from(is_allowed));
    }
    1
}

const WRONG_REGISTRATION: &[u8] = b"wrong number of arguments to redis.register_function";

/// `redis.register_function`, which takes either a name and a callback, or one table of named arguments.
unsafe extern "C-unwind" fn register_function(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1. `read_registration` moves each allocation into the bridge, or
    // drops it, before Lua is called again.
    unsafe {
        if bridge(state).loading.is_none() {
            let text = b"ERR redis.register_function can only be called on FUNCTION LOAD command";
            return raise_table(state, text);
        }
        let count = ffi::lua_gettop(state);
        if !matches!(count, 1 | 2) {
            return raise_registration(state, WRONG_REGISTRATION);
        }
        if count == 1 {
            if ffi::lua_type(state, 1) != ffi::LUA_TTABLE {
                let text = b"calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).";
                return raise_registration(state, text);
            }
        } else {
            // Convert the two positional arguments to a table of named arguments.
            ffi::lua_createtable(state, 0, 2);
            ffi::lua_pushvalue(state, 1);
            ffi::lua_setfield(state, -2, c"function_name".as_ptr());
            ffi::lua_pushvalue(state, 2);
            ffi::lua_setfield(state, -2, c"callback".as_ptr());
            ffi::lua_replace(state, 1);
            ffi::lua_settop(state, 1);
        }
        if let Err(text) = read_registration(state, bridge(state), count == 2) {
            return raise_registration(state, text);
        }
    }
    0
}

/// # Safety
/// The requirements of `raise_message` apply.
unsafe fn raise_registration(state: *mut lua_State, text: &'static [u8]) -> i32 {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe {
        let bridge = bridge(state);
        bridge.message.clear();
        bridge.message.extend_from_slice(b"ERR ");
        bridge.message.extend_from_slice(text);
        raise_table(state, &bridge.message)
    }
}

/// Reads the named arguments from the table at stack index 1, and adds the function to the library.
///
/// # Safety
/// Only `register_function` may call this.
unsafe fn read_registration(
    state: *mut lua_State,
    bridge: &mut Bridge,
    by_position: bool,
) -> Result<(), &'static [u8]> {
    // SAFETY: the new entry is stored in the bridge before its fields are read, so no frame owns a value that must be
    // dropped if Lua raises an error.
    unsafe {
        let (loading, names) = bridge.loading.as_mut().expect("asked by the caller");
        loading.push(Registered {
            name: Vec::new(),
            description: None,
            flags: Vec::new(),
            callback: Function(ffi::LUA_NOREF),
        });
        let outcome = read_fields(state, loading.last_mut().expect("just pushed"), by_position);
        let faulty = outcome.err().or_else(|| {
            let twice = !names.insert(loading.last().expect("just pushed").name.clone());
            twice.then_some(&b"Function already exists in the library"[..])
        });
        match faulty {
            Some(text) => {
                let gone = loading.pop().expect("just pushed");
                ffi::luaL_unref(state, ffi::LUA_REGISTRYINDEX, gone.callback.0);
                Err(text)
            }
            None => Ok(()),
        }
    }
}

/// # Safety
/// Only `read_registration` may call this. `into` must belong to the bridge, so that a Lua error leaks nothing.
unsafe fn read_fields(
    state: *mut lua_State,
    into: &mut Registered,
    by_position: bool,
) -> Result<(), &'static [u8]> {
    // SAFETY: keys and values are read while they are on the stack, and popped afterwards.
    unsafe {
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            if ffi::lua_type(state, -2) != ffi::LUA_TSTRING {
                return Err(b"named argument key given to redis.register_function is not a string");
            }
            let kind = ffi::lua_type(state, -1);
            match bytes_at(state, -2).expect("a string") {
                b"function_name" => match bytes_at(state, -1) {
                    Some(name) if kind == ffi::LUA_TSTRING => into.name = name.to_vec(),
                    Some(_) | None if by_position => {
                        return Err(b"first argument to redis.register_function must be a string");
                    }
                    Some(_) | None => {
                        return Err(
                            b"function_name argument given to redis.register_function must be a string",
                        );
                    }
                },
                b"description" if kind == ffi::LUA_TSTRING => {
                    into.description = bytes_at(state, -1).map(<[u8]>::to_vec);
                }
                b"description" => {
                    return Err(
                        b"description argument given to redis.register_function must be a string",
                    );
                }
                b"callback" if kind == ffi::LUA_TFUNCTION => {
                    ffi::lua_pushvalue(state, -1);
                    into.callback = Function(ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX));
                }
                b"callback" if by_position => {
                    return Err(b"second argument to redis.register_function must be a function");
                }
                b"callback" => {
                    return Err(
                        b"callback argument given to redis.register_function must be a function",
                    );
                }
                b"flags" if kind == ffi::LUA_TTABLE => read_flags(state, into)?,
                b"flags" => {
                    return Err(
                        b"flags argument to redis.register_function must be a table representing function flags",
                    );
                }
                _ => return Err(b"unknown argument given to redis.register_function"),
            }
            ffi::lua_settop(state, -2);
        }
    }
    if into.name.is_empty() {
        return Err(b"redis.register_function must get a function name argument");
    }
    if into.callback.0 == ffi::LUA_NOREF {
        return Err(b"redis.register_function must get a callback argument");
    }
    let is_fine = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    if !into.name.iter().all(is_fine) {
        return Err(b"Library names can only contain letters, numbers, or underscores(_) and must be at least one character long");
    }
    Ok(())
}

/// # Safety
/// Only `read_fields` may call this, with the table of flags on top of the stack.
unsafe fn read_flags(state: *mut lua_State, into: &mut Registered) -> Result<(), &'static [u8]> {
    // SAFETY: the reasoning in `read_fields` applies.
    unsafe {
        let mut at = 1;
        loop {
            ffi::lua_rawgeti_(state, -1, at);
            let kind = ffi::lua_type(state, -1);
            if kind == ffi::LUA_TNIL {
                ffi::lua_settop(state, -2);
                return Ok(());
            }
            let flag = bytes_at(state, -1).filter(|_| kind == ffi::LUA_TSTRING);
            match flag.filter(|flag| flags::is_known(flag)) {
                Some(flag) => into.flags.push(flag.to_vec()),
                None => return Err(b"unknown flag given"),
            }
            ffi::lua_settop(state, -2);
            at += 1;
        }
    }
}
