//! This file keeps, beside the journal, what a snapshot records in its AUX fields.

use std::fs;

use ringlane_command::dump::file::Flavour;
use ringlane_disk::journal::PROPERTIES_FILE;

use super::journal_place::JournalPlace;

/// `snapshot::Options` describes the fields.
pub struct JournalNote {
    pub lineage: String,
    pub flavour: Flavour,
    pub capacity_bytes: u64,
}

impl JournalNote {
    pub fn read(journal: &JournalPlace) -> Option<Self> {
        let text = fs::read_to_string(journal.join(PROPERTIES_FILE)).ok()?;
        let lines = text.strip_prefix("version 1\n")?.lines();
        let field = |name| lines.clone().find_map(|it| it.strip_prefix(name)?.strip_prefix(' '));
        Some(Self {
            lineage: field("lineage")?.to_owned(),
            flavour: if field("flavour")? == "valkey" { Flavour::Valkey } else { Flavour::Redis },
            capacity_bytes: field("capacity")?.parse().ok()?,
        })
    }

    pub fn write(&self, journal: &JournalPlace) {
        let Self { lineage, capacity_bytes, .. } = self;
        let flavour = match self.flavour {
            Flavour::Redis => "redis",
            Flavour::Valkey => "valkey",
        };
        let text =
            format!("version 1\nlineage {lineage}\nflavour {flavour}\ncapacity {capacity_bytes}\n");
        journal.write_note(PROPERTIES_FILE, &text);
    }
}
