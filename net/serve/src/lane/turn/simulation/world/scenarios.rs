//! This module makes the moves that a `Scenario` adds to a world, and turns their outcomes into events of the history.

use std::collections::BTreeMap;

use ringlane_base::Database;
use ringlane_locks::CLAIMANTS_MAX;
use ringlane_resp::Value;
use ringlane_store::{Limits, Policy};

use super::{World, command};
use crate::lane::state::LaneState;
use crate::lane::turn::simulation::contention::Scenario;
use crate::lane::turn::simulation::history::Event;
use crate::lane::turn::simulation::model::{Call, Request, Word};

pub const PASSED: &str = "too many commands have passed those that wait for a slot";
/// The number of events in a round after which eviction stops, and the limit on cache checks in a round. `history`
/// supports at most 128 steps.
const EVICTIONS_MAX: usize = 16;
const CACHE_CHECKS_MAX: usize = 30;
/// The connection ids of synthetic events count down from this value.
const NO_CLIENT: usize = usize::MAX - 1;

impl World {
    /// Evicts on a lane, or gives it a turn without memory.
    pub(super) fn disturb(&mut self, lane: usize) {
        if self.scenario == Some(Scenario::Full) {
            let limits =
                Limits { bytes_max: Some(1), entries_max: None, policy: Policy::NoEviction };
            self.with_limits(lane, limits, |world| world.turn(lane));
        } else if self.events.len() < EVICTIONS_MAX && self.random.u8(..8) == 0 {
            self.evict(lane);
        }
    }

    pub(super) fn state(&mut self, lane: usize) -> &mut LaneState {
        &mut self.cluster.nodes[0].lanes[lane].state
    }

    fn with_limits(&mut self, lane: usize, limits: Limits, work: impl FnOnce(&mut Self)) {
        self.state(lane).store.set_limits(limits);
        self.state(lane).store.set_whole_limit(None);
        work(self);
        self.state(lane).budget.limits_set = None;
        self.state(lane).apply_budget();
    }

    /// Evicts all keys that the lane may evict. Each counts as a DEL at this moment.
    pub(super) fn evict(&mut self, lane: usize) {
        let exists = |state: &LaneState, name: &Word| {
            let key = state.store.key(Database(0), name.as_bytes());
            state.owns(key.slot) && state.store.exists(&key)
        };
        let mut keys = self.workload.strings().to_vec();
        keys.retain(|key| exists(self.state(lane), key));
        let limits =
            Limits { bytes_max: None, entries_max: Some(0), policy: Policy::AllkeysRandom };
        self.with_limits(lane, limits, |world| {
            world.state(lane).store.is_full();
        });
        keys.retain(|key| !exists(self.state(lane), key));
        self.state(lane).notify_key_changes();
        self.events.extend(keys.iter().map(|key| Event {
            connection: NO_CLIENT,
            request: command(&format!("DEL {key}")),
            sent_at: self.now,
            reply: Some((self.now, Value::Integer(1))),
        }));
    }

    pub(super) fn check_claimants(&mut self, lane: usize) -> Result<(), String> {
        let is_bounded = self.state(lane).tasks.locks.claimants_max() <= CLAIMANTS_MAX.get();
        if is_bounded { Ok(()) } else { Err(PASSED.to_owned()) }
    }

    /// Adds the only subscriber of a scenario, which may track keys.
    pub(super) fn add_tracker(&mut self) {
        let mut tracker = self.connect();
        if self.scenario == Some(Scenario::Tracking) {
            let mode = if self.random.bool() { " BCAST" } else { "" };
            tracker.queue(command("HELLO 3"));
            tracker.queue(command(&format!("CLIENT TRACKING ON{mode}")));
        }
        self.subscribers.push(tracker);
    }

    /// Has the tracking client read all keys, before a round begins.
    pub(super) fn fill_cache(&mut self) -> Result<(), String> {
        for key in self.workload.strings() {
            self.subscribers[0].queue(command(&format!("GET {key}")));
        }
        self.cache_checks = 0;
        self.run_until_idle()
    }

    /// Has the tracking client send an ECHO, after whose reply its cache must be up to date, and read a key again.
    pub(super) fn check_cache(&mut self) -> Result<(), String> {
        let (tracker, keys) = (&mut self.subscribers[0], self.workload.strings());
        self.now += 1;
        tracker.read(self.now)?;
        if tracker.is_done() && self.cache_checks < CACHE_CHECKS_MAX {
            self.cache_checks += 1;
            tracker.queue(command("ECHO now"));
            tracker.queue(command(&format!("GET {}", keys[self.random.usize(..keys.len())])));
            tracker.write(usize::MAX, self.now)?;
        }
        Ok(())
    }

    /// Drops the requests of a round that have changed nothing and say nothing about a key, and adds the reads that the
    /// tracking client could have made from its cache.
    pub(super) fn complete_events(&mut self, events: &mut Vec<Event>) {
        events.retain(|event| match (&event.reply, name_and_key(&event.request)) {
            (Some((_, Value::Error(text))), _) => !text.starts_with(b"OOM "),
            // INVALIDATE MATCH may miss a key that a command over several lanes creates only when it releases its
            // claim.
            (Some((_, Value::Integer(0))), Some(("INVALIDATE", _))) => false,
            _ => true,
        });
        if self.scenario == Some(Scenario::Tracking) {
            let tracker = &mut self.subscribers[0];
            let invalidations = std::mem::take(&mut tracker.invalidations);
            let reads = cached_reads(&tracker.take_events(), &invalidations);
            // Insert at the front, because the final read of all keys must stay the last event.
            events.splice(..0, reads);
        }
    }
}

fn name_and_key(request: &Request) -> Option<(&str, &Word)> {
    let Request::Single(Call::Command(words)) = request else { return None };
    Some((&words[0], words.get(1)?))
}

/// Returns a synthetic GET for each value that the client has cached. It is placed at the last ECHO that was answered
/// before the value's invalidation, when the value must still have been current.
fn cached_reads(events: &[Event], invalidations: &[(usize, Option<Vec<Word>>)]) -> Vec<Event> {
    let mut cache = BTreeMap::new();
    let mut reads = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        for (_, keys) in invalidations.iter().filter(|(before, _)| *before == position) {
            cache.retain(|key: &Word, _| keys.as_ref().is_some_and(|keys| !keys.contains(key)));
        }
        let Some((at, reply)) = &event.reply else { break };
        match name_and_key(&event.request) {
            Some(("GET", key)) => drop(cache.insert(key.clone(), (position, reply))),
            Some(("ECHO", _)) => reads.extend(cache.iter().map(|(key, (read_at, value))| {
                let (request, reply) =
                    (command(&format!("GET {key}")), Some((*at, (*value).clone())));
                (
                    *read_at,
                    Event {
                        connection: NO_CLIENT - read_at,
                        request,
                        sent_at: event.sent_at,
                        reply,
                    },
                )
            })),
            _ => {}
        }
    }
    reads.into_values().collect()
}
