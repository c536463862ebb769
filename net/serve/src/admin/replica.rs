//! This module implements the commands for moving in from a running Redis. The program runs the import as a client.

use ringlane_command::{Args, CommandError, CommandSpec, Reply, parse};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::Question;
use ringlane_persistence::{ImportLink, ImportStatus};

use crate::disk::waits::{Awaited, WaitingCommand};
use crate::execute::refusals::REPLICAS;
use crate::execute::served::{Served, Step, done, finish_ok, ok, session};
use crate::lane::state::LaneState;

const INVALID_HOST: CommandError = CommandError::Fixed("ERR Invalid master host");

/// `REPLICAOF host port` and `REPLICAOF NO ONE`. The latter answers when all that has arrived is applied.
pub fn replica_of(
    state: &mut LaneState,
    id: ConnectionId,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Served {
    if state.cluster.nodes.is_some() {
        let name = spec.name.to_ascii_uppercase();
        return Err(CommandError::Text(format!(
            "ERR {name} is not supported: {REPLICAS}. To move in from Redis, use `ringlane import --follow`"
        )));
    }
    if parse::is(&args[1], "no") && parse::is(&args[2], "one") {
        state.config.settings.set_replica_of(None).map_err(|_| INVALID_HOST)?;
        if !state.storage.disk.is_replica() && state.config.live.replica_of.is_none() {
            return ok(state, id);
        }
        state.refresh_settings();
        state.begin_blocking(id, state.lane);
        let sequence = state
            .clients
            .connections
            .get(id)
            .expect("its command is running")
            .replies
            .reserve_place();
        let command = WaitingCommand {
            connection: id,
            sequence,
            awaited: Awaited::EndOfImport,
            deadline: None,
        };
        state.storage.disk.waits().add_command(command);
        return Ok(Step::Done);
    }
    let host = str::from_utf8(&args[1]).map_err(|_| INVALID_HOST)?;
    let port =
        parse::integer(&args[2]).ok().and_then(|it| u16::try_from(it).ok()).filter(|it| *it > 0);
    let primary =
        Some((host.to_owned(), port.ok_or(CommandError::Fixed("ERR Invalid master port"))?));
    if state.config.live.replica_of == primary {
        return done(state, id, |reply| reply.simple("OK Already connected to specified master"));
    }
    state.config.settings.set_replica_of(primary).map_err(|_| INVALID_HOST)?;
    Ok(Step::Ask(Question::Refresh, finish_ok))
}

/// `ROLE` during an import.
pub fn role(state: &mut LaneState, id: ConnectionId, import: &ImportStatus) -> Served {
    done(state, id, |reply| {
        reply.array(5);
        reply.bulk(b"slave");
        reply.bulk(import.host.as_bytes());
        reply.integer(import.port.into());
        reply.bulk(match import.link {
            ImportLink::Connecting => b"connecting",
            ImportLink::Syncing => b"sync",
            ImportLink::Up => b"connected",
            ImportLink::Failed => b"none",
        });
        reply.integer(import.offset);
    })
}

/// `REPLCONF`, with the options that `redis-cli --rdb` sends.
pub fn replconf(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    if args.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    for option in args.from(1).iter().step_by(2) {
        if parse::is(option, "listening-port") {
            // A replica would ignore the error, and then ask for one snapshot after another.
            state.drain(id);
            return Err(CommandError::Fixed(
                "ERR Ringlane cannot be the primary of a Redis replica",
            ));
        }
        if !["capa", "rdb-only", "version"].iter().any(|known| parse::is(option, known)) {
            return Err(CommandError::Fixed(
                "ERR Unrecognized REPLCONF option: only capa, rdb-only and version are supported",
            ));
        }
    }
    ok(state, id)
}

/// `CLIENT IMPORT-SOURCE ON|OFF`.
pub fn import_source(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let is_on = parse::is(&args[2], "on");
    if !is_on && !parse::is(&args[2], "off") {
        return Err(CommandError::Syntax);
    }
    if is_on && !state.config.live.import_mode {
        return Err(CommandError::Fixed("ERR Server is not in import mode"));
    }
    session(state, id).access_options.is_importing = is_on;
    ok(state, id)
}
