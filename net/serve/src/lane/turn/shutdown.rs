//! This module is a lane's part of a shutdown. No more commands begin, also on connections that arrive from other lanes,
//! and each connection closes once its replies have been sent. The last save waits for the commands that have begun.

use std::sync::atomic::Ordering;

use ringlane_io::listeners::Listener;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::Settling;

use super::Lane;
use crate::clients::settling::{self, Progress, Purpose};
use crate::shared::state::Running;

/// After this time, a connection whose command is still running is closed without its reply. The last save waits longer.
pub(super) const SHUTDOWN_SETTLING_MS_MAX: u64 = 9000;

pub(super) struct Shutdown(Settling);

impl Lane {
    pub(super) fn is_draining(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Runs with each tick. Returns true if it has more to do at once.
    pub(super) fn drain_if_requested(&mut self) -> bool {
        self.state.shared.running() == Running::Draining && self.drain_all()
    }

    pub(super) fn drain_all(&mut self) -> bool {
        let Shutdown(mut wait) = self.shutdown.take().unwrap_or_else(|| self.begin_shutdown());
        let progress = settling::advance(&mut self.state, &mut wait, Purpose::Shutdown);
        self.shutdown = Some(Shutdown(wait));
        if progress == Progress::Done {
            self.state.storage.disk.note_last_write();
        }
        if self.state.clients.connections.is_empty()
            && self.state.exchange.mailer.is_empty()
            && self.ring.channels().is_flushed()
            && self.state.cluster.nodes.as_ref().is_none_or(|it| it.has_flushed_messages())
        {
            let line = &self.state.shared.lines[self.state.lane.index()];
            line.drained.store(true, Ordering::Release);
        }
        progress == Progress::More
    }

    fn begin_shutdown(&mut self) -> Shutdown {
        self.listeners.listeners.iter().for_each(Listener::stop);
        self.end_connections(|connection| connection.upstream.is_some());
        let local = self.state.clients.connections.iter().filter(|it| it.upstream.is_none());
        let ids: Vec<ConnectionId> = local.map(|connection| connection.id).collect();
        for id in ids {
            self.state.drain(id);
        }
        Shutdown(Settling::until(self.state.store.now().steady.plus(SHUTDOWN_SETTLING_MS_MAX)))
    }
}
