//! This file holds what a lane knows about the writes of a key besides the latest, which is in the outbox. An earlier
//! write is sent if a client waits for it, or if the origin refuses all later ones. None of this is replicated.

use std::collections::VecDeque;

use bytes::Bytes;
use ringlane_base::Millis;
use ringlane_store::Stamp;

/// The most writes that are kept for one key.
const WRITES_MAX: usize = 64;

/// The memory of a kept write besides its encoding.
const OVERHEAD_BYTES: usize = 96;

/// How long a write is retried while its origin refuses it for a reason that may pass.
pub const REFUSED_MS_MAX: u64 = 5 * 60_000;

#[derive(Default)]
pub struct History {
    /// The stamp of the write in the outbox, which has replaced those below.
    latest: Stamp,
    /// Encoded `Undelivered`s, oldest first. The latest write is among them if a client waits for it.
    writes: VecDeque<(Stamp, Bytes)>,
    bytes: usize,
    /// The newest acknowledged write for which there was no room.
    left_out: Option<Stamp>,
    refused_since: Option<Millis>,
}

impl History {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Forgets everything unless the outbox holds the expected write. Another primary may have delivered newer ones.
    pub fn compare_with_outbox(&mut self, stamp: Stamp) {
        if self.latest != stamp {
            *self = Self { latest: stamp, ..Self::default() };
        }
    }

    /// Notes that a write has entered the outbox, in place of another or of none.
    pub fn note_write(&mut self, stamp: Stamp, replaced: Option<Stamp>) {
        self.compare_with_outbox(replaced.unwrap_or(stamp));
        (self.latest, self.refused_since) = (stamp, None);
    }

    /// Keeps a write, unless it is kept already. Returns the one that has had to make room for it.
    pub fn keep(&mut self, stamp: Stamp, write: Bytes) -> Option<Stamp> {
        if self.writes.back().is_some_and(|(last, _)| *last >= stamp) {
            return None;
        }
        let oldest = (self.writes.len() == WRITES_MAX).then(|| self.writes[0].0);
        if let Some(oldest) = oldest {
            self.forget(|it| it == oldest);
        }
        self.bytes += write.len() + OVERHEAD_BYTES;
        self.writes.push_back((stamp, write));
        oldest
    }

    /// Notes that there is no room for an acknowledged write, unless it is kept already.
    pub fn note_left_out(&mut self, stamp: Stamp) {
        if self.writes.iter().all(|(kept, _)| *kept != stamp) {
            self.left_out = self.left_out.max(Some(stamp));
        }
    }

    /// Returns true, once, if `fall_back` has had to pass a write that was left out.
    pub fn take_loss(&mut self) -> bool {
        let newest = self.writes.back().map(|(stamp, _)| *stamp);
        self.left_out.take_if(|it| Some(*it) > newest).is_some()
    }

    pub fn forget(&mut self, matches: impl Fn(Stamp) -> bool) {
        self.left_out.take_if(|it| matches(*it));
        self.writes.retain(|(stamp, write)| {
            let is_forgotten = matches(*stamp);
            self.bytes -= usize::from(is_forgotten) * (write.len() + OVERHEAD_BYTES);
            !is_forgotten
        });
    }

    pub fn writes(&self) -> impl DoubleEndedIterator<Item = &(Stamp, Bytes)> {
        self.writes.iter()
    }

    /// Returns the write that takes the place of the latest, which has been refused.
    pub fn fall_back(&mut self, refused: Stamp) -> Option<Bytes> {
        self.compare_with_outbox(refused);
        self.forget(|it| it >= refused);
        let (stamp, write) = self.writes.back()?;
        self.latest = *stamp;
        Some(write.clone())
    }

    /// Notes a refusal that may pass. Returns whether the write is to be retried.
    pub fn may_retry(&mut self, now: Millis) -> bool {
        now.since(*self.refused_since.get_or_insert(now)) < REFUSED_MS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replace(history: &mut History, old: u64, new: u64) {
        history.note_write(Stamp(new), Some(Stamp(old)));
        history.keep(Stamp(old), old.to_string().into());
    }

    #[test]
    fn refusals_fall_back_through_a_limited_number_of_writes() {
        let mut history = History::default();
        (1..100).for_each(|old| replace(&mut history, old, old + 1));
        for refused in (101 - WRITES_MAX as u64..=100).rev() {
            assert_eq!(history.fall_back(Stamp(refused)), Some((refused - 1).to_string().into()));
        }
        assert_eq!((history.fall_back(Stamp(100 - WRITES_MAX as u64)), history.bytes()), (None, 0));
    }

    #[test]
    fn nothing_falls_back_past_the_writes_of_another_primary() {
        let mut history = History::default();
        replace(&mut history, 1, 2);
        assert_eq!(history.fall_back(Stamp(3)), None);
        replace(&mut history, 3, 4);
        history.note_write(Stamp(6), None);
        assert_eq!(history.fall_back(Stamp(6)), None);
    }

    #[test]
    fn each_new_write_has_the_whole_time_for_retries() {
        let mut history = History::default();
        replace(&mut history, 1, 2);
        assert!(history.may_retry(Millis(0)) && history.may_retry(Millis(REFUSED_MS_MAX - 1)));
        assert!(!history.may_retry(Millis(REFUSED_MS_MAX)));
        replace(&mut history, 2, 3);
        assert!(history.may_retry(Millis(REFUSED_MS_MAX)));
    }
}
