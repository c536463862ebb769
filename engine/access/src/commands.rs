//! Keeps the commands that a selector allows, and the rules that led to them.
//!
//! Rules use the names of the command table, whatever `rename-command` says, as they do in Redis.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use ringlane_command::table::{self, ID_COUNT};
use ringlane_command::{CommandSpec, compatibility, introspect};

use crate::COMMAND_RULES_MAX;
use crate::error::{Cause, check_limit};
use crate::syntax::{Source, is_one_word};

/// The categories of Redis 8 and its modules in which Ringlane has no command.
const EMPTY_CATEGORIES: [&str; 9] =
    ["@array", "@bloom", "@cms", "@cuckoo", "@json", "@search", "@tdigest", "@timeseries", "@topk"];

static CATEGORIES: LazyLock<BTreeMap<&[u8], Bitmap>> = LazyLock::new(|| {
    let mut categories =
        BTreeMap::from(EMPTY_CATEGORIES.map(|name| (name.as_bytes(), Bitmap::NONE)));
    for spec in table::all_with_subcommands() {
        for name in introspect::category_names(spec) {
            categories.entry(name.as_bytes()).or_insert(Bitmap::NONE).set(Bitmap::of(spec), true);
        }
    }
    categories
});

#[derive(Clone)]
pub struct Commands {
    allowed: Bitmap,
    /// The commands that are allowed with a certain first argument, by their ids.
    first_arguments: Vec<(u16, Vec<u8>)>,
    begins_with_all: bool,
    /// The rules since `+@all` or `-@all` in lower case, without those that a later one repeats or reverses.
    rules: Vec<Vec<u8>>,
}

impl Commands {
    pub fn none() -> Self {
        Self {
            allowed: Bitmap::NONE,
            first_arguments: Vec::new(),
            begins_with_all: false,
            rules: Vec::new(),
        }
    }

    pub fn all() -> Self {
        Self { allowed: Bitmap::ALL, begins_with_all: true, ..Self::none() }
    }

    /// Applies a rule in lower case that begins with `+` or `-`.
    pub fn apply(&mut self, rule: &[u8], source: Source) -> Result<(), Cause> {
        let (allows, name) = (rule[0] == b'+', &rule[1..]);
        if let Some(named) = CATEGORIES.get(name).copied().or_else(|| find(name).map(Bitmap::of)) {
            self.allowed.set(named, allows);
            self.first_arguments.retain(|(id, _)| !named.has(*id));
        } else if !compatibility::is_known(name) {
            let result =
                if allows { self.allow_first_argument(name) } else { Err(Cause::UnknownName) };
            if source != Source::Encoding {
                result?;
            }
        }
        if !is_one_word(name) {
            return Err(Cause::Syntax);
        }
        self.rules
            .retain(|earlier| !matches!(earlier[1..].strip_prefix(name), Some([] | [b'|', ..])));
        self.rules.push(rule.to_vec());
        check_limit(self.rules.len(), COMMAND_RULES_MAX, "command rules")
    }

    /// Allows `command|argument`, for a command without subcommands.
    fn allow_first_argument(&mut self, name: &[u8]) -> Result<(), Cause> {
        let bar = name.iter().rposition(|&byte| byte == b'|').ok_or(Cause::UnknownName)?;
        let (command, argument) = (&name[..bar], &name[bar + 1..]);
        match find(command) {
            None if !compatibility::is_known(command) => Err(Cause::UnknownName),
            _ if command.contains(&b'|') => Err(Cause::FirstArgumentOfSubcommand),
            _ if argument.is_empty() => Err(Cause::Syntax),
            None => Ok(()),
            Some(spec) if !spec.subcommands.is_empty() => Err(Cause::UnknownName),
            Some(spec) => {
                let entry = (spec.id, argument.to_vec());
                if !self.first_arguments.contains(&entry) {
                    self.first_arguments.push(entry);
                }
                Ok(())
            }
        }
    }

    #[inline]
    pub fn allows(&self, spec: &CommandSpec, first_argument: Option<&[u8]>) -> bool {
        self.allowed.has(spec.id)
            || first_argument.is_some_and(|given| {
                self.first_arguments
                    .iter()
                    .any(|(id, allowed)| *id == spec.id && allowed.eq_ignore_ascii_case(given))
            })
    }

    pub fn allows_all(&self) -> bool {
        self.allowed == Bitmap::ALL
    }

    pub fn describe(&self) -> Vec<u8> {
        let mut text = if self.begins_with_all { b"+@all" } else { b"-@all" }.to_vec();
        for rule in &self.rules {
            text.push(b' ');
            text.extend(rule);
        }
        text
    }
}

/// The table's lookup takes one unprintable byte for `_`, but a command must have only one spelling among the rules.
fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    table::find(name).filter(|spec| spec.name.as_bytes() == name)
}

/// A set of commands and subcommands, by `CommandSpec::id`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Bitmap([u64; ID_COUNT.div_ceil(64)]);

impl Bitmap {
    const NONE: Self = Self([0; ID_COUNT.div_ceil(64)]);
    const ALL: Self = Self([u64::MAX; ID_COUNT.div_ceil(64)]);

    /// A command with its subcommands.
    fn of(spec: &CommandSpec) -> Self {
        let mut bitmap = Self::NONE;
        for row in spec.subcommands.iter().chain([spec]) {
            bitmap.0[usize::from(row.id / 64)] |= 1 << (row.id % 64);
        }
        bitmap
    }

    fn set(&mut self, members: Self, value: bool) {
        for (word, mask) in self.0.iter_mut().zip(members.0) {
            *word = if value { *word | mask } else { *word & !mask };
        }
    }

    #[inline]
    fn has(&self, id: u16) -> bool {
        self.0[usize::from(id / 64)] & (1 << (id % 64)) != 0
    }
}
