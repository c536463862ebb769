//! This module reads the commands of an append-only file or a replication stream. It returns only whole commands and
//! whole transactions, and takes memory only for bytes that have arrived.

use std::io::{self, BufRead, ErrorKind, Read};
use std::ops::Range;

/// The limit on a line, such as a length, an annotation or the reply to PSYNC.
const LINE_BYTES_MAX: u64 = 4096;
/// The limit on the encoded size of one command or transaction.
const GROUP_BYTES_MAX: u64 = 2 << 30;
/// A buffer that has grown beyond this is not used again.
const KEPT_BYTES_MAX: u64 = 1 << 20;

/// One command, or the commands between MULTI and EXEC.
#[derive(Default)]
pub struct Group {
    bytes: Vec<u8>,
    words: Vec<Range<usize>>,
    /// Each command is a range of `words`.
    commands: Vec<Range<usize>>,
    encoded_bytes: u64,
    line: Vec<u8>,
}

impl Group {
    /// Replaces this group with the next one. An annotation or an empty line is a group without commands.
    ///
    /// # Errors
    /// `UnexpectedEof` if the input ends first, and `InvalidData` if it holds something other than commands.
    pub fn read(&mut self, input: &mut impl BufRead) -> io::Result<()> {
        if std::mem::take(&mut self.encoded_bytes) > KEPT_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes.clear();
        self.words.clear();
        self.commands.clear();
        let mut is_open = false;
        loop {
            if let Some(command) = self.read_command(input)? {
                let name = &self.bytes[self.words[command.start].clone()];
                if name.eq_ignore_ascii_case(b"MULTI") {
                    is_open = true;
                } else if name.eq_ignore_ascii_case(b"EXEC") {
                    is_open = false;
                } else {
                    self.commands.push(command);
                }
            }
            if !is_open {
                return Ok(());
            }
        }
    }

    /// The words of each command. No command is empty.
    pub fn commands(&self) -> impl ExactSizeIterator<Item = Vec<&[u8]>> {
        self.commands.iter().map(|command| {
            self.words[command.clone()].iter().map(|word| &self.bytes[word.clone()]).collect()
        })
    }

    /// Whether one of the commands has this name.
    pub fn has(&self, name: &[u8]) -> bool {
        self.commands
            .iter()
            .any(|it| self.bytes[self.words[it.start].clone()].eq_ignore_ascii_case(name))
    }

    /// The number of bytes that the group took in the input.
    pub fn encoded_bytes(&self) -> u64 {
        self.encoded_bytes
    }

    fn read_command(&mut self, input: &mut impl BufRead) -> io::Result<Option<Range<usize>>> {
        if input.fill_buf()?.first().is_some_and(|first| !b"*#\r\n".contains(first)) {
            return Err(invalid("expected the start of a command"));
        }
        self.encoded_bytes += read_line(input, &mut self.line)?;
        if matches!(self.line.first(), None | Some(b'#')) {
            return Ok(None);
        }
        let count = length(&self.line, b'*').filter(|count| *count > 0);
        let first = self.words.len();
        for _ in 0..count.ok_or_else(|| invalid("expected the number of a command's arguments"))? {
            self.encoded_bytes += read_line(input, &mut self.line)?;
            let bytes = length(&self.line, b'$')
                .ok_or_else(|| invalid("expected the length of an argument"))?;
            if self.encoded_bytes.saturating_add(bytes) > GROUP_BYTES_MAX {
                return Err(invalid("a command or transaction is larger than 2 GiB"));
            }
            let start = self.bytes.len();
            self.append(input, bytes as usize + 2)?;
            if !self.bytes.ends_with(b"\r\n") {
                return Err(invalid("an argument is longer than its stated length"));
            }
            self.words.push(start..self.bytes.len() - 2);
        }
        Ok(Some(first..self.words.len()))
    }

    fn append(&mut self, input: &mut impl BufRead, mut left: usize) -> io::Result<()> {
        self.encoded_bytes += left as u64;
        while left > 0 {
            let available = input.fill_buf()?;
            let length = available.len().min(left);
            if length == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.bytes.extend_from_slice(&available[..length]);
            input.consume(length);
            left -= length;
        }
        Ok(())
    }
}

/// Replaces `line` with the next line, without its ending. Returns the number of bytes consumed.
pub fn read_line(input: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<u64> {
    line.clear();
    let consumed = input.take(LINE_BYTES_MAX).read_until(b'\n', line)? as u64;
    if line.pop() == Some(b'\n') {
        line.pop_if(|last| *last == b'\r');
        Ok(consumed)
    } else if consumed == LINE_BYTES_MAX {
        Err(invalid("a line is longer than 4 KiB"))
    } else {
        Err(ErrorKind::UnexpectedEof.into())
    }
}

/// Parses a line such as `$12`.
pub fn length(line: &[u8], prefix: u8) -> Option<u64> {
    str::from_utf8(line.strip_prefix(&[prefix])?).ok()?.parse().ok()
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_read_whole_or_not_at_all() {
        let input =
            b"*1\r\n$5\r\nmulti\r\n#TS:1\r\n*2\r\n$3\r\nDEL\r\n$0\r\n\r\n*1\r\n$4\r\nEXEC\r\n";
        let mut group = Group::default();
        for cut in 0..input.len() {
            assert_eq!(
                group.read(&mut &input[..cut]).unwrap_err().kind(),
                ErrorKind::UnexpectedEof
            );
        }
        group.read(&mut &input[..]).unwrap();
        assert_eq!(group.commands().collect::<Vec<_>>(), [[&b"DEL"[..], b""]]);
        assert_eq!(group.encoded_bytes(), input.len() as u64);
    }

    #[test]
    fn damage_is_not_mistaken_for_a_truncated_tail() {
        let long = "#".repeat(5000);
        for input in
            ["text", "*0\r\n", "*1\r\n:1\r\n", "*1\r\n$1\r\nab\r\n", "*1\r\n$2147483649\r\n", &long]
        {
            let error = Group::default().read(&mut input.as_bytes()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData, "{input}");
        }
    }
}
