//! Simulates clients that write, read and pass tokens, and checks each read against what its kind promises. The value of
//! a key is the list of its writes.

use std::iter::once;

use fastrand::Rng;
use ringlane_base::Millis;
use ringlane_cluster_copies::fresh::{Reader, Reads, Route, Token};

use super::{KEYS, NODES, World};

const PIPELINE_MAX: usize = 3;

/// A number of writes for each key.
type Counts = [usize; KEYS.len()];

#[derive(Clone, Copy)]
struct Command {
    /// Commands are numbered in the order in which they were sent.
    number: usize,
    key: usize,
    is_write: bool,
    sent_at: Millis,
}

#[derive(Default)]
struct Client {
    node: usize,
    reader: Reader,
    waiting: Option<Command>,
    /// The commands that have been routed and have not run.
    running: Vec<(Command, Route)>,
    own_writes: Vec<Command>,
    /// What it has written or read, with everything that this depended on.
    seen: Counts,
    /// What the tokens that it was given stand for.
    told: Counts,
}

pub struct Clients {
    all: Vec<Client>,
    /// For each key, the time of each write and what it depended on.
    writes: [Vec<(Millis, Counts)>; KEYS.len()],
    commands: usize,
    replica_reads: usize,
}

fn raise(counts: &mut Counts, other: Counts) {
    *counts = std::array::from_fn(|key| counts[key].max(other[key]));
}

impl Clients {
    pub fn new(rng: &mut Rng) -> Self {
        let client = |number| {
            let reads = if number < NODES { Reads::Replica } else { Reads::Causal };
            let reader = Reader::new(reads, if rng.bool() { rng.u32(1..40) } else { 1000 });
            Client { node: number % NODES, reader, ..Client::default() }
        };
        let (writes, commands, replica_reads) = Default::default();
        Self { all: (0..2 * NODES).map(client).collect(), writes, commands, replica_reads }
    }

    pub fn replica_reads(&self) -> usize {
        self.replica_reads
    }

    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        let at = world.rng.usize(..self.all.len());
        match world.rng.u8(..20) {
            0 => self.pass_token(at, world),
            1..10 => self.route(at, world),
            _ => return self.run(at, world),
        }
        Ok(())
    }

    fn pass_token(&mut self, to: usize, world: &mut World) {
        let Client { node, seen, .. } = self.all[world.rng.usize(..self.all.len())];
        let token = Token::new(node as u64, false, &world.freshness_tables[node]);
        let client = &mut self.all[to];
        if client.running.is_empty() && client.waiting.is_none() {
            client.reader.read_after(
                token,
                client.node as u64,
                &world.freshness_tables[client.node],
            );
            raise(&mut client.told, seen);
            raise(&mut client.seen, seen);
        }
    }

    fn route(&mut self, at: usize, world: &mut World) {
        let client = &mut self.all[at];
        if client.running.len() == PIPELINE_MAX {
            return;
        }
        self.commands += 1;
        let (key, is_write) = (world.rng.usize(..KEYS.len()), world.rng.u8(..8) == 0);
        let new = Command { number: self.commands, key, is_write, sent_at: world.now };
        let command = client.waiting.take().unwrap_or(new);
        let (node, is_owed) = (client.node, !client.running.is_empty());
        let (freshness, asker) =
            (&world.freshness_tables[node], world.member(node, command.key).lane);
        let route = if command.is_write {
            client.reader.route_write(is_owed)
        } else {
            let source =
                (world.primary(command.key) != Some(node)).then(|| world.source(node, command.key));
            freshness.note_read(asker);
            client.reader.route_read(once(source), is_owed, freshness, world.clock(node))
        };
        if let Route::AwaitFresh { floor, .. } = route {
            freshness.want(asker, floor);
        }
        match route {
            Route::Primary | Route::Replica => {
                client.running.push((command, route));
                client.own_writes.extend(command.is_write.then_some(command));
            }
            Route::AwaitReplies | Route::AwaitFresh { .. } => client.waiting = Some(command),
        }
    }

    /// Runs the next command that went to a primary, or the next that went to a replica.
    fn run(&mut self, at: usize, world: &mut World) -> Result<(), String> {
        let client = &mut self.all[at];
        let route = if world.rng.bool() { Route::Primary } else { Route::Replica };
        let Some(place) = client.running.iter().position(|it| it.1 == route) else { return Ok(()) };
        let key = client.running[place].0.key;
        let is_local = route == Route::Replica
            && world.freshness_tables[client.node].is_readable(world.source(client.node, key));
        let Some(node) = is_local.then_some(client.node).or(world.primary(key)) else {
            return Ok(());
        };
        let ((command, _), writes) = (client.running.remove(place), &mut self.writes[key]);
        if command.is_write {
            world.write(node, key, command.number);
            client.seen[key] = writes.len() + 1;
            writes.push((world.now, client.seen));
            return Ok(());
        }
        let value = world.read(node, key);
        if let Some(fault) = client.fault(command, &value, writes.get(value.len()).map(|it| it.0)) {
            return Err(format!("a read at node {node} {fault}"));
        }
        raise(&mut client.seen, writes[..value.len()].last().map_or_default(|it| it.1));
        self.replica_reads += usize::from(is_local);
        Ok(())
    }
}

impl Client {
    /// `missed_at` is the time of the first write that the value lacks.
    fn fault(
        &self,
        read: Command,
        value: &[usize],
        missed_at: Option<Millis>,
    ) -> Option<&'static str> {
        let mut own = self.own_writes.iter().filter(|write| write.key == read.key);
        if own.any(|write| value.contains(&write.number) != (write.number < read.number)) {
            Some("is out of order with a write of its own connection")
        } else if missed_at
            .is_some_and(|at| at.plus(self.reader.lag_ms_max().into()) < read.sent_at)
        {
            Some("exceeds its maximum lag")
        } else if value.len() < self.told[read.key] {
            Some("misses a write that its token stands for")
        } else if self.reader.reads() == Reads::Causal && value.len() < self.seen[read.key] {
            Some("misses a write that an earlier read depended on")
        } else {
            None
        }
    }
}
