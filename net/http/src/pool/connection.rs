//! Implements one connection to the lanes, which treat it as a client of the main port.

use std::convert::Infallible;
use std::future::pending;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use ringlane_command::renames;
use ringlane_resp::{ReplyEnd, Value};
use ringlane_serve::{Lanes, SpeaksFor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::ReadHalf;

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
}

impl LaneConnection {
    /// Connects on behalf of a client that the guard has authenticated.
    pub async fn open(
        lanes: &Lanes,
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
        lanes
            .serve(theirs.into(), Some(speaks_for.clone()))
            .map_err(|_| Problem::busy("the server cannot accept clients at the moment"))?;
        let mut connection = Self { stream, input: Vec::new(), speaks_for, sender };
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

    /// Whether the lanes have not closed it.
    pub fn is_open(&self) -> bool {
        let looked = self.stream.try_read(&mut [0]);
        looked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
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
        self.speaks_for.set(self.sender.address, self.sender.user.id(), batch.is_composed());
        let Self { stream, input, .. } = self;
        let (mut reader, mut writer) = stream.split();
        let write = async {
            // If the write fails, the read gets an error reply or the end of the stream.
            let _ = writer.write_all(batch.bytes()).await;
            pending::<Infallible>().await
        };
        tokio::select! {
            answers = read(&mut reader, input, batch.commands(), memory) => answers,
            never = write => match never {},
        }
    }

    /// Receives the next message on a subscribed connection. A partly received message is kept if the future is
    /// dropped.
    ///
    /// # Errors
    /// The lanes have closed the connection.
    pub async fn hear(&mut self, memory: &Arc<Memory>) -> Result<Value, Problem> {
        let (mut reader, _) = self.stream.split();
        read(&mut reader, &mut self.input, 1, memory).await?.get(0)
    }
}

/// Reads `count` replies, or fewer if the connection closes.
async fn read(
    reader: &mut ReadHalf<'_>,
    input: &mut Vec<u8>,
    count: usize,
    memory: &Arc<Memory>,
) -> Result<Answers, Problem> {
    let mut hold = Hold::nothing(memory);
    let (mut ends, mut begin) = (Vec::new(), 0);
    let (mut end, mut is_cut_short) = (ReplyEnd::new(), false);
    while ends.len() < count {
        if let Some(length) = end.find(&input[begin..]).map_err(|_| broken())? {
            // The mark stays in the input, so that it also ends later exchanges.
            is_cut_short = input[begin..begin + length] == *SpeaksFor::END_MARK;
            if is_cut_short {
                break;
            }
            begin += length;
            ends.push(begin);
            end = ReplyEnd::new();
            continue;
        }
        input.reserve(if input.is_empty() { FIRST_READ_BYTES } else { READ_BYTES });
        hold.grow_to(input.capacity())?;
        match reader.read_buf(input).await {
            Ok(0) | Err(_) => break,
            Ok(_) => {}
        }
    }
    let rest = input.split_off(begin);
    Ok(Answers::new(std::mem::replace(input, rest), ends, is_cut_short, hold))
}
