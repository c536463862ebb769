//! This module decompresses long values for the tickets that want them, a block at a time and in the order of their
//! arrival. All tickets that want a value share its plain form, which lasts until the last of them is released.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringlane_entries::table::chunks::Chunks;
use ringlane_entries::table::stored::{Codec, Compressed, StoredBytes};
use ringlane_entries::tickets::{FetchId, TicketId, Tickets};

use super::blocks::BlockReader;
use super::dictionary::Dictionary;

/// Identifies a compressed value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ValueId {
    /// The address of its chunks.
    InMemory(usize),
    Cold(FetchId),
}

/// What a value is decompressed from.
pub struct Input {
    pub dictionary: Arc<Dictionary>,
    pub codec: Codec,
    /// None for a cold value, whose fetch holds its bytes.
    pub chunks: Option<Chunks>,
}

enum State {
    /// Its bytes may still be on their way from the disk.
    Waiting,
    /// It is in `Reads::due`. The text is allocated with the first block.
    Due(BlockReader, Vec<u8>),
    /// The text is incomplete if a block was invalid.
    Done(Bytes),
}

struct Read {
    input: Input,
    state: State,
    tickets: BTreeSet<TicketId>,
}

#[derive(Default)]
pub struct Reads {
    all: BTreeMap<ValueId, Read>,
    due: VecDeque<ValueId>,
    /// What each ticket has asked for. Some of it may have been forgotten since.
    asked: BTreeSet<(TicketId, ValueId)>,
    /// The plain length of all values, and of those that have been allocated.
    wanted_bytes: usize,
    bytes: usize,
}

impl Reads {
    /// Adds a value to a ticket, which then waits for it unless it is ready.
    pub fn add(&mut self, ticket: TicketId, id: ValueId, input: Input, fetches: &mut impl Tickets) {
        let read = self.all.entry(id).or_insert_with(|| {
            self.wanted_bytes += input.codec.plain_len();
            Read { input, state: State::Waiting, tickets: BTreeSet::new() }
        });
        self.asked.insert((ticket, id));
        if read.tickets.insert(ticket) && !matches!(read.state, State::Done(_)) {
            fetches.begin_wait(ticket);
        }
        if !matches!(id, ValueId::Cold(fetch) if fetches.is_pending(fetch)) {
            self.make_due(id);
        }
    }

    fn make_due(&mut self, id: ValueId) {
        if let Some(read) = self.all.get_mut(&id).filter(|it| matches!(it.state, State::Waiting)) {
            read.state = State::Due(BlockReader::default(), Vec::new());
            self.due.push_back(id);
        }
    }

    /// The plain form of a value, once it is ready.
    pub fn get(&self, id: ValueId) -> Option<&Bytes> {
        match &self.all.get(&id)?.state {
            State::Done(text) => Some(text),
            State::Waiting | State::Due(..) => None,
        }
    }

    #[inline]
    pub fn has_work(&self, fetches: &impl Tickets) -> bool {
        !self.due.is_empty() || fetches.has_ended_long()
    }

    /// Decompresses one block and returns its plain length, or None if there is nothing to do.
    pub fn step(&mut self, fetches: &mut impl Tickets) -> Option<usize> {
        while let Some(fetch) = fetches.take_ended_long() {
            self.make_due(ValueId::Cold(fetch));
        }
        let id = *self.due.front()?;
        let Some(Read { input, state, tickets }) = self.all.get_mut(&id) else {
            unreachable!("a read leaves the queue when it is removed");
        };
        let State::Due(reader, text) = state else { unreachable!("it is in the queue") };
        let blocks = match id {
            ValueId::InMemory(_) => input.chunks.as_ref().map(StoredBytes::Chunked),
            ValueId::Cold(fetch) => fetches.held(fetch).map(|it| StoredBytes::Whole(it)),
        };
        let Some(blocks) = blocks else {
            self.forget(id, fetches);
            return Some(0);
        };
        let (codec, before) = (input.codec, text.len());
        if before == 0 {
            text.reserve_exact(codec.plain_len());
            self.bytes += codec.plain_len();
        }
        let is_valid = reader.read(&input.dictionary, Compressed { codec, blocks }, text).is_some();
        let plain_bytes = text.len() - before;
        if !is_valid || text.len() == codec.plain_len() {
            *state = State::Done(std::mem::take(text).into());
            self.due.pop_front();
            for ticket in &*tickets {
                fetches.end_wait(*ticket);
            }
        }
        Some(plain_bytes)
    }

    /// Ends the read of a value that its entry no longer has, if there is one.
    pub fn forget(&mut self, id: ValueId, fetches: &mut impl Tickets) {
        let Some(Read { input, state, tickets }) = self.all.remove(&id) else { return };
        let plain_len = input.codec.plain_len();
        self.wanted_bytes -= plain_len;
        match state {
            State::Waiting => {}
            State::Due(_, text) => {
                self.due.retain(|it| *it != id);
                self.bytes -= if text.is_empty() { 0 } else { plain_len };
            }
            State::Done(_) => {
                self.bytes -= plain_len;
                return;
            }
        }
        for ticket in tickets {
            fetches.end_wait(ticket);
        }
    }

    /// Takes a ticket out of its reads, and ends those that no other wants.
    pub fn release(&mut self, ticket: TicketId, fetches: &mut impl Tickets) {
        while let Some(&(of, id)) = self.asked.range((ticket, ValueId::InMemory(0))..).next()
            && of == ticket
        {
            self.asked.remove(&(ticket, id));
            if let Some(read) = self.all.get_mut(&id)
                && read.tickets.remove(&ticket)
                && read.tickets.is_empty()
            {
                self.forget(id, fetches);
            }
        }
    }

    pub fn wanted_bytes(&self) -> usize {
        self.wanted_bytes
    }

    /// The memory of the plain values.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
