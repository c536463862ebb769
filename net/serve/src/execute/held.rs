//! This module stores the commands that `CLIENT PAUSE` holds back.

use std::collections::VecDeque;

use bytes::Bytes;
use indexmap::IndexMap;
use ringlane_command::{CommandSpec, RoutedKey};
use ringlane_io::ring::ConnectionId;

use crate::execute::call::Target;

/// A command that is held back, either by a pause or behind a formerly paused command of its connection that has not
/// finished.
#[derive(Clone)]
pub struct HeldCommand {
    pub connection: ConnectionId,
    pub spec: &'static CommandSpec,
    pub target: Target,
    pub routed: Option<RoutedKey>,
    pub args: Vec<Bytes>,
}

/// A pause, with the commands that it holds on this lane.
#[derive(Default)]
pub struct Pause {
    pub(super) writes_only: bool,
    /// Held commands by connection, in order. A connection has several only if they were planned
    /// together before the pause.
    pub(super) held: IndexMap<ConnectionId, Vec<HeldCommand>>,
}

/// Commands whose pause is over, and that have not run yet.
#[derive(Default)]
pub struct Unpaused(pub(super) VecDeque<(ConnectionId, Vec<HeldCommand>)>);

impl Unpaused {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
