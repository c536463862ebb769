//! Reads and writes `aclfile`. Everything here waits for the disk, so no lane may call it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use ringlane_access::{Declarations, FILE_BYTES_MAX, UserId};

use super::pubsub_default;
use crate::file::{decoded, write_in_place};
use crate::settings::{Settings, Values};
use crate::table::Id;

const NO_FILE: &str = "This instance is not configured to use an ACL file. You may want to specify users via the ACL \
    SETUSER command and then issue a CONFIG REWRITE (assuming you have a configuration file set) in order to store \
    users in the configuration.";

impl Settings {
    /// Reads the users for `ACL LOAD`, and changes nothing.
    pub fn read_acl_file(&self) -> Result<Declarations, String> {
        let values = self.values().clone();
        read(&values)
    }

    /// `ACL SAVE`: replaces the file atomically.
    pub fn write_acl_file(&self) -> Result<(), String> {
        let values = self.values().clone();
        let (path, table) = (values.path(Id::Aclfile).ok_or(NO_FILE)?, &values.users);
        // Loading the file must not give one node's `requirepass` to the whole cluster.
        let has_default = !values.is_in_cluster() || table.shares_default || table.declares_default;
        let users = table.current.iter().filter(|user| has_default || user.id() != UserId::DEFAULT);
        let text: Vec<u8> = users.flat_map(|user| user.line().into_iter().chain(*b"\n")).collect();
        write_in_place(&path, &text).map_err(|error| {
            format!("There was an error trying to save the ACLs to '{}': {error}", path.display())
        })
    }
}

pub(crate) fn read(values: &Values) -> Result<Declarations, String> {
    let path = values.path(Id::Aclfile).ok_or(NO_FILE)?;
    let name = path.display().to_string();
    let text = contents(&path)
        .map_err(|error| format!("Error loading ACLs, opening file '{name}': {error}"))?;
    let text = decoded(&name, &text).map_err(|error| error.to_string())?;
    Declarations::parse_file(&name, &text, pubsub_default(values))
        .map_err(|error| error.to_string())
}

fn contents(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe could block for ever.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut text = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text)?;
    if text.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(text)
}
