//! This module finds out what kind of server a connection leads to, and the nodes of its cluster.

use ringlane_base::{SLOT_COUNT, Slot};
use ringlane_client::{Connection, Endpoint, Error, bytes, elements, number};
use ringlane_resp::Value;

use super::info_number;

/// What INFO says about a server. One that refuses INFO is taken for a standalone Redis.
#[derive(Clone, Copy, Default)]
pub struct Kind {
    pub is_ringlane: bool,
    pub is_valkey: bool,
    /// Each node accepts only its own keys. This never holds for Ringlane, whose main port accepts all.
    pub is_redis_cluster: bool,
}

impl Kind {
    pub fn of(server: &mut Connection) -> Result<Self, Error> {
        let info = match server.info("server") {
            Ok(info) => info,
            Err(Error::Refused(_) | Error::Unexpected) => return Ok(Self::default()),
            Err(error) => return Err(error),
        };
        let has = |start: &str| info.lines().any(|line| line.starts_with(start));
        let is_ringlane = has("ringlane_version:");
        let is_cluster = has("redis_mode:cluster") || has("server_mode:cluster");
        Ok(Self {
            is_ringlane,
            is_valkey: has("valkey_version:"),
            is_redis_cluster: is_cluster && !is_ringlane,
        })
    }
}

/// A primary with its slots.
#[derive(Clone)]
pub struct Partition {
    pub primary: Endpoint,
    pub replicas: Vec<Endpoint>,
    slots: Vec<bool>,
}

impl Partition {
    /// Lists the primaries of the cluster of a server, which was reached at `asked`.
    pub fn all(server: &mut Connection, asked: &Endpoint) -> Result<Vec<Self>, Error> {
        let mut all: Vec<Self> = Vec::new();
        for range in elements(server.call(&[b"CLUSTER", b"SLOTS"])?)? {
            let mut fields = elements(range)?.into_iter();
            let mut next = || fields.next().ok_or(Error::Unexpected);
            let (first, last): (usize, usize) = (number(next()?)?, number(next()?)?);
            let primary = endpoint(next()?, asked)?;
            let index = all.iter().position(|it| it.primary == primary).unwrap_or(all.len());
            if index == all.len() {
                all.push(Self { primary, replicas: Vec::new(), slots: vec![false; SLOT_COUNT] });
            }
            let partition = &mut all[index];
            partition.slots.get_mut(first..=last).ok_or(Error::Unexpected)?.fill(true);
            for replica in fields {
                let replica = endpoint(replica, asked)?;
                if !partition.replicas.contains(&replica) {
                    partition.replicas.push(replica);
                }
            }
        }
        Ok(all)
    }

    pub fn has_key(&self, key: &[u8]) -> bool {
        self.slots[Slot::of(key).index()]
    }

    /// Whether both give the same slots to the same primary.
    pub fn has_same_primary(&self, other: &Self) -> bool {
        self.primary == other.primary && self.slots == other.slots
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Endpoint> {
        std::iter::once(&self.primary).chain(&self.replicas)
    }
}

/// The id of the node or lane that has the first slots of a cluster. All its nodes name the same.
pub fn first_primary_id(server: &mut Connection) -> Option<Vec<u8>> {
    if !Kind::of(server).ok()?.is_redis_cluster {
        info_number(&server.info("cluster").ok()?, "cluster_nodes").filter(|count| *count > 1)?;
    }
    let element = |array: Value, index: usize| elements(array).ok()?.into_iter().nth(index);
    let range = element(server.call(&[b"CLUSTER", b"SLOTS"]).ok()?, 0)?;
    bytes(element(element(range, 2)?, 2)?).ok()
}

fn endpoint(node: Value, asked: &Endpoint) -> Result<Endpoint, Error> {
    let mut fields = elements(node)?.into_iter();
    let (Some(host), Some(port)) = (fields.next(), fields.next()) else {
        return Err(Error::Unexpected);
    };
    let host = bytes(host).ok().filter(|host| !host.is_empty());
    Ok(asked.sibling(host.map(|host| String::from_utf8_lossy(&host).into_owned()), number(port)?))
}
