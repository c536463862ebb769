//! These races are too rare for random moves, so their moves are written out. Each needs a world with the keys of
//! `contention`. It fails if the replies fit no order, or if the replica ends with other values than the primary.

use ringlane_base::{Database, KeyHash, Slot};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::clock;
use ringlane_message::mailer::MAILBOX_BLOCKS_MAX;
use ringlane_message::slots::Release;
use ringlane_store::Key;

use super::{World, command};
use crate::lane::turn::simulation::client::Client;
use crate::lane::turn::simulation::model::{Call, Model, Request};
use crate::lane::turn::simulation::workload::words;
use crate::lane::turn::simulation::{history, replica};
use crate::multi::coordinator::grants::send_grants;

/// The number of turns that is enough for a lane to process all its input.
const TURNS: usize = 8;
/// The lane of the clients and of the keys with the tag `b`. Those with the tag `a` are on the last lane.
const FIRST: usize = 0;

impl World {
    /// In the same turn, a lane runs a SET of a key and grants an MSET's claim on that key.
    pub fn write_before_grant(mut self) -> Result<(), String> {
        replica::attach(&mut self.cluster);
        self.run_until_idle()?;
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
                lane.send_blocks();
            }
        }
        self.turns(FIRST);
        self.compare_replica()
    }

    /// A full sync waits for a slot in which two MSETs claim different keys. Both already have their positions in the
    /// stream when the first releases its claim.
    pub fn copy_between_releases(mut self) -> Result<(), String> {
        self.run_until_idle()?;
        self.send("MSET {b}s0 old {a}s0 old {a}s1 old")?;
        self.run_until_idle()?;
        // This pin stands in for earlier commands, and ends when the slot's last claim is released.
        self.state(self.last()).store.pin(Slot::of(b"a"));
        replica::attach(&mut self.cluster);
        self.turn_all();
        self.send("MSET {b}s0 new {a}s0 new")?;
        self.send("MSET {b}s1 new {a}s1 new")?;
        self.turns(self.last());
        self.turns(FIRST);
        self.compare_replica()
    }

    /// A key expires while the message that writes an MSET's value and releases its claim is in flight. Another client
    /// stops watching that key meanwhile.
    pub fn unwatch_before_release(mut self) -> Result<(), String> {
        replica::attach(&mut self.cluster);
        self.run_until_idle()?;
        for line in ["SET {a}s0 old PX 3600000", "WATCH {a}s0"] {
            self.send(line)?;
            self.run_until_idle()?;
        }
        self.send("MSET {b}s0 new {a}s0 new")?;
        self.turns(self.last());
        self.turns(FIRST);
        let mut later = clock::now();
        (later.wall, later.steady) = (later.wall.plus(7_200_000), later.steady.plus(7_200_000));
        let state = self.state(self.last());
        state.store.begin_turn(later);
        for watch in state.watchers.watches.ids_with(|_| true) {
            state.unwatch(watch);
        }
        self.compare_replica()
    }

    /// Each of two transactions writes the key that the other watches.
    pub fn watch_each_other(mut self) -> Result<(), String> {
        self.send("WATCH {a}s0")?;
        self.send("WATCH {a}s1")?;
        self.run_until_idle()?;
        for (client, lines) in
            [(0, ["SET {b}s0 x", "SET {a}s1 x"]), (1, ["SET {b}s1 y", "SET {a}s0 y"])]
        {
            self.send_from(client, transaction(lines))?;
        }
        self.turns(self.last());
        self.check_history()
    }

    /// A transaction and an MSET claim different keys of one slot. The lane evicts after the MSET has released its
    /// claim.
    pub fn evict_between_releases(self) -> Result<(), String> {
        self.beside_waiting_transaction(|world| {
            world.pass_through_slot()?;
            world.evict(FIRST);
            Ok(())
        })
    }

    /// A key is invalidated while a transaction claims it. MSETs meanwhile claim and release another key of its slot.
    pub fn invalidate_before_releases(self) -> Result<(), String> {
        self.beside_waiting_transaction(|world| {
            world.send("INVALIDATE MATCH {b}s1")?;
            world.turn_all();
            // The invalidation waits for one release of a claim before it looks for keys, and for another before it
            // removes this one.
            world.pass_through_slot()?;
            world.pass_through_slot()
        })
    }

    /// A client has seen the later write of a pipeline, while the earlier one still waits for space in a mailbox.
    pub fn read_behind_full_mailbox(mut self) -> Result<(), String> {
        self.send("GET {a}s1")?;
        for line in
            ["GET {a}s1"; MAILBOX_BLOCKS_MAX].into_iter().chain(["SET {a}s0 data", "SET {b}s0 job"])
        {
            self.send_from(0, command(line))?;
        }
        self.send("GET {b}s0")?;
        self.clients[1].read(self.now)?;
        self.send_at_last(command("GET {a}s0"))?;
        self.check_history()
    }

    /// A write to two slots of one lane waits for one of them, and then both are read.
    pub fn read_beside_waiting_write(mut self) -> Result<(), String> {
        let slot = Slot::of(b"b");
        self.state(FIRST).tasks.locks.take(slot);
        self.send("MSET {b}s0 x {f}s0 x")?;
        self.send("MGET {b}s0 {f}s0 {a}s0")?;
        self.state(FIRST).on_release(Release { slots: vec![slot], ..Release::default() });
        self.check_history()
    }

    /// A pipeline unblocks a BLMOVE between two lanes, and then looks for the element in both lists.
    pub fn read_around_move(mut self) -> Result<(), String> {
        self.send("BLMOVE {a}l {b}l LEFT RIGHT 0")?;
        self.run_until_idle()?;
        self.send("RPUSH {a}l x")?;
        for line in ["LRANGE {a}l 0 -1", "LRANGE {b}l 0 -1"] {
            self.send_from(1, command(line))?;
        }
        self.check_history()
    }

    /// Two transactions write one key and publish. The second runs on the lane that orders the channel's messages,
    /// after the first has released the key but before the first's message is published.
    pub fn publish_behind_release(mut self) -> Result<(), String> {
        self.add_subscribers();
        self.send("GET {b}s0")?;
        self.run_until_idle()?;
        self.send_at_last(transaction(["APPEND {b}s0 1", "PUBLISH foo 1"]))?;
        self.send_from(0, transaction(["APPEND {b}s0 2", "PUBLISH foo 2"]))?;
        self.check_history()
    }

    /// One pipeline reads a hot key of another lane twice, writes it, and reads it again.
    pub fn write_between_shared_reads(mut self) -> Result<(), String> {
        self.send("SET {a}s0 old")?;
        self.run_until_idle()?;
        // A jump of the clock may split the pipeline, so there are several.
        for number in 0..12 {
            let (state, bytes) = (self.state(FIRST), b"{a}s0");
            let hash = KeyHash::of(state.store.hash_seed(), bytes);
            let key = Key { bytes, slot: Slot::of(bytes), hash, database: Database(0) };
            state.storage.caching.hot_copies().shared.add(&key);
            for line in ["GET {a}s0", "GET {a}s0", &format!("SET {{a}}s0 new{number}")] {
                self.clients[0].queue(command(line));
            }
            self.send_from(0, command("GET {a}s0"))?;
            self.run_until_idle()?;
        }
        self.check_history()
    }

    /// Sends a request from a new client of the last lane, and runs only that lane.
    fn send_at_last(&mut self, request: Request) -> Result<(), String> {
        let mut client = self.connect_to(self.last());
        self.now += 1;
        client.queue(request);
        client.write(usize::MAX, self.now)?;
        self.clients.push(client);
        self.turns(self.last());
        Ok(())
    }

    /// Makes some moves while a transaction has the value of `{b}s1` and waits for the last lane.
    fn beside_waiting_transaction(
        mut self,
        moves: fn(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.send("SET {b}s1 old")?;
        self.run_until_idle()?;
        let slot = Slot::of(b"a");
        self.state(self.last()).tasks.locks.take(slot);
        self.send_from(0, transaction(["APPEND {b}s1 x", "APPEND {a}s1 x"]))?;
        self.turn_all();
        moves(&mut self)?;
        self.state(self.last()).on_release(Release { slots: vec![slot], ..Release::default() });
        self.check_history()
    }

    /// Has an MSET claim and release another key in the slot of `{b}s1`.
    fn pass_through_slot(&mut self) -> Result<(), String> {
        self.send("MSET {b}s0 y {d}s0 y")?;
        self.turn_all();
        Ok(())
    }

    /// Runs turns on all lanes and the replica, without waiting for them to become idle.
    fn turn_all(&mut self) {
        for _ in 0..TURNS {
            self.now += 1;
            (FIRST..=self.last()).for_each(|lane| self.turns(lane));
            self.move_replica();
        }
    }

    fn last(&self) -> usize {
        self.cluster.nodes[0].lanes.len() - 1
    }

    fn turns(&mut self, lane: usize) {
        (0..TURNS).for_each(|_| self.turn(lane));
    }

    /// Sends a command from a new client of the first lane, and runs only that lane.
    fn send(&mut self, line: &str) -> Result<(), String> {
        let client = self.connect_to(FIRST);
        self.clients.push(client);
        self.send_from(self.clients.len() - 1, command(line))
    }

    fn send_from(&mut self, client: usize, request: Request) -> Result<(), String> {
        self.now += 1;
        self.clients[client].queue(request);
        self.clients[client].write(usize::MAX, self.now)?;
        self.turns(FIRST);
        Ok(())
    }

    fn check_history(&mut self) -> Result<(), String> {
        self.run_until_idle()?;
        let snapshot = self.ask(self.workload.snapshot())?;
        self.events.extend(self.clients.iter_mut().flat_map(Client::take_events).chain([snapshot]));
        let messages = self.subscribers.first().map_or(&[][..], |it| &it.messages);
        history::check(&Model::default(), &self.events, history::Guarantee::OneServer, messages)
            .map(drop)
    }

    fn compare_replica(&mut self) -> Result<(), String> {
        self.run_until_idle()?;
        let snapshot = self.ask(self.workload.snapshot())?;
        self.add_replica_states(&mut vec![snapshot])
    }
}

fn transaction(lines: [&str; 2]) -> Request {
    Request::Transaction(lines.map(|line| Call::Command(words(line))).into())
}
