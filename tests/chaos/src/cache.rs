//! This module has the clients that use the cluster as a cache: with plain reads, reads from replicas, commands of
//! several keys, and writes that keep it evicting. They check the form of each reply, but keep no history.

use ringlane_perf::{client::Reply, zipf::Random};

use crate::{
    connection::{Command, Connection, command},
    history::Level,
};

/// The size of the values that fill the nodes.
pub const FILLER_BYTES: usize = 8000;
const FILLER_KEYS: u64 = 1_000_000;
/// The number of key groups. The keys of a group share a slot, and each key is absent or holds its own name.
const GROUPS: u64 = 200;
const KEYS_PER_COMMAND: u64 = 4;
/// In `single`, a connection stays with the primary once a read has gone there, so a reader reconnects after this many
/// reads on average.
const READS_PER_CONNECTION: u64 = 50;

/// Sends one random read or write at a random consistency level.
pub fn read_or_write(connection: &mut Connection, random: &mut Random) {
    let level = Level::ALL[random.below(Level::ALL.len() as u64) as usize];
    let words = match random.below(8) {
        0 | 1 => {
            let (key, value) = (random.below(FILLER_KEYS), "v".repeat(FILLER_BYTES));
            command(&format!("SET filler:{key} {value} EX 100000"))
        }
        2 | 3 => named("MSET", keys(random).into_iter().flat_map(|key| [key.clone(), key])),
        4 => named("DEL", keys(random)),
        _ => draw_read(random),
    };
    send(connection, level, &words);
}

/// Sends one read, on a connection that lets replicas answer.
pub fn read(connection: &mut Connection, random: &mut Random) {
    send(connection, Level::Async, &draw_read(random));
    if random.below(READS_PER_CONNECTION) == 0 {
        connection.close();
    }
}

pub fn ping(connection: &mut Connection) {
    connection.call(Level::Async, command("PING"));
}

fn draw_read(random: &mut Random) -> Command {
    match random.below(4) {
        0 => named("MGET", keys(random)),
        1 => named("EXISTS", keys(random)),
        _ => named("GET", keys(random).into_iter().take(1)),
    }
}

fn named(name: &str, arguments: impl IntoIterator<Item = String>) -> Command {
    [name.to_owned()].into_iter().chain(arguments).collect()
}

/// Draws keys of one slot, or of several.
fn keys(random: &mut Random) -> Vec<String> {
    let (first, step) = (random.below(GROUPS), random.below(2));
    let key = |index| format!("{{cache:{}}}:{index}", (first + index * step) % GROUPS);
    (0..KEYS_PER_COMMAND).map(key).collect()
}

fn send(connection: &mut Connection, level: Level, words: &Command) {
    connection.until_served(level, |connection| {
        let Some(reply) = connection.call(level, words.clone()) else { return false };
        if !fits(words, &reply) {
            let wrong = format!("{} {} was answered {reply:?}", words[0], words[1]);
            connection.history.nonsense.push(wrong);
        }
        true
    });
}

fn fits(words: &[String], reply: &Reply) -> bool {
    let keys = &words[1..];
    let holds =
        |key: &String, value: &Reply| *value == Reply::Nil || value.text().as_ref() == Some(key);
    match (words[0].as_str(), reply) {
        ("GET", value) => holds(&keys[0], value),
        ("MGET", Reply::Array(values)) => {
            values.len() == keys.len()
                && keys.iter().zip(values).all(|(key, value)| holds(key, value))
        }
        ("DEL" | "EXISTS", Reply::Integer(count)) => (0..=keys.len() as i64).contains(count),
        ("SET" | "MSET", Reply::Text(text)) => text == b"OK",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reply_to_another_command_or_key_is_found() {
        let text = |text: &str| Reply::Text(text.into());
        for (line, reply, is_right) in [
            ("GET a", text("a"), true),
            ("GET a", text("b"), false),
            ("MGET a b", Reply::Array(vec![Reply::Nil, text("b")]), true),
            ("MGET a b", Reply::Array(vec![text("b"), Reply::Nil]), false),
            ("MGET a b", Reply::Array(vec![text("a")]), false),
            ("DEL a b", Reply::Integer(2), true),
            ("EXISTS a b", Reply::Integer(3), false),
            ("MSET a a", Reply::Nil, false),
        ] {
            assert_eq!(fits(&command(line), &reply), is_right, "{line}: {reply:?}");
        }
    }
}
