//! Passes the keys and arguments of a run to Lua as tables. A function gets new tables, because its library may keep
//! them. An EVAL script cannot keep anything, so the KEYS and ARGV tables of the previous run are refilled for it,
//! provided that they are then indistinguishable from new tables.

use std::ffi::{c_int, c_void};
use std::ptr;

use mlua_sys::{self as ffi, lua_State};

use super::{alarm, stack};

/// A script may be paused each time that this many keys or arguments have been passed to it.
const TEXTS_PER_PAUSE: usize = 1024;

/// A copy of so many keys and arguments that a script may be paused before it has them all.
pub struct Copied {
    bytes: Vec<u8>,
    lengths: Vec<u32>,
}

impl Copied {
    /// Returns None if the inputs are passed without a pause.
    #[inline]
    pub fn of(keys: &[&[u8]], arguments: &[&[u8]]) -> Option<Self> {
        (keys.len().max(arguments.len()) > TEXTS_PER_PAUSE).then(|| {
            let texts = keys.iter().chain(arguments);
            let mut bytes = Vec::with_capacity(texts.clone().map(|text| text.len()).sum());
            texts.clone().for_each(|text| bytes.extend_from_slice(text));
            Self { bytes, lengths: texts.map(|text| text.len() as u32).collect() }
        })
    }

    /// Returns the keys, and then the arguments.
    pub fn texts(&self) -> Vec<&[u8]> {
        let mut rest = &self.bytes[..];
        let next = |length: &u32| rest.split_off(..*length as usize).expect("all were copied");
        self.lengths.iter().map(next).collect()
    }
}

/// The layout of a table in Lua 5.1's `lobject.h`. It lets `is_array` check cheaply that KEYS or ARGV can be reused.
/// With Lua's API, that would take an iteration over the table.
#[repr(C)]
struct Table {
    next: *const c_void,
    marks: [u8; 4],
    metatable: *const c_void,
    array: *const c_void,
    /// The hash part. All tables without one point to the same dummy node.
    node: *const c_void,
    last_free: *const c_void,
    gray_next: *const c_void,
    array_length: c_int,
}

/// The globals KEYS and ARGV.
#[derive(Clone, Copy)]
pub struct Inputs {
    /// Registry references to the table of globals and to the two names, which Lua would otherwise hash for each run.
    globals: i32,
    names: [i32; 2],
    /// The address of Lua's dummy node, which is `Table::node` of every table without a hash part.
    no_fields: *const c_void,
}

impl Default for Inputs {
    fn default() -> Self {
        Self { globals: ffi::LUA_NOREF, names: [ffi::LUA_NOREF; 2], no_fields: ptr::null() }
    }
}

impl Inputs {
    /// Creates the registry references, for the table of globals at stack index `globals`.
    ///
    /// # Safety
    /// The call must be in Lua's protected mode, with stack space for one value.
    pub unsafe fn new(state: *mut lua_State, globals: i32) -> Self {
        // SAFETY: the caller guarantees protected mode and stack space. All pushed values are popped.
        unsafe {
            ffi::lua_pushvalue(state, globals);
            let globals = ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
            let names = [b"KEYS", b"ARGV"].map(|name| {
                stack::push_bytes(state, name);
                ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX)
            });
            ffi::lua_createtable(state, 0, 0);
            let no_fields = (*ffi::lua_topointer(state, -1).cast::<Table>()).node;
            ffi::lua_settop(state, -2);
            Self { globals, names, no_fields }
        }
    }

    /// Sets KEYS and ARGV for the next script.
    ///
    /// # Safety
    /// The call must be in Lua's protected mode, in the state that was passed to `new`, with stack space for four
    /// values.
    pub unsafe fn set(&self, state: *mut lua_State, inputs: [&[&[u8]]; 2]) {
        // SAFETY: the caller guarantees protected mode and stack space. For a table, `lua_topointer` returns the
        // address of its `Table`.
        unsafe {
            ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, self.globals);
            for (name, texts) in self.names.into_iter().zip(inputs) {
                ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, name);
                ffi::lua_rawget_(state, -2);
                if ffi::lua_type(state, -1) == ffi::LUA_TTABLE
                    && self.is_array(&*ffi::lua_topointer(state, -1).cast(), texts.len())
                {
                    fill(state, texts);
                } else {
                    ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, name);
                    push_strings(state, texts);
                    ffi::lua_rawset(state, -4);
                }
                ffi::lua_settop(state, -2);
            }
            ffi::lua_settop(state, -2);
        }
    }

    /// Removes KEYS and ARGV, so that anything the last script stored in them can be collected. This does not allocate.
    /// Returns whether either existed.
    ///
    /// # Safety
    /// `state` must be the state that was passed to `new`, with stack space for three values.
    #[cold]
    pub unsafe fn forget(&self, state: *mut lua_State) -> bool {
        let mut has_forgotten = false;
        // SAFETY: the caller guarantees stack space. Only existing fields are written, so nothing is allocated.
        unsafe {
            ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, self.globals);
            for name in self.names {
                ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, name);
                ffi::lua_rawget_(state, -2);
                let exists = ffi::lua_type(state, -1) != ffi::LUA_TNIL;
                ffi::lua_settop(state, -2);
                has_forgotten |= exists;
                if exists {
                    ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, name);
                    ffi::lua_pushnil(state);
                    ffi::lua_rawset(state, -3);
                }
            }
            ffi::lua_settop(state, -2);
        }
        has_forgotten
    }

    /// Returns whether a table has an array part of exactly `length`, and neither a hash part nor a metatable.
    fn is_array(&self, table: &Table, length: usize) -> bool {
        table.metatable.is_null()
            && table.node == self.no_fields
            && table.array_length as usize == length
    }
}

/// Pushes a new array of strings.
///
/// # Safety
/// The call must be in Lua's protected mode, with stack space for two values.
pub unsafe fn push_strings(state: *mut lua_State, texts: &[&[u8]]) {
    // SAFETY: the caller guarantees protected mode and stack space.
    unsafe {
        ffi::lua_createtable(state, texts.len() as i32, 0);
        fill(state, texts);
    }
}

/// # Safety
/// The call must be in Lua's protected mode, with a table on top of the stack and space for one value. It must
/// come from `runner`, and long inputs must be `Copied`.
unsafe fn fill(state: *mut lua_State, texts: &[&[u8]]) {
    for (index, text) in texts.iter().enumerate() {
        // SAFETY: the table is directly below the pushed string.
        unsafe {
            if index > 0 && index % TEXTS_PER_PAUSE == 0 {
                alarm::pause_before_start(ptr::from_mut(super::bridge(state)));
            }
            stack::push_bytes(state, text);
            ffi::lua_rawseti_(state, -2, index as i32 + 1);
        }
    }
}
