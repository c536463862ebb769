//! Translates the HTTP operations on a key into commands, and interprets their replies.

use axum::http::StatusCode;
use axum::http::uri::Uri;
use ringlane_resp::Value;

use crate::cache::numbers::{Delta, Ttl};
use crate::command::decode;
use crate::pool::{Answers, Batch, LaneConnection};
use crate::problem::Problem;
use crate::state::State;

/// How many replicas must acknowledge a write, or confirm a read, before the response. The levels are those of WITH.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Only the primary of the key's shard. `eventual` is an alias.
    #[default]
    #[serde(alias = "eventual")]
    Async,
    Quorum,
    Strong,
}

impl Level {
    fn name(self) -> &'static [u8] {
        match self {
            Self::Async => b"ASYNC",
            Self::Quorum => b"QUORUM",
            Self::Strong => b"STRONG",
        }
    }
}

/// A condition that SET and DELEX check themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    None,
    Absent,
    Present,
    /// The value has this digest.
    Version(&'a str),
    /// The key is absent, or its value has another digest.
    OtherVersion(&'a str),
}

/// The query parameters of a request.
#[derive(Clone, Copy, Debug, Default, serde::Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub struct Options {
    /// The time to live in seconds, counted from now. On a read it renews the expiry, which gives a sliding expiry.
    #[serde(default, deserialize_with = "Ttl::of_query")]
    #[cfg_attr(test, param(value_type = Option<u64>, minimum = 1, maximum = 3_155_760_000_u64))]
    pub ttl: Option<Ttl>,
    #[serde(default)]
    #[cfg_attr(test, param(value_type = Option<Level>, inline))]
    pub consistency_level: Level,
}

/// How much information about a key an operation returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    Value,
    /// Also the time of the last write.
    Entry,
}

/// An entry as it is read.
pub struct Found {
    pub value: Vec<u8>,
    /// The expiry time in Unix milliseconds, or `None` if the key does not expire.
    pub expires_ms: Option<i64>,
    /// The time of the last write in Unix milliseconds, or `None` if it is not recorded or was not requested.
    pub updated_ms: Option<i64>,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The key did not exist before.
    pub is_new: bool,
    /// See `Found::updated_ms`.
    pub updated_ms: Option<i64>,
}

/// Commands on one key that run atomically.
pub struct Operation {
    batch: Batch,
    level: Level,
}

/// The command that returns the time of a key's last write. It comes last in an operation.
const LAST_UPDATED: [&[u8]; 2] = [b"OBJECT", b"LASTUPDATED"];

/// The reply to `LAST_UPDATED`, if that was sent.
fn updated_ms(answers: &[Value]) -> Option<i64> {
    match answers {
        [Value::Integer(updated)] => Some(*updated),
        _ => None,
    }
}

/// A transaction of the two commands at `level`, followed by `LAST_UPDATED` if an entry is wanted.
fn telling(told: Told, level: Level, key: &[u8], commands: [&[&[u8]]; 2]) -> Operation {
    let [first, second] = commands;
    match told {
        Told::Value => together(level, &[first, second]),
        Told::Entry => together(level, &[first, second, &[LAST_UPDATED[0], LAST_UPDATED[1], key]]),
    }
}

/// Calls `make` with the command that reads a key, and that renews its expiry if the options have a `ttl`.
fn with_get<T>(key: &[u8], options: Options, make: impl FnOnce(&[&[u8]]) -> T) -> T {
    match options.ttl {
        Some(Ttl(seconds)) => make(&[b"GETEX", key, b"EX", seconds.to_string().as_bytes()]),
        None => make(&[b"GET", key]),
    }
}

/// Reads only the value of a key. That is a single command, so it needs no transaction.
///
/// # Errors
/// There is no such key, or the command was refused.
pub async fn read_value(state: &State, key: &[u8], options: Options) -> Result<Vec<u8>, Problem> {
    let mut batch = at_level(options.consistency_level);
    with_get(key, options, |get| batch.push(get));
    match state.pool.ask(&batch).await?.success(batch.commands())? {
        Value::Bulk(value) => Ok(value),
        Value::Null => Err(missing()),
        _ => Err(unexpected()),
    }
}

/// A batch whose further commands run at this level.
pub fn at_level(level: Level) -> Batch {
    let mut batch = Batch::default();
    if level != Level::Async {
        batch.push(&[b"CLIENT", b"CONSISTENCY", level.name()]);
    }
    batch
}

/// A transaction of these commands at `level`.
fn together(level: Level, commands: &[&[&[u8]]]) -> Operation {
    let mut batch = at_level(level);
    batch.push(&[b"MULTI"]);
    for command in commands {
        batch.push(command);
    }
    batch.push(&[b"EXEC"]);
    Operation { batch, level }
}

impl Operation {
    pub fn read(key: &[u8], options: Options) -> Self {
        let level = options.consistency_level;
        with_get(key, options, |get| {
            telling(Told::Entry, level, key, [get, &[b"PEXPIRETIME", key]])
        })
    }

    pub fn write(
        key: &[u8],
        value: &[u8],
        options: Options,
        condition: Condition<'_>,
        told: Told,
    ) -> Self {
        let ttl = options.ttl.map(|Ttl(seconds)| seconds.to_string());
        let mut set: Vec<&[u8]> = vec![b"SET", key, value];
        match condition {
            Condition::None => {}
            Condition::Absent => set.push(b"NX"),
            Condition::Present => set.push(b"XX"),
            Condition::Version(digest) => set.extend([&b"IFDEQ"[..], digest.as_bytes()]),
            Condition::OtherVersion(digest) => set.extend([&b"IFDNE"[..], digest.as_bytes()]),
        }
        set.extend(ttl.iter().flat_map(|seconds| [&b"EX"[..], seconds.as_bytes()]));
        telling(told, options.consistency_level, key, [&[b"EXISTS", key], &set])
    }

    pub fn delete(key: &[u8], level: Level, condition: Condition<'_>) -> Self {
        let delete: Vec<&[u8]> = match condition {
            Condition::None | Condition::Present => vec![b"DEL", key],
            // An existing key fails the condition, so nothing may be deleted.
            Condition::Absent => vec![b"EXISTS", key],
            Condition::Version(digest) => vec![b"DELEX", key, b"IFDEQ", digest.as_bytes()],
            Condition::OtherVersion(digest) => vec![b"DELEX", key, b"IFDNE", digest.as_bytes()],
        };
        together(level, &[&[b"EXISTS", key], &delete])
    }

    /// Applies `ttl` only if the key has no expiry yet.
    pub fn increment(key: &[u8], Delta(by): Delta, options: Options) -> Self {
        let (by, ttl) = (by.to_string(), options.ttl.map(|Ttl(seconds)| seconds.to_string()));
        let incr: &[&[u8]] = &[b"INCRBY", key, by.as_bytes()];
        let level = options.consistency_level;
        match &ttl {
            Some(seconds) => together(
                level,
                &[incr, &[b"EXPIRE", key, seconds.as_bytes(), b"NX"], &[b"PTTL", key]],
            ),
            None => together(level, &[incr, &[b"PTTL", key]]),
        }
    }

    /// Runs the operation and returns the replies of its commands.
    ///
    /// # Errors
    /// The operation had no effect, unless the error says that the outcome is unknown.
    pub async fn run(&self, state: &State) -> Result<Vec<Value>, Problem> {
        results(&state.pool.ask(&self.batch).await?, 0..self.batch.commands())
    }

    /// Runs it on a connection that watches its key. `None`: the key has changed, and nothing was done.
    pub async fn run_watched(
        &self,
        state: &State,
        connection: &mut LaneConnection,
    ) -> Result<Option<Vec<Value>>, Problem> {
        let commands = self.batch.commands();
        let answers = connection.exchange(&self.batch, &state.memory).await?;
        if matches!(answers.get(commands - 1)?, Value::NullArray) {
            return Ok(None);
        }
        results(&answers, 0..commands).map(Some)
    }

    /// Appends it to a batch of operations, and returns the positions of its commands.
    pub fn join(&self, batch: &mut Batch) -> std::ops::Range<usize> {
        let begin = batch.commands();
        batch.append(&self.batch);
        let end = batch.commands();
        if self.level != Level::Async {
            // Its level must not apply to the operations after it.
            batch.push(&[b"CLIENT", b"CONSISTENCY", Level::Async.name()]);
        }
        begin..end
    }
}

/// The replies of an operation whose commands are at `places` in the batch.
pub fn results(answers: &Answers, places: std::ops::Range<usize>) -> Result<Vec<Value>, Problem> {
    for place in places.clone() {
        match answers.get(place)? {
            Value::Error(error) => return Err(Problem::of_command(&error)),
            Value::Array(results) if place + 1 == places.end => {
                let error = results.iter().find_map(|result| match result {
                    Value::Error(error) => Some(Problem::of_command(error)),
                    _ => None,
                });
                return error.map_or(Ok(results), Err);
            }
            _ => {}
        }
    }
    Err(unexpected())
}

pub fn unexpected() -> Problem {
    Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "a command returned an unexpected reply")
}

pub fn missing() -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "the key does not exist")
}

pub fn refused() -> Problem {
    Problem::new(
        StatusCode::PRECONDITION_FAILED,
        "the key does not satisfy If-Match or If-None-Match",
    )
}

/// # Errors
/// There is no such key.
pub fn found(mut results: Vec<Value>) -> Result<Found, Problem> {
    match &mut results[..] {
        [Value::Bulk(value), Value::Integer(expires), updated @ ..] => Ok(Found {
            value: std::mem::take(value),
            expires_ms: Some(*expires).filter(|expires| *expires >= 0),
            updated_ms: updated_ms(updated),
        }),
        [Value::Null, ..] => Err(missing()),
        _ => Err(unexpected()),
    }
}

/// # Errors
/// The condition did not hold.
pub fn written(results: &[Value]) -> Result<Written, Problem> {
    match results {
        [Value::Integer(before), Value::Simple(_), updated @ ..] => {
            Ok(Written { is_new: *before == 0, updated_ms: updated_ms(updated) })
        }
        [_, Value::Null, ..] => Err(refused()),
        _ => Err(unexpected()),
    }
}

/// # Errors
/// There is no such key, or the condition did not hold.
pub fn deleted(results: &[Value], condition: Condition<'_>) -> Result<(), Problem> {
    match results {
        [Value::Integer(0), _] => Err(missing()),
        [Value::Integer(1), Value::Integer(1)] if condition != Condition::Absent => Ok(()),
        [Value::Integer(_), Value::Integer(_)] => Err(refused()),
        _ => Err(unexpected()),
    }
}

/// The key's new value and its time to live in milliseconds.
pub fn incremented(results: &[Value]) -> Result<(i64, Option<u64>), Problem> {
    match results {
        [Value::Integer(value), .., Value::Integer(ttl)] => Ok((*value, u64::try_from(*ttl).ok())),
        _ => Err(unexpected()),
    }
}

/// The key in a path that begins with `prefix`. It may hold slashes, as they are or as `%2F`.
///
/// # Errors
/// The key has a malformed percent escape.
pub fn key_of(uri: &Uri, prefix: &str) -> Result<Vec<u8>, Problem> {
    decode(uri.path().strip_prefix(prefix).unwrap_or_default())
}
