//! This file lets the GETs of a hot key share one request to the key's lane. They must belong to one run of plain
//! commands in a turn (`Mailer::plain_run`), with no other command for that key between them. No other lane's command
//! can come between them either, because they have one sequence number.

use hashbrown::HashTable;
use ringlane_access::UserId;
use ringlane_base::KeyHash;
use ringlane_hooks::rule::{self, Rule};
use ringlane_message::exec_options::ExecOptions;
use ringlane_resp::Version;
use ringlane_store::{Key, OwnedKey};

/// A key that is not among so many is too rare to repeat within a turn.
const KEYS_MAX: usize = 64;
/// A key stays hot for another period if so many of its reads have repeated an earlier one.
const REPEATS_MIN: u32 = 16;

struct HotKey {
    key: OwnedKey,
    /// The run in which it was last read, and what the reply depends on besides the key.
    last_read: Option<(u64, Version, Option<UserId>)>,
    /// The gather of the request that further reads of that run share.
    gather: Option<u32>,
    repeats: u32,
}

pub enum Sharing<'a> {
    NotHot,
    /// The first read of a run travels as usual, because no other may follow.
    First,
    /// The read joins this gather. If there is none, the caller begins it.
    Repeated(&'a mut Option<u32>),
}

#[derive(Default)]
pub struct SharedReads {
    keys: HashTable<HotKey>,
}

impl SharedReads {
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn add(&mut self, key: &Key<'_>) {
        if self.keys.len() < KEYS_MAX
            && self.keys.find(key.hash.0, |it| it.key.hash == key.hash).is_none()
        {
            let hot = HotKey { key: (*key).into(), last_read: None, gather: None, repeats: 0 };
            self.keys.insert_unique(key.hash.0, hot, |it| it.key.hash.0);
        }
    }

    #[inline]
    pub fn read(&mut self, key: &Key<'_>, options: &ExecOptions, run: u64) -> Sharing<'_> {
        let Some(hot) = self.keys.find_mut(key.hash.0, |it| it.key.as_key() == *key) else {
            return Sharing::NotHot;
        };
        let read = (run, options.version, options.sender);
        if hot.last_read.replace(read) != Some(read) {
            hot.gather = None;
            return Sharing::First;
        }
        hot.repeats = hot.repeats.saturating_add(1);
        Sharing::Repeated(&mut hot.gather)
    }

    /// Ends the sharing for a key, because another command may change it.
    #[inline]
    pub fn close(&mut self, hash: KeyHash) {
        if !self.keys.is_empty()
            && rule::holds(Rule::WriteEndsSharing)
            && let Some(hot) = self.keys.find_mut(hash.0, |it| it.key.hash == hash)
        {
            hot.last_read = None;
        }
    }

    pub(super) fn forget_cool_keys(&mut self) {
        self.keys.retain(|it| std::mem::take(&mut it.repeats) >= REPEATS_MIN);
    }
}
