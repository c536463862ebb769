//! These tests run counters in the stores of several regions. The model keeps every increment by itself, and a deletion
//! removes exactly those that its region knows.

use std::collections::BTreeSet;

use ringlane_base::wire::{Reader, Wire};
use ringlane_base::{Database, Due, HashSeed, Millis, Now, SLOTS_PER_SHARD, Shard, Slot};
use ringlane_regions::{CELLS_MAX, TAGS_BYTES_MAX};

use crate::regions::{Allowance, Merged, Scan, Sent, State, VersionVector};
use crate::{
    Annotations, Budget, Class, Classes, Detail, Effects, Expiry, Key, Limits, Listener, NewValue,
    Options, Policy, Removal, Store, TAG_BYTES_MAX,
};

const NAME: &[u8] = b"counter";
const HOUR_MS: u64 = 3_600_000;
const SEEDS: u64 = 100;

fn shard() -> Shard {
    Shard::of(Slot::of(NAME))
}

fn key(store: &Store) -> Key<'static> {
    store.key(Database(0), NAME)
}

/// The clocks of the regions are an hour apart.
fn regions<const N: usize>() -> [Store; N] {
    let first = shard().number() * SLOTS_PER_SHARD as u16;
    std::array::from_fn(|number| {
        let (seed, slots) = (number as u64, first..first + SLOTS_PER_SHARD as u16);
        let mut store = Store::new(Options {
            hash_seed: HashSeed(seed),
            random_seed: seed,
            databases: 1,
            slots,
        });
        store.begin_turn(Now::both(Millis((1 + seed) * HOUR_MS)));
        store.set_region(Some(&number.to_string()));
        set_mode(&mut store, "sum");
        store
    })
}

fn set_mode(store: &mut Store, mode: &str) {
    let class = Class::parse(&["counters", "c", "regions", mode]).unwrap();
    store.set_classes(&Classes::default().with(class).unwrap());
}

/// Lets time pass, and finishes all upkeep.
fn wait(store: &mut Store, ms: u64) {
    store.begin_turn(Now::both(store.now().wall.plus(ms)));
    while store.work(Budget { units: 10_000 }).more {}
}

fn add(store: &mut Store, increment: i64) -> i64 {
    let counted = store.set_counted(&key(store), |old| {
        old.map_or(0, |it| it.integer().unwrap()).checked_add(increment).ok_or(())
    });
    counted.unwrap().unwrap()
}

fn expire(store: &mut Store, ms: u64) {
    store.set_expiry(&key(store), Some(Due::after(ms, store.now())));
}

fn total(store: &mut Store) -> Option<i64> {
    store.peek(&key(store)).map(|it| it.integer().unwrap())
}

fn states(sender: &mut Store, known: &VersionVector) -> Vec<u8> {
    let mut out = Vec::new();
    let sent = sender.send_scan(
        &mut Scan::new(shard()),
        |dot| !known.covers(dot),
        &mut { Allowance::UNLIMITED },
        &mut out,
    );
    assert_eq!(sent, Sent::All);
    out
}

/// Runs a whole scan, after a reset if that is needed. Returns whether anything was sent.
fn pull(receiver: &mut Store, sender: &mut Store) -> bool {
    let (seen, mut heeded) =
        (sender.regions().seen(shard()).clone(), sender.regions().forgotten(shard()).clone());
    let mut known = receiver.regions().seen(shard()).clone();
    let comparison = crate::regions::compare(receiver, sender, shard());
    if let Some(horizon) = heeded.horizon(&known) {
        receiver.begin_reset(comparison, horizon, &heeded);
        wait(receiver, 0);
        known = VersionVector::default();
    }
    heeded.join(&seen);
    let (floor, bytes) =
        (receiver.regions().forgotten(shard()).horizon(&heeded), states(sender, &known));
    let summaries = receiver.regions().summaries(shard());
    let floor = floor.max(summaries.horizon(
        crate::regions::Subject::Counter,
        key(receiver).into(),
        |dot| heeded.covers(dot),
    ));
    let mut reader = Reader::new(&bytes);
    while !reader.is_empty() {
        let merged = receiver.merge_above(floor, &State::read(&mut reader).unwrap(), &seen, &mut {
            Allowance::UNLIMITED
        });
        assert!(matches!(merged, Ok(Merged::Applied | Merged::Ignored)), "{merged:?}");
    }
    seen.iter().for_each(|dot| receiver.raise_seen(shard(), dot));
    !bytes.is_empty()
}

/// Exchanges states until there are none left, and returns the total on which all regions then agree.
fn heal(stores: &mut [Store]) -> Option<i64> {
    let count = stores.len();
    let mut round = || {
        let pairs = (0..count * count).map(|it| [it / count, it % count]);
        pairs.filter(|pair| stores.get_disjoint_mut(*pair).is_ok_and(|[a, b]| pull(a, b))).count()
    };
    assert!((0..10).any(|_| round() + round() == 0), "the regions keep sending");
    let totals: Vec<_> = stores.iter_mut().map(total).collect();
    assert!(totals.iter().all(|it| *it == totals[0]), "{totals:?}");
    totals[0]
}

fn on_scratch(store: &mut Store, detail: Detail, run: impl FnOnce(&mut Store)) {
    let (mut scratch, key) = (store.another(), key(store));
    scratch.set_scratch(true);
    store.pin(key.slot);
    if let Some(value) = store.check_out(&key) {
        scratch.import(&key, &value).unwrap();
    }
    scratch.listen(Listener::Replicas, detail);
    run(&mut scratch);
    let effects = scratch.take_effects();
    store.give_back(&key, scratch.check_out(&key));
    store.record_effects(&effects);
    store.unpin(key.slot);
}

/// The increments that a region knows, each with a random id.
#[derive(Clone, Default)]
struct Model {
    added: BTreeSet<(u64, i64)>,
    deleted: BTreeSet<(u64, i64)>,
}

impl Model {
    /// A counter whose increments cancel out in one transaction may or may not survive a concurrent deletion, so this
    /// does not tell 0 from an absent key.
    fn total(&self) -> i64 {
        self.added.difference(&self.deleted).map(|it| it.1).sum()
    }

    fn join(&mut self, other: Self) {
        self.added.extend(other.added);
        self.deleted.extend(other.deleted);
    }

    fn write(&mut self, store: &mut Store, rng: &mut fastrand::Rng) {
        let (amount, choice) = (rng.i64(-100..1000), rng.u8(..12));
        match choice {
            0 => _ = store.remove(&key(store), Removal::Deleted),
            1 => expire(store, 0),
            2 => store.set(&key(store), NewValue::Integer(amount), Expiry::Never).unwrap(),
            3 => return expire(store, HOUR_MS),
            _ => _ = add(store, amount),
        }
        if choice <= 2 {
            self.deleted.clone_from(&self.added);
        }
        self.added.extend((choice >= 2).then(|| (rng.u64(..), amount)));
    }
}

/// What a region has after a failover.
#[derive(Default)]
struct Replica {
    effects: Effects,
    model: Model,
    seen: VersionVector,
}

impl Replica {
    fn replace(&self, store: &mut Store) {
        *store = store.another();
        self.effects.iter().for_each(|effect| store.apply(&effect).unwrap());
        store.listen(Listener::Replicas, Detail::Changes);
    }
}

/// With `resets`, regions flush and forget too early, and then only have to agree.
fn run(seed: u64, resets: bool) {
    println!("seed {seed}");
    let (mut stores, rng) = (regions::<3>(), &mut fastrand::Rng::with_seed(seed));
    let (mut models, mut replicas): ([Model; 3], [Replica; 3]) = Default::default();
    for store in &mut stores {
        store.listen(Listener::Replicas, Detail::Changes);
    }
    for _ in 0..rng.usize(10..120) {
        let own = rng.usize(..3);
        let other = (own + rng.usize(1..3)) % 3;
        let ([store, sender], [model, sent]) = (
            stores.get_disjoint_mut([own, other]).unwrap(),
            models.get_disjoint_mut([own, other]).unwrap(),
        );
        match rng.u8(..if resets { 44 } else { 40 }) {
            0..10 => model.write(store, rng),
            10..13 => on_scratch(store, Detail::Changes, |scratch| {
                (0..3).for_each(|_| model.write(scratch, rng));
            }),
            13..27 => {
                pull(store, sender);
                model.join(sent.clone());
            }
            27..34 => {
                replicas[own].effects.append(&store.take_effects());
                (replicas[own].model, replicas[own].seen) =
                    (model.clone(), store.regions().seen(shard()).clone());
            }
            34..36 => {
                replicas[own].replace(store);
                model.clone_from(&replicas[own].model);
            }
            36..40 => store.forget_up_to(
                shard(),
                &replicas[0].seen.meet(&replicas[1].seen).meet(&replicas[2].seen),
            ),
            40 => store.flush(None),
            _ => store.forget_up_to(shard(), &store.regions().seen(shard()).clone()),
        }
        wait(store, 1);
        assert!(resets || total(store).unwrap_or(0) == model.total());
    }
    let (survivors, mut all) = (rng.usize(2..=3), Model::default());
    models.into_iter().take(survivors).for_each(|model| all.join(model));
    let total = heal(&mut stores[..survivors]);
    assert!(resets || total.unwrap_or(0) == all.total());
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap())
}

#[test]
fn totals_are_exact_despite_deletions_transactions_and_failovers() {
    seeds().for_each(|seed| run(seed, false));
}

#[test]
fn totals_agree_after_resets() {
    seeds().for_each(|seed| run(seed, true));
}

#[test]
fn a_late_expiry_leaves_the_next_window_alone() {
    let mut stores = regions::<2>();
    add(&mut stores[0], 1);
    heal(&mut stores);
    expire(&mut stores[0], 1000);
    add(&mut stores[1], 500);
    assert_eq!(heal(&mut stores), Some(501));
    wait(&mut stores[0], 1000);
    assert_eq!(add(&mut stores[0], 1), 1);
    expire(&mut stores[0], 1000);
    add(&mut stores[1], 20);
    wait(&mut stores[1], 2000);
    assert_eq!(heal(&mut stores), Some(1));
    wait(&mut stores[1], 2000);
    assert_eq!(heal(&mut stores), None);
}

#[test]
fn an_increment_that_crosses_an_expiry_does_not_live_for_ever() {
    let mut stores = regions::<2>();
    add(&mut stores[0], 1);
    expire(&mut stores[0], 1000);
    heal(&mut stores);
    wait(&mut stores[0], 2000);
    add(&mut stores[1], 1);
    assert_eq!(heal(&mut stores), None);
}

#[test]
fn expiry_in_a_scratch_store_is_a_deletion() {
    for increment in [None, Some(7)] {
        let mut stores = regions::<2>();
        add(&mut stores[0], 100);
        expire(&mut stores[0], 1000);
        heal(&mut stores);
        for store in &mut stores {
            on_scratch(store, Detail::Keys, |scratch| {
                wait(scratch, 2000);
                assert_eq!(increment.map(|it| add(scratch, it)), increment);
            });
        }
        assert_eq!(stores[0].regions().has_tombstones(shard()), increment.is_none());
        assert_eq!(heal(&mut stores), increment.map(|it| 2 * it));
    }
}

#[test]
fn a_total_saturates_and_a_cell_does_not() {
    let mut stores = regions::<2>();
    for _ in 0..3 {
        add(&mut stores[0], i64::MAX);
        add(&mut stores[1], -i64::MAX);
        assert_eq!(heal(&mut stores), Some(0));
    }
    add(&mut stores[0], i64::MAX);
    add(&mut stores[1], 10);
    assert_eq!(heal(&mut stores), Some(i64::MAX));
    add(&mut stores[1], -1);
    assert_eq!(heal(&mut stores), Some(i64::MAX - 1));
}

#[test]
fn a_change_of_the_class_counts_nothing_twice() {
    let mut stores = regions::<2>();
    for (mode, expected) in [("copy", 5), ("sum", 10), ("local", 10), ("sum", 20)] {
        for store in &mut stores {
            set_mode(store, mode);
        }
        add(&mut stores[0], 5);
        let [first, second] = &mut stores;
        wait(second, 0);
        pull(second, first);
        assert_eq!(total(second), Some(expected), "{mode}");
    }
    assert_eq!(heal(&mut stores), Some(20));
}

#[test]
fn the_record_of_a_former_counter_is_freed_after_its_key() {
    let [store] = &mut regions();
    add(store, 1);
    set_mode(store, "local");
    wait(store, 0);
    store.remove(&key(store), Removal::Deleted);
    wait(store, HOUR_MS);
    store.forget_up_to(shard(), &store.regions().seen(shard()).clone());
    wait(store, 0);
    assert!(store.regions.records(shard()).is_none());
}

#[test]
fn a_counter_that_did_not_fit_arrives_after_its_next_change() {
    let mut stores = regions::<2>();
    let [full, other] = &mut stores;
    full.set_limits(Limits { bytes_max: Some(1), entries_max: None, policy: Policy::NoEviction });
    add(other, 100);
    pull(full, other);
    assert_eq!((total(full), full.region_stats().dropped), (None, 1));
    full.set_limits(Limits::default());
    add(full, 1);
    assert_eq!(heal(&mut stores), Some(101));
}

#[test]
fn cells_and_tags_are_limited() {
    let mut stores = regions::<2>();
    let store = &mut stores[0];
    for _ in 0..CELLS_MAX + 2 {
        add(store, 1);
        store.end_incarnation(shard());
    }
    let tags: Vec<_> = (0..100).map(|it| format!("{it:0TAG_BYTES_MAX$}")).collect();
    let tags: Vec<_> = tags.iter().map(String::as_bytes).collect();
    store.annotate(&key(store), Annotations { tags: &tags, ..Annotations::default() });
    assert_eq!(heal(&mut stores), Some(CELLS_MAX as i64));
    let store = &mut stores[1];
    assert_eq!(
        store.metadata(&key(store)).unwrap().tags().count(),
        TAGS_BYTES_MAX / (TAG_BYTES_MAX + 1)
    );
}

#[test]
fn whatever_is_accepted_of_a_damaged_counter_can_be_passed_on() {
    let [sender] = &mut regions();
    add(sender, 300);
    sender.set(&key(sender), NewValue::Integer(-4), Expiry::Never).unwrap();
    expire(sender, 1000);
    let (none, mut refused) = (VersionVector::default(), 0);
    let intact = states(sender, &none);
    for (position, mask) in (0..intact.len()).flat_map(|it| [(it, 1), (it, 0xFF)]) {
        let (mut bytes, mut stores) = (intact.clone(), regions::<2>());
        bytes[position] ^= mask;
        let Ok(state) = State::read(&mut Reader::new(&bytes)) else { continue };
        pull(&mut stores[0], sender);
        refused += usize::from(
            stores[0].merge_above(None, &state, &none, &mut { Allowance::UNLIMITED }).is_err(),
        );
        add(&mut stores[0], 1);
        let [first, second] = &mut stores;
        pull(second, first);
        assert_eq!(total(first), total(second));
    }
    assert!(refused > 0);
}
