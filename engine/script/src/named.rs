//! Determines, without running a script, whether it declares all the keys that it uses. That holds if every key of
//! every command in its source is visibly `KEYS[…]`, or a local variable with such a value. The check runs once, at
//! compilation, and treats any doubtful case as an undeclared key.

mod lexer;
mod parser;
mod value;

use crate::flags;

/// Returns whether a library's functions access only the keys that are passed to them.
pub fn functions_declare_all_keys(text: &[u8]) -> bool {
    flags::of_library(text).is_ok_and(|(_, start)| parser::accepts(&text[start..], true))
}

/// Returns whether a script can access only the keys in KEYS. Callers may also pass a SHA-1 or a function name instead
/// of source code, which gives false.
pub fn declares_all_keys(text: &[u8]) -> bool {
    flags::of_script(text).is_ok_and(|(_, start)| parser::accepts(&text[start..], false))
}

#[cfg(test)]
mod tests {
    use ringlane_command::table;

    use super::*;

    #[test]
    fn scripts_with_only_declared_keys_are_recognised() {
        for text in [
            "return 1",
            "#!lua flags=no-writes\nreturn redis.call('get', KEYS[1]);",
            "local key = KEYS[1] local t = {key = 1, [2] = -.5e+1; f = function(key, ...) return end} \
             repeat t.key, t[1] = key:len(), not t until t while t do break end \
             if t then elseif #t > 1 then else return redis.call('rpush', key, unpack(ARGV)) end",
            "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call(\"del\",KEYS[1]) end",
            "local used = tonumber(redis.call('get', KEYS[1]) or '0') if used + 1 > 2 then return 0 end \
             redis.call('incr', KEYS[1]) redis.call('pexpire', KEYS[1], ARGV[2]) return 1",
            "local a, b = KEYS[1], KEYS[2]\nredis.call('set', a, redis.call('get', b)) return {a, b}",
            "local key = KEYS[1] -- redis.call('get', other)\nreturn redis.pcall('HSET', key, ARGV[1], 1)",
            "for i, key in ipairs(KEYS) do redis.call('del', key) end return #KEYS",
            "return redis.call('del', unpack(KEYS))",
            "return redis.call('zunionstore', KEYS[1], 2, KEYS[2], KEYS[3])",
            "for i = 1, #KEYS do redis.call('incr', KEYS[i]) end",
            "redis.call('publish', ARGV[1], 'x') return redis.sha1hex('') .. [[redis.call('get', x)]]",
            "return redis.call('object', 'encoding', KEYS[1])",
        ] {
            assert!(declares_all_keys(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn the_analysis_gives_up_at_its_limits() {
        for (before, after, limit) in [
            ("do ", " end", parser::DEPTH_MAX),
            ("local a ", "", parser::VARIABLES_MAX),
            ("", ", 1", parser::LIST_MAX),
        ] {
            for count in [limit - 2, limit + 1, 100_000] {
                let text = format!("{}return 1{}", before.repeat(count), after.repeat(count));
                assert_eq!(declares_all_keys(text.as_bytes()), count < limit, "{before}{after}");
            }
        }
        for nested in ["(", "{", "not ", "f{", "a[", "function() return "] {
            assert!(!declares_all_keys(format!("return {}", nested.repeat(100_000)).as_bytes()));
        }
    }

    #[test]
    fn arbitrary_source_does_not_panic() {
        let commands = table::all().iter().map(|spec| format!("'{}'", spec.name));
        let words = ["redis", ".", "call", "pcall", "(", ")", "[", "]", "{", "}", ",", "=", "KEYS"]
            .into_iter()
            .chain(["''", "'1'", "1", "99999999999999999999", "for", "in", "do", "end", "local"])
            .chain([
                "function", "unpack", "ARGV", "key", "#", "..", "--", "[[", "]]", "\"", "'", "\n",
            ]);
        let words: Vec<String> = words.map(str::to_owned).chain(commands).collect();
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..20_000 {
            // Calls with missing or empty arguments are the cases most easily overlooked.
            let mut text = String::from("redis.call(");
            for _ in 0..random.usize(1..12) {
                text += &words[random.usize(..words.len())];
                text += ["", " ", ","][random.usize(..3)];
            }
            text += [")", ""][random.usize(..2)];
            declares_all_keys(text.as_bytes());
        }
        for spec in table::all_with_subcommands() {
            for arguments in ["", ", ''", ", KEYS[1]", ", KEYS[1], ''", ", '', ''", ", 'x', 9"] {
                declares_all_keys(format!("redis.call('{}'{arguments})", spec.name).as_bytes());
            }
        }
    }

    #[test]
    fn possible_undeclared_keys_are_detected() {
        for text in [
            "return redis.call('get', ARGV[1])",
            "return redis.call('get', KEYS[1] .. ':x')",
            "return redis.call('get', KEYS[1] .. t[2])",
            "local key = KEYS[1] .. ':x' return redis.call('get', key)",
            "local key = KEYS[1] or 'x' return redis.call('get', key)",
            "local key = KEYS[1] key = 'x' return redis.call('get', key)",
            "local key = KEYS[1] a, key = 'x', 'y' return redis.call('get', key)",
            "local key, other = KEYS[1] return redis.call('get', other)",
            "local key = KEYS[1] local function f(key) return redis.call('get', key) end return f('x')",
            "local key = KEYS[1] for key = 1, 2 do redis.call('get', key) end",
            "local key, t = KEYS[1], {} key, t[1] = 'x', 1 return redis.call('get', key)",
            "local key = KEYS[1] -- comment\rreturn redis.call('get', 'x')",
            "local self, t = KEYS[1], {} function t:f() redis.call('get', self) end t.f('x')",
            "local function unpack() return 'x' end return redis.call('get', unpack(KEYS))",
            "local _, t = ipairs(KEYS) t[1] = 'x' return redis.call('get', KEYS[1])",
            "return redis.call([[\nget]], 'x')",
            "return redis.call('sintercard', 0x1, 'x')",
            "return redis.call('sintercard', 2, unpack(ARGV))",
            "return",
            "name",
            "KEYS[1] = 'x' return redis.call('get', KEYS[1])",
            "KEYS[1], KEYS[2] = 'x', 'y' return redis.call('get', KEYS[1])",
            "KEYS = {'x'} return redis.call('get', KEYS[1])",
            "table.insert(KEYS, 'x') return redis.call('get', KEYS[2])",
            "local k = KEYS k[1] = 'x' return redis.call('get', KEYS[1])",
            "local call = redis.call return call('get', 'x')",
            "local r = redis return r.call('get', 'x')",
            "return redis['call']('get', 'x')",
            "return redis.call(unpack(ARGV))",
            "return redis.call(ARGV[1], KEYS[1])",
            "return redis.call('keys', '*')",
            "return redis.call('dbsize')",
            "return redis.call('sort', KEYS[1], 'by', 'w_*')",
            "return redis.call('del', KEYS[1], unpack(ARGV))",
            "return redis.call('mset', KEYS[1], 1, unpack(ARGV))",
            "return redis.call('zunionstore', KEYS[1], ARGV[1], KEYS[2])",
            "redis.call('select', 1) return redis.call('get', KEYS[1])",
            "return loadstring('return redis.call(\"get\", \"x\")')()",
            "return _G['red' .. 'is'].call('get', 'x')",
            "return redis.call('get', 'x",
        ] {
            assert!(!declares_all_keys(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn libraries_with_only_declared_keys_are_recognised() {
        let head = "#!lua name=l\n";
        for text in [
            "redis.register_function('bump', function(keys, args) return redis.call('incrby', keys[1], args[1]) end)",
            "local function get(keys) return redis.call('get', keys[1]) end redis.register_function('get', get)",
            "redis.register_function{function_name='f', flags={'no-writes'}, \
             callback=function(keys, args) local key = keys[1] return redis.call('get', key) end}",
        ] {
            assert!(functions_declare_all_keys(format!("{head}{text}").as_bytes()), "{text}");
        }
        for text in [
            "redis.register_function('f', function(keys, args) return redis.call('get', args[1]) end)",
            "redis.register_function('f', function(keys, args) return redis.call('get', keys[1] .. 'x') end)",
            "local function get(keys) return redis.call('get', keys[1]) end \
             redis.register_function('f', function(keys) return get({'x'}) end)",
            "local old redis.register_function('f', function(keys) \
             old = old or function() return redis.call('get', keys[1]) end return old() end)",
            "local t = {callback = function(keys) return redis.call('get', keys[1]) end} \
             redis.register_function('f', function(keys) return t.callback({'x'}) end)",
            "local keys = {'x'} redis.register_function('f', function() return redis.call('get', keys[1]) end)",
            "redis.register_function('f', function(keys) keys = {'x'} return redis.call('get', keys[1]) end)",
            "redis.register_function('f', function(a, keys) return redis.call('get', keys[1]) end)",
            "redis.register_function('f', function(keys, args) return redis.call('get', KEYS[1]) end)",
            "redis.register_function('f', function(keys) keys[1] = 'x' return redis.call('get', keys[1]) end)",
        ] {
            assert!(!functions_declare_all_keys(format!("{head}{text}").as_bytes()), "{text}");
        }
    }
}
