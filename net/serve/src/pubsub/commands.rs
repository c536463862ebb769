//! This module holds the handlers of the subscription commands, PUBLISH, PUBSUB and MONITOR.

use bytes::Bytes;
use ringlane_command::{Args, CommandError, CommandSpec, Flags, Reply, Run, ServeCommand};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Finish, Question};
use ringlane_message::notes::{Kind, Message, Note, Source};
use ringlane_message::parcel::ReturnTo;
use ringlane_pubsub::PubSub;
use ringlane_session::reply::RespReply;

use crate::clients::connection::Connections;
use crate::execute::served::{Served, Step, Subcommand, done, finish_ok};
use crate::lane::state::LaneState;
use crate::nodes::adapter::messages::send_to_other_nodes;
use crate::pubsub::adapter::is_published_at_once;

/// The longest channel name. Each name is matched against every pattern.
const CHANNEL_BYTES_MAX: usize = 64 << 10;
/// The longest pattern. Each pattern is matched against every channel name.
const PATTERN_BYTES_MAX: usize = 4 << 10;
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
    match kind {
        Kind::Channel | Kind::Shard if name.len() > CHANNEL_BYTES_MAX => {
            Err(CommandError::Fixed("ERR channel name exceeds the maximum allowed size of 64 KiB"))
        }
        Kind::Pattern if name.len() > PATTERN_BYTES_MAX => {
            Err(CommandError::Fixed("ERR pattern exceeds the maximum allowed size of 4 KiB"))
        }
        Kind::Channel | Kind::Shard | Kind::Pattern => Ok(()),
    }
}

/// `SUBSCRIBE channel …`, `PSUBSCRIBE pattern …`, `SSUBSCRIBE shardchannel …`. Subscribes to all names or to none.
pub fn subscribe(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    let names = args.from(1);
    names.iter().try_for_each(|name| check_name(kind, name))?;
    state.publish_notices(); // The new subscriptions must not receive earlier messages.
    let connection = state.clients.connections.get(id).expect("its command is running");
    if kind == Kind::Shard && connection.replies.is_in_group() {
        return Err(CommandError::Fixed(SSUBSCRIBE_IN_TRANSACTION));
    }
    let version = connection.session.version;
    let update =
        state.watchers.pubsub.subscribe(id, version, &mut connection.listening, kind, names)?;
    state.register(id, update);
    Ok(Step::Done)
}

/// `UNSUBSCRIBE [channel …]`, `PUNSUBSCRIBE [pattern …]`, `SUNSUBSCRIBE [shardchannel …]`.
#[allow(clippy::unnecessary_wraps, reason = "all handlers have this signature")]
pub fn unsubscribe(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    state.publish_notices(); // The old subscriptions must still receive earlier messages.
    let connection = state.clients.connections.get(id).expect("its command is running");
    let version = connection.session.version;
    let update =
        state.watchers.pubsub.unsubscribe(version, &mut connection.listening, kind, args.from(1));
    state.register(id, update);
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

/// Returns the kind of channel to which a command publishes, if it does.
pub fn published_kind(spec: &CommandSpec) -> Option<Kind> {
    let is_sharded = matches!(spec.run, Run::Serve(ServeCommand::Spublish));
    spec.flags.contains(Flags::PUBLISHES).then_some(if is_sharded {
        Kind::Shard
    } else {
        Kind::Channel
    })
}

pub fn message_of(kind: Kind, args: Args<'_>) -> Result<Message, CommandError> {
    let channel = args.get(1).expect("arity was checked");
    check_name(kind, channel)?;
    let payload = match args.blob(2) {
        Some(blob) => blob.clone(),
        None => Bytes::copy_from_slice(&args[2]),
    };
    Ok(Message { kind, channel: Bytes::copy_from_slice(channel), payload, source: Source::Clients })
}

/// A client of a lane port sees only that lane's subscribers, because cluster clients add up the replies of all nodes.
fn is_on_lane_port(connections: &mut Connections, id: ConnectionId) -> bool {
    connections.get(id).is_some_and(|it| it.session.port_kind == PortKind::Lane)
}

/// What the lanes are asked for a script's PUBSUB, and what makes the reply.
pub fn question_of_script(words: &[&[u8]]) -> Result<(Question, Finish<LaneState>), CommandError> {
    let name = words[1].to_ascii_lowercase();
    let kind = if name.starts_with(b"shard") { Kind::Shard } else { Kind::Channel };
    match name.strip_prefix(b"shard").unwrap_or(&name) {
        b"channels" => Ok((question_of_channels(kind, Args::new(words, &[]))?, finish_channels)),
        b"numsub" => Ok((
            Question::Listeners { kind, names: words[2..].iter().map(|it| it.to_vec()).collect() },
            finish_counts,
        )),
        b"numpat" => Ok((Question::Refresh, |state, _, reply| {
            reply.integer(state.watchers.pubsub.registry().patterns() as i64);
        })),
        _ => Err(CommandError::Fixed("ERR 'pubsub|help' is not supported within scripts")),
    }
}

fn question_of_channels(kind: Kind, args: Args<'_>) -> Result<Question, CommandError> {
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
    Ok(Question::Channels { kind, pattern, until: usize::MAX })
}

/// `PUBSUB CHANNELS [pattern]`, `PUBSUB SHARDCHANNELS [pattern]`.
fn channels(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    let is_lane_only = is_on_lane_port(&mut state.clients.connections, id);
    let question = question_of_channels(kind, args)?;
    let finish = match (is_lane_only, kind) {
        (false, _) => finish_channels,
        (true, Kind::Shard) => finish_lane_shard_channels,
        (true, Kind::Channel | Kind::Pattern) => finish_lane_channels,
    };
    Ok(Step::Ask(question, finish))
}

/// Lists one slice of the names whose home is this lane.
pub fn list(pubsub: &PubSub, kind: Kind, pattern: Option<&Vec<u8>>, until: usize) -> Answer {
    let wanted = pattern.map(Vec::as_slice);
    let (names, rest) = pubsub.registry().list(kind, wanted, until, NAMES_PER_SLICE);
    let question = |until| Box::new(Question::Channels { kind, pattern: pattern.cloned(), until });
    Answer::Names { names, rest: rest.map(question) }
}

fn finish_channels(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    write_names(names_of(answers.by_lane), reply);
}

/// Replies with only those names that have subscribers on this lane.
fn finish_lane_channels(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let mut names = names_of(answers.by_lane);
    names.retain(|name| state.watchers.pubsub.subscribers().count(Kind::Channel, name) > 0);
    write_names(names, reply);
}

fn finish_lane_shard_channels(
    state: &mut LaneState,
    answers: Answers<'_>,
    reply: &mut RespReply<'_>,
) {
    let mut names = names_of(answers.by_lane);
    names.retain(|name| state.watchers.pubsub.subscribers().count(Kind::Shard, name) > 0);
    write_names(names, reply);
}

fn names_of(answers: Vec<Answer>) -> Vec<Vec<u8>> {
    let mut names: Vec<Vec<u8>> = answers.into_iter().flat_map(Answer::names).collect();
    // A name is listed twice if it moved into the position of a removed one between two slices.
    names.sort_unstable();
    names.dedup();
    names
}

fn write_names(names: Vec<Vec<u8>>, reply: &mut RespReply<'_>) {
    reply.array(names.len());
    for name in names {
        reply.bulk(&name);
    }
}

/// `PUBSUB NUMPAT`.
fn patterns(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let count = if is_on_lane_port(&mut state.clients.connections, id) {
        state.watchers.pubsub.subscribers().patterns()
    } else {
        state.watchers.pubsub.registry().patterns()
    };
    done(state, id, |reply| reply.integer(count as i64))
}

/// `PUBSUB NUMSUB [channel …]`, `PUBSUB SHARDNUMSUB [shardchannel …]`.
fn counts(state: &mut LaneState, id: ConnectionId, kind: Kind, args: Args<'_>) -> Served {
    if is_on_lane_port(&mut state.clients.connections, id) {
        let subscribers = state.watchers.pubsub.subscribers();
        let counts = args.from(2).iter().map(|name| subscribers.count(kind, name) as u64).collect();
        return done(state, id, |reply| write_counts(args.from(2), counts, reply));
    }
    let names = args.from(2).iter().map(|name| name.to_vec()).collect();
    Ok(Step::Ask(Question::Listeners { kind, names }, finish_counts))
}

/// Counts the subscribers of each name whose home is this lane.
pub fn listeners(pubsub: &PubSub, kind: Kind, names: &[Vec<u8>]) -> Answer {
    let count = |name: &Vec<u8>| u64::from(pubsub.registry().count(kind, name));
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
