//! Tests that the bugs which Redis and Valkey have fixed in their script engines do not occur here.
//! `docs/decisions/lua-repairs.md` lists each fix and its test.

use crate::support::{Lane, limits};

/// Asserts that the script's reply starts with `expected`.
fn assert_reply_starts_with(lane: &mut Lane, script: &str, expected: &str) {
    let answer = lane.eval(script, &[], &[]);
    let begin: String = answer.chars().take(200).collect();
    assert!(answer.starts_with(expected), "{script}: {begin}");
}

#[test]
fn unpack_counts_beyond_32_bits() {
    let mut lane = Lane::new();
    for range in ["-2, 2147483647", "0, 2147483647", "-2147483648, -2", "-1e300, 1e300", "1, 8001"]
    {
        let script = format!("return {{unpack({{1, 2, 3}}, {range})}}");
        assert_reply_starts_with(
            &mut lane,
            &script,
            "-ERR user_script:1: too many results to unpack",
        );
    }
    for (values, expected) in [
        ("unpack({1, 2, 3}, -1, 5)", ":7"),
        ("unpack({1, 2, 3}, -2147483648, -2147483646)", ":3"),
        ("unpack({1, 2, 3}, 2147483647, 2147483647)", ":1"),
        ("unpack({1, 2, 3}, 1, -1)", ":0"),
        ("unpack({1, 2, 3}, 2, nil)", ":2"),
        ("unpack({1, 2, 3}, '2', '3')", ":2"),
    ] {
        lane.check(&format!("return select('#', {values})"), expected);
    }
    lane.check("return {unpack({1, 2, 3}, 2)}", "*[:2 :3]");
}

#[test]
fn nothing_is_collected_while_a_text_is_compiled() {
    // A weak table reveals whether a collection has run. The source's strings are many times larger than the rest of
    // the heap, so compiling them would trigger one unless the collector is stopped.
    let script = "local lost = 0 \
        for round = 1, 20 do \
            local texts = {} \
            for i = 1, 5000 do texts[i] = string.format('%q', round .. ' and ' .. i) end \
            local text = 'return {' .. table.concat(texts, ',') .. '}' \
            texts = nil \
            local seen = setmetatable({{}}, {__mode = 'v'}) \
            local made = loadstring(text) \
            if not seen[1] then lost = lost + 1 end \
            assert(#made() == 5000) \
        end \
        return lost < 3";
    Lane::new().check(script, ":1");
    // Garbage collection resumes after compilation.
    let mut lane = Lane::new();
    let mut limits = limits();
    limits.time.instructions = 0;
    lane.scripts.set_limits(limits);
    let script =
        "for i = 1, 2000 do loadstring(\"return '\" .. i .. ('x'):rep(50000) .. \"'\") end";
    lane.check(script, "nil");
}

#[test]
fn types_without_a_table_share_no_metatable_that_scripts_can_change() {
    let mut lane = Lane::new();
    for value in [
        "''",
        "1",
        "nil",
        "true",
        "function() end",
        "coroutine.create(function() end)",
        "cjson.null",
    ] {
        let script = format!("getmetatable({value}).__index = function() return 1 end");
        assert_reply_starts_with(&mut lane, &script, "-ERR user_script:1: attempt to index a ");
        assert_reply_starts_with(
            &mut lane,
            &format!("return setmetatable({value}, {{}})"),
            "-ERR user_script:1: bad",
        );
    }
    lane.check("return ('x').nothing == nil", ":1");
}

#[test]
fn scripts_have_no_finalizers_and_a_state_may_end_at_any_time() {
    let mut lane = Lane::new();
    assert_reply_starts_with(
        &mut lane,
        "return newproxy(true)",
        "-ERR user_script:1: Script attempted to access",
    );
    // The `__gc` metamethod of a table is never called.
    lane.check(
        "local ran = 0 \
         for i = 1, 1e5 do setmetatable({}, {__gc = function() ran = ran + 1 end}) end return ran",
        ":0",
    );
    for objects in [10, 1000, 30_000] {
        let mut lane = Lane::new();
        lane.eval(
            "local t = {} for i = 1, tonumber(ARGV[1]) do t[i] = {i} end",
            &[],
            &[&format!("{objects}")],
        );
        lane.scripts.collect_some();
    }
}

#[test]
fn numbers_of_the_libraries_may_be_as_large_as_they_like() {
    let mut lane = Lane::new();
    for (script, expected) in [
        ("return bit.tohex(65535, -2147483648)", "\"0000FFFF\""),
        ("return bit.tohex(65535, 2147483647)", "\"0000ffff\""),
        ("return {bit.lshift(1, 33), bit.rshift(-1, -1), bit.rol(1, 2^40)}", "*[:2 :1 :1]"),
        ("return #string.format('%99.99f', -1e308)", ":410"),
        ("return string.rep('', 2^62)", "\"\""),
        ("return {string.byte('abc', -2^63, 2^62)}", "*[:97 :98 :99]"),
        ("return {string.sub('abc', 2^62, -2^63)}", "*[\"\"]"),
        ("local t = {1, 2, 3} return {t[-2147483648], t[2147483647]}", "*[]"),
        ("return struct.size(string.rep('c2147483647', 1000))", ":2147483647000"),
    ] {
        lane.check(script, expected);
    }
    for (script, expected) in [
        ("return string.rep('x', 2^62)", "resulting string too large"),
        ("return select(-2147483648, 1)", "bad argument #1 to 'select'"),
        ("return struct.pack('>I2147483648', 1)", "integral size overflow"),
        ("return struct.pack('!2147483648i', 1)", "integral size overflow"),
        ("return struct.unpack('i', 'abcd', 1e300)", "bad argument #2 to 'unpack'"),
        ("return struct.unpack('c0', 'abcd')", "format 'c0' needs a previous size"),
        ("return cmsgpack.unpack('\\221\\255\\255\\255\\255')", "Missing bytes in input"),
        ("return table.concat({1}, ',', -2147483648, 2147483647)", "invalid value (nil) at index"),
        ("return string.format('%100d', 1)", "invalid format"),
    ] {
        assert_reply_starts_with(&mut lane, script, &format!("-ERR user_script:1: {expected}"));
    }
}

#[test]
fn whatever_nests_ends_with_an_error() {
    let mut lane = Lane::new();
    for script in [
        "local function f() return coroutine.wrap(f)() end f()",
        "local function f() return (string.gsub('a', 'a', f)) end f()",
        "local function f() return load(f) end f()",
        "local t = setmetatable({}, {__index = function(t, key) return t[key] end}) return t.x",
        "assert(loadstring('return ' .. ('('):rep(100000)))",
        "assert(loadstring('return ' .. ('{'):rep(100000)))",
        "return cmsgpack.unpack(('\\145'):rep(100000))",
        "return cjson.decode(('['):rep(100000))",
        "local t = {} for i = 1, 5000 do t = {t} end return cjson.encode(t)",
        "local t = {} for i = 1, 5000 do t = {t} end return t",
    ] {
        assert_reply_starts_with(&mut lane, script, "-ERR ");
    }
    // The deepest nesting that the options allow must also work while a library is loaded. Stack frames are several
    // times as large with AddressSanitizer, so less nesting fits there.
    let depth = if cfg!(feature = "sanitizer") { 1000 } else { 3900 };
    let deep = format!(
        "cjson.encode_max_depth(1e6) cjson.decode_max_depth(1e6) \
         local t = {{}} for i = 1, {depth} do t = {{t}} end \
         assert(#cjson.encode(cjson.decode(cjson.encode(t))) == {})",
        2 * (depth + 1)
    );
    lane.check(&deep, "nil");
    for text in [&deep[..], "local function f() return (string.gsub('a', 'a', f)) end pcall(f)"] {
        let library = format!(
            "#!lua name=deep\n{text}\nredis.register_function('deep', function() return 1 end)"
        );
        let answer = lane.run(&[b"FUNCTION", b"LOAD", b"REPLACE", library.as_bytes()]);
        assert_eq!(answer, "\"deep\"");
    }
}

#[test]
fn what_libraries_make_counts_before_it_reaches_lua() {
    let mut lane = Lane::new();
    for script in [
        "return select('#', cmsgpack.unpack(('\\0'):rep(8000000)))",
        "return #cmsgpack.unpack('\\221\\0\\122\\18\\0' .. ('\\0'):rep(8000000))",
        "return #cjson.decode('[' .. ('1,'):rep(8000000) .. '1]')",
        "return select('#', struct.unpack(('b'):rep(8000000), ('x'):rep(8000000)))",
    ] {
        let expected = "-ERR user_script:1: the result needs more memory";
        assert_reply_starts_with(&mut lane, script, expected);
    }
}

#[test]
fn an_error_without_words_is_one() {
    let mut lane = Lane::new();
    for script in ["error({})", "error({err = {}})", "error(setmetatable({}, {__index = error}))"] {
        assert_reply_starts_with(&mut lane, script, "-ERR unknown error");
    }
    assert_reply_starts_with(
        &mut lane,
        "return redis.error_reply({})",
        "-ERR wrong number or type of arguments",
    );
    // Fields are read raw, without calling metamethods.
    for script in ["return t", "error(t)"] {
        let table = "local t = setmetatable({err = 'CODE words'}, {__index = error}) ";
        assert_reply_starts_with(&mut lane, &format!("{table}{script}"), "-CODE words");
    }
}

#[test]
fn functions_are_registered_once() {
    let mut lane = Lane::new();
    for (arguments, expected) in [
        ("{function_name = 'f', callback = f, CALLBACK = f}", "unknown argument given to"),
        ("{function_name = 'f', FUNCTION_NAME = 'f', callback = f}", "unknown argument given to"),
        ("'f', f) redis.register_function('f', f", "Function already exists in the library"),
    ] {
        let library =
            format!("#!lua name=x\nlocal f = function() end redis.register_function({arguments})");
        let answer = lane.run(&[b"FUNCTION", b"LOAD", library.as_bytes()]);
        assert!(answer.contains(expected), "{arguments}: {answer}");
    }
}

/// Returns a library whose only function returns the library's name.
fn library_with(name: &str, function: &str) -> Vec<u8> {
    let body = format!("function() return '{name}' end");
    format!("#!lua name={name}\nredis.register_function('{function}', {body})").into_bytes()
}

#[test]
fn the_name_of_a_function_is_taken_in_every_spelling() {
    let mut lane = Lane::new();
    lane.run(&[b"FUNCTION", b"LOAD", &library_with("one", "job")]);
    let second = library_with("two", "JOB");
    let dump = ringlane_script::dump_libraries([&second]);
    for command in [
        &[&b"FUNCTION"[..], b"LOAD", &second][..],
        &[b"FUNCTION", b"LOAD", b"REPLACE", &second],
        &[b"FUNCTION", b"RESTORE", &dump],
        &[b"FUNCTION", b"RESTORE", &dump, b"REPLACE"],
    ] {
        assert_eq!(lane.run(command), "-ERR Function JOB already exists");
        assert_eq!(lane.run_line("FCALL JOB 0"), "\"one\"");
    }
    assert_eq!(
        lane.run(&[b"FUNCTION", b"LOAD", b"REPLACE", &library_with("one", "Job")]),
        "\"one\""
    );
}

#[test]
fn stored_functions_load_although_their_names_differ_only_in_case() {
    let sources = [library_with("one", "job"), library_with("two", "JOB")];
    let (mut from_file, mut from_dump) = (Lane::new(), Lane::new());
    assert!(sources.iter().all(|source| from_file.scripts.restore_library(source)));
    let dump = ringlane_script::dump_libraries(&sources);
    for policy in ["APPEND", "REPLACE", "FLUSH"] {
        assert_eq!(from_dump.run(&[b"FUNCTION", b"RESTORE", &dump, policy.as_bytes()]), "+OK");
    }
    for lane in [&mut from_file, &mut from_dump] {
        assert_eq!(lane.run(&[b"FUNCTION", b"LOAD", b"REPLACE", &sources[0]]), "\"one\"");
        for (name, library) in [("job", "\"one\""), ("JOB", "\"two\""), ("Job", "\"two\"")] {
            assert_eq!(lane.run_line(&format!("FCALL {name} 0")), library);
        }
    }
}

#[test]
fn a_script_is_killed_wherever_it_loops() {
    let mut lane = Lane::new();
    let mut limits = limits();
    limits.time.slice_ticks = 1;
    lane.scripts.set_limits(limits);
    for script in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do coroutine.wrap(function() pcall(error) end)() end",
        "local co = coroutine.wrap(function() while true do pcall(coroutine.yield) end end) \
         while true do pcall(co) end",
        "while true do redis.pcall('nosuch') end",
        "while true do pcall(string.gsub, ('a'):rep(1000), 'a', function() pcall(error) end) end",
        "while true do xpcall(error, function() while true do end end) end",
    ] {
        lane.eval(script, &[], &[]);
        let mut paused = lane.scripts.take_paused().expect("it has no end");
        paused.kill();
        let mut answer = lane.resume(paused, None);
        for _ in 0..100 {
            let Some(paused) = lane.scripts.take_paused() else { break };
            answer = lane.resume(paused, None);
        }
        assert!(answer.starts_with("-ERR Script killed by user"), "{script}: {answer}");
    }
}

#[test]
fn functions_and_scripts_may_be_forgotten_while_they_run() {
    let mut lane = Lane::new();
    let mut limits = limits();
    limits.time.slice_ticks = 1;
    lane.scripts.set_limits(limits);
    let library = "#!lua name=slow\nlocal kept = {'kept'} \
        redis.register_function('slow', function() for i = 1, 1e5 do local t = {i} end return kept[1] end)";
    lane.run(&[b"FUNCTION", b"LOAD", library.as_bytes()]);
    let script = "local kept = {'kept'} for i = 1, 1e5 do local t = {i} end return kept[1]";
    for args in [&[&b"FCALL"[..], b"slow", b"0"], &[b"EVAL", script.as_bytes(), b"0"]] {
        let mut answer = lane.run(args);
        let mut pauses = 0;
        while let Some(paused) = lane.scripts.take_paused() {
            pauses += 1;
            assert_eq!(lane.run_line("FUNCTION FLUSH"), "+OK");
            assert_eq!(lane.run_line("SCRIPT FLUSH"), "+OK");
            lane.check("local t = {} for i = 1, 100 do t[i] = {i} end return #t", ":100");
            while lane.scripts.has_garbage() {
                lane.scripts.collect_some();
            }
            answer = lane.resume(paused, None);
        }
        assert_eq!(answer, "\"kept\"");
        assert!(pauses > 0);
    }
    assert_eq!(lane.run_line("FCALL slow 0"), "-ERR Function not found");
}

#[test]
fn there_is_no_debugger_to_be_left_behind() {
    let mut lane = Lane::new();
    lane.check("return redis.breakpoint()", "nil");
    lane.check("return redis.debug('x')", "nil");
    assert_reply_starts_with(
        &mut lane,
        "return debug.getinfo(1)",
        "-ERR user_script:1: Script attempted to access",
    );
}
