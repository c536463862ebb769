//! Defines the catalog: the classes, and the region with its links. A cluster keeps it as one value in its Raft log.
//!
//! ```text
//! without a region: | classes |
//! with a region:    | 129 | name | established 1 | links 1 | (name | address) ... | classes |
//! ```

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_store::Classes;

use crate::regions::Regions;

/// The versions below 128 are those of the classes alone.
const FORMAT_VERSION: u8 = 129;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    pub classes: Classes,
    pub regions: Regions,
}

impl Catalog {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.regions.name().is_some() {
            out.push(FORMAT_VERSION);
            self.regions.write(&mut out);
        }
        out.extend(self.classes.encode());
        out
    }

    /// No bytes at all stand for the catalog of a cluster that has never had one.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (mut from, mut catalog) = (Reader::new(bytes), Self::default());
        if from.passes(FORMAT_VERSION) {
            catalog.regions = Wire::read(&mut from)?;
        }
        if !bytes.is_empty() {
            catalog.classes = Classes::decode(from.take(from.left())?)?;
        }
        Ok(catalog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLASSES: &[u8] = b"\x01\x02\x01a\x02a:";
    const SAMPLE: &[u8] = b"\x81\x02us\x01\x01\x02eu\x10rediss://[::1]:7\x01\x02\x01a\x02a:";

    #[test]
    fn both_format_versions_open() {
        let [old, new] = [CLASSES, SAMPLE].map(|bytes| Catalog::decode(bytes).unwrap());
        assert_eq!([old.encode(), new.encode()], [CLASSES, SAMPLE]);
        assert_eq!((old.regions.name(), new.regions.name()), (None, Some("us")));
        assert_eq!(new.regions.link("eu").unwrap().address.host, "::1");
        assert!(new.regions.is_established() && old.classes == new.classes);
    }

    #[test]
    fn a_damaged_catalog_is_refused_or_valid() {
        for (at, byte) in (0..SAMPLE.len()).flat_map(|at| (0..=u8::MAX).map(move |it| (at, it))) {
            let mut bytes = SAMPLE.to_vec();
            bytes[at] = byte;
            for catalog in [&bytes[..at], &bytes].into_iter().flat_map(Catalog::decode) {
                assert_eq!(Catalog::decode(&catalog.encode()), Ok(catalog));
            }
        }
    }
}
