//! This module measures the server's CPU time per operation for single commands, with a closed loop of pipelines of one
//! kind of request. The caller provides the servers.

use std::{
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use serde::Serialize;

use crate::{
    client::{Client, Reply},
    cpu::{CpuMeter, cpu_per_operation_ns, while_pinned},
    protocol::push_command,
    saturate::{Batches, Plan},
    servers::Server,
    sockets,
    zipf::Random,
};

/// Requests in flight on each connection.
pub const DEPTH: usize = 16;
/// Connections of every row but PUBLISH.
pub const CONNECTIONS: usize = 50;
/// Different batches of requests, sent in turn.
const BATCHES: usize = 4096 + 1;
/// How often each of them is made, with other scores each time: sent again, it would find the scores
/// as they are.
const VARIANTS: u64 = 2;
const SCORES: u64 = 1_000_000;
/// Clients that listen to the channel.
pub const SUBSCRIBERS: usize = 1000;

const COLLECTIONS: u64 = 100;
const MEMBERS: u64 = 10_000;
const KEYS: u64 = 100_000;
const TRANSACTION_COMMANDS: usize = 10;
const VALUE: &[u8; 32] = b"0123456789abcdef0123456789abcdef";
const SCRIPT: &[u8] = b"return redis.call('GET', KEYS[1])";
const CHANNEL: &[u8] = b"channel";
/// How long the reader of subscriptions waits before it checks whether it is to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(30);

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Row {
    /// LPUSH and LPOP in turn, on 100 lists of about 1,000 elements.
    List,
    /// HSET and HGET in turn, on 100 hashes of up to 10,000 fields.
    Hash,
    /// SADD to 100 sets of up to 10,000 members.
    Set,
    /// ZADD of a member with another score and ZRANGE of the first ten in turn, on 100 sorted sets of
    /// up to 10,000 members.
    Sorted,
    /// INCR of 100,000 counters.
    Counter,
    /// EVAL of a GET, on 100,000 keys.
    Script,
    /// MULTI, ten SETs, EXEC: one operation.
    Transaction,
    /// PUBLISH to 1,000 subscribers: a delivered message is the operation.
    Publish,
}

impl Row {
    pub const ALL: [Self; 8] = [
        Self::List,
        Self::Hash,
        Self::Set,
        Self::Sorted,
        Self::Counter,
        Self::Script,
        Self::Transaction,
        Self::Publish,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Self::List => "LPUSH, LPOP",
            Self::Hash => "HSET, HGET",
            Self::Set => "SADD",
            Self::Sorted => "ZADD, ZRANGE 0 9",
            Self::Counter => "INCR",
            Self::Script => "EVAL of a GET",
            Self::Transaction => "MULTI, 10 SET, EXEC",
            Self::Publish => "PUBLISH to 1,000, a message",
        }
    }

    /// Replies to one operation.
    fn replies(self) -> usize {
        match self {
            Self::Transaction => TRANSACTION_COMMANDS + 2,
            Self::List
            | Self::Hash
            | Self::Set
            | Self::Sorted
            | Self::Counter
            | Self::Script
            | Self::Publish => 1,
        }
    }

    /// Writes one operation's requests, the same for each variant but for scores.
    fn push(self, turn: u64, variant: u64, random: &mut Random, out: &mut Vec<u8>) {
        let even = turn.is_multiple_of(2);
        let key = |kind: &str, count: u64, random: &mut Random| {
            format!("{kind}:{}", random.below(count)).into_bytes()
        };
        match self {
            Self::List => {
                // Each list gives back what it was given: none runs empty or grows while the load lasts.
                if even {
                    let list = key("list", COLLECTIONS, &mut random.clone());
                    push_command(&[b"LPUSH", &list, VALUE], out);
                } else {
                    let list = key("list", COLLECTIONS, random);
                    push_command(&[b"LPOP", &list], out);
                }
            }
            Self::Hash => {
                let hash = key("hash", COLLECTIONS, random);
                let field = key("field", MEMBERS, random);
                if even {
                    push_command(&[b"HSET", &hash, &field, VALUE], out);
                } else {
                    push_command(&[b"HGET", &hash, &field], out);
                }
            }
            Self::Set => {
                let set = key("set", COLLECTIONS, random);
                push_command(&[b"SADD", &set, &key("member", MEMBERS, random)], out);
            }
            Self::Sorted => {
                let board = key("board", COLLECTIONS, random);
                if even {
                    let score = (random.below(SCORES) + variant * SCORES / VARIANTS) % SCORES;
                    let score = score.to_string();
                    let member = key("member", MEMBERS, random);
                    push_command(&[b"ZADD", &board, score.as_bytes(), &member], out);
                } else {
                    push_command(&[b"ZRANGE", &board, b"0", b"9"], out);
                }
            }
            Self::Counter => push_command(&[b"INCR", &key("counter", KEYS, random)], out),
            Self::Script => push_command(&[b"EVAL", SCRIPT, b"1", &key("key", KEYS, random)], out),
            Self::Transaction => {
                push_command(&[b"MULTI"], out);
                for _ in 0..TRANSACTION_COMMANDS {
                    push_command(&[b"SET", &key("key", KEYS, random), VALUE], out);
                }
                push_command(&[b"EXEC"], out);
            }
            Self::Publish => push_command(&[b"PUBLISH", CHANNEL, VALUE], out),
        }
    }

    /// Fills what it reads.
    fn prepare(self, client: &mut Client) -> Result<()> {
        let mut requests = Vec::new();
        let mut waiting = 0;
        let mut send = |client: &mut Client, arguments: &[&[u8]], last: bool| -> Result<()> {
            if !arguments.is_empty() {
                push_command(arguments, &mut requests);
                waiting += 1;
            }
            if waiting >= 1000 || last {
                client.send(&requests)?;
                requests.clear();
                for _ in 0..std::mem::take(&mut waiting) {
                    client.read()?;
                }
            }
            Ok(())
        };
        match self {
            Self::List => {
                for index in 0..COLLECTIONS * 1000 {
                    let list = format!("list:{}", index % COLLECTIONS);
                    send(client, &[b"LPUSH", list.as_bytes(), VALUE], false)?;
                }
            }
            Self::Hash => {
                for index in 0..COLLECTIONS * MEMBERS {
                    let hash = format!("hash:{}", index % COLLECTIONS);
                    let field = format!("field:{}", index / COLLECTIONS);
                    send(client, &[b"HSET", hash.as_bytes(), field.as_bytes(), VALUE], false)?;
                }
            }
            Self::Set => {
                for index in 0..COLLECTIONS * MEMBERS {
                    let set = format!("set:{}", index % COLLECTIONS);
                    let member = format!("member:{}", index / COLLECTIONS);
                    send(client, &[b"SADD", set.as_bytes(), member.as_bytes()], false)?;
                }
            }
            Self::Sorted => {
                for index in 0..COLLECTIONS * MEMBERS {
                    let board = format!("board:{}", index % COLLECTIONS);
                    let member = format!("member:{}", index / COLLECTIONS);
                    let score = (index * 7919 % 1_000_000).to_string();
                    let args: [&[u8]; 4] =
                        [b"ZADD", board.as_bytes(), score.as_bytes(), member.as_bytes()];
                    send(client, &args, false)?;
                }
            }
            Self::Counter | Self::Publish => {}
            Self::Script | Self::Transaction => {
                for index in 0..KEYS {
                    send(client, &[b"SET", format!("key:{index}").as_bytes(), VALUE], false)?;
                }
            }
        }
        send(client, &[], true)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Measured {
    pub per_second: f64,
    pub server_cpu_ns: f64,
}

/// Readies a server for a row.
pub fn prepare(address: SocketAddr, row: Row) -> Result<()> {
    let mut client = Client::connect(address, PATIENCE)?;
    client.command("FLUSHALL")?;
    row.prepare(&mut client).with_context(|| format!("filling for {}", row.title()))
}

/// Loads a server for so many seconds from these cores. Each round has its own requests, because repeated writes would
/// change nothing.
pub fn run(
    server: &Server,
    cores: &[usize],
    row: Row,
    round: u64,
    seconds: f64,
) -> Result<Measured> {
    if row == Row::Publish {
        return while_pinned(cores, || publish(server.address, &server.meter()?, seconds));
    }
    let (requests, time) = (&Prepared::new(row, round), Duration::try_from_secs_f64(seconds)?);
    let measured =
        Plan { server, requests, connections: CONNECTIONS, cores, time, seed: round }.run()?;
    Ok(Measured { per_second: measured.per_second, server_cpu_ns: measured.server_cpu_ns })
}

/// Batches that are encoded in advance, so that the load generator is faster than the server.
struct Prepared {
    row: Row,
    batches: Vec<Vec<u8>>,
    sent: AtomicUsize,
}

impl Prepared {
    fn new(row: Row, seed: u64) -> Self {
        let mut batches = vec![Vec::new(); BATCHES * VARIANTS as usize];
        for (variant, batches) in (0..).zip(batches.chunks_mut(BATCHES)) {
            let mut random = Random::new(seed);
            for batch in batches {
                (0..DEPTH as u64).for_each(|turn| row.push(turn, variant, &mut random, batch));
            }
        }
        Self { row, batches, sent: AtomicUsize::new(0) }
    }
}

/// One connection: counts the replies that come.
#[derive(Default)]
struct Pipe {
    input: Vec<u8>,
    /// Replies that are still to come.
    missing: usize,
}

impl Batches for Prepared {
    type Connection = Pipe;

    fn connection(_seed: u64) -> Pipe {
        Pipe::default()
    }

    fn begin<'a>(&'a self, pipe: &'a mut Pipe) -> &'a [u8] {
        pipe.missing = DEPTH * self.row.replies();
        &self.batches[self.sent.fetch_add(1, Ordering::Relaxed) % self.batches.len()]
    }

    fn receive(pipe: &mut Pipe, bytes: &[u8]) -> Result<u64> {
        pipe.input.extend_from_slice(bytes);
        let mut used = 0;
        while let Some(length) = reply_length(&pipe.input[used..])? {
            let reply = &pipe.input[used..][..length];
            if reply[0] == b'-' {
                bail!("error reply: {}", String::from_utf8_lossy(&reply[..length.min(200)]));
            }
            pipe.missing =
                pipe.missing.checked_sub(1).context("received a reply without a request")?;
            used += length;
        }
        pipe.input.drain(..used);
        Ok(if pipe.missing == 0 { DEPTH as u64 } else { 0 })
    }
}

/// The bytes of the first reply, RESP2; None: it is not all there.
fn reply_length(input: &[u8]) -> Result<Option<usize>> {
    let Some(end) = input.windows(2).position(|pair| pair == b"\r\n") else { return Ok(None) };
    let number = || -> Result<i64> {
        std::str::from_utf8(&input[1..end])?.parse().context("a number in a reply")
    };
    let head = end + 2;
    match input[0] {
        b'+' | b'-' | b':' => Ok(Some(head)),
        b'$' => {
            let length = usize::try_from(number()?).ok().map_or(head, |length| head + length + 2);
            Ok((input.len() >= length).then_some(length))
        }
        b'*' => {
            let mut used = head;
            for _ in 0..number()?.max(0) {
                let Some(length) = reply_length(&input[used..])? else { return Ok(None) };
                used += length;
            }
            Ok(Some(used))
        }
        other => bail!("a reply begins with {:?}", char::from(other)),
    }
}

/// Messages to 1,000 subscribers, which a thread of their own reads.
fn publish(address: SocketAddr, meter: &CpuMeter, seconds: f64) -> Result<Measured> {
    let mut subscribers = Vec::with_capacity(SUBSCRIBERS);
    for _ in 0..SUBSCRIBERS {
        let mut client = Client::connect(address, PATIENCE)?;
        client.call(&[b"SUBSCRIBE", CHANNEL])?;
        subscribers.push(client.into_stream());
    }
    let bytes = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let reader = {
        let (bytes, stop) = (Arc::clone(&bytes), Arc::clone(&stop));
        std::thread::spawn(move || drain(subscribers, &bytes, &stop))
    };
    // `*3 $7 message $7 channel $32 value`, with their line ends.
    let message = 4 + 13 + 4 + CHANNEL.len() + 2 + 5 + VALUE.len() + 2;
    let mut client = Client::connect(address, PATIENCE)?;
    let mut requests = Vec::new();
    for _ in 0..DEPTH {
        push_command(&[b"PUBLISH", CHANNEL, VALUE], &mut requests);
    }
    let mut sent = 0;
    let (begun, cpu) = (Instant::now(), meter.read()?);
    while begun.elapsed().as_secs_f64() < seconds {
        client.send(&requests)?;
        for _ in 0..DEPTH {
            match client.read()? {
                Reply::Integer(count) if count == SUBSCRIBERS as i64 => sent += 1,
                other => bail!("PUBLISH answered {other:?}, not {SUBSCRIBERS}"),
            }
        }
        // No further ahead than the readers can follow.
        while bytes.load(Ordering::Relaxed) + ((DEPTH * SUBSCRIBERS * message) as u64)
            < sent * (SUBSCRIBERS * message) as u64
        {
            std::thread::yield_now();
        }
    }
    let all = sent * (SUBSCRIBERS * message) as u64;
    let patience = Instant::now();
    while bytes.load(Ordering::Relaxed) < all && patience.elapsed() < PATIENCE {
        std::thread::yield_now();
    }
    let used = meter.read()?.saturating_sub(cpu);
    let messages = sent * SUBSCRIBERS as u64;
    let per_second = messages as f64 / begun.elapsed().as_secs_f64();
    stop.store(true, Ordering::Relaxed);
    reader.join().expect("the reader does not panic")?;
    if bytes.load(Ordering::Relaxed) < all {
        bail!("not every message arrived");
    }
    let server_cpu_ns = cpu_per_operation_ns(used, messages).context("nothing was answered")?;
    Ok(Measured { per_second, server_cpu_ns })
}

/// Reads everything that comes to the subscribers until told to stop.
fn drain(subscribers: Vec<TcpStream>, bytes: &AtomicU64, stop: &AtomicBool) -> Result<()> {
    let mut sockets = sockets::open(subscribers)?;
    while !stop.load(Ordering::Relaxed) {
        sockets.exchange(POLL_INTERVAL, &mut |_, input| {
            bytes.fetch_add(input.len() as u64, Ordering::Relaxed);
            Ok(())
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_comes_again_has_other_scores() {
        for row in [Row::Sorted, Row::Hash] {
            let [one, other] = [0, 1].map(|variant| {
                let (mut random, mut requests) = (Random::new(7), Vec::new());
                (0..DEPTH as u64)
                    .for_each(|turn| row.push(turn, variant, &mut random, &mut requests));
                requests
            });
            assert_eq!(one != other, row == Row::Sorted);
        }
    }

    #[test]
    fn replies_end_where_they_end() {
        for (input, expected) in [
            (&b"+OK\r\n+"[..], Some(5)),
            (b"$3\r\nabc\r\n", Some(9)),
            (b"$3\r\nabc\r", None),
            (b"$-1\r\n", Some(5)),
            (b"*2\r\n:1\r\n$1\r\na\r\n:", Some(15)),
            (b"*2\r\n:1\r\n", None),
            (b"*-1\r\n", Some(5)),
            (b":1", None),
        ] {
            assert_eq!(reply_length(input).expect("well-formed"), expected, "{input:?}");
        }
    }
}
