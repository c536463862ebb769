//! This module lists the blocked commands of each key, by condition and then by age. One check therefore passes over all
//! commands that wait for the same thing.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlane_base::Millis;
use ringlane_command::blocking::{Condition, GroupRead, Met};
use ringlane_message::parcel::Named;
use ringlane_message::waits::Number;
use ringlane_store::types::StreamId;
use ringlane_store::{OwnedKey, Store};

use crate::wait::map::Map;

/// A position in the queue of a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub condition: Condition,
    pub number: Number,
}

impl Default for Position {
    fn default() -> Self {
        Self { condition: Condition::Change, number: 0 }
    }
}

impl Position {
    /// Returns the position behind the commands with this condition.
    pub fn behind(condition: Condition) -> Self {
        Self { condition, number: Number::MAX }
    }

    /// Returns the position behind all commands that must go on waiting if this condition is not met.
    pub fn behind_unmet(condition: Condition) -> Self {
        let is_read = matches!(condition, Condition::EntryAfter(_));
        Self::behind(if is_read { Condition::EntryAfter(StreamId::MAX) } else { condition })
    }
}

#[derive(Default)]
struct Queue {
    commands: BTreeSet<Position>,
    /// The number of commands that the removal of the key wakes.
    needing: usize,
    alarm: Option<Millis>,
}

#[derive(Default)]
pub struct KeyQueues {
    queues: Map<OwnedKey, Queue>,
    keys_needed: usize,
    /// The times at which conditions will be met although their keys do not change. A key has at most one.
    alarms: BTreeSet<(Millis, Named)>,
}

impl KeyQueues {
    pub fn keys(&self) -> usize {
        self.queues.len()
    }

    pub fn keys_needed(&self) -> usize {
        self.keys_needed
    }

    pub fn add(&mut self, key: &OwnedKey, position: Position) {
        let (queue, needs_key) = (self.queues.get_or_default(key), position.condition.needs_key());
        if queue.commands.insert(position) && needs_key {
            self.keys_needed += usize::from(queue.needing == 0);
            queue.needing += 1;
        }
    }

    /// Returns whether that was the key's last command. A command may name a key twice.
    pub fn remove(&mut self, key: &OwnedKey, position: &Position) -> bool {
        let Some(queue) = self.queues.get_mut(key) else { return false };
        if queue.commands.remove(position) && position.condition.needs_key() {
            queue.needing -= 1;
            self.keys_needed -= usize::from(queue.needing == 0);
        }
        let is_empty = queue.commands.is_empty();
        if is_empty && let Some(at) = self.queues.remove(key).and_then(|queue| queue.alarm) {
            self.alarms.remove(&(at, named(key)));
        }
        is_empty
    }

    pub fn numbers(&self, key: &OwnedKey) -> impl Iterator<Item = Number> {
        self.queues.get(key).into_iter().flat_map(|queue| &queue.commands).map(|it| it.number)
    }

    /// Returns the first command at or behind a position.
    pub fn first_from(&self, key: &OwnedKey, from: &Position) -> Option<&Position> {
        self.queues.get(key)?.commands.range(from..).next()
    }

    /// Returns the oldest command that would take what satisfies this condition, or None if nothing is taken.
    pub fn oldest_taker(
        &self,
        store: &mut Store,
        key: &OwnedKey,
        condition: &Condition,
    ) -> Option<Number> {
        let first = |condition| self.first_from(key, &Position { condition, number: 0 });
        match condition {
            Condition::Change | Condition::EntryAfter(_) => None,
            Condition::List | Condition::SortedSet => first(condition.clone()).map(|it| it.number),
            // The readers of a group compete whatever they claim.
            Condition::Group(group) => {
                let plain = Arc::new(GroupRead { name: group.name.clone(), claim_ms: None });
                let next =
                    |it: &&Position| self.first_from(key, &Position::behind(it.condition.clone()));
                std::iter::successors(first(Condition::Group(plain)), next)
                    .take_while(
                        |it| matches!(&it.condition, Condition::Group(it) if it.name == group.name),
                    )
                    .filter(|it| it.condition.check(store, &key.as_key()) == Met::Now)
                    .map(|it| it.number)
                    .min()
            }
        }
    }

    /// Has `take_alarm` return the key at this time, or earlier.
    pub fn set_alarm(&mut self, key: &OwnedKey, at: Millis) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        if queue.alarm.is_none_or(|before| at < before) {
            if let Some(before) = queue.alarm.replace(at) {
                self.alarms.remove(&(before, named(key)));
            }
            self.alarms.insert((at, named(key)));
        }
    }

    pub fn next_alarm(&self) -> Option<Millis> {
        self.alarms.first().map(|(at, _)| *at)
    }

    pub fn take_alarm(&mut self, store: &Store) -> Option<OwnedKey> {
        self.next_alarm().filter(|at| *at <= store.now().steady)?;
        let (_, (database, bytes)) = self.alarms.pop_first()?;
        let key = store.key(database, &bytes).into();
        self.queues.get_mut(&key).expect("an alarm ends with its queue").alarm = None;
        Some(key)
    }
}

fn named(key: &OwnedKey) -> Named {
    (key.database, key.bytes.clone())
}
