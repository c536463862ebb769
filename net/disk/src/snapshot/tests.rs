//! Tests that snapshots hold exactly what their stores held, and that Redis and Valkey agree.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlane_base::wire::bytes_of;
use ringlane_base::{
    Database, Due, HashSeed, LaneId, Millis, Now, Owners, SLOT_COUNT, Shard, ShardSet, Slot,
};
use ringlane_command::dump::file::{Flavour, Item, Reader, Restorer};
use ringlane_journal::Record;
use ringlane_store::types::{End, List};
use ringlane_store::{
    Annotations, Budget, Class, Classes, CollectionType, DATABASES_MAX, Detail, Effect, Event,
    Expiry, GROUP_HEAD_BYTES, Intent, KeyState, Listener, Name, NewValue, Removal, Store,
    SyncProgress, TaskStatus, TypeName, Value,
};
use ringlane_testing::{Client, Origin, Peer};

use super::*;
use crate::{Host, Stopped, Task};

mod long_values;

const NOW: Now = Now { wall: Millis(1_700_000_000_000), steady: Millis(5000) };

/// Runs each task on a thread of its own.
struct Lanes(Vec<Arc<Mutex<Store>>>);

impl Lanes {
    fn of(stores: impl IntoIterator<Item = Store>) -> Self {
        Self(stores.into_iter().map(|store| Arc::new(Mutex::new(store))).collect())
    }
}

impl Host for Lanes {
    fn lanes(&self) -> u16 {
        self.0.len() as u16
    }
    fn run(&self, lane: LaneId, mut task: Task) -> Result<(), Stopped> {
        let store = Arc::clone(&self.0[usize::from(lane.0)]);
        std::thread::spawn(move || while task(&mut store.lock().unwrap()) != TaskStatus::Done {});
        Ok(())
    }
    fn now(&self) -> Now {
        NOW
    }
    fn maxmemory(&self) -> Option<u64> {
        Some(1)
    }
    fn scratch_bytes(&self) -> Arc<AtomicUsize> {
        unreachable!("only loading counts its memory there")
    }
    fn owners(&self) -> &Owners {
        unreachable!("only loading needs the owners")
    }
    fn load_library_update(&self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
    fn load_library(&self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
    fn load_classes(&self, _: &Classes) {}
    fn forget_definitions(&self) {}
    fn note_progress(&self, _: u64, _: u64) {}
}

fn new_store() -> Store {
    let slots = 0..SLOT_COUNT as u16;
    let mut store = Store::new(ringlane_store::Options {
        hash_seed: HashSeed(1),
        random_seed: 2,
        databases: DATABASES_MAX,
        slots,
    });
    store.begin_turn(NOW);
    store
}

fn options() -> Options {
    Options {
        flavour: Flavour::Redis,
        compresses: true,
        libraries: Vec::new(),
        classes: Classes::default(),
        now: NOW,
        lineage: String::new(),
        capacity_bytes: 0,
    }
}

/// Loads a file, and returns the options with which it can be saved again.
fn load(source: impl Read) -> (Store, Options) {
    let (mut store, mut options) = (new_store(), options());
    store.listen(Listener::Replicas, Detail::Changes);
    let (mut reader, mut restorer) = (Reader::new(source).unwrap(), Restorer::default());
    while let Some(item) = reader.next_item().unwrap() {
        match item {
            Item::Entry(entry) => {
                let key = store.key(Database(entry.database as u8), entry.key);
                assert!(entry.is_valid() && !store.exists(&key));
                restorer.restore(&mut store, &key, &entry).unwrap();
            }
            Item::Library(source) => options.libraries.push(source.to_vec()),
            Item::Classes(classes) => store.set_classes(&classes),
            Item::Clock(stamp) => store.raise_clock(stamp),
            Item::Regions(effects) => store.replay_encoded(effects, 0).unwrap(),
            Item::Aux { .. } | Item::Unsupported { .. } => {}
        }
    }
    assert!(!store.has_unread_effects(Listener::Replicas) && !store.caching().has_events());
    (store, Options { flavour: reader.flavour(), ..options })
}

type Contents = BTreeMap<(u8, String), (String, KeyState)>;

fn contents(store: &Store, with_bits: bool) -> Contents {
    let mut all = Contents::new();
    let visited = store.visit_live(NOW, |database, key, value, state| {
        let value = if let Value::Collection(view) = value
            && view.type_name == TypeName::List
        {
            format!("{:?}", List::view(view.body, NOW).iter().collect::<Vec<_>>())
        } else {
            format!("{value:?}")
        };
        let expiry = state.expiry.map(|at| Due::at(at.wall(NOW)));
        let state = KeyState {
            expiry,
            eviction_bits: state.eviction_bits.filter(|_| with_bits),
            ..state.clone()
        };
        all.insert((database.0, key.escape_ascii().to_string()), (value, state))
            .map_or(Ok(()), |it| Err(it.0))
    });
    visited.unwrap();
    all
}

fn set(store: &mut Store, database: u8, name: &str, expiry: Expiry, intent: Intent<'_>) {
    let key = store.key(Database(database), name.as_bytes());
    store.set_with(&key, NewValue::Text(b"value"), expiry, intent).unwrap();
}

fn tagged<'a>(tags: &'a [&'a [u8]]) -> Intent<'a> {
    Intent::Annotated(Annotations {
        tags,
        sliding_ms: None,
        is_versioned: !tags.is_empty(),
        flags: None,
    })
}

#[test]
fn stores_come_back_with_all_that_is_known_of_their_keys() {
    let class = Class::parse(&[
        "b", "b:", "origin", "db", "write", "behind", "ttl", "1h", "sliding", "yes",
    ]);
    let classes = Classes::default().with(class.unwrap()).unwrap();
    let (mut store, mut other) = (new_store(), new_store());
    store.set_classes(&classes);
    let (behind, token) = (store.key(Database(0), b"b:1"), store.next_stamp(Slot::of(b"lock")));
    set(&mut store, 0, "b:1", Expiry::Never, tagged(&[b"x", b"y"]));
    store.queue_for_origin(&behind, Some(NewValue::Text(b"value")));
    store.touch(&behind);
    set(&mut store, 127, "lock", Expiry::At(Due::after(900, NOW)), Intent::Lock(token));
    set(&mut store, 0, "invalidated", Expiry::Never, tagged(&[b"old"]));
    set(&mut store, 3, "flushed", Expiry::Never, tagged(&[b"x"]));
    store.invalidate(b"old");
    store.flush(Some(Database(3)));
    other.begin_turn(Now::both(Millis(1)));
    set(&mut other, 0, "expired", Expiry::At(Due::at(NOW.wall)), tagged(&[]));
    for number in 0..30_000 {
        set(&mut other, (number % 3) as u8, &format!("key:{number}"), Expiry::Never, tagged(&[]));
    }
    let (mut expected, clock) = (contents(&store, true), store.clock());
    expected.extend(contents(&other, true));
    let (file, options) = (tempfile::tempfile().unwrap(), Options { classes, ..options() });
    assert_eq!(write_stores(&Lanes::of(vec![store, other]), &file, &options).unwrap(), 30_003);
    let (mut loaded, _) = load(&file);
    assert!(contents(&loaded, true) == expected && *loaded.classes() == options.classes);
    assert_eq!(loaded.clock(), clock);
    loaded.begin_marking(None);
    while loaded.work(Budget { units: 1000 }).more {}
    assert_eq!(loaded.take_event(), Some(Event::Queued(behind.into())));
    loaded.invalidate(b"y");
    assert!(loaded.peek(&behind).is_none());
}

#[test]
fn a_silent_lane_fails_the_save() {
    let lanes = Lanes::of(vec![new_store()]);
    let _busy = lanes.0[0].lock().unwrap();
    let result =
        stores::write_within(&lanes, &tempfile::tempfile().unwrap(), &options(), Duration::ZERO);
    assert_eq!(result.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
}

const HASH_TAGS: [&str; 4] = ["a", "b", "c", "d"];

fn change(store: &mut Store, random: &mut fastrand::Rng) {
    let hash_tag = HASH_TAGS[random.usize(..4)];
    let [name, second] = [(); 2].map(|()| format!("{{{hash_tag}}}{}", random.u8(..30)));
    let database = Database([0, 1, 127][random.usize(..3)]);
    let [key, second] = [&name, &second].map(|it| store.key(database, it.as_bytes()));
    match random.u32(..1000) {
        0 => store.flush(Some(database)),
        1 => store.swap(database, Database(1)),
        2..5 => _ = store.invalidate(b"t"),
        5..100 => _ = store.remove(&key, Removal::Deleted),
        100..200 if key != second => _ = store.rename(&key, &second),
        200..300 => _ = store.set_expiry(&key, Some(Due::after(random.u64(1..999), NOW))),
        300..400 => set(store, database.0, &name, Expiry::Never, tagged(&[b"t"])),
        400..450 if key != second => _ = store.copy(&key, &second),
        450..700 => {
            let text = format!("{}{}", random.u16(..), ["", " text"][random.usize(..2)]);
            let expiry = if random.bool() {
                Expiry::Never
            } else {
                Expiry::At(Due::after(random.u64(1..999), NOW))
            };
            store.set(&key, NewValue::Text(text.as_bytes()), expiry).unwrap();
        }
        _ => _ = store.edit::<List, _>(&key, 0, |list| list.push(End::Back, &[random.u8(..); 70])),
    }
}

fn new_spool() -> Spool {
    spool_with(&Arc::default())
}

fn spool_with(control: &Arc<Control>) -> Spool {
    Spool::create(&std::env::temp_dir(), None, control).unwrap()
}

/// A spool whose scratch stores have about this many bytes.
fn small_spool(store_bytes: u64) -> Spool {
    Spool::create(&std::env::temp_dir(), Some(512 * store_bytes), &Arc::default()).unwrap()
}

fn finish(spool: Spool) -> Store {
    let file = tempfile::tempfile().unwrap();
    let keys = spool.write(&file, &options()).unwrap();
    let (store, _) = load(&file);
    assert_eq!(keys, store.total_len() as u64);
    store
}

#[test]
fn a_spool_holds_the_state_at_its_end_whatever_changes_meanwhile() {
    for seed in 0..100 {
        let (mut store, mut random) = (new_store(), fastrand::Rng::with_seed(seed));
        let mut spool = if seed % 4 == 0 { small_spool(200 + 50 * seed) } else { new_spool() };
        (0..1000).for_each(|_| change(&mut store, &mut random));
        copy(&mut store, &mut spool, |store| (0..10).for_each(|_| change(store, &mut random)));
        spool.push(&Record::Empty { shard: None }).unwrap();
        assert!(contents(&finish(spool), false) == contents(&store, false), "seed {seed}");
    }
}

/// Makes the first pass, with changes between the slices.
fn copy(store: &mut Store, spool: &mut Spool, mut change: impl FnMut(&mut Store)) {
    store.listen(Listener::Replicas, Detail::Changes);
    for hash_tag in HASH_TAGS {
        let sync = store.begin_sync(Shard::of(Slot::of(hash_tag.as_bytes())));
        let mut copied = SyncProgress::Some;
        while copied == SyncProgress::Some {
            change(store);
            store.read_encoded_effects(false, |effects| {
                spool.push(&Record::Changes { lane: None, ahead_ms: 0, effects }).unwrap();
            });
            let part;
            (copied, part) = store.next_sync_part(sync, 500);
            spool.push(&Record::Slice { lane: None, effects: &part[GROUP_HEAD_BYTES..] }).unwrap();
        }
        store.end_sync(sync);
    }
    spool.freeze(ShardSet::ALL);
}

#[test]
fn records_reach_only_their_shards() {
    let shard = |name: &str| Shard::of(Slot::of(name.as_bytes()));
    let mut spool = new_spool();
    let lanes: Vec<u8> =
        Shard::all().flat_map(|it| [u8::from(it == shard("swapped")), 0]).collect();
    spool.push(&Record::Owners { lanes: &lanes }).unwrap();
    for (ahead_ms, name) in
        (0..).zip(["swapped", "kept", "{kept}2", "flushed", "emptied", "foreign"])
    {
        let key = Name { database: Database(0), bytes: name.as_bytes() };
        let text = Effect::Text { key, text: b"v", expiry: Some(Due::after(100, NOW)) };
        let effects = &bytes_of(&(Effect::Usage { bits: 11 }, text));
        spool.push(&Record::Changes { lane: None, ahead_ms, effects }).unwrap();
    }
    let effects = &bytes_of(&Effect::Swap { a: Database(0), b: Database(9) });
    spool.push(&Record::Changes { lane: Some(LaneId(1)), ahead_ms: 0, effects }).unwrap();
    let effects = &bytes_of(&Effect::Flush { database: Some(Database(0)) });
    spool.push(&Record::Group { shard: shard("flushed"), ahead_ms: 0, effects }).unwrap();
    spool.push(&Record::Empty { shard: Some(shard("emptied")) }).unwrap();
    let mut shards = ShardSet::ALL;
    shards.remove(shard("foreign"));
    spool.freeze(shards);
    let found = contents(&finish(spool), true);
    assert!(found.values().all(|(_, state)| state.eviction_bits == Some(11)));
    let found = found
        .iter()
        .map(|(key, (_, state))| (key.0, &key.1[..], state.expiry.unwrap().left_ms(NOW)));
    assert_eq!(
        found.collect::<Vec<_>>(),
        [(0, "kept", 101), (0, "{kept}2", 102), (9, "swapped", 100)]
    );
}

#[test]
fn a_spool_fails_if_it_has_lost_a_change_or_is_cancelled() {
    let (mut spool, file, control) =
        (new_spool(), tempfile::tempfile().unwrap(), Arc::<Control>::default());
    spool.push(&Record::Slice { lane: None, effects: &[250] }).unwrap_err();
    spool.write(&file, &options()).unwrap_err();
    control.is_cancelled.store(true, Ordering::Relaxed);
    spool_with(&control).write(&file, &options()).unwrap_err();
}

#[test]
fn a_spool_reports_its_memory_from_the_first_pass_until_it_ends() {
    for is_written in [false, true] {
        let (control, effects) = (Arc::default(), bytes_of(&Effect::Flush { database: None }));
        let mut spool = spool_with(&control);
        for shard in Shard::all() {
            spool.push(&Record::Group { shard, ahead_ms: 0, effects: &effects }).unwrap();
        }
        assert!(
            control.scratch_bytes.load(Ordering::Relaxed) > Shard::all().count() * effects.len()
        );
        spool.freeze(ShardSet::ALL);
        if is_written {
            finish(spool);
        } else {
            drop(spool);
        }
        assert_eq!(control.scratch_bytes.load(Ordering::Relaxed), 0);
    }
}

fn say(client: &mut Client, line: &str) -> String {
    let reply = client.say(line);
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    reply
}

/// Makes every type in the encoding that this size leads to.
fn fill(client: &mut Client, size: usize) {
    let script = "for i = 1, ARGV[1] do
        local text = string.rep('ab', i % 90) .. i
        redis.call('APPEND', 'text', text)
        redis.call('SET', text, i * i * i, 'PXAT', 4000000000000 + i)
        redis.call('SET', -i * i, text)
        redis.call('RPUSH', 'list', text, -i * i)
        redis.call('SADD', 'set', text)
        redis.call('SADD', 'integers', i * i)
        redis.call('HSET', 'hash', i, text)
        redis.call('ZADD', 'sorted', i / 3, text, '-inf', 'least')
        redis.call('XADD', 'stream', i .. '-1', 'f' .. i % 2, text)
    end return 1";
    assert!(client.call(&["EVAL", script, "0", &size.to_string()]).starts_with(":1"));
    for line in [
        "XGROUP CREATE stream g 0",
        "XREADGROUP GROUP g c COUNT 2 STREAMS stream >",
        "XDEL stream 1-1",
        "XGROUP CREATE empty g $ MKSTREAM",
        "EXPIRE list 9999",
    ] {
        say(client, line);
    }
}

fn describe(client: &mut Client) -> Vec<String> {
    let questions = [
        "PEXPIRETIME ab1",
        "PEXPIRETIME list",
        "HPEXPIRETIME hash FIELDS 3 1 2 3",
        "XPENDING stream g",
        "XINFO GROUPS stream",
    ];
    let of_databases =
        ["SELECT 0", "SELECT 15"].into_iter().flat_map(|it| [it].into_iter().chain(questions));
    of_databases.chain(["DEBUG DIGEST", "FCALL one 0"]).map(|line| say(client, line)).collect()
}

#[test]
fn files_travel_from_real_servers_and_back() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("dump.rdb");
    for peer in Peer::all_with(&[
        "--dir",
        directory.path().to_str().unwrap(),
        "--enable-debug-command",
        "local",
    ]) {
        let client = &mut peer.client();
        client.call(&[
            "FUNCTION",
            "LOAD",
            "#!lua name=l\nredis.register_function('one', function() return 1 end)",
        ]);
        fill(client, 3);
        let (flavour, late_head) = match peer.origin {
            Origin::Redis => {
                say(client, "XADD produced IDMP producer first * f v");
                (Flavour::Redis, b"REDIS0012")
            }
            Origin::Valkey => (Flavour::Valkey, b"VALKEY080"),
        };
        say(client, "HPEXPIREAT hash 4000000000000 FIELDS 1 2");
        say(client, "SAVE");
        check_damage(&fs::read(&path).unwrap());
        say(client, "SELECT 15");
        fill(client, 1500);
        for (head, policy, change) in [
            (late_head, "lfu", "HEXPIRE hash 9999 FIELDS 1 3"),
            (b"REDIS0010", "lru", "HPERSIST hash FIELDS 2 2 3"),
        ] {
            let policy = format!("CONFIG SET maxmemory-policy allkeys-{policy}");
            for line in [&policy, "SELECT 0", change, "SELECT 15", change, "SAVE"] {
                say(client, line);
            }
            let (expected, (mut store, options)) =
                (describe(client), load(File::open(&path).unwrap()));
            store.annotate(
                &store.key(Database(0), b"list"),
                Annotations { tags: &[b"t"], sliding_ms: None, is_versioned: true, flags: None },
            );
            replace_file(&path, |file| write_stores(&Lanes::of(vec![store]), file, &options))
                .unwrap();
            let ours = fs::read(&path).unwrap();
            assert_eq!((&ours[..9], load(&ours[..]).1.flavour), (&head[..], flavour));
            say(client, "FUNCTION FLUSH");
            say(client, "DEBUG RELOAD NOSAVE");
            assert_eq!(describe(client), expected);
        }
        fs::remove_file(&path).unwrap();
    }
}

/// Truncations and flipped bits at every byte are noticed, and restoring what precedes the error is harmless.
fn check_damage(file: &[u8]) {
    let (mut store, mut restorer) = (new_store(), Restorer::default());
    let mut is_accepted = |bytes: &[u8]| {
        let Ok(mut reader) = Reader::new(bytes) else { return false };
        while let Ok(item) = reader.next_item() {
            let Some(item) = item else { return true };
            if let Item::Entry(entry) = item {
                let key = store.key(Database(0), entry.key);
                assert_eq!(restorer.restore(&mut store, &key, &entry).is_ok(), entry.is_valid());
            }
        }
        false
    };
    assert!(is_accepted(file));
    for at in 0..file.len() {
        assert!(!is_accepted(&file[..at]));
        for bit in [at % 7, 7] {
            let mut damaged = file.to_vec();
            damaged[at] ^= 1 << bit;
            // The file may seem to have an early version without checksums, or to end with a checksum of zero.
            let lacks_checksum = damaged.starts_with(b"REDIS000")
                || damaged.windows(9).any(|it| it == b"\xff\0\0\0\0\0\0\0\0");
            assert!(!is_accepted(&damaged) || lacks_checksum, "bit {bit} at {at}");
        }
    }
}
