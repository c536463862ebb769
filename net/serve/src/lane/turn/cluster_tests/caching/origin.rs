//! This file simulates a database behind the cache. It takes calls in any order, and some only after they have timed
//! out.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use ringlane_hooks::rule::{Rule, holds};
use ringlane_store::Stamp;

use crate::lane::turn::harness::Nodes;
use crate::shared::origins::{OriginAction, OriginAnswer, OriginJob};

#[derive(Clone)]
struct Write {
    key: Vec<u8>,
    version: Stamp,
    value: Bytes,
}

#[derive(Default)]
pub struct Origin {
    rows: BTreeMap<Vec<u8>, Write>,
    /// The calls in progress, each with its node, and with its answer once it has run.
    calls: Vec<(usize, OriginJob, Option<OriginAnswer>)>,
    /// The writes that have timed out and are still on their way.
    late: Vec<Write>,
    /// Every write that has been stored or ignored.
    taken: Vec<Write>,
}

impl Origin {
    pub fn value(&self, key: &[u8]) -> Option<&Bytes> {
        self.rows.get(key).map(|row| &row.value)
    }

    /// The values of a key that the origin's current value has superseded. `None` stands for the key's initial absence.
    pub fn replaced(&self, key: &[u8]) -> Vec<Option<&[u8]>> {
        let Some(row) = self.rows.get(key) else { return Vec::new() };
        let older = self.taken.iter().filter(|it| it.key == key && it.version < row.version);
        older.map(|it| Some(&it.value[..])).chain([None]).collect()
    }

    /// Runs or answers one call.
    pub fn step(&mut self, nodes: &mut Nodes, random: &mut Rng) {
        for (at, node) in nodes.nodes.iter().enumerate() {
            self.calls.extend(node.shared.origins[0].jobs().try_iter().map(|job| (at, job, None)));
        }
        let Some(at) = random.choice(0..self.calls.len()) else { return };
        let (node, job, answer) = self.calls.swap_remove(at);
        if let Some(answer) = answer {
            let lane = &mut nodes.nodes[node].lanes[job.lane.index()];
            lane.state.storage.caching.on_origin_answer(Box::new((job, answer)));
        } else {
            let answer = self.run(&job, random);
            self.calls.push((node, job, Some(answer)));
        }
    }

    fn run(&mut self, job: &OriginJob, random: &mut Rng) -> OriginAnswer {
        let key = job.key.bytes.to_vec();
        match &job.action {
            OriginAction::Load => self.value(&key).map_or(OriginAnswer::Absent, |value| {
                OriginAnswer::Loaded { value: value.clone(), ttl_ms: Some(500), tags: Vec::new() }
            }),
            OriginAction::Store(value) => {
                let write = Write { key, version: job.stamp, value: value.clone() };
                // At most one call for each key fails, which bounds the time until all writes are delivered.
                if random.u8(..4) == 0 && self.late.iter().all(|it| it.key != write.key) {
                    self.late.push(write);
                    return OriginAnswer::Failed("timeout".to_owned());
                }
                self.store(write);
                OriginAnswer::Delivered
            }
            OriginAction::Delete => panic!("no client has deleted a row"),
        }
    }

    pub fn store_late_writes(&mut self) {
        while let Some(write) = self.late.pop() {
            self.store(write);
        }
    }

    fn store(&mut self, write: Write) {
        self.taken.push(write.clone());
        let is_newer = self.rows.get(&write.key).is_none_or(|row| row.version < write.version);
        if is_newer || !holds(Rule::OriginComparesVersions) {
            self.rows.insert(write.key.clone(), write);
        }
    }
}
