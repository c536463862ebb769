//! This file follows the catalog in a cluster's table, which holds the classes and the links to other regions, and keeps this
//! lane's pending changes. The Raft log replaces the whole catalog if its version matches, so a change is proposed until a
//! newer version contains it.

use ringlane_base::Millis;
use ringlane_command::CommandError;
use ringlane_resp::Version;
use ringlane_settings::{Catalog, RegionLink, Regions};
use ringlane_store::Class;

use crate::message::gather::Recipient;

/// A proposal has no answer, and is repeated after this time.
const REPEAT_MS: u64 = 250;

const NOT_CONFIRMED: CommandError = CommandError::Fixed(
    "UNKNOWN The Raft leader has not confirmed the change. It is safe to repeat the command.",
);

pub enum Change {
    Set(Box<Class>),
    Delete(Vec<u8>),
    NameRegion(String),
    AddLink(RegionLink),
    RemoveLink(String),
    /// Gives a cluster without a name the name and links that this node was started with.
    OfferRegions(Regions),
    EstablishRegion,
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
            Self::OfferRegions(offered) if regions.name().is_none() => regions = offered.clone(),
            Self::OfferRegions(_) => {}
            Self::EstablishRegion => regions.establish(),
        }
        Ok(Catalog { classes, regions })
    }
}

pub struct Pending {
    pub(super) to: Recipient,
    pub(super) protocol: Version,
    /// The reply to a deletion.
    pub(super) count: Option<usize>,
    pub(super) change: Change,
    deadline: Millis,
    /// The version on which the last proposal was based, and its time.
    proposed: Option<(u64, Millis)>,
}

pub enum Next {
    Wait,
    Propose(Catalog),
    Finish(Result<(), CommandError>),
}

impl Pending {
    pub fn new(change: Change, to: Recipient, protocol: Version, deadline: Millis) -> Self {
        Self { to, protocol, count: None, change, deadline, proposed: None }
    }

    pub fn apply(&mut self, catalog: &Catalog) -> Result<Catalog, String> {
        self.change.apply(catalog, &mut self.count)
    }

    pub fn next(&mut self, version: u64, catalog: &Catalog, now: Millis) -> Next {
        if self
            .proposed
            .is_some_and(|(based_on, at)| based_on == version && now.since(at) < REPEAT_MS)
        {
            return Next::Wait;
        }
        // A change that seems needless is proposed too, because this lane's table may be old.
        let is_newer =
            self.proposed.replace((version, now)).is_some_and(|(based_on, _)| based_on != version);
        match self.apply(catalog) {
            Err(reason) => Next::Finish(Err(refusal(&reason))),
            Ok(changed) if is_newer && changed == *catalog => Next::Finish(Ok(())),
            Ok(_) if now >= self.deadline => Next::Finish(Err(NOT_CONFIRMED)),
            Ok(changed) => Next::Propose(changed),
        }
    }
}

pub fn refusal(reason: &str) -> CommandError {
    CommandError::Text(format!("ERR {}", reason.replace(['\r', '\n'], " ")))
}

#[derive(Default)]
pub struct ClassChanges {
    /// Each client has at most one, and so has the lane itself.
    pub(super) pending: Vec<Pending>,
    version: u64,
    encoded: Vec<u8>,
    catalog: Catalog,
}

impl ClassChanges {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The version of the lane's classes. It is 0 on a standalone server.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The catalog of that version.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Takes the catalog of a table. Returns whether it is new.
    pub fn adopt(&mut self, (version, encoded): (u64, &[u8])) -> bool {
        self.version = version;
        if self.encoded == encoded {
            return false;
        }
        self.encoded = encoded.to_vec();
        match Catalog::decode(encoded) {
            Ok(catalog) => self.catalog = catalog,
            Err(error) => tracing::error!(
                ?error,
                "The cluster's classes and links cannot be read, so this lane keeps its own."
            ),
        }
        true
    }
}
