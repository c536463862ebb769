//! This module writes dumped keys to a server with RESTORE, in the form that the server accepts. In a Redis Cluster,
//! it sends each key to its primary.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ringlane_client::{Connection, Endpoint, Error, Login, accepted};
use ringlane_resp::{Value, write_command};

use super::dump::{Clock, Content, Item};
use super::metadata::Support;
use super::payload::{for_valkey, optional_type};
use super::topology::{Kind, Partition};
use super::{listpack, silence, sizes};

/// What the target has done with an item.
pub enum Outcome {
    /// `is_stripped` says that the target could not take the key's metadata.
    Copied {
        is_stripped: bool,
    },
    /// The item has no content, and the target no longer has the key. `existed` says whether it had.
    Removed {
        existed: bool,
    },
    /// The key already existed, and was not to be replaced.
    Kept,
    /// The target lacks the key's type. The text says so, and names the option that skips such keys.
    Unsupported(String),
    Refused(Error),
}

pub struct Restorer {
    /// One connection for each partition, or a single one if there are none.
    nodes: Vec<Connection>,
    partitions: Vec<Partition>,
    kind: Kind,
    /// It is asked for when it is first needed.
    support: Option<Support>,
    database: i64,
    replaces: bool,
}

impl Restorer {
    /// Takes a connection to `endpoint` that has database 0 selected.
    pub fn new(
        mut connection: Connection,
        endpoint: &Endpoint,
        login: Option<&Login>,
    ) -> Result<Self, Error> {
        let kind = Kind::of(&mut connection)?;
        let mut partitions = Vec::new();
        if kind.is_redis_cluster {
            partitions = Partition::all(&mut connection, endpoint)?;
        }
        let open = |partition: &Partition| {
            silence::open(&partition.primary, login).map_err(|error| {
                io::Error::other(format!("its primary {}: {error}", partition.primary))
            })
        };
        let mut nodes = partitions.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        if nodes.is_empty() {
            nodes.push(connection);
        }
        Ok(Self { nodes, partitions, kind, support: None, database: 0, replaces: true })
    }

    /// From now on, keys that the target already has stay as they are.
    pub fn keep_existing(&mut self) {
        self.replaces = false;
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The primaries of a Redis Cluster that keys are sent to.
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    /// The connections that together reach all keys, for commands that do not select a database. There is at least one.
    pub fn nodes(&mut self) -> &mut [Connection] {
        &mut self.nodes
    }

    pub fn select(&mut self, database: i64) -> Result<(), Error> {
        if database != self.database {
            self.nodes.iter_mut().try_for_each(|node| node.select(database))?;
            self.database = database;
        }
        Ok(())
    }

    /// The databases that have keys.
    pub fn databases(&mut self) -> Result<BTreeSet<i64>, Error> {
        Ok(self.sizes()?.into_keys().collect())
    }

    /// How many keys each of them has.
    pub fn sizes(&mut self) -> Result<BTreeMap<i64, u64>, Error> {
        let mut all = BTreeMap::new();
        for node in &mut self.nodes {
            for (database, keys) in sizes(node, self.database)? {
                *all.entry(database).or_default() += keys;
            }
        }
        Ok(all)
    }

    /// The position of a key's server in `nodes`. Any node refuses a key whose slot has no primary.
    pub fn node_of(&self, key: &[u8]) -> usize {
        self.partitions.iter().position(|it| it.has_key(key)).unwrap_or(0)
    }

    /// Stores the items that have content, and removes the keys of the others.
    pub fn write(&mut self, items: &[Item]) -> Result<Vec<Outcome>, Error> {
        let depends = |item: &Item| item.content.as_ref().is_none_or(|it| !it.metadata.is_empty());
        if matches!(self.support, None | Some(Support::NotYet(_))) && items.iter().any(depends) {
            self.support = Some(Support::of(&mut self.nodes[0])?);
        }
        let (mut requests, mut routes) = (vec![Vec::new(); self.nodes.len()], Vec::new());
        for item in items {
            let node = self.node_of(&item.key);
            let route = (!self.would_crash(node, item)?).then_some(node);
            if route.is_some() {
                self.encode(item, &mut requests[node]);
            }
            routes.push(route);
        }
        for (node, requests) in self.nodes.iter_mut().zip(requests) {
            node.send(&requests)?;
        }
        let mut outcomes = Vec::with_capacity(items.len());
        for (item, node) in items.iter().zip(routes) {
            let Some(node) = node else {
                outcomes.push(Outcome::Unsupported(listpack::REFUSAL.to_owned()));
                continue;
            };
            let reply = accepted(self.nodes[node].read()?);
            outcomes.push(self.outcome(item, reply));
        }
        Ok(outcomes)
    }

    fn would_crash(&mut self, node: usize, item: &Item) -> Result<bool, Error> {
        if self.kind.is_ringlane
            || !item.content.as_ref().is_some_and(|it| listpack::is_affected(&it.payload))
        {
            return Ok(false);
        }
        Ok(!listpack::has_old_format(&mut self.nodes[node], self.partitions.get(node))?)
    }

    fn has_metadata(&self) -> bool {
        self.support == Some(Support::Yes)
    }

    fn encode(&self, Item { key, content }: &Item, out: &mut Vec<u8>) {
        let Some(Content { expiry_ms, clock, payload, metadata }) = content else {
            // In a class that writes to an origin, UNLINK would also delete the value there.
            let command: &[&[u8]] =
                if self.has_metadata() { &[b"INVALIDATE", b"KEYS"] } else { &[b"UNLINK"] };
            write_command(out, &[command, &[key]].concat());
            return;
        };
        let rewritten = self.kind.is_valkey.then(|| for_valkey(payload)).flatten();
        let expiry_ms = expiry_ms.to_string();
        let payload = rewritten.as_ref().unwrap_or(payload);
        let mut words = vec![&b"RESTORE"[..], key, expiry_ms.as_bytes(), payload];
        if self.replaces {
            words.push(b"REPLACE");
        }
        if *clock == Clock::Absolute {
            words.push(b"ABSTTL");
        }
        if self.has_metadata() {
            words.extend(metadata.iter().map(Vec::as_slice));
        }
        write_command(out, &words);
    }

    fn outcome(&self, item: &Item, reply: Result<Value, Error>) -> Outcome {
        match (reply, &item.content) {
            (Ok(count), None) => Outcome::Removed { existed: count != Value::Integer(0) },
            (Ok(_), Some(content)) => Outcome::Copied {
                is_stripped: !self.has_metadata() && !content.metadata.is_empty(),
            },
            (Err(error), _) if error.code() == Some("BUSYKEY") => Outcome::Kept,
            (Err(error), content) => {
                let optional = content.as_ref().and_then(|it| optional_type(&it.payload));
                match optional.filter(|_| is_about_payload(&error)) {
                    Some(name) => Outcome::Unsupported(format!(
                        "the key is {name}, which the target cannot load ({error}); \
                         add --skip-unsupported to leave such keys out"
                    )),
                    None => Outcome::Refused(error),
                }
            }
        }
    }
}

/// Whether RESTORE has refused the payload's version or its type.
fn is_about_payload(error: &Error) -> bool {
    let starts = ["ERR Bad data format", "ERR DUMP payload version"];
    matches!(error, Error::Refused(text) if starts.iter().any(|start| text.starts_with(start)))
}
