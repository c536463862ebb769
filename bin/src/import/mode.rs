//! This module turns `import-mode` on at every node of a target, and off again. It also sets their `import-flavour`.

pub mod reminder;

use std::time::Duration;

use ringlane_client::{Connection, Endpoint, Error};
use ringlane_command::dump::file::Flavour;

use super::topology::Partition;
use super::{QUESTION_MAX, describe, info_number};
use crate::address::Address;

/// How often an import that follows a source turns the mode on again, for nodes that have joined or restarted.
pub const RENEW_INTERVAL: Duration = Duration::from_secs(5);

const NAME_MAIN_PORT: &str = ". The import has to find all nodes, so name a main port instead of a role port, \
    and do not use `advertise off`";

/// The target is in import mode until this is dropped.
pub struct ImportMode {
    address: Address,
    /// The ports at which the mode may have been turned on. A node is listed once for each of its lanes.
    nodes: Vec<Endpoint>,
    flavour: Option<Flavour>,
}

impl ImportMode {
    pub fn begin(address: Address) -> Result<Self, String> {
        let mut mode = Self { address, nodes: Vec::new(), flavour: None };
        mode.renew()?;
        Ok(mode)
    }

    /// Notes the kind of the source, which the nodes learn at the next renewal or at the end. Returns whether it is new.
    pub fn set_flavour(&mut self, flavour: Option<Flavour>) -> bool {
        std::mem::replace(&mut self.flavour, flavour) != flavour
    }

    /// Turns the mode on at all nodes, including those that have joined or restarted since the last call.
    pub fn renew(&mut self) -> Result<(), String> {
        let failed = |node: &Endpoint, error| {
            format!("cannot turn import-mode on at {}", describe(&node.to_string(), &error))
        };
        let nodes = find_nodes(&self.address).map_err(|error| {
            let hides_nodes = error.to_string().contains("cluster support disabled");
            let advice = if hides_nodes { NAME_MAIN_PORT } else { "" };
            failed(&self.address.endpoint, error) + advice
        })?;
        let mut result = Ok(());
        for node in nodes {
            let outcome = self.set(&node, b"yes");
            if outcome.as_ref().err().is_none_or(Error::is_timeout) && !self.nodes.contains(&node) {
                self.nodes.push(node.clone());
            }
            result = result.and(outcome.map_err(|error| failed(&node, error)));
        }
        result
    }

    fn set(&self, node: &Endpoint, value: &[u8]) -> Result<(), Error> {
        let mut server = Connection::open(node, self.address.login.as_ref(), QUESTION_MAX)?;
        server.call(&[b"CONFIG", b"SET", b"import-mode", value])?;
        if let Some(flavour) = self.flavour {
            // Valkey and earlier versions of Ringlane lack this setting.
            let _ = server.call(&[
                b"CONFIG",
                b"SET",
                b"import-flavour",
                flavour_name(flavour).as_bytes(),
            ]);
        }
        Ok(())
    }
}

/// The ports of a server, or of all nodes of its Ringlane cluster. A node is listed once for each of its lanes.
pub fn find_nodes(address: &Address) -> Result<Vec<Endpoint>, Error> {
    let mut nodes = vec![address.endpoint.clone()];
    let mut server = Connection::open(&nodes[0], address.login.as_ref(), QUESTION_MAX)?;
    if info_number(&server.info("all")?, "cluster_nodes").is_some_and(|count| count > 1) {
        for node in Partition::all(&mut server, &nodes[0])?.iter().flat_map(Partition::nodes) {
            if !nodes.contains(node) {
                nodes.push(node.clone());
            }
        }
    }
    Ok(nodes)
}

/// The value of `import-flavour` for a source.
pub fn flavour_name(flavour: Flavour) -> &'static str {
    match flavour {
        Flavour::Redis => "redis",
        Flavour::Valkey => "valkey",
    }
}

impl Drop for ImportMode {
    fn drop(&mut self) {
        for node in &self.nodes {
            if let Err(error) = self.set(node, b"no") {
                eprintln!(
                    "ringlane: cannot turn import-mode off at {node}: {error}; \
                     if that node is still running, send it CONFIG SET import-mode no"
                );
            }
        }
    }
}
