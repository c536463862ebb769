//! Reads the classes, origins and regions that the configuration defines. They have no row in the table of settings.
//! Both file formats reduce a definition to the words of its line in Redis's format, which are interpreted here.

pub(crate) mod classes;
#[cfg(test)]
mod tests;
pub(crate) mod toml;

use ringlane_store::{Class, Classes, WriteMode, check_name};
use toml_edit::Table;

use crate::conf::{quote, words};
use crate::file::Entry;
use crate::origin::{self, HEADER, ORIGINS_MAX, OriginKind, OriginSettings};
use crate::regions::Regions;
use crate::regions::definition::{REGIONS, RegionDefinition};
use crate::section::{Place, Section};
use crate::sources::{Origin, SourceError};
use crate::table::{Id, row_named};

const CLASS: &str = "class";
const ORIGIN: &str = "origin";

#[derive(Clone, Default)]
pub(crate) struct Definitions {
    pub classes: Classes,
    pub origins: Vec<OriginSettings>,
    pub regions: Regions,
    pub other_regions: Vec<RegionDefinition>,
}

impl Definitions {
    /// Reads the definitions among these entries. A definition replaces an earlier one of the same name.
    pub(crate) fn of(entries: &[Entry]) -> Result<Self, SourceError> {
        let mut all = Self::default();
        for (origin, entry) in latest(entries, ORIGIN, OriginSettings::parse)? {
            if all.origins.len() == ORIGINS_MAX {
                return Err(refused(entry, format!("there may be at most {ORIGINS_MAX} origins")));
            }
            all.origins.push(origin);
        }
        for (class, entry) in latest(entries, CLASS, parse_class)? {
            let added = all.check_origin_of(&class).and_then(|()| all.classes.with(class));
            all.classes = added.map_err(|reason| refused(entry, reason))?;
        }
        let is_name = |it: &&Entry| row_named(&it.name).is_some_and(|row| row.is(Id::Region));
        if let Some(entry) = entries.iter().rfind(is_name) {
            all.regions.set_name(&entry.text).map_err(|reason| refused(entry, reason))?;
        }
        for (region, entry) in latest(entries, REGIONS, RegionDefinition::parse)? {
            // This region's own definition is skipped, so that all regions can use the same file.
            if let Some(link) = region.link().filter(|it| all.regions.name() != Some(&it.name)) {
                all.regions.add(link).map_err(|reason| refused(entry, reason))?;
            }
            all.other_regions.push(region);
        }
        Ok(all)
    }

    fn check_origin_of(&self, class: &Class) -> Result<(), String> {
        let Some(name) = class.origin.as_deref() else { return Ok(()) };
        let fault = match self.origins.iter().find(|it| it.name == name).map(|it| &it.kind) {
            None => "is not defined in this server's configuration",
            Some(OriginKind::Postgres { store: None, .. }) if class.write != WriteMode::No => {
                "has no store statement, which the option write needs"
            }
            Some(OriginKind::Postgres { .. } | OriginKind::Http { .. }) => return Ok(()),
        };
        Err(format!("class {}: the origin {name} {fault}", class.name()))
    }
}

pub(crate) struct OriginSection;

impl Section for OriginSection {
    fn keyword(&self) -> &'static str {
        ORIGIN
    }

    fn read_toml(
        &self,
        root: &Table,
        key: &str,
        place: Place<'_>,
    ) -> Result<Vec<Entry>, SourceError> {
        let options = origin::OPTIONS.map(|it| if it == HEADER { toml::HEADERS } else { it });
        toml::entries(root, key, &options, place)
    }
}

/// Only files can contain definitions.
pub(crate) fn is_definition(entry: &Entry) -> bool {
    [CLASS, ORIGIN, REGIONS].contains(&entry.name.as_str())
        && matches!(entry.origin, Origin::File { .. })
}

/// Joins words into a single line that `words` reads back. A client can put any character in the prefix of a class.
pub(crate) fn line_of(words: &[String]) -> String {
    let quoted: Vec<String> = words.iter().map(|word| quote(word)).collect();
    let escaped = |it: char| {
        if it.is_ascii_control() { format!("\\x{:02x}", u32::from(it)) } else { it.to_string() }
    };
    quoted.join(" ").chars().map(escaped).collect()
}

/// Parses the definitions with this keyword, and returns the last one of each name.
pub(crate) fn latest<'a, T>(
    entries: &'a [Entry],
    keyword: &str,
    parse: fn(&[String]) -> Result<T, String>,
) -> Result<Vec<(T, &'a Entry)>, SourceError> {
    let mut found = Vec::new();
    for entry in entries.iter().filter(|it| is_definition(it) && it.name == keyword) {
        let words =
            words(entry.text.as_bytes()).map_err(|reason| refused(entry, reason.to_owned()))?;
        let parsed = parse(&words).map_err(|reason| refused(entry, reason))?;
        let name = words.into_iter().next();
        found.retain(|(earlier, _)| *earlier != name);
        found.push((name, (parsed, entry)));
    }
    Ok(found.into_iter().map(|(_, definition)| definition).collect())
}

fn parse_class(words: &[String]) -> Result<Class, String> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    Class::parse(&words).map_err(|reason| match words[..] {
        // The value is not shown, because it may be a URL with a password.
        [_, _, ref options @ ..] if options.as_chunks::<2>().0.iter().any(is_bad_origin) => {
            "the class option origin takes the name of an origin, which has its own definition"
                .to_owned()
        }
        [name, ..] if check_name(CLASS, name).is_ok() => format!("class {name}: {reason}"),
        _ => reason,
    })
}

fn is_bad_origin(pair: &[&str; 2]) -> bool {
    pair[0].eq_ignore_ascii_case(ORIGIN) && check_name(ORIGIN, pair[1]).is_err()
}

pub(crate) fn refused(entry: &Entry, reason: String) -> SourceError {
    SourceError::Definition { origin: entry.origin.clone(), reason }
}
