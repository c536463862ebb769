//! Detects and aborts a script that runs too long. A Lua hook counts instructions, and functions written in Rust report
//! their work through `Watch::after_work`. As everywhere in `vm`, nothing that must be dropped is held while Lua is
//! called.

use std::ptr;

use mlua_sys::{self as ffi, lua_Debug, lua_State};

use super::fiber::{self, Pause};
use super::natives::raise_table;
use super::{Bridge, memory};
use crate::watch::{AbortReason, INSTRUCTIONS_PER_TIME_CHECK};

/// The address of this static is the key under which Lua's registry holds the pointer to the `Bridge`. It serves code
/// such as the hook, which cannot get that pointer from an upvalue.
static BRIDGE_KEY: u8 = 0;

/// Stores the bridge's address in Lua's registry.
///
/// # Safety
/// The call must be in Lua's protected mode, in a live state.
pub unsafe fn store_bridge(state: *mut lua_State, bridge: *mut Bridge) {
    // SAFETY: the key's address is unique.
    unsafe {
        ffi::lua_pushlightuserdata(state, (&raw const BRIDGE_KEY).cast_mut().cast());
        ffi::lua_pushlightuserdata(state, bridge.cast());
        ffi::lua_rawset(state, ffi::LUA_REGISTRYINDEX);
    }
}

/// Installs the hook that periodically checks the time limit.
///
/// # Safety
/// `state` must be live. It may be running.
pub unsafe fn install_hook(state: *mut lua_State) {
    // SAFETY: this only sets fields of a live state.
    unsafe {
        let step = memory::instructions_per_time_check(state);
        ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, step);
    }
}

/// Makes Lua check the time limit at its next instruction.
///
/// # Safety
/// The requirements of `install_hook` apply.
pub unsafe fn request_time_check(state: *mut lua_State) {
    // SAFETY: this only sets fields of a live state.
    unsafe { ffi::lua_sethook(state, Some(hook), ffi::LUA_MASKCOUNT, 1) };
}

/// Checks the limits, and collects garbage or pauses if needed. An aborted script gets an error at every further
/// instruction, so that `pcall` cannot keep it running.
unsafe extern "C-unwind" fn hook(state: *mut lua_State, _: *mut lua_Debug) {
    // SAFETY: Lua reserves stack space for hooks, and no frame owns a value that must be dropped.
    unsafe {
        let bridge = ptr::from_mut(stored_bridge(state));
        let step = ffi::lua_gethookcount(state);
        // A step of 1 means that `request_time_check` forced this check after slow work outside Lua. Count that work as
        // a full interval of instructions.
        let done = if step == 1 { INSTRUCTIONS_PER_TIME_CHECK } else { step };
        let mut abort_reason = (*bridge).watch.after_instructions(done);
        if abort_reason.is_none() && memory::wants_collection(state) {
            abort_reason = collect(state, bridge);
        }
        if abort_reason.is_none() && (*bridge).watch.wants_pause() {
            fiber::pause(bridge, Pause::Time);
            abort_reason = (*bridge).watch.abort_reason();
        }
        match abort_reason {
            None if step != memory::instructions_per_time_check(state) => install_hook(state),
            None => {}
            Some(why) => {
                interrupt(state, &mut *bridge, why);
            }
        }
    }
}

/// Collects garbage incrementally, with time checks and pauses between the steps. Returns the reason to abort the
/// script, if any.
///
/// # Safety
/// Lua must be between two instructions. The requirements of `fiber::pause` apply.
pub unsafe fn collect(state: *mut lua_State, bridge: *mut Bridge) -> Option<AbortReason> {
    let mut collection = memory::Collection::default();
    // SAFETY: the caller guarantees that collecting and pausing are allowed. The bridge lives as long as its state.
    unsafe {
        while !collection.step(state) {
            let abort_reason = (*bridge).watch.check_time();
            if abort_reason.is_some() {
                return abort_reason;
            }
            if (*bridge).watch.wants_pause() {
                fiber::pause(bridge, Pause::Time);
            }
        }
    }
    None
}

/// Raises the error that aborts the script, if a time check has recorded a reason. It is called after code, such as a
/// codec, that checks the limits but cannot raise Lua errors itself.
///
/// # Safety
/// The requirements of `raise_message` apply.
pub unsafe fn raise_abort_error(state: *mut lua_State, bridge: &mut Bridge) -> i32 {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe {
        match bridge.watch.abort_reason() {
            Some(why) => interrupt(state, bridge, why),
            None => 0,
        }
    }
}

/// Counts native work, measured in Lua instructions, and aborts or pauses the script if needed.
///
/// # Safety
/// The requirements of `raise_message` and `pause_after` apply.
pub unsafe fn count_work(state: *mut lua_State, bridge: *mut Bridge, instructions: usize) {
    // SAFETY: the caller guarantees that pausing and raising an error are allowed.
    unsafe {
        if let Some(why) = pause_after(bridge, instructions) {
            interrupt(state, &mut *bridge, why);
        }
    }
}

/// Counts native work, and pauses the script if its slice is used up. Unlike `count_work`, it returns the reason to abort
/// instead of raising an error.
///
/// # Safety
/// The requirements of `fiber::pause` apply. The caller may keep using `Bridge::result`, `Bridge::scratch` and
/// `Bridge::reply`, because resuming from this pause does not write to them.
pub unsafe fn pause_after(bridge: *mut Bridge, instructions: usize) -> Option<AbortReason> {
    // SAFETY: the caller guarantees that pausing is allowed. The bridge lives as long as its state.
    unsafe {
        let abort_reason = (*bridge).watch.after_work(instructions);
        if abort_reason.is_none() && (*bridge).watch.wants_pause_after_work() {
            fiber::pause(bridge, Pause::Time);
            return (*bridge).watch.abort_reason();
        }
        abort_reason
    }
}

/// Pauses a script that is still getting its inputs, if its slice is used up. That work counts towards no limit.
///
/// # Safety
/// The requirements of `fiber::pause` apply.
#[cold]
pub unsafe fn pause_before_start(bridge: *mut Bridge) {
    // SAFETY: the caller guarantees that pausing is allowed. The bridge lives as long as its state.
    unsafe {
        if (*bridge).watch.wants_pause_before_start() {
            fiber::pause(bridge, Pause::Time);
        }
    }
}

/// Calls `count_work` with the bridge from Lua's registry.
///
/// # Safety
/// The requirements of `count_work` apply.
pub unsafe fn count_work_in_state(state: *mut lua_State, steps: usize) {
    // SAFETY: the reasoning in `hook` applies.
    unsafe {
        count_work(state, ptr::from_mut(stored_bridge(state)), steps);
    }
}

/// Returns the bridge that `store_bridge` has stored.
///
/// # Safety
/// Lua's stack must have room for one value. No other reference to the bridge may be in use.
unsafe fn stored_bridge<'a>(state: *mut lua_State) -> &'a mut Bridge {
    // SAFETY: `store_bridge` was called when the state was created.
    unsafe {
        ffi::lua_pushlightuserdata(state, (&raw const BRIDGE_KEY).cast_mut().cast());
        ffi::lua_rawget_(state, ffi::LUA_REGISTRYINDEX);
        let bridge = ffi::lua_touserdata(state, -1).cast::<Bridge>();
        ffi::lua_settop(state, -2);
        &mut *bridge
    }
}

/// Raises the error that aborts a script.
///
/// # Safety
/// The requirements of `raise_message` apply.
pub unsafe fn interrupt(state: *mut lua_State, bridge: &mut Bridge, why: AbortReason) -> i32 {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe {
        request_time_check(state);
        request_time_check(bridge.main);
        raise_table(state, bridge.watch.error_message(why).as_bytes())
    }
}
