//! Reads and rewrites the classes of a settings file.

use ringlane_store::{CLASS_OPTIONS, Class};
use toml_edit::{DocumentMut, Table, Value};

use super::toml::{PREFIX, TAGS, edit_tables, entries, set_option, table_named, words_of};
use super::{CLASS, latest, parse_class, refused};
use crate::file::Entry;
use crate::section::{LineChange, Place, Section, edit_lines};
use crate::settings::Values;
use crate::sources::SourceError;

pub(crate) struct ClassSection;

impl Section for ClassSection {
    fn keyword(&self) -> &'static str {
        CLASS
    }

    fn read_toml(
        &self,
        root: &Table,
        key: &str,
        place: Place<'_>,
    ) -> Result<Vec<Entry>, SourceError> {
        entries(root, key, &options(), place)
    }

    /// Classes that were set at run time may have come from a node with other origins.
    fn check(&self, values: &Values) -> Result<(), String> {
        let definitions = &values.definitions;
        definitions.classes.all().iter().try_for_each(|class| definitions.check_origin_of(class))
    }

    fn rewrite_toml(&self, document: &mut DocumentMut, values: &Values) -> Result<(), String> {
        let (classes, options) = (&values.definitions.classes, options());
        edit_tables(document, CLASS, |tables| {
            for class in classes.all() {
                let words = words_of(CLASS, &options, tables, class.name()).ok();
                let before = words.and_then(|words| parse_class(&words).ok());
                let table = table_named(CLASS, tables, class.name())?;
                for option in &options {
                    let text = option_of(class, option);
                    if before.as_ref().is_none_or(|before| option_of(before, option) != text) {
                        set_option(table, option, text.map(|text| value_of(option, &text)));
                    }
                }
            }
            let names = tables.iter().map(|(name, _)| name.to_owned());
            Ok(names.filter(|name| classes.named(name.as_bytes()).is_none()).collect())
        })
    }

    fn update_lines(&self, lines: &mut Vec<Vec<u8>>, values: &Values) {
        edit_lines(lines, CLASS, |words| {
            let Some(name) = words.first() else { return LineChange::Keep };
            match values.definitions.classes.named(name.as_bytes()) {
                Some(class) if parse_class(words).as_ref() == Ok(class) => LineChange::Keep,
                Some(class) => LineChange::Replace(class.words()),
                None => LineChange::Remove,
            }
        });
    }

    fn missing_lines(
        &self,
        entries: &[Entry],
        values: &Values,
    ) -> Result<Vec<Vec<String>>, SourceError> {
        let classes = &values.definitions.classes;
        let defined = latest(entries, CLASS, parse_class)?;
        for (class, entry) in &defined {
            let name = class.name();
            if classes.named(name.as_bytes()).is_none() {
                let reason = format!(
                    "the class {name} was deleted, but included files are not rewritten; remove this line"
                );
                return Err(refused(entry, reason));
            }
        }
        let is_missing = |class: &&Class| defined.iter().all(|(it, _)| it != *class);
        Ok(classes.all().iter().filter(is_missing).map(Class::words).collect())
    }
}

fn options() -> Vec<&'static str> {
    std::iter::once(PREFIX).chain(CLASS_OPTIONS).collect()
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
