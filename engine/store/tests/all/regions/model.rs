//! Three regions, each with a replica, take random commands, pulls and failovers. A replica must always equal its primary,
//! and in the end no region may hold a value that another one has seen replaced.

use std::collections::BTreeSet;

use fastrand::Rng;
use ringlane_store::Effect;

use super::*;

const SEEDS: u64 = 100;
const STEPS: usize = 200;
const LINKS: [[usize; 2]; 6] = [[0, 1], [0, 2], [1, 0], [1, 2], [2, 0], [2, 1]];
const NAMES: [&str; 5] = [COPIED, "c{a}1", "c{a}2", CACHED, LOCAL];

fn command(store: &mut Store, rng: &mut Rng) {
    let [name, other] = [(); 2].map(|()| NAMES[rng.usize(..NAMES.len())]);
    match rng.u8(..10) {
        0..3 => set(store, name, &rng.u16(..).to_string()),
        3 | 4 => add(store, name, &rng.u8(..3).to_string()),
        5 => _ = store.edit::<Set, _>(&key(name), 0, |set| set.remove(b"1")),
        6 => _ = store.set_expiry(&key(name), rng.bool().then(|| after(store, rng.u64(..300)))),
        7 if name != other => _ = store.rename(&key(name), &key(other)),
        8 if name != other => _ = store.copy(&key(name), &key(other)),
        _ => delete(store, name),
    }
}

/// The keys, vectors and records of a store.
fn contents(store: &mut Store) -> BTreeSet<String> {
    let mut lines = BTreeSet::from(
        NAMES.map(|it| format!("{it} {:?}", (get(store, it), store.metadata(&key(it))))),
    );
    // A forgotten tombstone keeps out older ones of its key until it is freed, which each store does in its own time.
    let horizon = store.regions().forgotten(shard()).newest();
    let visited = store.visit_region_effects(shard(), store.now(), |effect| {
        if !matches!(effect, Effect::Record { dot, .. } if dot.stamp < horizon) {
            lines.insert(format!("{effect:?}"));
        }
        Ok::<_, ()>(())
    });
    visited.map(|()| lines).unwrap()
}

fn step(pair: &mut Pair, other: &mut Store, rng: &mut Rng, seed: u64) {
    let store = &mut pair.primary;
    wait(store, rng.u64(1..30));
    match rng.u8(..100) {
        0..30 => command(store, rng),
        30..40 => elsewhere(store, &NAMES, |it| (0..3).for_each(|_| command(it, rng))),
        40..44 => _ = store.remove(&key(NAMES[rng.usize(..4)]), Removal::Evicted),
        44..46 => store.forget_up_to(shard(), other.regions().seen(shard())),
        46 if seed.is_multiple_of(2) => store.flush(None),
        47..51 => {
            pair.fail_over();
            pair.primary.end_incarnation(shard());
        }
        51..70 => pull_recent(store, other),
        70..80 => pull(store, other),
        _ => {
            // Reading removes what has expired.
            contents(store);
            work(store);
            pair.replicate();
            work(&mut pair.replica);
            assert_eq!(contents(&mut pair.primary), contents(&mut pair.replica), "seed {seed}");
        }
    }
}

fn run(seed: u64) {
    let (mut rng, mut pairs) =
        (Rng::with_seed(seed), ["a", "b", "c"].map(|it| Box::new(Pair::new(it))));
    wait(&mut pairs[0].primary, seed % 3 * 1_800_000);
    let mut writes = BTreeSet::new();
    for _ in 0..STEPS {
        let [pair, other] = pairs.get_disjoint_mut(LINKS[rng.usize(..LINKS.len())]).unwrap();
        step(pair, &mut other.primary, &mut rng, seed);
        let encoded = scan(&mut pair.primary, |_| true);
        writes
            .extend(states(Reader::new(&encoded)).iter().map(|it| (it.key.bytes.to_vec(), it.dot)));
    }
    let mut stores = pairs.map(|it| Box::new(it.primary));
    for link in LINKS.repeat(4) {
        let [receiver, sender] = stores.get_disjoint_mut(link).unwrap();
        pull(receiver, sender);
    }
    let common = stores[0].regions().seen(shard()).clone();
    assert!(stores.iter().all(|it| *it.regions().seen(shard()) == common), "seed {seed}");
    for name in &NAMES[..3] {
        let held = stores.iter_mut().filter_map(|it| Some((get(it, name)?, it.dot(&key(name)))));
        let held: BTreeSet<_> = held.collect();
        let newest =
            writes.iter().rfind(|it| it.0 == name.as_bytes() && common.covers(it.1)).map(|it| it.1);
        assert!(
            held.len() <= 1 && held.iter().all(|it| it.1 >= newest),
            "seed {seed}: {name} {held:?}"
        );
    }
}

#[test]
fn regions_converge_and_replicas_follow() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    (0..seeds).for_each(run);
}
