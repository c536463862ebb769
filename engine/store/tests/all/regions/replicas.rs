//! These tests check what a new primary knows of other regions.

use super::*;

#[test]
fn seen_does_not_pass_the_effects_on_a_pinned_slot() {
    let (mut pair, other) = (Pair::new("a"), neighbour());
    pair.primary.pin(key(COPIED).slot);
    set(&mut pair.primary, COPIED, "held");
    (0..100).for_each(|_| set(&mut pair.primary, &other, "passes"));
    pair.replicate();
    assert!(pair.replica.exists(&key(&other)) && pair.replica.regions().seen(shard()).is_empty());
    pair.primary.unpin(key(COPIED).slot);
    pair.primary.take_groups(&mut |shard, group| {
        assert!(group.len() < 100, "only the last step has been kept");
        pair.replica.follow(shard, group, START).unwrap();
    });
    assert_eq!(pair.replica.regions().seen(shard()), pair.primary.regions().seen(shard()));
}

#[test]
fn an_incarnation_continues_only_through_handovers() {
    for handovers in [&[true, true][..], &[false], &[false, true]] {
        let mut pair = Pair::new("a");
        set(&mut pair.primary, COPIED, "first");
        for is_handover in handovers {
            pair.replicate();
            pair.fail_over();
            if *is_handover {
                pair.primary.continue_incarnation(shard());
            } else {
                pair.primary.end_incarnation(shard());
            }
        }
        set(&mut pair.primary, COPIED, "second");
        assert_eq!(pair.primary.regions().seen(shard()).len() == 1, handovers[0], "{handovers:?}");
        // The list of a new primary lacks the writes of its predecessor.
        assert_eq!(recent(&mut pair.primary, &region("b")).is_none(), handovers[0]);
    }
}

#[test]
fn a_reset_runs_in_slices_waits_for_pinned_slots_and_survives_failovers() {
    let mut pair = Pair::new("a");
    (0..2000).for_each(|it| set(&mut pair.primary, &format!("{COPIED}{it}"), "old"));
    let forgotten = pair.primary.regions().seen(shard()).clone();
    set(&mut pair.primary, COPIED, "new");
    pair.primary.begin_reset(Comparison::new(shard()), forgotten.newest(), &forgotten);
    pair.primary.pin(key(COPIED).slot);
    work(&mut pair.primary);
    pair.primary.unpin(key(COPIED).slot);
    pair.primary.work_on_resets(100);
    assert!((1000..2000).contains(&pair.primary.total_len()));
    pair.replicate();
    pair.fail_over();
    pair.fail_over();
    work(&mut pair.primary);
    pair.replicate();
    assert_eq!(
        (pair.primary.total_len(), pair.replica.regions().is_resetting(shard())),
        (1, false)
    );
}

#[test]
fn a_key_that_a_full_sync_or_a_snapshot_leaves_out_has_a_tombstone_there() {
    let (mut pair, mut restored) = (Pair::new("a"), region("a"));
    set(&mut pair.primary, COPIED, "v");
    let dot = pair.primary.dot(&key(COPIED)).unwrap();
    pair.primary.invalidate(b"class:c");
    pair.primary.visit_region_effects(shard(), Now::both(START), |it| restored.apply(it)).unwrap();
    pair.replicate();
    pair.fail_over();
    pair.fail_over();
    for store in [&mut pair.primary, &mut restored] {
        assert!(store.is_empty() && store.regions().seen(shard()).covers(dot));
        assert_eq!(tombstones(store), [dot]);
    }
}

#[test]
fn summaries_go_into_snapshots_and_count_as_forgotten_for_older_replicas() {
    for summarizes in [true, false] {
        let (mut pair, mut restored) = (Pair::new("a"), region("a"));
        delete(&mut pair.primary, COPIED);
        pair.replicate();
        pair.replica.set_region_memory(Some(0));
        work(&mut pair.replica);
        pair.replica.set_summarizes(summarizes);
        pair.fail_over();
        pair.primary
            .visit_region_effects(shard(), Now::both(START), |it| restored.apply(it))
            .unwrap();
        let seen = pair.primary.regions().seen(shard());
        assert_eq!(restored.regions().summaries(shard()).dots(), *seen);
        assert_eq!(pair.replica.regions().summaries(shard()).dots() == *seen, summarizes);
        assert_eq!(pair.replica.regions().forgotten(shard()) == seen, !summarizes);
    }
}
