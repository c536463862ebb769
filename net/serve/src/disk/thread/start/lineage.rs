//! This file keeps, beside the journal, what the next snapshots have to know about the data in it.

use std::fs;

use ringlane_command::dump::file::Flavour;

use super::journal_place::JournalPlace;

const NOTE_FILE: &str = "snapshots";

/// Returns the lineage of the journal's data and the flavour of its snapshots, if they are recorded.
pub fn read(journal: &JournalPlace) -> Option<(String, Flavour)> {
    let text = fs::read_to_string(journal.join(NOTE_FILE)).ok()?;
    match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        ["version", "1", "lineage", lineage, "flavour", flavour] => Some((
            lineage.to_owned(),
            if flavour == "valkey" { Flavour::Valkey } else { Flavour::Redis },
        )),
        _ => None,
    }
}

pub fn write(journal: &JournalPlace, lineage: &str, flavour: Flavour) {
    let flavour = match flavour {
        Flavour::Redis => "redis",
        Flavour::Valkey => "valkey",
    };
    journal.write_note(NOTE_FILE, &format!("version 1\nlineage {lineage}\nflavour {flavour}\n"));
}
