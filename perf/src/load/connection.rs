//! This module tracks one connection of a load: its requests in flight, and a partly received reply.

use std::{collections::VecDeque, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, bail};

use super::Target;
use crate::{
    keyspace::VALUE_BYTES_MAX,
    protocol::{Answer, Protocol, Scan},
    tls::Stream,
};

/// A reply is at most a value and its frame.
const REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024;

/// A request that is not answered yet.
#[derive(Clone, Copy, Debug)]
pub struct InFlight {
    pub number: u64,
    pub is_read: bool,
    /// When it was sent (closed loop) or due (open loop), in nanoseconds since the start.
    pub since_ns: u64,
}

pub struct Connection {
    pub endpoint: usize,
    pub in_flight: VecDeque<InFlight>,
    /// Requests that are about to be sent.
    pub out: Vec<u8>,
    /// The beginning of an answer whose rest has not arrived.
    partial: Vec<u8>,
    /// How long that answer is, where known.
    needed: usize,
}

impl Connection {
    /// Connects, logs in, chooses the protocol.
    pub fn open(
        target: &Target,
        address: SocketAddr,
        endpoint: usize,
        patience: Duration,
    ) -> Result<(Self, Stream)> {
        let client = target.connect(address, patience)?;
        let (in_flight, out, partial) = Default::default();
        Ok((Self { endpoint, in_flight, out, partial, needed: 0 }, client.into_stream()))
    }

    /// Takes bytes that have come, and gives each whole answer to `visit` with its request.
    pub fn receive(
        &mut self,
        protocol: Protocol,
        input: &[u8],
        mut visit: impl FnMut(InFlight, Answer<'_>),
    ) -> Result<()> {
        let Self { in_flight, partial, needed, .. } = self;
        if partial.is_empty() {
            let used = answers(protocol, input, in_flight, needed, &mut visit)?;
            partial.extend_from_slice(&input[used..]);
            return Ok(());
        }
        partial.extend_from_slice(input);
        if partial.len() >= *needed {
            let used = answers(protocol, partial, in_flight, needed, &mut visit)?;
            partial.drain(..used);
        }
        Ok(())
    }
}

/// Visits every whole answer in `input`; returns how many bytes they took.
#[inline]
fn answers(
    protocol: Protocol,
    input: &[u8],
    in_flight: &mut VecDeque<InFlight>,
    needed: &mut usize,
    visit: &mut impl FnMut(InFlight, Answer<'_>),
) -> Result<usize> {
    let mut used = 0;
    while used < input.len() {
        match protocol.scan(&input[used..]) {
            Scan::Whole { answer, length } => {
                let request =
                    in_flight.pop_front().context("received a reply without a request")?;
                visit(request, answer);
                used += length;
            }
            Scan::Incomplete { needed: bytes } if bytes <= REPLY_BYTES_MAX => {
                *needed = bytes;
                break;
            }
            Scan::Incomplete { .. } | Scan::Malformed => {
                let shown = &input[used..input.len().min(used + 60)];
                bail!("the server sent a malformed reply: {:?}", String::from_utf8_lossy(shown));
            }
        }
    }
    Ok(used)
}
