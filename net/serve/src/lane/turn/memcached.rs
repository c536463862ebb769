//! This module runs the translators of memcached's clients. `tls.rs` calls it after it has decrypted input and before
//! it encrypts output, so the rest of the lane sees an ordinary RESP connection.

use std::sync::Arc;
use std::time::Duration;

use ringlane_base::{LaneId, LogLimit, Millis};
use ringlane_command::{renames, table};
use ringlane_io::ring::ConnectionId;
use ringlane_memcached::{Flush, Host, Keyspace, Options, Translator};
use ringlane_resp::{BLOB_BYTES_MIN, write_command};
use ringlane_session::Session;
use ringlane_settings::LiveSettings;
use ringlane_store::{Classes, Policy, Store};

use super::Lane;
use crate::access::{check, login};
use crate::clients::connection::Phase;
use crate::nodes::state::Nodes;
use crate::shared::delayed_flush::DelayedFlush;
use crate::shared::state::Shared;

/// The library name that CLIENT LIST shows for a memcached client.
const LIBRARY_NAME: &[u8] = b"memcached";

/// The cost of a translated byte in a turn's byte budget, where a byte of a long value costs 1.
const TRANSLATION_COST: usize = 4;

/// The state that a lane keeps for all its translators.
pub(super) struct Translation {
    options: Options,
    /// Holds the result of one call of a translator.
    scratch: Vec<u8>,
    failed_reads_log: LogLimit<Millis, 1, 60_000>,
}

impl Default for Translation {
    fn default() -> Self {
        let options = Options {
            item_bytes_max: 0,
            keyspace: Keyspace::Whole,
            connections_max: 0,
            memory_bytes_max: 0,
            evicts: true,
            refusable_bytes_min: usize::MAX,
            has_logins: true,
            is_upgraded: false,
        };
        Self { options, scratch: Vec::new(), failed_reads_log: LogLimit::new() }
    }
}

impl Translation {
    /// Brings the options up to date.
    pub(super) fn follow(&mut self, live: &LiveSettings, classes: &Classes, nodes: Option<&Nodes>) {
        self.options.is_upgraded = nodes.is_none_or(|it| it.speaks(6));
        self.options.connections_max = live.maxclients;
        self.options.memory_bytes_max = live.maxmemory.unwrap_or(0);
        self.options.evicts = live.policy != Policy::NoEviction;
        self.options.refusable_bytes_min =
            if self.options.evicts { usize::MAX } else { BLOB_BYTES_MIN };
        let Options { item_bytes_max, keyspace, has_logins, .. } = &mut self.options;
        *item_bytes_max = live.memcached_item_bytes_max.min(live.proto_max_bulk_bytes);
        *has_logins = live.users.iter().len() > 1 || !login::is_open(live);
        let Some(wanted) = &live.memcached_class else { return *keyspace = Keyspace::Whole };
        match (classes.named(wanted.as_bytes()), &*keyspace) {
            (Some(class), Keyspace::Class { name, prefix })
                if name == wanted && prefix == class.prefix().as_bytes() => {}
            (Some(class), _) => {
                *keyspace = Keyspace::Class { name: wanted.clone(), prefix: class.prefix().into() };
            }
            (None, _) => {
                let cause = format!("memcached-class names '{wanted}', but there is no such class");
                if !matches!(keyspace, Keyspace::Unavailable(known) if *known == cause) {
                    tracing::warn!("Requests at the memcached port fail: {cause}.");
                }
                *keyspace = Keyspace::Unavailable(cause);
            }
        }
    }

    #[cold]
    pub(super) fn log_failed_reads(&mut self, now: Millis) {
        if self.failed_reads_log.admits(now) {
            tracing::warn!(
                "A read of several keys at the memcached port has reported keys as missing that could not be read, for \
                 example for lack of a primary or of replicas. The metric memcached_failed_reads counts them."
            );
        }
    }

    pub(super) fn requests(&mut self, translator: &mut Translator, received: &[u8]) -> &[u8] {
        self.scratch.clear();
        translator.translate_requests(received, &self.options, &mut self.scratch);
        &self.scratch
    }

    /// Translates the output of a session that has a translator, and acts on a `flush_all` that it answers.
    pub(super) fn replies(
        &mut self,
        session: &mut Session,
        resp: &[u8],
        shared: &Arc<Shared>,
        store: &Store,
        lane: LaneId,
    ) -> &[u8] {
        self.scratch.clear();
        let Some(mut translator) = session.translator.take() else { return &self.scratch };
        let flush_words = || permitted_flush(&self.options.keyspace, session, store.classes());
        let host = Host {
            options: &self.options,
            statistics: &shared.memcached_counts,
            lane: lane.index(),
            unix_seconds: store.now().wall.0 / 1000,
            may_flush: &|| flush_words().is_some(),
        };
        translator.translate_replies(resp, &host, &mut self.scratch);
        match translator.take_flush() {
            None => {}
            Some(Flush::Done) => drop(shared.delayed_flush.cancel()),
            Some(Flush::Delayed(seconds)) => {
                if let (Some(words), Some(user)) = (flush_words(), &session.user) {
                    let mut command = Vec::new();
                    write_command(&mut command, &words);
                    DelayedFlush::schedule(
                        shared,
                        Duration::from_secs(seconds),
                        user.id(),
                        command,
                    );
                }
            }
        }
        session.translator = Some(translator);
        &self.scratch
    }
}

/// Returns the command for `flush_all`, if it is enabled and the session may run it.
#[cold]
fn permitted_flush<'a>(
    keyspace: &'a Keyspace,
    session: &Session,
    classes: &Classes,
) -> Option<Vec<&'a [u8]>> {
    let (name, mut words) = keyspace.flush_command()?;
    words.insert(0, renames::current_name(name)?.as_bytes());
    let spec = table::resolve(&words).ok()?;
    check::permits(session, spec, &words, classes).then_some(words)
}

impl Lane {
    /// Gives a new client of a memcached port its translator.
    pub(super) fn begin_translation(&mut self, id: ConnectionId) {
        login::refresh(&mut self.state, id);
        let session = &mut self.state.clients.connections.running(id).session;
        let needs_login = !session.authenticated && !login::is_open(&self.state.config.live);
        session.translator = Some(Box::new(Translator::new(needs_login)));
        session.library_name = LIBRARY_NAME.to_vec();
    }

    /// Translates more of the input that a translator has buffered, if the translator can continue and `turn_bytes` is
    /// not used up.
    #[inline(never)]
    pub(super) fn resume_translation(&mut self, id: ConnectionId, turn_bytes: &mut usize) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        let can_resume = connection.session.translator.as_ref().is_some_and(|it| it.can_resume());
        if !can_resume || connection.phase != Phase::Open {
            return;
        }
        if *turn_bytes == 0 {
            return self.state.clients.resume.push(id);
        }
        *turn_bytes = turn_bytes.saturating_sub(TRANSLATION_COST * self.decode(id, None));
        self.state.clients.count_input(id);
        self.state.mark_ready(id);
    }
}
