//! Encodes Raft's types for the disk and for other nodes. Decoding accepts only values that Raft could have produced,
//! because Raft does not validate sets of voters itself.

use std::collections::BTreeSet;

use openraft::{EntryPayload, LeaderId};
use ringlane_cluster_core::Entry;
use ringlane_cluster_core::classes::CLASSES_BYTES_MAX;
use ringlane_cluster_core::topology::NODES_MAX;
use ringlane_cluster_core::users::USERS_BYTES_MAX;
use ringlane_cluster_core::wire::{
    Malformed, Reader, Wire, write_bytes, write_list, write_short_length,
};

use super::{LogEntry, LogId, Membership, Vote, readers};

/// Voters of one set.
const VOTERS_MAX: usize = 16;

/// The maximum number of Raft members: the nodes of the shard table, and voters that are being removed.
const READERS_MAX: usize = NODES_MAX + 2 * VOTERS_MAX;

/// The largest entries hold cache classes or users. A step for each of 1,024 shards takes some 25 KiB.
const ENTRY_BYTES_MAX: usize = CLASSES_BYTES_MAX + 64;
const _: () = assert!(USERS_BYTES_MAX <= CLASSES_BYTES_MAX);

/// Earlier releases put this many entries into a message or a record.
const ENTRIES_READ_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id(pub LogId);

impl Wire<'_> for Id {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.leader_id.term.write(out);
        self.0.leader_id.node_id.write(out);
        self.0.index.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let leader = LeaderId::new(Wire::read(from)?, Wire::read(from)?);
        let index = Wire::read(from)?;
        // Raft must be able to increment the index.
        if index == u64::MAX {
            return Err(Malformed::Meaningless);
        }
        Ok(Self(LogId::new(leader, index)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ballot(pub Vote);

impl Wire<'_> for Ballot {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.leader_id.term.write(out);
        self.0.leader_id.node_id.write(out);
        self.0.committed.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let leader_id = LeaderId::new(Wire::read(from)?, Wire::read(from)?);
        Ok(Self(Vote { leader_id, committed: Wire::read(from)? }))
    }
}

/// The voters and the learners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members(pub Membership);

impl Wire<'_> for Members {
    fn write(&self, out: &mut Vec<u8>) {
        let sets = self.0.get_joint_config();
        (sets.len() as u8).write(out);
        for set in sets {
            write_list(&set.iter().copied().collect::<Vec<u64>>(), out);
        }
        write_list(&self.0.nodes().map(|(node, ())| *node).collect::<Vec<u64>>(), out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = u8::read(from)?;
        // There are two sets during a joint consensus.
        if !(1..=2).contains(&count) {
            return Err(Malformed::Meaningless);
        }
        let mut sets = Vec::new();
        for _ in 0..count {
            sets.push(from.list(VOTERS_MAX)?.into_iter().collect::<BTreeSet<u64>>());
        }
        let nodes: Vec<u64> = from.list(READERS_MAX)?;
        let nodes = readers(nodes);
        let sound = |set: &BTreeSet<u64>| {
            !set.is_empty() && set.iter().all(|voter| nodes.contains_key(voter))
        };
        if !sets.iter().all(sound) {
            return Err(Malformed::Meaningless);
        }
        Ok(Self(Membership::new(sets, nodes)))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Item(pub LogEntry);

impl Wire<'_> for Item {
    fn write(&self, out: &mut Vec<u8>) {
        Id(self.0.log_id).write(out);
        match &self.0.payload {
            EntryPayload::Blank => 0u8.write(out),
            EntryPayload::Normal(entry) => {
                1u8.write(out);
                write_bytes(&entry.to_bytes(), out);
            }
            EntryPayload::Membership(members) => {
                2u8.write(out);
                Members(members.clone()).write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let Id(log_id) = Wire::read(from)?;
        let payload = match u8::read(from)? {
            0 => EntryPayload::Blank,
            1 => EntryPayload::Normal(Entry::from_bytes(from.bytes(ENTRY_BYTES_MAX)?)?),
            2 => EntryPayload::Membership(Members::read(from)?.0),
            3.. => return Err(Malformed::Meaningless),
        };
        Ok(Self(LogEntry { log_id, payload }))
    }
}

/// Reads consecutive entries.
pub fn read_entries(from: &mut Reader<'_>) -> Result<Vec<LogEntry>, Malformed> {
    let entries: Vec<Item> = from.list(ENTRIES_READ_MAX)?;
    let follow =
        |pair: &[Item]| pair[1].0.log_id.index.checked_sub(1) == Some(pair[0].0.log_id.index);
    if !entries.windows(2).all(follow) {
        return Err(Malformed::Meaningless);
    }
    Ok(entries.into_iter().map(|Item(entry)| entry).collect())
}

pub fn write_entries(entries: &[LogEntry], out: &mut Vec<u8>) {
    write_short_length(entries.len(), out);
    for entry in entries {
        Item(entry.clone()).write(out);
    }
}
