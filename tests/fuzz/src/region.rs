//! This check links two regions of real stores, and lets the input run commands in them and change or forge their
//! requests, their answers and the payloads of `REGION INVALIDATE`. Whatever arrives, nothing panics, local keys stay as
//! they are, a replica can follow, and every request is answered exactly once.
//!
//! The input is a list of operations of two bytes: a letter and its argument. A small letter acts on the first region,
//! and a capital one on the second.

use std::collections::BTreeSet;

use ringlane_base::wire::read_whole;
use ringlane_base::{Database, Due, HashSeed, Millis, Now, SLOTS_PER_SHARD, Shard, ShardSet, Slot};
use ringlane_cluster_regions::{
    ANSWER_BYTES_MAX, Identity, Output, REQUEST_BYTES_MAX, Regions, SessionId,
};
use ringlane_store::regions::{JobProgress, Round, RoundJob};
use ringlane_store::types::Hash;
use ringlane_store::{
    Budget, Class, Classes, Detail, Expiry, Invalidated, Listener, NewValue, Options, Removal,
    Role, Store, Value,
};

/// All keys are in the first shard.
const KEYS: [&[u8]; 4] = [b"c{3560}", b"i{3560}", b"s{3560}", b"c{3560}2"];
const LOCAL_KEY: &[u8] = b"l{3560}";

/// Panics if one of the promises above is broken.
pub fn check(mut data: &[u8]) {
    assert_eq!(Shard::of(Slot::of(LOCAL_KEY)), Shard::FIRST);
    let (mut first, mut second) = (Region::new("us", "eu", 1), Region::new("eu", "us", 2));
    while let Some(&[letter, argument]) = data.split_off(..2) {
        let region = if letter.is_ascii_lowercase() { &mut first } else { &mut second };
        match letter.to_ascii_lowercase() {
            b'.' => (0..argument % 16).for_each(|_| exchange(&mut first, &mut second, 10)),
            b'w' => exchange(&mut first, &mut second, 100 * u64::from(argument)),
            letter @ (b'a' | b'x' | b'z') => region.forge(letter, argument.into(), &mut data),
            b'r' => region.apply_round(data.split_off(..usize::from(argument)).unwrap_or_default()),
            letter => region.run(letter, argument),
        }
    }
    (0..4).for_each(|_| exchange(&mut first, &mut second, 10));
    first.finish();
    second.finish();
}

/// Delivers the messages on their way, and lets both regions make a step.
fn exchange(first: &mut Region, second: &mut Region, elapsed_ms: u64) {
    first.outgoing.drain(..).for_each(|message| second.receive(message));
    second.outgoing.drain(..).for_each(|message| first.receive(message));
    first.step(elapsed_ms);
    second.step(elapsed_ms);
}

struct Message {
    session: SessionId,
    is_request: bool,
    payload: Vec<u8>,
}

struct Region {
    store: Store,
    replica: Store,
    protocol: Regions<(SessionId, u64)>,
    outgoing: Vec<Message>,
    requests: u64,
    unanswered: BTreeSet<u64>,
}

impl Region {
    fn new(name: &str, link: &str, id: u64) -> Self {
        let (mut store, mut replica) = (new_store(name, id), new_store(name, id));
        store.listen(Listener::Replicas, Detail::Changes);
        replica.set_role(Shard::FIRST, Role::Replica);
        set_local_key(&mut store);
        let (mut protocol, now) = (Regions::new(id), store.now());
        protocol.set_identity(Identity { name: Some(name.to_owned()), id }, now);
        protocol.set_links(&[link.to_owned()], now);
        protocol.set_shards(&ShardSet::from_iter([Shard::FIRST]), now);
        Self {
            store,
            replica,
            protocol,
            outgoing: Vec::new(),
            requests: 0,
            unanswered: BTreeSet::new(),
        }
    }

    /// Runs a command, which may fail.
    fn run(&mut self, letter: u8, argument: u8) {
        let (store, name) = (&mut self.store, KEYS[usize::from(argument) % KEYS.len()]);
        let key = store.key(Database(0), name);
        match letter {
            b's' | b'h' if name.starts_with(b"s") => {
                _ = store.set_counted(&key, |_| Ok::<_, ()>(argument.into()));
            }
            b's' => _ = store.set(&key, NewValue::Text(&[argument; 8]), Expiry::Never),
            b'h' => {
                _ = store.edit::<Hash, _>(&key, 16, |hash| {
                    hash.set_keeping_expiry(&[argument], b"value")
                });
            }
            b'd' => _ = store.remove(&key, Removal::Deleted),
            b'e' => _ = store.set_expiry(&key, Some(Due::after(argument.into(), store.now()))),
            b'i' => store.end_incarnation(Shard::FIRST),
            b'g' => store.forget_up_to(Shard::FIRST, &store.regions().seen(Shard::FIRST).clone()),
            b'm' => store.set_region_memory(Some(usize::from(argument) << 8)),
            b'o' => store.set_summarizes(argument % 2 == 1),
            b'u' => self.protocol.set_slice_units(argument.into()),
            b'c' => self.protocol.set_compression(argument % 2 == 1),
            b'f' => {
                store.flush(None);
                set_local_key(store);
            }
            _ => {}
        }
        self.replicate();
    }

    /// Runs the payload of a `REGION INVALIDATE` to its end, unless it is malformed.
    fn apply_round(&mut self, payload: &[u8]) {
        let Ok(round) = read_whole::<Round>(payload) else { return };
        let (mut job, mut met) = (RoundJob::default(), Invalidated::default());
        while job.step(&round, &mut self.store, &mut met) != JobProgress::Done {
            self.store.work(Budget { units: 1000 });
        }
        assert!(job.reply().is_some());
        self.replicate();
    }

    /// Changes the longest message on its way: `a` appends bytes, `x` flips bits of one byte, and `z` cuts it short.
    fn forge(&mut self, letter: u8, argument: usize, data: &mut &[u8]) {
        let Some(Message { payload, .. }) =
            self.outgoing.iter_mut().max_by_key(|it| it.payload.len())
        else {
            return;
        };
        match letter {
            b'a' => payload.extend(data.split_off(..argument).unwrap_or_default()),
            b'x' if !payload.is_empty() => {
                let position = argument % payload.len();
                payload[position] ^= data.split_off_first().unwrap_or(&1);
            }
            _ => payload.truncate(argument),
        }
    }

    fn receive(&mut self, Message { session, is_request, payload }: Message) {
        if is_request {
            self.requests += 1;
            self.unanswered.insert(self.requests);
            self.protocol.on_pull((session, self.requests), &payload, self.store.now());
        } else {
            self.protocol.on_answer(session, payload, self.store.now());
        }
    }

    fn step(&mut self, elapsed_ms: u64) {
        let now = self.store.now().plus(elapsed_ms);
        for store in [&mut self.store, &mut self.replica] {
            store.begin_turn(now);
            store.work(Budget { units: 1000 });
        }
        self.protocol.step(&mut self.store, now);
        self.replicate();
        while let Some(output) = self.protocol.next_output() {
            match output {
                Output::Connect { .. } | Output::Close { .. } => {}
                Output::Pull { session, payload, .. } => {
                    assert!(payload.len() <= REQUEST_BYTES_MAX);
                    self.outgoing.push(Message { session, is_request: true, payload });
                }
                Output::Answer { ticket: (session, request), payload } => {
                    assert!(self.unanswered.remove(&request) && payload.len() <= ANSWER_BYTES_MAX);
                    self.outgoing.push(Message { session, is_request: false, payload });
                }
            }
        }
        let error = self.protocol.status(now).remove(0).error.unwrap_or_default();
        assert!(!error.contains(char::is_control), "an error is one line: {error:?}");
        let local = self.store.key(Database(0), LOCAL_KEY);
        assert!(matches!(self.store.peek(&local), Some(Value::Text(b"local"))));
    }

    fn replicate(&mut self) {
        let now = self.store.now().steady;
        self.store.take_groups(&mut |shard, group| {
            assert_eq!(self.replica.follow(shard, group, now), Ok(()));
        });
    }

    /// Lets heartbeats answer the requests that still wait.
    fn finish(&mut self) {
        self.protocol.set_slice_units(usize::MAX);
        for _ in 0..self.unanswered.len() + 4 {
            self.step(60_000);
        }
        assert!(self.unanswered.is_empty());
        assert_eq!(
            self.store.regions().seen(Shard::FIRST),
            self.replica.regions().seen(Shard::FIRST)
        );
    }
}

fn new_store(region: &str, seed: u64) -> Store {
    let slots = 0..SLOTS_PER_SHARD as u16;
    let mut store =
        Store::new(Options { hash_seed: HashSeed(seed), random_seed: seed, databases: 1, slots });
    store.begin_turn(Now::both(Millis(1_800_000_000_000)));
    store.keep_shards();
    store.set_region(Some(region));
    let add = |classes: Classes, mode: &str| {
        classes.with(Class::parse(&[mode, &mode[..1], "regions", mode])?)
    };
    let classes = ["copy", "invalidate", "sum"].into_iter().try_fold(Classes::default(), add);
    store.set_classes(&classes.expect("the classes are valid"));
    store
}

fn set_local_key(store: &mut Store) {
    let key = store.key(Database(0), LOCAL_KEY);
    store.set(&key, NewValue::Text(b"local"), Expiry::Never).expect("no limit is set");
}

#[test]
fn no_changed_byte_of_a_session_does_harm() {
    for round in b'1'..=b'4' {
        for position in 0..=u8::MAX {
            for (bits, compresses) in [(1, 0), (0x80, 0), (1, 1)] {
                check(
                    &[
                        &[b'c', compresses][..],
                        b"s0e0h3d1s2S2.",
                        &[round, b'x', position, bits][..],
                        b".4s0s2",
                    ]
                    .concat(),
                );
            }
        }
    }
}

#[test]
fn no_changed_byte_of_a_listing_or_a_flush_does_harm() {
    for round in b'5'..=b'9' {
        for position in 0..=u8::MAX {
            for (bits, last) in [(1, b"i0"), (0x80, b"i0"), (1, b"f0")] {
                check(
                    &[&b"S0S2m\0s2s3d0d1i0"[..], last, &[b'.', round, b'x', position, bits], b".8"]
                        .concat(),
                );
            }
        }
    }
}

#[test]
fn a_round_for_all_keys_removes_only_the_shared_ones() {
    let mut region = Region::new("us", "eu", 1);
    let has = |store: &mut Store, name: &[u8]| store.peek(&store.key(Database(0), name)).is_some();
    region.run(b's', 1);
    assert!(has(&mut region.store, KEYS[1]));
    region.apply_round(b"\x01\0\x01\0\x02\x09\0\0\0\0\0\0\0\x07\0\0\0\x01");
    assert!(!has(&mut region.store, KEYS[1]) && has(&mut region.store, LOCAL_KEY));
}
