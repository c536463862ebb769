//! These tests run commands on all shards while a shard changes its primary or a link is lost.

use super::*;

/// Runs a command in a cluster of three nodes, of which only node `hears` knows the new primary of a shard at first.
/// Returns its reply and that of a following DBSIZE.
fn ask_while_a_shard_moves(command: &str, hears: usize) -> (String, String) {
    let mut nodes = Nodes::new(3);
    let (mut client, key) = (nodes.client(0), nodes.key_at(1));
    let many: Vec<String> = (0..KEYS - 1).map(|number| format!("SET k{number} 1")).collect();
    nodes.ask(&mut client, &format!("SET {key} 1\n{}", many.join("\n")));
    let (shard, to) = (Shard::of(ringlane_base::Slot::of(key.as_bytes())), member(2, 0));
    nodes.full_sync(&key, to);
    client.send(command);
    nodes.turn_alone(0);
    nodes.change(shard, Step::Promote(to));
    nodes.version += 1;
    nodes.show(hears);
    for node in [1, 2, 0] {
        nodes.turn_alone(node);
    }
    nodes.publish();
    nodes.run_until_idle();
    (client.read_replies(), nodes.ask(&mut client, "DBSIZE"))
}

const KEYS: usize = 40;

#[test]
fn no_key_is_missed_or_repeated_while_nodes_learn_of_a_move_one_by_one() {
    for hears in 0..3 {
        let all = format!(":{KEYS}");
        let both = ask_while_a_shard_moves("DBSIZE", hears);
        assert_eq!(both, (all.clone(), all.clone()), "{hears} hears first");
        let (keys, _) = ask_while_a_shard_moves("KEYS *", hears);
        let mut found: Vec<&str> =
            keys.split(' ').filter(|word| word.contains(char::is_alphabetic)).collect();
        found.sort_unstable();
        found.dedup();
        assert!(keys.starts_with(&format!("*{KEYS} ")) && found.len() == KEYS, "{hears}: {keys}");
        let (keys, _) = ask_while_a_shard_moves("SCAN 0 COUNT 1000", hears);
        assert!(keys.starts_with(&format!("*2 $1 0 *{KEYS} ")), "{hears}: {keys}");
        let emptied = ask_while_a_shard_moves("FLUSHALL", hears);
        assert_eq!(emptied, ("+OK".to_owned(), ":0".to_owned()), "{hears} hears first");
    }
}

#[test]
fn a_command_on_all_shards_begins_anew_when_a_link_is_lost() {
    let mut nodes = Nodes::new(2);
    let (mut client, keys) = (nodes.client(0), [nodes.key_at(0), nodes.key_at(1)]);
    for (command, expected) in [("DBSIZE", ":2"), ("FLUSHALL", "+OK"), ("DBSIZE", ":0")] {
        if expected != ":0" {
            nodes.ask(&mut client, &format!("SET {} 1\nSET {} 1", keys[0], keys[1]));
        }
        // The next command of the pipeline must wait.
        client.send(&format!("{command}\nECHO then"));
        nodes.turn_alone(0);
        nodes.cut(0, 1);
        nodes.run_until_idle();
        assert_eq!(client.read_replies(), "");
        nodes.link(0, 1);
        nodes.run_until_idle();
        assert_eq!(client.read_replies(), format!("{expected} $4 then"), "{command}");
    }
}
