//! These tests connect one sending lane with one receiving lane. `cluster/sim` tests whole regions under faults.

mod compression;
mod flags;
mod limits;
mod refusals;
mod sample;

use std::iter;

use ringlane_base::{Database, HashSeed, Millis, Now, SLOT_COUNT, Shard, ShardSet, Slot};
use ringlane_store::{
    Annotations, Budget, Class, Classes, Expiry, Intent, NewValue, Options, Store,
};

use crate::{Identity, LinkStatus, Output, Regions, SessionId};

const CLASSES: &str = "profiles p: regions copy, pages i: regions invalidate, hits s: regions sum";
const KEY: &str = "p:{k}";

/// The shard of all keys in these tests.
fn shard() -> Shard {
    Shard::of(Slot::of(KEY.as_bytes()))
}

struct Lane {
    store: Store,
    regions: Regions<SessionId>,
    now: Now,
}

impl Lane {
    fn new(name: &str, id: u64, databases: u8) -> Self {
        let slots = 0..SLOT_COUNT as u16;
        let store =
            Store::new(Options { hash_seed: HashSeed(id), random_seed: id, databases, slots });
        let now = Now { wall: Millis(1_800_000_000_000), steady: Millis(id * 1_000_000) };
        let mut lane = Self { store, regions: Regions::new(id), now };
        lane.store.begin_turn(now);
        lane.store.set_region(Some(name));
        lane.set_classes(CLASSES);
        lane.regions.set_identity(Identity { name: Some(name.to_owned()), id }, now);
        lane.regions.set_shards(&ShardSet::from_iter([shard()]), now);
        lane
    }

    fn set_classes(&mut self, classes: &str) {
        let add = |all: Classes, class: &str| {
            all.with(Class::parse(&class.split(' ').collect::<Vec<_>>())?)
        };
        self.store.set_classes(&classes.split(", ").try_fold(Classes::default(), add).unwrap());
    }

    fn set(&mut self, key: &str, text: &[u8]) {
        let key = self.store.key(Database(0), key.as_bytes());
        self.store.set(&key, NewValue::Text(text), Expiry::Never).unwrap();
    }

    fn set_with_flags(&mut self, key: &str, flags: u32) {
        let key = self.store.key(Database(0), key.as_bytes());
        let intent =
            Intent::Annotated(Annotations { flags: Some(flags), ..Annotations::default() });
        self.store.set_with(&key, NewValue::Text(b"encoded"), Expiry::Never, intent).unwrap();
    }

    fn flags(&mut self, key: &str) -> Option<u32> {
        Some(self.store.metadata(&self.store.key(Database(0), key.as_bytes()))?.attributes.flags)
    }

    fn has(&mut self, key: &str) -> bool {
        self.store.peek(&self.store.key(Database(0), key.as_bytes())).is_some()
    }

    /// Lets 10 ms pass, and returns the outputs.
    fn step(&mut self) -> Vec<Output<SessionId>> {
        self.now = self.now.plus(10);
        self.store.begin_turn(self.now);
        self.store.work(Budget { units: 1000 });
        if self.regions.due(&self.store).is_some_and(|due| due <= self.now.steady) {
            self.regions.step(&mut self.store, self.now);
        }
        iter::from_fn(|| self.regions.next_output()).collect()
    }
}

/// The region `us` pulls from the region `eu`.
struct Pair {
    sender: Lane,
    receiver: Lane,
    session: SessionId,
    requests: Vec<Vec<u8>>,
    answers: Vec<Vec<u8>>,
}

impl Pair {
    fn new() -> Self {
        let (sender, mut receiver) = (Lane::new("eu", 1, 2), Lane::new("us", 2, 2));
        receiver.regions.set_links(&["eu".to_owned()], receiver.now);
        Self { sender, receiver, session: SessionId(0), requests: Vec::new(), answers: Vec::new() }
    }

    fn run_for(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / 10 {
            for output in self.receiver.step().into_iter().chain(self.sender.step()) {
                self.deliver(output);
            }
        }
    }

    fn deliver(&mut self, output: Output<SessionId>) {
        match output {
            Output::Connect { session, .. } => self.session = session,
            Output::Close { .. } => {}
            Output::Pull { session, payload, .. } => {
                self.sender.regions.on_pull(session, &payload, self.sender.now);
                self.requests.push(payload);
            }
            Output::Answer { ticket, payload } => {
                self.answers.push(payload.clone());
                self.receiver.regions.on_answer(ticket, payload, self.receiver.now);
            }
        }
    }

    fn inject_answer(&mut self, payload: Vec<u8>) {
        self.receiver.regions.on_answer(self.session, payload, self.receiver.now);
    }

    fn status(&self) -> LinkStatus {
        self.receiver.regions.status(self.receiver.now).remove(0)
    }

    #[track_caller]
    fn assert_error(&self, part: &str) {
        let status = self.status();
        assert!(status.error.as_ref().is_some_and(|it| it.contains(part)), "{part}: {status:?}");
    }
}
