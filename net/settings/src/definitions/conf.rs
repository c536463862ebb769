//! Rewrites the `class` lines of a file in Redis's format.

use ringlane_store::{Class, Classes};

use super::{CLASS, latest, line_of, parse_class, refused};
use crate::conf::{entries, words_of_line};
use crate::sources::SourceError;

/// Replaces the lines of changed classes and removes those of deleted ones. Returns the lines that must be appended,
/// for classes that are new or that an included file defines differently.
pub(crate) fn rewrite(
    path: &str,
    lines: &mut Vec<Vec<u8>>,
    classes: &Classes,
) -> Result<Vec<Vec<u8>>, SourceError> {
    lines.retain_mut(|line| {
        let words = words_of_line(line).unwrap_or_default();
        let [keyword, name, ..] = &words[..] else { return true };
        if !keyword.eq_ignore_ascii_case(CLASS) {
            return true;
        }
        let Some(class) = classes.named(name.as_bytes()) else { return false };
        if parse_class(&words[1..]).as_ref() != Ok(class) {
            *line = class_line(class);
        }
        true
    });
    let entries = entries(path, &lines.join(&b'\n'))?;
    let defined = latest(&entries, CLASS, parse_class)?;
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
    Ok(classes.all().iter().filter(is_missing).map(class_line).collect())
}

fn class_line(class: &Class) -> Vec<u8> {
    format!("{CLASS} {}", line_of(&class.words())).into_bytes()
}
