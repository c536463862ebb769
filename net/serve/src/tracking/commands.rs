//! This module holds the handlers of CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_command::{Args, CommandError, Reply};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Question};
use ringlane_session::reply::RespReply;
use ringlane_tracking::{Options, Redirect, Tracking};

use crate::clients::connection::Phase;
use crate::execute::served::{Served, Step, done, finish_ok, ok};
use crate::lane::state::LaneState;
use crate::memory::client_memory::reserve_for_client;

/// The approximate memory of a prefix on its client's lane, and on each lane.
const PREFIX_BYTES: usize = 512;
const PREFIX_BYTES_PER_LANE: usize = 160;

const NO_SUCH_CLIENT: CommandError =
    CommandError::Fixed("ERR The client ID you want redirect to does not exist");

/// The main port also serves the keys of other nodes, which a node does not know before it has joined.
const LANE_PORTS_ONLY: CommandError = CommandError::Fixed(
    "ERR CLIENT TRACKING is not available on the main port until this node has joined its cluster and all nodes \
     have been upgraded. Until then, use a cluster client, which connects to \
     the lane ports that CLUSTER SLOTS lists.",
);

/// `CLIENT TRACKING ON|OFF …`. Replies once every lane knows the prefixes and has looked for the target of REDIRECT.
pub fn tracking(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let Some(options) = Options::parse(args)? else {
        state.stop_tracking(id);
        return ok(state, id);
    };
    let connection = state.clients.connections.get(id).expect("its command is running");
    if state.cluster.nodes.as_ref().is_some_and(|nodes| !nodes.speaks(3))
        && connection.session.port_kind != PortKind::Lane
    {
        return Err(LANE_PORTS_ONLY);
    }
    if let Some(tracking) = &connection.tracking {
        tracking.check_change(&options)?;
    }
    let held = connection.tracking.as_ref().map_or(0, |it| it.prefixes().len());
    let each = PREFIX_BYTES + PREFIX_BYTES_PER_LANE * state.shared.lanes();
    let bytes = options.prefixes.iter().map(|prefix| each + 3 * prefix.len()).sum();
    let _reservation = reserve_for_client(state, bytes, held * each)?;
    // Prefixes are announced before the lanes are asked. Notes keep their order, so a lane that answers knows them.
    if let Some(client) = options.redirect {
        state.announce_prefixes(&options.prefixes, true);
        return Ok(Step::Ask(Question::FindClient(client), finish_redirected));
    }
    let has_prefixes = !options.prefixes.is_empty();
    state.start_tracking(id, options, None);
    if has_prefixes { Ok(Step::Ask(Question::FindClient(0), finish_ok)) } else { ok(state, id) }
}

fn finish_redirected(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let slices: Vec<&[u8]> = answers.args.iter().map(Vec::as_slice).collect();
    let options = Options::parse(Args::new(&slices, &[]));
    let options = options.ok().flatten().expect("the same arguments were parsed before");
    let mut found = None;
    // The answers are in the order of the lanes.
    for (lane, answer) in answers.by_lane.into_iter().enumerate() {
        if let Some(connection) = answer.client() {
            let client = options.redirect.unwrap_or(0);
            found = Some(Redirect { client, lane: LaneId(lane as u16), connection });
        }
    }
    // Withdraw the earlier announcement, because `start_tracking` makes its own.
    state.announce_prefixes(&options.prefixes, false);
    if found.is_none() {
        return reply.error(&NO_SUCH_CLIENT);
    }
    state.start_tracking(answers.connection, options, found);
    reply.simple("OK");
}

/// Finds the connection of a client on this lane, and pins it to the lane.
pub fn find_client(state: &mut LaneState, client: u64) -> Answer {
    let found = state.clients.connections.of_client(client).filter(|it| it.phase == Phase::Open);
    Answer::Client(found.map(|connection| {
        connection.is_redirect_target = true;
        if !state.cluster.is_spread && !connection.replies.orders_invalidations() {
            connection.replies.order_invalidations();
            connection.replies.end_command(connection.blocked.map(|(place, _)| place));
            connection.mark_dirty(&mut state.clients.dirty);
        }
        connection.id
    }))
}

/// `CLIENT CACHING YES|NO`.
pub fn caching(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    const NOT_TRACKING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking \
        mode with OPTIN or OPTOUT mode enabled";
    let connection = state.clients.connections.get(id).expect("its command is running");
    let Some(tracking) = connection.tracking.as_mut() else {
        return Err(CommandError::Fixed(NOT_TRACKING));
    };
    tracking.set_caching(&args[2])?;
    ok(state, id)
}

/// Returns the redirect as GETREDIR and CLIENT LIST show it: a client ID, 0 for none, or -1 if tracking is off.
pub fn redirect_id(tracking: Option<&Tracking>) -> i64 {
    tracking.map_or(-1, |tracking| tracking.redirect().map_or(0, |it| it.client as i64))
}

/// `CLIENT GETREDIR`.
pub fn get_redirect(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    let redirect = redirect_id(connection.tracking.as_deref());
    done(state, id, |reply| reply.integer(redirect))
}

/// `CLIENT TRACKINGINFO`.
pub fn info(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    let tracking = connection.tracking.as_deref();
    let redirect = redirect_id(tracking);
    let flags = tracking.map_or_else(|| vec!["off"], Tracking::flags);
    let prefixes: Vec<Bytes> = tracking.into_iter().flat_map(Tracking::prefixes).cloned().collect();
    done(state, id, |reply| {
        reply.map(3);
        reply.bulk(b"flags");
        reply.set(flags.len());
        for flag in flags {
            reply.bulk(flag.as_bytes());
        }
        reply.bulk(b"redirect");
        reply.integer(redirect);
        reply.bulk(b"prefixes");
        reply.array(prefixes.len());
        for prefix in &prefixes {
            reply.bulk(prefix);
        }
    })
}
