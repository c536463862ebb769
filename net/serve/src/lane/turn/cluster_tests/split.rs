//! These tests run transactions that are split by slot while shards move, however the lanes interleave.

use std::time::Duration;

use ringlane_hooks::threshold::drawn;
use ringlane_io::clock;

use super::*;
use crate::replies::allowance::UNASKED_BYTES_MAX;

const SEEDS: u64 = 30;
const STEPS: usize = 300;
const NODES: usize = 3;
/// A handover that took too long is tried again after this time.
const PAUSE: Duration = Duration::from_millis(300);

/// Appends the bytes that have arrived, without those of the long values.
fn receive(client: &mut Client, heard: &mut String) -> bool {
    let (mut bytes, mut has_received) = ([0; 1 << 14], false);
    while let Ok(count @ 1..) = client.0.read(&mut bytes) {
        heard.extend(bytes[..count].iter().filter(|it| **it != 0).map(|it| char::from(*it)));
        has_received = true;
    }
    has_received
}

#[test]
fn each_part_runs_once_and_in_order_while_shards_move() {
    for seed in 0..SEEDS {
        drawn::from_seed(Some(seed));
        let (mut random, mut nodes) = (fastrand::Rng::with_seed(seed), Nodes::new(NODES));
        let keys: Vec<String> = (0..NODES).map(|node| nodes.key_at(node)).collect();
        let (mut client, mut leaver) = (nodes.client(0), Some(nodes.client(0)));
        nodes.ask(&mut client, "CONFIG SET split-transactions yes");
        let long_bytes = if random.bool() { UNASKED_BYTES_MAX + 1 } else { 1 };
        for (node, key) in keys.iter().enumerate() {
            nodes.full_sync(key, member((node + 1) % NODES, 1));
            nodes.ask(&mut client, &format!("SETRANGE {{{key}}}long {} x", long_bytes - 1));
        }
        let each = |line: &str| keys.iter().map(|it| line.replace('@', it)).collect::<String>();
        let reads = format!("MGET{}", each(" {@}long"));
        let transaction = format!("MULTI\n{}{reads}\n{}EXEC", each("INCR @\n"), each("INCR @\n"));
        let (mut sent, mut heard) = (0, String::new());
        for _ in 0..STEPS {
            match random.u8(0..30) {
                0 => {
                    client.send(&transaction);
                    sent += 1;
                }
                1 => {
                    let key = &keys[random.usize(..NODES)];
                    let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
                    let row = nodes.table.row(shard).expect("there is one");
                    let to = row.assignments[random.usize(..row.assignments.len())].member;
                    if row.primary.is_some_and(|primary| primary != to) && row.preferred.is_none() {
                        nodes.change(shard, Step::Prefer(to));
                        nodes.tell_some(&mut random);
                    }
                }
                2 | 3 if nodes.apply_asked() => nodes.tell_some(&mut random),
                4 => nodes.show(random.usize(..NODES)),
                5 if random.u8(..4) == 0 => leaver = None,
                6 => leaver.iter_mut().for_each(|it| it.send(&format!("MULTI\n{reads}\nEXEC"))),
                _ => nodes.turn_of_one(random.usize(..NODES), random.bool()),
            }
            receive(&mut client, &mut heard);
        }
        drop(leaver);
        nodes.publish();
        let shards = keys.iter().map(|key| Shard::of(ringlane_base::Slot::of(key.as_bytes())));
        for shard in shards {
            while nodes.table.row(shard).is_some_and(|row| row.preferred.is_some()) {
                nodes.decide();
                clock::pass(PAUSE);
            }
        }
        nodes.run_until_idle();
        while receive(&mut client, &mut heard) {
            nodes.run_until_idle();
        }
        let (queued, values) = ("+QUEUED ".repeat(7), format!("${long_bytes} x ").repeat(NODES));
        let reply = |round: usize| {
            let [first, second] = [1, 2].map(|it| format!(":{} ", 2 * round + it).repeat(NODES));
            format!("+OK {queued}*7 {first}*3 {values}{second}")
        };
        assert_eq!(heard.replace("\r\n", " "), (0..sent).map(reply).collect::<String>(), "{seed}");
        for lane in nodes.lanes() {
            assert_eq!(lane.state.tasks.coordinators.len(), 0, "seed {seed}");
        }
    }
    drawn::from_seed(None);
}
