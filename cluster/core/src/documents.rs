//! Defines the *documents*: the parts of the shard table that clients change for the whole cluster. Each has a version, and
//! a change applies only to the version that it is based on. A change may therefore be repeated, or arrive late.

use crate::classes::ClassesChange;
use crate::settings::{Settings, SettingsChange, SettingsUpdate};
use crate::topology::{Entry, Topology};
use crate::users::UsersChange;
use crate::wire::choices;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Document {
    Users,
    /// The cache classes, the name of the region and its links.
    Catalog,
    Settings,
}

impl Document {
    pub const COUNT: usize = 3;

    pub fn version(self, table: &Topology) -> u64 {
        match self {
            Self::Users => table.users().version(),
            Self::Catalog => table.classes().0,
            Self::Settings => table.settings().map_or(0, Settings::version),
        }
    }
}

choices! { Document { 0 Users 1 Catalog 2 Settings } }

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DocumentChange {
    Users(UsersChange),
    Catalog(ClassesChange),
    Settings(SettingsUpdate),
}

impl DocumentChange {
    /// The document and the version that it changes.
    pub(crate) fn based_on(&self) -> (Document, u64) {
        match self {
            Self::Users(change) => (Document::Users, change.based_on()),
            Self::Catalog(change) => (Document::Catalog, change.based_on()),
            Self::Settings(update) => (Document::Settings, update.based_on),
        }
    }

    /// Whether the table can hold the result, which must neither be too large nor need a newer protocol.
    pub(crate) fn fits(&self, table: &Topology) -> bool {
        match self {
            Self::Users(change) => table.users().with(change).is_ok(),
            Self::Catalog(_) => true,
            Self::Settings(_) => table.speaks(4),
        }
    }

    pub fn into_entry(self) -> Entry {
        match self {
            Self::Users(change) => Entry::Users(change),
            Self::Catalog(change) => Entry::Classes(change),
            Self::Settings(update) => Entry::Settings(SettingsChange::Update(update)),
        }
    }
}
