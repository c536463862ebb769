//! Wraps the Lua functions that process whole tables or many values in one call, and counts their work against the
//! script's time limits (`Watch`). This is needed because hooks count only Lua instructions, not loops in C. As
//! everywhere in `vm`, nothing that must be dropped is held while Lua is called.

use std::ffi::CStr;
use std::mem::MaybeUninit;
use std::ptr;

use mlua_sys::{self as ffi, lua_CFunction, lua_State};

use super::alarm;
use super::base::is_protected;
use super::bridge;
use super::stack::{bytes_at, push_bytes};

type Guards = &'static [(&'static CStr, lua_CFunction)];

pub const TABLE: Guards = &[
    (c"sort", sort),
    (c"concat", concat),
    (c"maxn", greatest_index),
    (c"foreach", each_pair),
    (c"foreachi", each_element),
];
pub const STRING: Guards = &[(c"byte", byte), (c"char", char)];
pub const GLOBALS: Guards = &[(c"unpack", unpack)];

/// Elements processed between checks of the time limit.
const ELEMENTS_PER_TIME_CHECK: usize = 1024;
/// Tables up to this length are sorted without counting comparisons. Their estimated cost is charged in advance.
const SHORT_ELEMENTS_MAX: usize = 1000;
/// The approximate number of comparisons per element when a short table is sorted.
const SHORT_COMPARISONS: usize = 10;
/// `table.concat` counts the copying of each string longer than this as additional work.
const SHORT_STRING_BYTES_MAX: usize = 512;
/// Bytes that are copied in the time of one Lua instruction, including page faults.
const BYTES_COPIED_PER_INSTRUCTION: usize = 8;
/// The most values that a C function can receive or return (`LUAI_MAXCSTACK`).
const VALUES_MAX: f64 = 8000.0;

/// Counts native work, measured in Lua instructions, and aborts or pauses the script if needed.
///
/// # Safety
/// The caller must have been called by Lua with the bridge as upvalue 1, and must own no value that has to be dropped.
pub unsafe fn work(state: *mut lua_State, instructions: usize) {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe {
        alarm::count_work(state, ptr::from_mut(bridge(state)), instructions);
    }
}

/// Counts the work of a loop whenever `index` is a multiple of `ELEMENTS_PER_TIME_CHECK`.
///
/// # Safety
/// The requirements of `work` apply.
#[inline]
pub unsafe fn work_on(state: *mut lua_State, index: usize) {
    if index.is_multiple_of(ELEMENTS_PER_TIME_CHECK) {
        // SAFETY: the caller upholds this function's safety requirements.
        unsafe { work(state, ELEMENTS_PER_TIME_CHECK) };
    }
}

/// Replaces functions of the table at stack index `table` with wrappers. Each gets the bridge as upvalue 1 and the
/// original function as upvalue 2.
///
/// # Safety
/// The call must be in Lua's protected mode, the base libraries must be loaded, and `table` must be an absolute index.
pub unsafe fn guard(
    state: *mut lua_State,
    table: i32,
    bridge: *mut super::Bridge,
    guards: &[(&'static CStr, lua_CFunction)],
) {
    // SAFETY: the caller guarantees protected mode, and no frame owns a value that must be dropped.
    unsafe {
        for (name, guard) in guards {
            ffi::lua_pushlightuserdata(state, bridge.cast());
            ffi::lua_getfield_(state, table, name.as_ptr());
            if ffi::lua_tocfunction(state, -1).is_none() {
                ffi::lua_settop(state, -3);
                continue;
            }
            ffi::lua_pushcclosure(state, *guard, 2);
            ffi::lua_setfield(state, table, name.as_ptr());
        }
    }
}

/// Calls the original function in the same Lua frame, so that its errors have the right source location.
///
/// # Safety
/// The caller must have been called by Lua with the upvalues that `guard` has set.
pub unsafe fn guarded(state: *mut lua_State) -> i32 {
    // SAFETY: the original is a C function without upvalues.
    unsafe {
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(2)) {
            Some(own) => own(state),
            None => 0,
        }
    }
}

/// `table.sort(table[, comparison])`. Its work is measured by counting comparisons, because Lua's sort does little
/// else. The hook already counts a comparison function that is written in Lua.
unsafe extern "C-unwind" fn sort(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let kind = ffi::lua_type(state, 2);
        let by_order = matches!(kind, ffi::LUA_TNONE | ffi::LUA_TNIL);
        let elements = ffi::lua_objlen(state, 1);
        if by_order && elements <= SHORT_ELEMENTS_MAX {
            work(state, elements * SHORT_COMPARISONS);
            return guarded(state);
        }
        if !by_order && (kind != ffi::LUA_TFUNCTION || ffi::lua_iscfunction(state, 2) == 0) {
            return guarded(state);
        }
        ffi::lua_settop(state, 2);
        ffi::lua_pushlightuserdata(state, ptr::from_mut(bridge(state)).cast());
        ffi::lua_pushvalue(state, 2);
        ffi::lua_pushcclosure(state, counted_comparison, 2);
        ffi::lua_replace(state, 2);
        guarded(state)
    }
}

/// Counts one comparison, and performs it with the function in upvalue 2, or with `<` if that is nil.
unsafe extern "C-unwind" fn counted_comparison(state: *mut lua_State) -> i32 {
    const INSTRUCTIONS: usize = 4;
    // SAFETY: called by Lua's sort with two values.
    unsafe {
        work(state, INSTRUCTIONS);
        let comparison = ffi::lua_upvalueindex(2);
        if ffi::lua_type(state, comparison) == ffi::LUA_TNIL {
            let less = ffi::lua_lessthan(state, 1, 2);
            ffi::lua_pushboolean(state, less);
        } else {
            ffi::lua_pushvalue(state, comparison);
            ffi::lua_insert(state, 1);
            ffi::lua_call(state, 2, 1);
        }
    }
    1
}

/// `table.concat(table[, separator[, from[, to]]])`.
unsafe extern "C-unwind" fn concat(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`. The buffer keeps what it needs on
    // Lua's stack, above the arguments, and has nothing to drop.
    unsafe {
        let mut length = 0;
        let separator = ffi::luaL_optlstring(state, 2, c"".as_ptr(), &raw mut length);
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let from = ffi::luaL_optinteger(state, 3, 1) as i32;
        let to = match ffi::lua_type(state, 4) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => ffi::lua_objlen(state, 1) as i32,
            _ => ffi::luaL_checkinteger(state, 4) as i32,
        };
        ffi::lua_settop(state, 2);
        let mut buffer = MaybeUninit::<ffi::luaL_Buffer>::uninit();
        let buffer = buffer.as_mut_ptr();
        ffi::luaL_buffinit(state, buffer);
        for index in from..=to {
            work_on(state, index as usize);
            ffi::lua_rawgeti_(state, 1, index);
            // Long strings are copied more than once while the result is built.
            let element_bytes = ffi::lua_objlen(state, -1);
            if element_bytes > SHORT_STRING_BYTES_MAX {
                work(state, element_bytes / BYTES_COPIED_PER_INSTRUCTION);
            }
            if ffi::lua_isstring(state, -1) == 0 {
                // Let Lua's own function raise the error for this element.
                ffi::lua_settop(state, 2);
                ffi::lua_pushnumber(state, f64::from(index));
                ffi::lua_pushnumber(state, f64::from(index));
                return guarded(state);
            }
            ffi::luaL_addvalue(buffer);
            if index < to {
                ffi::luaL_addlstring(buffer, separator, length);
            }
        }
        ffi::luaL_pushresult(buffer);
    }
    1
}

/// `table.remove(table[, position])`.
pub unsafe extern "C-unwind" fn remove(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let end = ffi::lua_objlen(state, 1) as i32;
        let position = ffi::luaL_optinteger(state, 2, ffi::lua_Integer::from(end)) as i32;
        if !(1..=end).contains(&position) {
            return 0;
        }
        ffi::lua_rawgeti_(state, 1, position);
        for index in position..end {
            work_on(state, index as usize);
            ffi::lua_rawgeti_(state, 1, index + 1);
            ffi::lua_rawseti_(state, 1, index);
        }
        ffi::lua_pushnil(state);
        ffi::lua_rawseti_(state, 1, end);
    }
    1
}

/// `table.insert(table, [position,] value)`.
pub unsafe extern "C-unwind" fn insert(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the bridge as upvalue 1.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        if is_protected(state, 1) {
            return super::base::raise_readonly(state);
        }
        let mut end = ffi::lua_objlen(state, 1) as i32 + 1;
        let position = match ffi::lua_gettop(state) {
            2 => end,
            3 => {
                let position = ffi::luaL_checkinteger(state, 2) as i32;
                end = end.max(position);
                for index in (position.saturating_add(1)..=end).rev() {
                    work_on(state, index as usize);
                    ffi::lua_rawgeti_(state, 1, index - 1);
                    ffi::lua_rawseti_(state, 1, index);
                }
                position
            }
            _ => {
                let text = c"wrong number of arguments to 'insert'";
                return ffi::luaL_error(state, text.as_ptr());
            }
        };
        ffi::lua_rawseti_(state, 1, position);
    }
    0
}

/// `table.maxn(table)`. Returns the greatest numeric key.
unsafe extern "C-unwind" fn greatest_index(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let mut greatest = 0.0_f64;
        let mut pairs = 0;
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            pairs += 1;
            work_on(state, pairs);
            ffi::lua_settop(state, -2);
            if ffi::lua_type(state, -1) == ffi::LUA_TNUMBER {
                greatest = greatest.max(ffi::lua_tonumber(state, -1));
            }
        }
        ffi::lua_pushnumber(state, greatest);
    }
    1
}

/// Calls the function at stack index 2 with the two top values, which stay below its result. Returns whether the result
/// is not nil.
unsafe fn call_with_two(state: *mut lua_State) -> bool {
    // SAFETY: the callers are called by Lua, have checked the function, and have pushed two values.
    unsafe {
        ffi::lua_pushvalue(state, 2);
        ffi::lua_pushvalue(state, -3);
        ffi::lua_pushvalue(state, -3);
        ffi::lua_call(state, 2, 1);
        ffi::lua_type(state, -1) != ffi::LUA_TNIL
    }
}

/// `table.foreach(table, function)`.
unsafe extern "C-unwind" fn each_pair(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::luaL_checktype(state, 2, ffi::LUA_TFUNCTION);
        let mut pairs = 0;
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            pairs += 1;
            work_on(state, pairs);
            if call_with_two(state) {
                return 1;
            }
            ffi::lua_settop(state, -3);
        }
    }
    0
}

/// `table.foreachi(table, function)`.
unsafe extern "C-unwind" fn each_element(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        ffi::luaL_checktype(state, 2, ffi::LUA_TFUNCTION);
        for index in 1..=ffi::lua_objlen(state, 1) {
            work_on(state, index);
            ffi::lua_pushnumber(state, index as f64);
            ffi::lua_rawgeti_(state, 1, index as i32);
            if call_with_two(state) {
                return 1;
            }
            ffi::lua_settop(state, -4);
        }
    }
    0
}

/// `unpack(table[, from[, to]])`. This replaces Lua's own version, which counts the values in 32 bits and relies on
/// signed overflow to detect too many, a check that C compilers may remove.
unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`; stack space is reserved before anything is pushed.
    unsafe {
        ffi::luaL_checktype(state, 1, ffi::LUA_TTABLE);
        let from = ffi::luaL_optnumber(state, 2, 1.0) as i32;
        let to = match ffi::lua_type(state, 3) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => ffi::lua_objlen(state, 1) as f64,
            _ => ffi::luaL_checknumber(state, 3),
        } as i32;
        if from > to {
            return 0;
        }
        let count = i64::from(to) - i64::from(from) + 1;
        if count > VALUES_MAX as i64 || ffi::lua_checkstack(state, count as i32) == 0 {
            return ffi::luaL_error(state, c"too many results to unpack".as_ptr());
        }
        work(state, count as usize);
        for index in from..=to {
            ffi::lua_rawgeti_(state, 1, index);
        }
        count as i32
    }
}

/// `string.byte(text[, from[, to]])`.
unsafe extern "C-unwind" fn byte(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`; Lua's function checks arguments.
    unsafe {
        if ffi::lua_gettop(state) > 2 {
            work(state, bytes_at(state, 1).map_or(0, <[u8]>::len).min(VALUES_MAX as usize));
        }
        guarded(state)
    }
}

/// `string.char(code, ...)`.
unsafe extern "C-unwind" fn char(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`; Lua's function checks arguments.
    unsafe {
        work(state, ffi::lua_gettop(state) as usize);
        guarded(state)
    }
}

/// The source code that the compiler has not read yet.
struct Source {
    text: *const u8,
    left: usize,
    bridge: *mut super::Bridge,
}

/// Bytes compiled between checks of the time limit.
const SOURCE_PIECE_BYTES: usize = 4096;

unsafe extern "C-unwind" fn next_piece(
    state: *mut lua_State,
    source: *mut std::ffi::c_void,
    length: *mut usize,
) -> *const std::ffi::c_char {
    // SAFETY: `lua_load` calls this with the `Source` from `compile`. If the script is aborted here, `lua_load` catches
    // that error as it would a compilation error.
    unsafe {
        let source = &mut *source.cast::<Source>();
        let bridge = &mut *source.bridge;
        *length = source.left.min(SOURCE_PIECE_BYTES);
        if let Some(why) = bridge.watch.after_work(*length) {
            alarm::interrupt(state, bridge, why);
        }
        let piece = source.text;
        source.text = piece.add(*length);
        source.left -= *length;
        piece.cast()
    }
}

/// The maximum size of source code, because Lua's compiler counts brackets, lines and string lengths in 32 bits.
const SOURCE_BYTES_MAX: usize = 1 << 29;

/// Compiles source code, which must not be bytecode. Pushes the function or the error, and returns Lua's status code.
/// The collector is stopped meanwhile, because the compiler holds objects that are not rooted, such as the chunk name.
///
/// # Safety
/// The call must be in Lua's protected mode, `text` must stay valid, and `bridge` must belong to `state`.
pub unsafe fn compile(
    state: *mut lua_State,
    bridge: *mut super::Bridge,
    text: &[u8],
    name: *const std::ffi::c_char,
) -> i32 {
    if text.len() > SOURCE_BYTES_MAX {
        // SAFETY: the caller left room for a value.
        unsafe { push_bytes(state, b"chunk is too long") };
        return ffi::LUA_ERRSYNTAX;
    }
    let mut source = Source { text: text.as_ptr(), left: text.len(), bridge };
    // SAFETY: the source lives through the call, which catches every error.
    unsafe {
        ffi::lua_gc(state, ffi::LUA_GCSTOP, 0);
        let status = ffi::lua_load(state, next_piece, (&raw mut source).cast(), name);
        ffi::lua_gc(state, ffi::LUA_GCRESTART, 0);
        status
    }
}

/// Replaces an error table on top of the stack with the message in its `err` field.
///
/// # Safety
/// `compile` must have just failed.
pub unsafe fn flatten_error(state: *mut lua_State) {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe {
        if ffi::lua_type(state, -1) == ffi::LUA_TTABLE {
            push_bytes(state, b"err");
            ffi::lua_rawget_(state, -2);
            ffi::lua_replace(state, -2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SOURCE_BYTES_MAX;
    use crate::vm::{Style, Vm};
    use crate::watch::{Clocks, TimeLimits, Watch};

    fn vm_with(watch: Watch, memory_bytes_max: usize) -> Vm {
        let limits = crate::ScriptLimits {
            time: crate::TimeLimits::default(),
            memory_bytes_max,
            may_borrow: false,
            undeclared: false,
        };
        Vm::new(watch, limits, crate::allowance::Loan::new(std::sync::Arc::default()))
    }

    #[test]
    fn releasing_a_function_takes_no_memory() {
        let clocks = Clocks { cpu_ns: || 0, wall_us: || 0, ticks: || 0, log: |_, _| {} };
        // Whether Lua's registry has room for another field depends on the number of functions.
        for others in 0..40 {
            let mut vm = vm_with(Watch::new(clocks, TimeLimits::default()), 1 << 20);
            let mut compile = || vm.compile(b"return 1", c"script", Style::Script).ok();
            assert!((0..others).all(|_| compile().is_some()));
            let function = compile().expect("it compiles");
            let before = vm.memory_bytes();
            vm.release(function);
            assert_eq!(vm.memory_bytes(), before, "beside {others} functions");
        }
    }

    #[test]
    fn texts_that_the_compiler_cannot_count_are_refused() {
        let clocks = Clocks { cpu_ns: || 0, wall_us: || 0, ticks: || 0, log: |_, _| {} };
        let mut vm = vm_with(Watch::new(clocks, TimeLimits::default()), 0);
        // The zeroed buffer is never read, so it takes no physical memory.
        let text = vec![0; SOURCE_BYTES_MAX + 1];
        let failure = vm.compile(&text, c"@text", Style::Script).expect_err("it is too long");
        assert_eq!(failure.text, "chunk is too long");
        let brackets = "=".repeat(100_000);
        let text = format!("return [{brackets}[x]{brackets}]");
        assert!(vm.compile(text.as_bytes(), c"@text", Style::Script).is_ok());
    }
}
