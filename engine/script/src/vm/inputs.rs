//! Passes the keys and arguments of a run to Lua as tables. A function gets new tables, because its library may
//! keep them. A script cannot keep anything, so it gets the refilled KEYS and ARGV of the previous run, provided
//! that they are indistinguishable from new tables.

use std::ffi::{c_int, c_void};
use std::ptr;

use mlua_sys::{self as ffi, lua_State};

use super::stack;

/// A table as `lobject.h` of Lua 5.1 lays it out. Lua's functions tell what parts it has only by going through them.
#[repr(C)]
struct Table {
    next: *const c_void,
    marks: [u8; 4],
    metatable: *const c_void,
    array: *const c_void,
    /// The fields that are not in the array. All tables without such fields point to the same place.
    node: *const c_void,
    last_free: *const c_void,
    gray_next: *const c_void,
    array_length: c_int,
}

/// The globals KEYS and ARGV.
#[derive(Clone, Copy)]
pub struct Inputs {
    /// In Lua's registry: the table of globals, and the two names, which each run would otherwise have Lua hash.
    globals: i32,
    names: [i32; 2],
    /// `Table::node` of a new table.
    no_fields: *const c_void,
}

impl Default for Inputs {
    fn default() -> Self {
        Self { globals: ffi::LUA_NOREF, names: [ffi::LUA_NOREF; 2], no_fields: ptr::null() }
    }
}

impl Inputs {
    /// Of the table of globals at this index.
    ///
    /// # Safety
    /// In a protected call, with room for a value.
    pub unsafe fn new(state: *mut lua_State, globals: i32) -> Self {
        // SAFETY: the caller's word; what is pushed is popped.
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

    /// Gives the next script its keys and its arguments.
    ///
    /// # Safety
    /// In a protected call of the state that this was made for, with room for four values.
    pub unsafe fn set(&self, state: *mut lua_State, inputs: [&[&[u8]]; 2]) {
        // SAFETY: the caller's word. The address that Lua tells of a table is that of its `Table`.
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
                    push_texts(state, texts);
                    ffi::lua_rawset(state, -4);
                }
                ffi::lua_settop(state, -2);
            }
            ffi::lua_settop(state, -2);
        }
    }

    /// Lets go of the two tables, and so of whatever the last script has put there. That needs no memory. Returns
    /// whether there were any.
    ///
    /// # Safety
    /// The state that this was made for, with room for three values.
    #[cold]
    pub unsafe fn forget(&self, state: *mut lua_State) -> bool {
        let mut has_forgotten = false;
        // SAFETY: the caller's word. Only fields that exist are written.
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

    /// Whether a table has so many places for values, and nothing else.
    fn is_array(&self, table: &Table, length: usize) -> bool {
        table.metatable.is_null()
            && table.node == self.no_fields
            && table.array_length as usize == length
    }
}

/// Pushes a new table of texts.
///
/// # Safety
/// In a protected call, with room for two values.
pub unsafe fn push_texts(state: *mut lua_State, texts: &[&[u8]]) {
    // SAFETY: the caller's word.
    unsafe {
        ffi::lua_createtable(state, texts.len() as i32, 0);
        fill(state, texts);
    }
}

/// # Safety
/// In a protected call, with a table on top and room for a value.
unsafe fn fill(state: *mut lua_State, texts: &[&[u8]]) {
    for (index, text) in texts.iter().enumerate() {
        // SAFETY: the table is below the text that goes into it.
        unsafe {
            stack::push_bytes(state, text);
            ffi::lua_rawseti_(state, -2, index as i32 + 1);
        }
    }
}
