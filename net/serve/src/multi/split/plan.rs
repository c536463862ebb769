//! This file divides the commands of a transaction by slot, and puts their replies back in order. It sends nothing.

use indexmap::IndexMap;
use ringlane_base::Slot;
use ringlane_command::{CommandError, Group, Merge, RoutedKey, Run};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_message::merge::Merged;
use ringlane_message::parcel::{Parcel, Request};
use ringlane_store::Store;

use crate::multi::split::scripts::NewScripts;
use crate::nodes::work::slot_in;

/// One slice copies so many pieces, or their replies. It also ends after `SLICE_BYTES`.
const SLICE_PIECES: Threshold = Threshold::new(128, 2);
const SLICE_BYTES: usize = 256 << 10;

/// A transaction that is divided into *parts*, one for each slot. A part consists of *pieces*. A piece is a whole
/// command, or one key of a command such as MSET.
pub struct Plan {
    commands: Box<Parcel>,
    /// The slot of the commands that have no key.
    first_slot: Slot,
    /// A part is empty while its owner has it.
    parts: IndexMap<Slot, Box<Parcel>>,
    /// The part of each piece and its position there, in the order of the commands.
    pieces: Vec<(u32, u32)>,
    /// The next command, and its next piece, to be divided or merged.
    command: usize,
    piece: usize,
    merged_pieces: usize,
    merging: Option<Merged>,
    scripts: NewScripts,
    replies: ReplyBuffer,
    stretches: Vec<Stretch>,
}

impl Plan {
    pub fn new(commands: Box<Parcel>, first_slot: Slot) -> Self {
        let (parts, pieces, merging, scripts, replies, stretches) = Default::default();
        Self {
            commands,
            first_slot,
            parts,
            pieces,
            command: 0,
            piece: 0,
            merged_pieces: 0,
            merging,
            scripts,
            replies,
            stretches,
        }
    }

    /// Divides the next commands. Returns true after the last.
    pub fn divide(&mut self, store: &Store) -> bool {
        let mut bytes = 0;
        for _ in 0..SLICE_PIECES.get() {
            let Some(mut request) = self.next_request() else {
                self.command = 0;
                return true;
            };
            let (slot, arguments) = if pieces_of(&request) > 1 {
                let step = arguments_per_key(&request);
                let key = store
                    .key(request.database, self.commands.argument(&request, self.piece * step));
                request.routed = Some(RoutedKey::new(1, key.slot, key.hash));
                (key.slot, self.piece * step..(self.piece + 1) * step)
            } else {
                (
                    slot_in(&self.commands, &request).unwrap_or(self.first_slot),
                    0..request.arguments(),
                )
            };
            self.advance(&request);
            let entry = self.parts.entry(slot);
            let (index, part) = (entry.index(), entry.or_default());
            self.pieces.push((index as u32, part.requests.len() as u32));
            let bytes_before = part.request_bytes();
            if request.spec.group == Group::Scripting {
                self.scripts.copy(&self.commands, request, part);
            } else {
                self.commands.copy_to(part, request, arguments);
            }
            bytes += part.request_bytes() - bytes_before;
            if bytes > SLICE_BYTES {
                break;
            }
        }
        false
    }

    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    pub fn take_part(&mut self, index: usize) -> (Slot, Box<Parcel>) {
        let (slot, part) = self.parts.get_index_mut(index).expect("the caller counts the parts");
        (*slot, std::mem::take(part))
    }

    /// Takes a part back with its replies. After an error, that is the reply to each of its pieces.
    pub fn put_part(&mut self, index: usize, outcome: Result<Box<Parcel>, &CommandError>) {
        let part = &mut self.parts[index];
        match outcome {
            Ok(answered) => *part = answered,
            Err(error) => {
                let Request { return_to, version, .. } = self.commands.requests[0];
                part.refuse(return_to, version, error);
            }
        }
    }

    /// Merges the next replies. Returns true after the last.
    pub fn merge(&mut self) -> bool {
        let bytes_before = self.replies.bytes.len();
        for _ in 0..SLICE_PIECES.get() {
            let Some(request) = self.next_request() else { return true };
            let (index, position) = self.pieces[self.merged_pieces];
            self.merged_pieces += 1;
            let part = &self.parts[index as usize];
            let answer = part.answers.get(position as usize).or(part.answers.last());
            let stretch = answer.map_or(part.replies.whole(), |(_, stretch)| *stretch);
            let (out, pieces) = (&mut self.replies, pieces_of(&request));
            if pieces == 1 {
                let from = out.mark();
                out.append(&part.replies, stretch);
                self.stretches.push(Stretch { from, to: out.mark() });
            } else {
                let begin = || Merged::begin(merge_of(&request), pieces, request.version, out);
                let mut merging = self.merging.take().unwrap_or_else(begin);
                merging.add(&part.replies, stretch, out);
                if self.piece + 1 == pieces {
                    self.stretches.push(merging.finish(out));
                } else {
                    self.merging = Some(merging);
                }
            }
            self.advance(&request);
            if self.replies.bytes.len() > bytes_before + SLICE_BYTES {
                break;
            }
        }
        false
    }

    /// Frees the next parts. Returns true after the last.
    pub fn free(&mut self) -> bool {
        self.parts.truncate(self.parts.len().saturating_sub(SLICE_PIECES.get()));
        self.parts.is_empty()
    }

    /// Returns the commands, and the replies of those on data.
    pub fn finish(self) -> (Box<Parcel>, ReplyBuffer, Vec<Stretch>) {
        (self.commands, self.replies, self.stretches)
    }

    /// Skips the commands about the connection or the server, which run after all parts.
    fn next_request(&mut self) -> Option<Request> {
        let rest = &self.commands.requests[self.command..];
        self.command += rest.iter().position(|it| matches!(it.spec.run, Run::Store(_)))?;
        Some(self.commands.requests[self.command])
    }

    fn advance(&mut self, request: &Request) {
        self.piece += 1;
        if self.piece == pieces_of(request) {
            (self.command, self.piece) = (self.command + 1, 0);
        }
    }
}

fn arguments_per_key(request: &Request) -> usize {
    if request.spec.overwrites_pairs() { 2 } else { 1 }
}

/// A command that lacks its last value stays whole, so that it fails as a whole.
fn pieces_of(request: &Request) -> usize {
    let step = arguments_per_key(request);
    let is_divided = request.spec.is_divisible() && request.arguments().is_multiple_of(step);
    if is_divided { request.arguments() / step } else { 1 }
}

/// Each piece is a command of its own, so that of an MGET has an array as its reply.
fn merge_of(request: &Request) -> Merge {
    if request.spec.overwrites_pairs() {
        Merge::BroadcastOk
    } else if request.spec.merge == Merge::Ordered {
        Merge::BroadcastJoin
    } else {
        request.spec.merge
    }
}
