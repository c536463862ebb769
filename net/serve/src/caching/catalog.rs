//! This file keeps the catalog of a lane's shard table in decoded form: the classes and the links to other regions.

use ringlane_settings::Catalog;

#[derive(Default)]
pub struct LaneCatalog {
    version: u64,
    encoded: Vec<u8>,
    catalog: Catalog,
}

impl LaneCatalog {
    /// The version of the lane's classes. It is 0 on a standalone server.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The catalog of that version.
    pub fn decoded(&self) -> &Catalog {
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
