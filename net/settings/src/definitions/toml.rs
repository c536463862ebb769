//! Reads the `[class.NAME]`, `[origin.NAME]` and `[regions.NAME]` tables of a TOML file, and rewrites those of the classes.

use ringlane_store::{CLASS_OPTIONS, Class, Classes};
use toml_edit::{DocumentMut, Item, Table, TableLike, Value};

use super::{CLASS, line_of, parse_class};
use crate::file::Entry;
use crate::origin::{self, BAD_HEADER_NAME, HEADER, is_header_name};
use crate::regions::definition::{self, REGIONS};
use crate::sources::{Origin, SourceError};
use crate::table::row_named;
use crate::toml::replace;

const PREFIX: &str = "prefix";
const TAGS: &str = "tags";
const HEADERS: &str = "headers";

/// A mistake, and the offset of its key in the file.
struct Fault {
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

/// Returns an entry for each table below `keyword`. `place` converts an offset in the file.
pub(crate) fn entries(
    root: &Table,
    keyword: &str,
    place: impl Fn(usize) -> Origin,
) -> Result<Vec<Entry>, SourceError> {
    let refused =
        |Fault { offset, reason }| SourceError::Definition { origin: place(offset), reason };
    let tables = root.get(keyword).and_then(Item::as_table_like);
    let tables = tables.ok_or_else(|| refused(Fault::at(root, keyword, needs_table(keyword))))?;
    let entries = tables.iter().map(|(name, _)| {
        let text = line_of(&words_of(keyword, tables, name).map_err(refused)?);
        Ok(Entry { name: keyword.to_owned(), text, origin: place(offset_of(tables, name)) })
    });
    entries.collect()
}

pub(crate) fn needs_table(keyword: &str) -> String {
    let kind = if keyword == REGIONS { "region" } else { keyword };
    format!("each {kind} needs a table of its own: [{keyword}.NAME]")
}

fn options_of(keyword: &str) -> Vec<&'static str> {
    if keyword == CLASS {
        std::iter::once(PREFIX).chain(CLASS_OPTIONS).collect()
    } else if keyword == REGIONS {
        definition::OPTIONS.into()
    } else {
        origin::OPTIONS.map(|option| if option == HEADER { HEADERS } else { option }).into()
    }
}

/// Converts the table `name` to the words that follow the keyword in Redis's format.
fn words_of(keyword: &str, tables: &dyn TableLike, name: &str) -> Result<Vec<String>, Fault> {
    let table = tables.get(name).and_then(Item::as_table_like);
    let table = table.ok_or_else(|| Fault::at(tables, name, needs_table(keyword)))?;
    let subject = format!("{keyword} {}", name.escape_debug());
    let mut words = vec![name.to_owned()];
    for (option, item) in table.iter() {
        check_option(keyword, option)
            .and_then(|()| add_option(&mut words, option, item))
            .map_err(|reason| Fault::at(table, option, format!("{subject}: {reason}")))?;
    }
    if keyword == CLASS && !table.contains_key(PREFIX) {
        return Err(Fault::at(tables, name, format!("{subject}: {PREFIX} is required")));
    }
    Ok(words)
}

fn check_option(keyword: &str, option: &str) -> Result<(), String> {
    let options = options_of(keyword);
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

/// Makes the document define exactly these classes. Options that have not changed keep their spelling.
pub(crate) fn rewrite(document: &mut DocumentMut, classes: &Classes) -> Result<(), String> {
    let mut implicit = Table::new();
    implicit.set_implicit(true);
    let tables = document.entry(CLASS).or_insert(Item::Table(implicit));
    let tables = tables.as_table_like_mut().ok_or_else(|| needs_table(CLASS))?;
    let names: Vec<String> = tables.iter().map(|(name, _)| name.to_owned()).collect();
    let mut comments = String::new();
    for name in names.iter().filter(|name| classes.named(name.as_bytes()).is_none()) {
        remove_table(tables, name, &mut comments);
    }
    for class in classes.all() {
        let name = class.name();
        let before = words_of(CLASS, tables, name).ok().and_then(|words| parse_class(&words).ok());
        if !tables.contains_key(name) {
            tables.insert(name, toml_edit::table());
        }
        let table = tables.get_mut(name).and_then(Item::as_table_like_mut);
        update(table.ok_or_else(|| needs_table(CLASS))?, before.as_ref(), class);
    }
    comments.extend(document.trailing().as_str());
    document.set_trailing(comments);
    Ok(())
}

/// The comments above a table may be about anything, so they are collected for the end of the file.
pub(crate) fn remove_table(tables: &mut dyn TableLike, name: &str, comments: &mut String) {
    let removed = tables.remove(name);
    let above = removed.as_ref().and_then(|it| it.as_table()?.decor().prefix()?.as_str());
    comments.extend(above.filter(|text| text.contains('#')));
}

/// Changes a table so that it defines `class`. `before` is the class that it defines now, if it is valid.
fn update(table: &mut dyn TableLike, before: Option<&Class>, class: &Class) {
    for option in options_of(CLASS) {
        let text = option_of(class, option);
        if before.is_some_and(|before| option_of(before, option) == text) {
            continue;
        }
        match (text.map(|text| value_of(option, &text)), table.get_mut(option)) {
            (Some(value), Some(item)) => replace(item, value),
            (Some(value), None) => drop(table.insert(option, Item::Value(value))),
            (None, _) => drop(table.remove(option)),
        }
    }
}

/// Returns the value of an option, unless it is the default.
fn option_of(class: &Class, option: &str) -> Option<String> {
    if option == PREFIX {
        return Some(class.prefix().to_owned());
    }
    class.options().into_iter().find_map(|(name, text)| (name == option).then_some(text))
}

fn value_of(option: &str, text: &str) -> Value {
    match option {
        TAGS => text.split(',').collect(),
        "sliding" | "versions" | "evict" => (text == "yes").into(),
        _ => text.into(),
    }
}
