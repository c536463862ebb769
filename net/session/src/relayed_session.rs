//! This module encodes the session of a connection that is relayed to the primary. It is the first frame on the relay,
//! and RESP follows it. `docs/cluster-formats.md` describes the format.

use ringlane_access::UserId;
use ringlane_base::LaneId;
use ringlane_base::wire::{Malformed, Reader, Wire, bytes_of, read_whole, write_bytes, write_text};
use ringlane_cluster_copies::Level;
use ringlane_io::address::Address;
use ringlane_resp::{Version, write_command};

use crate::proxy::{Sender, SpeaksFor};
use crate::session::{Claim, PortRole, RelayingReplica, ReplyMode, Session};

const FORMAT_VERSION: u8 = 1;
/// Replaces the format version if the relay is a trunk. Only under protocol 4.
const TRUNK: u8 = 2;
/// Marks a client that has sent `CLIENT IMPORT-SOURCE ON`.
const IMPORTS: u8 = 1;
/// Precedes the client's user.
const LOGIN: u8 = 2;
/// Precedes the node at whose role port the client has connected. Only under protocol 4.
const REPLICA: u8 = 3;
const RUN_ID_BYTES: usize = 40;
/// The name of the request with which the relay of a proxy names the sender of the next commands. It has no reply.
const SENDER: &[u8] = b"relay sender";
const REPLY_MODES: [ReplyMode; 3] = [ReplyMode::On, ReplyMode::Off, ReplyMode::Skip];

/// Returns the frame with everything that the client has declared about itself. `login` is its user and the version
/// of the users.
pub fn frame_of(session: &Session, login: Option<(UserId, u64)>) -> Vec<u8> {
    let out = &mut vec![FORMAT_VERSION];
    for address in [session.peer, session.local] {
        let text = (!address.is_unix()).then(|| address.to_string());
        text.as_ref().map(String::as_bytes).write(out);
    }
    session.database.write(out);
    (session.version == Version::Resp3).write(out);
    (session.reply_mode as u8).write(out);
    (session.requested_level as u8).write(out);
    let Session { access_options, no_evict, knows_single, read_only, .. } = *session;
    for flag in [
        access_options.marks_used,
        access_options.records_write_time,
        no_evict,
        knows_single,
        read_only,
    ] {
        flag.write(out);
    }
    for text in [&session.name, &session.library_name, &session.library_version] {
        text.as_slice().write(out);
    }
    if access_options.is_importing {
        out.push(IMPORTS);
    }
    if let Some((user, version)) = login {
        out.push(LOGIN);
        (user.get(), version).write(out);
        (session.is_tls, session.relay_secret).write(out);
    }
    if let Some(replica) = &session.relaying_replica {
        out.push(REPLICA);
        replica.node.write(out);
        write_text(&replica.run_id, out);
    }
    let mut frame = Vec::new();
    write_bytes(out, &mut frame);
    frame
}

/// Splits bytes that begin with a frame from `frame_of` into the frame's content and the rest.
pub fn split(bytes: &[u8]) -> (&[u8], &[u8]) {
    let from = &mut Reader::new(bytes);
    let content = from.bytes(usize::MAX).expect("this node has written the frame");
    (content, &bytes[bytes.len() - from.left()..])
}

/// Returns the frame that a lane sends instead of a session, to make a relay its trunk.
pub fn trunk_frame(lane: LaneId) -> Vec<u8> {
    let mut frame = Vec::new();
    write_bytes(&bytes_of(&(TRUNK, lane)), &mut frame);
    frame
}

/// Returns the lane that has opened a trunk, or None if the content of the frame is anything else.
pub fn trunk_lane(bytes: &[u8]) -> Option<LaneId> {
    read_whole::<(u8, LaneId)>(bytes).ok().filter(|(kind, _)| *kind == TRUNK).map(|(_, lane)| lane)
}

/// Reads the content of a session's frame into a new session, which keeps its addresses if the client has none.
///
/// # Errors
/// The frame is malformed, and the session must not be served.
pub fn restore(bytes: &[u8], session: &mut Session) -> Result<(), Malformed> {
    let from = &mut Reader::new(bytes);
    match u8::read(from)? {
        FORMAT_VERSION => {}
        other => return Err(Malformed::OtherFormatVersion(other)),
    }
    for address in [&mut session.peer, &mut session.local] {
        if let Some(text) = Option::<&[u8]>::read(from)? {
            *address = String::from_utf8_lossy(text)
                .parse::<Address>()
                .map_err(|_| Malformed::Meaningless)?;
        }
    }
    session.database = Wire::read(from)?;
    session.version = if bool::read(from)? { Version::Resp3 } else { Version::Resp2 };
    session.reply_mode = one_of(&REPLY_MODES, from)?;
    session.requested_level = one_of(&Level::ALL, from)?;
    session.level = session.requested_level;
    let Session { access_options, no_evict, knows_single, read_only, .. } = session;
    for flag in [
        &mut access_options.marks_used,
        &mut access_options.records_write_time,
        no_evict,
        knows_single,
        read_only,
    ] {
        *flag = Wire::read(from)?;
    }
    for text in [&mut session.name, &mut session.library_name, &mut session.library_version] {
        *text = <&[u8]>::read(from)?.to_vec();
    }
    session.access_options.is_importing = from.passes(IMPORTS);
    let (mut id, mut version) = (UserId::DEFAULT, None);
    if from.passes(LOGIN) {
        (id, version) = (read_user(from)?, Some(u64::read(from)?));
        (session.is_tls, session.relay_secret) = Wire::read(from)?;
    }
    if from.passes(REPLICA) {
        let replica = RelayingReplica { node: Wire::read(from)?, run_id: from.text(RUN_ID_BYTES)? };
        session.relaying_replica = Some(Box::new(replica));
        session.port_role = Some(PortRole::Replica);
    }
    session.set_claim(Claim::User { id, version });
    session.is_relayed = true;
    from.end()
}

/// Writes the request that names a sender. The secret distinguishes it from the commands of HTTP clients in the same
/// stream.
pub fn write_sender(secret: u64, sender: Sender, users_version: u64, stream: &mut Vec<u8>) {
    let out = &mut Vec::new();
    secret.write(out);
    (sender.user.get(), users_version).write(out);
    (sender.is_composed, sender.client.to_string().as_bytes()).write(out);
    write_command(stream, &[SENDER, out]);
}

/// Applies a request from `write_sender`. Returns false, and changes nothing, for any other command.
pub fn restore_sender(words: &[&[u8]], session: &mut Session) -> bool {
    let (&[SENDER, bytes], Some(secret), true) = (words, session.relay_secret, session.is_relayed)
    else {
        return false;
    };
    let Ok((sender, version)) = read_sender(&mut Reader::new(bytes), secret) else { return false };
    session.speaks_for = Some(SpeaksFor::fixed(sender));
    session.set_claim(Claim::User { id: sender.user, version: Some(version) });
    true
}

fn read_sender(from: &mut Reader<'_>, secret: u64) -> Result<(Sender, u64), Malformed> {
    if u64::read(from)? != secret {
        return Err(Malformed::Meaningless);
    }
    let (user, version) = (read_user(from)?, u64::read(from)?);
    let (is_composed, client) = <(bool, &[u8])>::read(from)?;
    let client = String::from_utf8_lossy(client).parse().map_err(|_| Malformed::Meaningless)?;
    from.end().map(|()| (Sender { client, user, is_composed }, version))
}

fn read_user(from: &mut Reader<'_>) -> Result<UserId, Malformed> {
    UserId::new(u64::read(from)?).ok_or(Malformed::Meaningless)
}

fn one_of<T: Copy>(all: &[T], from: &mut Reader<'_>) -> Result<T, Malformed> {
    all.get(usize::from(u8::read(from)?)).copied().ok_or(Malformed::Meaningless)
}

/// Decodes a session, and checks that it can be relayed again unchanged.
#[cfg(any(test, fuzzing, feature = "testing"))]
pub fn check_round_trip(bytes: &[u8]) {
    let again = |bytes: &[u8]| {
        let mut session = Session::new(
            1,
            ringlane_io::listeners::PortKind::Main,
            Address::LOCAL,
            Address::LOCAL,
            0,
        );
        restore(bytes, &mut session).map(|()| {
            let Some(&Claim::User { id, version }) = session.claim.as_deref() else {
                panic!("it names no user")
            };
            frame_of(&session, version.map(|version| (id, version))).split_off(4)
        })
    };
    if let Ok(encoded) = again(bytes) {
        assert_eq!(again(&encoded), Ok(encoded));
    }
}

#[cfg(test)]
mod tests {
    use ringlane_io::listeners::PortKind;

    use super::*;

    #[test]
    fn a_session_survives_a_round_trip_and_a_truncated_one_is_refused() {
        let new = |peer| Session::new(1, PortKind::Main, peer, Address::NOWHERE, 0);
        let mut session = new("[::1]:7".parse().unwrap());
        (session.version, session.requested_level) = (Version::Resp3, Level::Strong);
        (session.reply_mode, session.name) = (ReplyMode::Skip, b"name".to_vec());
        let (frame, mut restored) = (frame_of(&session, None), new(Address::LOCAL));
        assert_eq!(restore(&frame[4..], &mut restored), Ok(()));
        assert_eq!(frame_of(&restored, None), frame);
        assert!((4..frame.len()).all(|end| restore(&frame[4..end], &mut restored).is_err()));
        assert_eq!(restore(&[2], &mut restored), Err(Malformed::OtherFormatVersion(2)));
    }

    #[test]
    fn a_client_of_a_role_port_stays_at_a_replica() {
        let new = || Session::new(1, PortKind::Main, Address::LOCAL, Address::LOCAL, 0);
        let (mut session, mut relayed) = (new(), new());
        let node = ringlane_cluster_core::NodeId(7);
        session.relaying_replica =
            Some(Box::new(RelayingReplica { node, run_id: "a".repeat(RUN_ID_BYTES) }));
        restore(&frame_of(&session, Some((UserId::DEFAULT, 3)))[4..], &mut relayed).unwrap();
        assert!(relayed.is_of_replica());
        assert_eq!(relayed.relaying_replica, session.relaying_replica);
    }

    #[test]
    fn only_the_relay_of_a_proxy_can_name_a_sender() {
        let new = || Session::new(1, PortKind::Main, Address::LOCAL, Address::LOCAL, 0);
        let (mut proxy, mut relayed) = (new(), new());
        (proxy.is_tls, proxy.relay_secret) = (true, Some(7));
        restore(&frame_of(&proxy, Some((UserId::DEFAULT, 3)))[4..], &mut relayed).unwrap();
        assert!(relayed.is_tls && !relayed.is_logged_in());
        let sender = Sender {
            client: "10.0.0.1:9".parse().unwrap(),
            user: UserId::of(b"ada"),
            is_composed: true,
        };
        let send = |secret, session: &mut Session| {
            let mut stream = Vec::new();
            write_sender(secret, sender, 4, &mut stream);
            let argument = stream.splitn(5, |byte| *byte == b'\n').last().unwrap();
            restore_sender(&[SENDER, argument.strip_suffix(b"\r\n").unwrap()], session)
        };
        assert!(!send(7, &mut new()) && !send(7, &mut proxy) && !send(8, &mut relayed));
        assert_eq!(relayed.awaited_users(), 3);
        assert!(send(7, &mut relayed));
        assert_eq!((relayed.awaited_users(), relayed.client()), (4, sender.client.into()));
    }
}
