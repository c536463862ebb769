//! This module decides what happens to keys of types that Ringlane lacks, and to the commands for them.
//!
//! A skipped key exists at the source but not at the target. Most generic commands, such as DEL, EXPIRE and MOVE, then
//! do nothing, which is right. The few that would leave a wrong value are changed so that they are right for any key.
//! So no decision depends on which keys were skipped, and their names are remembered only to count them.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use ringlane_command::parse::is;

/// The limit on the names that are remembered. Beyond it, keys that commands create are no longer counted.
const NAMES_MAX: usize = 1 << 20;
/// The writes of Redis for arrays and vector sets. Modules have a dot in the names of their commands.
const COMMANDS: [&str; 10] = [
    "ardel",
    "ardelrange",
    "arinsert",
    "armset",
    "arring",
    "arseek",
    "arset",
    "vadd",
    "vrem",
    "vsetattr",
];
/// The first byte of the DUMP of a module's value, in its two formats, and of an array.
const PAYLOAD_TYPES: [u8; 3] = [6, 7, 28];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    pub keys: u64,
    pub commands: u64,
}

impl Skipped {
    /// A clause for the end of an import, unless nothing was skipped.
    pub fn summary(self) -> Option<String> {
        let keys = format!("{} keys of types that Ringlane lacks", self.keys);
        match (self.keys, self.commands) {
            (0, 0) => None,
            (_, 0) => Some(format!("{keys} were skipped")),
            (_, commands) => Some(format!("{keys} and {commands} commands for them were skipped")),
        }
    }
}

/// What the target gets for a command of the source.
#[derive(Debug, PartialEq, Eq)]
pub enum Treatment<'a> {
    Run,
    Skip,
    Refuse,
    Replace(Vec<&'a [u8]>),
    /// The command overwrites this key with another one that the target may lack. None is the selected database.
    RemoveFirst {
        key: &'a [u8],
        database: Option<i64>,
    },
}

pub struct Unsupported {
    /// How the user turns skipping on.
    advice: &'static str,
    may_skip: Box<dyn Fn() -> bool + Send>,
    has_refused: bool,
    skipped: Skipped,
    names: HashSet<u64>,
    hasher: RandomState,
}

impl Unsupported {
    pub const FLAG_ADVICE: &str = "add --skip-unsupported to skip such keys";
    pub const SETTING_ADVICE: &str = "set skip-unsupported to yes to skip such keys";

    pub fn new(advice: &'static str) -> Self {
        Self {
            advice,
            may_skip: Box::new(|| false),
            has_refused: false,
            skipped: Skipped::default(),
            names: HashSet::new(),
            hasher: RandomState::new(),
        }
    }

    pub fn skip_if(&mut self, may_skip: impl Fn() -> bool + Send + 'static) {
        self.may_skip = Box::new(may_skip);
    }

    pub fn advice(&self) -> &'static str {
        self.advice
    }

    pub fn skipped(&self) -> Skipped {
        self.skipped
    }

    /// Whether the source may have keys that the target lacks.
    pub fn has_skipped(&self) -> bool {
        self.skipped != Skipped::default()
    }

    /// Whether a key or a command could not be skipped, because the option was off.
    pub fn has_refused(&self) -> bool {
        self.has_refused
    }

    /// Starts counting again, for a new full copy.
    pub fn reset(&mut self) {
        (self.skipped, self.names, self.has_refused) = Default::default();
    }

    /// Counts a key of an RDB file. Returns false if it may not be skipped.
    pub fn skip_key(&mut self, key: &[u8]) -> bool {
        let is_allowed = self.ask();
        if is_allowed {
            self.remember(key);
            self.skipped.keys += 1;
        }
        is_allowed
    }

    pub fn treat<'a>(&mut self, words: &[&'a [u8]]) -> Treatment<'a> {
        let name = words[0];
        if name.contains(&b'.') || COMMANDS.iter().any(|it| is(name, it)) {
            // The commands of the search module name an index, not a key.
            let is_for_index = name.get(..3).is_some_and(|prefix| is(prefix, "ft."));
            self.skip_command(words.get(1).copied().filter(|_| !is_for_index), Treatment::Skip)
        } else if let [_, key, _, [kind, ..], ..] = *words
            && is(name, "restore")
            && PAYLOAD_TYPES.contains(kind)
        {
            self.skip_command(Some(key), Treatment::Replace(vec![b"UNLINK", key]))
        } else if self.has_skipped() {
            for_missing_keys(words)
        } else {
            Treatment::Run
        }
    }

    /// Whether the target's error only says that it lacks a skipped key.
    pub fn excuses(&self, name: &[u8], reason: &str) -> bool {
        self.has_skipped()
            && reason == "ERR no such key"
            && (is(name, "rename") || is(name, "renamenx"))
    }

    fn skip_command<'a>(&mut self, key: Option<&[u8]>, treatment: Treatment<'a>) -> Treatment<'a> {
        if !self.ask() {
            return Treatment::Refuse;
        }
        self.skipped.commands += 1;
        let is_new = key.is_some_and(|key| self.remember(key));
        self.skipped.keys += u64::from(is_new);
        treatment
    }

    fn ask(&mut self) -> bool {
        let is_allowed = (self.may_skip)();
        self.has_refused |= !is_allowed;
        is_allowed
    }

    /// Returns true if the name is known to be new.
    fn remember(&mut self, key: &[u8]) -> bool {
        self.names.len() < NAMES_MAX && self.names.insert(self.hasher.hash_one(key))
    }
}

/// Makes a command that has succeeded at the source do the same at a target that may lack its keys.
fn for_missing_keys<'a>(words: &[&'a [u8]]) -> Treatment<'a> {
    let has = |options: &[&[u8]], option| options.iter().any(|it| is(it, option));
    let without_condition = |first_option: usize| {
        let (fixed, options) = words.split_at(first_option.min(words.len()));
        // IFEQ and its like apply only to strings, and the value after them may be any word.
        let compares = options.iter().any(|it| it.get(..2).is_some_and(|start| is(start, "if")));
        if compares || !has(options, "xx") {
            return Treatment::Run;
        }
        let kept = options.iter().filter(|it| !is(it, "xx"));
        Treatment::Replace(fixed.iter().chain(kept).copied().collect())
    };
    match *words {
        [name, from, key] if is(name, "rename") && from != key => {
            Treatment::RemoveFirst { key, database: None }
        }
        [name, _, key, ref options @ ..] if is(name, "copy") && has(options, "replace") => {
            let database = options.windows(2).rfind(|pair| is(pair[0], "db"));
            Treatment::RemoveFirst { key, database: database.and_then(|pair| number(pair[1])) }
        }
        [name, ..] if is(name, "set") => without_condition(3),
        [name, pairs, ..] if is(name, "msetex") => number::<u32>(pairs)
            .map_or(Treatment::Run, |pairs| without_condition(2 + 2 * pairs as usize)),
        _ => Treatment::Run,
    }
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(command: &str) -> Vec<&[u8]> {
        command.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn only_an_option_is_taken_for_a_condition() {
        for (command, expected) in [
            ("SET xx xx xX KEEPTTL", Some("SET xx xx KEEPTTL")),
            ("MSETEX 2 a xx xx b XX PXAT 5", Some("MSETEX 2 a xx xx b PXAT 5")),
            ("SET xx xx", None),
            ("SET a b IFEQ xx", None),
            ("MSETEX 9 a xx", None),
            ("RENAME a a", None),
            ("COPY a replace", None),
        ] {
            let expected = expected.map_or(Treatment::Run, |it| Treatment::Replace(words(it)));
            assert_eq!(for_missing_keys(&words(command)), expected, "{command}");
        }
    }

    #[test]
    fn the_remembered_names_are_limited_and_keys_of_a_copy_are_still_counted() {
        let mut unsupported = Unsupported::new(Unsupported::FLAG_ADVICE);
        unsupported.skip_if(|| true);
        assert!((0..=NAMES_MAX).all(|key| unsupported.skip_key(&key.to_le_bytes())));
        assert_eq!(unsupported.treat(&words("JSON.SET new $ 1")), Treatment::Skip);
        assert_eq!(unsupported.names.len(), NAMES_MAX);
        assert_eq!(unsupported.skipped(), Skipped { keys: NAMES_MAX as u64 + 1, commands: 1 });
    }
}
