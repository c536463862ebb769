//! Reads the `user` lines of the configuration. Every source reduces one to its words in Redis's format.

use std::collections::BTreeMap;

use ringlane_access::{Declarations, PubsubDefault, Users};

use super::shorthand::{self, Password};
use crate::conf::words;
use crate::definitions::line_of;
use crate::file::Entry;
use crate::settings::Values;
use crate::sources::SourceError;
use crate::table::Id;

pub(crate) const USER: &str = "user";

/// The text of a line. A single word is a whole line, in which quotes have no meaning.
pub(crate) fn text_of(words: &[String]) -> String {
    match words {
        [line] => line_of(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>()),
        _ => line_of(words),
    }
}

/// Checks the syntax of a line. The empty text is the default of the setting.
pub(crate) fn check(text: &str) -> Result<(), String> {
    let words = words(text.as_bytes())?;
    if words.is_empty() || shorthand::parse(&words).is_some() {
        return Ok(());
    }
    add(&mut Declarations::default(), &words, PubsubDefault::ResetChannels)
}

/// The value that this line gives to `requirepass`, if any.
pub(crate) fn requirepass(text: &str) -> Option<String> {
    match shorthand::parse(&words(text.as_bytes()).ok()?)? {
        Password::Plain(password) => Some(password.to_owned()),
        Password::Unspecified | Password::Hashed(_) => None,
    }
}

/// The last line for each name, with its words.
pub(super) fn latest(entries: &[Entry]) -> BTreeMap<String, (Vec<String>, &Entry)> {
    let lines = entries.iter().filter(|entry| entry.name.eq_ignore_ascii_case(USER));
    let named = lines.map(|entry| {
        let words = words(entry.text.as_bytes()).unwrap_or_default();
        let name = words.first().and_then(|word| word.split_whitespace().next());
        (name.unwrap_or_default().to_owned(), (words, entry))
    });
    named.collect()
}

/// The users that these entries define. `values` must already hold the other settings.
pub(crate) fn declarations(
    entries: &[Entry],
    values: &Values,
) -> Result<Declarations, SourceError> {
    let mut declared = Declarations::default();
    let latest = latest(entries);
    let is_alone = latest.len() == 1;
    for (words, entry) in latest.into_values() {
        let is_shorthand = shorthand::parse(&words).is_some_and(|password| {
            matches!(password, Password::Plain(_))
                || password.agrees_with(values.text(Id::Requirepass))
        });
        if is_shorthand && (is_alone || !restricts(&words, values)) {
            continue;
        }
        let refused = |reason| SourceError::Definition { origin: entry.origin.clone(), reason };
        if values.path(Id::Aclfile).is_some() {
            return Err(refused(
                "user cannot be combined with aclfile; move this user into the ACL file".to_owned(),
            ));
        }
        add(&mut declared, &words, super::pubsub_default(values)).map_err(refused)?;
    }
    Ok(declared)
}

/// Whether a shorthand, read as ACL rules, would close channels or leave no way to authenticate. Beside other users
/// it is read that way.
pub(super) fn restricts(words: &[String], values: &Values) -> bool {
    let mut declared = Declarations::default();
    add(&mut declared, words, super::pubsub_default(values)).is_err() || {
        let users = Users::default().with_declared(&declared);
        let user = users.default_user();
        !user.is_unrestricted() || (!user.has_no_password() && user.describe().passwords.is_empty())
    }
}

pub(super) fn add(
    declared: &mut Declarations,
    words: &[String],
    pubsub: PubsubDefault,
) -> Result<(), String> {
    let (name, rules) = words.split_first().ok_or("user needs a name")?;
    declared.add(name.as_bytes(), rules, pubsub).map_err(|error| error.to_string())
}
