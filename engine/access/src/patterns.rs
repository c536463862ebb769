//! Keeps the patterns for the keys, the tags or the channels of a selector, and matches names against them in bounded time.

use ringlane_base::glob;

use crate::error::{Cause, check_limit};
use crate::syntax::is_one_word;
use crate::{MATCH_STEPS_MAX, PATTERNS_MAX};

/// What a pattern grants, or what a command needs. A pattern for tags or channels grants both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Rights {
    read: bool,
    write: bool,
}

impl Rights {
    /// Every pattern includes this. It suffices for what does not reveal a value, such as EXISTS.
    pub const NONE: Self = Self { read: false, write: false };
    pub const READ: Self = Self { read: true, write: false };
    pub const WRITE: Self = Self { read: false, write: true };
    pub const BOTH: Self = Self { read: true, write: true };

    /// What a command needs for a key with these `CommandSpec::key_flags`.
    pub fn for_flags(flags: &str) -> Self {
        crate::syntax::words(flags.as_bytes()).fold(Self::NONE, |rights, flag| match flag {
            b"access" => rights.and(Self::READ),
            b"insert" | b"update" | b"delete" => rights.and(Self::WRITE),
            _ => rights,
        })
    }

    fn and(self, other: Self) -> Self {
        Self { read: self.read || other.read, write: self.write || other.write }
    }

    fn includes(self, other: Self) -> bool {
        self.and(other) == self
    }
}

#[derive(Clone, Default)]
pub struct Patterns {
    /// Set by `allkeys` and `allchannels`. The list is empty then.
    is_all: bool,
    list: Vec<Pattern>,
}

impl Patterns {
    pub fn all() -> Self {
        Self { is_all: true, list: Vec::new() }
    }

    /// Applies a rule that begins with `~` or `%`.
    pub fn add_key_rule(&mut self, rule: &[u8]) -> Result<(), Cause> {
        if self.is_all {
            return Err(Cause::AfterAllKeys);
        }
        let mut parts = rule.splitn(2, |&byte| byte == b'~');
        let rights = match &parts.next().unwrap_or_default().to_ascii_uppercase()[..] {
            b"" | b"%RW" | b"%WR" => Rights::BOTH,
            b"%R" => Rights::READ,
            b"%W" => Rights::WRITE,
            _ => return Err(Cause::Syntax),
        };
        self.add(parts.next().unwrap_or_default(), rights)
    }

    pub fn add_channel(&mut self, pattern: &[u8]) -> Result<(), Cause> {
        if self.is_all { Err(Cause::AfterAllChannels) } else { self.add(pattern, Rights::BOTH) }
    }

    pub fn add_tag(&mut self, pattern: &[u8]) -> Result<(), Cause> {
        self.add(pattern, Rights::BOTH)
    }

    fn add(&mut self, text: &[u8], rights: Rights) -> Result<(), Cause> {
        if !is_one_word(text) {
            return Err(Cause::Syntax);
        }
        match self.list.iter_mut().find(|pattern| *pattern.text == *text) {
            Some(pattern) => pattern.rights = pattern.rights.and(rights),
            None => self.list.push(Pattern::new(text, rights)),
        }
        check_limit(self.list.len(), PATTERNS_MAX, "patterns")
    }

    pub fn len(&self) -> usize {
        self.list.len()
    }

    pub fn is_empty(&self) -> bool {
        !self.is_all && self.list.is_empty()
    }

    pub fn is_all(&self) -> bool {
        self.is_all
    }

    /// Whether one pattern matches the name and grants what is needed. `needed` is called only if it matters.
    #[inline]
    pub fn allows(&self, name: &[u8], needed: impl Fn() -> Rights) -> bool {
        let mut steps_left = MATCH_STEPS_MAX;
        self.is_all
            || self.list.iter().any(|pattern| {
                pattern.matches(name, &mut steps_left)
                    && (pattern.rights == Rights::BOTH || pattern.rights.includes(needed()))
            })
    }

    /// A subscription to a pattern is allowed only by the same pattern.
    pub fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        if is_pattern {
            self.is_all || self.list.iter().any(|pattern| *pattern.text == *channel)
        } else {
            self.allows(channel, || Rights::NONE)
        }
    }

    /// Whether one pattern grants what is needed for every name with this prefix.
    pub fn covers(&self, prefix: &[u8], needed: Rights) -> bool {
        let mut steps_left = MATCH_STEPS_MAX;
        self.is_all
            || self.list.iter().any(|pattern| {
                pattern.is_open_ended
                    && pattern.rights.includes(needed)
                    && pattern.matches(prefix, &mut steps_left)
            })
    }

    /// The patterns that grant what is needed.
    pub fn granting(&self, needed: Rights) -> impl Iterator<Item = &[u8]> {
        let listed = self.list.iter().filter(move |pattern| pattern.rights.includes(needed));
        listed.map(|pattern| &*pattern.text).chain(self.is_all.then_some(&b"*"[..]))
    }

    /// The rules, where `sign` is `~` or `&`.
    pub fn describe(&self, sign: u8) -> Vec<u8> {
        if self.is_all {
            return vec![sign, b'*'];
        }
        let describe = |pattern: &Pattern| {
            let rights = match pattern.rights {
                Rights::READ => "%R",
                Rights::WRITE => "%W",
                // `~*` could not be read back together with other patterns.
                _ if *pattern.text == *b"*" && self.list.len() > 1 => "%RW",
                _ => "",
            };
            [rights.as_bytes(), &[sign], &pattern.text].concat()
        };
        self.list.iter().map(describe).collect::<Vec<_>>().join(&b' ')
    }
}

#[derive(Clone)]
struct Pattern {
    text: Box<[u8]>,
    /// How many bytes come before the first that has a special meaning.
    literal_bytes: usize,
    /// It ends with a wildcard star, so it matches every continuation of a name that it matches.
    is_open_ended: bool,
    rights: Rights,
}

impl Pattern {
    fn new(text: &[u8], rights: Rights) -> Self {
        let literal_bytes = text.iter().take_while(|byte| !b"*?[\\".contains(byte)).count();
        Self { text: text.into(), literal_bytes, is_open_ended: is_open_ended(text), rights }
    }

    #[inline]
    fn matches(&self, name: &[u8], steps_left: &mut usize) -> bool {
        let (literal, pattern) = self.text.split_at(self.literal_bytes);
        let Some(name) = name.strip_prefix(literal) else { return false };
        match pattern {
            b"" => name.is_empty(),
            b"*" => true,
            _ => steps_left.checked_sub(pattern.len().saturating_mul(name.len())).is_some_and(
                |left| {
                    *steps_left = left;
                    glob::matches(pattern, name)
                },
            ),
        }
    }
}

/// Whether the last byte is a star that is neither escaped nor in a character class, as `glob` reads them.
fn is_open_ended(mut pattern: &[u8]) -> bool {
    let mut is_in_class = false;
    loop {
        (pattern, is_in_class) = match (pattern, is_in_class) {
            ([], _) => return false,
            ([b'*'], false) => return true,
            ([b'[', b'^', rest @ ..] | [b'[', rest @ ..], false) => (rest, true),
            ([b']', rest @ ..], true) => (rest, false),
            #[allow(clippy::unnested_or_patterns, reason = "their order matters")]
            ([b'\\', _, rest @ ..], _) | ([_, b'-', _, rest @ ..], true) | ([_, rest @ ..], _) => {
                (rest, is_in_class)
            }
        };
    }
}
