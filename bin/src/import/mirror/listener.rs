//! This module learns which keys change at the source, with `CLIENT TRACKING ON BCAST`. That covers all lanes, nodes and
//! databases, and the source says so whenever it cannot name the keys. It runs on its own thread, so that a slow target
//! does not make the source buffer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Error, accepted, bytes};
use ringlane_resp::{Value, write_command};

use super::Shared;
use super::nodes::{Nodes, RETRY_INTERVAL};
use crate::import::dump::is_internal;
use crate::import::{describe, lock};

/// The pause between two checks that no invalidation is still on its way.
const BARRIER_INTERVAL: Duration = Duration::from_millis(20);

pub struct Listener {
    connection: Connection,
    nodes: Nodes,
    shared: Arc<Shared>,
    /// Why keys may have changed unnamed, until that has been passed on.
    gap: Option<&'static str>,
}

impl Listener {
    pub fn open(mut nodes: Nodes, shared: Arc<Shared>) -> Result<Self, String> {
        let connection = track(&mut nodes)?;
        Ok(Self { connection, nodes, shared, gap: Some("the import has just begun") })
    }

    /// Listens until the process ends, and reconnects as often as necessary.
    pub fn run(mut self) {
        loop {
            if let Err(error) = self.pass_barrier() {
                self.reconnect(describe(&self.nodes.current().to_string(), &error));
            }
            std::thread::sleep(BARRIER_INTERVAL);
        }
    }

    /// Receives the invalidations of all writes that have been acknowledged so far.
    fn pass_barrier(&mut self) -> Result<(), Error> {
        let began_at = Instant::now();
        // The first round trip brings the invalidations of other nodes to this one. The source runs no further command
        // of a tracking client before it has written those that it has.
        self.visit_all_lanes()?;
        self.visit_all_lanes()?;
        let gap = self.gap.take();
        if gap.is_some() {
            // A comparison must not begin before every new primary knows of this client.
            self.visit_all_lanes()?;
        }
        lock(&self.shared.changes).complete(began_at, gap);
        lock(&self.shared.status).listener_failure = None;
        Ok(())
    }

    /// Sends a command that every primary lane answers, and takes the invalidations that precede its reply.
    fn visit_all_lanes(&mut self) -> Result<(), Error> {
        let mut request = Vec::new();
        write_command(&mut request, &[b"DBSIZE"]);
        self.connection.send(&request)?;
        while let Value::Push(mut push) = accepted(self.connection.read()?)? {
            if let Some(Value::Array(keys)) = push.pop() {
                let mut changes = lock(&self.shared.changes);
                for key in keys {
                    let key = bytes(key)?;
                    if !is_internal(&key) {
                        changes.add(key);
                    }
                }
            } else {
                self.gap.get_or_insert(
                    "the source could not name the changed keys, as after a flush, INVALIDATE or a failover",
                );
            }
        }
        Ok(())
    }

    fn reconnect(&mut self, mut reason: String) {
        self.gap = Some("the link to the source was down");
        loop {
            lock(&self.shared.status).listener_failure =
                Some(format!("the link to the source is down: {reason}"));
            std::thread::sleep(RETRY_INTERVAL);
            match track(&mut self.nodes) {
                Ok(connection) => {
                    self.connection = connection;
                    return;
                }
                Err(again) => reason = again,
            }
        }
    }
}

fn track(nodes: &mut Nodes) -> Result<Connection, String> {
    nodes.connect(|mut connection, _, _| {
        connection.call(&[b"HELLO", b"3"])?;
        connection.call(&[b"CLIENT", b"TRACKING", b"ON", b"BCAST"])?;
        Ok(connection)
    })
}
