//! Reads what a settings file says about another region, and derives the credentials of its link. No error quotes a
//! value, because it may be a password.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{RegionAddress, RegionLink, parse_name};
use crate::live::Secret;
use crate::settings::Values;
use crate::table::Id;

pub(crate) const REGIONS: &str = "regions";
pub(crate) const ADDRESS: &str = "address";
pub(crate) const OPTIONS: [&str; 4] = [ADDRESS, "user", "password", "ca-cert-file"];

/// How this server connects to another region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionCredentials {
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// The certificate authorities that are trusted instead of the system's.
    pub ca_file: Option<PathBuf>,
}

impl RegionCredentials {
    /// Takes each value from the region's definition, or else from the settings for all links.
    pub(crate) fn of(region: &str, values: &Values) -> Self {
        let defined = values.definitions.other_regions.iter().find(|it| *it.name == *region);
        let own = defined.map_or_default(|it| it.credentials.clone());
        let password = own.password.map(|it| it.reveal().to_owned());
        let text = |own: Option<String>, id| {
            Some(own.unwrap_or_else(|| values.text(id).to_owned())).filter(|it| !it.is_empty())
        };
        let ca_file = own.ca_file.map(|file| Path::new(values.text(Id::Dir)).join(file));
        Self {
            user: text(own.user, Id::RegionUser),
            password: text(password, Id::RegionPassword).map(Secret),
            ca_file: ca_file.or_else(|| values.path(Id::RegionCaCertFile)),
        }
    }
}

/// A `[regions.NAME]` table or a `regions` line. Without an address it is no link, and only provides credentials.
#[derive(Clone)]
pub(crate) struct RegionDefinition {
    pub name: Arc<str>,
    address: Option<RegionAddress>,
    credentials: RegionCredentials,
}

impl RegionDefinition {
    /// Reads `NAME OPTION VALUE ...`.
    pub(crate) fn parse(words: &[String]) -> Result<Self, String> {
        let name = parse_name(words.first().map_or("", String::as_str))?;
        let refused = |reason: &str| format!("{REGIONS} {name}: {reason}");
        let mut values = [None; OPTIONS.len()];
        for pair in words[1..].chunks(2) {
            let at = OPTIONS.iter().position(|it| it.eq_ignore_ascii_case(&pair[0]));
            let (Some(at), Some(value)) = (at, pair.get(1)) else {
                let options = OPTIONS.join(", ");
                return Err(refused(&format!("the options are {options}, each with one value")));
            };
            if values[at].replace(value).is_some() {
                return Err(refused(&format!("{} is given twice", OPTIONS[at])));
            }
        }
        let [address, user, password, ca_file] = values;
        let address = address.map(|it| RegionAddress::parse(it)).transpose().map_err(refused)?;
        let credentials = RegionCredentials {
            user: user.cloned(),
            password: password.cloned().map(Secret),
            ca_file: ca_file.filter(|it| !it.is_empty()).map(PathBuf::from),
        };
        Ok(Self { name, address, credentials })
    }

    pub(crate) fn link(&self) -> Option<RegionLink> {
        self.address.clone().map(|address| RegionLink { name: Arc::clone(&self.name), address })
    }
}
