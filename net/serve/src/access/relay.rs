//! This module tells the primary who a relayed client is, so that the primary can check its commands.

use std::hash::{BuildHasher, RandomState};

use ringlane_access::{User, UserId};
use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;
use ringlane_session::proxy::{Sender, SpeaksFor};
use ringlane_session::relayed_session::{frame_of, write_sender};
use ringlane_session::{RelayingReplica, Session};
use ringlane_settings::Settings;

use crate::access::login;
use crate::lane::state::LaneState;
use crate::shared::cluster_state::SharedClusterState;

const NO_READ_ONLY_RELAY: CommandError = CommandError::Fixed(
    "ERR Until all nodes are upgraded, the role port of a replica cannot relay commands to the primary",
);

/// Returns the bytes that open a client's relay. None means that it may not be relayed, and its connection is closing.
pub fn begin(state: &mut LaneState, id: ConnectionId) -> Option<Vec<u8>> {
    login::refresh(state, id);
    let session = &mut state.clients.connections.get(id)?.session;
    let Some(user) = session.user.clone().filter(|_| session.is_logged_in()) else {
        state.drain(id);
        return None;
    };
    if session.port_role.is_some() {
        // A primary of an earlier protocol would run the client's writes.
        let directory = state.shared.cluster_state.as_ref().and_then(SharedClusterState::directory);
        let Some(directory) = directory.filter(|it| it.published.table.speaks(4)) else {
            state.refuse(id, &NO_READ_ONLY_RELAY);
            state.drain(id);
            return None;
        };
        let (node, run_id) = (directory.published.me.node, state.shared.run_id.clone());
        session.relaying_replica = Some(Box::new(RelayingReplica { node, run_id }));
    }
    let version = state.config.live.users.version().max(user.created_version());
    let sender = session.speaks_for.as_ref().and_then(SpeaksFor::sender);
    // The keys of this hash come from the operating system, so no client can predict it.
    session.relay_secret = sender.map(|_| RandomState::new().hash_one(session.id));
    let mut bytes = frame_of(session, Some((user.id(), version)));
    if let Some((sender, secret)) = sender.zip(session.relay_secret) {
        write_sender(secret, Sender { user: user.id(), ..sender }, version, &mut bytes);
    }
    Some(bytes)
}

/// Returns the bytes that must precede a relayed client's next input, or None if that input may not be forwarded.
pub fn preamble(session: &Session, settings: &Settings) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(sender) = session.speaks_for.as_ref().and_then(SpeaksFor::take_new) {
        let users = &settings.live().users;
        if let Some(secret) = session.relay_secret {
            write_sender(secret, sender, users.version(), &mut bytes);
        } else if !needs_no_check(users.by_id(sender.user)?) {
            return None;
        }
    }
    Some(bytes)
}

fn needs_no_check(user: &User) -> bool {
    user.id() == UserId::DEFAULT && user.is_unrestricted()
}
