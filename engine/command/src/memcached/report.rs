//! Writes the status line in which an `MC` command reports on its item.

use ringlane_base::{Due, Now};

use crate::Reply;

/// The size of a report's buffer, which has room for every field with its longest number.
const REPORT_BYTES_MAX: usize = 160;

/// Why a write has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Missing,
    NotStored,
    OtherCas,
    NotANumber,
}

impl Refusal {
    pub fn send(self, reply: &mut dyn Reply) {
        match self {
            Self::Missing => reply.null(),
            Self::NotStored => reply.simple("S"),
            Self::OtherCas => reply.simple("E"),
            Self::NotANumber => reply.simple("V"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
#[repr(u8)]
pub enum Field {
    Flags = b'f',
    Cas = b'c',
    /// The remaining TTL, which is omitted if the item does not expire.
    TtlSeconds = b't',
    ValueBytes = b's',
    MemoryBytes = b'b',
    IdleSeconds = b'l',
    WasRead = b'h',
    Counter = b'n',
    Stale = b'X',
    LeaseWon = b'W',
    LeaseBusy = b'Z',
}

pub struct Report {
    bytes: [u8; REPORT_BYTES_MAX],
    len: usize,
}

impl Report {
    #[inline]
    pub fn new() -> Self {
        Self { bytes: [0; REPORT_BYTES_MAX], len: 0 }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    pub fn mark(&mut self, field: Field) {
        self.bytes[self.len] = field as u8;
        self.len += 1;
    }

    pub fn add(&mut self, field: Field, number: u64) {
        self.mark(field);
        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(number).as_bytes();
        self.bytes[self.len..][..digits.len()].copy_from_slice(digits);
        self.len += digits.len();
    }

    pub fn add_ttl(&mut self, expiry: Option<Due>, now: Now) {
        if let Some(at) = expiry {
            self.add(Field::TtlSeconds, at.left_ms(now).div_ceil(1000));
        }
    }

    #[inline]
    pub fn send(&self, reply: &mut dyn Reply) {
        if self.is_empty() { reply.simple("OK") } else { reply.status(&self.bytes[..self.len]) }
    }
}
