//! This module encodes the session of a connection that is relayed to the primary. It is the first frame on the relay,
//! and RESP follows it. `docs/cluster-formats.md` describes the format.

use ringlane_base::wire::{Malformed, Reader, Wire, write_bytes};
use ringlane_cluster_copies::Level;
use ringlane_resp::Version;

use crate::io::address::Address;
use crate::io::session::{ReplyMode, Session};

const FORMAT_VERSION: u8 = 1;
/// Ends the frame of a client that has sent `CLIENT IMPORT-SOURCE ON`. Only under protocol 3.
const IMPORTS: u8 = 1;
const REPLY_MODES: [ReplyMode; 3] = [ReplyMode::On, ReplyMode::Off, ReplyMode::Skip];

/// Returns the frame with everything that the client has declared about itself.
pub fn frame_of(session: &Session) -> Vec<u8> {
    let out = &mut vec![FORMAT_VERSION];
    for address in [session.peer, session.local] {
        let text = (!address.is_unix()).then(|| address.to_string());
        text.as_ref().map(String::as_bytes).write(out);
    }
    session.database.write(out);
    (session.version == Version::Resp3).write(out);
    (session.reply_mode as u8).write(out);
    (session.requested_level as u8).write(out);
    let Session { traces, no_evict, knows_single, read_only, .. } = *session;
    for flag in [traces.used, traces.updated, no_evict, knows_single, read_only] {
        flag.write(out);
    }
    for text in [&session.name, &session.library_name, &session.library_version] {
        text.as_slice().write(out);
    }
    if traces.imports {
        out.push(IMPORTS);
    }
    let mut frame = Vec::new();
    write_bytes(out, &mut frame);
    frame
}

/// Reads the content of such a frame into a new session, which keeps its addresses if the client has none.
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
    let Session { traces, no_evict, knows_single, read_only, .. } = session;
    for flag in [&mut traces.used, &mut traces.updated, no_evict, knows_single, read_only] {
        *flag = Wire::read(from)?;
    }
    for text in [&mut session.name, &mut session.library_name, &mut session.library_version] {
        *text = <&[u8]>::read(from)?.to_vec();
    }
    session.traces.imports = from.passes(IMPORTS);
    (session.authenticated, session.is_relayed) = (true, true);
    from.end()
}

fn one_of<T: Copy>(all: &[T], from: &mut Reader<'_>) -> Result<T, Malformed> {
    all.get(usize::from(u8::read(from)?)).copied().ok_or(Malformed::Meaningless)
}

/// Decodes a session, and checks that it can be relayed again unchanged.
#[cfg(any(test, fuzzing))]
pub fn check_round_trip(bytes: &[u8]) {
    let again = |bytes: &[u8]| {
        let mut session =
            Session::new(1, super::session::PortKind::Main, Address::LOCAL, Address::LOCAL, 0);
        restore(bytes, &mut session).map(|()| frame_of(&session).split_off(4))
    };
    if let Ok(encoded) = again(bytes) {
        assert_eq!(again(&encoded), Ok(encoded));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::session::PortKind;

    #[test]
    fn a_session_survives_a_round_trip_and_a_truncated_one_is_refused() {
        let new = |peer| Session::new(1, PortKind::Main, peer, Address::NOWHERE, 0);
        let mut session = new("[::1]:7".parse().unwrap());
        (session.version, session.requested_level) = (Version::Resp3, Level::Strong);
        (session.reply_mode, session.name) = (ReplyMode::Skip, b"name".to_vec());
        let (frame, mut restored) = (frame_of(&session), new(Address::LOCAL));
        assert_eq!(restore(&frame[4..], &mut restored), Ok(()));
        assert_eq!(frame_of(&restored), frame);
        assert!((4..frame.len()).all(|end| restore(&frame[4..end], &mut restored).is_err()));
        assert_eq!(restore(&[2], &mut restored), Err(Malformed::OtherFormatVersion(2)));
    }
}
