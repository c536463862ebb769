//! This module holds the tracking state of one connection: which of its reads are tracked, which invalidations it gets,
//! and how they are encoded or redirected.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringlane_access::User;
use ringlane_base::LaneId;
use ringlane_command::spec::Group;
use ringlane_command::{Access, CommandError, CommandSpec, Flags, Reply, parse};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::Mark;
use ringlane_message::flow::Flow;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::{Changed, Note, Sweep, cost_of_redirected};
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;

use crate::options::{Mode, Options};
use crate::queue::Invalidation;

/// The channel on which RESP2 clients receive redirected invalidations.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// The state of a connection that has turned tracking on.
#[derive(Debug, Default)]
pub struct Tracking {
    mode: Mode,
    noloop: bool,
    /// The client has sent `CLIENT CACHING`, which applies to the next command.
    caching: bool,
    redirect: Option<Redirect>,
    /// The target of the redirect is gone.
    broken: bool,
    prefixes: BTreeSet<Bytes>,
    /// The last sweep that the client was notified of.
    swept: Option<Sweep>,
}

/// An invalidation that a client is to get.
#[derive(Debug, PartialEq, Eq)]
pub struct Push {
    /// None stands for all keys.
    pub keys: Option<Vec<Bytes>>,
}

/// The connection that gets a client's invalidations instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub client: u64,
    pub lane: LaneId,
    pub connection: ConnectionId,
}

impl Tracking {
    /// Checks that the client may switch to these options without turning tracking off first.
    pub fn check_change(&self, options: &Options) -> Result<(), CommandError> {
        options.check_change(self.mode, &self.prefixes)
    }

    /// Applies options, and returns the prefixes that are new.
    pub fn configure(&mut self, options: Options, redirect: Option<Redirect>) -> Vec<Bytes> {
        self.mode = options.mode;
        self.noloop = options.noloop;
        self.redirect = redirect;
        self.broken = false;
        options.prefixes.into_iter().filter(|prefix| self.prefixes.insert(prefix.clone())).collect()
    }

    /// Applies the argument of `CLIENT CACHING`.
    pub fn set_caching(&mut self, word: &[u8]) -> Result<(), CommandError> {
        let refusal = match (self.mode, word) {
            (Mode::OptIn, word) if parse::is(word, "yes") => None,
            (Mode::OptOut, word) if parse::is(word, "no") => None,
            (_, word) if parse::is(word, "yes") => {
                Some("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
            }
            (_, word) if parse::is(word, "no") => {
                Some("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
            }
            _ => return Err(CommandError::Syntax),
        };
        if let Some(refusal) = refusal {
            return Err(CommandError::Fixed(refusal));
        }
        self.caching = true;
        Ok(())
    }

    /// Decides how the connection's next command is tracked. The command may be one that a transaction queues.
    pub fn mark(
        &mut self,
        connection: ConnectionId,
        spec: &CommandSpec,
        in_transaction: bool,
    ) -> Mark {
        let wanted = match self.mode {
            Mode::Always => true,
            Mode::OptIn => self.caching,
            Mode::OptOut => !self.caching,
            Mode::Broadcast => false,
        };
        // CLIENT CACHING applies to the next command, or to a whole transaction.
        self.caching &= spec.flags.contains(Flags::KEEPS_CACHING)
            || (in_transaction && !spec.flags.contains(Flags::ENDS_MULTI));
        // A script may read any key that it names.
        let reads = spec.access == Access::Read || spec.group == Group::Scripting;
        let remember = wanted && reads;
        Mark { connection, remember, noloop: self.noloop, number: None }
    }

    /// Returns the part of an invalidation that concerns this client, which is the connection `me`. The client may have
    /// changed its mode since the invalidation was queued. Every lane reports a sweep, but the client gets it once.
    /// `user` is the client's user.
    pub fn accept(
        &mut self,
        me: (LaneId, ConnectionId),
        invalidation: &Invalidation,
        user: Option<&User>,
    ) -> Option<Push> {
        let changed = match invalidation {
            Invalidation::Read(changed) if !self.is_broadcast() => changed,
            Invalidation::Prefixed(changed) if self.is_broadcast() => changed,
            Invalidation::Read(_) | Invalidation::Prefixed(_) => return None,
            Invalidation::All(sweep) => {
                let is_known = sweep.is_some() && *sweep <= self.swept;
                self.swept = self.swept.max(*sweep);
                return (!is_known).then_some(Push { keys: None });
            }
        };
        let wanted = changed.iter().filter(|changed| !self.noloop || changed.writer != Some(me));
        // In the other modes, the client has read the keys.
        let user = user.filter(|user| self.is_broadcast() && !user.reads_all_keys());
        let mut keys = Vec::new();
        for Changed { key, database, .. } in wanted {
            match (user, database) {
                (Some(user), Some(database)) if !user.may_see(key, *database) => {}
                (Some(user), None) if !user.may_see_anywhere(key) => {}
                // The key may have changed only in databases that are closed to the user.
                (Some(_), None) => return Some(Push { keys: None }),
                (None, _) | (Some(_), Some(_)) => keys.push(key.clone()),
            }
        }
        (!keys.is_empty()).then_some(Push { keys: Some(keys) })
    }

    /// Marks the redirect as broken, and returns the push that reports this to a RESP3 client.
    pub fn break_redirect(&mut self, version: Version) -> Option<ReplyBuffer> {
        let redirect = self.redirect?;
        self.broken = true;
        (version == Version::Resp3).then(|| {
            let mut out = ReplyBuffer::default();
            let reply = &mut RespReply::new(&mut out, version);
            reply.push_header(2);
            reply.bulk(b"tracking-redir-broken");
            reply.integer(redirect.client as i64);
            out
        })
    }

    pub fn redirect(&self) -> Option<Redirect> {
        self.redirect
    }

    pub fn is_redirect_broken(&self) -> bool {
        self.broken
    }

    pub fn is_broadcast(&self) -> bool {
        self.mode == Mode::Broadcast
    }

    pub fn prefixes(&self) -> &BTreeSet<Bytes> {
        &self.prefixes
    }

    /// Keeps `count` prefixes, and returns the others.
    pub fn take_prefixes_beyond(&mut self, count: usize) -> BTreeSet<Bytes> {
        let kept = std::iter::from_fn(|| self.prefixes.pop_first()).take(count).collect();
        std::mem::replace(&mut self.prefixes, kept)
    }

    /// Returns the flags for `CLIENT TRACKINGINFO`.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec!["on"];
        match (self.mode, self.caching) {
            (Mode::Always, _) => {}
            (Mode::Broadcast, _) => flags.push("bcast"),
            (Mode::OptIn, false) => flags.push("optin"),
            (Mode::OptIn, true) => flags.extend(["optin", "caching-yes"]),
            (Mode::OptOut, false) => flags.push("optout"),
            (Mode::OptOut, true) => flags.extend(["optout", "caching-no"]),
        }
        if self.noloop {
            flags.push("noloop");
        }
        if self.broken {
            flags.push("broken_redirect");
        }
        flags
    }
}

impl Redirect {
    /// Sends the keys for the client `of` to the target's lane. A lane that has fallen behind gets a flush instead.
    pub fn forward(
        self,
        of: ConnectionId,
        keys: Option<Vec<Bytes>>,
        flow: &mut Flow,
        mailer: &mut Mailer,
    ) {
        let to = self.connection;
        let is_sent = keys.is_some_and(|keys| {
            let cost = cost_of_redirected(&keys);
            flow.try_send(self.lane, Note::Redirect { to, of, keys: Some(keys) }, cost, mailer)
        });
        if !is_sent {
            mailer.post_note(self.lane, Note::Redirect { to, of, keys: None });
        }
    }
}

/// Encodes an invalidation of these keys, or of all keys for None.
pub fn encode_invalidation(version: Version, keys: Option<&[Bytes]>) -> ReplyBuffer {
    let mut out = ReplyBuffer::default();
    let reply = &mut RespReply::new(&mut out, version);
    match version {
        Version::Resp3 => {
            reply.push_header(2);
            reply.bulk(b"invalidate");
        }
        Version::Resp2 => {
            reply.push_header(3);
            reply.bulk(b"message");
            reply.bulk(CHANNEL);
        }
    }
    match keys {
        None => reply.null(),
        Some(keys) => {
            reply.array(keys.len());
            for key in keys {
                reply.bulk(key);
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use ringlane_message::flow::IN_TRANSIT_BYTES_MAX;
    use ringlane_message::testing::{bytes, id, notes};

    use super::*;

    #[test]
    fn invalidations_are_encoded_as_in_redis() {
        let text = |version, keys: Option<&[Bytes]>| {
            String::from_utf8(encode_invalidation(version, keys).bytes).expect("text")
        };
        let channel = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n";
        let push = ">2\r\n$10\r\ninvalidate\r\n";
        let keys = [Bytes::from_static(b"k"), Bytes::from_static(b"lm")];
        let named = "*2\r\n$1\r\nk\r\n$2\r\nlm\r\n";
        assert_eq!(text(Version::Resp3, Some(&keys)), format!("{push}{named}"));
        assert_eq!(text(Version::Resp3, None), format!("{push}_\r\n"));
        assert_eq!(text(Version::Resp2, Some(&keys)), format!("{channel}{named}"));
        assert_eq!(text(Version::Resp2, None), format!("{channel}$-1\r\n"));
    }

    #[test]
    fn a_sweep_is_accepted_once_and_any_other_flush_always() {
        let mut client = Tracking::default();
        let accepted =
            [Some(Sweep(2)), Some(Sweep(2)), None, Some(Sweep(1)), Some(Sweep(3))].map(|sweep| {
                client.accept((LaneId(0), id(1)), &Invalidation::All(sweep), None).is_some()
            });
        assert_eq!(accepted, [true, false, true, false, true]);
    }

    #[test]
    fn a_noloop_broadcast_client_gets_only_the_prefixed_changes_of_others() {
        let mut client = Tracking { mode: Mode::Broadcast, noloop: true, ..Tracking::default() };
        let me = (LaneId(0), id(1));
        let changed = [("own", Some(me)), ("other", None)].map(|(key, writer)| Changed {
            key: bytes(key),
            writer,
            database: None,
        });
        assert_eq!(client.accept(me, &Invalidation::Read(changed.clone().into()), None), None);
        let push = client.accept(me, &Invalidation::Prefixed(changed.into()), None);
        assert_eq!(push, Some(Push { keys: Some(vec![bytes("other")]) }));
    }

    #[test]
    fn a_redirect_to_a_lane_that_is_behind_becomes_a_flush() {
        let (mut flow, mut mailer) = (Flow::new(LaneId(0), 2), Mailer::new(LaneId(0), 2));
        flow.sent(LaneId(1), IN_TRANSIT_BYTES_MAX.get());
        let redirect = Redirect { client: 7, lane: LaneId(1), connection: id(2) };
        for _ in 0..2 {
            redirect.forward(id(1), Some(vec![bytes("k")]), &mut flow, &mut mailer);
        }
        assert!(matches!(
            notes(&mut mailer, 1)[..],
            [Note::Redirect { keys: Some(_), .. }, Note::Redirect { keys: None, .. }]
        ));
    }
}
