//! Writes the addresses of the links into a settings file. The credentials of a removed link stay there.

use toml_edit::{DocumentMut, Item, Table};

use super::definition::{ADDRESS, REGIONS, RegionDefinition};
use super::{RegionAddress, RegionLink, Regions};
use crate::conf::{entries, words_of_line};
use crate::definitions::toml::{needs_table, remove_table};
use crate::definitions::{latest, line_of, refused};
use crate::sources::SourceError;
use crate::toml::replace;

/// Makes a TOML document define exactly these links.
pub(crate) fn toml(document: &mut DocumentMut, regions: &Regions) -> Result<(), String> {
    // A node that does not know its cluster's links keeps those that it was started with.
    let Some(own) = regions.name() else { return Ok(()) };
    let mut implicit = Table::new();
    implicit.set_implicit(true);
    let tables = document.entry(REGIONS).or_insert(Item::Table(implicit));
    let tables = tables.as_table_like_mut().ok_or_else(|| needs_table(REGIONS))?;
    for link in regions.links() {
        if !tables.contains_key(&link.name) {
            tables.insert(&link.name, toml_edit::table());
        }
    }
    let names: Vec<String> = tables.iter().map(|(name, _)| name.to_owned()).collect();
    let mut comments = String::new();
    for name in names.iter().filter(|name| *name != own) {
        let table = tables.get_mut(name).and_then(Item::as_table_like_mut);
        let table = table.ok_or_else(|| needs_table(REGIONS))?;
        let written = table.get(ADDRESS).and_then(|it| RegionAddress::parse(it.as_str()?).ok());
        match (regions.link(name).map(|it| &it.address), table.get_mut(ADDRESS)) {
            (address, _) if address == written.as_ref() => {}
            (Some(address), Some(item)) => replace(item, address.to_string().into()),
            (Some(address), None) => drop(table.insert(ADDRESS, address.to_string().into())),
            (None, _) => drop(table.remove(ADDRESS)),
        }
        if table.is_empty() {
            remove_table(tables, name, &mut comments);
        }
    }
    comments.extend(document.trailing().as_str());
    document.set_trailing(comments);
    Ok(())
}

/// Does the same for the lines of a file in Redis's format. Returns the lines that must be appended.
pub(crate) fn conf(
    path: &str,
    lines: &mut Vec<Vec<u8>>,
    regions: &Regions,
) -> Result<Vec<Vec<u8>>, SourceError> {
    let Some(own) = regions.name() else { return Ok(Vec::new()) };
    let is_outdated =
        |it: &RegionDefinition| *it.name != *own && it.link().as_ref() != regions.link(&it.name);
    lines.retain_mut(|line| {
        let words = words_of_line(line).unwrap_or_default();
        let [keyword, name, options @ ..] = &words[..] else { return true };
        if !keyword.eq_ignore_ascii_case(REGIONS)
            || !RegionDefinition::parse(&words[1..]).is_ok_and(|it| is_outdated(&it))
        {
            return true;
        }
        let others = options.chunks(2).filter(|pair| !pair[0].eq_ignore_ascii_case(ADDRESS));
        let address = regions.link(name).into_iter().flat_map(address_of);
        let options: Vec<String> = address.chain(others.flatten().cloned()).collect();
        *line = region_line(name, &options);
        !options.is_empty()
    });
    let entries = entries(path, &lines.join(&b'\n'))?;
    let defined = latest(&entries, REGIONS, RegionDefinition::parse)?;
    if let Some((_, entry)) = defined.iter().find(|(it, _)| is_outdated(it)) {
        let reason =
            "this link has changed, but included files are not rewritten; update this line";
        return Err(refused(entry, reason.to_owned()));
    }
    let is_missing = |link: &&RegionLink| defined.iter().all(|(it, _)| it.name != link.name);
    let missing = regions.links().iter().filter(is_missing);
    Ok(missing.map(|link| region_line(&link.name, &address_of(link))).collect())
}

fn address_of(link: &RegionLink) -> [String; 2] {
    [ADDRESS.to_owned(), link.address.to_string()]
}

fn region_line(name: &str, options: &[String]) -> Vec<u8> {
    format!("{REGIONS} {name} {}", line_of(options)).into_bytes()
}
