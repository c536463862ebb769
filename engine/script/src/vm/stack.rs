//! Converts between values on Lua's stack and their flat representation in a `Tape`. A Lua error may jump out of any
//! function here, so none of them owns anything that must be dropped, and their buffers belong to the bridge.

use std::ffi::CStr;
use std::ptr;

use mlua_sys::{self as ffi, lua_State};

use super::{Bridge, alarm};
use crate::number;
use crate::tape::{Item, Tape};

/// The maximum nesting depth of a script's return value.
pub const REPLY_DEPTH_MAX: usize = 1000;
/// The maximum nesting depth that `cmsgpack` packs. Deeper values become nil, as in Redis.
pub const PACK_DEPTH_MAX: usize = 16;
/// The most values that a script may return, or pass to one library call.
pub const ITEMS_MAX: usize = 1 << 26;
/// More values than this must really exist in Lua's memory. A few tables that contain each other could otherwise expand
/// to gigabytes.
const UNBACKED_ITEMS_MAX: usize = 1 << 20;
/// A value in a table takes at least 16 bytes.
const ITEMS_PER_KIBIBYTE: usize = 64;

/// The field that marks an error table as a command's error, which the error statistics have already counted. Redis
/// uses the same name.
pub const COMMAND_ERROR_FIELD: &CStr = c"ignore_error_stats_update";

/// Values converted between checks of the time limit.
const ITEMS_PER_TIME_CHECK: usize = 1024;
/// The cost of converting one value, in Lua instructions.
const INSTRUCTIONS_PER_ITEM: usize = 4;

/// How the items of a tape are converted to Lua values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LuaConversion {
    /// A command's reply as RESP2: false for null, an array for a map.
    Resp2,
    /// A command's reply as RESP3: tables with one field that names the type.
    Resp3,
    /// A library's result: plain tables.
    Plain,
}

/// The failure to convert Lua values to a tape. The error is in `Bridge::message`, unless the script was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;

/// How Lua values, especially tables, are converted to the items of a tape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A script's return value. Booleans stay booleans only in RESP3.
    Reply {
        resp3: bool,
    },
    Json,
    Pack,
    /// Scalar values only. Tables become nil.
    Flat,
}

/// # Safety
/// `state` is a live state with room for a value; the frame has nothing to drop.
pub unsafe fn push_bytes(state: *mut lua_State, bytes: &[u8]) {
    // SAFETY: the pointer and length come from a slice, and Lua copies the bytes.
    unsafe { ffi::lua_pushlstring_(state, bytes.as_ptr().cast(), bytes.len()) };
}

/// Returns the bytes of a string on the stack. A number is converted to a string in place.
///
/// # Safety
/// `index` must be valid, and the slice must not be used after the value is popped.
pub unsafe fn bytes_at<'a>(state: *mut lua_State, index: i32) -> Option<&'a [u8]> {
    let mut length = 0;
    // SAFETY: the caller guarantees that `index` is valid. Lua returns a pointer with its length, or null.
    unsafe {
        let start = ffi::lua_tolstring(state, index, &raw mut length);
        (!start.is_null()).then(|| std::slice::from_raw_parts(start.cast(), length))
    }
}

/// Pushes the value at index `at` of a tape, including nested values. Returns the index of the next value.
///
/// # Safety
/// `state` must be live and inside a protected call. No frame up to that call may own a value that must be dropped.
pub unsafe fn push_item(
    state: *mut lua_State,
    tape: &Tape,
    at: usize,
    conversion: LuaConversion,
) -> usize {
    // SAFETY: stack space is reserved first, and each branch pushes exactly one value.
    unsafe {
        ffi::luaL_checkstack_(state, 6, c"too many nested values".as_ptr());
        if at % ITEMS_PER_TIME_CHECK == ITEMS_PER_TIME_CHECK - 1 {
            alarm::count_work_in_state(state, ITEMS_PER_TIME_CHECK * INSTRUCTIONS_PER_ITEM);
        }
        match tape.items[at] {
            Item::Nil | Item::NilArray => match conversion {
                LuaConversion::Resp2 => ffi::lua_pushboolean(state, 0),
                LuaConversion::Resp3 | LuaConversion::Plain => ffi::lua_pushnil(state),
            },
            Item::JsonNull => ffi::lua_pushlightuserdata(state, ptr::null_mut()),
            Item::Bool(value) if conversion == LuaConversion::Resp2 => {
                ffi::lua_pushnumber(state, f64::from(u8::from(value)));
            }
            Item::Bool(value) => ffi::lua_pushboolean(state, i32::from(value)),
            Item::Integer(value) => ffi::lua_pushnumber(state, value as f64),
            Item::Number(value) => ffi::lua_pushnumber(state, value),
            Item::Double(value) => push_double(state, value, conversion),
            Item::Text(text) => push_bytes(state, tape.text(text)),
            Item::Blob(index) => push_bytes(state, &tape.blobs[index]),
            Item::Status(text) => push_field(state, c"ok", tape.text(text)),
            Item::Error(text) => push_error_of_command(state, tape.text(text)),
            Item::BigNumber(text) if conversion == LuaConversion::Resp2 => {
                push_bytes(state, tape.text(text));
            }
            Item::BigNumber(text) => push_field(state, c"big_number", tape.text(text)),
            Item::Verbatim(_, text) if conversion == LuaConversion::Resp2 => {
                push_bytes(state, tape.text(text));
            }
            Item::Verbatim(format, text) => {
                ffi::lua_createtable(state, 0, 1);
                push_field(state, c"string", tape.text(text));
                push_bytes(state, &format);
                ffi::lua_setfield(state, -2, c"format".as_ptr());
                ffi::lua_setfield(state, -2, c"verbatim_string".as_ptr());
            }
            Item::Set(length) | Item::Parts(length) if conversion == LuaConversion::Resp2 => {
                return push_array(state, tape, at + 1, length, conversion);
            }
            Item::Map(pairs) | Item::Pairs(pairs) if conversion == LuaConversion::Resp2 => {
                return push_array(state, tape, at + 1, 2 * pairs, conversion);
            }
            Item::Set(length) => return push_set(state, tape, at + 1, length, conversion),
            Item::Array(length) | Item::Pairs(length) => {
                return push_array(state, tape, at + 1, length, conversion);
            }
            Item::Map(pairs) | Item::Parts(pairs) => {
                return push_map(state, tape, at + 1, pairs, conversion);
            }
            item @ (Item::Pair | Item::Part) => {
                let is_nested = (item == Item::Part) == (conversion == LuaConversion::Resp2);
                return if is_nested {
                    push_array(state, tape, at + 1, 2, conversion)
                } else {
                    push_item(state, tape, at + 1, conversion)
                };
            }
        }
    }
    at + 1
}

/// # Safety
/// The requirements of `push_item` apply, with room for three values.
unsafe fn push_double(state: *mut lua_State, value: f64, conversion: LuaConversion) {
    const TEXT_BYTES_MAX: usize = 40;
    // SAFETY: the caller guarantees stack space, and Lua copies the string.
    unsafe {
        match conversion {
            LuaConversion::Plain => ffi::lua_pushnumber(state, value),
            LuaConversion::Resp3 => {
                ffi::lua_createtable(state, 0, 1);
                ffi::lua_pushnumber(state, value);
                ffi::lua_setfield(state, -2, c"double".as_ptr());
            }
            LuaConversion::Resp2 => {
                let mut text = [0; TEXT_BYTES_MAX];
                let length = {
                    let mut spelled = Vec::with_capacity(TEXT_BYTES_MAX);
                    ringlane_resp::write_double(&mut spelled, value);
                    text[..spelled.len()].copy_from_slice(&spelled);
                    spelled.len()
                };
                push_bytes(state, &text[..length]);
            }
        }
    }
}

/// Pushes a table with one string field.
///
/// # Safety
/// The requirements of `push_item` apply. The stack must have room for two values.
pub unsafe fn push_field(state: *mut lua_State, name: &'static CStr, text: &[u8]) {
    // SAFETY: the caller guarantees stack space.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        push_bytes(state, text);
        ffi::lua_setfield(state, -2, name.as_ptr());
    }
}

/// Pushes the error table for an error that a command has returned.
///
/// # Safety
/// The requirements of `push_item` apply. The stack must have room for two values.
pub unsafe fn push_error_of_command(state: *mut lua_State, text: &[u8]) {
    // SAFETY: the caller guarantees stack space.
    unsafe {
        push_field(state, c"err", text);
        ffi::lua_pushboolean(state, 1);
        ffi::lua_setfield(state, -2, COMMAND_ERROR_FIELD.as_ptr());
    }
}

/// # Safety
/// The requirements of `push_item` apply, with room for two values.
unsafe fn push_array(
    state: *mut lua_State,
    tape: &Tape,
    mut at: usize,
    length: usize,
    conversion: LuaConversion,
) -> usize {
    // SAFETY: the table is directly below each pushed element, and the tape has `length` elements.
    unsafe {
        ffi::lua_createtable(state, length as i32, 0);
        for index in 1..=length {
            at = push_item(state, tape, at, conversion);
            ffi::lua_rawseti_(state, -2, index as i32);
        }
    }
    at
}

/// # Safety
/// The requirements of `push_item` apply, with room for three values.
unsafe fn push_set(
    state: *mut lua_State,
    tape: &Tape,
    mut at: usize,
    length: usize,
    conversion: LuaConversion,
) -> usize {
    // SAFETY: the reasoning in `push_array` applies; a member that cannot be a key (nil) is left out.
    unsafe {
        ffi::lua_createtable(state, 0, 1);
        ffi::lua_createtable(state, 0, length as i32);
        for _ in 0..length {
            at = push_item(state, tape, at, conversion);
            ffi::lua_pushboolean(state, 1);
            set_unless_nil(state);
        }
        ffi::lua_setfield(state, -2, c"set".as_ptr());
    }
    at
}

/// # Safety
/// The requirements of `push_item` apply, with room for three values.
unsafe fn push_map(
    state: *mut lua_State,
    tape: &Tape,
    mut at: usize,
    pairs: usize,
    conversion: LuaConversion,
) -> usize {
    // SAFETY: the reasoning in `push_array` applies.
    unsafe {
        if conversion == LuaConversion::Resp3 {
            ffi::lua_createtable(state, 0, 1);
        }
        ffi::lua_createtable(state, 0, pairs as i32);
        for _ in 0..pairs {
            at = push_item(state, tape, at, conversion);
            at = push_item(state, tape, at, conversion);
            set_unless_nil(state);
        }
        if conversion == LuaConversion::Resp3 {
            ffi::lua_setfield(state, -2, c"map".as_ptr());
        }
    }
    at
}

/// Pops a key and a value, and stores them in the table below. A nil or NaN key is skipped, because Lua forbids it.
///
/// # Safety
/// The stack must have a table with two values above it.
unsafe fn set_unless_nil(state: *mut lua_State) {
    // SAFETY: the caller upholds this function's safety requirements.
    unsafe {
        let unfit = match ffi::lua_type(state, -2) {
            ffi::LUA_TNIL => true,
            ffi::LUA_TNUMBER => ffi::lua_tonumber(state, -2).is_nan(),
            _ => false,
        };
        if unfit {
            ffi::lua_settop(state, -3);
        } else {
            ffi::lua_rawset(state, -3);
        }
    }
}

/// Copies values from Lua's stack to a tape. It pauses the script whenever the time slice is used up.
pub struct Reader<'a> {
    pub state: *mut lua_State,
    pub tape: &'a mut Tape,
    pub message: &'a mut Vec<u8>,
    pub shape: Shape,
    pub json: crate::codec::json::Options,
    /// The most bytes of strings that may be read in total.
    pub bytes_max: usize,
    /// The bridge, for time checks. It owns `tape` and `message`, which do not change while the script is paused.
    pub bridge: *mut Bridge,
}

impl Reader<'_> {
    /// Checks the time limits every `ITEMS_PER_TIME_CHECK` values, and pauses the script if its slice is used up. Fails
    /// if the script must be aborted.
    ///
    /// # Safety
    /// The requirements of `read` apply.
    #[inline]
    unsafe fn pace(&mut self, index: usize) -> Result<(), Unreadable> {
        if index % ITEMS_PER_TIME_CHECK != ITEMS_PER_TIME_CHECK - 1 {
            return Ok(());
        }
        // SAFETY: this runs on the script's stack, and resuming the script writes neither `tape` nor `message`.
        match unsafe {
            alarm::pause_after(self.bridge, ITEMS_PER_TIME_CHECK * INSTRUCTIONS_PER_ITEM)
        } {
            Some(_) => Err(Unreadable),
            None => Ok(()),
        }
    }

    /// Stores an error message, and returns the error.
    fn refuse(&mut self, text: &str) -> Result<(), Unreadable> {
        self.message.clear();
        self.message.extend_from_slice(text.as_bytes());
        Err(Unreadable)
    }

    /// Appends the value at `index` to the tape.
    ///
    /// # Safety
    /// `state` is live and in a protected call, `index` absolute and valid; no frame up to that
    /// call has anything to drop.
    pub unsafe fn read(&mut self, index: i32, depth: usize) -> Result<(), Unreadable> {
        // SAFETY: the state is live, and this only reads a counter.
        let backed = || unsafe { ffi::lua_gc(self.state, ffi::LUA_GCCOUNT, 0) } as usize * ITEMS_PER_KIBIBYTE;
        let items = self.tape.items.len();
        if (items >= UNBACKED_ITEMS_MAX && items >= backed().min(ITEMS_MAX))
            || self.tape.bytes.len() > self.bytes_max
        {
            return self.refuse("too many or too large values");
        }
        let state = self.state;
        // SAFETY: the caller guarantees that `index` is valid. The type is checked first, so no number is converted to
        // a string in place.
        unsafe {
            self.pace(self.tape.items.len())?;
            let item = match ffi::lua_type(state, index) {
                ffi::LUA_TSTRING => {
                    let text = bytes_at(state, index).expect("a string");
                    Item::Text(self.tape.keep(text))
                }
                ffi::LUA_TNUMBER => {
                    let value = ffi::lua_tonumber(state, index);
                    match self.shape {
                        Shape::Reply { .. } => Item::Integer(number::cast_integer(value)),
                        Shape::Json | Shape::Pack | Shape::Flat => Item::Number(value),
                    }
                }
                ffi::LUA_TBOOLEAN => {
                    let value = ffi::lua_toboolean(state, index) != 0;
                    match (self.shape, value) {
                        (Shape::Reply { resp3: false }, true) => Item::Integer(1),
                        (Shape::Reply { resp3: false }, false) => Item::Nil,
                        _ => Item::Bool(value),
                    }
                }
                ffi::LUA_TTABLE => return self.read_table(index, depth),
                ffi::LUA_TNIL => Item::Nil,
                kind => return self.read_other(index, kind),
            };
            self.tape.push(item);
        }
        Ok(())
    }

    /// Reads a function, coroutine or userdata as nil. For JSON, all but `cjson.null` are errors.
    ///
    /// # Safety
    /// The requirements of `read` apply.
    unsafe fn read_other(&mut self, index: i32, kind: i32) -> Result<(), Unreadable> {
        // SAFETY: the requirements of `read` hold, and type names are static strings.
        unsafe {
            if self.shape == Shape::Json {
                let null = kind == ffi::LUA_TLIGHTUSERDATA
                    && ffi::lua_touserdata(self.state, index).is_null();
                if !null {
                    let name = CStr::from_ptr(ffi::lua_typename(self.state, kind));
                    self.message.clear();
                    self.message.extend_from_slice(b"Cannot serialise ");
                    self.message.extend_from_slice(name.to_bytes());
                    self.message.extend_from_slice(b": type not supported");
                    return Err(Unreadable);
                }
                self.tape.push(Item::JsonNull);
                return Ok(());
            }
        }
        self.tape.push(Item::Nil);
        Ok(())
    }

    /// # Safety
    /// The requirements of `read` apply; the value is a table.
    unsafe fn read_table(&mut self, index: i32, depth: usize) -> Result<(), Unreadable> {
        // SAFETY: the requirements of `read` hold; stack space is reserved before anything is pushed.
        unsafe {
            if ffi::lua_checkstack(self.state, 8) == 0 {
                return self.refuse("reached lua stack limit");
            }
            match self.shape {
                Shape::Reply { .. } if depth >= REPLY_DEPTH_MAX => {
                    self.refuse("reached lua stack limit")
                }
                Shape::Reply { .. } => self.read_reply_table(index, depth),
                Shape::Json => self.read_json_table(index, depth),
                Shape::Pack if depth >= PACK_DEPTH_MAX => {
                    self.tape.push(Item::Nil);
                    Ok(())
                }
                Shape::Pack => {
                    let table_kind = self.table_kind(index)?;
                    match table_kind {
                        TableKind::Array { length, count } if length == count => {
                            self.read_elements(index, length, depth)
                        }
                        TableKind::Array { .. } | TableKind::Object => {
                            self.read_pairs(index, depth)
                        }
                    }
                }
                Shape::Flat => {
                    self.tape.push(Item::Nil);
                    Ok(())
                }
            }
        }
    }

    /// Converts a table to a reply as Redis does. A field such as `err`, `ok` or `map` selects the reply's type.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn read_reply_table(&mut self, index: i32, depth: usize) -> Result<(), Unreadable> {
        let state = self.state;
        // SAFETY: the requirements of `read` hold. All pushed values are popped, except after an error, when the whole
        // stack is discarded.
        unsafe {
            if let Some(text) = self.field_text(index, c"err") {
                self.field(index, COMMAND_ERROR_FIELD);
                let of_command = ffi::lua_toboolean(state, -1) != 0;
                ffi::lua_settop(state, -2);
                if depth == 0 {
                    (*self.bridge).ended_with_error_of_command = of_command;
                } else if !of_command {
                    // The script made this error itself and nested it in its reply, so nothing else adds it to the
                    // error statistics.
                    (*(*self.bridge).run).state.errors.note(self.tape.text(text));
                }
                self.tape.push(Item::Error(text));
                return Ok(());
            }
            if let Some(text) = self.field_text(index, c"ok") {
                self.tape.push(Item::Status(text));
                return Ok(());
            }
            if self.field(index, c"double") == ffi::LUA_TNUMBER {
                self.tape.push(Item::Double(ffi::lua_tonumber(state, -1)));
                ffi::lua_settop(state, -2);
                return Ok(());
            }
            ffi::lua_settop(state, -2);
            for (name, is_map) in [(c"map", true), (c"set", false)] {
                if self.field(index, name) == ffi::LUA_TTABLE {
                    let inner = ffi::lua_gettop(state);
                    if is_map {
                        self.read_pairs(inner, depth)?;
                    } else {
                        self.read_members(inner, depth)?;
                    }
                    ffi::lua_settop(state, -2);
                    return Ok(());
                }
                ffi::lua_settop(state, -2);
            }
            if let Some(text) = self.field_text(index, c"big_number") {
                self.tape.push(Item::BigNumber(text));
                return Ok(());
            }
            if self.field(index, c"verbatim_string") == ffi::LUA_TTABLE {
                let inner = ffi::lua_gettop(state);
                let format = self.field_text(inner, c"format");
                let text = self.field_text(inner, c"string");
                ffi::lua_settop(state, -2);
                if let (Some(format), Some(text)) = (format, text) {
                    let mut three = *b"txt";
                    for (to, from) in three.iter_mut().zip(self.tape.text(format)) {
                        *to = *from;
                    }
                    self.tape.push(Item::Verbatim(three, text));
                    return Ok(());
                }
            } else {
                ffi::lua_settop(state, -2);
            }
            self.read_sequence(index, depth)
        }
    }

    /// Reads a table's elements up to the first nil, as an array.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn read_sequence(&mut self, index: i32, depth: usize) -> Result<(), Unreadable> {
        let state = self.state;
        let header = self.tape.items.len();
        self.tape.push(Item::Array(0));
        let mut length = 0;
        // SAFETY: the requirements of `read` hold.
        unsafe {
            loop {
                ffi::lua_rawgeti_(state, index, length as i32 + 1);
                if ffi::lua_type(state, -1) == ffi::LUA_TNIL {
                    ffi::lua_settop(state, -2);
                    break;
                }
                self.read(ffi::lua_gettop(state), depth + 1)?;
                ffi::lua_settop(state, -2);
                length += 1;
            }
        }
        self.tape.items[header] = Item::Array(length);
        Ok(())
    }

    /// Reads the elements 1 to `length`, including nils, as an array.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn read_elements(
        &mut self,
        index: i32,
        length: usize,
        depth: usize,
    ) -> Result<(), Unreadable> {
        let state = self.state;
        self.tape.push(Item::Array(length));
        // SAFETY: the requirements of `read` hold.
        unsafe {
            for element in 1..=length {
                ffi::lua_rawgeti_(state, index, element as i32);
                self.read(ffi::lua_gettop(state), depth + 1)?;
                ffi::lua_settop(state, -2);
            }
        }
        Ok(())
    }

    /// Reads all pairs of a table as a map.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn read_pairs(&mut self, index: i32, depth: usize) -> Result<(), Unreadable> {
        let state = self.state;
        let header = self.tape.items.len();
        self.tape.push(Item::Map(0));
        let mut pairs = 0;
        // SAFETY: the requirements of `read` hold; the key stays on the stack as it is.
        unsafe {
            ffi::lua_pushnil(state);
            while ffi::lua_next(state, index) != 0 {
                let top = ffi::lua_gettop(state);
                if self.shape == Shape::Json {
                    self.check_json_key(top - 1)?;
                }
                self.read(top - 1, depth + 1)?;
                self.read(top, depth + 1)?;
                ffi::lua_settop(state, -2);
                pairs += 1;
            }
        }
        self.tape.items[header] = Item::Map(pairs);
        Ok(())
    }

    /// Reads all keys of a table as a set.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn read_members(&mut self, index: i32, depth: usize) -> Result<(), Unreadable> {
        let state = self.state;
        let header = self.tape.items.len();
        self.tape.push(Item::Set(0));
        let mut members = 0;
        // SAFETY: the requirements of `read` hold.
        unsafe {
            ffi::lua_pushnil(state);
            while ffi::lua_next(state, index) != 0 {
                ffi::lua_settop(state, -2);
                self.read(ffi::lua_gettop(state), depth + 1)?;
                members += 1;
            }
        }
        self.tape.items[header] = Item::Set(members);
        Ok(())
    }

    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn read_json_table(&mut self, index: i32, depth: usize) -> Result<(), Unreadable> {
        let depth = depth + 1;
        if depth > self.json.encode_max_depth {
            let text = format!("Cannot serialise, excessive nesting ({depth})");
            self.message.clear();
            self.message.extend_from_slice(text.as_bytes());
            return Err(Unreadable);
        }
        // SAFETY: the requirements of `read` hold. The callees increment the depth themselves.
        unsafe {
            match self.table_kind(index)? {
                TableKind::Array { length, count } if length > 0 => {
                    if self.json.is_sparse(length, count) {
                        if !self.json.sparse_convert {
                            let text = "Cannot serialise table: excessively sparse array";
                            return self.refuse(text);
                        }
                        return self.read_pairs(index, depth - 1);
                    }
                    self.read_elements(index, length, depth - 1)
                }
                TableKind::Array { .. } | TableKind::Object => self.read_pairs(index, depth - 1),
            }
        }
    }

    /// # Safety
    /// The requirements of `read` apply.
    unsafe fn check_json_key(&mut self, index: i32) -> Result<(), Unreadable> {
        // SAFETY: the requirements of `read` hold.
        unsafe {
            let kind = ffi::lua_type(self.state, index);
            if kind == ffi::LUA_TSTRING || kind == ffi::LUA_TNUMBER {
                return Ok(());
            }
            let name = CStr::from_ptr(ffi::lua_typename(self.state, kind));
            self.message.clear();
            self.message.extend_from_slice(b"Cannot serialise ");
            self.message.extend_from_slice(name.to_bytes());
            self.message.extend_from_slice(b": table key must be a number or string");
        }
        Err(Unreadable)
    }

    /// Scans a table's keys to classify it as an array or an object.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn table_kind(&mut self, index: i32) -> Result<TableKind, Unreadable> {
        let state = self.state;
        let (mut length, mut count) = (0.0_f64, 0);
        // SAFETY: the requirements of `read` hold.
        unsafe {
            ffi::lua_pushnil(state);
            while ffi::lua_next(state, index) != 0 {
                self.pace(count)?;
                ffi::lua_settop(state, -2);
                let key = match ffi::lua_type(state, -1) {
                    ffi::LUA_TNUMBER => ffi::lua_tonumber(state, -1),
                    _ => 0.0,
                };
                if key < 1.0 || key.fract() != 0.0 || key > f64::from(i32::MAX) {
                    ffi::lua_settop(state, -2);
                    return Ok(TableKind::Object);
                }
                length = length.max(key);
                count += 1;
            }
        }
        Ok(TableKind::Array { length: length as usize, count })
    }

    /// Pushes a field without calling metamethods, and returns its type.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn field(&self, index: i32, name: &'static CStr) -> i32 {
        // SAFETY: the requirements of `read` hold.
        unsafe {
            push_bytes(self.state, name.to_bytes());
            ffi::lua_rawget_(self.state, index);
            ffi::lua_type(self.state, -1)
        }
    }

    /// Copies a field to the tape's buffer and returns its range, if it is a string.
    ///
    /// # Safety
    /// The requirements of `read_table` apply.
    unsafe fn field_text(&mut self, index: i32, name: &'static CStr) -> Option<crate::tape::Text> {
        // SAFETY: the requirements of `read` hold, and the string is copied before it is popped.
        unsafe {
            let is_text = self.field(index, name) == ffi::LUA_TSTRING;
            let text = is_text.then(|| self.tape.keep(bytes_at(self.state, -1).expect("a string")));
            ffi::lua_settop(self.state, -2);
            text
        }
    }
}

/// Whether a table is an array or an object, judging by its keys.
enum TableKind {
    /// All keys are positive integers. `length` is the greatest key, and `count` is the number of keys.
    Array {
        length: usize,
        count: usize,
    },
    Object,
}

impl Bridge {
    /// Returns a reader that writes to the tape for the script's result or for a library's arguments, depending on
    /// `shape`.
    ///
    /// # Safety
    /// While the reader exists, the bridge may otherwise be used only to pause and resume the script.
    pub unsafe fn reader<'a>(bridge: *mut Self, state: *mut lua_State, shape: Shape) -> Reader<'a> {
        // SAFETY: the caller guarantees exclusive access, and the borrowed fields are disjoint.
        unsafe {
            let tape = match shape {
                Shape::Reply { .. } => &mut (*bridge).result,
                Shape::Json | Shape::Pack | Shape::Flat => &mut (*bridge).scratch.input,
            };
            let (message, json) = (&mut (*bridge).message, (*bridge).scratch.json);
            Reader { state, tape, message, shape, json, bytes_max: (*bridge).bytes_max, bridge }
        }
    }
}
