//! This module implements the commands that choose what a connection's reads must see: CLIENT READS, TOKEN and AFTER. A
//! standalone server accepts them, and keeps every promise because it answers all reads itself.

use ringlane_base::number;
use ringlane_cluster_copies::fresh::{Reader, Reads, Token};
use ringlane_command::{Args, CommandError, Reply, parse};
use ringlane_io::ring::ConnectionId;
use ringlane_settings::{LiveSettings, READS_LAG_MS_MAX};

use crate::execute::served::{Served, done, ok, session};
use crate::lane::state::LaneState;

const NO_KIND: CommandError =
    CommandError::Fixed("ERR the kind of reads must be primary, fallback, replica or causal");
const NO_LAG: CommandError =
    CommandError::Fixed("ERR MAXLAG must be between 1 and 3600000 milliseconds");
const NO_TOKEN: CommandError =
    CommandError::Fixed("ERR invalid token: pass one that CLIENT TOKEN has returned");

fn kind(word: &[u8]) -> Option<Reads> {
    let named = Reads::ALL.into_iter().find(|reads| parse::is(word, reads.name()));
    named.or(parse::is(word, "copy").then_some(Reads::Replica))
}

/// How a new connection reads.
pub fn default_reader(live: &LiveSettings) -> Reader {
    Reader::new(kind(live.default_reads.as_bytes()).unwrap_or_default(), live.reads_lag_ms_max)
}

/// `CLIENT READS [PRIMARY | FALLBACK | REPLICA [MAXLAG ms] | CAUSAL [MAXLAG ms]]`.
pub fn reads(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let [word, options @ ..] = args.from(2) else {
        let name = session(state, id).reader.reads().name();
        return done(state, id, |reply| reply.bulk(name.as_bytes()));
    };
    let reads = kind(word).ok_or(NO_KIND)?;
    let lag_ms_max = match options {
        [] => state.config.live.reads_lag_ms_max,
        [name, lag] if !reads.prefers_primary() && parse::is(name, "maxlag") => {
            number::parse_integer(lag)
                .filter(|it| (1..=READS_LAG_MS_MAX).contains(it))
                .ok_or(NO_LAG)? as u32
        }
        _ => return Err(CommandError::Syntax),
    };
    let session = session(state, id);
    session.reader.choose(reads, lag_ms_max);
    if !options.is_empty() {
        session.reader.promise_lag();
    }
    // Each HTTP request that has tokens sends them after this command.
    if session.speaks_for.is_some() {
        session.reader.release_tokens();
    }
    ok(state, id)
}

/// `CLIENT TOKEN`.
pub fn token(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let is_owed =
        state.clients.connections.get(id).is_some_and(|it| it.replies.places_waiting() > 0);
    let token = Token::new(process(state), is_owed, state.cluster.replica_reads.freshness());
    done(state, id, |reply| reply.bulk(token.to_string().as_bytes()))
}

/// `CLIENT AFTER token`.
pub fn after(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let (token, process) = (Token::parse(&args[2]).ok_or(NO_TOKEN)?, process(state));
    if let Some(connection) = state.clients.connections.get(id) {
        connection.session.reader.read_after(
            token,
            process,
            state.cluster.replica_reads.freshness(),
        );
    }
    ok(state, id)
}

/// A random number that is new with each start of the server.
fn process(state: &LaneState) -> u64 {
    let digits = state.shared.run_id.get(..16);
    digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).unwrap_or_default()
}
