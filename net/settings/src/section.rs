//! Defines the named sections of a settings file: links to regions, classes, users and origins. `conf.rs` and `toml.rs`
//! know them only through `Section`. Both formats reduce a definition to the words of its line in Redis's format.

use toml_edit::{DocumentMut, Table};

use crate::conf::words_of_line;
use crate::definitions::classes::ClassSection;
use crate::definitions::{OriginSection, line_of};
use crate::file::Entry;
use crate::regions::section::RegionSection;
use crate::settings::Values;
use crate::sources::{Origin, SourceError};
use crate::users::section::UserSection;

/// New definitions are appended to a file in this order.
pub(crate) const SECTIONS: [&dyn Section; 4] =
    [&RegionSection, &ClassSection, &UserSection, &OriginSection];

/// Converts an offset in a TOML file to its line.
pub(crate) type Place<'a> = &'a dyn Fn(usize) -> Origin;

/// One kind of named definition. The methods for rewriting do nothing by default, which suits definitions that cannot
/// change while the server runs.
pub(crate) trait Section {
    /// The first word of its lines, and the key of its table in TOML.
    fn keyword(&self) -> &'static str;

    /// Whether the keyword is also a row of the table of settings. Its case is then ignored in TOML too, and its lines are
    /// updated before the other settings, on which they can have an effect.
    fn is_setting(&self) -> bool {
        false
    }

    /// Returns an entry for each definition below `key`.
    fn read_toml(
        &self,
        root: &Table,
        key: &str,
        place: Place<'_>,
    ) -> Result<Vec<Entry>, SourceError>;

    /// Returns the text of the entry for the words that follow the keyword in a line.
    fn read_line(&self, words: &[String]) -> String {
        line_of(words)
    }

    /// Checks that a server would start from a file with the current definitions.
    fn check(&self, _: &Values) -> Result<(), String> {
        Ok(())
    }

    /// Makes a document hold exactly the current definitions. What has not changed keeps its spelling.
    fn rewrite_toml(&self, _: &mut DocumentMut, _: &Values) -> Result<(), String> {
        Ok(())
    }

    /// Replaces or removes the outdated lines of a file in Redis's format.
    fn update_lines(&self, _: &mut Vec<Vec<u8>>, _: &Values) {}

    /// Returns the words of the lines that must follow these entries. It runs after `update_lines`, so an outdated entry
    /// is in an included file.
    fn missing_lines(&self, _: &[Entry], _: &Values) -> Result<Vec<Vec<String>>, SourceError> {
        Ok(Vec::new())
    }
}

/// The section with this keyword, in any case.
pub(crate) fn named(word: &str) -> Option<&'static dyn Section> {
    SECTIONS.into_iter().find(|section| section.keyword().eq_ignore_ascii_case(word))
}

pub(crate) enum LineChange {
    Keep,
    Replace(Vec<String>),
    Remove,
}

/// Applies `change` to each line with this keyword. It takes and returns the words after the keyword.
pub(crate) fn edit_lines(
    lines: &mut Vec<Vec<u8>>,
    keyword: &str,
    change: impl Fn(&[String]) -> LineChange,
) {
    lines.retain_mut(|written| {
        let words = words_of_line(written).unwrap_or_default();
        let own = words.split_first().filter(|(first, _)| first.eq_ignore_ascii_case(keyword));
        match own.map_or(LineChange::Keep, |(_, rest)| change(rest)) {
            LineChange::Keep => {}
            LineChange::Replace(words) => *written = line(keyword, &words),
            LineChange::Remove => return false,
        }
        true
    });
}

pub(crate) fn line(keyword: &str, words: &[String]) -> Vec<u8> {
    format!("{keyword} {}", line_of(words)).into_bytes()
}
