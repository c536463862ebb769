//! This file defines the changes of the catalog, which holds the classes and the links to other regions. They are
//! idempotent, so they need no receipts: a change is committed once a newer version contains it.

use ringlane_base::Millis;
use ringlane_cluster_core::classes::{CLASSES_BYTES_MAX, ClassesChange};
use ringlane_cluster_core::documents::{Document, DocumentChange};
use ringlane_message::returns::Finished;
use ringlane_settings::{Catalog, RegionLink};
use ringlane_store::Class;

use crate::documents::proposal::{Edit, Next, Outcome, Proposal};
use crate::shared::documents::Installed;

const NOT_CONFIRMED: &str =
    "UNKNOWN The Raft leader has not confirmed the change. It is safe to repeat the command.";
const UNREADABLE: &str = "ERR This node cannot read the cluster's classes and links.";

pub enum Change {
    Set(Box<Class>),
    Delete(Vec<u8>),
    NameRegion(String),
    AddLink(RegionLink),
    RemoveLink(String),
}

impl Change {
    /// Returns the catalog with this change. A deletion raises `count` to the number of things that it has found.
    pub fn apply(&self, catalog: &Catalog, count: &mut Option<usize>) -> Result<Catalog, String> {
        let Catalog { mut classes, mut regions } = catalog.clone();
        let mut note = |was_found: bool| *count = (*count).max(Some(was_found.into()));
        match self {
            Self::Set(class) => classes = classes.with((**class).clone())?,
            Self::Delete(name) => {
                note(classes.named(name).is_some());
                classes = classes.without(name);
            }
            Self::NameRegion(name) => regions.set_name(name)?,
            Self::AddLink(link) => regions.add(link.clone())?,
            Self::RemoveLink(name) => note(regions.remove(name)),
        }
        Ok(Catalog { classes, regions })
    }

    pub fn into_proposal(self, deadline: Millis) -> Proposal {
        Proposal::new(Document::Catalog, CatalogEdit { change: self, count: None }, deadline)
    }
}

/// The change that replaces this version of the cluster's catalog. It is None if the catalog is too large.
pub fn replacement(based_on: u64, catalog: &Catalog) -> Option<DocumentChange> {
    ClassesChange::new(based_on, catalog.encode().into()).map(DocumentChange::Catalog)
}

struct CatalogEdit {
    change: Change,
    /// The reply to a deletion.
    count: Option<usize>,
}

impl Edit for CatalogEdit {
    fn next(&mut self, installed: &Installed, based_on: Option<u64>) -> Result<Next, String> {
        let (version, encoded) = installed.published.table.classes();
        let logged = Catalog::decode(encoded).map_err(|_| UNREADABLE)?;
        let changed = self
            .change
            .apply(&logged, &mut self.count)
            .map_err(|reason| format!("ERR {reason}"))?;
        // A change that seems needless is proposed too, because this node's table may be old.
        if changed != logged || based_on.is_none_or(|based_on| based_on == version) {
            return replacement(version, &changed).map(Next::Propose).ok_or_else(|| {
                format!("ERR The classes of a cluster may take at most {CLASSES_BYTES_MAX} bytes")
            });
        }
        Ok(Next::Finish(if matches!(self.change, Change::NameRegion(_)) {
            Finished::RegionNamed { version }
        } else {
            Finished::Committed { document: Document::Catalog, version, count: self.count }
        }))
    }

    fn timed_out(&self, _: bool) -> Outcome {
        Err(NOT_CONFIRMED.to_owned())
    }
}
