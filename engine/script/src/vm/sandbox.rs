//! Builds the environment of scripts, which has exactly the globals and libraries that Redis provides, all
//! read-only. Each visible table is an empty proxy that forwards reads to the real table and refuses writes.

use std::ffi::CStr;

use mlua_sys::{self as ffi, lua_CFunction, lua_State};
use ringlane_command::REDIS_VERSION;

use super::{Bridge, Inputs, alarm, base, compiler, natives, patterns, runner, tables};

/// The standard Lua globals that are hidden from scripts, as in Redis.
const DENIED: [&CStr; 12] = [
    c"dofile",
    c"loadfile",
    c"print",
    c"getfenv",
    c"setfenv",
    c"newproxy",
    c"module",
    c"require",
    c"package",
    c"io",
    c"os",
    c"debug",
];

/// This server's own version.
const SERVER_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Encodes a version as `major << 16 | minor << 8 | patch`.
fn version_number(version: &str) -> f64 {
    let parts = version.split('.').map(|part| part.parse::<u32>().expect("versions are numbers"));
    f64::from(parts.fold(0, |number, part| number << 8 | part))
}

/// Builds the sandbox in a new state. Argument 1 is the bridge.
///
/// # Safety
/// It must be called once, in protected mode, before anything else runs in the state.
pub unsafe extern "C-unwind" fn build(state: *mut lua_State) -> i32 {
    // SAFETY: the bridge is a light userdata that outlives the state. All pushed values are popped.
    unsafe {
        let bridge = ffi::lua_touserdata(state, 1).cast::<Bridge>();
        ffi::lua_settop(state, 0);
        for open in [
            ffi::luaopen_base as lua_CFunction,
            ffi::luaopen_table,
            ffi::luaopen_string,
            ffi::luaopen_math,
        ] {
            ffi::lua_pushcclosure(state, open, 0);
            ffi::lua_call(state, 0, 0);
        }
        alarm::store_bridge(state, bridge);
        // `luaL_unref` keeps the head of its free list at index 0 of the registry. Create that field now, because
        // `Vm::release` could not allocate it at the memory limit.
        ffi::lua_pushnumber(state, 0.0);
        ffi::lua_rawseti_(state, ffi::LUA_REGISTRYINDEX, 0);
        let mut references = super::References::default();
        ffi::lua_createtable(state, 0, 16);
        references.protected = ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
        (*bridge).references = references;

        // The real globals stay at stack index 1 for the rest of this function.
        ffi::lua_pushvalue(state, ffi::LUA_GLOBALSINDEX);
        for name in DENIED {
            ffi::lua_pushnil(state);
            ffi::lua_setfield(state, 1, name.as_ptr());
        }
        add(state, 1, bridge, natives::GLOBALS);
        extend(state, bridge, c"string", natives::STRING);
        patterns::guard(state, bridge);
        tables::guard(state, 1, bridge, tables::GLOBALS);
        for (library, guards) in [(c"string", tables::STRING), (c"table", tables::TABLE)] {
            ffi::lua_getfield_(state, 1, library.as_ptr());
            tables::guard(state, ffi::lua_gettop(state), bridge, guards);
            ffi::lua_settop(state, -2);
        }
        extend(state, bridge, c"table", natives::TABLE);
        extend(state, bridge, c"math", natives::MATH);
        extend(state, bridge, c"bit", natives::BIT);
        extend(state, bridge, c"cjson", natives::CJSON);
        extend(state, bridge, c"cmsgpack", natives::CMSGPACK);
        extend(state, bridge, c"struct", natives::STRUCT);
        describe_libraries(state);
        for name in
            [c"string", c"table", c"math", c"bit", c"cjson", c"cmsgpack", c"struct", c"coroutine"]
        {
            ffi::lua_getfield_(state, 1, name.as_ptr());
            protect(state, bridge);
            ffi::lua_setfield(state, 1, name.as_ptr());
        }
        protect_strings(state);

        push_functions_globals(state, bridge);
        (*bridge).references.function_environment = ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);

        push_redis(state, bridge, false);
        share_redis(state, 1);
        seal_globals(state, 1, bridge);
        (*bridge).references.inputs = Inputs::new(state, 1);
        ffi::lua_replace(state, ffi::LUA_GLOBALSINDEX);

        for (function, reference) in [
            (natives::error_handler as lua_CFunction, &raw mut (*bridge).references.error_handler),
            (runner, &raw mut (*bridge).references.runner),
            (compiler, &raw mut (*bridge).references.compiler),
            (base::next, &raw mut (*bridge).references.next),
        ] {
            ffi::lua_pushlightuserdata(state, bridge.cast());
            ffi::lua_pushcclosure(state, function, 1);
            *reference = ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX);
        }
        ffi::lua_settop(state, 0);
    }
    0
}

/// Adds functions to the table at stack index `table`, each with the bridge as upvalue 1 and its index in `functions`
/// as upvalue 2.
unsafe fn add(
    state: *mut lua_State,
    table: i32,
    bridge: *mut Bridge,
    functions: &[(&'static CStr, lua_CFunction)],
) {
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        for (index, (name, function)) in functions.iter().enumerate() {
            ffi::lua_pushlightuserdata(state, bridge.cast());
            ffi::lua_pushnumber(state, index as f64);
            ffi::lua_pushcclosure(state, *function, 2);
            ffi::lua_setfield(state, table, name.as_ptr());
        }
    }
}

/// Adds functions to a library, which is created if it does not exist.
unsafe fn extend(
    state: *mut lua_State,
    bridge: *mut Bridge,
    library: &'static CStr,
    functions: &[(&'static CStr, lua_CFunction)],
) {
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        ffi::lua_getfield_(state, 1, library.as_ptr());
        if ffi::lua_type(state, -1) == ffi::LUA_TNIL {
            ffi::lua_settop(state, -2);
            ffi::lua_createtable(state, 0, 16);
            ffi::lua_pushvalue(state, -1);
            ffi::lua_setfield(state, 1, library.as_ptr());
        }
        let table = ffi::lua_gettop(state);
        add(state, table, bridge, functions);
        ffi::lua_settop(state, -2);
    }
}

/// Sets the constants of cjson and cmsgpack, such as `_VERSION` and `cjson.null`.
unsafe fn describe_libraries(state: *mut lua_State) {
    const TEXTS: [(&CStr, &CStr, &CStr); 5] = [
        (c"cjson", c"_NAME", c"cjson"),
        (c"cjson", c"_VERSION", c"2.1.0"),
        (c"cmsgpack", c"_NAME", c"cmsgpack"),
        (c"cmsgpack", c"_VERSION", c"lua-cmsgpack 0.4.0"),
        (c"cmsgpack", c"_DESCRIPTION", c"MessagePack for Lua"),
    ];
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        for (library, name, text) in TEXTS {
            ffi::lua_getfield_(state, 1, library.as_ptr());
            super::stack::push_bytes(state, text.to_bytes());
            ffi::lua_setfield(state, -2, name.as_ptr());
            ffi::lua_settop(state, -2);
        }
        ffi::lua_getfield_(state, 1, c"cjson".as_ptr());
        ffi::lua_pushlightuserdata(state, std::ptr::null_mut());
        ffi::lua_setfield(state, -2, c"null".as_ptr());
        ffi::lua_settop(state, -2);
    }
}

/// Replaces the table on top of the stack with a read-only proxy.
unsafe fn protect(state: *mut lua_State, bridge: *mut Bridge) {
    // SAFETY: this runs within the protected call of `build`; the real table is at `real`.
    unsafe {
        let real = ffi::lua_gettop(state);
        ffi::lua_createtable(state, 0, 0);
        ffi::lua_createtable(state, 0, 3);
        ffi::lua_pushvalue(state, real);
        ffi::lua_setfield(state, -2, c"__index".as_ptr());
        ffi::lua_pushlightuserdata(state, bridge.cast());
        ffi::lua_pushcclosure(state, base::refuse_write, 1);
        ffi::lua_setfield(state, -2, c"__newindex".as_ptr());
        hide_metatable(state);
        ffi::lua_setmetatable(state, -2);

        ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, (*bridge).references.protected);
        ffi::lua_pushvalue(state, -2);
        ffi::lua_pushvalue(state, real);
        ffi::lua_rawset(state, -3);
        ffi::lua_settop(state, -2);
        ffi::lua_remove(state, real);
    }
}

/// Prevents scripts from reading or replacing the metatable on top of the stack.
unsafe fn hide_metatable(state: *mut lua_State) {
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        ffi::lua_pushboolean(state, 0);
        ffi::lua_setfield(state, -2, c"__metatable".as_ptr());
    }
}

/// Hides the metatable of strings, through which scripts could modify the real string library.
unsafe fn protect_strings(state: *mut lua_State) {
    // SAFETY: this runs within the protected call of `build`; the string library has given strings a metatable.
    unsafe {
        super::stack::push_bytes(state, b"");
        if ffi::lua_getmetatable(state, -1) != 0 {
            hide_metatable(state);
            ffi::lua_settop(state, -2);
        }
        ffi::lua_settop(state, -2);
    }
}

/// Pushes the globals of functions: a copy of those of scripts, with a `redis` of their own.
unsafe fn push_functions_globals(state: *mut lua_State, bridge: *mut Bridge) {
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        ffi::lua_createtable(state, 0, 40);
        let copy = ffi::lua_gettop(state);
        ffi::lua_pushnil(state);
        while ffi::lua_next(state, 1) != 0 {
            ffi::lua_pushvalue(state, -2);
            ffi::lua_insert(state, -2);
            ffi::lua_rawset(state, copy);
        }
        push_redis(state, bridge, true);
        share_redis(state, copy);
        seal_globals(state, copy, bridge);
        ffi::lua_remove(state, copy);
    }
}

/// Pushes the read-only `redis` table.
unsafe fn push_redis(state: *mut lua_State, bridge: *mut Bridge, for_functions: bool) {
    const NUMBERS: [(&CStr, f64); 9] = [
        (c"LOG_DEBUG", 0.0),
        (c"LOG_VERBOSE", 1.0),
        (c"LOG_NOTICE", 2.0),
        (c"LOG_WARNING", 3.0),
        (c"REPL_NONE", 0.0),
        (c"REPL_AOF", 1.0),
        (c"REPL_SLAVE", 2.0),
        (c"REPL_REPLICA", 2.0),
        (c"REPL_ALL", 3.0),
    ];
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        ffi::lua_createtable(state, 0, 32);
        let table = ffi::lua_gettop(state);
        add(state, table, bridge, natives::REDIS);
        if for_functions {
            add(state, table, bridge, natives::REDIS_OF_FUNCTIONS);
        } else {
            add(state, table, bridge, natives::REDIS_OF_SCRIPTS);
        }
        for (name, value) in NUMBERS {
            ffi::lua_pushnumber(state, value);
            ffi::lua_setfield(state, table, name.as_ptr());
        }
        for (name, version) in
            [(c"REDIS_VERSION_NUM", REDIS_VERSION), (c"SERVER_VERSION_NUM", SERVER_VERSION)]
        {
            ffi::lua_pushnumber(state, version_number(version));
            ffi::lua_setfield(state, table, name.as_ptr());
        }
        for (name, text) in [
            (c"REDIS_VERSION", REDIS_VERSION.as_bytes()),
            (c"SERVER_NAME", &b"ringlane"[..]),
            (c"SERVER_VERSION", SERVER_VERSION.as_bytes()),
        ] {
            super::stack::push_bytes(state, text);
            ffi::lua_setfield(state, table, name.as_ptr());
        }
        protect(state, bridge);
    }
}

/// Pops a table and stores it in `globals` as `redis`, and as `server`, its name in Valkey.
unsafe fn share_redis(state: *mut lua_State, globals: i32) {
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        ffi::lua_pushvalue(state, -1);
        ffi::lua_setfield(state, globals, c"server".as_ptr());
        ffi::lua_setfield(state, globals, c"redis".as_ptr());
    }
}

/// Makes reads of undefined globals fail, and pushes a read-only proxy of the globals.
unsafe fn seal_globals(state: *mut lua_State, globals: i32, bridge: *mut Bridge) {
    // SAFETY: this runs within the protected call of `build`.
    unsafe {
        ffi::lua_createtable(state, 0, 2);
        ffi::lua_pushlightuserdata(state, bridge.cast());
        ffi::lua_pushcclosure(state, base::missing_global, 1);
        ffi::lua_setfield(state, -2, c"__index".as_ptr());
        hide_metatable(state);
        ffi::lua_setmetatable(state, globals);
        ffi::lua_pushvalue(state, globals);
        protect(state, bridge);
        ffi::lua_pushvalue(state, -1);
        ffi::lua_setfield(state, globals, c"_G".as_ptr());
    }
}
