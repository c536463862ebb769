//! Implements one connection to the lanes, which treat it as a client of the main port. It is a socket pair, but short
//! requests and replies take its shortcut through memory.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::StatusCode;
use ringlane_base::LaneId;
use ringlane_command::renames;
use ringlane_resp::{ReplyEnd, Value};
use ringlane_serve::{Courier, Found, Lanes, SpeaksFor};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::net::UnixStream;

use crate::memory::{Hold, Memory};
use crate::pool::{Answers, Batch};
use crate::problem::Problem;
use crate::sender::Sender;

/// The buffer space reserved for the first read, which usually gets all replies, and for later reads.
const FIRST_READ_BYTES: usize = 2 << 10;
const READ_BYTES: usize = 16 << 10;
/// What CLIENT LIST calls these connections.
const NAME: &[u8] = b"http";

/// The lanes may have run some of the commands.
pub fn broken() -> Problem {
    Problem::busy(
        "the server closed this request's connection before all replies arrived; some commands \
         may have run",
    )
}

pub fn too_late(time: Duration) -> Problem {
    let text = format!("no reply arrived within http-timeout ({} s)", time.as_secs());
    Problem::new(StatusCode::GATEWAY_TIMEOUT, text)
}

/// A connection with no request in progress.
pub struct LaneConnection {
    stream: UnixStream,
    /// Bytes that were received but are not part of a returned reply yet.
    input: Vec<u8>,
    /// Tells the lanes who has sent the next commands.
    speaks_for: SpeaksFor,
    sender: Sender,
    /// The courier of the thread that uses the connection.
    courier: Arc<Courier>,
}

/// A request that is being sent.
#[derive(Default)]
struct Outgoing<'a> {
    whole: &'a [u8],
    /// The bytes that still have to be written to the socket.
    unwritten: &'a [u8],
}

impl LaneConnection {
    /// Connects on behalf of a client that the guard has authenticated.
    pub async fn open(
        lanes: &Lanes,
        lane: LaneId,
        courier: Arc<Courier>,
        sender: Sender,
        memory: &Arc<Memory>,
    ) -> Result<Self, Problem> {
        let no_file = |_| {
            Problem::busy(
                "the server cannot open another connection: check its limit of open files",
            )
        };
        let (ours, theirs) = std::os::unix::net::UnixStream::pair().map_err(no_file)?;
        ours.set_nonblocking(true).map_err(no_file)?;
        let stream = UnixStream::from_std(ours).map_err(no_file)?;
        let speaks_for = SpeaksFor::default();
        speaks_for.set(sender.address, sender.user.id(), false);
        speaks_for.shortcut().prefer(lane);
        lanes
            .serve(theirs.into(), Some(speaks_for.clone()))
            .map_err(|_| Problem::busy("the server cannot accept clients at the moment"))?;
        let mut connection = Self { stream, input: Vec::new(), speaks_for, sender, courier };
        // A refusal, as at `maxclients`, then answers the greeting and not one of the request's commands.
        let mut greeting = Batch::default();
        if let Some(client) = renames::current_name("CLIENT") {
            greeting.push(&[client.as_bytes(), b"SETNAME", NAME]);
        }
        connection.exchange(&greeting, memory).await?.success(greeting.commands())?;
        Ok(connection)
    }

    /// Whether the connection belongs to this sender's user.
    pub fn suits(&self, sender: &Sender) -> bool {
        let identity = |Sender { user, .. }: &Sender| (user.id(), user.created_version());
        identity(&self.sender) == identity(sender)
    }

    /// Passes the connection to another client that it suits.
    pub fn pass_to(&mut self, sender: Sender) {
        self.sender = sender;
    }

    /// Takes the connection over from another thread. It is closed if that fails.
    pub fn move_here(self, courier: &Arc<Courier>) -> Option<Self> {
        let stream = self.stream.into_std().and_then(UnixStream::from_std).ok()?;
        Some(Self { stream, courier: Arc::clone(courier), ..self })
    }

    /// Whether the lanes have not closed it.
    pub fn is_open(&self) -> bool {
        let looked = self.stream.try_read(&mut [0]);
        !self.speaks_for.is_closed()
            && looked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Sends the commands and reads their replies concurrently, because the lanes stop taking commands while too many
    /// replies are unread.
    ///
    /// # Errors
    /// The connection can no longer be used.
    pub async fn exchange(
        &mut self,
        batch: &Batch,
        memory: &Arc<Memory>,
    ) -> Result<Answers, Problem> {
        batch.check_available()?;
        let mut hold = Hold::nothing(memory);
        hold.grow_to(FIRST_READ_BYTES)?;
        self.speaks_for.set(self.sender.address, self.sender.user.id(), batch.is_composed());
        let whole = batch.bytes();
        let is_sent = self.speaks_for.shortcut().ask(&self.courier, whole, &mut self.input);
        let request = Outgoing { whole, unwritten: if is_sent { &[] } else { whole } };
        self.read(request, batch.commands(), hold).await
    }

    /// Receives the next message on a subscribed connection. A partly received message is kept if the future is
    /// dropped.
    ///
    /// # Errors
    /// The lanes have closed the connection.
    pub async fn hear(&mut self, memory: &Arc<Memory>) -> Result<Value, Problem> {
        self.read(Outgoing::default(), 1, Hold::nothing(memory)).await?.get(0)
    }

    /// Reads `count` replies, or fewer if the connection closes.
    async fn read(
        &mut self,
        mut request: Outgoing<'_>,
        count: usize,
        mut hold: Hold,
    ) -> Result<Answers, Problem> {
        let (mut ends, mut begin) = (Vec::new(), 0);
        let (mut end, mut is_cut_short) = (ReplyEnd::new(), false);
        while ends.len() < count {
            if let Some(length) = end.find(&self.input[begin..]).map_err(|_| broken())? {
                // The mark stays in the input, so that it also ends later exchanges.
                is_cut_short = self.input[begin..begin + length] == *SpeaksFor::END_MARK;
                if is_cut_short {
                    break;
                }
                begin += length;
                ends.push(begin);
                end = ReplyEnd::new();
                continue;
            }
            if !self.input.is_empty() {
                let capacity = capacity_for(&self.input, begin);
                hold.reserve(&mut self.input, capacity).await?;
            }
            if !poll_fn(|context| self.poll_input(context, &mut request, &mut hold)).await? {
                break;
            }
        }
        Ok(Answers::new(take_front(&mut self.input, begin), ends, is_cut_short, hold))
    }

    /// Sends the request until more input has arrived. The result is false if the connection has closed.
    fn poll_input(
        &mut self,
        context: &mut Context<'_>,
        request: &mut Outgoing<'_>,
        hold: &mut Hold,
    ) -> Poll<Result<bool, Problem>> {
        loop {
            while !request.unwritten.is_empty()
                && let Poll::Ready(written) =
                    Pin::new(&mut self.stream).poll_write(context, request.unwritten)
            {
                // If the write fails, the read gets an error reply or the end of the stream.
                request.unwritten = written.map_or(&[][..], |bytes| &request.unwritten[bytes..]);
            }
            let is_readable = self.stream.poll_read_ready(context).is_ready();
            let shortcut = self.speaks_for.shortcut();
            match shortcut.take(&mut self.input, is_readable, context.waker(), &self.courier) {
                Found::Replies => {
                    hold.grow_to(self.input.capacity())?;
                    return Poll::Ready(Ok(true));
                }
                Found::Refusal => request.unwritten = request.whole,
                Found::Nothing if is_readable => break,
                Found::Nothing => return Poll::Pending,
            }
        }
        // `read` makes the room for all but the first read.
        if self.input.is_empty() {
            self.input.reserve(FIRST_READ_BYTES);
        }
        hold.grow_to(self.input.capacity())?;
        let read = ready!(pin!(self.stream.read_buf(&mut self.input)).poll(context));
        Poll::Ready(Ok(read.is_ok_and(|bytes| bytes > 0)))
    }
}

/// Removes and returns the first `length` bytes. Only the shorter part gets a new buffer. An event stream would otherwise
/// allocate one of a different size for each message, and the allocator's cache of each thread would keep them all.
fn take_front(input: &mut Vec<u8>, length: usize) -> Vec<u8> {
    if length < input.len() - length {
        return input.drain(..length).collect();
    }
    let rest = input.split_off(length);
    std::mem::replace(input, rest)
}

/// Returns the least capacity with which the incomplete reply at `begin` can be read further, and a capacity to grow to.
/// A string gets all its room at once, so that it waits for memory before it is read and not halfway.
fn capacity_for(input: &[u8], begin: usize) -> RangeInclusive<usize> {
    let length = input.len();
    match string_reply_bytes(&input[begin..]) {
        Some(bytes) => begin + bytes..=begin + bytes + begin.max(FIRST_READ_BYTES),
        None => length + 1..=length + length.max(READ_BYTES),
    }
}

/// Returns the whole length of a reply that is a string, if its first line has arrived.
fn string_reply_bytes(reply: &[u8]) -> Option<usize> {
    let rest = reply.strip_prefix(b"$")?;
    let digits = &rest[..rest.iter().position(|byte| *byte == b'\r')?];
    let bytes: usize = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(digits.len() + bytes + "$\r\n\r\n".len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longer_part_keeps_the_buffer() {
        for length in 0..=6 {
            let mut input = b"abcdef".to_vec();
            let buffer = input.as_ptr();
            let front = take_front(&mut input, length);
            assert_eq!((&front[..], &input[..]), b"abcdef".split_at(length));
            assert_eq!(if length < 3 { input.as_ptr() } else { front.as_ptr() }, buffer);
        }
    }
}
