//! This file holds back the reply to a change of users or settings until the change is in force, and answers other
//! nodes that wait for this one.

use ringlane_base::LaneId;
use ringlane_command::Reply;
use ringlane_resp::Version;

use crate::access::changes::waits::Wait;
use crate::access::review;
use crate::io::clock;
use crate::io::reply::RespReply;
use crate::io::reply_buffer::ReplyBuffer;
use crate::lane::state::LaneState;
use crate::message::ask::Question;
use crate::message::gather::{Gather, Kind, Recipient};
use crate::message::lane_message::LaneMessage;
use crate::message::returns::Finished;

/// Answers a command once what it has done is in force.
pub fn begin(state: &mut LaneState, to: Recipient, finished: Finished) {
    match finished {
        Finished::Written => {
            let reply = reply(finished);
            state.fill(to, &reply, reply.whole());
        }
        Finished::Changed { .. } | Finished::Unsaved(_) => {
            state.refresh_settings();
            let gather = hold(state, to, finished, state.shared.lanes());
            for lane in state.shared.lanes_except(state.lane) {
                let (part, question) = (lane.0.into(), Box::new(Question::ReviewClients));
                state.outbox.post(lane, LaneMessage::Ask { gather, part, question });
            }
            state.own_questions.push_back((gather, Box::new(Question::ReviewClients)));
        }
        Finished::Committed { version, .. } => {
            let peers = state.nodes.as_ref().map(|nodes| nodes.one_lane_each()).unwrap_or_default();
            let gather = hold(state, to, finished, peers.len() + 1);
            for peer in peers {
                state.outbox.post(peer, LaneMessage::AwaitUsers { gather, version });
            }
            on_await(state, state.lane, gather, version);
        }
    }
}

/// Answers the lane `from` once all lanes of this node enforce this version. A node that does not get the version in
/// time answers too, because it has lost its lease by then.
pub fn on_await(state: &mut LaneState, from: LaneId, gather: u32, version: u64) {
    let deadline =
        clock::since_boot().plus(state.nodes.as_ref().map_or(0, |nodes| nodes.wait_ms_max()));
    let wait = Wait { from, gather, version, deadline };
    if !state.user_waits.add(wait) {
        answer(state, wait);
    }
    end_waits(state);
}

/// Reports the version that this lane enforces, and ends waits. Returns whether there is more to do.
pub fn tick(state: &mut LaneState) -> bool {
    let version = state.live.users.version();
    let is_new = state
        .shared
        .cluster_state
        .as_ref()
        .is_some_and(|it| it.users().enforced_by(state.lane) != version);
    if is_new && review::slice(state) {
        return true;
    }
    if is_new
        && state.nodes.as_ref().is_none_or(|nodes| nodes.has_ended_forbidden(state.logins.epoch()))
        && let Some(cluster_state) = &state.shared.cluster_state
    {
        cluster_state.users().note_enforced(state.lane, version);
        if cluster_state.users().enforced_by_all() == version {
            state.shared.ring_doorbells();
        }
    }
    end_waits(state);
    false
}

fn end_waits(state: &mut LaneState) {
    if !state.user_waits.is_empty()
        && let Some(cluster_state) = &state.shared.cluster_state
    {
        for wait in state
            .user_waits
            .take_ended(cluster_state.users().enforced_by_all(), clock::since_boot())
        {
            answer(state, wait);
        }
    }
}

fn answer(state: &mut LaneState, Wait { from, gather, .. }: Wait) {
    if from == state.lane {
        state.on_awaited(gather, 0);
    } else {
        state.outbox.post(from, LaneMessage::Awaited { gather, replicas: 0 });
    }
}

/// Keeps the reply until this many lanes have answered.
fn hold(state: &mut LaneState, to: Recipient, finished: Finished, remaining: usize) -> u32 {
    state.gathers.insert(Gather {
        to,
        version: Version::Resp2,
        remaining,
        kind: Kind::Told(reply(finished)),
    })
}

/// A number or a simple string, which are the same in both protocols.
fn reply(finished: Finished) -> ReplyBuffer {
    let mut out = ReplyBuffer::default();
    let mut reply = RespReply::new(&mut out, Version::Resp2);
    match finished {
        Finished::Changed { count: Some(count) }
        | Finished::Committed { count: Some(count), .. } => reply.integer(count as i64),
        Finished::Unsaved(text) => reply.simple(text),
        Finished::Written | Finished::Changed { .. } | Finished::Committed { .. } => {
            reply.simple("OK");
        }
    }
    out
}
