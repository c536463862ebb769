//! These tests pass rounds to stores by hand. `cluster/sim` tests the rules with several regions.

use ringlane_base::{Database, HashSeed, Millis, Now, SLOT_COUNT, Shard};
use ringlane_regions::COMPARISONS_MAX;
use ringlane_regions::QUEUED_BYTES_MAX;
use ringlane_regions::Target;
use ringlane_regions::first_shard;
use ringlane_regions::{JobProgress, PATTERN_BYTES_MAX, Pattern, Round, RoundJob, RoundReply};

use crate::regions::{
    Allowance, Content, CopiedValue, Data, Dot, Incarnation, Merged, Refusal, State, Subject,
    VersionVector,
};
use crate::{
    Annotations, Budget, Class, Classes, Expiry, Intent, Invalidated, Name, NewValue, Options,
    Stamp, Store,
};

const NOW: Now = Now { wall: Millis(1_800_000_000_000), steady: Millis(1) };

fn classes(modes: [&str; 2]) -> Classes {
    let add = |classes: Classes, (name, mode)| {
        classes.with(Class::parse(&[name, name, "regions", mode])?)
    };
    ["a", "b"].into_iter().zip(modes).try_fold(Classes::default(), add).unwrap()
}

fn store() -> Store {
    let slots = 0..SLOT_COUNT as u16;
    let mut store =
        Store::new(Options { hash_seed: HashSeed(1), random_seed: 1, databases: 1, slots });
    store.begin_turn(NOW);
    store.set_region(Some("us"));
    store.set_classes(&classes(["copy", "invalidate"]));
    store.review_broadcast();
    store
}

/// A dot of another region that is later than all writes so far.
fn remote(number: usize) -> Dot {
    Dot { stamp: Stamp::at(NOW.wall.plus(1 + number as u64)), incarnation: Incarnation(7) }
}

fn pattern(glob: &str) -> Target {
    Target::Pattern(Pattern { database: Database(0), glob: glob.into(), allowed: vec!["*".into()] })
}

fn receive(store: &mut Store, target: &Target, dot: Dot) -> Result<Merged, Refusal> {
    let name = target.name();
    let state =
        State::tombstone(Subject::Target, Name { database: Database(0), bytes: &name }, dot);
    assert_eq!(state.shard(), first_shard());
    let merged = store.merge_above(
        None,
        &state,
        &VersionVector::default(),
        &mut Allowance { bytes: 1, units: 1 },
    )?;
    if merged == Merged::Applied {
        store.raise_seen(first_shard(), dot);
    }
    Ok(merged)
}

fn run(job: &mut RoundJob, round: &Round, store: &mut Store) -> Option<RoundReply> {
    while job.step(round, store, &mut Invalidated::default()) == JobProgress::More {}
    job.reply()
}

fn broadcast(store: &mut Store) {
    while store.is_round_due() {
        if let Some((id, round)) = store.next_round() {
            let reply = run(&mut RoundJob::default(), &round, store);
            store.on_round_reply(id, reply);
        }
    }
}

fn set_tagged(store: &mut Store, keys: &[&str]) {
    let intent = Intent::Annotated(Annotations { tags: &[b"t"], ..Annotations::default() });
    for key in keys {
        let key = store.key(Database(0), key.as_bytes());
        store.set_with(&key, NewValue::Integer(1), Expiry::Never, intent).unwrap();
    }
}

fn has(store: &mut Store, key: &str) -> bool {
    store.peek(&store.key(Database(0), key.as_bytes())).is_some()
}

fn finish_upkeep(store: &mut Store) {
    while store.work(Budget { units: 10_000 }).more {}
}

#[test]
fn a_tag_follows_the_present_classes_and_its_keys_are_swept() {
    for (modes, left) in
        [(["copy", "invalidate"], 1), (["invalidate", "copy"], 1), (["local", "local"], 3)]
    {
        let mut store = store();
        set_tagged(&mut store, &["a1", "b1", "c1"]);
        store.set_classes(&classes(modes));
        finish_upkeep(&mut store);
        receive(&mut store, &Target::Tag("t".into()), remote(0)).unwrap();
        // The first arrival confirms the classes, and a round waits until needless dots are gone.
        finish_upkeep(&mut store);
        broadcast(&mut store);
        finish_upkeep(&mut store);
        assert_eq!(store.database_table().entries(), left, "{modes:?}");
        assert!(has(&mut store, "c1"));
    }
}

#[test]
fn a_tag_meets_a_checked_out_value_when_it_returns() {
    for name in ["a1", "b1"] {
        let (mut store, mut job) = (store(), RoundJob::default());
        set_tagged(&mut store, &[name]);
        let key = store.key(Database(0), name.as_bytes());
        store.pin(key.slot);
        let value = store.check_out(&key);
        receive(&mut store, &Target::Tag("t".into()), remote(0)).unwrap();
        let (_, round) = store.next_round().unwrap();
        run(&mut job, &round, &mut store);
        store.give_back(&key, value);
        store.unpin(key.slot);
        job.repeat_in(Shard::of(key.slot), &round, &mut store, &mut Invalidated::default());
        assert!(!has(&mut store, name));
    }
}

#[test]
fn a_scan_that_waits_for_a_slot_holds_up_seen_but_no_tag() {
    let (mut store, mut job) = (store(), RoundJob::default());
    set_tagged(&mut store, &["b1"]);
    let key = store.key(Database(0), b"b2");
    store.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
    store.pin(key.slot);
    receive(&mut store, &pattern("b2"), remote(0)).unwrap();
    let (id, round) = store.next_round().unwrap();
    let reply = run(&mut RoundJob::default(), &round, &mut store);
    store.on_round_reply(id, reply);
    let (id, scan) = store.next_round().unwrap();
    assert_eq!(run(&mut job, &scan, &mut store), None);

    receive(&mut store, &Target::Tag("t".into()), remote(1)).unwrap();
    broadcast(&mut store);
    assert!(!has(&mut store, "b1") && has(&mut store, "b2"));
    assert!(!store.regions().seen(first_shard()).covers(remote(0)));

    store.unpin(key.slot);
    job.scan_released(&[key.slot], &scan, &mut store);
    store.pin(key.slot);
    let reply = run(&mut job, &scan, &mut store);
    store.on_round_reply(id, reply);
    broadcast(&mut store);
    assert!(!has(&mut store, "b2") && store.regions().seen(first_shard()).covers(remote(1)));
}

#[test]
fn tags_wait_for_a_full_queue_and_take_no_memory_once_forgotten() {
    let (mut store, tag) = (store(), |number| Target::Tag(format!("{number:0256}").into()));
    let mut numbers = 0..QUEUED_BYTES_MAX / 256;
    let last = numbers
        .find(|it| receive(&mut store, &tag(*it), remote(*it)) == Ok(Merged::Waits))
        .unwrap();
    broadcast(&mut store);
    assert_eq!(receive(&mut store, &tag(last), remote(last)), Ok(Merged::Applied));
    broadcast(&mut store);
    assert!(store.regions.invalidation_bytes() > 0);
    store.forget_up_to(first_shard(), &VersionVector::from_iter([remote(last)]));
    store.hurry_broadcast();
    broadcast(&mut store);
    finish_upkeep(&mut store);
    assert_eq!((store.regions.invalidation_bytes(), store.region_stats().tombstones), (0, 0));
}

#[test]
fn folded_tags_take_no_memory_and_keep_out_only_older_values_with_tags() {
    let mut store = store();
    store.set_summarizes(true);
    store.set_region_memory(Some(1 << 20));
    receive(&mut store, &pattern("a1"), remote(1)).unwrap();
    for number in 2..3000 {
        receive(&mut store, &Target::Tag(format!("{number:0200}").into()), remote(number)).unwrap();
        broadcast(&mut store);
    }
    assert!(store.regions.invalidation_bytes() < 32 << 10);
    let rows =
        [("a1", "", 0, true), ("a2", "", 0, false), ("a2", "t", 0, true), ("a2", "t", 3000, false)];
    for (name, tags, number, is_outdated) in rows {
        let (key, tags) = (Name { database: Database(0), bytes: name.as_bytes() }, tags.as_bytes());
        let content = Content::Value(CopiedValue {
            data: Data::Integer(1),
            expiry: None,
            sliding_ms: None,
            tags,
            flags: 0,
        });
        let state = State { subject: Subject::Key, key, dot: remote(number), content };
        assert_eq!(store.is_outdated(&state, &VersionVector::default()), is_outdated);
    }
}

#[test]
fn a_value_behind_too_many_patterns_is_dropped_and_asked_for_again() {
    let mut store = store();
    for number in 1..=COMPARISONS_MAX + 1 {
        receive(&mut store, &pattern(&format!("a{number}:*")), remote(number)).unwrap();
    }
    broadcast(&mut store);
    let value =
        CopiedValue { data: Data::Integer(1), expiry: None, sliding_ms: None, tags: b"", flags: 0 };
    let key = Name { database: Database(0), bytes: b"another" };
    let state =
        State { subject: Subject::Key, key, dot: remote(0), content: Content::Value(value) };
    let first = VersionVector::from_iter([remote(1)]);
    assert!(!store.is_outdated(&state, &first));
    assert!(store.is_outdated(&state, &VersionVector::default()) && !store.take_refill_request());
    store.forget_up_to(first_shard(), &first);
    store.hurry_broadcast();
    broadcast(&mut store);
    assert!(store.take_refill_request());
}

#[test]
fn malformed_targets_are_refused() {
    for target in [
        Target::Everything,
        Target::Tagged,
        Target::Tag(vec![b't'; 257]),
        pattern(&"a".repeat(PATTERN_BYTES_MAX)),
    ] {
        assert_eq!(receive(&mut store(), &target, remote(0)), Err(Refusal::Malformed));
    }
}
