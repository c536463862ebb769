//! This module holds the handlers of the subscription commands, PUBLISH, PUBSUB and MONITOR.

use bytes::Bytes;
use ringlane_base::glob;
use ringlane_command::{Args, CommandError, CommandSpec, Flags, Reply, Run, ServeCommand};
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Finish, Question};
use ringlane_message::notes::{Audience, Kind, Message, Note, Source};
use ringlane_message::parcel::ReturnTo;
use ringlane_pubsub::{PubSub, Request};
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;

use crate::execute::served::{Served, Step, Subcommand, done, finish_ok, session};
use crate::lane::state::LaneState;
use crate::memory::client_memory::reserve_for_client;
use crate::nodes::adapter::messages::send_to_other_nodes;
use crate::pubsub::adapter::is_published_at_once;
use crate::pubsub::subscribing;

/// The longest channel name or pattern.
const NAME_BYTES_MAX: usize = 16 << 20;
/// The longest part of a pattern after its first star. That part may be compared at each position of a channel's name.
const STARRED_BYTES_MAX: usize = 64 << 10;
const SSUBSCRIBE_IN_TRANSACTION: &str = "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client";
const MONITOR_IN_TRANSACTION: &str = "ERR MONITOR isn't allowed for DENY BLOCKING client";
/// How many names one slice of PUBSUB scans before other requests run. A slice takes about 0.1 ms.
const NAMES_PER_SLICE: usize = 1024;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("channels", |state, id, args| channels(state, id, Kind::Channel, args)),
    ("numpat", patterns),
    ("numsub", |state, id, args| counts(state, id, Kind::Channel, args)),
    ("shardchannels", |state, id, args| channels(state, id, Kind::Shard, args)),
    ("shardnumsub", |state, id, args| counts(state, id, Kind::Shard, args)),
];

fn check_name(kind: Kind, name: &[u8]) -> Result<(), CommandError> {
    let early = &name[..name.len().saturating_sub(STARRED_BYTES_MAX + 1)];
    Err(CommandError::Fixed(match kind {
        Kind::Channel | Kind::Shard if name.len() > NAME_BYTES_MAX => {
            "ERR channel name exceeds the maximum allowed size of 16 MiB"
        }
        Kind::Pattern if name.len() > NAME_BYTES_MAX || early.contains(&b'*') => {
            "ERR pattern exceeds the maximum allowed size of 16 MiB, or of 64 KiB after its first '*'"
        }
        Kind::Channel | Kind::Shard | Kind::Pattern => return Ok(()),
    }))
}

/// `SUBSCRIBE channel …`, `PSUBSCRIBE pattern …`, `SSUBSCRIBE shardchannel …`. Subscribes to all names or to none.
pub fn subscribe(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    let names = args.from(1);
    names.iter().try_for_each(|name| check_name(kind, name))?;
    let connection = state.clients.connections.get(id).expect("its command is running");
    if kind == Kind::Shard && connection.replies.is_in_group() {
        return Err(CommandError::Fixed(SSUBSCRIBE_IN_TRANSACTION));
    }
    let (version, held) =
        (connection.session.version, connection.listening.as_ref().map_or(0, |it| it.total()));
    let bytes = state.watchers.pubsub.bytes_to_subscribe(kind, names);
    let reservation = reserve_for_client(state, bytes, held * (bytes / names.len()))?;
    let request = Request::subscribe(kind, names, version, reservation);
    subscribing::begin(state, id, request);
    Ok(Step::Done)
}

/// `UNSUBSCRIBE [channel …]`, `PUNSUBSCRIBE [pattern …]`, `SUNSUBSCRIBE [shardchannel …]`.
#[allow(clippy::unnecessary_wraps, reason = "all handlers have this signature")]
pub fn unsubscribe(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    let version = state.clients.connections.running(id).session.version;
    subscribing::begin(state, id, Request::unsubscribe(kind, args.from(1), version));
    Ok(Step::Done)
}

/// `MONITOR`. Replies once every lane knows about the monitor. Repeating the command has no further effect.
pub fn monitor(state: &mut LaneState, id: ConnectionId) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    if connection.replies.is_in_group() {
        // The lines would appear between the replies of the transaction.
        return Err(CommandError::Fixed(MONITOR_IN_TRANSACTION));
    }
    if !std::mem::replace(&mut connection.monitor, true) {
        state.watchers.monitors.add(id, &state.shared.monitors);
    }
    Ok(Step::Ask(Question::Refresh, finish_ok))
}

/// `PUBLISH channel message`, `SPUBLISH shardchannel message`. Replies with the number of receivers on all lanes.
pub fn publish(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    let message = message_of(kind, args)?;
    state.publish_notices(); // Earlier notifications and messages from scripts must arrive first.
    send_to_other_nodes(state, &message);
    let sequencer = state.watchers.pubsub.sequencer_of(&message);
    let owed = state.clients.connections.running(id).replies.places_waiting();
    let is_at_once = is_published_at_once(state, sequencer, owed);
    let connection = state.clients.connections.get(id).expect("its command is running");
    connection.has_published |= state.cluster.is_spread;
    // A publisher that is also a subscriber must get its reply before the message, so it reserves a place first.
    if is_at_once && connection.listening.is_none() {
        let receivers =
            state.with_pubsub(|pubsub, mailer, sink| pubsub.publish_in_run(&message, mailer, sink));
        return done(state, id, |reply| reply.integer(i64::from(receivers)));
    }
    let connection = state.clients.connections.get(id).expect("its command is running");
    let return_to =
        ReturnTo::Place { connection: id, sequence: connection.replies.reserve_place() };
    if is_at_once {
        state.publish_and_answer(sequencer, &message, return_to);
    } else {
        state.exchange.mailer.post_note(sequencer, Note::Publish { message, return_to });
    }
    Ok(Step::Done)
}

pub fn message_of(kind: Kind, args: Args<'_>) -> Result<Message, CommandError> {
    let channel = args.get(1).expect("arity was checked");
    check_name(kind, channel)?;
    let payload = match args.blob(2) {
        Some(blob) => blob.clone(),
        None => Bytes::copy_from_slice(&args[2]),
    };
    Ok(Message {
        kind,
        channel: Bytes::copy_from_slice(channel),
        payload,
        source: Source::Clients,
        owner: None,
    })
}

/// Returns the subscribers that a client's PUBSUB counts. Cluster clients add up the replies of all ports in the slot map.
/// That has the lane ports and, in a cluster, also the main ports, as replicas.
fn audience_of(state: &mut LaneState, id: ConnectionId) -> Audience {
    let session = session(state, id);
    let (port_kind, asks_replica) =
        (session.port_kind, session.read_only && session.port_role.is_none());
    // In `single`, the primary answers for every main port, and programs expect the counts of one server there. Only a
    // cluster client adds them up, and it has sent READONLY.
    match (port_kind, state.cluster.is_spread) {
        (PortKind::Main, false) if asks_replica && state.cluster.nodes.is_some() => {
            Audience::Nobody
        }
        (PortKind::Main, false) => Audience::All,
        (PortKind::Main, true) => Audience::MainPort,
        (PortKind::Lane, false) => Audience::Lane(state.lane),
        (PortKind::Lane, true) => Audience::LanePort(state.lane),
    }
}

/// What the lanes are asked for a script's PUBSUB, and what makes the reply.
pub fn question_of_script(words: &[&[u8]]) -> Result<(Question, Finish<LaneState>), CommandError> {
    let name = words[1].to_ascii_lowercase();
    let kind = if name.starts_with(b"shard") { Kind::Shard } else { Kind::Channel };
    match name.strip_prefix(b"shard").unwrap_or(&name) {
        b"channels" => {
            Ok((question_of_channels(kind, Args::new(words, &[]), Audience::All)?, finish_channels))
        }
        b"numsub" => Ok((
            Question::Listeners {
                kind,
                names: words[2..].iter().map(|it| it.to_vec()).collect(),
                audience: Audience::All,
            },
            finish_counts,
        )),
        b"numpat" => Ok((Question::Refresh, |state, _, reply| {
            reply.integer(state.watchers.pubsub.registry().patterns() as i64);
        })),
        _ => Err(CommandError::Fixed("ERR 'pubsub|help' is not supported within scripts")),
    }
}

fn question_of_channels(
    kind: Kind,
    args: Args<'_>,
    audience: Audience,
) -> Result<Question, CommandError> {
    if args.len() > 3 {
        let name = ringlane_session::reply::quoted(&args[1]);
        return Err(CommandError::Text(format!(
            "ERR unknown subcommand or wrong number of arguments for '{name}'. Try PUBSUB HELP."
        )));
    }
    let pattern = args.get(2).map(<[u8]>::to_vec);
    if let Some(pattern) = &pattern {
        check_name(Kind::Pattern, pattern)?;
    }
    Ok(Question::Channels { kind, pattern, audience, cursor: 0 })
}

/// `PUBSUB CHANNELS [pattern]`, `PUBSUB SHARDCHANNELS [pattern]`.
fn channels(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    Ok(Step::Ask(question_of_channels(kind, args, audience_of(state, id))?, finish_channels))
}

/// Lists one slice of the names whose home is this lane.
pub fn list(
    pubsub: &PubSub,
    kind: Kind,
    pattern: Option<&Vec<u8>>,
    audience: Audience,
    cursor: u64,
) -> Answer {
    let (mut out, mut ends) = (ReplyBuffer::default(), Vec::new());
    let cursor = pubsub.registry().scan(kind, audience, cursor, NAMES_PER_SLICE, |name| {
        if pattern.is_none_or(|pattern| glob::matches(pattern, name)) {
            RespReply::new(&mut out, Version::Resp2).bulk(name);
            ends.push(out.len());
        }
    });
    let rest =
        || Box::new(Question::Channels { kind, pattern: pattern.cloned(), audience, cursor });
    Answer::Names { names: (out.to_bytes().into(), ends), rest: (cursor != 0).then(rest) }
}

/// A short list is sorted. A long one shares the bytes of its slices.
fn finish_channels(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let slices = answers.by_lane.into_iter().map(Answer::names);
    let slices: Vec<_> = slices.filter(|(_, ends)| !ends.is_empty()).collect();
    let count = slices.iter().map(|(_, ends)| ends.len()).sum();
    reply.array(count);
    if count > NAMES_PER_SLICE {
        return slices.iter().for_each(|(encoded, _)| reply.encoded(encoded));
    }
    let mut names: Vec<&[u8]> = Vec::new();
    for (encoded, ends) in &slices {
        for (start, end) in std::iter::once(&0).chain(ends).zip(ends) {
            names.extend(
                encoded[*start..end - "\r\n".len()].splitn(2, |byte| *byte == b'\n').nth(1),
            );
        }
    }
    names.sort_unstable();
    for name in names {
        reply.bulk(name);
    }
}

/// `PUBSUB NUMPAT`.
fn patterns(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let (audience, pubsub) = (audience_of(state, id), &state.watchers.pubsub);
    let count = match audience {
        Audience::Nobody => 0,
        Audience::All => pubsub.registry().patterns(),
        Audience::Lane(_) => pubsub.subscribers().patterns(),
        Audience::LanePort(lane) => pubsub.registry().lane_port_patterns(lane),
        Audience::MainPort => pubsub.registry().main_port_patterns(),
    };
    done(state, id, |reply| reply.integer(count as i64))
}

/// `PUBSUB NUMSUB [channel …]`, `PUBSUB SHARDNUMSUB [shardchannel …]`.
#[allow(clippy::unnecessary_wraps, reason = "all handlers have this signature")]
fn counts(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    let names = args.from(2).iter().map(|name| name.to_vec()).collect();
    Ok(Step::Ask(
        Question::Listeners { kind, names, audience: audience_of(state, id) },
        finish_counts,
    ))
}

/// Counts the subscribers of each name whose home is this lane.
pub fn listeners(pubsub: &PubSub, kind: Kind, names: &[Vec<u8>], audience: Audience) -> Answer {
    let count = |name: &Vec<u8>| u64::from(pubsub.registry().count(kind, name, audience));
    Answer::Counts(names.iter().map(count).collect())
}

fn finish_counts(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let names = answers.args.get(2..).unwrap_or_default();
    let mut sums = vec![0; names.len()];
    for counts in answers.by_lane.into_iter().map(Answer::counts) {
        sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    write_counts(names, sums, reply);
}

fn write_counts<N: AsRef<[u8]>>(names: &[N], counts: Vec<u64>, reply: &mut RespReply<'_>) {
    reply.array(names.len() * 2);
    for (name, count) in names.iter().zip(counts) {
        reply.bulk(name.as_ref());
        reply.integer(count as i64);
    }
}

/// Returns the kind of channel to which a command publishes, if it does.
pub fn published_kind(spec: &CommandSpec) -> Option<Kind> {
    let is_sharded = matches!(spec.run, Run::Serve(ServeCommand::Spublish));
    spec.flags.contains(Flags::PUBLISHES).then_some(if is_sharded {
        Kind::Shard
    } else {
        Kind::Channel
    })
}

impl LaneState {
    /// Publishes the message of a transaction's command, if it has one, without a reply.
    pub fn publish_queued(&mut self, spec: &CommandSpec, args: Args<'_>) {
        if let Some(Ok(message)) = published_kind(spec).map(|kind| message_of(kind, args)) {
            self.publish_notices();
            self.publish_unanswered(message);
        }
    }
}
