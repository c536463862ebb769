//! Handles Redis's compact encodings: listpacks, and the ziplists and intsets of older versions. The size, the element
//! count and the back lengths that an encoded value declares are validated, not trusted. A back length follows each
//! listpack entry and repeats its size. In the layouts below, the numbers after a field are its size in bytes.
//!
//! listpack: | bytes 4 | elements 2 | entry … | 0xFF |, an entry: | encoding | data | length back 1 to 5 |
//! ziplist:  | bytes 4 | tail 4 | elements 2 | entry … | 0xFF |, an entry: | previous 1 or 5 | encoding | data |
//! zipmap:   | pairs 1 | pair … | 0xFF |, a pair: | length 1 or 5 | field | length 1 or 5 | unused 1 | value | unused bytes |
//! intset:   | width 4 | elements 4 | integers |

use ringlane_store::types::Item;

use super::read::Bytes;

/// The element count in a header when the real count does not fit.
const UNCOUNTED: u16 = u16::MAX;
const END: u8 = 0xFF;

/// Returns the elements of a listpack as strings.
pub fn listpack(block: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut elements = Vec::new();
    visit_listpack(block, &mut |element| {
        elements.push(element.to_vec());
        Some(())
    })?;
    Some(elements)
}

/// Visits the elements of a listpack as strings. Stops if the listpack is malformed or `visit` returns None.
pub fn visit_listpack(block: &[u8], visit: &mut dyn FnMut(&[u8]) -> Option<()>) -> Option<()> {
    let mut bytes = Bytes(block);
    let declared = u32::from_le_bytes(bytes.array()?);
    let count = u16::from_le_bytes(bytes.array()?);
    if usize::try_from(declared).ok()? != block.len() {
        return None;
    }
    let mut found = 0;
    while bytes.0.first()? != &END {
        let before = bytes.0.len();
        visit(listpack_entry(&mut bytes)?.bytes(&mut itoa::Buffer::new()))?;
        found += 1;
        let length = before - bytes.0.len();
        // For entry lengths such as 16,383, Redis writes a back length that is one byte longer than necessary. Valkey
        // 9.1 and later do not, so both forms are accepted.
        let shorter = back_bytes(length - 1) < back_bytes(length) && bytes.0.first() == Some(&0x7F);
        bytes.take(back_bytes(length) - usize::from(shorter))?;
    }
    is_finished(&bytes, count, found).then_some(())
}

/// Returns the size of the back length that follows an entry of `length` bytes.
fn back_bytes(length: usize) -> usize {
    match length {
        0..=127 => 1,
        128..=16_382 => 2,
        16_383..=2_097_150 => 3,
        2_097_151..=268_435_454 => 4,
        _ => 5,
    }
}

/// A builder of a listpack.
#[derive(Default)]
pub struct Listpack {
    entries: Vec<u8>,
    count: usize,
}

impl Listpack {
    /// Returns the size of the entries in bytes.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn item(&mut self, item: Item<'_>) {
        match item {
            Item::Integer(integer) => self.integer(integer),
            Item::Text(text) => self.text(text),
        }
    }

    /// Appends an integer in its shortest encoding.
    pub fn integer(&mut self, integer: i64) {
        let bytes = integer.to_le_bytes();
        match integer {
            0..=127 => self.entry(&[bytes[0]], &[]),
            // This encoding has 13 bits, with the high bits first.
            -4096..=4095 => self.entry(&[0xC0 | bytes[1] & 0x1F, bytes[0]], &[]),
            -0x8000..=0x7FFF => self.entry(&[0xF1], &bytes[..2]),
            -0x80_0000..=0x7F_FFFF => self.entry(&[0xF2], &bytes[..3]),
            -0x8000_0000..=0x7FFF_FFFF => self.entry(&[0xF3], &bytes[..4]),
            _ => self.entry(&[0xF4], &bytes),
        }
    }

    fn text(&mut self, text: &[u8]) {
        // No argument is as long as 4 GiB.
        let length = (text.len() as u32).to_le_bytes();
        match text.len() {
            0..=63 => self.entry(&[0x80 | length[0]], text),
            64..=4095 => self.entry(&[0xE0 | length[1], length[0]], text),
            _ => self.entry(&[0xF0, length[0], length[1], length[2], length[3]], text),
        }
    }

    fn entry(&mut self, head: &[u8], data: &[u8]) {
        self.entries.extend_from_slice(head);
        self.entries.extend_from_slice(data);
        let length = head.len() + data.len();
        // The back length has seven bits per byte, most significant first. All bytes but the first have their top bit
        // set.
        for place in (0..back_bytes(length)).rev() {
            let mark = if place + 1 == back_bytes(length) { 0 } else { 0x80 };
            self.entries.push((length >> (7 * place)) as u8 & 0x7F | mark);
        }
        self.count += 1;
    }

    /// Appends the elements of `other`.
    pub fn append(&mut self, other: &Self) {
        self.entries.extend_from_slice(&other.entries);
        self.count += other.count;
    }

    /// Returns the encoded listpack, with its header and terminator.
    pub fn finish(self) -> Vec<u8> {
        let length = (self.entries.len() + 7) as u32;
        let count = u16::try_from(self.count).unwrap_or(UNCOUNTED);
        let mut block = Vec::with_capacity(self.entries.len() + 7);
        block.extend_from_slice(&length.to_le_bytes());
        block.extend_from_slice(&count.to_le_bytes());
        block.extend_from_slice(&self.entries);
        block.push(END);
        block
    }
}

fn listpack_entry<'a>(bytes: &mut Bytes<'a>) -> Option<Item<'a>> {
    let first = bytes.byte()?;
    let length = match first {
        0x00..=0x7F => return Some(Item::Integer(i64::from(first))),
        0x80..=0xBF => usize::from(first & 0x3F),
        0xC0..=0xDF => {
            let raw = i64::from(first & 0x1F) << 8 | i64::from(bytes.byte()?);
            return Some(Item::Integer(if raw >= 1 << 12 { raw - (1 << 13) } else { raw }));
        }
        0xE0..=0xEF => usize::from(first & 0x0F) << 8 | usize::from(bytes.byte()?),
        0xF0 => usize::try_from(u32::from_le_bytes(bytes.array()?)).ok()?,
        0xF1 => return Some(Item::Integer(i64::from(i16::from_le_bytes(bytes.array()?)))),
        0xF2 => return Some(Item::Integer(integer24(bytes)?)),
        0xF3 => return Some(Item::Integer(i64::from(i32::from_le_bytes(bytes.array()?)))),
        0xF4 => return Some(Item::Integer(i64::from_le_bytes(bytes.array()?))),
        0xF5..=0xFF => return None,
    };
    bytes.take(length).map(Item::Text)
}

/// Returns the elements of a ziplist as strings.
pub fn ziplist(block: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut bytes = Bytes(block);
    let declared = u32::from_le_bytes(bytes.array()?);
    let tail = u32::from_le_bytes(bytes.array()?);
    let count = u16::from_le_bytes(bytes.array()?);
    if usize::try_from(declared).ok()? != block.len() || usize::try_from(tail).ok()? >= block.len()
    {
        return None;
    }
    let mut elements = Vec::new();
    while bytes.0.first()? != &END {
        if bytes.byte()? == 0xFE {
            bytes.array::<4>()?;
        }
        elements.push(ziplist_entry(&mut bytes)?);
    }
    finished(&bytes, count, elements)
}

fn ziplist_entry(bytes: &mut Bytes<'_>) -> Option<Vec<u8>> {
    let first = bytes.byte()?;
    let length = match first {
        0x00..=0x3F => usize::from(first),
        0x40..=0x7F => usize::from(first & 0x3F) << 8 | usize::from(bytes.byte()?),
        0x80 => usize::try_from(u32::from_be_bytes(bytes.array()?)).ok()?,
        0xC0 => return Some(text(i64::from(i16::from_le_bytes(bytes.array()?)))),
        0xD0 => return Some(text(i64::from(i32::from_le_bytes(bytes.array()?)))),
        0xE0 => return Some(text(i64::from_le_bytes(bytes.array()?))),
        0xF0 => return Some(text(integer24(bytes)?)),
        0xFE => return Some(text(i64::from(i8::from_le_bytes(bytes.array()?)))),
        0xF1..=0xFD => return Some(text(i64::from(first & 0x0F) - 1)),
        _ => return None,
    };
    bytes.take(length).map(<[u8]>::to_vec)
}

/// Returns the elements if only the terminator remains and their number matches the header's `count`.
fn finished(bytes: &Bytes<'_>, count: u16, elements: Vec<Vec<u8>>) -> Option<Vec<Vec<u8>>> {
    is_finished(bytes, count, elements.len()).then_some(elements)
}

fn is_finished(bytes: &Bytes<'_>, count: u16, found: usize) -> bool {
    bytes.0 == [END] && (count == UNCOUNTED || usize::from(count) == found)
}

/// Returns the alternating fields and values of a zipmap.
pub fn zipmap(block: &[u8]) -> Option<Vec<Vec<u8>>> {
    const LONG: u8 = 254;
    let mut bytes = Bytes(block);
    let pairs = bytes.byte()?;
    let mut elements = Vec::new();
    while bytes.0.first()? != &END {
        let length = match bytes.byte()? {
            LONG => usize::try_from(u32::from_le_bytes(bytes.array()?)).ok()?,
            short => usize::from(short),
        };
        let unused = if elements.len() % 2 == 1 { bytes.byte()? } else { 0 };
        elements.push(bytes.take(length)?.to_vec());
        bytes.take(usize::from(unused))?;
    }
    finished(&bytes, if pairs < LONG { 2 * u16::from(pairs) } else { UNCOUNTED }, elements)
}

/// Returns the members of an intset as strings.
pub fn intset(block: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut bytes = Bytes(block);
    let width = u32::from_le_bytes(bytes.array()?);
    let count = usize::try_from(u32::from_le_bytes(bytes.array()?)).ok()?;
    if bytes.0.len() != count.checked_mul(usize::try_from(width).ok()?)? {
        return None;
    }
    (0..count)
        .map(|_| {
            Some(text(match width {
                2 => i64::from(i16::from_le_bytes(bytes.array()?)),
                4 => i64::from(i32::from_le_bytes(bytes.array()?)),
                8 => i64::from_le_bytes(bytes.array()?),
                _ => return None,
            }))
        })
        .collect()
}

fn integer24(bytes: &mut Bytes<'_>) -> Option<i64> {
    let [a, b, c] = bytes.array()?;
    // The sign is in the highest of the three bytes.
    Some(i64::from(i32::from_le_bytes([0, a, b, c]) >> 8))
}

fn text(integer: i64) -> Vec<u8> {
    itoa::Buffer::new().format(integer).as_bytes().to_vec()
}
