//! These races between a release and the stream are too rare for random moves, so their moves are written out. Each needs
//! a world with a replica and the keys of `contention`, and fails if the replica ends with other values than the primary.

use ringlane_base::Slot;

use super::{World, command};
use crate::io::clock;
use crate::lane::turn::simulation::replica;
use crate::multi::coordinator::grants::send_grants;
use crate::rule::{self, Rule};

/// So many turns take a lane through all that has reached it.
const TURNS: usize = 8;
/// The lane of the clients and of the keys with the tag `b`. Those with the tag `a` are on the last lane.
const FIRST: usize = 0;

impl World {
    /// A lane writes a key and grants it in the same turn.
    pub fn write_before_grant(mut self) -> Result<(), String> {
        replica::attach(&mut self.cluster);
        self.come_to_rest()?;
        self.send("SET {a}s0 first")?;
        self.send("MSET {b}s0 second {a}s0 second")?;
        if rule::holds(Rule::NumberBeforeGrant) {
            self.turns(self.last());
        } else {
            let last = self.last();
            let lane = &mut self.cluster.nodes[0].lanes[last];
            for _ in 0..TURNS {
                lane.clock.begin();
                lane.serve();
                send_grants(&mut lane.state);
                lane.send_parcels();
            }
        }
        self.turns(FIRST);
        self.compare_replica()
    }

    /// A full sync waits for a slot that two commands share. Both have their numbers when the first releases it.
    pub fn copy_between_releases(mut self) -> Result<(), String> {
        self.come_to_rest()?;
        self.send("MSET {b}s0 old {a}s0 old {a}s1 old")?;
        self.come_to_rest()?;
        // This stands for earlier commands, and ends with the last release.
        self.state(self.last()).store.pin(Slot::of(b"a"));
        replica::attach(&mut self.cluster);
        for _ in 0..TURNS {
            (FIRST..=self.last()).for_each(|lane| self.turns(lane));
            self.move_replica();
        }
        self.send("MSET {b}s0 new {a}s0 new")?;
        self.send("MSET {b}s1 new {a}s1 new")?;
        self.turns(self.last());
        self.turns(FIRST);
        self.compare_replica()
    }

    /// A key expires while the release of an MSET is on its way to it, and another client stops watching that key.
    pub fn unwatch_before_release(mut self) -> Result<(), String> {
        replica::attach(&mut self.cluster);
        self.come_to_rest()?;
        for line in ["SET {a}s0 old PX 3600000", "WATCH {a}s0"] {
            self.send(line)?;
            self.come_to_rest()?;
        }
        self.send("MSET {b}s0 new {a}s0 new")?;
        self.turns(self.last());
        self.turns(FIRST);
        let mut later = clock::now();
        (later.wall, later.steady) = (later.wall.plus(7_200_000), later.steady.plus(7_200_000));
        let state = self.state(self.last());
        state.store.begin_turn(later);
        for watch in state.watches.ids() {
            state.unwatch(watch);
        }
        self.compare_replica()
    }

    fn last(&self) -> usize {
        self.cluster.nodes[0].lanes.len() - 1
    }

    fn turns(&mut self, lane: usize) {
        (0..TURNS).for_each(|_| self.turn(lane));
    }

    /// Has a new client send a command, which only its own lane works on.
    fn send(&mut self, line: &str) -> Result<(), String> {
        let mut client = self.connect_to(FIRST);
        client.queue(command(line));
        client.write(usize::MAX, self.now)?;
        self.clients.push(client);
        self.turns(FIRST);
        Ok(())
    }

    fn compare_replica(&mut self) -> Result<(), String> {
        self.come_to_rest()?;
        let snapshot = self.ask(self.workload.snapshot())?;
        self.add_replica_states(&mut vec![snapshot])
    }
}
