//! Translates the HTTP operations on a key into commands, and interprets their replies.

use std::ops::Range;

use axum::http::StatusCode;
use axum::http::uri::Uri;
use ringlane_resp::Value;

use crate::cache::backing::Backing;
use crate::cache::leases;
use crate::cache::maps::{bytes, count, field, text};
use crate::cache::metadata::Metadata;
use crate::cache::numbers::{Delta, Stamp, Ttl};
use crate::cache::queries::WriteQuery;
use crate::command::decode;
use crate::pool::{Answers, Batch, LaneConnection};
use crate::problem::Problem;
use crate::sender::may_run;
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
    Digest(&'a str),
    /// The key is absent, or its value has another digest.
    OtherDigest(&'a str),
    /// The key has this version.
    Version(&'a Stamp),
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
    /// Also the version that a write has made.
    Version,
    /// The value and the time of the last write.
    Entry,
    /// An entry with its metadata.
    Metadata,
}

impl Told {
    /// Adds the version or the metadata, if the server has them.
    pub fn extended(self, has_metadata: bool) -> Self {
        match self {
            Self::Value if has_metadata => Self::Version,
            Self::Entry if has_metadata => Self::Metadata,
            Self::Value | Self::Version | Self::Entry | Self::Metadata => self,
        }
    }
}

/// A value to store, and how to store it.
#[derive(Clone, Copy)]
pub struct Write<'a> {
    pub value: &'a [u8],
    pub query: &'a WriteQuery,
    pub backing: Backing,
    pub told: Told,
}

/// An entry as it is read.
#[derive(Default)]
pub struct Found {
    pub value: Vec<u8>,
    /// The expiry time in Unix milliseconds, or `None` if the key does not expire.
    pub expires_ms: Option<i64>,
    /// The time of the last write in Unix milliseconds, or `None` if it is not recorded or was not requested.
    pub updated_ms: Option<i64>,
    pub metadata: Metadata,
}

/// The outcome of a write.
#[derive(Clone, Debug)]
pub struct Written {
    /// The key did not exist before.
    pub is_new: bool,
    /// See `Found::updated_ms`.
    pub updated_ms: Option<i64>,
    /// The time to live of a key in a class, which may differ from the requested one.
    pub class_ttl_ms: Option<u64>,
    pub metadata: Metadata,
}

/// Commands on one key.
pub struct Operation {
    batch: Batch,
    level: Level,
    framing: Framing,
    omitted: Omitted,
}

/// The positions of the reports that were left out of an operation, in ascending order.
#[derive(Default)]
pub struct Omitted(Vec<usize>);

impl Omitted {
    /// Inserts a null for each missing reply.
    fn fill(&self, mut replies: Vec<Value>) -> Vec<Value> {
        for position in &self.0 {
            replies.insert(replies.len().min(*position), Value::Null);
        }
        replies
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Framing {
    Transaction,
    /// The commands are not atomic, but they can use a lease or wait for an origin.
    Pipeline,
}

impl Framing {
    fn of_write(backing: Backing) -> Self {
        if backing.writes_through() { Self::Pipeline } else { Self::Transaction }
    }
}

/// The time of the last write in the replies to the reports that `Told` selects.
fn updated_ms(told: &[Value]) -> Option<i64> {
    match told {
        [Value::Integer(updated), ..] => Some(*updated),
        _ => None,
    }
}

/// The reply of META among the same replies.
fn meta(told: &[Value]) -> &Value {
    told.get(1).unwrap_or(&Value::Null)
}

/// Calls `make` with the reports that `told` needs, after the key's expiry time.
fn with_reports<T>(told: Told, key: &[u8], make: impl FnOnce(&[&[&[u8]]]) -> T) -> T {
    let reports: [&[&[u8]]; 3] =
        [&[b"PEXPIRETIME", key], &[b"OBJECT", b"LASTUPDATED", key], &[b"META", key]];
    make(match told {
        Told::Value | Told::Version => &reports[..1],
        Told::Entry => &reports[..2],
        Told::Metadata => &reports,
    })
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

/// Runs one command at this level.
///
/// # Errors
/// The command was refused, or its reply did not arrive.
pub async fn run_command(state: &State, level: Level, command: &[&[u8]]) -> Result<Value, Problem> {
    let mut batch = at_level(level);
    batch.push(command);
    state.pool.ask(&batch).await?.success(batch.commands())
}

/// A batch whose further commands run at this level.
pub fn at_level(level: Level) -> Batch {
    let mut batch = Batch::default();
    if level != Level::Async {
        batch.push(&[b"CLIENT", b"CONSISTENCY", level.name()]);
    }
    batch
}

impl Operation {
    /// `reports` only add details to the response, so those that the user may not run are left out.
    fn new(framing: Framing, level: Level, commands: &[&[&[u8]]], reports: &[&[&[u8]]]) -> Self {
        let (mut batch, mut omitted) = (at_level(level), Omitted::default());
        if framing == Framing::Transaction {
            batch.push(&[b"MULTI"]);
        }
        for (position, command) in commands.iter().chain(reports).enumerate() {
            if position < commands.len() || may_run(command) {
                batch.push(command);
            } else {
                omitted.0.push(position);
            }
        }
        if framing == Framing::Transaction {
            batch.push(&[b"EXEC"]);
        }
        Self { batch, level, framing, omitted }
    }

    pub fn read(key: &[u8], options: Options, told: Told) -> Self {
        let level = options.consistency_level;
        with_get(key, options, |get| {
            with_reports(told, key, |reports| {
                Self::new(Framing::Transaction, level, &[get], reports)
            })
        })
    }

    /// Reads an entry without GET, for a request that has sent a GET already and must not count as a second hit.
    pub fn inspect(key: &[u8], level: Level) -> Self {
        with_reports(Told::Entry, key, |reports| {
            Self::new(Framing::Transaction, level, &[&[b"META", key, b"VALUE"]], reports)
        })
    }

    pub fn write(key: &[u8], write: Write<'_>, options: Options, condition: Condition<'_>) -> Self {
        let Write { value, query, backing, told } = write;
        let ttl = options.ttl.map(|Ttl(seconds)| seconds.to_string());
        let tags = query.tags.as_ref().map(|tags| (tags.split(',').count().to_string(), tags));
        let (mut set, framing): (Vec<&[u8]>, _) = match &query.lease {
            Some(token) => (vec![b"LEASE.SET", key, token.as_bytes(), value], Framing::Pipeline),
            None => (vec![b"SET", key, value], Framing::of_write(backing)),
        };
        match condition {
            Condition::None => {}
            Condition::Absent => set.push(b"NX"),
            Condition::Present => set.push(b"XX"),
            Condition::Digest(digest) => set.extend([&b"IFDEQ"[..], digest.as_bytes()]),
            Condition::OtherDigest(digest) => set.extend([&b"IFDNE"[..], digest.as_bytes()]),
            Condition::Version(version) => set.extend([&b"IFVERSION"[..], version.as_bytes()]),
        }
        set.extend(ttl.iter().flat_map(|seconds| [&b"EX"[..], seconds.as_bytes()]));
        if query.sliding == Some(true) {
            set.push(b"SLIDING");
        }
        let has_stamp = query.lease.is_some() || query.if_version.is_some();
        if !has_stamp && (told == Told::Version || framing == Framing::Pipeline) {
            set.push(b"VERSIONED");
        }
        if let Some((count, tags)) = &tags {
            set.extend([&b"TAGS"[..], count.as_bytes()]);
            set.extend(tags.split(',').map(str::as_bytes));
        }
        // A write knows its expiry.
        with_reports(told, key, |reports| {
            Self::new(framing, options.consistency_level, &[&[b"EXISTS", key], &set], &reports[1..])
        })
    }

    pub fn delete(key: &[u8], level: Level, condition: Condition<'_>, backing: Backing) -> Self {
        let delete: Vec<&[u8]> = match condition {
            Condition::None | Condition::Present => vec![b"DEL", key],
            // An existing key fails the condition, so nothing may be deleted.
            Condition::Absent => vec![b"EXISTS", key],
            Condition::Digest(digest) => vec![b"DELEX", key, b"IFDEQ", digest.as_bytes()],
            Condition::OtherDigest(digest) => vec![b"DELEX", key, b"IFDNE", digest.as_bytes()],
            Condition::Version(version) => vec![b"DELEX", key, b"IFVERSION", version.as_bytes()],
        };
        Self::new(Framing::of_write(backing), level, &[&[b"EXISTS", key], &delete], &[])
    }

    /// Applies `ttl` only if the key has no expiry yet.
    pub fn increment(key: &[u8], Delta(by): Delta, options: Options) -> Self {
        let (by, ttl) = (by.to_string(), options.ttl.map(|Ttl(seconds)| seconds.to_string()));
        let incr: &[&[u8]] = &[b"INCRBY", key, by.as_bytes()];
        let make = |commands: &[&[&[u8]]]| {
            Self::new(Framing::Transaction, options.consistency_level, commands, &[&[b"PTTL", key]])
        };
        match &ttl {
            Some(seconds) => make(&[incr, &[b"EXPIRE", key, seconds.as_bytes(), b"NX"]]),
            None => make(&[incr]),
        }
    }

    /// Runs the operation and returns the replies of its commands.
    ///
    /// # Errors
    /// The operation had no effect, unless the error says that the outcome is unknown.
    pub async fn run(&self, state: &State) -> Result<Vec<Value>, Problem> {
        let (answers, commands) = (state.pool.ask(&self.batch).await?, self.batch.commands());
        match self.framing {
            Framing::Transaction => results(&answers, 0..commands, &self.omitted),
            Framing::Pipeline => {
                let first = usize::from(self.level != Level::Async);
                // The write has happened even if a command that reports on it fails.
                answers.success(first + 2)?;
                let replies: Result<_, _> =
                    (first..commands).map(|place| answers.get(place)).collect();
                Ok(self.omitted.fill(replies?))
            }
        }
    }

    /// Runs it on a connection that watches its key. `None`: the key or its primary has changed, and nothing was done.
    pub async fn run_watched(
        &self,
        state: &State,
        connection: &mut LaneConnection,
    ) -> Result<Option<Vec<Value>>, Problem> {
        let commands = self.batch.commands();
        let answers = connection.exchange(&self.batch, &state.memory).await?;
        if answers.is_cut_short() || matches!(answers.get(commands - 1)?, Value::NullArray) {
            return Ok(None);
        }
        results(&answers, 0..commands, &self.omitted).map(Some)
    }

    /// Appends a transaction to a batch of operations, and returns the positions of its commands.
    pub fn join(self, batch: &mut Batch) -> (Range<usize>, Omitted) {
        let begin = batch.commands();
        batch.append(&self.batch);
        let end = batch.commands();
        if self.level != Level::Async {
            // Its level must not apply to the operations after it.
            batch.push(&[b"CLIENT", b"CONSISTENCY", Level::Async.name()]);
        }
        (begin..end, self.omitted)
    }
}

/// The replies of an operation whose commands are at `places` in the batch.
pub fn results(
    answers: &Answers,
    places: Range<usize>,
    omitted: &Omitted,
) -> Result<Vec<Value>, Problem> {
    for place in places.clone() {
        match answers.get(place)? {
            Value::Error(error) => return Err(Problem::of_command(&error)),
            Value::Array(results) if place + 1 == places.end => {
                let error = results.iter().find_map(|result| match result {
                    Value::Error(error) => Some(Problem::of_command(error)),
                    _ => None,
                });
                return error.map_or(Ok(omitted.fill(results)), Err);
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
        [Value::Bulk(value), expires, updated @ ..] => Ok(Found {
            value: std::mem::take(value),
            expires_ms: count(expires).map(u64::cast_signed),
            updated_ms: updated_ms(updated),
            metadata: Metadata::of(meta(updated)),
        }),
        [inspected @ Value::Array(_), expires, updated @ ..] => Ok(Found {
            value: bytes(field(inspected, "value")).ok_or_else(missing)?.to_vec(),
            expires_ms: count(expires).map(u64::cast_signed),
            updated_ms: updated_ms(updated),
            metadata: Metadata::of(inspected),
        }),
        [Value::Null | Value::NullArray, ..] => Err(missing()),
        _ => Err(unexpected()),
    }
}

/// # Errors
/// The condition did not hold.
pub fn written(results: &[Value], condition: Condition<'_>) -> Result<Written, Problem> {
    let [Value::Integer(before), reply, told @ ..] = results else { return Err(unexpected()) };
    let mut metadata = Metadata::of(meta(told));
    match reply {
        Value::Simple(_) | Value::Integer(1) => {}
        Value::Bulk(_) => {
            // Outside a transaction, META may describe a later write.
            let version = text(reply);
            if metadata.version != version {
                metadata = Metadata::of_version(version);
            }
        }
        Value::Null => return Err(unmet(condition)),
        Value::Integer(0) => return Err(leases::void()),
        _ => return Err(unexpected()),
    }
    let class_ttl_ms = count(field(meta(told), "ttl")).filter(|_| metadata.class.is_some());
    Ok(Written { is_new: *before == 0, updated_ms: updated_ms(told), class_ttl_ms, metadata })
}

/// # Errors
/// There is no such key, or the condition did not hold.
pub fn deleted(
    results: &[Value],
    condition: Condition<'_>,
    backing: Backing,
) -> Result<(), Problem> {
    // DEL reaches the origin even if the key is not cached.
    let reaches_origin =
        backing.writes_to_origin() && matches!(condition, Condition::None | Condition::Present);
    match results {
        _ if reaches_origin => Ok(()),
        [_, Value::Integer(1)] if condition != Condition::Absent => Ok(()),
        [Value::Integer(0), _] => Err(missing()),
        [Value::Integer(_), Value::Integer(_)] => Err(unmet(condition)),
        _ => Err(unexpected()),
    }
}

fn unmet(condition: Condition<'_>) -> Problem {
    if matches!(condition, Condition::Version(_)) {
        return Problem::new(
            StatusCode::PRECONDITION_FAILED,
            "the key's version is not if_version",
        );
    }
    refused()
}

/// The key's new value and its time to live in milliseconds.
pub fn incremented(results: &[Value]) -> Result<(i64, Option<u64>), Problem> {
    match results {
        [Value::Integer(value), .., ttl] => Ok((*value, count(ttl))),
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
