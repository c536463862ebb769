//! Defines the *documents*: the parts of the shard table that clients change for the whole cluster. Each has a version, and
//! a change applies only to the version that it is based on. A change may therefore be repeated, or arrive late.

use crate::topology::Topology;
use crate::wire::choices;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Document {
    Users,
    /// The cache classes, the name of the region and its links.
    Catalog,
}

impl Document {
    pub const COUNT: usize = 2;

    pub fn version(self, table: &Topology) -> u64 {
        match self {
            Self::Users => table.users().version(),
            Self::Catalog => table.classes().0,
        }
    }
}

choices! { Document { 0 Users 1 Catalog } }
