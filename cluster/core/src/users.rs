//! Defines the ACL users in the shard table, and how the Raft log changes them. The cluster treats a user's rules as
//! opaque bytes. All users have one version, and a change applies only to the version that it is based on.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::row::Refusal;
use crate::wire::{Malformed, Reader, Wire, fields, write_bytes};

/// The maximum size of all users together, and of one change. A user takes its name, its rules and at most 7 bytes more.
pub const USERS_BYTES_MAX: usize = 128 << 10;

/// The users of a cluster. A clone shares their bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterUsers {
    version: u64,
    users: List,
}

impl ClusterUsers {
    /// The number of changes so far. While it is 0, the Raft log has never held users.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The name and the rules of each user, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.users.iter().filter_map(|(name, rules)| Some((name, rules?)))
    }

    /// Finds the rules of a user by a linear search.
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        self.iter().find(|(it, _)| *it == name).map(|(_, rules)| rules)
    }

    /// The users after a change. It is `Stale` if it is based on another version, and `Full` if the result would exceed
    /// `USERS_BYTES_MAX`.
    pub fn with(&self, change: &UsersChange) -> Result<Self, Refusal> {
        if change.based_on != self.version {
            return Err(Refusal::Stale);
        }
        let version = self.version.checked_add(1).ok_or(Refusal::Full)?;
        let mut users = BTreeMap::new();
        if !change.replaces_all {
            users.extend(self.users.iter());
        }
        users.extend(change.users.iter());
        let users = List::new(users.into_iter().filter(|(_, rules)| rules.is_some()));
        Ok(Self { version, users: users.ok_or(Refusal::Full)? })
    }
}

/// A change of one version of the users. Every value of this type can be read back from the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsersChange {
    based_on: u64,
    replaces_all: bool,
    users: List,
}

impl UsersChange {
    /// Sets the rules of the named users, and deletes those without rules. Returns `None` above `USERS_BYTES_MAX`.
    pub fn of_some(
        based_on: u64,
        users: impl IntoIterator<Item = (impl AsRef<[u8]>, Option<impl AsRef<[u8]>>)>,
    ) -> Option<Self> {
        Some(Self { based_on, replaces_all: false, users: List::new(users)? })
    }

    /// Replaces all users by these names and rules. Returns `None` above `USERS_BYTES_MAX`.
    pub fn of_all(
        based_on: u64,
        users: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Option<Self> {
        let users = List::new(users.into_iter().map(|(name, rules)| (name, Some(rules))))?;
        Some(Self { based_on, replaces_all: true, users })
    }

    pub fn based_on(&self) -> u64 {
        self.based_on
    }
}

/// A user's name, and its rules unless it is deleted.
type Item<'a> = (&'a [u8], Option<&'a [u8]>);

/// Encoded items, one after the other.
#[derive(Clone, Default, PartialEq, Eq)]
struct List(Arc<[u8]>);

impl List {
    fn new(
        users: impl IntoIterator<Item = (impl AsRef<[u8]>, Option<impl AsRef<[u8]>>)>,
    ) -> Option<Self> {
        let mut bytes = Vec::new();
        for (name, rules) in users {
            let item: Item<'_> = (name.as_ref(), rules.as_ref().map(AsRef::as_ref));
            item.write(&mut bytes);
        }
        (bytes.len() <= USERS_BYTES_MAX).then(|| Self(bytes.into()))
    }

    fn iter(&self) -> impl Iterator<Item = Item<'_>> {
        let mut from = Reader::new(&self.0);
        std::iter::from_fn(move || Item::read(&mut from).ok())
    }
}

/// Only the names are shown, because the rules hold the hashes of passwords.
impl fmt::Debug for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|(name, _)| String::from_utf8_lossy(name))).finish()
    }
}

impl Wire<'_> for List {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let bytes = from.bytes(USERS_BYTES_MAX)?;
        let mut items = Reader::new(bytes);
        while !items.is_empty() {
            Item::read(&mut items)?;
        }
        Ok(Self(bytes.into()))
    }
}

fields! {
    ClusterUsers { version, users }
    UsersChange { based_on, replaces_all, users }
}
