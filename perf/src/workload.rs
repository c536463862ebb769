//! This module defines the loads that show how a server grows with its cores, and a client that sends them in a closed
//! loop and checks every byte of the replies. It knows no socket, so lanes in memory get the same requests as servers.

use anyhow::{Result, bail};
use serde::Serialize;

use crate::{
    keyspace::{Shape, ValueSizes, Values},
    protocol::push_bulk,
    zipf::{Draw, Popularity, Random},
};

pub const KEYS: u64 = 500_000;
pub const CONNECTIONS_PER_LANE: usize = 16;

const KEY_BYTES: usize = 16;
const VALUE_BYTES: usize = 100;
const KEY_HEADER: &[u8] = b"$16\r\n";
const VALUE_HEADER: &[u8] = b"$100\r\n";
const OK: &[u8] = b"+OK\r\n";
const SCRIPT: &[u8] = b"return {redis.call('get',KEYS[1]),redis.call('get',KEYS[2])}";
const ZIPF_THETA: f64 = 0.99;
/// The SETs of a fill that are sent at once.
const FILL_DEPTH: usize = 50;

/// A kind of request. Keys are uniformly random unless the load says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Load {
    /// GET, 16 deep
    Get16,
    /// GET, no pipeline
    Get,
    /// MGET of 32 keys
    Mget,
    /// MSET of 10 keys
    Mset,
    /// MULTI, a GET and a SET of 2 keys, and EXEC, which count as one request
    Multi,
    /// EVAL of a script that reads 2 keys
    Eval,
    /// GET, 16 deep, with Zipf 0.99
    Zipf,
    /// GET, 16 deep, and half of all requests are for one key
    Hot,
}

impl Load {
    /// The default of `--loads`.
    pub const USUAL: &str = "get16,get,mget,mset,eval,zipf";

    pub fn title(self) -> &'static str {
        match self {
            Self::Get16 => "GET, 16 deep",
            Self::Get => "GET, no pipeline",
            Self::Mget => "MGET of 32 keys",
            Self::Mset => "MSET of 10 keys",
            Self::Multi => "MULTI on 2 keys",
            Self::Eval => "EVAL on 2 keys",
            Self::Zipf => "Zipf GET, 16 deep",
            Self::Hot => "Hot GET, 16 deep",
        }
    }

    /// The requests that a connection sends before it waits for their replies.
    pub fn depth(self) -> usize {
        match self {
            Self::Get16 | Self::Zipf | Self::Hot => 16,
            Self::Get | Self::Mget | Self::Mset | Self::Multi | Self::Eval => 1,
        }
    }
}

/// The keys and values of all loads.
pub fn shape(keys: u64) -> Shape {
    Shape { keys, key_bytes: KEY_BYTES, value_bytes: ValueSizes::between(VALUE_BYTES, VALUE_BYTES) }
}

/// Writes the requests of a load. A key always has the same value, so all replies are known beforehand.
pub struct Requests {
    load: Load,
    write_share: f64,
    shape: Shape,
    values: Values,
    draw: Draw,
}

impl Requests {
    /// `write_share` of a load's GETs become SETs of the same key.
    pub fn new(load: Load, keys: u64, write_share: f64) -> Self {
        let popularity =
            if load == Load::Zipf { Popularity::Zipf(ZIPF_THETA) } else { Popularity::Uniform };
        let (shape, draw) = (shape(keys), Draw::new(keys, popularity));
        Self { load, write_share, shape, values: Values::new(&shape), draw }
    }

    fn push(&self, caller: &mut Caller) {
        match self.load {
            Load::Get16 | Load::Get | Load::Zipf | Load::Hot => {
                let is_hot = self.load == Load::Hot && caller.random.below(2) == 0;
                let number = if is_hot { 0 } else { self.draw.next(&mut caller.random) };
                if caller.random.unit() < self.write_share {
                    return self.push_set(number, caller);
                }
                caller.output.extend_from_slice(b"*2\r\n$3\r\nGET\r\n");
                self.push_key(number, &mut caller.output);
                self.push_value(number, &mut caller.expected);
            }
            Load::Mget => {
                caller.output.extend_from_slice(b"*33\r\n$4\r\nMGET\r\n");
                caller.expected.extend_from_slice(b"*32\r\n");
                self.push_reads(32, caller);
            }
            Load::Mset => {
                caller.output.extend_from_slice(b"*21\r\n$4\r\nMSET\r\n");
                for _ in 0..10 {
                    let number = self.draw.next(&mut caller.random);
                    self.push_key(number, &mut caller.output);
                    self.push_value(number, &mut caller.output);
                }
                caller.expected.extend_from_slice(OK);
            }
            Load::Multi => {
                caller.output.extend_from_slice(b"*1\r\n$5\r\nMULTI\r\n*2\r\n$3\r\nGET\r\n");
                caller.expected.extend_from_slice(b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n");
                self.push_reads(1, caller);
                self.push_set(self.draw.next(&mut caller.random), caller);
                caller.output.extend_from_slice(b"*1\r\n$4\r\nEXEC\r\n");
            }
            Load::Eval => {
                caller.output.extend_from_slice(b"*5\r\n$4\r\nEVAL\r\n");
                push_bulk(SCRIPT, &mut caller.output);
                push_bulk(b"2", &mut caller.output);
                caller.expected.extend_from_slice(b"*2\r\n");
                self.push_reads(2, caller);
            }
        }
    }

    fn push_reads(&self, keys: usize, caller: &mut Caller) {
        for _ in 0..keys {
            let number = self.draw.next(&mut caller.random);
            self.push_key(number, &mut caller.output);
            self.push_value(number, &mut caller.expected);
        }
    }

    fn push_set(&self, number: u64, caller: &mut Caller) {
        caller.output.extend_from_slice(b"*3\r\n$3\r\nSET\r\n");
        self.push_key(number, &mut caller.output);
        self.push_value(number, &mut caller.output);
        caller.expected.extend_from_slice(OK);
    }

    fn push_key(&self, number: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(KEY_HEADER);
        self.shape.push_key(number, out);
        out.extend_from_slice(b"\r\n");
    }

    fn push_value(&self, number: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(VALUE_HEADER);
        self.values.push(number, VALUE_BYTES, out);
        out.extend_from_slice(b"\r\n");
    }
}

/// The client of one connection. It has one batch of requests under way, or none.
pub struct Caller {
    random: Random,
    output: Vec<u8>,
    sent: usize,
    /// The replies to the batch, of which `received` bytes have arrived.
    expected: Vec<u8>,
    received: usize,
    /// The number of requests in the batch.
    depth: usize,
}

impl Caller {
    pub fn new(seed: u64) -> Self {
        let (output, expected) = Default::default();
        Self { random: Random::new(seed), output, sent: 0, expected, received: 0, depth: 0 }
    }

    /// Whether all of its requests have been answered.
    pub fn is_idle(&self) -> bool {
        self.received == self.expected.len()
    }

    /// Makes the next batch of a load.
    pub fn begin(&mut self, requests: &Requests) {
        self.clear();
        self.depth = requests.load.depth();
        (0..self.depth).for_each(|_| requests.push(self));
    }

    /// Makes a batch that sets the next of these keys. It is empty if there are no more.
    pub fn begin_fill(&mut self, requests: &Requests, numbers: impl Iterator<Item = u64>) {
        self.clear();
        for number in numbers.take(FILL_DEPTH) {
            requests.push_set(number, self);
            self.depth += 1;
        }
    }

    fn clear(&mut self) {
        debug_assert!(self.is_idle());
        self.output.clear();
        self.expected.clear();
        (self.sent, self.received, self.depth) = (0, 0, 0);
    }

    /// Takes up to so many of the bytes that are to be sent.
    pub fn send(&mut self, bytes_max: usize) -> &[u8] {
        let unsent = &self.output[self.sent..];
        let bytes = &unsent[..unsent.len().min(bytes_max)];
        self.sent += bytes.len();
        bytes
    }

    /// Checks bytes of replies. Returns the number of requests in the batch if these bytes complete it, and otherwise 0.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<u64> {
        let expected = &self.expected[self.received..];
        if !expected.starts_with(bytes) {
            let same = bytes.iter().zip(expected).take_while(|(got, wanted)| got == wanted).count();
            let shown = |bytes: &[u8]| bytes[same..bytes.len().min(same + 80)].to_vec();
            bail!(
                "the server replied \"{}\" instead of \"{}\"",
                shown(bytes).escape_ascii(),
                shown(expected).escape_ascii()
            );
        }
        self.received += bytes.len();
        Ok(if self.is_idle() { std::mem::take(&mut self.depth) as u64 } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_counts_when_all_its_replies_are_right() {
        let mut caller = Caller::new(1);
        caller.begin(&Requests::new(Load::Get16, 10, 1.0));
        let replies = OK.repeat(16);
        assert_eq!(caller.receive(&replies[..7]).unwrap(), 0);
        let error = caller.receive(b"K\r\n-OOM full\r\n").unwrap_err().to_string();
        assert!(error.contains("replied \"-OOM full"), "{error}");
        assert_eq!(caller.receive(&replies[7..]).unwrap(), 16);
        assert!(caller.receive(OK).is_err(), "a reply without a request is refused");
    }
}
