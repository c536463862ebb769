//! Answers what a user may do. One selector must allow a whole command, and what the command needs comes from its
//! row in the command table. Allowing a valid command allocates nothing.

use std::sync::LazyLock;

use ringlane_base::Database;
use ringlane_command::{Access, Args, Categories, CommandSpec, Flags, Keys, Needs, parse, table};
use ringlane_store::{Classes, DATABASES_MAX};

use crate::patterns::Rights;
use crate::selector::Selector;
use crate::{Denial, Reason, User};

static INVALIDATE_MATCH: LazyLock<&CommandSpec> =
    LazyLock::new(|| table::find(b"invalidate|match").expect("it is in the table"));

impl User {
    /// Checks a command whose arguments are `words`, the name first, while `database` is selected.
    ///
    /// Keys that only running the command reveals are checked where it runs, with `may_see`, `may_invalidate`,
    /// `may_read_formed_keys` and `check_with_classes`.
    ///
    /// # Errors
    /// No selector allows the command with its keys, channels and databases.
    pub fn check(
        &self,
        spec: &CommandSpec,
        words: &[&[u8]],
        database: Database,
    ) -> Result<(), Denial> {
        self.check_with_classes(spec, words, database, &Classes::default())
    }

    /// As `check`, and also checks the prefix of the class that INVALIDATE CLASS names.
    ///
    /// # Errors
    /// As `check`.
    pub fn check_with_classes(
        &self,
        spec: &CommandSpec,
        words: &[&[u8]],
        database: Database,
        classes: &Classes,
    ) -> Result<(), Denial> {
        self.check_request(&Request { spec, words, database, classes })?;
        // WITH itself refuses an invalid command, and another WITH.
        if spec.needs == Some(Needs::InnerCommand)
            && let Some(words) = words.get(2..)
            && let Ok(spec) = table::resolve(words)
        {
            self.check_request(&Request { spec, words, database, classes })?;
        }
        Ok(())
    }

    /// The number of selectors, including the rules outside parentheses.
    pub fn selector_count(&self) -> usize {
        self.selectors().len()
    }

    /// Checks a command against one selector, for callers that check many keys in slices. It does not look inside WITH.
    ///
    /// # Errors
    /// The selector does not allow the command, or does not exist.
    pub fn check_selector(
        &self,
        index: usize,
        spec: &CommandSpec,
        words: &[&[u8]],
        database: Database,
    ) -> Result<(), Denial> {
        let request = Request { spec, words, database, classes: &Classes::default() };
        let selector = self.selectors().get(index).ok_or_else(|| Denial::command(spec))?;
        request.check(selector).map_err(|refusal| request.denial(refusal))
    }

    /// Whether any selector allows the command itself, regardless of its keys, channels and databases.
    pub fn may_run(&self, spec: &CommandSpec) -> bool {
        self.selectors().iter().any(|selector| allows_command(selector, spec, None))
    }

    pub fn may_read(&self, key: &[u8], database: Database) -> bool {
        self.selectors_in(database).any(|selector| selector.keys.allows(key, || Rights::READ))
    }

    pub fn may_write(&self, key: &[u8], database: Database) -> bool {
        self.selectors_in(database).any(|selector| selector.keys.allows(key, || Rights::WRITE))
    }

    /// Whether it may read or write the key, and so may learn its name.
    pub fn may_see(&self, key: &[u8], database: Database) -> bool {
        self.selectors_in(database).any(|selector| selector.keys.allows(key, || Rights::NONE))
    }

    /// Whether `may_see` holds in some database.
    pub fn may_see_anywhere(&self, key: &[u8]) -> bool {
        let mut selectors =
            self.selectors().iter().filter(|selector| !selector.databases.allows_none());
        selectors.any(|selector| selector.keys.allows(key, || Rights::NONE))
    }

    /// Whether it may read all keys of all databases.
    pub fn reads_all_keys(&self) -> bool {
        self.selectors().iter().any(|selector| selector.covers(b"", Rights::READ))
    }

    /// Whether one selector allows both INVALIDATE MATCH and writing the key.
    pub fn may_invalidate(&self, key: &[u8], database: Database) -> bool {
        self.selectors_in(database).any(|selector| {
            selector.commands.allows(&INVALIDATE_MATCH, None)
                && selector.keys.allows(key, || Rights::WRITE)
        })
    }

    /// The glob patterns of the keys for which `may_invalidate` holds.
    pub fn invalidatable_keys(&self, database: Database) -> Vec<Vec<u8>> {
        self.selectors_in(database)
            .filter(|selector| selector.commands.allows(&INVALIDATE_MATCH, None))
            .flat_map(|selector| selector.keys.granting(Rights::WRITE))
            .map(<[u8]>::to_vec)
            .collect()
    }

    /// Whether one selector allows both the command and reading all keys, which BY and GET of SORT need.
    pub fn may_read_formed_keys(
        &self,
        spec: &CommandSpec,
        words: &[&[u8]],
        database: Database,
    ) -> bool {
        let request = Request { spec, words, database, classes: &Classes::default() };
        self.selectors().iter().any(|selector| {
            selector.keys.covers(b"", Rights::READ) && request.check(selector).is_ok()
        })
    }

    /// Whether any selector allows the channel, or a subscription to the pattern.
    pub fn may_use_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        self.selectors()
            .iter()
            .any(|selector| selector.channels.allows_channel(channel, is_pattern))
    }

    fn selectors_in(&self, database: Database) -> impl Iterator<Item = &Selector> {
        self.selectors().iter().filter(move |selector| selector.databases.allows(database))
    }

    fn check_request(&self, request: &Request<'_>) -> Result<(), Denial> {
        let mut furthest = Refusal(Reason::Database, 0);
        for selector in self.selectors() {
            match request.check(selector) {
                Ok(()) => return Ok(()),
                Err(refusal) => furthest = furthest.max(refusal),
            }
        }
        Err(request.denial(furthest))
    }
}

fn allows_command(selector: &Selector, spec: &CommandSpec, first_argument: Option<&[u8]>) -> bool {
    selector.commands.allows(spec, first_argument) || spec.flags.contains(Flags::NO_AUTH)
}

/// Why one selector refuses a command, and the position of the argument, or 0 for the command as a whole.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Refusal(Reason, usize);

fn require(is_allowed: bool, reason: Reason, position: usize) -> Result<(), Refusal> {
    if is_allowed { Ok(()) } else { Err(Refusal(reason, position)) }
}

struct Request<'a> {
    spec: &'a CommandSpec,
    words: &'a [&'a [u8]],
    database: Database,
    classes: &'a Classes,
}

impl Request<'_> {
    fn check(&self, selector: &Selector) -> Result<(), Refusal> {
        let Self { spec, words, .. } = *self;
        // Without its required arguments, the keys of a command cannot be found.
        require(!self.has_keys() || words.len() >= spec.arity.least(), Reason::Command, 0)?;
        if !selector.databases.allows_all() {
            self.check_databases(selector)?;
        }
        require(allows_command(selector, spec, words.get(1).copied()), Reason::Command, 0)?;
        if self.has_keys() && !selector.keys.is_all() {
            let args = Args::new(words, &[]);
            for (index, position) in spec.keys_of(args).enumerate() {
                let needed = || Rights::for_flags(spec.flags_of_key(args, index));
                require(selector.keys.allows(words[position], needed), Reason::Key, position)?;
            }
        }
        spec.needs.map_or(Ok(()), |needs| self.check_needs(selector, needs))
    }

    /// Shard channels are routed like keys, but are none.
    fn has_keys(&self) -> bool {
        self.spec.keys != Keys::None && !self.spec.flags.contains(Flags::PUBSUB)
    }

    /// Checks a selector that lacks some databases. An invalid number is left to the handler to refuse.
    fn check_databases(&self, selector: &Selector) -> Result<(), Refusal> {
        let Self { spec, words, .. } = *self;
        let check = |database: Option<Database>, position| {
            require(
                database.is_none_or(|it| selector.databases.allows(it)),
                Reason::Database,
                position,
            )
        };
        match spec.needs {
            Some(Needs::NamedDatabases) => (1..words.len())
                .try_for_each(|at| check(parse::database(words[at], DATABASES_MAX).ok(), at)),
            // A tag belongs to no database.
            Some(Needs::Tags) => require(!selector.tags.is_empty(), Reason::Database, 0),
            Some(
                Needs::AllDatabases | Needs::ReadAllKeys | Needs::WriteAllKeys | Needs::WriteClass,
            ) => Err(Refusal(Reason::Database, 0)),
            Some(
                Needs::Channel | Needs::Channels | Needs::ChannelPatterns | Needs::InnerCommand,
            ) => Ok(()),
            Some(Needs::WriteKey) | None => {
                let second = spec
                    .second_database
                    .and_then(|read| read(Args::new(words, &[]), DATABASES_MAX));
                // Valkey reports the number for MOVE, but the command's name for COPY.
                check(second, if spec.keys == Keys::First { 2 } else { 0 })?;
                let uses_selected = spec.access != Access::Neither
                    || self.has_keys()
                    || spec.categories.contains(Categories::KEYSPACE);
                check(uses_selected.then_some(self.database), 0)
            }
        }
    }

    fn check_needs(&self, selector: &Selector, needs: Needs) -> Result<(), Refusal> {
        let channels = |count, is_pattern| {
            self.words.iter().enumerate().skip(1).take(count).try_for_each(|(at, channel)| {
                require(selector.channels.allows_channel(channel, is_pattern), Reason::Channel, at)
            })
        };
        let keys =
            |prefix: &[u8], needed| require(selector.keys.covers(prefix, needed), Reason::Key, 0);
        match needs {
            Needs::Channel => channels(1, false),
            Needs::Channels => channels(usize::MAX, false),
            Needs::ChannelPatterns => channels(usize::MAX, true),
            Needs::ReadAllKeys => keys(b"", Rights::READ),
            Needs::Tags if !selector.tags.is_empty() && !selector.covers(b"", Rights::WRITE) => {
                self.words.iter().enumerate().skip(2).try_for_each(|(at, tag)| {
                    require(selector.tags.allows(tag, || Rights::NONE), Reason::Key, at)
                })
            }
            Needs::WriteAllKeys | Needs::Tags => keys(b"", Rights::WRITE),
            Needs::WriteClass => {
                self.class_prefix().map_or(Ok(()), |prefix| keys(prefix, Rights::WRITE))
            }
            Needs::WriteKey => {
                require(selector.keys.allows(self.words[1], || Rights::WRITE), Reason::Key, 1)
            }
            Needs::NamedDatabases | Needs::AllDatabases | Needs::InnerCommand => Ok(()),
        }
    }

    fn class_prefix(&self) -> Option<&[u8]> {
        let name = self.words.get(2).filter(|_| self.spec.needs == Some(Needs::WriteClass))?;
        Some(self.classes.named(name)?.prefix().as_bytes())
    }

    #[cold]
    fn denial(&self, refusal: Refusal) -> Denial {
        match refusal {
            Refusal(Reason::Command, _) => Denial::command(self.spec),
            Refusal(Reason::Key, 0) => {
                Denial::key(&[self.class_prefix().unwrap_or_default(), b"*"].concat())
            }
            Refusal(Reason::Key, position) if self.spec.needs == Some(Needs::Tags) => {
                Denial::tag(self.words[position])
            }
            Refusal(reason, position) => {
                Denial::new(reason, self.words.get(position).copied().unwrap_or_default())
            }
        }
    }
}
