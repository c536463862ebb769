//! Wraps Lua's pattern matching functions, so that a match first gets a dry run (`crate::pattern`) that refuses it if
//! it is too slow or recurses too deeply. Lua's own functions cannot be interrupted once they have begun.

use std::ffi::CStr;
use std::ptr;

use mlua_sys::{self as ffi, lua_CFunction, lua_State};

use super::alarm::{self, interrupt};
use super::{Bridge, bridge, tables};
use crate::pattern::{Refusal, Use, dry_run};
use crate::watch::INSTRUCTIONS_PER_TIME_CHECK;

const GUARDS: [(&CStr, lua_CFunction); 5] = [
    (c"find", find),
    (c"match", first),
    (c"gmatch", each),
    // An older name of `gmatch`.
    (c"gfind", each),
    (c"gsub", replace),
];

/// Bytes that are searched in the time of one Lua instruction.
const BYTES_PER_INSTRUCTION: usize = 16;

/// The special characters of patterns. `find` does a literal search if the pattern has none.
const SPECIALS: &[u8] = b"^$*+?.([%-";

/// Wraps the pattern functions of the string library. The globals are at stack index 1.
///
/// # Safety
/// The call must be in Lua's protected mode, and the base libraries must be loaded.
pub unsafe fn guard(state: *mut lua_State, bridge: *mut Bridge) {
    // SAFETY: the caller guarantees protected mode, and no frame owns a value that must be dropped.
    unsafe {
        ffi::lua_getfield_(state, 1, c"string".as_ptr());
        tables::guard(state, ffi::lua_gettop(state), bridge, &GUARDS);
        ffi::lua_settop(state, -2);
    }
}

unsafe extern "C-unwind" fn find(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe {
        let is_plain = ffi::lua_toboolean(state, 4) != 0;
        let is_plain = is_plain || !text(state, 2).iter().any(|byte| SPECIALS.contains(byte));
        guarded(state, start(state), if is_plain { Use::Plain } else { Use::First })
    }
}

unsafe extern "C-unwind" fn first(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe { guarded(state, start(state), Use::First) }
}

unsafe extern "C-unwind" fn each(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe { guarded(state, 0, Use::Each) }
}

unsafe extern "C-unwind" fn replace(state: *mut lua_State) -> i32 {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe {
        let matches_max = match ffi::lua_isnumber(state, 4) {
            0 => usize::MAX,
            _ => ffi::lua_tonumber(state, 4) as usize,
        };
        guarded(state, 0, Use::Replace(matches_max))
    }
}

/// Returns an argument as a string. An invalid argument gives an empty slice, and Lua's own function reports it later.
unsafe fn text<'a>(state: *mut lua_State, index: i32) -> &'a [u8] {
    // SAFETY: the string stays on the stack while the function runs.
    unsafe {
        let mut length = 0;
        let start = ffi::lua_tolstring(state, index, &raw mut length);
        if start.is_null() { &[] } else { std::slice::from_raw_parts(start.cast(), length) }
    }
}

/// Returns the start offset of a search from argument 3. A negative position counts from the end.
unsafe fn start(state: *mut lua_State) -> usize {
    // SAFETY: called by Lua with the upvalues set by `guard`.
    unsafe {
        let from = ffi::lua_tonumber(state, 3);
        if from < 0.0 {
            text(state, 1).len().saturating_sub((-from) as usize)
        } else {
            (from as usize).saturating_sub(1)
        }
    }
}

/// Does the dry run, and then calls Lua's own function in the same Lua frame, so that its errors have the right source
/// location.
unsafe fn guarded(state: *mut lua_State, start: usize, what: Use) -> i32 {
    // SAFETY: the upvalues are the bridge and a C function without upvalues. `dry_run` takes only references and
    // numbers, so nothing needs dropping if an error is raised.
    unsafe {
        let bridge = ptr::from_mut(bridge(state));
        // Searches that are too short for a dry run still count as work.
        tables::work(state, (text(state, 1).len() + text(state, 2).len()) / BYTES_PER_INSTRUCTION);
        // The subject and the pattern stay on Lua's stack while the script is paused.
        let check_time = &mut || alarm::pause_after(bridge, INSTRUCTIONS_PER_TIME_CHECK as usize);
        match dry_run(text(state, 1), text(state, 2), start, what, check_time) {
            // Lua's own function has to report a position that is not a number.
            Ok(later)
                if later > start
                    && (ffi::lua_isnoneornil(state, 3) != 0
                        || ffi::lua_isnumber(state, 3) != 0) =>
            {
                ffi::lua_settop(state, 2);
                ffi::lua_pushnumber(state, (later + 1) as f64);
            }
            Ok(_) => {}
            Err(Refusal::TooComplex) => {
                return ffi::luaL_error(state, c"pattern too complex".as_ptr());
            }
            Err(Refusal::Stopped(why)) => return interrupt(state, &mut *bridge, why),
        }
        tables::guarded(state)
    }
}
