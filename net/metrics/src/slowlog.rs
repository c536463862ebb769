//! Each lane keeps its own slow log. Readers get the logs merged, newest first.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use ringlane_command::slow::SlowCommand;
use ringlane_io::address::Address;
use ringlane_io::clock;

/// Ids ascend over all lanes, since readers fetch entries newer than the last id they saw. Touched
/// only for a command that was slow already.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// One slow command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: u64,
    /// When the command ended, in Unix seconds.
    pub seconds: u64,
    pub microseconds: u64,
    /// Shortened, without passwords.
    pub args: Vec<Vec<u8>>,
    pub client: String,
    pub name: Vec<u8>,
}

/// The slow commands of one lane.
#[derive(Debug, Default)]
pub struct SlowLog {
    /// Newest at the back.
    entries: VecDeque<Entry>,
}

impl SlowLog {
    /// Adds a command. The oldest entries go when there are more than `limit`.
    pub fn push(&mut self, command: SlowCommand, peer: &Address, name: &[u8], limit: usize) {
        if limit > 0 {
            self.entries.push_back(Entry {
                id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
                seconds: command.ended.seconds(),
                microseconds: command.ticks / clock::ticks_per_us(),
                args: command.args,
                client: peer.to_string(),
                name: name.to_vec(),
            });
        }
        let surplus = self.entries.len().saturating_sub(limit);
        self.entries.drain(..surplus);
    }

    /// The newest entries, newest first.
    pub fn newest(&self, count: usize) -> Vec<Entry> {
        self.entries.iter().rev().take(count).cloned().collect()
    }

    /// Id and microseconds of the newest entry.
    pub fn last(&self) -> Option<(u64, u64)> {
        self.entries.back().map(|entry| (entry.id, entry.microseconds))
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn clear(&mut self) {
        self.entries.clear();
    }
}

/// The newest of all lanes' entries, newest first.
pub fn merged(lanes: impl IntoIterator<Item = Vec<Entry>>, count: usize) -> Vec<Entry> {
    let mut entries: Vec<Entry> = lanes.into_iter().flatten().collect();
    entries.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.id));
    entries.truncate(count);
    entries
}

#[cfg(test)]
mod tests {
    use ringlane_base::Millis;
    use ringlane_command::table;

    use super::*;

    fn push(log: &mut SlowLog, args: &[&[u8]], limit: usize) {
        let peer = "127.0.0.1:5".parse().expect("an address");
        let get = table::resolve(&[b"get", b"key"]).expect("a command");
        let ticks = 12 * clock::ticks_per_us();
        log.push(SlowCommand::new(get, args, Millis(7_999), ticks), &peer, b"me", limit);
    }

    #[test]
    fn the_log_keeps_the_newest_and_merges_by_id() {
        let (mut one, mut two) = (SlowLog::default(), SlowLog::default());
        for name in [&b"a"[..], b"b", b"c"] {
            push(&mut one, &[name], 2);
            push(&mut two, &[&[name, name].concat()], 2);
        }
        assert_eq!((one.len(), two.len()), (2, 2));
        let lanes = || [one.newest(9), two.newest(9)];
        let names = |count| -> Vec<Vec<u8>> {
            merged(lanes(), count).into_iter().map(|entry| entry.args[0].clone()).collect()
        };
        assert_eq!(names(9), [&b"cc"[..], b"c", b"bb", b"b"]);
        assert_eq!(names(1), [b"cc"]);
        let entry = &one.newest(1)[0];
        assert_eq!((entry.seconds, entry.microseconds), (7, 12));
        assert_eq!((&entry.client[..], &entry.name[..]), ("127.0.0.1:5", &b"me"[..]));
        push(&mut one, &[b"d"], 0);
        assert_eq!(one.len(), 0);
    }
}
