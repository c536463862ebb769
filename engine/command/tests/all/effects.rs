//! Applies the effects of random commands and of expiry to a second store, and checks that the two stores stay
//! equal.

use ringlane_base::{Database, HashSeed, Now, SLOT_COUNT};
use ringlane_store::{
    AccessOptions, Budget, Detail, Limits, Listener, Options, PackLimits, Policy, Stats, Store,
};

use crate::support::contents::contents;
use crate::support::lines::{DATABASES, random_line};
use crate::support::{Lane, NOW, words};

const KEYS: [&str; 8] = ["a", "b", "c", "d", "{a}1", "{a}2", "\"\"", "long:key:with:a:name"];

fn replica_store() -> Store {
    let mut store = Store::new(Options {
        hash_seed: HashSeed(7),
        random_seed: 5,
        databases: 16,
        slots: 0..SLOT_COUNT as u16,
    });
    store.begin_turn(Now::both(NOW));
    store
}

fn assert_equal(leader: &mut Store, replica_store: &mut Store, context: &str) {
    for database in (0..DATABASES).map(Database) {
        for name in KEYS {
            let name = &words(name)[0];
            assert_eq!(
                contents(leader, database, name),
                contents(replica_store, database, name),
                "{context}: key {:?} of database {database:?}",
                name.escape_ascii().to_string()
            );
        }
        assert_eq!(leader.len(database), replica_store.len(database), "{context}");
        assert_eq!(leader.expires(database), replica_store.expires(database), "{context}");
    }
}

/// Runs a workload and applies its effects after every command. Returns the primary's statistics.
fn replay(seed: u64, limits: Limits) -> Stats {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut lane = Lane::default();
    lane.store.set_limits(limits);
    lane.store.listen(Listener::Replicas, Detail::Changes);
    let mut copy = replica_store();
    // Low limits produce both packed and large collections.
    let packed = PackLimits {
        zset_max_listpack_entries: 6,
        list_max_listpack_size: -1,
        hash_max_listpack_entries: 6,
        set_max_listpack_entries: 6,
        set_max_intset_entries: 6,
        ..PackLimits::default()
    };
    lane.store.set_pack_limits(packed);
    copy.set_pack_limits(packed);
    let mut applied = 0;
    let mut apply = |store: &mut Store, copy: &mut Store| {
        for effect in &store.take_effects() {
            copy.apply(&effect).expect("the effect applies to the replica");
            applied += 1;
        }
    };
    for step in 0..3_000 {
        let command = random_line(&mut random, &KEYS);
        lane.store.set_access_options(AccessOptions {
            records_write_time: random.u8(..6) == 0,
            ..AccessOptions::default()
        });
        if random.u8(..4) == 0 {
            lane.wait(random.u64(..1_500));
            copy.begin_turn(lane.store.now());
        }
        if random.u8(..50) == 0 {
            // The wall clock jumps forward or back, by seconds or by an hour.
            lane.set_clock([0, 3_600_000, -3_600_000, 7_000, -7_000][random.usize(..5)]);
            copy.begin_turn(lane.store.now());
        }
        if random.u8(..8) == 0 {
            lane.store.work(Budget { units: random.u32(1..100) });
        }
        lane.say(&command);
        apply(&mut lane.store, &mut copy);
        let case = format!("seed {seed}, {limits:?}, step {step}: {command}");
        assert_equal(&mut lane.store, &mut copy, &case);
        // The comparison may have expired keys in both stores. Removing them again must be harmless.
        apply(&mut lane.store, &mut copy);
    }
    assert!(applied > 300, "the workload writes: {applied} effects");
    *lane.store.stats()
}

#[test]
fn effects_make_the_same_store() {
    for seed in 1..=12 {
        let stats = replay(seed, Limits::default());
        assert!(stats.expired > 0 && stats.evicted == 0, "{stats:?}");
    }
}

#[test]
fn effects_make_the_same_store_while_keys_are_evicted() {
    for (seed, policy) in (100..).zip(Policy::ALL) {
        let limits = Limits { entries_max: Some(9), bytes_max: None, policy };
        let stats = replay(seed, limits);
        let may_evict = policy != Policy::NoEviction;
        assert_eq!(stats.evicted > 0, may_evict, "{policy:?}: {stats:?}");
    }
}

#[test]
fn reading_and_refused_commands_have_no_effect() {
    let mut lane = Lane::default();
    lane.say("MSET a 1 b x");
    lane.say("SET e v EX 100");
    lane.say("ZADD z 1 m 2 n");
    lane.store.listen(Listener::Replicas, Detail::Changes);
    for line in [
        "GET a",
        "MGET a b none",
        "GETEX e",
        "GETEX a PERSIST",
        "INCR b",
        "INCRBYFLOAT b 1",
        "SET a 2 NX",
        "SET a 2 IFEQ 3",
        "SET a 2 EX 0",
        "SETNX a 1",
        "MSETNX n 1 a 2",
        "SETRANGE a 0 \"\"",
        "DEL none",
        "GETDEL none",
        "DELIFEQ a 2",
        "PERSIST a",
        "EXPIRE none 1",
        "EXPIRE e 50 GT",
        "RENAME none a",
        "RENAME a a",
        "RENAMENX a b",
        "COPY a b",
        "MOVE none 1",
        "SWAPDB 1 1",
        "TOUCH a",
        "TYPE a",
        "OBJECT ENCODING a",
        "SCAN 0",
        "KEYS *",
        "RANDOMKEY",
        "DBSIZE",
        "LCS a b",
        "LRANGE a 0 1",
        "LPUSHX none x",
        "LPOP none",
        "BLPOP none 1",
        "SORT none",
        "SORT none STORE nowhere",
        "TTL e",
        "ZADD z 1 m",
        "ZADD z NX 9 m",
        "ZADD z XX 9 new",
        "ZADD z GT 0 m",
        "ZADD z 5 m x n",
        "ZADD z INCR nan m",
        "ZINCRBY z 0 m",
        "ZREM z none",
        "ZREMRANGEBYRANK z 5 9",
        "ZPOPMIN z 0",
        "ZPOPMIN none",
        "ZMPOP 1 none MIN",
        "ZUNIONSTORE none 1 none",
        "ZRANGE z 0 -1",
        "ZUNION 1 z",
        "GEOADD z XX 1 1 new",
    ] {
        lane.say(line);
        let effects = lane.store.take_effects();
        assert!(effects.is_empty(), "{line}: {effects:?}");
    }
    // As a control, a real write does record an effect.
    lane.say("SET a 2");
    assert_eq!(lane.store.take_effects().iter().count(), 1);
}
