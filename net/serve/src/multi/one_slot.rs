//! This module runs a bulk command atomically if all its keys are in one slot. The command is split into parts of a few
//! keys, which are sent as one transaction to the slot's owner on any node. The owner runs it like any long
//! transaction: in slices, while it holds the slot, and as one change for the replicas and the journal.

use ringlane_command::caching::check_write;
use ringlane_command::{Args, CommandError, Merge, RoutedKey};
use ringlane_hooks::threshold::Threshold;
use ringlane_message::exec_options::Slices;
use ringlane_message::merge::Merged;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_session::reply::RespReply;
use ringlane_store::Store;

use crate::multi::bulk_commands::{BulkCommand, SLICE_BYTES_MAX, Stage};

/// The number of keys per part, except for the last. A part also ends once its arguments reach `PART_BYTES`.
const PART_KEYS: Threshold = Threshold::new(16, 3);
const PART_BYTES: usize = 32 << 10;
/// The minimum number of keys per part. The reply to a part with one key would not be an array.
const PART_KEYS_MIN: usize = 2;
/// The number of parts that one slice creates, or whose replies it merges.
const PARTS_PER_SLICE: Threshold = Threshold::new(64, 2);

/// The limits on the reply to an atomic MGET, which is held in memory as a whole and crosses a link in one frame.
/// Beyond them, the keys are read one by one. The second limit applies if values may be cold or compressed, because the
/// reply cannot share their memory with the store.
const REPLY_BYTES_MAX: usize = 256 << 20;
const DECODED_REPLY_BYTES_MAX: usize = 4 << 20;

/// Whether a part has to be refused, because the `reply_bytes` of the earlier parts exceed the limit.
#[inline]
pub fn exceeds_reply_limit(request: &Request, reply_bytes: usize, store: &Store) -> bool {
    reply_bytes > DECODED_REPLY_BYTES_MAX
        && request.spec.merge == Merge::Ordered
        && request.is_part_in_slot()
        && (store.encodes_values() || reply_bytes > REPLY_BYTES_MAX)
}

/// Refuses the command if any part writes to a class that has exceeded its share of memory. This is checked first,
/// because no part may be refused once one has run.
pub(super) fn check_classes(parts: &Parcel, store: &Store) -> Result<(), CommandError> {
    if store.write_policy().full_classes.is_empty() {
        return Ok(());
    }
    parts.requests.iter().try_for_each(|request| {
        let mut words = Slices::new();
        parts.slices(request, &mut words);
        check_write(store, request.spec, Args::new(&words, &[]), request.database)
    })
}

impl BulkCommand {
    /// Appends the next parts. Returns true once all keys have been packed.
    pub(super) fn pack(&mut self, parts: &mut Parcel, store: &Store) -> bool {
        let bytes_before = parts.request_bytes();
        for _ in 0..PARTS_PER_SLICE.get() {
            if self.next == self.keys()
                || parts.request_bytes() - bytes_before > SLICE_BYTES_MAX.get()
            {
                break;
            }
            let end = self.end_of_part();
            let (mut words, mut blobs) = (Vec::new(), Vec::new());
            (self.next..end).for_each(|number| self.add_arguments(number, &mut words, &mut blobs));
            let key = store.key(self.options.database, words[0]);
            let routed = Some(RoutedKey::new(1, key.slot, key.hash));
            let return_to = ReturnTo::Part { gather: 0, part: 0 };
            let request = Request::new(return_to, self.spec, routed, self.options);
            parts.push(request.sent_by(self.connection), &words, &blobs);
            self.next = end;
        }
        self.next == self.keys()
    }

    fn end_of_part(&self) -> usize {
        let end = self.slice_of(PART_KEYS.get(), PART_BYTES).end.max(self.next + PART_KEYS_MIN);
        if end + PART_KEYS_MIN > self.keys() { self.keys() } else { end }
    }

    /// Handles the answered parts, or the error of the whole transaction.
    pub(super) fn take_outcome(&mut self, outcome: Result<Box<Parcel>, &CommandError>) {
        let is_read = !self.spec.may_replicate();
        self.next = 0;
        self.stage = match outcome {
            // The reply is too long to be held at once, so the keys are read one by one.
            Ok(parts) if is_read && has_refusal_for_memory(&parts) => Stage::Running,
            Ok(parts) => {
                let is_array = self.spec.merge == Merge::Ordered;
                let merge = if is_array { Merge::BroadcastJoin } else { self.spec.merge };
                self.reply.clear();
                self.merged =
                    Merged::begin(merge, self.keys(), self.options.version, &mut self.reply);
                Stage::Merging(parts)
            }
            Err(error) => {
                self.reply.clear();
                RespReply::new(&mut self.reply, self.options.version).error_line(error);
                Stage::Answered
            }
        };
    }

    /// Merges the next replies. Returns whether the command's reply is complete.
    pub(super) fn merge(&mut self, parts: &Parcel) -> bool {
        let bytes_before = self.reply.bytes.len();
        for (_, stretch) in parts.answers[self.next..].iter().take(PARTS_PER_SLICE.get()) {
            self.merged.add(&parts.replies, *stretch, &mut self.reply);
            self.next += 1;
            if self.reply.bytes.len() > bytes_before + SLICE_BYTES_MAX.get() {
                break;
            }
        }
        let is_complete = self.next == parts.answers.len() || self.merged.is_refused();
        if is_complete {
            self.merged.finish(&mut self.reply);
        }
        is_complete
    }
}

fn has_refusal_for_memory(parts: &Parcel) -> bool {
    parts.answers.iter().any(|(_, stretch)| parts.replies.plain(*stretch).starts_with(b"-OOM "))
}
