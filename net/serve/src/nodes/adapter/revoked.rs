//! After the users have changed, this file checks the requests that peers still owe. A forbidden read is withdrawn and
//! answered with an error. Anything else may have taken effect, so the reply to the change waits for its end instead.

use ringlane_base::LaneId;
use ringlane_command::{Access, Flags};
use ringlane_io::clock;
use ringlane_message::waits::Unblock;

use super::refuse_work;
use crate::access::waiting;
use crate::lane::state::LaneState;
use crate::nodes::sent::RequestId;
use crate::nodes::wire::PeerMessage;
use crate::nodes::work::Work;

/// Reviews requests for the time of one slice. Returns true if some are left.
pub fn review_sent(state: &mut LaneState) -> bool {
    let (begun, epoch) = (clock::ticks(), state.clients.logins.epoch());
    if let Some(nodes) = &state.cluster.nodes
        && nodes.sent_review.needs_pass(epoch, nodes.transport.peers())
    {
        // The mailer may hold requests that the former users have permitted.
        state.flush_to_peers();
        let Some(nodes) = &mut state.cluster.nodes else { return false };
        nodes.sent_review.begin_pass(epoch, nodes.transport.peers());
    }
    while let Some((peer, id)) =
        state.cluster.nodes.as_mut().and_then(|it| it.sent_review.take_next())
    {
        review(state, peer, id);
        if clock::ticks().wrapping_sub(begun) > state.config.slice_ticks() {
            return true;
        }
    }
    false
}

fn review(state: &mut LaneState, peer: LaneId, id: RequestId) -> Option<()> {
    let sent = state.cluster.nodes.as_ref()?.transport.peers().get(peer)?.in_flight.requests();
    let (parcel, &request) = sent.get(id)?;
    let forbidden =
        waiting::judge(&state.store, &state.config, &state.shared, state.lane, parcel, &request)?;
    let (spec, nodes) = (request.spec, state.cluster.nodes.as_mut()?);
    if spec.runs_script() {
        // The peer knows the user of a script.
        return None;
    }
    // `access::review` unblocks a blocking command.
    if spec.access != Access::Read || spec.flags.contains(Flags::BLOCKING) {
        nodes.sent_review.await_reply((peer, id));
        return None;
    }
    let parcel = nodes.transport.peers_mut().get_mut(peer)?.in_flight.withdraw(id)?;
    nodes.transport.send_now(peer, &PeerMessage::Unblock { id, how: Unblock::Gone });
    let error = waiting::report(state, state.lane, &request, forbidden);
    refuse_work(state, Work::Request(parcel), &error);
    Some(())
}
