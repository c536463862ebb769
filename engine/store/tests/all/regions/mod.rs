//! These tests check what a store does for regions. Each store has one shard, and `pull` stands for a link.

mod cold;
mod formats;
mod limits;
mod merging;
mod model;
mod replicas;
mod writes;

use ringlane_base::{Database, Due, HashSeed, KeyHash, Millis, Now, Shard, Slot};
use ringlane_store::regions::{
    Allowance, Comparison, Content, Dot, Merged, RecentCursor, Scan, Sent, State, compare,
};
use ringlane_store::types::Set;
use ringlane_store::wire::{Reader, Wire};
use ringlane_store::{
    Budget, Class, Classes, Expiry, Key, Listener, NewValue, Options, Removal, Role, Store, Value,
};

const START: Millis = Millis(1_700_000_000_000);
const SEED: HashSeed = HashSeed(7);
const SLICE: Allowance = Allowance { bytes: 4096, units: 50 };
/// These keys of the classes `copy`, `invalidate` and `local` share a slot.
const COPIED: &str = "c{a}";
const CACHED: &str = "i{a}";
const LOCAL: &str = "l{a}";

fn key(name: &str) -> Key<'_> {
    let bytes = name.as_bytes();
    Key { bytes, slot: Slot::of(bytes), hash: KeyHash::of(SEED, bytes), database: Database(0) }
}

fn shard() -> Shard {
    Shard::of(key(COPIED).slot)
}

/// A copied key in another slot of the shard.
fn neighbour() -> String {
    let is_near = |slot| Shard::of(slot) == shard() && slot != key(COPIED).slot;
    (0..u32::MAX).map(|it| format!("c{it}")).find(|it| is_near(key(it).slot)).unwrap()
}

fn classes(lines: &[&str]) -> Classes {
    let parse = |line: &&str| Class::parse(&line.split(' ').collect::<Vec<_>>()).unwrap();
    lines.iter().map(parse).fold(Classes::default(), |all, class| all.with(class).unwrap())
}

fn region(name: &str) -> Store {
    let first = shard().slots().next().unwrap().number();
    let options =
        Options { hash_seed: SEED, random_seed: 1, databases: 2, slots: first..first + 16 };
    let mut store = Store::new(options);
    store.begin_turn(Now::both(START));
    store.set_classes(&classes(&["c c regions copy", "i i regions invalidate", "l l"]));
    store.set_region(Some(name));
    store
}

fn work(store: &mut Store) {
    assert!((0..100_000).any(|_| !store.work(Budget { units: 200 }).more), "upkeep does not end");
}

fn wait(store: &mut Store, ms: u64) {
    let Now { wall, steady } = store.now();
    store.begin_turn(Now { wall: wall.plus(ms), steady: steady.plus(ms) });
}

fn after(store: &Store, ms: u64) -> Due {
    Due::after(ms, store.now())
}

fn set(store: &mut Store, name: &str, text: &str) {
    store.set(&key(name), NewValue::Text(text.as_bytes()), Expiry::Never).unwrap();
}

fn delete(store: &mut Store, name: &str) {
    store.remove(&key(name), Removal::Deleted);
}

fn add(store: &mut Store, name: &str, member: &str) {
    _ = store.edit::<Set, _>(&key(name), 8, |set| set.insert(member.as_bytes()));
}

/// A string, or the members of a set.
fn get(store: &mut Store, name: &str) -> Option<String> {
    let bytes = match store.peek(&key(name))? {
        Value::Text(text) => text.to_vec(),
        Value::Blob(blob) => blob.to_vec(),
        Value::Integer(integer) => integer.to_string().into(),
        Value::Collection(_) => {
            let mut members: Vec<_> = store
                .peek_collection::<Set>(&key(name))
                .unwrap()?
                .iter()
                .map(|it| it.to_vec())
                .collect();
            members.sort();
            members.join(&b' ')
        }
    };
    String::from_utf8(bytes).ok()
}

/// Runs a command on these keys in a scratch store, as a coordinator does.
fn elsewhere(store: &mut Store, names: &[&str], command: impl FnOnce(&mut Store)) {
    let mut scratch = store.another();
    scratch.set_scratch(true);
    for key in names.iter().map(|it| key(it)) {
        store.pin(key.slot);
        scratch.give_back(&key, store.check_out(&key));
    }
    scratch.listen(Listener::Replicas, store.listening());
    command(&mut scratch);
    let effects = scratch.take_effects();
    for key in names.iter().map(|it| key(it)) {
        store.give_back(&key, scratch.check_out(&key));
    }
    store.record_effects(&effects);
    for name in names {
        store.unpin(key(name).slot);
    }
}

fn states(mut reader: Reader<'_>) -> Vec<State<'_>> {
    std::iter::from_fn(|| (!reader.is_empty()).then(|| State::read(&mut reader).unwrap())).collect()
}

fn scan(store: &mut Store, wants: impl Fn(Dot) -> bool) -> Vec<u8> {
    let (mut scan, mut out) = (Scan::new(shard()), Vec::new());
    assert!(
        (0..1_000_000)
            .any(|_| store.send_scan(&mut scan, &wants, &mut { SLICE }, &mut out) == Sent::All)
    );
    out
}

/// The states of the sender's own writes that the receiver lacks, and the dot up to which they reach.
fn recent(sender: &mut Store, receiver: &Store) -> Option<(Vec<u8>, Dot)> {
    let incarnation = sender.regions().incarnation(shard())?;
    let stamp = receiver.regions().seen(shard()).get(incarnation);
    let (mut cursor, mut out) = (RecentCursor::after(Dot { stamp, incarnation }), Vec::new());
    while sender.send_recent(shard(), &mut cursor, &mut { SLICE }, &mut out)? == Sent::More {}
    Some((out, cursor.dot()))
}

/// Returns false, and merges nothing, if the sender may hold values whose tombstones the receiver has forgotten.
fn merge(receiver: &mut Store, sender: &Store, encoded: &[u8]) -> bool {
    let mut known = sender.regions().seen(shard()).clone();
    known.join(sender.regions().forgotten(shard()));
    if !known.covers_all(receiver.regions().forgotten(shard())) {
        return false;
    }
    let mut reader = Reader::new(encoded);
    reader.set_clocks(sender.now().steady, receiver.now().steady);
    for mut state in states(reader) {
        let floor =
            receiver
                .regions()
                .summaries(shard())
                .horizon(state.subject, state.key, |dot| known.covers(dot));
        if floor >= Some(state.dot.stamp) {
            state.content = Content::Tombstone;
        }
        let mut merged = Merged::More;
        while merged == Merged::More {
            merged = receiver
                .merge_above(None, &state, sender.regions().seen(shard()), &mut { SLICE })
                .unwrap();
        }
        assert_ne!(merged, Merged::Waits);
    }
    true
}

/// Brings the receiver up to date by a scan, after a reset if it needs one.
fn pull(receiver: &mut Store, sender: &mut Store) {
    let horizon = sender.regions().forgotten(shard()).horizon(receiver.regions().seen(shard()));
    let comparison = compare(receiver, sender, shard());
    if let Some(horizon) = horizon {
        receiver.begin_reset(comparison, horizon, sender.regions().forgotten(shard()));
        work(receiver);
    }
    let encoded =
        scan(sender, |dot| horizon.is_some() || !receiver.regions().seen(shard()).covers(dot));
    if merge(receiver, sender, &encoded) {
        sender.regions().seen(shard()).iter().for_each(|dot| receiver.raise_seen(shard(), dot));
    }
}

/// Sends only the sender's recent writes, if its list reaches back far enough.
fn pull_recent(receiver: &mut Store, sender: &mut Store) {
    if receiver
        .regions()
        .seen(shard())
        .covers_all(&sender.regions().forgotten_or_summarized(shard()))
        && let Some((encoded, dot)) = recent(sender, receiver)
        && merge(receiver, sender, &encoded)
    {
        receiver.raise_seen(shard(), dot);
    }
}

fn tombstones(store: &mut Store) -> Vec<Dot> {
    let encoded = scan(store, |_| true);
    let states = states(Reader::new(&encoded)).into_iter();
    states.filter(|it| it.content == Content::Tombstone).map(|it| it.dot).collect()
}

/// A primary and its replica.
struct Pair {
    primary: Store,
    replica: Store,
}

impl Pair {
    fn new(name: &str) -> Self {
        let [mut primary, mut replica] = [name; 2].map(region);
        for store in [&mut primary, &mut replica] {
            store.keep_shards();
            store.listen(Listener::Replicas, ringlane_store::Detail::Changes);
        }
        replica.set_role(shard(), Role::Replica);
        Self { primary, replica }
    }

    fn replicate(&mut self) {
        let now = self.primary.now();
        self.replica.begin_turn(now);
        self.primary.take_groups(&mut |shard, group| {
            self.replica.follow(shard, group, now.steady).unwrap();
        });
    }

    /// Promotes the replica, without the effects that it has not received, and gives the old primary a full sync.
    fn fail_over(&mut self) {
        let (now, Self { primary, replica }) = (self.primary.now(), self);
        primary.take_groups(&mut |_, _| {});
        std::mem::swap(primary, replica);
        primary.begin_turn(now);
        primary.set_role(shard(), Role::Own);
        replica.set_role(shard(), Role::Replica);
        replica.empty_shard(shard());
        let (id, mut copied) = (primary.begin_sync(shard()), ringlane_store::SyncProgress::Some);
        while copied != ringlane_store::SyncProgress::All {
            let part;
            (copied, part) = primary.next_sync_part(id, 100);
            replica.follow(shard(), &part, now.steady).unwrap();
        }
        primary.end_sync(id);
    }
}
