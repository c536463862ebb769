//! Applies long groups over many turns, so that a replica keeps its lease and its links meanwhile. Whatever else concerns
//! the data of their rows waits behind them, in order, and so does a promotion.
//!
//! The journal and the primary take a group as applied once it has arrived. So while anything waits here, its row is not
//! read, and the lane copies no keys for the disk.

use std::collections::{BTreeMap, VecDeque};

use ringlane_base::Shard;
use ringlane_store::{GroupCursor, Store, is_mostly_long_strings};

use crate::{Group, SLICE_BYTES};

/// The bytes of a long group that one turn applies, which are about a thousand short elements.
const TURN_BYTES: usize = 8 << 10;
/// A group is long if it needs more turns than this.
const TURNS_AT_ONCE_MAX: usize = 128;

/// What waits for its turn.
pub enum Task<T> {
    Long { group: Group, cursor: GroupCursor, may_lack: bool },
    Other(T),
}

/// What the caller has to do.
pub enum Due<T> {
    /// A slice did not fit the row's data.
    Misfit,
    Other(T),
}

pub struct LongGroups<T> {
    turn_bytes: usize,
    /// The tasks, each with its row and the length of its changes.
    queue: VecDeque<(Shard, usize, Task<T>)>,
    /// The number of tasks of each row that has any.
    rows: BTreeMap<Shard, usize>,
    bytes: usize,
    /// The bytes that `next` may still apply or return.
    credit: usize,
}

impl<T> Default for LongGroups<T> {
    fn default() -> Self {
        Self {
            turn_bytes: TURN_BYTES,
            queue: VecDeque::new(),
            rows: BTreeMap::new(),
            bytes: 0,
            credit: 0,
        }
    }
}

impl<T> LongGroups<T> {
    /// Scales the slices like those of a full sync.
    pub fn set_slice_bytes(&mut self, bytes: usize) {
        self.turn_bytes = (TURN_BYTES * bytes).div_ceil(SLICE_BYTES);
    }

    /// Long strings are only copied, which slices would not make shorter.
    #[inline]
    pub fn is_long(&self, group: &Group) -> bool {
        group.bytes.len() > self.turn_bytes * TURNS_AT_ONCE_MAX
            && !is_mostly_long_strings(&group.bytes)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    #[inline]
    pub fn holds(&self, row: Shard) -> bool {
        !self.is_empty() && self.rows.contains_key(&row)
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a task with `bytes` of changes. The next turn does more work for it, so that the queue shrinks under any load.
    /// A long group is exempt from that until more than `bytes_max` wait behind the first task.
    pub fn push(&mut self, row: Shard, task: Task<T>, bytes: usize, bytes_max: usize) {
        let waiting = self.bytes - self.queue.front().map_or(0, |(_, bytes, _)| *bytes);
        self.credit = self.credit.saturating_add(match task {
            Task::Other(_) => 2 * bytes,
            Task::Long { .. } if waiting > bytes_max => bytes,
            Task::Long { .. } => 0,
        });
        self.bytes += bytes;
        *self.rows.entry(row).or_default() += 1;
        self.queue.push_back((row, bytes, task));
    }

    /// Lets `next` do the work of one turn.
    pub fn allow_turn(&mut self) {
        self.credit = self.credit.saturating_add(self.turn_bytes);
    }

    /// Lets `next` empty the queue.
    pub fn allow_all(&mut self) {
        self.credit = usize::MAX;
    }

    pub fn clear(&mut self) {
        *self = Self { turn_bytes: self.turn_bytes, ..Self::default() };
    }

    /// Applies slices until something is due. Returns None when the allowed work is done.
    pub fn next(&mut self, store: &mut Store) -> Option<(Shard, Due<T>)> {
        while self.credit > 0 {
            let Some((row, bytes, task)) = self.queue.front_mut() else { break };
            let row = *row;
            if let Task::Long { group, cursor, may_lack } = task {
                self.credit = self.credit.saturating_sub(self.turn_bytes);
                let fits = cursor.advance(store, &group.bytes, group.made_at, self.turn_bytes);
                let is_misfit = fits.is_err() && !*may_lack;
                // One report is enough.
                *may_lack |= is_misfit;
                if cursor.is_done() {
                    self.pop();
                }
                if is_misfit {
                    return Some((row, Due::Misfit));
                }
            } else {
                self.credit = self.credit.saturating_sub(*bytes);
                let Task::Other(other) = self.pop() else { unreachable!("it is not a long group") };
                return Some((row, Due::Other(other)));
            }
        }
        self.credit = 0;
        None
    }

    fn pop(&mut self) -> Task<T> {
        let (row, bytes, task) = self.queue.pop_front().expect("the caller has seen it");
        self.bytes -= bytes;
        let count = self.rows.get_mut(&row).expect("each task is counted");
        *count -= 1;
        if *count == 0 {
            self.rows.remove(&row);
        }
        if self.queue.is_empty() {
            self.queue = VecDeque::new();
        }
        task
    }
}
