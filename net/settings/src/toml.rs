//! Reads and rewrites settings in TOML, where each setting is a top-level key. Reading produces text for the
//! table's kinds to parse. Rewriting changes values in place, and keeps comments, order and layout.

use toml_edit::{Document, DocumentMut, Item};

use crate::defaults::Defaults;
use crate::file::{Entry, Part, RewriteError};
use crate::kind::{Kind, Value};
use crate::section;
use crate::settings::Values;
use crate::sources::{Origin, SourceError};
use crate::table::{Machine, all_rows, names_of, row_named};
use crate::units::format_bytes;

/// The file's keys in its order.
pub(crate) fn entries(path: &str, text: &str) -> Result<Vec<Entry>, SourceError> {
    let line_of = |offset: usize| 1 + text[..offset.min(text.len())].matches('\n').count();
    let document = Document::parse(text).map_err(|error| SourceError::Malformed {
        path: path.to_owned(),
        line: line_of(error.span().map_or(0, |span| span.start)),
        reason: error.message().replace('\n', ", "),
    })?;
    let table = document.as_table();
    let place = |offset| Origin::File { path: path.to_owned(), line: line_of(offset) };
    let mut entries = Vec::new();
    for (name, item) in table {
        if let Some(section) =
            section::named(name).filter(|it| it.is_setting() || it.keyword() == name)
        {
            entries.extend(section.read_toml(table, name, &place)?);
            continue;
        }
        let span = table.key(name).and_then(toml_edit::Key::span).or_else(|| item.span());
        let origin = place(span.map_or(0, |span| span.start));
        entries.push(Entry { name: name.to_owned(), text: text_of(name, item), origin });
    }
    Ok(entries)
}

/// Whether the text is TOML, whatever its keys are.
pub(crate) fn is_well_formed(text: &str) -> bool {
    Document::parse(text).is_ok()
}

/// The value of a setting as its text.
fn text_of(name: &str, item: &Item) -> String {
    let kind = row_named(name).map_or(Kind::Text, |row| row.kind);
    match item.as_value() {
        Some(value) => kind.join(&words_of(value)),
        None => item.to_string().trim().to_owned(),
    }
}

/// One word for a plain value, and one for each element of an array, however it is nested.
pub(crate) fn words_of(value: &toml_edit::Value) -> Vec<String> {
    if let Some(array) = value.as_array() {
        return array.iter().flat_map(words_of).collect();
    }
    vec![value.as_str().map_or_else(|| value.to_string().trim().to_owned(), str::to_owned)]
}

/// The text with the values that differ from their defaults, or that it already names. A spelling
/// that means what holds (`1gb`, `50%`) stays as it is.
pub(crate) fn rewritten(
    text: &str,
    values: &Values,
    part: Part,
    machine: &Machine,
) -> Result<String, RewriteError> {
    let mut document: DocumentMut = text
        .parse()
        .map_err(|error: toml_edit::TomlError| RewriteError::Failed(error.message().to_owned()))?;
    let defaults = Defaults::of(values).values(machine);
    for row in all_rows().filter(|row| part.has(row)) {
        let now = values.of_row(row);
        let default = defaults.of_row(row);
        // The file keeps the names that it uses, and may use several for one setting.
        let mut is_in_file = false;
        for name in names_of(row) {
            let Some(item) = document.get_mut(name) else { continue };
            is_in_file = true;
            let written = row.kind.parse(&text_of(name, item), machine, Some(default));
            if written.as_ref() != Ok(now) {
                replace(item, toml_of(now));
            }
        }
        if !is_in_file && now != default {
            document.insert(row.name, Item::Value(toml_of(now)));
        }
    }
    for section in part.sections() {
        section.rewrite_toml(&mut document, values).map_err(RewriteError::Failed)?;
    }
    Ok(document.to_string())
}

/// Puts `written` in the place of `item`; the comment behind it stays.
pub(crate) fn replace(item: &mut Item, mut written: toml_edit::Value) {
    if let Some(before) = item.as_value() {
        *written.decor_mut() = before.decor().clone();
    }
    *item = Item::Value(written);
}

fn toml_of(value: &Value) -> toml_edit::Value {
    match value {
        Value::Flag(flag) => (*flag).into(),
        Value::Integer(number) => (*number).into(),
        Value::Bytes(bytes) => format_bytes(*bytes).into(),
        Value::Share(percent) => format!("{percent}%").into(),
        Value::Choice(_)
        | Value::Text(_)
        | Value::Addresses(_)
        | Value::Cores(_)
        | Value::BufferLimits(_)
        | Value::Notices(_) => value.to_string().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, Sources};

    #[test]
    fn rewriting_changes_a_setting_under_each_of_its_names() {
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 };
        let before = "aside-elements = 1\noffload-elements = 2\n";
        let after = rewritten(before, &Values::defaults(&machine), Part::All, &machine);
        assert_eq!(after.expect("valid"), "aside-elements = 1024\noffload-elements = 1024\n");
    }

    #[test]
    fn rewriting_keeps_comments_and_changes_what_changed() {
        let directory =
            std::env::temp_dir().join(format!("ringlane-settings-{}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("a place for the file");
        let path = directory.join("ringlane.toml");
        let before = "# the cache of the shop\nmaxmemory = \"1gb\" # half\n\n\
                      # many\nmaxclients = 20 # so many\nprotected-mode = true\n";
        std::fs::write(&path, before).expect("written");
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 };
        let sources = || Sources {
            path: Some(path.clone()),
            file: std::fs::read(&path).expect("readable"),
            ..Sources::default()
        };
        let settings = Settings::load(machine.clone(), &sources()).expect("valid");
        let changes = [
            ("maxclients", "30"),
            ("protected-mode", "no"),
            ("slowlog-max-len", "1000"),
            ("client-query-buffer-limit", "64mb"),
        ];
        settings.set(&changes).expect("valid");
        settings.rewrite().expect("written");
        let after = std::fs::read_to_string(&path).expect("readable");
        assert_eq!(
            after,
            "# the cache of the shop\nmaxmemory = \"1gb\" # half\n\n\
             # many\nmaxclients = 30 # so many\nprotected-mode = false\n\
             client-query-buffer-limit = \"64mb\"\nslowlog-max-len = 1000\n"
        );
        let again = Settings::load(machine, &sources()).expect("valid");
        assert_eq!(again.get(&[b"*"]), settings.get(&[b"*"]));
        std::fs::remove_dir_all(&directory).expect("removed");
    }

    #[test]
    fn without_a_file_there_is_nothing_to_rewrite() {
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 };
        let settings = Settings::load(machine, &Sources::default()).expect("valid");
        let error = settings.rewrite().expect_err("no file");
        assert_eq!(error.to_string(), "ERR The server is running without a config file");
    }
}
