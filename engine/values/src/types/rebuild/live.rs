//! This module sends a collection to a replica in parts, while clients keep changing it. The receiver applies those
//! changes to its partial copy as far as it can, and the next part corrects any resulting errors.
//!
//! - A hash, set or sorted set needs no correction.
//! - For a list, the sender tracks how long a prefix of the receiver's copy is still correct. The next part removes
//!   everything after that prefix, and continues from there.
//! - For a stream, the copy's last id is set to the maximum between two parts. The copy then rejects newly added
//!   entries, which would otherwise arrive before older ones. A later part sends them.
//!
//! Each part is enlarged by the number of bytes that clients have appended since the previous one, so the copy always
//! catches up with them.

use ringlane_base::wire::{Reader, Wire};

use super::{BEGINNING, Progress, part};
use crate::types::{Changes, CollectionType, End, List, ListChange, StreamChange, StreamId};
use crate::{CollectionView, TypeName};

/// The factor by which the parts grow whenever a change forces data to be sent again, so that the copy eventually ends.
const PART_GROWTH: usize = 2;

pub struct PartialSend {
    progress: Progress,
    part_bytes: usize,
    /// The bytes that clients have appended since the last part. The three flags below are also reset with each part.
    appended_bytes: usize,
    is_edited: bool,
    is_set_back: bool,
    /// Whether a change has set the stream's last id. That replaces the `StreamId::MAX` which made the receiver reject
    /// new entries.
    accepts_entries: bool,
    /// The length of the source list. `received` is the length of the receiver's copy.
    length: u64,
    received: u64,
}

impl PartialSend {
    pub fn new(part_bytes: usize) -> Self {
        Self {
            progress: Progress::default(),
            part_bytes,
            appended_bytes: 0,
            is_edited: false,
            is_set_back: false,
            accepts_entries: false,
            length: 0,
            received: 0,
        }
    }

    /// Whether the next part replaces whatever the receiver has.
    pub fn is_beginning(&self) -> bool {
        self.progress.is_beginning()
    }

    /// Whether the collection has been edited since the last part, which may have emptied the receiver's partial copy.
    pub fn is_edited(&self) -> bool {
        self.is_edited
    }

    pub fn restart(&mut self) {
        (self.progress, self.is_set_back) = (Progress::default(), true);
    }

    /// Notes that `bytes` bytes were written into the string that is being sent, and enlarges the next part by as many.
    /// The receiver applies the write too, so nothing has to be sent again.
    pub fn observe_patch(&mut self, bytes: usize) {
        self.appended_bytes += bytes;
    }

    pub fn observe_edit(&mut self, type_name: TypeName, mut changes: Reader<'_>) {
        self.is_edited = true;
        while !changes.is_empty() && !self.is_beginning() {
            let before = changes.left();
            let appends = match type_name {
                TypeName::List => Wire::read(&mut changes).map(|it| self.observe_list(&it)),
                TypeName::Stream => Wire::read(&mut changes).map(|it| self.observe_stream(&it)),
                TypeName::String | TypeName::Set | TypeName::SortedSet | TypeName::Hash => return,
            };
            match appends {
                Ok(true) => self.appended_bytes += before - changes.left(),
                Ok(false) => {}
                Err(_) => self.restart(),
            }
        }
    }

    /// Tracks the effect of a list change on the receiver's copy. Returns whether it adds to the data that remains to
    /// be sent.
    fn observe_list(&mut self, change: &ListChange<'_>) -> bool {
        match *change {
            ListChange::Push { end: End::Front, .. } => return self.note_inserted(0),
            ListChange::Insert { index, .. } => return self.note_inserted(index),
            ListChange::Push { end: End::Back, .. } => {
                self.length += 1;
                self.received += 1;
                return true;
            }
            ListChange::Pop { end: End::Front, count } => self.note_removed(0, count.into()),
            ListChange::Remove { index, count } => self.note_removed(index, count),
            ListChange::Pop { end: End::Back, count } => {
                self.length = self.length.saturating_sub(count.into());
                self.received = self.received.checked_sub(count.into()).unwrap_or(self.received);
                self.progress.at = self.progress.at.min(self.received).min(self.length);
            }
            ListChange::Set { .. } => {}
        }
        false
    }

    fn note_inserted(&mut self, index: u64) -> bool {
        let is_in_prefix = index <= self.progress.at;
        self.length += 1;
        self.received += u64::from(index <= self.received);
        self.progress.at += u64::from(is_in_prefix);
        !is_in_prefix
    }

    fn note_removed(&mut self, index: u64, count: u64) {
        self.length = self.length.saturating_sub(count);
        if index.saturating_add(count) <= self.received {
            self.received -= count;
        }
        self.progress.at -= self.progress.at.saturating_sub(index).min(count);
    }

    /// Tracks the effect of a stream change on the receiver's copy. Returns whether it adds to the data that remains to
    /// be sent.
    fn observe_stream(&mut self, change: &StreamChange<'_>) -> bool {
        let has_all_entries = self.progress.groups;
        match change {
            StreamChange::Add { .. } if has_all_entries => {}
            StreamChange::Add { .. } if self.accepts_entries => self.restart(),
            StreamChange::Add { .. } => return true,
            StreamChange::Pending { .. } => return has_all_entries,
            StreamChange::State { .. } => self.accepts_entries = true,
            StreamChange::GroupRemove { .. } if has_all_entries => {
                // `progress.at` is an index into the groups, and the removal may have shifted them down by one. Step
                // back so that no group is skipped.
                self.progress.at = self.progress.at.saturating_sub(1);
                (self.progress.id, self.is_set_back) = (StreamId::MIN, true);
            }
            StreamChange::GroupRemove { .. }
            | StreamChange::Group { .. }
            | StreamChange::Delete { .. }
            | StreamChange::Trim { .. }
            | StreamChange::Consumer { .. }
            | StreamChange::ConsumerRemove { .. }
            | StreamChange::Settled { .. } => {}
        }
        false
    }

    /// Starts a new part, and returns its size limit.
    fn begin_part(&mut self) -> usize {
        if std::mem::take(&mut self.is_set_back) {
            self.part_bytes = self.part_bytes.saturating_mul(PART_GROWTH);
        }
        (self.is_edited, self.accepts_entries) = (false, false);
        self.part_bytes.saturating_add(std::mem::take(&mut self.appended_bytes))
    }

    /// Returns the next part of a string, and its offset.
    pub fn next_bytes<'t>(&mut self, text: &'t [u8]) -> (&'t [u8], usize) {
        let from = text.len().min(self.progress.at as usize);
        let end = text.len().min(from.saturating_add(self.begin_part()));
        self.progress.at = end as u64;
        (&text[from..end], from)
    }

    /// Writes the changes of the next part of a collection, and returns whether it was the last.
    pub fn next_changes(&mut self, view: CollectionView<'_>, out: &mut Changes) -> bool {
        let bytes_max = self.begin_part();
        let last_id = |last| StreamChange::State { last, added: 0, deleted: StreamId::MIN };
        let Progress { at, id, groups } = self.progress;
        if view.type_name == TypeName::List && (1..self.received).contains(&at) {
            out.push(&ListChange::Remove { index: at, count: self.received - at });
        } else if let Some(last) = id.previous().filter(|_| !groups) {
            out.push(&last_id(last));
        }
        let is_last = part(view, &mut self.progress, bytes_max, out);
        if view.type_name == TypeName::List {
            self.length = List::view(view.body, BEGINNING).len() as u64;
            self.received = self.progress.at;
        } else if view.type_name == TypeName::Stream && !self.progress.groups {
            out.push(&last_id(StreamId::MAX));
        }
        is_last
    }
}
