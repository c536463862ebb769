//! These tests interleave the lanes of three nodes by a seed, with tiny limits, while clients write, wait, subscribe
//! and cache. `RINGLANE_SEED` replays one seed, and `RINGLANE_SEEDS` sets their number.

use ringlane_cluster_core::capacity::links::are_shared;
use ringlane_cluster_core::interface::Carries;

use super::world::World;
use crate::lane::turn::harness::member;

/// Enough seeds to include seed 12, in which the publisher's lane has too many connections.
const SEEDS: u64 = 13;
const ROUNDS: usize = 120;
const STEPS_PER_ROUND: usize = 25;
const WRITERS: usize = 8;
/// The lane counts of each cluster. The node with more lanes has the lower id or the higher id, or the counts are
/// equal. Each cluster also has two nodes with direct links.
const LANES: [[u16; 3]; 3] = [[6, 3, 5], [3, 5, 6], [5, 2, 5]];

/// A client that appends rising numbers to lists on a few lanes.
struct Writer {
    client: usize,
    keys: Vec<String>,
    /// The index of the key to which each number was appended.
    sent: Vec<usize>,
}

impl Writer {
    fn new(world: &mut World, number: usize) -> Self {
        let (at, owners) = (world.any_member(), [(); 4].map(|()| world.any_member()));
        let keys = owners.iter().enumerate();
        let keys = keys.map(|(key, owner)| world.key_at(*owner, &format!("{number}:{key}")));
        Self { keys: keys.collect(), client: world.client(at), sent: Vec::new() }
    }

    fn write(&mut self, world: &mut World) {
        let key = world.random.usize(..self.keys.len());
        let width = if world.random.u8(..12) == 0 { world.random.usize(..900) } else { 0 };
        world.send(self.client, &format!("RPUSH {} {:0width$}", self.keys[key], self.sent.len()));
        self.sent.push(key);
    }

    /// Checks that each write has one reply, and has run in order and at most once. Returns how many got UNKNOWN.
    fn check(&self, world: &mut World) -> usize {
        let replies = world.read_replies(self.client);
        assert_eq!(replies.len(), self.sent.len(), "{replies:?}");
        let is_unknown = |number: usize| replies[number].starts_with("-UNKNOWN");
        for (key, name) in self.keys.iter().enumerate() {
            world.send(self.client, &format!("LRANGE {name} 0 -1"));
            world.run_until_idle();
            let lines = world.read_replies(self.client);
            let stored: Vec<usize> = lines.iter().filter_map(|it| it.parse().ok()).collect();
            assert!(lines[0].starts_with('*') && stored.is_sorted_by(|a, b| a < b), "{lines:?}");
            for number in
                (0..self.sent.len()).filter(|it| self.sent[*it] == key && !is_unknown(*it))
            {
                let length = stored.iter().position(|it| *it == number).map_or(0, |at| at + 1);
                assert_eq!(replies[number], format!(":{length}"));
            }
        }
        (0..replies.len()).filter(|number| is_unknown(*number)).count()
    }
}

fn for_each_seed(run: impl Fn(u64, &[u16])) {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let all = 0..number("RINGLANE_SEEDS").unwrap_or(SEEDS);
    for seed in number("RINGLANE_SEED").map_or(all, |seed| seed..seed + 1) {
        println!("RINGLANE_SEED={seed}");
        run(seed, &LANES[seed as usize % LANES.len()]);
    }
}

/// Runs the writers, and `disturb` before each round. Returns how many writes have got UNKNOWN.
fn run_writers(world: &mut World, mut disturb: impl FnMut(&mut World, usize)) -> usize {
    let mut writers: Vec<Writer> = (0..WRITERS).map(|it| Writer::new(world, it)).collect();
    for round in 0..ROUNDS {
        disturb(world, round);
        let writer = world.random.usize(..WRITERS);
        for _ in 0..world.random.usize(1..4) {
            writers[writer].write(world);
        }
        world.move_bytes_of_clients();
        (0..STEPS_PER_ROUND).for_each(|_| world.step());
        if round % 8 == 0 {
            world.tick(20);
        }
    }
    world.run_until_idle();
    // A direct link that was closed by agreement ends after three silent seconds.
    world.pass(4500);
    writers.iter().map(|writer| writer.check(world)).sum()
}

fn assert_links_are_shared(world: &mut World, lanes: &[u16]) {
    for pair in [[0, 1], [0, 2], [1, 2]].into_iter().flat_map(|[a, b]| [[a, b], [b, a]]) {
        let lanes = pair.map(|node| usize::from(lanes[node]));
        let (direct, shared) =
            (world.sockets(pair, Carries::Requests), world.sockets(pair, Carries::Channels));
        if are_shared(lanes) {
            assert!(
                direct == 0 && (1..=lanes[0].max(lanes[1])).contains(&shared),
                "{pair:?}: {direct}, {shared}"
            );
        } else {
            assert!(direct > 0 && shared == 0, "{pair:?}: {direct}, {shared}");
        }
    }
}

#[test]
fn the_change_to_shared_links_is_not_noticed_by_any_client() {
    for_each_seed(|seed, lanes| {
        let mut world = World::new(seed, lanes, 3);
        world.is_encrypted = seed % 2 == 1;
        world.run_until_idle();
        let owner = member(2, world.random.u16(..lanes[2]));
        let [list, guarded, cached] =
            ["list", "watched", "cached"].map(|it| world.key_at(owner, it));
        let [blocked, watcher, tracker, publisher] = [(); 4].map(|()| {
            let lane = world.random.u16(..lanes[0]);
            world.client(member(0, lane))
        });
        let [subscriber, changer] = [1, 2].map(|lane| world.client(member(2, lane)));
        assert_eq!(world.ask(blocked, &format!("BLPOP {list} 0")), "");
        assert_eq!(world.ask(watcher, &format!("WATCH {guarded}")), "+OK");
        world.ask(subscriber, "SUBSCRIBE news");
        world.ask(tracker, "HELLO 3");
        assert_eq!(world.ask(tracker, "CLIENT TRACKING ON"), "+OK");
        assert_eq!(world.sockets([0, 2], Carries::Channels), 0);

        // Links are still opening when the nodes learn of the protocol, one after the other.
        world.raise_protocol(4);
        let first = world.random.usize(..ROUNDS / 2);
        let shown_at = [(); 3].map(|()| first + world.random.usize(..20));
        let unknown = run_writers(&mut world, |world, round| {
            for node in (0..3).filter(|node| shown_at[*node] == round) {
                world.nodes.show(node);
                world.tick(0);
            }
            world.send(publisher, &format!("PUBLISH news {round}"));
            world.send(tracker, &format!("GET {cached}"));
            world.send(changer, &format!("INCR {cached}"));
        });
        assert_eq!(unknown, 0);
        assert_links_are_shared(&mut world, lanes);

        let received: Vec<usize> =
            world.read_replies(subscriber).iter().filter_map(|it| it.parse().ok()).collect();
        assert_eq!(received, (0..ROUNDS).collect::<Vec<_>>());
        let pushes = world.read_replies(tracker).join(" ");
        assert!(!pushes.contains("invalidate _"), "the cache was flushed: {pushes}");
        assert!(
            pushes.ends_with(&cached) || pushes.contains(&format!(" {ROUNDS}")),
            "stale: {pushes}"
        );
        assert_eq!(world.read_replies(blocked).len(), 0);
        world.ask(changer, &format!("RPUSH {list} job"));
        assert_eq!(world.read_replies(blocked).pop().as_deref(), Some("job"));
        world.send(watcher, "MULTI");
        world.send(watcher, &format!("INCR {guarded}"));
        assert_eq!(world.ask(watcher, "EXEC"), "+OK +QUEUED *1 :1");
        for lane in world.nodes.lanes() {
            assert_eq!(lane.state.cluster.nodes.as_ref().map(|it| it.counts().links_lost), Some(0));
        }
    });
}

#[test]
fn a_write_runs_at_most_once_and_in_order_when_links_break_before_during_and_after_the_change() {
    let unknown = std::cell::Cell::new(0);
    for_each_seed(|seed, lanes| {
        let mut world = World::new(seed, lanes, 3);
        world.is_encrypted = seed % 2 == 0;
        world.run_until_idle();
        world.raise_protocol(4);
        let raised_at = world.random.usize(..ROUNDS / 2);
        let count = run_writers(&mut world, |world, round| {
            if round == raised_at {
                (0..3).for_each(|node| world.nodes.show(node));
                world.tick(0);
            }
            if world.random.u8(..3) == 0 {
                let member = world.any_member();
                let links: Vec<_> =
                    world.links(member).iter().map(crate::nodes::link::Link::id).collect();
                if let Some(id) = world.random.choice(links) {
                    world.lane(member).lose_link(id);
                }
            }
        });
        unknown.set(unknown.get() + count);
        assert_links_are_shared(&mut world, lanes);
    });
    assert!(
        unknown.get() > 0 || std::env::var("RINGLANE_SEED").is_ok(),
        "no write met a broken link"
    );
}
