//! This module checks expiry while the clock advances between all slices of a command. It uses counters with a short
//! TTL, as a rate limiter does.

use ringlane_io::clock;
use ringlane_resp::Value;

use super::{MOVES_MAX, World, command};
use crate::lane::turn::simulation::model::{Call, Request, Words};
use crate::lane::turn::simulation::workload::words;

/// Each `@` stands for the hash tag of a key.
const LINES: [&str; 10] = [
    "SET @a 0 PX 2",
    "RPUSH @b 3 2 1",
    "PEXPIRE @b 2",
    "MGET @c @d @e",
    "INCR @a",
    "SORT @b",
    "DBSIZE",
    "INCR @a",
    "PTTL @a",
    "PTTL @b",
];

impl World {
    /// Fails unless a key keeps its time to live throughout each kind of transaction and script. Another client walks
    /// over the keys meanwhile, which must not remove it either.
    pub fn count_under_expiry(mut self) -> Result<(), String> {
        let (mut client, mut walker) = (self.connect(), self.connect());
        for declared in [None, None, Some(0), Some(1), Some(usize::MAX)] {
            let (tag, locks_all) =
                (if self.random.bool() { "{t}" } else { "" }, self.random.bool());
            let lines = LINES.iter().filter(|line| locks_all || **line != "DBSIZE");
            let commands: Vec<Words> = lines.map(|line| words(&line.replace('@', tag))).collect();
            client.queue(match declared {
                Some(declared) => Request::Single(Call::Script { commands, declared, spins: true }),
                None => Request::Transaction(commands.into_iter().map(Call::Command).collect()),
            });
            for _ in 0..MOVES_MAX {
                if walker.is_done() {
                    walker.queue(command(["RANDOMKEY", "SCAN 0"][self.random.usize(..2)]));
                }
                for it in [&mut client, &mut walker] {
                    it.write(usize::MAX, 0)?;
                    it.read(0)?;
                }
                if client.is_done() {
                    break;
                }
                clock::simulated::pass(3);
                if self.random.u8(..20) == 0 {
                    self.tick();
                }
                let next = self.moves[self.random.usize(..self.moves.len())];
                self.make(next)?;
            }
            let event = client.take_events().pop().ok_or("the request was not sent")?;
            if !matches!(&event.reply, Some((_, Value::Array(all))) if all.ends_with(&[2, 2, 2].map(Value::Integer)))
            {
                return Err(format!("{} has answered {:?}", event.request, event.reply));
            }
        }
        Ok(())
    }

    /// Reads keys with the same expiry time while the clock advances between all steps. Fails if one is found after
    /// another has expired.
    pub fn read_around_deadline(mut self) -> Result<(), String> {
        const KEYS: [&str; 4] = ["a", "b", "c", "d"];
        let mut client = self.connect();
        let deadline = clock::now().wall.plus(self.random.u64(50..200)).0;
        for key in KEYS {
            client.queue(command(&format!("SET {key} 1 PXAT {deadline}")));
        }
        let (is_pipeline, mut has_expired) = (self.random.bool(), false);
        for _ in 0..MOVES_MAX {
            if client.is_done() {
                for event in client.take_events() {
                    let Some((_, Value::Integer(found))) = event.reply else { continue };
                    if found != 0 && (has_expired || (!is_pipeline && found != 4)) {
                        return Err(format!("{} has found {found}", event.request));
                    }
                    has_expired = found == 0;
                }
                if has_expired {
                    return Ok(());
                }
                for keys in KEYS.chunks(if is_pipeline { 1 } else { KEYS.len() }) {
                    client.queue(command(&format!("EXISTS {}", keys.join(" "))));
                }
            }
            client.write(usize::MAX, 0)?;
            client.read(0)?;
            clock::simulated::pass(1);
            let next = self.moves[self.random.usize(..self.moves.len())];
            self.make(next)?;
        }
        Err("the keys never expire".to_owned())
    }
}
