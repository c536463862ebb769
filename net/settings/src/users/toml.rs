//! Reads and rewrites users in TOML. The key `user` holds a table of rules by name, an array of lines, or one line. The
//! rules and the single line may be a string or an array of words.

use toml_edit::{DocumentMut, Item, Table};

use super::lines::{USER, text_of};
use super::section::WantedUsers;
use super::shorthand;
use crate::file::Entry;
use crate::sources::{Origin, SourceError};
use crate::toml::words_of;

/// The entries for the value of `user`. `place` finds the line of an offset.
pub(super) fn entries(
    item: &Item,
    place: impl Fn(usize) -> Origin,
) -> Result<Vec<Entry>, SourceError> {
    let origin = |item: &Item| place(item.span().map_or(0, |span| span.start));
    let entry = |text, item| Entry { name: USER.to_owned(), text, origin: origin(item) };
    let malformed = |item| SourceError::Definition {
        origin: origin(item),
        reason: "define each user in the table [user], as NAME = \"RULES\"".to_owned(),
    };
    if let Some(table) = item.as_table_like() {
        let read = |(name, rules)| {
            Ok(entry(named_text(name, rules).ok_or_else(|| malformed(rules))?, rules))
        };
        return table.iter().map(read).collect();
    }
    let words = words_of(item.as_value().ok_or_else(|| malformed(item))?);
    if words.iter().all(|word| word.contains(' ')) && shorthand::parse(&words).is_none() {
        return Ok(words.chunks(1).map(|line| entry(text_of(line), item)).collect());
    }
    Ok(vec![entry(text_of(&words), item)])
}

fn named_text(name: &str, rules: &Item) -> Option<String> {
    let mut words = vec![name.to_owned()];
    match rules.as_str() {
        Some(rules) => words.extend(rules.split_ascii_whitespace().map(str::to_owned)),
        None => words.extend(rules.as_array()?.iter().flat_map(words_of)),
    }
    Some(text_of(&words))
}

/// Updates the users. If they have changed, they take the form of a table.
pub(super) fn rewrite(
    document: &mut DocumentMut,
    wanted: &WantedUsers<'_>,
) -> Result<(), SourceError> {
    let key = document
        .iter()
        .map(|(key, _)| key)
        .find(|key| key.eq_ignore_ascii_case(USER))
        .unwrap_or(USER)
        .to_owned();
    let place = |_| Origin::File { path: "the configuration file".to_owned(), line: 1 };
    let mut kept = document.get(&key).map_or(Ok(Vec::new()), |item| entries(item, place))?;
    let count = kept.len();
    kept.retain(|entry| !wanted.outdates(&entry.text));
    if kept.len() == count && wanted.missing(&kept)?.is_empty() {
        return Ok(());
    }
    let mut table = if let Some(Item::Table(table)) = document.remove(&key) {
        table
    } else {
        kept.clear();
        Table::new()
    };
    for words in wanted.missing(&kept)? {
        crate::toml::replace(&mut table[&words[0]], words[1..].join(" ").into());
    }
    table.retain(|name, rules| named_text(name, rules).is_some_and(|text| !wanted.outdates(&text)));
    if !table.is_empty() {
        document.insert(USER, Item::Table(table));
    }
    Ok(())
}
