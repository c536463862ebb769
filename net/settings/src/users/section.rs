//! Reads and rewrites the users of a settings file. A line that still describes its user is kept as it is.

use std::collections::BTreeMap;

use ringlane_access::{Declarations, User, UserId, Users};
use toml_edit::{DocumentMut, Table};

use super::lines::{self, USER};
use super::{pubsub_default, shorthand, toml};
use crate::conf::words;
use crate::file::Entry;
use crate::section::{LineChange, Place, Section, edit_lines};
use crate::settings::Values;
use crate::sources::SourceError;
use crate::table::Id;

pub(crate) struct UserSection;

impl Section for UserSection {
    fn keyword(&self) -> &'static str {
        USER
    }

    fn read_toml(
        &self,
        root: &Table,
        key: &str,
        place: Place<'_>,
    ) -> Result<Vec<Entry>, SourceError> {
        toml::entries(&root[key], place)
    }

    fn is_setting(&self) -> bool {
        true
    }

    fn read_line(&self, words: &[String]) -> String {
        lines::text_of(words)
    }

    fn check(&self, values: &Values) -> Result<(), String> {
        match WantedUsers::of(values)
            .by_name
            .values()
            .find(|user| str::from_utf8(&user.line()).is_err())
        {
            Some(user) => Err(format!(
                "the user {} has a name or a pattern that is not UTF-8; keep the users in an aclfile",
                user.name().escape_ascii()
            )),
            None => Ok(()),
        }
    }

    fn rewrite_toml(&self, document: &mut DocumentMut, values: &Values) -> Result<(), String> {
        toml::rewrite(document, &WantedUsers::of(values)).map_err(|error| error.to_string())
    }

    fn update_lines(&self, lines: &mut Vec<Vec<u8>>, values: &Values) {
        let wanted = WantedUsers::of(values);
        edit_lines(lines, USER, |words| {
            if wanted.outdates(&lines::text_of(words)) {
                LineChange::Remove
            } else {
                LineChange::Keep
            }
        });
    }

    fn missing_lines(
        &self,
        entries: &[Entry],
        values: &Values,
    ) -> Result<Vec<Vec<String>>, SourceError> {
        WantedUsers::of(values).missing(entries)
    }
}

/// The users that the file must define.
pub(super) struct WantedUsers<'a> {
    values: &'a Values,
    by_name: BTreeMap<&'a [u8], &'a User>,
}

impl<'a> WantedUsers<'a> {
    pub(super) fn of(values: &'a Values) -> Self {
        let implied = Users::default().with_requirepass(values.text(Id::Requirepass).as_bytes());
        let needs_line = |user: &&User| {
            values.text(Id::Aclfile).is_empty()
                && (user.id() != UserId::DEFAULT || user.rules() != implied.default_user().rules())
        };
        let users = values.users.current().iter().map(|user| &**user).filter(needs_line);
        Self { values, by_name: users.map(|user| (user.name(), user)).collect() }
    }

    pub(super) fn outdates(&self, text: &str) -> bool {
        let words = words(text.as_bytes()).unwrap_or_default();
        let wanted = words.first().and_then(|name| self.by_name.get(name.as_bytes()));
        if let Some(password) = shorthand::parse(&words) {
            return wanted.is_some()
                || self.would_restrict(&words)
                || !password.agrees_with(self.values.text(Id::Requirepass));
        }
        let mut declared = Declarations::default();
        if lines::add(&mut declared, &words, pubsub_default(self.values)).is_err() {
            return true;
        }
        let rules = |users: &Users| users.get(words[0].as_bytes()).map(|user| user.line());
        rules(&Users::default().with_declared(&declared)) != rules(self.values.users.current())
    }

    fn would_restrict(&self, shorthand: &[String]) -> bool {
        !self.by_name.is_empty() && lines::restricts(shorthand, self.values)
    }

    /// The words of the lines that must follow these entries. Any outdated entry is taken to be in an included file.
    pub(super) fn missing(&self, entries: &[Entry]) -> Result<Vec<Vec<String>>, SourceError> {
        let mut missing = self.by_name.clone();
        for (name, (words, entry)) in lines::latest(entries) {
            if !self.outdates(&entry.text) {
                missing.remove(name.as_bytes());
            } else if !self.would_restrict(&words)
                && shorthand::parse(&words)
                    .is_some_and(|it| matches!(it, shorthand::Password::Plain(_)))
            {
                // A later `requirepass` overrides this line.
            } else if let Some(user) = self.values.users.current().get(name.as_bytes()) {
                missing.insert(user.name(), user);
            } else {
                let reason = format!(
                    "the user {name} was deleted, but included files are not rewritten; remove this line"
                );
                return Err(SourceError::Definition { origin: entry.origin.clone(), reason });
            }
        }
        Ok(missing.into_values().map(words_of).collect())
    }
}

fn words_of(user: &User) -> Vec<String> {
    let mut words: Vec<String> =
        String::from_utf8_lossy(&user.line()).split(' ').skip(1).map(str::to_owned).collect();
    if shorthand::parse(&words).is_some() {
        // This rule changes nothing, but makes the line a definition.
        words.push("alldbs".to_owned());
    }
    words
}
