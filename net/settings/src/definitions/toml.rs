//! Reads and edits the `[class.NAME]`, `[origin.NAME]` and `[regions.NAME]` tables of a TOML file.

use toml_edit::{DocumentMut, Item, Table, TableLike, Value};

use super::{CLASS, line_of};
use crate::file::Entry;
use crate::origin::{BAD_HEADER_NAME, HEADER, is_header_name};
use crate::regions::definition::REGIONS;
use crate::section::Place;
use crate::sources::SourceError;
use crate::table::row_named;
use crate::toml::replace;

pub(super) const PREFIX: &str = "prefix";
pub(super) const TAGS: &str = "tags";
pub(super) const HEADERS: &str = "headers";

/// A mistake, and the offset of its key in the file.
pub(super) struct Fault {
    offset: usize,
    reason: String,
}

impl Fault {
    fn at(table: &dyn TableLike, key: &str, reason: String) -> Self {
        Self { offset: offset_of(table, key), reason }
    }
}

fn offset_of(table: &dyn TableLike, key: &str) -> usize {
    table.key(key).and_then(toml_edit::Key::span).map_or(0, |span| span.start)
}

/// Returns an entry for each table below `keyword`.
pub(crate) fn entries(
    root: &Table,
    keyword: &str,
    options: &[&str],
    place: Place<'_>,
) -> Result<Vec<Entry>, SourceError> {
    let refused =
        |Fault { offset, reason }| SourceError::Definition { origin: place(offset), reason };
    let tables = root.get(keyword).and_then(Item::as_table_like);
    let tables = tables.ok_or_else(|| refused(Fault::at(root, keyword, needs_table(keyword))))?;
    let entries = tables.iter().map(|(name, _)| {
        let text = line_of(&words_of(keyword, options, tables, name).map_err(refused)?);
        Ok(Entry { name: keyword.to_owned(), text, origin: place(offset_of(tables, name)) })
    });
    entries.collect()
}

fn needs_table(keyword: &str) -> String {
    let kind = if keyword == REGIONS { "region" } else { keyword };
    format!("each {kind} needs a table of its own: [{keyword}.NAME]")
}

/// Converts the table `name` to the words that follow the keyword in Redis's format.
pub(super) fn words_of(
    keyword: &str,
    options: &[&str],
    tables: &dyn TableLike,
    name: &str,
) -> Result<Vec<String>, Fault> {
    let table = tables.get(name).and_then(Item::as_table_like);
    let table = table.ok_or_else(|| Fault::at(tables, name, needs_table(keyword)))?;
    let subject = format!("{keyword} {}", name.escape_debug());
    let mut words = vec![name.to_owned()];
    for (option, item) in table.iter() {
        check_option(options, option)
            .and_then(|()| add_option(&mut words, option, item))
            .map_err(|reason| Fault::at(table, option, format!("{subject}: {reason}")))?;
    }
    if keyword == CLASS && !table.contains_key(PREFIX) {
        return Err(Fault::at(tables, name, format!("{subject}: {PREFIX} is required")));
    }
    Ok(words)
}

fn check_option(options: &[&str], option: &str) -> Result<(), String> {
    if options.contains(&option) {
        Ok(())
    } else if row_named(option).is_some() {
        Err(format!("{option} is a setting of the server, so it must come before the first table"))
    } else {
        Err(format!(
            "unknown option '{}'; the options are {}",
            option.escape_debug(),
            options.join(", ")
        ))
    }
}

fn add_option(words: &mut Vec<String>, option: &str, item: &Item) -> Result<(), String> {
    match (option, item.as_array()) {
        (PREFIX, _) => words.insert(1, item.as_str().ok_or("prefix must be a string")?.to_owned()),
        (HEADERS, _) => {
            let headers = item
                .as_table_like()
                .ok_or("headers must be a table, such as { Name = \"value\" }")?;
            for (number, (name, value)) in (1..).zip(headers.iter()) {
                if !is_header_name(name) {
                    return Err(format!("header {number} {BAD_HEADER_NAME}"));
                }
                let value =
                    text_of(value).ok_or_else(|| format!("header {number} must be a string"))?;
                words.extend([HEADER.to_owned(), format!("{name}: {value}")]);
            }
        }
        (TAGS, Some(tags)) => {
            let is_one_tag = |tag: &&str| !tag.is_empty() && !tag.contains([',', ' ']);
            let tags: Option<Vec<&str>> =
                tags.iter().map(|tag| tag.as_str().filter(is_one_tag)).collect();
            let tags =
                tags.ok_or("each tag must be a non-empty string without spaces or commas")?;
            words.extend([TAGS.to_owned(), tags.join(",")]);
        }
        _ => {
            let value = text_of(item)
                .ok_or_else(|| format!("{option} must be a string, an integer or a boolean"))?;
            words.extend([option.to_owned(), value]);
        }
    }
    Ok(())
}

fn text_of(item: &Item) -> Option<String> {
    let text = item.as_str().or(item.as_bool().map(|flag| if flag { "yes" } else { "no" }));
    text.map(str::to_owned).or_else(|| item.as_integer().map(|number| number.to_string()))
}

/// Lets `edit` change the tables below `keyword`, and removes those whose names it returns.
pub(crate) fn edit_tables(
    document: &mut DocumentMut,
    keyword: &str,
    edit: impl FnOnce(&mut dyn TableLike) -> Result<Vec<String>, String>,
) -> Result<(), String> {
    let mut implicit = Table::new();
    implicit.set_implicit(true);
    let tables = document.entry(keyword).or_insert(Item::Table(implicit));
    let tables = tables.as_table_like_mut().ok_or_else(|| needs_table(keyword))?;
    // The comments above a table may be about anything, so they move to the end of the file.
    let mut comments = String::new();
    for name in edit(tables)? {
        let removed = tables.remove(&name);
        let above = removed.as_ref().and_then(|it| it.as_table()?.decor().prefix()?.as_str());
        comments.extend(above.filter(|text| text.contains('#')));
    }
    comments.extend(document.trailing().as_str());
    document.set_trailing(comments);
    Ok(())
}

/// Returns the table of this name, which is added if it is missing.
pub(crate) fn table_named<'a>(
    keyword: &str,
    tables: &'a mut dyn TableLike,
    name: &str,
) -> Result<&'a mut dyn TableLike, String> {
    if !tables.contains_key(name) {
        tables.insert(name, toml_edit::table());
    }
    tables.get_mut(name).and_then(Item::as_table_like_mut).ok_or_else(|| needs_table(keyword))
}

pub(crate) fn set_option(table: &mut dyn TableLike, option: &str, value: Option<Value>) {
    match (value, table.get_mut(option)) {
        (Some(value), Some(item)) => replace(item, value),
        (Some(value), None) => drop(table.insert(option, Item::Value(value))),
        (None, _) => drop(table.remove(option)),
    }
}
