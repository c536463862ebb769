//! This module implements the small server commands: PING, ECHO, TIME, SHUTDOWN, ROLE, MODULE and DEBUG.

use std::time::{SystemTime, UNIX_EPOCH};

use ringlane_command::{Args, CommandError, Reply, parse};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answers, Question, reports};
use ringlane_metrics::report::Changes;
use ringlane_persistence::Problem;
use ringlane_resp::Version;
use ringlane_session::reply::{RespReply, quoted};

use super::role_port::RoleReport;
use crate::clients::parked::Reason;
use crate::execute::served::{Served, Step, Subcommand, done};
use crate::lane::state::LaneState;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::directory::ReplicaNode;
use crate::shared::state::{Running, Shared};

/// `PING [message]`.
pub fn ping(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    if connection.is_subscribed() && connection.session.version == Version::Resp2 {
        return pong_to_listener(state, id, args);
    }
    match args.from(1) {
        [] => done(state, id, |reply| reply.simple("PONG")),
        [_] => echo(state, id, args),
        _ => Err(CommandError::WrongArity("ping")),
    }
}

/// PING of a subscribed client in RESP2, which tells replies from messages by their first word.
fn pong_to_listener(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    if args.len() > 2 {
        return Err(CommandError::WrongArity("ping"));
    }
    done(state, id, |reply| {
        reply.array(2);
        reply.bulk(b"pong");
        reply.bulk(args.get(1).unwrap_or_default());
    })
}

/// `ECHO message`.
pub fn echo(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    done(state, id, |reply| match args.blob(1) {
        Some(blob) => reply.blob(blob),
        None => reply.bulk(&args[1]),
    })
}

/// `TIME`: Unix seconds and the microseconds within the second.
pub fn time(state: &mut LaneState, id: ConnectionId) -> Served {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    done(state, id, |reply| {
        reply.array(2);
        reply.bulk(itoa::Buffer::new().format(now.as_secs()).as_bytes());
        reply.bulk(itoa::Buffer::new().format(now.subsec_micros()).as_bytes());
    })
}

/// The options of SHUTDOWN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Begin,
    /// The server stops without waiting for other nodes.
    AtOnce,
    Abort,
}

/// Reads `SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [ABORT]`.
fn parse_shutdown(args: Args<'_>) -> Result<Ending, CommandError> {
    let has = |word| args.from(1).iter().any(|arg| parse::is(arg, word));
    let known = |arg: &&[u8]| {
        ["save", "nosave", "now", "force", "safe", "abort"].iter().any(|word| parse::is(arg, word))
    };
    let begins = ["save", "nosave", "now", "force", "safe"].iter().any(|word| has(word));
    if !args.from(1).iter().all(known) || (has("save") && has("nosave")) || (has("abort") && begins)
    {
        return Err(CommandError::Syntax);
    }
    Ok(match (has("abort"), has("now") && !has("safe")) {
        (true, _) => Ending::Abort,
        (false, true) => Ending::AtOnce,
        (false, false) => Ending::Begin,
    })
}

/// `SHUTDOWN`: every connection gets the replies that it is owed, then the process ends. No reply,
/// as in Redis. In a cluster the other nodes take over first, unless it is to be NOW.
pub fn shutdown(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let ending = parse_shutdown(args)?;
    if state.clients.connections.get(id).is_some_and(|connection| connection.session.is_relayed) {
        return Err(CommandError::Fixed(
            "ERR This connection is relayed to the primary, so SHUTDOWN would stop another node than \
             the one you connected to. Send it on a new connection",
        ));
    }
    let cluster_state = state.shared.cluster_state.as_ref();
    let hands_over = cluster_state.is_some_and(SharedClusterState::resigns);
    if ending == Ending::Abort {
        return Err(CommandError::Fixed(if hands_over {
            "ERR The shutdown cannot be aborted: other nodes are taking over."
        } else {
            "ERR No shutdown in progress."
        }));
    }
    choose_last_save(&state.shared, args)?;
    if let Some(connection) = state.clients.connections.get(id) {
        connection.awaits_last_save =
            state.config.live.append_only || state.shared.disk.saves_at_end(&state.config.live);
    }
    tracing::info!("A client requested a shutdown.");
    if ending == Ending::Begin && (hands_over || cluster_state.is_some_and(SharedClusterState::end))
    {
        // The client learns of the shutdown when its connection closes.
        if let Some(connection) = state.clients.connections.get(id) {
            connection.parked.add(Reason::Command);
        }
    } else {
        // It takes less than a second, and no command runs in that time.
        state.shared.set_running(Running::Draining);
        state.shared.ring_doorbells();
        state.drain(id);
    }
    Ok(Step::Done)
}

/// Notes whether to save. The save follows the last reply, so it can be refused only if an earlier one has failed.
fn choose_last_save(shared: &Shared, args: Args<'_>) -> Result<(), CommandError> {
    let has = |word| args.from(1).iter().any(|arg| parse::is(arg, word));
    let mut status = shared.disk.status();
    if let Some(reason) =
        status.problems.get(&Problem::Save).filter(|_| has("save") && !has("force"))
    {
        return Err(CommandError::Text(format!(
            "ERR Errors trying to SHUTDOWN. {reason} Repeat SAVE, or use NOSAVE or FORCE."
        )));
    }
    status.saves_at_end = (has("save") || has("nosave")).then(|| has("save"));
    Ok(())
}

/// `ROLE`: a primary with the nodes that hold its replicas, unless the server follows a Redis primary.
pub fn role(state: &mut LaneState, id: ConnectionId) -> Served {
    if let Some(import) = state.shared.disk.import(state.config.live.replica_of.as_ref()) {
        return super::replica::role(state, id, &import);
    }
    if state.shared.cluster_state.is_some() {
        return Ok(Step::Ask(Question::Report { histograms: false }, finish_role));
    }
    done(state, id, |reply| write_role(reply, &Changes::default(), &[]))
}

fn finish_role(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let lanes = reports(answers.by_lane);
    if let Some(report) = RoleReport::tell(state, answers.connection, &lanes) {
        return report.write_role(reply);
    }
    let directory = state.shared.cluster_state.as_ref().and_then(SharedClusterState::directory);
    let replica_nodes = directory.as_ref().map_or(&[][..], |it| &it.counts().replica_nodes);
    write_role(reply, &Changes::of(&lanes), replica_nodes);
}

fn write_role(reply: &mut RespReply<'_>, changes: &Changes, replica_nodes: &[ReplicaNode]) {
    let is_online =
        |replica_node: &&ReplicaNode| replica_node.in_sync && changes.reaches(replica_node.node);
    let online: Vec<&ReplicaNode> = replica_nodes.iter().filter(is_online).collect();
    reply.array(3);
    reply.bulk(b"master");
    reply.integer(changes.made as i64);
    reply.array(online.len());
    for ReplicaNode { node, host, port, .. } in online {
        reply.array(3);
        reply.bulk(host.as_bytes());
        reply.bulk(port.to_string().as_bytes());
        reply.bulk(changes.at(*node).to_string().as_bytes());
    }
}

pub const MODULE_SUBCOMMANDS: &[Subcommand] =
    &[("list", |state, id, _| done(state, id, |reply| reply.array(0)))];

/// `DEBUG`: refused, since its subcommands would hold a lane or crash the process.
pub fn debug(args: Args<'_>) -> Served {
    let name = quoted(&args[1]).to_ascii_uppercase();
    Err(CommandError::Text(format!("ERR DEBUG {name} is not supported")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_takes_the_words_of_redis() {
        let read = |words: &[&str]| {
            let mut args: Vec<&[u8]> = vec![b"shutdown"];
            args.extend(words.iter().map(|word| word.as_bytes()));
            parse_shutdown(Args::new(&args, &[])).map_err(|error| error.to_string())
        };
        for words in [&[][..], &["NOSAVE"], &["nosave", "FORCE"]] {
            assert_eq!(read(words), Ok(Ending::Begin), "{words:?}");
        }
        for words in [&["now", "force"][..], &["nosave", "NOW"]] {
            assert_eq!(read(words), Ok(Ending::AtOnce), "{words:?}");
        }
        assert_eq!(read(&["abort"]), Ok(Ending::Abort));
        for words in [&["foo"][..], &["save", "nosave"], &["abort", "now"]] {
            assert_eq!(read(words), Err("ERR syntax error".to_owned()), "{words:?}");
        }
        assert_eq!(read(&["save"]), Ok(Ending::Begin));
    }
}
