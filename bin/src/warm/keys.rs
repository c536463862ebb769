//! This module reads a list with one key per line, as a stream. Lines end with LF, CRLF or CR. If a byte-order mark says
//! that the list is in UTF-16, the keys are converted to UTF-8. Otherwise their bytes are kept.

use std::io::{self, BufRead, Bytes, Chain, Cursor, Read};

const LINE_BYTES_MAX: usize = 64 << 10;
const LF: u16 = 10;
const CR: u16 = 13;
const NOT_UTF16: &str = "is not valid UTF-16";

type Utf16Order = fn([u8; 2]) -> u16;

/// An iterator over the lines that are not empty.
pub struct Keys<R> {
    bytes: Bytes<Chain<Cursor<Vec<u8>>, R>>,
    utf16: Option<Utf16Order>,
    /// The number of the line that the last code unit belongs to.
    line: u64,
    last: u16,
    has_ended: bool,
}

impl<R: BufRead> Keys<R> {
    pub fn new(mut input: R) -> io::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(3).read_to_end(&mut start)?;
        let (mark_bytes, utf16): (usize, Option<Utf16Order>) = match start[..] {
            [0xEF, 0xBB, 0xBF] => (3, None),
            [0xFF, 0xFE, ..] => (2, Some(u16::from_le_bytes)),
            [0xFE, 0xFF, ..] => (2, Some(u16::from_be_bytes)),
            _ => (0, None),
        };
        let bytes = Cursor::new(start.split_off(mark_bytes)).chain(input).bytes();
        Ok(Self { bytes, utf16, line: 1, last: 0, has_ended: false })
    }

    /// Reads one byte, or one code unit of UTF-16.
    fn read_unit(&mut self) -> io::Result<Option<u16>> {
        let Some(first) = self.bytes.next().transpose()? else { return Ok(None) };
        let unit = match self.utf16 {
            Some(order) => self.bytes.next().transpose()?.map(|second| order([first, second])),
            None => Some(u16::from(first)),
        };
        self.line += u64::from(self.last == LF || (self.last == CR && unit != Some(LF)));
        self.last = unit.ok_or_else(|| self.fault(NOT_UTF16))?;
        Ok(unit)
    }

    fn read_key(&mut self) -> io::Result<Option<Vec<u8>>> {
        let units_max = if self.utf16.is_some() { LINE_BYTES_MAX / 2 } else { LINE_BYTES_MAX };
        let mut units = Vec::new();
        while !self.has_ended {
            match self.read_unit()? {
                None => self.has_ended = true,
                Some(LF | CR) if units.is_empty() => {}
                Some(LF | CR) => break,
                Some(0) => {
                    return Err(self.fault("contains a NUL character; save the list as UTF-8"));
                }
                Some(_) if units.len() == units_max => {
                    return Err(self.fault(&format!("is longer than {LINE_BYTES_MAX} bytes")));
                }
                Some(unit) => units.push(unit),
            }
        }
        let key = match self.utf16 {
            Some(_) => String::from_utf16(&units).map_err(|_| self.fault(NOT_UTF16))?.into_bytes(),
            None => units.iter().map(|unit| *unit as u8).collect(),
        };
        Ok((!key.is_empty()).then_some(key))
    }

    fn fault(&self, fault: &str) -> io::Error {
        io::Error::other(format!("line {} {fault}", self.line))
    }
}

impl<R: BufRead> Iterator for Keys<R> {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_key().transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(list: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        Keys::new(list)?.collect()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_keys() {
        let text = "\u{FEFF}a\r\n\r\n b \r\u{10A}\n\u{1F600}";
        let utf16 =
            |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<_>>();
        for list in
            [text.into(), text[3..].into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        {
            assert_eq!(
                read(&list).unwrap(),
                ["a", " b ", "\u{10A}", "\u{1F600}"].map(str::as_bytes)
            );
        }
        assert_eq!(read(b"\xE9").unwrap(), [b"\xE9"]);
        assert_eq!(read(b"").unwrap().len(), 0);
    }

    #[test]
    fn a_damaged_line_is_reported_by_its_number() {
        let long = vec![b'x'; LINE_BYTES_MAX + 1];
        assert!(read(&long[1..]).is_ok());
        for (list, expected) in [
            (&long[..], "line 1 is longer than 65536 bytes"),
            (b"a\r\n\n\rb\0", "line 4 contains a NUL"),
            (b"\xFF\xFE\n\0a", "line 2 is not valid UTF-16"),
            (b"\xFF\xFE\0\xD8\n\0", "line 1 is not valid UTF-16"),
        ] {
            let error = read(list).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
