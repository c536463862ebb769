//! This test loads the journal of a cluster node that has gained and lost all shards.

use std::sync::atomic::Ordering::Relaxed;

use ringlane_base::wire::bytes_of;
use ringlane_base::{Database, Owners, Shard, Slot};
use ringlane_journal::Record;
use ringlane_store::{Effect, Name};

use super::host::Threads;
use super::writer::Writer;

#[test]
fn emptying_every_shard_takes_few_tasks_and_keeps_its_place_among_the_changes() {
    let mut writer = Writer::new(Owners::in_runs(1));
    writer.rewrite();
    for name in ["first", "second", "third"] {
        Shard::all().for_each(|it| writer.append(&Record::Empty { shard: Some(it) }));
        let key = Name { database: Database(0), bytes: name.as_bytes() };
        let effects = &bytes_of(&Effect::Integer { key, integer: 1, expiry: None });
        writer.append(&Record::Group {
            shard: Shard::of(Slot::of(key.bytes)),
            ahead_ms: 0,
            effects,
        });
    }
    let host = Threads::new(Owners::in_runs(2));
    host.tasks_left.store(100, Relaxed);
    writer.load(&host).unwrap();
    assert_eq!(host.contents().into_keys().map(|it| it.1).collect::<Vec<_>>(), ["third"]);
}
