//! This module keeps sequences of effects, or of the changes of a collection, in a temporary file.
//!
//! ```text
//! a piece: | length 4 | effects |, or | 0 in 4 bytes | `ahead_ms` of the following pieces 8 |
//! ```

use std::io::{self, BufRead, BufReader, Read};

use ringlane_base::wire::{Reader, Wire, fields};
use ringlane_base::{Charge, Millis};
use ringlane_store::Effect;

use super::scratch::{Scratch, malformed};
use super::sequences::SequenceFile;

/// Pieces are read together until they have this many bytes.
const READ_BYTES: usize = if cfg!(test) { 1 << 10 } else { 32 << 10 };

pub struct PieceFile {
    file: SequenceFile,
    /// The value that holds at the end of each sequence.
    ahead_ms: Vec<i64>,
    charge: Charge,
}

impl PieceFile {
    /// The buffers of this many sequences take at most `buffer_bytes`.
    pub fn create(scratch: &Scratch, count: usize, buffer_bytes: usize) -> io::Result<Self> {
        let file = SequenceFile::new(scratch.file()?, count, buffer_bytes);
        Ok(Self { file, ahead_ms: Vec::new(), charge: scratch.charge(0) })
    }

    pub fn is_empty(&self, index: usize) -> bool {
        self.file.len(index) == 0
    }

    /// Adds effects, with `ahead_ms` as for `Store::replay_encoded`. Without it they must have no times.
    pub fn append(&mut self, index: usize, ahead_ms: Option<i64>, bytes: &[u8]) -> io::Result<()> {
        if index >= self.ahead_ms.len() {
            self.ahead_ms.resize(index + 1, 0);
        }
        if let Some(ahead_ms) = ahead_ms.filter(|it| *it != self.ahead_ms[index]) {
            self.ahead_ms[index] = ahead_ms;
            self.file.append(index, &[0; 4])?;
            self.file.append(index, &ahead_ms.to_le_bytes())?;
        }
        let length =
            u32::try_from(bytes.len()).map_err(|_| io::Error::other("a change exceeds 4 GiB"))?;
        self.file.append(index, &length.to_le_bytes())?;
        self.file.append(index, bytes)?;
        self.charge.set(self.file.bytes());
        Ok(())
    }

    /// Frees the buffer of a sequence that is unlikely to grow.
    pub fn flush(&mut self, index: usize) -> io::Result<()> {
        self.file.flush(index).map(|()| self.charge.set(self.file.bytes()))
    }

    /// Ends the writing.
    pub fn seal(mut self) -> io::Result<SealedFile> {
        (0..self.ahead_ms.len()).try_for_each(|index| self.flush(index))?;
        Ok(SealedFile(self))
    }
}

pub struct SealedFile(PieceFile);

impl SealedFile {
    /// Returns None if the sequence is empty.
    pub fn get<'a>(&'a self, index: usize, scratch: &'a Scratch) -> Option<Pieces<'a>> {
        (!self.0.is_empty(index)).then_some(Pieces { file: &self.0.file, index, scratch })
    }
}

/// The place of an effect in its sequence. The default is that of the first.
#[derive(Clone, Copy, Default)]
pub struct Position {
    /// Where the pieces begin that are read together with it, and its offset in their effects.
    pieces: u64,
    within: u64,
    ahead_ms: i64,
}

fields! { Position { pieces, within, ahead_ms } }

/// One effect of a sequence.
pub struct Step<'a> {
    pub position: Position,
    /// The bits of the `Effect::Usage` that precedes it.
    pub usage: Option<u8>,
    /// Its times are those of this process.
    pub effect: Effect<'a>,
    /// The encoding of both, whose times need `ahead_ms`.
    pub bytes: &'a [u8],
    pub ahead_ms: i64,
}

/// One sequence.
#[derive(Clone, Copy)]
pub struct Pieces<'a> {
    file: &'a SequenceFile,
    index: usize,
    scratch: &'a Scratch,
}

impl Pieces<'_> {
    pub fn bytes(self) -> usize {
        self.file.len(self.index)
    }

    /// Passes on the pieces a few at a time with their `ahead_ms`, while `take` returns true. Returns whether it always did.
    pub fn read(self, mut take: impl FnMut(&[u8], i64) -> io::Result<bool>) -> io::Result<bool> {
        self.read_from(Position::default(), |bytes, at| take(bytes, at.ahead_ms))
    }

    /// Passes on each effect from this position on, while `take` returns true.
    pub fn visit(
        self,
        from: Position,
        mut take: impl FnMut(&Step<'_>) -> io::Result<bool>,
    ) -> io::Result<()> {
        let visit_some = |effects: &[u8], at @ Position { ahead_ms, within, .. }: Position| {
            let mut reader = Reader::new(&effects[within as usize..]);
            let [there, here] = [ahead_ms.min(0), ahead_ms.max(0)].map(i64::unsigned_abs);
            reader.set_clocks(Millis(there), Millis(here));
            while !reader.is_empty() {
                let (start, mut usage) = (effects.len() - reader.left(), None);
                let mut effect = Effect::read(&mut reader).map_err(|_| malformed())?;
                if let Effect::Usage { bits } = effect {
                    usage = Some(bits);
                    effect = Effect::read(&mut reader).map_err(|_| malformed())?;
                }
                let position = Position { within: start as u64, ..at };
                let bytes = &effects[start..effects.len() - reader.left()];
                if !take(&Step { position, usage, effect, bytes, ahead_ms })? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        self.read_from(from, visit_some).map(drop)
    }

    fn read_from(
        self,
        mut at: Position,
        mut take: impl FnMut(&[u8], Position) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let (end, reader) = (self.bytes() as u64, self.file.reader(self.index, at.pieces as usize));
        let mut pieces = BufReader::with_capacity(READ_BYTES, reader).take(end - at.pieces);
        let (mut bytes, mut charge) = (Vec::new(), self.scratch.charge(READ_BYTES));
        while pieces.limit() > 0 {
            self.scratch.check()?;
            let ahead_ms = read_pieces(&mut pieces, &mut bytes)?.unwrap_or(at.ahead_ms);
            charge.set(READ_BYTES + bytes.capacity());
            if !take(&bytes, at)? {
                return Ok(false);
            }
            at = Position { pieces: end - pieces.limit(), within: 0, ahead_ms };
        }
        Ok(true)
    }
}

/// Replaces `bytes` with those of the next few pieces. Returns the `ahead_ms` of later ones, if it changes.
fn read_pieces(pieces: &mut impl BufRead, bytes: &mut Vec<u8>) -> io::Result<Option<i64>> {
    bytes.clear();
    bytes.shrink_to(4 * READ_BYTES);
    while bytes.len() < READ_BYTES && !pieces.fill_buf()?.is_empty() {
        let length = u32::from_le_bytes(read_array(pieces)?) as usize;
        if length == 0 {
            return Ok(Some(i64::from_le_bytes(read_array(pieces)?)));
        }
        let start = bytes.len();
        bytes.try_reserve(length)?;
        bytes.resize(start + length, 0);
        pieces.read_exact(&mut bytes[start..])?;
    }
    Ok(None)
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}
