//! Regions that do not fit together exchange nothing, and the link says why.

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Millis};
use ringlane_store::{Expiry, NewValue};

use super::{CLASSES, KEY, Lane, Pair};
use crate::{Identity, LinkState};

const DAY_MS: u64 = 86_400_000;

#[track_caller]
fn check(message: &str, change_sender: impl FnOnce(&mut Lane)) {
    let mut pair = Pair::new();
    pair.receiver.set("p:{k}own", b"kept");
    change_sender(&mut pair.sender);
    pair.sender.store.flush(None);
    pair.sender.set(KEY, b"refused");
    pair.run_for(500);
    pair.assert_error(message);
    let status = pair.status();
    assert!(status.state == LinkState::Refused && !status.is_synced());
    assert!(pair.receiver.has("p:{k}own") && !pair.receiver.has(KEY));
    assert_eq!(read_whole(&bytes_of(&status)), Ok(status));
}

#[test]
fn wrong_names_are_refused() {
    check("leads to a region named asia", |it| *it = Lane::new("asia", 1, 2));
    check("the same name as this one, us", |it| *it = Lane::new("us", 1, 2));
    check("leads to this region itself", |it| *it = Lane::new("us", 2, 2));
    check("has no region name", |it| it.regions.set_identity(Identity::default(), it.now));
}

#[test]
fn keys_of_a_missing_database_are_reported_and_the_others_arrive() {
    let mut pair = Pair { sender: Lane::new("eu", 1, 3), ..Pair::new() };
    pair.run_for(200);
    assert_eq!(pair.status().error, None);
    let key = pair.sender.store.key(Database(2), KEY.as_bytes());
    pair.sender.store.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
    pair.sender.set(KEY, b"taken");
    pair.run_for(200);
    pair.assert_error("sends keys of database 2");
    assert!(pair.receiver.has(KEY) && pair.status().state == LinkState::Up);
}

#[test]
fn a_class_that_differs_is_named() {
    for (class, message) in [
        ("profiles p: regions invalidate", "in eu it has the prefix 'p:' and 'regions invalidate'"),
        ("profiles p: regions copy home eu", "the class profiles differs"),
        ("profiles p:", "in eu it is missing or local"),
        ("more m: regions copy", "the class more differs"),
        ("drafts p:draft:", "the class drafts differs"),
    ] {
        check(message, |it| it.set_classes(&format!("{CLASSES}, {class}")));
    }
}

#[test]
fn clocks_and_versions_that_are_a_day_ahead_are_refused() {
    check("the clock of the region eu is a day or more ahead", |it| {
        it.now.wall = it.now.wall.plus(DAY_MS);
    });
    check("this region's clock is a day or more ahead", |it| {
        it.now.wall = Millis(it.now.wall.0 - DAY_MS);
    });
    check("has versions that are more than a day ahead", |it| {
        it.store.begin_turn(it.now.plus(2 * DAY_MS));
    });
}

#[test]
fn a_change_of_classes_stops_a_link_until_both_regions_have_it() {
    let mut pair = Pair::new();
    pair.run_for(200);
    let session = pair.session;
    pair.sender.set_classes(&format!("{CLASSES}, queues q:, profiles p: regions copy ttl 1h"));
    pair.run_for(2000);
    assert_eq!((pair.status().state, pair.session), (LinkState::Up, session), "these may differ");
    let classes = format!("{CLASSES}, more m: regions copy");
    pair.sender.set_classes(&classes);
    pair.sender.set("m:{k}", b"new");
    pair.run_for(500);
    pair.assert_error("the class more differs");
    pair.receiver.set_classes(&classes);
    pair.run_for(2000);
    assert!(pair.receiver.has("m:{k}") && pair.status().error.is_none());
}

#[test]
fn an_unknown_format_is_reported_and_the_link_recovers() {
    let mut pair = Pair::new();
    pair.run_for(200);
    pair.inject_answer(vec![5, 0]);
    pair.assert_error("uses format version 5");
    pair.run_for(500);
    pair.sender.regions.on_pull(pair.session, &[5, 0], pair.sender.now);
    pair.run_for(10);
    pair.assert_error("does not support this release's format version");
    pair.run_for(500);
    assert_eq!(pair.status().state, LinkState::Up);
}
