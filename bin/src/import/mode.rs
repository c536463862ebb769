//! This module turns `import-mode` on at every node of a target, and off again.

use ringlane_client::{Connection, Endpoint, Error};

use super::topology::Partition;
use super::{QUESTION_MAX, describe, info_number};
use crate::address::Address;

/// The target is in import mode until this is dropped.
pub struct ImportMode {
    address: Address,
    /// The ports at which the mode may have been turned on. A node is listed once for each of its lanes.
    nodes: Vec<Endpoint>,
}

impl ImportMode {
    pub fn begin(address: Address) -> Result<Self, String> {
        let mut mode = Self { address, nodes: Vec::new() };
        mode.renew()?;
        Ok(mode)
    }

    /// Turns the mode on at all nodes, including those that have joined or restarted since the last call.
    pub fn renew(&mut self) -> Result<(), String> {
        let failed = |node: &Endpoint, error| {
            format!("cannot turn import-mode on at {}", describe(&node.to_string(), &error))
        };
        let mut result = Ok(());
        for node in self.find_nodes().map_err(|error| failed(&self.address.endpoint, error))? {
            let outcome = self.set(&node, b"yes");
            if outcome.as_ref().err().is_none_or(Error::is_timeout) && !self.nodes.contains(&node) {
                self.nodes.push(node.clone());
            }
            result = result.and(outcome.map_err(|error| failed(&node, error)));
        }
        result
    }

    fn find_nodes(&self) -> Result<Vec<Endpoint>, Error> {
        let mut nodes = vec![self.address.endpoint.clone()];
        let mut server = self.connect(&nodes[0])?;
        if info_number(&server.info("all")?, "cluster_nodes").is_some_and(|count| count > 1) {
            for node in Partition::all(&mut server, &nodes[0])?.iter().flat_map(Partition::nodes) {
                if !nodes.contains(node) {
                    nodes.push(node.clone());
                }
            }
        }
        Ok(nodes)
    }

    fn set(&self, node: &Endpoint, value: &[u8]) -> Result<(), Error> {
        self.connect(node)?.call(&[b"CONFIG", b"SET", b"import-mode", value]).map(drop)
    }

    fn connect(&self, node: &Endpoint) -> Result<Connection, Error> {
        Connection::open(node, self.address.login.as_ref(), QUESTION_MAX)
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
