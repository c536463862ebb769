//! The packets of the binary dialect. Numbers are big-endian.
//!
//! ```text
//! | magic 1 | opcode 1 | key length 2 | extras length 1 | 0 | status 2 | body length 4 | opaque 4 | CAS 8 |
//! | extras | key | value |
//! ```

use crate::put_all;

pub const HEADER_BYTES: usize = 24;
pub const REQUEST_MAGIC: u8 = 0x80;
const RESPONSE_MAGIC: u8 = 0x81;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    GetAndTouch,
    Touch,
    Set,
    Add,
    Replace,
    Append,
    Prepend,
    Delete,
    Increment,
    Decrement,
    Flush,
    Stats,
    Version,
    Noop,
    Quit,
    ListMechanisms,
    Login,
    Unknown,
}

/// What a response needs to know of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    pub opcode: u8,
    pub opaque: [u8; 4],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Success = 0,
    NotFound = 1,
    Exists = 2,
    TooLarge = 3,
    Invalid = 4,
    NotStored = 5,
    NotANumber = 6,
    Unauthorized = 0x20,
    UnknownCommand = 0x81,
    OutOfMemory = 0x82,
    InternalError = 0x84,
}

/// The parts of a response before its value.
#[derive(Clone, Copy, Default)]
pub struct Head<'a> {
    pub extras: &'a [u8],
    pub key: &'a [u8],
    pub value_bytes: usize,
    pub cas: u64,
}

impl Packet {
    pub fn operation(self) -> Operation {
        match self.opcode {
            0x00 | 0x09 | 0x0c | 0x0d => Operation::Get,
            0x01 | 0x11 => Operation::Set,
            0x02 | 0x12 => Operation::Add,
            0x03 | 0x13 => Operation::Replace,
            0x04 | 0x14 => Operation::Delete,
            0x05 | 0x15 => Operation::Increment,
            0x06 | 0x16 => Operation::Decrement,
            0x07 | 0x17 => Operation::Quit,
            0x08 | 0x18 => Operation::Flush,
            0x0a => Operation::Noop,
            0x0b => Operation::Version,
            0x0e | 0x19 => Operation::Append,
            0x0f | 0x1a => Operation::Prepend,
            0x10 => Operation::Stats,
            0x1c => Operation::Touch,
            0x1d | 0x1e | 0x23 | 0x24 => Operation::GetAndTouch,
            0x20 => Operation::ListMechanisms,
            0x21 | 0x22 => Operation::Login,
            _ => Operation::Unknown,
        }
    }

    /// A quiet read gets no response to a miss, and any other quiet request none to a success.
    pub fn is_quiet(self) -> bool {
        matches!(self.opcode, 0x09 | 0x0d | 0x11..=0x1a | 0x1e | 0x24)
    }

    pub fn returns_key(self) -> bool {
        matches!(self.opcode, 0x0c | 0x0d | 0x23 | 0x24)
    }

    pub fn put_head(self, status: Status, head: Head<'_>, out: &mut Vec<u8>) {
        let body_bytes = head.extras.len() + head.key.len() + head.value_bytes;
        let mut header = [0; HEADER_BYTES];
        (header[0], header[1], header[4]) = (RESPONSE_MAGIC, self.opcode, head.extras.len() as u8);
        header[2..4].copy_from_slice(&(head.key.len() as u16).to_be_bytes());
        header[6..8].copy_from_slice(&(status as u16).to_be_bytes());
        header[8..12].copy_from_slice(&(body_bytes as u32).to_be_bytes());
        header[12..16].copy_from_slice(&self.opaque);
        header[16..].copy_from_slice(&head.cas.to_be_bytes());
        put_all(out, [&header, head.extras, head.key]);
    }

    pub fn put_text(self, status: Status, text: &[u8], out: &mut Vec<u8>) {
        self.put_head(status, Head { value_bytes: text.len(), ..Head::default() }, out);
        out.extend_from_slice(text);
    }

    /// Writes a status with the message that clients know for it.
    pub fn put_status(self, status: Status, out: &mut Vec<u8>) {
        let text = match status {
            Status::Success | Status::InternalError => "",
            Status::NotFound => "Not found",
            Status::Exists => "Data exists for key.",
            Status::TooLarge => "Too large.",
            Status::Invalid => "Invalid arguments",
            Status::NotStored => "Not stored.",
            Status::NotANumber => "Non-numeric server-side value for incr or decr",
            Status::Unauthorized => "Auth failure.",
            Status::UnknownCommand => "Unknown command",
            Status::OutOfMemory => "Out of memory",
        };
        self.put_text(status, text.as_bytes(), out);
    }
}
