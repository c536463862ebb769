//! The translator of one connection. It keeps the input that cannot be translated yet.

use crate::pending::Pending;
use crate::replies::Replies;
use crate::requests::{Requests, Step};
use crate::{CALL_BYTES_MAX, Host, Options, SPARE_BYTES_MAX};

/// An accepted `flush_all`. As in memcached, it replaces any earlier one that is still waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    Done,
    /// The host must run `Keyspace::flush_command` after this many seconds.
    Delayed(u64),
}

#[derive(Debug)]
pub struct Translator {
    requests: Requests,
    pending: Pending,
    replies: Replies,
    /// The bytes from `kept_start` on have not been translated.
    kept: Vec<u8>,
    kept_start: usize,
    /// They are only a part of a line or a header.
    needs_input: bool,
}

impl Translator {
    /// With `needs_login`, requests are refused until a login has succeeded.
    pub fn new(needs_login: bool) -> Self {
        Self {
            requests: Requests::new(needs_login),
            pending: Pending::default(),
            replies: Replies::default(),
            kept: Vec::new(),
            kept_start: 0,
            needs_input: false,
        }
    }

    /// Appends the commands for the kept and the received bytes to `resp`, and keeps what it cannot translate yet. The
    /// last command may be incomplete, because a value is passed on as it arrives.
    pub fn translate_requests(&mut self, received: &[u8], options: &Options, resp: &mut Vec<u8>) {
        if self.kept.is_empty() {
            let used = self.translate(received, options, resp);
            self.kept.extend_from_slice(&received[used..]);
            return;
        }
        let mut kept = std::mem::take(&mut self.kept);
        kept.extend_from_slice(received);
        self.kept_start += self.translate(&kept[self.kept_start..], options, resp);
        if self.kept_start > kept.len() / 2 {
            kept.drain(..std::mem::take(&mut self.kept_start));
            kept.shrink_to(SPARE_BYTES_MAX.max(2 * kept.len()));
        }
        self.kept = kept;
    }

    /// Whether `translate_requests` should be called even without new bytes.
    pub fn can_resume(&self) -> bool {
        (self.requests.has_own_work() || !(self.kept.is_empty() || self.needs_input))
            && !self.awaits_replies()
    }

    /// Whether commands will follow even if the client sends nothing more.
    pub fn has_untranslated(&self) -> bool {
        self.can_resume()
            || (self.requests.has_own_work() || self.waiting_bytes() > 0) && self.has_unanswered()
    }

    /// The length of the kept input. The caller limits it, but must allow `LINE_BYTES_MAX`.
    pub fn waiting_bytes(&self) -> usize {
        self.kept.len() - self.kept_start
    }

    /// Appends memcached's replies for any piece of the RESP2 output to `out`.
    pub fn translate_replies(&mut self, resp: &[u8], host: &Host<'_>, out: &mut Vec<u8>) {
        self.replies.is_binary = self.requests.is_binary();
        self.replies.translate(resp, &mut self.pending, host, out);
        self.pending.tidy();
        if self.pending.is_empty() {
            self.requests.note_outcome(self.replies.last_outcome);
        }
        if let Some(is_accepted) = self.replies.login.take() {
            self.requests.end_login(is_accepted);
        }
        if self.replies.is_finished {
            self.requests.close();
            self.replies.listing = None;
        }
    }

    /// Whether a translated request still waits for its reply.
    pub fn has_unanswered(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether one of those has `noreply`, or is quiet.
    pub fn has_unanswered_noreply(&self) -> bool {
        self.pending.has_quiet()
    }

    /// Whether one of those may be a deletion.
    pub fn has_unanswered_deletion(&self) -> bool {
        self.pending.has_deletion()
    }

    /// Whether the connection must close once its output has left.
    pub fn is_finished(&self) -> bool {
        self.replies.is_finished
    }

    /// Returns and resets the number of keys in reads of many keys whose errors were reported as misses.
    pub fn take_failed_reads(&mut self) -> u64 {
        std::mem::take(&mut self.replies.failed_reads)
    }

    /// Returns the last `flush_all` that has been answered since the previous call.
    pub fn take_flush(&mut self) -> Option<Flush> {
        self.replies.flush.take()
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.kept.capacity()
            + self.requests.memory_bytes()
            + self.pending.memory_bytes()
            + self.replies.memory_bytes()
    }

    fn awaits_replies(&self) -> bool {
        match &self.replies.listing {
            Some(listing) if !listing.has_keys() => !self.pending.is_empty(),
            _ => self.requests.awaits_replies(&self.pending),
        }
    }

    /// Returns how many bytes it has used.
    fn translate(&mut self, input: &[u8], options: &Options, resp: &mut Vec<u8>) -> usize {
        let (mut used, resp_end) = (0, resp.len() + CALL_BYTES_MAX);
        self.needs_input = false;
        while (used < input.len().min(CALL_BYTES_MAX) || self.requests.has_own_work())
            && resp.len() < resp_end
            && !self.awaits_replies()
        {
            let (requests, pending) = (&mut self.requests, &mut self.pending);
            let mut step =
                Step { requests, pending, listing: &mut self.replies.listing, options, resp };
            let Some(bytes) = step.run(&input[used..]) else {
                self.needs_input = true;
                break;
            };
            used += bytes;
        }
        used
    }
}
