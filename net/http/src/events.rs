//! Sends Pub/Sub messages and MONITOR lines as server-sent events. Each stream has its own connection to the lanes,
//! which is read as fast as the HTTP client reads. `client-output-buffer-limit` closes a stream that falls far behind.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Request, State as With};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use ringlane_resp::Value;
use tokio::time::timeout;

use crate::command::words_of;
use crate::pool::{Batch, LaneConnection, Words};
use crate::problem::Problem;
use crate::sender::Sender;
use crate::state::{Place, State};

/// After this long without an event, a keep-alive is sent to detect clients that have gone.
const QUIET_TIME_MAX: Duration = Duration::from_secs(15);
/// How often a quiet stream checks its user's permissions. They are also checked before each event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A comment line, which clients ignore.
const KEEP_ALIVE: &[u8] = b":\n\n";

/// `GET /subscribe/channel`, and the same for `psubscribe`, `ssubscribe` and `monitor`.
pub async fn listen(With(state): With<Arc<State>>, request: Request) -> Result<Response, Problem> {
    let words = words_of(request.uri().path().trim_start_matches('/'))?;
    let streams_max = state.live().http.streams_max;
    let place = Place::take(&state.numbers, |it| &it.streams, streams_max).ok_or_else(|| {
        Problem::busy(format!("too many event streams are open: http-streams-max is {streams_max}"))
    })?;
    let stream = Events::begin(state, words, place).await?;
    let events = futures_util::stream::unfold(stream, Events::next);
    let head = [(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-cache")];
    Ok((head, Body::from_stream(events)).into_response())
}

/// One event stream.
struct Events {
    connection: LaneConnection,
    state: Arc<State>,
    /// The sender with the rules that last allowed `command`, which began the stream.
    sender: Sender,
    command: Words,
    /// The first event, until it has been sent.
    first: Option<Bytes>,
    _place: Place,
}

impl Events {
    async fn begin(state: Arc<State>, command: Words, place: Place) -> Result<Self, Problem> {
        let sender = Sender::current(&state.live())?;
        let mut connection = state.pool.open().await?;
        let batch = Batch::of(&command.iter().collect::<Vec<_>>());
        // The confirmations for further channels arrive as ordinary messages.
        let answers = timeout(state.time_limit(), connection.exchange(&batch, &state.memory)).await;
        let answers = answers
            .map_err(|_| Problem::busy("the server did not reply within http-timeout"))??;
        let first = Some(event(&answers.success(1)?));
        Ok(Self { connection, state, sender, command, first, _place: place })
    }

    /// The next event; none when the server has closed the connection, or the user has lost the right to the stream.
    async fn next(mut self) -> Option<(Result<Bytes, std::io::Error>, Self)> {
        if let Some(first) = self.first.take() {
            return Some((Ok(first), self));
        }
        for _ in 0..QUIET_TIME_MAX.as_secs() / CHECK_INTERVAL.as_secs() {
            let heard = timeout(CHECK_INTERVAL, self.connection.hear(&self.state.memory)).await;
            self.sender = self.permitted_sender()?;
            if let Ok(message) = heard {
                return Some((Ok(event(&message.ok()?)), self));
            }
        }
        Some((Ok(Bytes::from_static(KEEP_ALIVE)), self))
    }

    /// The sender with its latest rules, if they still allow the stream.
    fn permitted_sender(&self) -> Option<Sender> {
        self.sender.updated(&self.state.live()).filter(|latest| {
            Arc::ptr_eq(&latest.user, &self.sender.user)
                || latest.check(&self.command.iter().collect::<Vec<_>>()).is_ok()
        })
    }
}

/// Formats an event as `data: message,channel,text`. Each further line of the text starts with `data: ` too.
fn event(message: &Value) -> Bytes {
    let mut text = b"data: ".to_vec();
    let mut write = |value: &Value| match value {
        Value::Bulk(bytes) | Value::Simple(bytes) => {
            let lossy = String::from_utf8_lossy(bytes);
            let mut lines = lossy.replace("\r\n", "\n").replace('\r', "\n");
            if lines.contains('\n') {
                lines = lines.replace('\n', "\ndata: ");
            }
            text.extend_from_slice(lines.as_bytes());
        }
        Value::Integer(number) => text.extend_from_slice(number.to_string().as_bytes()),
        _ => {}
    };
    match message {
        Value::Array(values) | Value::Push(values) => {
            for (index, value) in values.iter().enumerate() {
                if index > 0 {
                    write(&Value::Simple(b",".to_vec()));
                }
                write(value);
            }
        }
        value => write(value),
    }
    text.extend_from_slice(b"\n\n");
    // Several events wait for each client that does not read, so they keep no spare capacity.
    text.shrink_to_fit();
    Bytes::from(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_events() {
        for (reply, expected) in [
            ("*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n", "data: subscribe,c,1\n\n"),
            (
                "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$4\r\na\r\nb\r\n",
                "data: message,c,a\ndata: b\n\n",
            ),
            ("+OK\r\n", "data: OK\n\n"),
        ] {
            let (value, _) = Value::parse(reply.as_bytes()).unwrap().unwrap();
            assert_eq!(event(&value), expected);
        }
    }
}
