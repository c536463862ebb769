//! This module connects to a server, or to any node of its cluster if the one that was named has failed.

use std::collections::VecDeque;
use std::time::Duration;

use ringlane_client::{Connection, Endpoint, Error, Login};

use crate::address::Address;
use crate::import::restore::Restorer;
use crate::import::topology::{Kind, Partition};
use crate::import::{describe, silence};

/// The pause after a failure.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Nodes {
    named: Address,
    /// The ports that accept every key, or lead to those that do. The first is in use, or is tried next.
    known: VecDeque<Endpoint>,
}

impl Nodes {
    pub fn new(named: Address) -> Self {
        Self { known: [named.endpoint.clone()].into(), named }
    }

    pub fn current(&self) -> &Endpoint {
        &self.known[0]
    }

    /// Makes one attempt to connect and to `prepare` the connection. After a failure, the next goes to another node.
    pub fn connect<T>(
        &mut self,
        prepare: impl FnOnce(Connection, &Endpoint, Option<&Login>) -> Result<T, Error>,
    ) -> Result<T, String> {
        let opened = self.open();
        opened.and_then(|it| prepare(it, self.current(), self.named.login.as_ref())).map_err(
            |error| {
                let reason = describe(&self.current().to_string(), &error);
                self.known.rotate_left(1);
                reason
            },
        )
    }

    /// Tries each known node once, and returns the last failure if none answers.
    pub fn restorer(&mut self) -> Result<Restorer, String> {
        let first = self.connect(Restorer::new);
        (1..self.known.len())
            .fold(first, |result, _| result.or_else(|_| self.connect(Restorer::new)))
    }

    fn open(&mut self) -> Result<Connection, Error> {
        let mut connection = silence::open(self.current(), self.named.login.as_ref())?;
        // This fails at a node that is loading, or that is cut off from its cluster.
        connection.call(&[b"DBSIZE"])?;
        let kind = Kind::of(&mut connection)?;
        let partitions = partitions(&mut connection, kind, self.current())?;
        // Ringlane lists its primaries by their lane ports, and only the replicas by their main ports.
        let listed = partitions.iter().flat_map(|it| it.nodes().skip(kind.is_ringlane.into()));
        self.known.truncate(1);
        for node in std::iter::once(&self.named.endpoint).chain(listed) {
            if !self.known.contains(node) {
                self.known.push_back(node.clone());
            }
        }
        Ok(connection)
    }
}

/// The primaries of a server's cluster, or none if it does not tell.
pub fn partitions(
    server: &mut Connection,
    kind: Kind,
    endpoint: &Endpoint,
) -> Result<Vec<Partition>, Error> {
    if !kind.is_ringlane && !kind.is_redis_cluster {
        return Ok(Vec::new());
    }
    match Partition::all(server, endpoint) {
        Err(Error::Refused(_)) => Ok(Vec::new()),
        result => result,
    }
}
