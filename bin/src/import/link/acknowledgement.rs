//! This module chooses the offset that is acknowledged to a source.
//!
//! FAILOVER hands over to the first replica whose offset equals the source's, and an import cannot take over. So it
//! acknowledges one byte more than it has applied. No command is that short, so the offsets are never equal, and WAIT
//! still counts the import exactly when the target has the write.
//!
//! A source that shuts down sends GETACK, and then waits for equal offsets. An acknowledgement cannot be taken back, so
//! the bytes of the last GETACK are held back until more follows or the source has said whether it is shutting down.

use std::time::{Duration, Instant};

/// How long nothing must follow a GETACK before the source is asked whether it is shutting down.
const PAUSE_MIN: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Acknowledgement {
    /// It is None until the target has a complete copy.
    applied: Option<i64>,
    offset: i64,
    /// When a GETACK was applied whose bytes are held back.
    asked_at: Option<Instant>,
}

impl Acknowledgement {
    /// The target has everything up to `applied`. The last `question_bytes` of that are a GETACK.
    pub fn set_applied(&mut self, applied: i64, question_bytes: u64) {
        self.applied = Some(applied);
        self.offset = applied.saturating_sub_unsigned(question_bytes).saturating_add(1);
        self.asked_at = (question_bytes > 0).then(Instant::now);
    }

    pub fn applied(&self) -> Option<i64> {
        self.applied
    }

    pub fn offset(&self) -> i64 {
        self.offset
    }

    /// Returns the applied offset, once, if the stream has paused after a GETACK.
    pub fn take_pause(&mut self) -> Option<i64> {
        self.asked_at.take_if(|at| at.elapsed() >= PAUSE_MIN).and(self.applied)
    }

    /// Releases the bytes that were held back at this pause, unless the stream has continued.
    pub fn release(&mut self, paused_at: i64, is_shutting_down: bool) {
        if self.applied == Some(paused_at) {
            self.offset = paused_at.saturating_add(i64::from(!is_shutting_down));
        }
    }
}
