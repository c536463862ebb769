//! Determines, without running a script, whether it declares all the keys that it uses. That holds if every key of
//! every command in its source is visibly `KEYS[…]`, or a local variable with such a value. The check runs once, at
//! compilation, and treats any doubtful case as an undeclared key.

use std::collections::HashSet;
use std::ops::Range;

use ringlane_command::spec::Keys;
use ringlane_command::{CommandSpec, Flags, table};

/// Globals through which a script could call commands or change KEYS without this analysis noticing.
const REFLECTION_GLOBALS: [&[u8]; 8] =
    [b"_G", b"load", b"loadstring", b"getfenv", b"setfenv", b"rawset", b"rawget", b"setmetatable"];

/// The most tokens in one call or between brackets. The analysis gives up on longer spans, because nested calls make it
/// scan them repeatedly.
const SPAN_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    Name(&'a [u8]),
    /// The contents of a string literal, with escapes left as written.
    Text(&'a [u8]),
    Number(&'a [u8]),
    Symbol(u8),
    /// `==`, `~=`, `<=` or `>=`, which must not be mistaken for an assignment.
    Comparison,
}

use Token::{Name, Number, Symbol, Text};

/// Returns whether a library's functions access only the keys that are passed to them.
pub fn functions_declare_all_keys(text: &[u8]) -> bool {
    // The shebang line is not Lua.
    let begin = text.iter().position(|&byte| byte == b'\n').unwrap_or(text.len());
    let Some(tokens) = tokens(&text[begin..]) else { return false };
    let Some(keys) = name_of_keys(&tokens) else { return false };
    KeyAnalysis { tokens: &tokens, keys, locals: HashSet::new() }.uses_only_declared_keys()
}

/// Returns the name of the keys parameter of a library's functions. Returns `None` if they use different names, or if
/// the name may refer to something else.
fn name_of_keys<'a>(tokens: &[Token<'a>]) -> Option<&'a [u8]> {
    let at = |index: usize| tokens.get(index).copied();
    let mut keys = None;
    for (index, token) in tokens.iter().enumerate() {
        if *token != Name(b"function") {
            continue;
        }
        // Accept `function(keys, …)` inside a registration, or `local function name(keys, …)`.
        let (name, first) = match (at(index + 1)?, at(index + 2)?) {
            (Symbol(b'('), Name(first)) => (None, first),
            (Name(name), Symbol(b'(')) => match at(index + 3)? {
                Name(first) => (Some(name), first),
                _ => return None,
            },
            _ => return None,
        };
        let is_registered = |place: usize| {
            let before = |back: usize| place.checked_sub(back).and_then(at);
            matches!(before(1), Some(Symbol(b',')))
                && matches!(before(2), Some(Text(_)))
                && before(3) == Some(Symbol(b'('))
                && before(4) == Some(Name(b"register_function"))
                || before(1) == Some(Symbol(b'=')) && before(2) == Some(Name(b"callback"))
        };
        let given = match name {
            None => is_registered(index),
            Some(name) => tokens
                .iter()
                .enumerate()
                .all(|(place, it)| *it != Name(name) || place == index + 1 || is_registered(place)),
        };
        if !given || *keys.get_or_insert(first) != first {
            return None;
        }
    }
    let keys = keys?;
    // The name must not be declared or assigned anywhere else.
    let binds = |index: usize| {
        let before = index.checked_sub(1).and_then(at);
        matches!(before, Some(Name(b"local" | b"for"))) || at(index + 1) == Some(Symbol(b'='))
    };
    let is_free = !tokens.iter().enumerate().any(|(index, it)| *it == Name(keys) && binds(index));
    is_free.then_some(keys)
}

/// Returns whether a script can access only the keys in KEYS. Callers may also pass a SHA-1 or a function name instead
/// of source code, so a text of a single token gives false.
pub fn declares_all_keys(text: &[u8]) -> bool {
    let Some(tokens) = tokens(text).filter(|tokens| tokens.len() > 1) else { return false };
    KeyAnalysis { tokens: &tokens, keys: b"KEYS", locals: HashSet::new() }.uses_only_declared_keys()
}

/// Splits Lua source into tokens. Returns `None` for an unterminated string or comment, which the compiler rejects too.
fn tokens(text: &[u8]) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        let rest = &text[at..];
        let run = |is: fn(u8) -> bool| rest.iter().position(|&it| !is(it)).unwrap_or(rest.len());
        let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let length = match byte {
            byte if byte.is_ascii_whitespace() || byte == 0x0b => 1,
            b'-' if rest.starts_with(b"--") => match long_bracket(&rest[2..]) {
                Some(inner) => 2 + inner?.1,
                None => rest.iter().position(|&it| it == b'\n').unwrap_or(rest.len()),
            },
            b'[' if long_bracket(rest).is_some() => {
                let (inner, length) = long_bracket(rest)??;
                tokens.push(Text(inner));
                length
            }
            b'\'' | b'"' => {
                let length = quoted(rest)?;
                tokens.push(Text(&rest[1..length - 1]));
                length
            }
            byte if byte.is_ascii_digit() => {
                let length = run(|byte| byte.is_ascii_alphanumeric() || byte == b'.');
                tokens.push(Number(&rest[..length]));
                length
            }
            byte if is_word(byte) => {
                let length = run(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                tokens.push(Name(&rest[..length]));
                length
            }
            b'=' | b'~' | b'<' | b'>' if rest.get(1) == Some(&b'=') => {
                tokens.push(Token::Comparison);
                2
            }
            byte => {
                tokens.push(Symbol(byte));
                1
            }
        };
        at += length;
    }
    Some(tokens)
}

/// Returns the contents of a long bracket such as `[[…]]`, and its length including the delimiters. The inner `None`
/// means that it is unterminated.
#[allow(clippy::option_option, reason = "no bracket and no end are different")]
fn long_bracket(text: &[u8]) -> Option<Option<(&[u8], usize)>> {
    let level = text.get(1..)?.iter().position(|&byte| byte != b'=')?;
    if text[0] != b'[' || text[1 + level] != b'[' {
        return None;
    }
    let begin = level + 2;
    let mut end = vec![b'='; begin];
    (end[0], end[begin - 1]) = (b']', b']');
    let found = text[begin..].windows(end.len()).position(|window| window == end);
    Some(found.map(|length| (&text[begin..begin + length], begin + length + end.len())))
}

/// Returns the length of a quoted string, including the quotes.
fn quoted(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    while *text.get(at)? != text[0] {
        at += 1 + usize::from(text[at] == b'\\');
    }
    Some(at + 1)
}

struct KeyAnalysis<'a> {
    tokens: &'a [Token<'a>],
    /// The name of the table of keys.
    keys: &'a [u8],
    /// The local variables that always hold an element of KEYS.
    locals: HashSet<&'a [u8]>,
}

impl<'a> KeyAnalysis<'a> {
    fn at(&self, index: usize) -> Option<Token<'a>> {
        self.tokens.get(index).copied()
    }

    fn before(&self, index: usize) -> Option<Token<'a>> {
        index.checked_sub(1).and_then(|index| self.at(index))
    }

    fn uses_only_declared_keys(mut self) -> bool {
        self.find_locals();
        (0..self.tokens.len()).all(|index| {
            let Name(name) = self.tokens[index] else { return true };
            if self.before(index) == Some(Symbol(b'.'))
                && self.before(index - 1) != Some(Symbol(b'.'))
            {
                return true; // This is a field, not a variable.
            }
            match name {
                b"redis" | b"server" => self.is_plain_use(index),
                name if name == self.keys => self.is_parameter(index) || self.is_read_only(index),
                _ => !REFLECTION_GLOBALS.contains(&name),
            }
        })
    }

    /// Returns whether this use of `redis` calls a command with declared keys only, or names a function that accesses
    /// no key.
    fn is_plain_use(&self, index: usize) -> bool {
        let (Some(Symbol(b'.')), Some(Name(function))) = (self.at(index + 1), self.at(index + 2))
        else {
            return false;
        };
        !matches!(function, b"call" | b"pcall")
            || (self.at(index + 3) == Some(Symbol(b'(')) && self.is_plain_call(index + 4))
    }

    /// Returns whether this token is the first parameter in the definition of a library's function.
    fn is_parameter(&self, index: usize) -> bool {
        self.before(index) == Some(Symbol(b'('))
            && (self.before(index - 1) == Some(Name(b"function"))
                || (index > 2 && self.before(index - 2) == Some(Name(b"function"))))
            && self.keys != b"KEYS"
    }

    /// Returns whether this use of KEYS cannot change it, like `KEYS[…]` as a value, `#KEYS`, `unpack(KEYS)` or
    /// `ipairs(KEYS)`.
    fn is_read_only(&self, index: usize) -> bool {
        if let Some(end) = self.element_of_keys(index) {
            return self.at(end) != Some(Symbol(b'='))
                && !(self.at(end) == Some(Symbol(b',')) && self.assigns_several(end));
        }
        self.before(index) == Some(Symbol(b'#'))
            || (index >= 2
                && self.at(index + 1) == Some(Symbol(b')'))
                && self.before(index) == Some(Symbol(b'('))
                && matches!(self.before(index - 1), Some(Name(b"unpack" | b"ipairs" | b"pairs"))))
    }

    /// Returns whether the comma at `at` may be on the left side of a multiple assignment.
    fn assigns_several(&self, mut at: usize) -> bool {
        let mut depth = 0i32;
        let end = at + SPAN_MAX;
        while let Some(token) = self.at(at) {
            match token {
                _ if at == end => return true,
                Symbol(b'(' | b'[' | b'{') => depth += 1,
                Symbol(b')' | b']' | b'}') if depth == 0 => return false,
                Symbol(b')' | b']' | b'}') => depth -= 1,
                Symbol(b'=') if depth == 0 => return true,
                Name(b"local" | b"return" | b"if" | b"for" | b"end" | b"then" | b"do")
                | Symbol(b';') => return false,
                _ => {}
            }
            at += 1;
        }
        false
    }

    /// Returns the index of the token after `KEYS[…]`, if such an expression starts at `index`.
    fn element_of_keys(&self, index: usize) -> Option<usize> {
        if self.at(index) != Some(Name(self.keys)) || self.at(index + 1) != Some(Symbol(b'[')) {
            return None;
        }
        let mut depth = 0;
        for (at, token) in self.tokens.iter().enumerate().skip(index + 1).take(SPAN_MAX) {
            match token {
                Symbol(b'[') => depth += 1,
                Symbol(b']') => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return Some(at + 1);
            }
        }
        None
    }

    /// Finds the local variables that are assigned an element of KEYS and never anything else.
    fn find_locals(&mut self) {
        let mut others = HashSet::new();
        let mut at = 0;
        while let Some(token) = self.at(at) {
            at += 1;
            match token {
                Name(b"local") if self.at(at) != Some(Name(b"function")) => {
                    let (names, end) = self.names(at);
                    let mut is_given = self.at(end) == Some(Symbol(b'='));
                    at = end + usize::from(is_given);
                    let mut value = end + 1;
                    for name in names {
                        let end = self.element_of_keys(value).filter(|_| is_given);
                        let more = end.and_then(|end| self.at(end));
                        let whole = end.is_some_and(|_| match more {
                            None | Some(Symbol(b',' | b';')) => true,
                            Some(Name(name)) => !matches!(name, b"and" | b"or"),
                            Some(_) => false,
                        });
                        if whole {
                            self.locals.insert(name)
                        } else {
                            others.insert(name)
                        };
                        is_given &= whole && more == Some(Symbol(b','));
                        value = end.map_or(value, |end| end + 1);
                    }
                }
                Name(b"for") => {
                    let (names, end) = self.names(at);
                    let over_keys = [
                        Name(b"in"),
                        Name(b"ipairs"),
                        Symbol(b'('),
                        Name(self.keys),
                        Symbol(b')'),
                        Name(b"do"),
                    ];
                    let rest = self.tokens.get(end..end + over_keys.len());
                    for (number, name) in names.into_iter().enumerate() {
                        let is_key = number == 1 && rest == Some(&over_keys[..]);
                        if is_key {
                            self.locals.insert(name)
                        } else {
                            others.insert(name)
                        };
                    }
                    at = end;
                }
                Name(b"function") => {
                    let to = self.tokens[at..].iter().position(|it| *it == Symbol(b')'));
                    let to = to.map_or(self.tokens.len(), |to| at + to);
                    let names = self.tokens[at..to].iter();
                    others.extend(
                        names.filter_map(|it| if let Name(name) = it { Some(name) } else { None }),
                    );
                    at = to;
                }
                Symbol(b'=') => others.extend(self.assigned(at - 1)),
                _ => {}
            }
        }
        self.locals.retain(|name| !others.contains(name));
    }

    /// Returns the comma-separated names before the `=` at index `to`.
    fn assigned(&self, mut to: usize) -> Vec<&'a [u8]> {
        let mut names = Vec::new();
        while let Some(Name(name)) = self.before(to) {
            names.push(name);
            if to < 2 || self.before(to - 1) != Some(Symbol(b',')) {
                break;
            }
            to -= 2;
        }
        names
    }

    /// Returns the comma-separated names that start at `at`, and the index of the token after them.
    fn names(&self, mut at: usize) -> (Vec<&'a [u8]>, usize) {
        let mut names = Vec::new();
        while let Some(Name(name)) = self.at(at) {
            names.push(name);
            at += 1;
            if self.at(at) != Some(Symbol(b',')) {
                break;
            }
            at += 1;
        }
        (names, at)
    }

    /// Returns whether the command whose arguments start at `first` takes all its keys from KEYS.
    fn is_plain_call(&self, first: usize) -> bool {
        let Some(arguments) = self.arguments(first) else { return false };
        let words: Vec<&[u8]> = arguments
            .iter()
            .map(|argument| match &self.tokens[argument.clone()] {
                [Text(text) | Number(text)] => text,
                _ => &b"\0"[..], // This placeholder matches no option.
            })
            .collect();
        let (Some(Text(name)), 1) = (self.at(first), arguments[0].len()) else { return false };
        let Some(mut spec) = table::lookup(name) else {
            return !name.contains(&b'\\'); // An unknown command accesses no key.
        };
        if !spec.subcommands.is_empty() {
            let Some(found) = words.get(1).and_then(|name| spec.subcommand(name)) else {
                return false;
            };
            spec = found;
        }
        let is_key = |position: usize| arguments.get(position).is_some_and(|it| self.is_key(it));
        has_static_key_positions(spec, &words)
            && spec.key_positions(words.len(), |index| words[index]).all(is_key)
            // Lua may expand the last argument to several values, as in `unpack(ARGV)`. If those would be keys, it must
            // come from KEYS too.
            && (!takes_keys_at_its_end(spec) || arguments.last().is_none_or(|it| self.is_key(it)))
            && (spec.keys == Keys::None || words.len() > 1)
    }

    /// Returns the token range of each argument, up to the closing parenthesis.
    fn arguments(&self, first: usize) -> Option<Vec<Range<usize>>> {
        let (mut arguments, mut begin, mut depth) = (Vec::new(), first, 0);
        for (at, token) in self.tokens.iter().enumerate().skip(first).take(SPAN_MAX) {
            match token {
                Symbol(b'(' | b'[' | b'{') | Name(b"function") => depth += 1,
                Symbol(b')') if depth == 0 => {
                    arguments.push(begin..at);
                    return Some(arguments);
                }
                Symbol(b')' | b']' | b'}') | Name(b"end") => depth -= 1,
                Symbol(b',') if depth == 0 => {
                    arguments.push(begin..at);
                    begin = at + 1;
                }
                _ => {}
            }
        }
        None
    }

    /// Returns whether an argument is `KEYS[…]`, a local variable with such a value, or `unpack(KEYS)`.
    fn is_key(&self, argument: &Range<usize>) -> bool {
        match self.tokens[argument.clone()] {
            [Name(name)] => self.locals.contains(name),
            [Name(b"unpack"), Symbol(b'('), Name(keys), Symbol(b')')] => keys == self.keys,
            _ => self.element_of_keys(argument.start) == Some(argument.end),
        }
    }
}

/// Returns whether the positions of a command's keys can be determined from its literal arguments alone.
fn has_static_key_positions(spec: &CommandSpec, words: &[&[u8]]) -> bool {
    if spec.formed_keys.is_some() || spec.is_on_databases() {
        return false;
    }
    // In another database, a declared name refers to a different key.
    if spec.flags.contains(Flags::SELECTS_DATABASE) || spec.second_database.is_some() {
        return false;
    }
    match spec.keys {
        Keys::None | Keys::First | Keys::FirstTwo | Keys::Second | Keys::All | Keys::From(_) => {
            true
        }
        Keys::Counted(at) => is_number(words.get(at)),
        Keys::ToCounted => is_number(words.get(2)),
        Keys::Pairs
        | Keys::AllButLast
        | Keys::CountedPairs(_)
        | Keys::Streams
        | Keys::AndStore
        | Keys::AndStoreDist => false,
    }
}

fn is_number(word: Option<&&[u8]>) -> bool {
    word.is_some_and(|word| word.first().is_some_and(u8::is_ascii_digit))
}

fn takes_keys_at_its_end(spec: &CommandSpec) -> bool {
    matches!(spec.keys, Keys::All | Keys::From(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_with_only_declared_keys_are_recognised() {
        for text in [
            "return 1",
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
