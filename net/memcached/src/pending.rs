//! The queue of unanswered requests. Each has a form, and an *echo*: the bytes that its reply repeats, such as its key.

use std::collections::VecDeque;

use crate::packet::{Operation, Packet};
use crate::statistics::Tally;
use crate::{SPARE_BYTES_MAX, UNANSWERED_MAX};

/// How a request is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The reply is the echo, whatever the RESP reply is. `noreply` has this form and no echo.
    Fixed,
    /// Like `Fixed`, but without a RESP command. The reply follows the one before it.
    Attached,
    /// Like `Fixed`, and then the connection closes.
    Closing,
    /// A step of a listing, whose reply is not passed on.
    Scan,
    /// An item of a listing. The echo is its key.
    Listed,
    Text(Text),
    Meta(Meta),
    Binary(Packet),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Text {
    Get { with_cas: bool, is_alone: bool },
    Store,
    BadChunk,
    Delete,
    Count,
    Touch,
    Flush,
    Stats,
    Login,
}

/// The echo has the flags to return, each behind a space. That of `me` is the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    pub verb: Verb,
    pub is_quiet: bool,
    pub wants_value: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// The value is left out if it has the known CAS value.
    Get {
        known_cas: u64,
    },
    Set {
        value_bytes: u32,
    },
    Delete,
    Count,
    Examine,
}

impl Form {
    pub fn is_login(self) -> bool {
        matches!(self, Self::Text(Text::Login))
            || self.packet().is_some_and(|it| it.operation() == Operation::Login)
    }

    /// Whether the client may not wait for a reply.
    fn is_quiet(self) -> bool {
        match self {
            Self::Fixed => true,
            Self::Meta(meta) => meta.is_quiet,
            Self::Binary(packet) => packet.is_quiet(),
            Self::Attached | Self::Closing | Self::Scan | Self::Listed | Self::Text(_) => false,
        }
    }

    pub fn packet(self) -> Option<Packet> {
        if let Self::Binary(packet) = self { Some(packet) } else { None }
    }
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    form: Form,
    tally: Tally,
    echo_bytes: u32,
}

#[derive(Debug, Default)]
pub struct Pending {
    entries: VecDeque<Entry>,
    echoes: Vec<u8>,
    /// The echoes of `entries` lie between these offsets. That of the next request follows.
    start: usize,
    end: usize,
    /// A deletion has been added since the queue was last empty.
    has_deletion: bool,
}

impl Pending {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.entries.len() >= UNANSWERED_MAX
    }

    pub fn has_quiet(&self) -> bool {
        self.entries.iter().any(|it| it.form.is_quiet())
    }

    pub fn has_deletion(&self) -> bool {
        self.has_deletion
    }

    pub fn note_deletion(&mut self) {
        self.has_deletion = true;
    }

    /// The buffer to which the echo of the next request is appended.
    pub fn echo(&mut self) -> &mut Vec<u8> {
        &mut self.echoes
    }

    /// Returns the same buffer after dropping what has been appended for the next request.
    pub fn new_echo(&mut self) -> &mut Vec<u8> {
        self.echoes.truncate(self.end);
        &mut self.echoes
    }

    #[inline]
    pub fn push(&mut self, form: Form, tally: Tally) {
        let echo_bytes = (self.echoes.len() - self.end) as u32;
        self.entries.push_back(Entry { form, tally, echo_bytes });
        self.end = self.echoes.len();
    }

    pub fn newest(&mut self) -> Option<&mut Form> {
        self.entries.back_mut().map(|it| &mut it.form)
    }

    #[inline]
    pub fn oldest(&self) -> Option<(Form, &[u8])> {
        let entry = self.entries.front()?;
        Some((entry.form, &self.echoes[self.start..][..entry.echo_bytes as usize]))
    }

    /// What the oldest request is counted as.
    #[inline]
    pub fn tally(&self) -> Tally {
        self.entries.front().map_or(Tally::Nothing, |it| it.tally)
    }

    #[inline]
    pub fn pop(&mut self) {
        self.start += self.entries.pop_front().map_or(0, |it| it.echo_bytes as usize);
    }

    /// Frees the room of answered requests.
    pub fn tidy(&mut self) {
        if self.entries.is_empty() {
            (self.start, self.end, self.has_deletion) = (0, 0, false);
            self.echoes.clear();
            self.echoes.shrink_to(SPARE_BYTES_MAX);
            self.entries.shrink_to(SPARE_BYTES_MAX / size_of::<Entry>());
        } else if self.start > self.end / 2 {
            self.echoes.drain(..self.start);
            (self.start, self.end) = (0, self.end - self.start);
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.echoes.capacity() + self.entries.capacity() * size_of::<Entry>()
    }
}
