//! This module finds out why a source sends nothing. An idle source pings only every ten seconds, so silence alone proves
//! nothing, and the source is asked on a second connection.

use std::time::{Duration, Instant};

use ringlane_client::Error;

use super::super::info_number;
use super::super::stall::{OnStall, STALL_AFTER, Stall};
use super::Request;

/// The shortest time between two questions to a silent source.
const QUESTION_INTERVAL: Duration = Duration::from_secs(5);
/// A source that prepares a copy sends a newline every second.
const NEWLINE_GAP_MAX: Duration = Duration::from_secs(3);

const NOT_BEGUN: &str = "the source has not begun its copy; it first waits for its \
    repl-diskless-sync-delay, and for the end of any save or rewrite";
const SAVING: &str =
    "the source is still writing its copy to its disk, and will send it afterwards";
const UNREACHABLE: &str = "the source is silent, and does not answer a new connection either; it may be \
    frozen, busy with a long command, or cut off";
const STUCK: &str = "the source answers new connections, but what it has to send does not arrive; check \
    its log, and any proxy or firewall in between";

pub struct Silence {
    heard_at: Instant,
    /// When something other than newlines last arrived.
    progressed_at: Instant,
    /// Whether the source has answered PSYNC.
    is_answered: bool,
    asked_at: Option<Instant>,
    /// It is reported at the next check, unless the source has sent something meanwhile.
    suspicion: Option<&'static str>,
    stall: Stall,
}

impl Silence {
    pub fn new(on_stall: OnStall, began: Instant) -> Self {
        Self {
            heard_at: Instant::now(),
            progressed_at: began,
            is_answered: false,
            asked_at: None,
            suspicion: None,
            stall: Stall::new(on_stall),
        }
    }

    pub fn is_answered(&self) -> bool {
        self.is_answered
    }

    pub fn duration(&self) -> Duration {
        self.heard_at.elapsed()
    }

    pub fn hear(&mut self, bytes: &[u8]) {
        self.heard_at = Instant::now();
        if bytes.iter().any(|byte| *byte != b'\n') {
            (self.progressed_at, self.is_answered, self.suspicion) = (self.heard_at, true, None);
            self.stall.set(None);
        }
    }

    /// Is called while the import waits for the source. `applied` is None until the copy is complete.
    pub fn check(&mut self, request: &Request, applied: Option<i64>) {
        self.stall.set(self.suspicion);
        if self.progressed_at.elapsed() < STALL_AFTER {
            return;
        }
        if applied.is_none() && self.duration() < NEWLINE_GAP_MAX {
            self.suspicion = Some(if self.is_answered { SAVING } else { NOT_BEGUN });
        } else if self.asked_at.is_none_or(|at| at.elapsed() >= QUESTION_INTERVAL) {
            self.asked_at = Some(Instant::now());
            self.suspicion = match request.ask("replication") {
                Ok(info) => (applied.is_none()
                    || info_number(&info, "master_repl_offset") > applied)
                    .then_some(STUCK),
                Err(Error::Refused(_)) => applied.is_none().then_some(STUCK),
                Err(Error::Io(_) | Error::Malformed | Error::Unexpected) => Some(UNREACHABLE),
            };
        }
    }
}
