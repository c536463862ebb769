//! Reads the other regions from a settings file, and writes the addresses of the links. The credentials of a removed link
//! stay in the file. A node that does not know its cluster's links keeps those that it was started with.

use toml_edit::{DocumentMut, Table};

use super::definition::{ADDRESS, OPTIONS, REGIONS, RegionDefinition};
use super::{RegionAddress, RegionLink, Regions};
use crate::definitions::toml::{edit_tables, entries, set_option, table_named};
use crate::definitions::{latest, refused};
use crate::file::Entry;
use crate::section::{LineChange, Place, Section, edit_lines};
use crate::settings::Values;
use crate::sources::SourceError;

pub(crate) struct RegionSection;

impl Section for RegionSection {
    fn keyword(&self) -> &'static str {
        REGIONS
    }

    fn read_toml(
        &self,
        root: &Table,
        key: &str,
        place: Place<'_>,
    ) -> Result<Vec<Entry>, SourceError> {
        entries(root, key, &OPTIONS, place)
    }

    fn rewrite_toml(&self, document: &mut DocumentMut, values: &Values) -> Result<(), String> {
        let regions = &values.definitions.regions;
        let Some(own) = regions.name() else { return Ok(()) };
        edit_tables(document, REGIONS, |tables| {
            for link in regions.links() {
                table_named(REGIONS, tables, &link.name)?;
            }
            let names: Vec<String> = tables.iter().map(|(name, _)| name.to_owned()).collect();
            let mut emptied = Vec::new();
            for name in names.into_iter().filter(|name| name != own) {
                let table = table_named(REGIONS, tables, &name)?;
                let written =
                    table.get(ADDRESS).and_then(|it| RegionAddress::parse(it.as_str()?).ok());
                let address = regions.link(&name).map(|it| &it.address);
                if address != written.as_ref() {
                    set_option(table, ADDRESS, address.map(|it| it.to_string().into()));
                }
                emptied.extend(table.is_empty().then_some(name));
            }
            Ok(emptied)
        })
    }

    fn update_lines(&self, lines: &mut Vec<Vec<u8>>, values: &Values) {
        let regions = &values.definitions.regions;
        edit_lines(lines, REGIONS, |words| {
            if !RegionDefinition::parse(words).is_ok_and(|it| is_outdated(&it, regions)) {
                return LineChange::Keep;
            }
            let others = words[1..].chunks(2).filter(|pair| !pair[0].eq_ignore_ascii_case(ADDRESS));
            let mut new = regions.link(&words[0]).map_or_else(|| words[..1].to_vec(), words_of);
            new.extend(others.flatten().cloned());
            if new.len() > 1 { LineChange::Replace(new) } else { LineChange::Remove }
        });
    }

    fn missing_lines(
        &self,
        entries: &[Entry],
        values: &Values,
    ) -> Result<Vec<Vec<String>>, SourceError> {
        let regions = &values.definitions.regions;
        if regions.name().is_none() {
            return Ok(Vec::new());
        }
        let defined = latest(entries, REGIONS, RegionDefinition::parse)?;
        if let Some((_, entry)) = defined.iter().find(|(it, _)| is_outdated(it, regions)) {
            let reason =
                "this link has changed, but included files are not rewritten; update this line";
            return Err(refused(entry, reason.to_owned()));
        }
        let is_missing = |link: &&RegionLink| defined.iter().all(|(it, _)| it.name != link.name);
        Ok(regions.links().iter().filter(is_missing).map(words_of).collect())
    }
}

fn is_outdated(defined: &RegionDefinition, regions: &Regions) -> bool {
    regions.name().is_some_and(|own| *defined.name != *own)
        && defined.link().as_ref() != regions.link(&defined.name)
}

fn words_of(link: &RegionLink) -> Vec<String> {
    vec![link.name.to_string(), ADDRESS.to_owned(), link.address.to_string()]
}
