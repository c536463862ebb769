//! This module splits messages into parts, so that both ends can pause after any block.
//!
//! ```text
//! part: | block | 1 if the message ends here, or else 0 |
//! ```

use std::collections::VecDeque;
use std::mem;

use ringlane_base::wire::{Malformed, Reader, Wire};

use crate::{BlockReader, BlockWriter, Compressor, Decompressor};

/// The messages of a link that wait to be compressed. Its owner limits `bytes`.
#[derive(Default)]
pub struct Backlog {
    messages: VecDeque<Vec<u8>>,
    /// How much of the first message has been written.
    position: usize,
    bytes: usize,
    writer: BlockWriter,
}

impl Backlog {
    pub fn push(&mut self, message: Vec<u8>) {
        self.bytes += message.len();
        self.messages.push_back(message);
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the next part, if there is one, and returns the cost. Without a compressor its block stays plain.
    pub fn write_part(&mut self, compressor: Option<&mut Compressor>, out: &mut Vec<u8>) -> usize {
        let Some(message) = self.messages.front() else { return 0 };
        let mut rest = &message[self.position..];
        let cost = self.writer.write(&mut rest, compressor, out);
        rest.is_empty().write(out);
        let end = message.len() - rest.len();
        self.bytes -= end - mem::replace(&mut self.position, end);
        if rest.is_empty() {
            self.messages.pop_front();
            self.position = 0;
        }
        cost
    }
}

/// Joins the parts that one `Backlog` has written. It must not be used after an error.
#[derive(Default)]
pub struct Assembler {
    message: Vec<u8>,
    reader: BlockReader,
}

impl Assembler {
    /// Takes a part, and returns the message of at most `bytes_max` that it completes.
    pub fn read_part(
        &mut self,
        part: &[u8],
        decompressor: &mut Decompressor,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, Malformed> {
        let from = &mut Reader::new(part);
        self.reader.read(from, decompressor, &mut self.message, bytes_max)?;
        let is_last = bool::read(from)?;
        from.end()?;
        Ok(is_last.then(|| mem::take(&mut self.message)))
    }
}
