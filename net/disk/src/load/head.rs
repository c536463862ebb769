//! This module reads what an RDB file says about itself before its first key.

use std::path::Path;

use ringlane_command::dump::file::{Flavour, Item};

use super::LoadError;
use super::entries::{open, read_error};
use crate::snapshot::{CAPACITY_FIELD, LINEAGE_FIELD};

#[derive(Debug, Default)]
pub struct Head {
    pub flavour: Flavour,
    /// `snapshot::Options` describes these two. Other servers and earlier releases do not record them.
    pub lineage: Option<Vec<u8>>,
    pub capacity_bytes: Option<u64>,
    /// The file has keys, functions, classes or anything else that could be missed.
    pub has_data: bool,
}

pub fn head(path: &Path) -> Result<Head, LoadError> {
    let ((mut reader, _), mut head) = (open(path)?, Head::default());
    while let Some(item) = reader.next_item().map_err(|it| read_error(path, &it))? {
        match item {
            Item::Aux { name: LINEAGE_FIELD, value } => head.lineage = Some(value.to_vec()),
            Item::Aux { name: CAPACITY_FIELD, value } => {
                head.capacity_bytes = String::from_utf8_lossy(value).parse().ok();
            }
            Item::Aux { .. } | Item::Clock(_) => {}
            Item::Library(_) | Item::Classes(_) => head.has_data = true,
            Item::Entry(_) | Item::Regions(_) | Item::Unsupported { .. } => {
                head.has_data = true;
                break;
            }
        }
    }
    Ok(Head { flavour: reader.flavour(), ..head })
}
