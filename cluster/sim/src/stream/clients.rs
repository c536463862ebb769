//! Simulates clients whose commands and transactions run on the lanes of the primary, one step at a time, and checks
//! what a successor has of them.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use ringlane_base::Slot;
use ringlane_cluster_copies::stream::StreamTicket;

use super::node::{Lane, Node};

pub const KEYS: u8 = 12;
const CLIENTS: usize = 4;

/// A command or transaction, which appends its own index to its keys.
struct Write {
    keys: Vec<u8>,
    /// The previous write of its client, and the writes that it found in its keys.
    depends_on: Vec<usize>,
    is_confirmed: bool,
}

#[derive(Clone, Copy)]
enum Stage {
    /// Locks, and then writes, the key at this position.
    Lock(usize),
    Write(usize),
    /// The coordinator on this lane releases the locks and replies.
    Finish(usize),
}

#[derive(Default)]
pub struct Clients {
    writes: Vec<Write>,
    /// The last write of each client, with its stage while it runs.
    last: [Option<(usize, Option<Stage>)>; CLIENTS],
    locked: BTreeSet<u8>,
    releases: Vec<(u8, Option<StreamTicket>)>,
}

impl Clients {
    pub fn count(&self) -> usize {
        self.writes.len()
    }

    pub fn are_idle(&self) -> bool {
        self.releases.is_empty() && self.last.iter().flatten().all(|(_, stage)| stage.is_none())
    }

    /// Runs some steps on a lane of the primary. `may_begin` allows new commands.
    pub fn run(&mut self, node: &mut Node, lane: usize, may_begin: bool, rng: &mut Rng) {
        let arrived =
            self.releases.extract_if(.., |(key, _)| node.lane_of(*key) == lane && rng.bool());
        for (key, ticket) in arrived.collect::<Vec<_>>() {
            let Lane { stream, store, .. } = &mut node.lanes[lane];
            stream.release(&[Slot::of(&[key])], ticket, store);
            self.locked.remove(&key);
        }
        while let Some((write, is_kept)) = node.lanes[lane].stream.take_confirmed() {
            self.writes[write as usize].is_confirmed = is_kept;
        }
        for client in 0..CLIENTS {
            self.last[client] = match self.last[client] {
                Some((write, Some(stage))) => {
                    Some((write, self.advance(write, stage, node, lane, rng)))
                }
                last if may_begin && node.lanes[lane].stream.is_open() => {
                    let keys: BTreeSet<u8> = (0..rng.u8(1..4)).map(|_| rng.u8(..KEYS)).collect();
                    let depends_on = Vec::from_iter(last.map(|(write, _)| write));
                    self.writes.push(Write {
                        keys: keys.into_iter().collect(),
                        depends_on,
                        is_confirmed: false,
                    });
                    Some((self.writes.len() - 1, Some(Stage::Lock(0))))
                }
                last => last,
            };
        }
    }

    fn advance(
        &mut self,
        write: usize,
        stage: Stage,
        node: &mut Node,
        lane: usize,
        rng: &mut Rng,
    ) -> Option<Stage> {
        let keys = self.writes[write].keys.clone();
        let is_last = |at: usize| at + 1 == keys.len();
        match stage {
            Stage::Lock(at)
                if node.lane_of(keys[at]) == lane && !self.locked.contains(&keys[at]) =>
            {
                if keys.len() == 1 {
                    self.append(write, keys[0], node);
                    return None;
                }
                let Lane { stream, store, .. } = &mut node.lanes[lane];
                stream.hold(&[Slot::of(&[keys[at]])], false, store);
                self.locked.insert(keys[at]);
                Some(if is_last(at) { Stage::Write(0) } else { Stage::Lock(at + 1) })
            }
            Stage::Write(at) if node.lane_of(keys[at]) == lane => {
                self.append(write, keys[at], node);
                Some(if is_last(at) {
                    Stage::Finish(rng.usize(..node.lanes.len()))
                } else {
                    Stage::Write(at + 1)
                })
            }
            Stage::Finish(coordinator) if coordinator == lane => {
                let Lane { stream, store, .. } = &mut node.lanes[lane];
                let ticket = stream.draw(keys.len(), store);
                self.releases.extend(keys.iter().map(|key| (*key, ticket)));
                stream.confirm(write as u64, rng.bool(), store);
                None
            }
            Stage::Lock(_) | Stage::Write(_) | Stage::Finish(_) => Some(stage),
        }
    }

    fn append(&mut self, write: usize, key: u8, node: &mut Node) {
        self.writes[write].depends_on.extend(node.writes_of(key).last());
        node.append(key, write);
    }

    /// Checks the data of a node that begins to serve, and reconnects the clients. `is_planned` means that the previous
    /// primary has handed over, so that no write may be missing.
    pub fn move_to(&mut self, node: &mut Node, is_planned: bool) -> Result<(), String> {
        (self.last, self.locked, self.releases) = Default::default();
        self.check(node, |write| write.is_confirmed || is_planned)
    }

    /// Checks the data of a replica whose lanes have applied all that it has received.
    pub fn check_replica(&self, node: &mut Node) -> Result<(), String> {
        self.check(node, |_| false)
    }

    fn check(&self, node: &mut Node, is_required: impl Fn(&Write) -> bool) -> Result<(), String> {
        let mut found: BTreeMap<usize, usize> = BTreeMap::new();
        for write in (0..KEYS).flat_map(|key| node.writes_of(key)) {
            *found.entry(write).or_default() += 1;
        }
        for (index, write) in self.writes.iter().enumerate() {
            let fault = match found.get(&index) {
                Some(count) if *count != write.keys.len() => "is half applied",
                Some(_) if !write.depends_on.iter().all(|it| found.contains_key(it)) => {
                    "lacks an earlier write"
                }
                None if is_required(write) => "is lost",
                Some(_) | None => continue,
            };
            return Err(format!("write {index} {fault}"));
        }
        Ok(())
    }
}
