//! Defines the name of this region and its links to others. They hold no secret, and a cluster keeps them in its Raft log.

mod address;
pub(crate) mod definition;
pub(crate) mod section;

use std::sync::Arc;

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_store::check_name;

pub use address::RegionAddress;

/// The most regions that can be linked, including this one.
pub const REGIONS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionLink {
    pub name: Arc<str>,
    pub address: RegionAddress,
}

impl RegionLink {
    /// The error quotes neither argument, because either may be a URL with a password.
    pub fn parse(name: &str, address: &str) -> Result<Self, String> {
        Ok(Self { name: parse_name(name)?, address: RegionAddress::parse(address)? })
    }
}

/// This region and its links. Without a name there are no links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Regions {
    name: Option<Arc<str>>,
    links: Vec<RegionLink>,
    is_established: bool,
}

impl Regions {
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The links, sorted by name.
    pub fn links(&self) -> &[RegionLink] {
        &self.links
    }

    pub fn link(&self, name: &str) -> Option<&RegionLink> {
        self.links.iter().find(|link| *link.name == *name)
    }

    /// Whether the cluster has recorded that its readiness no longer depends on a first sync.
    pub fn is_established(&self) -> bool {
        self.is_established
    }

    pub fn establish(&mut self) {
        self.is_established = self.name.is_some();
    }

    pub fn set_name(&mut self, name: &str) -> Result<(), String> {
        if self.name().unwrap_or_default() == name {
            return Ok(());
        }
        if !self.links.is_empty() {
            return Err(
                "a region cannot be renamed while it has links; remove them first".to_owned()
            );
        }
        self.name = Some(parse_name(name)?);
        Ok(())
    }

    /// Adds a link, or replaces its address.
    pub fn add(&mut self, link: RegionLink) -> Result<(), String> {
        let own =
            self.name().ok_or("this region has no name; give it one with the setting region")?;
        if *own == *link.name {
            return Err(format!(
                "this region is itself named {own}; a link needs another region, with a name of its own"
            ));
        }
        match self.links.binary_search_by(|it| it.name.cmp(&link.name)) {
            Ok(at) => self.links[at] = link,
            Err(_) if self.links.len() == REGIONS_MAX - 1 => {
                return Err(format!(
                    "at most {REGIONS_MAX} regions can be linked, including this one"
                ));
            }
            Err(at) => self.links.insert(at, link),
        }
        Ok(())
    }

    /// Returns whether there was such a link.
    pub fn remove(&mut self, name: &str) -> bool {
        let was_linked = self.link(name).is_some();
        self.links.retain(|link| *link.name != *name);
        was_linked
    }
}

impl Wire<'_> for Regions {
    fn write(&self, out: &mut Vec<u8>) {
        self.name().unwrap_or_default().as_bytes().write(out);
        self.is_established.write(out);
        out.push(self.links.len() as u8);
        for link in &self.links {
            link.name.as_bytes().write(out);
            link.address.to_string().as_bytes().write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let name = parse_name(read_text(from)?).map_err(|_| Malformed::Meaningless)?;
        let mut regions =
            Self { name: Some(name), links: Vec::new(), is_established: Wire::read(from)? };
        for _ in 0..u8::read(from)? {
            let link = RegionLink::parse(read_text(from)?, read_text(from)?);
            link.and_then(|link| regions.add(link)).map_err(|_| Malformed::Meaningless)?;
        }
        Ok(regions)
    }
}

fn read_text<'a>(from: &mut Reader<'a>) -> Result<&'a str, Malformed> {
    str::from_utf8(Wire::read(from)?).map_err(|_| Malformed::Meaningless)
}

fn parse_name(name: &str) -> Result<Arc<str>, String> {
    check_name("region", name).map(|()| name.into()).map_err(|_| {
        "a region needs a name of 1 to 64 ASCII letters, digits, hyphens and underscores".to_owned()
    })
}
