//! Defines a function library and its serialisation format. The compiled functions belong to each lane (`host.rs`).

use ringlane_command::CommandError;
use ringlane_command::dump::{CRC, is_known, with_footer};

use crate::vm::Registered;

/// A function of a library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FunctionEntry {
    pub name: Vec<u8>,
    pub description: Option<Vec<u8>>,
    pub flags: Vec<Vec<u8>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Library {
    pub name: Vec<u8>,
    /// The source, including the shebang line.
    pub text: Vec<u8>,
    pub functions: Vec<FunctionEntry>,
    /// Whether the source contains the word PUBLISH, ignoring case.
    pub may_publish: bool,
    /// Whether the functions access only the keys that are passed to them.
    pub declares_keys: bool,
}

impl From<&Registered> for FunctionEntry {
    fn from(registered: &Registered) -> Self {
        Self {
            name: registered.name.clone(),
            description: registered.description.clone(),
            flags: registered.flags.clone(),
        }
    }
}

// FUNCTION DUMP uses the RDB format: an opcode and a string for each library, followed by the RDB version and a
// checksum.
// <https://rdb.fnordig.de/file_format.html>, <https://redis.io/docs/latest/commands/function-dump/>

/// The RDB opcode that precedes each library.
const MARK: u8 = 245;
/// The RDB version that is written, which is that of Redis 7.0.
const VERSION: u16 = 10;
const FOOTER_BYTES: usize = 10;

/// Serialises the libraries as the payload of FUNCTION DUMP.
pub fn dump(sources: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let mut payload = Vec::new();
    for source in sources {
        payload.push(MARK);
        let length = source.as_ref().len();
        if length < 1 << 6 {
            payload.push(length as u8);
        } else if length < 1 << 14 {
            payload.extend_from_slice(&(length as u16 | 1 << 14).to_be_bytes());
        } else {
            payload.push(0x80);
            payload.extend_from_slice(&(length as u32).to_be_bytes());
        }
        payload.extend_from_slice(source.as_ref());
    }
    with_footer(&payload, VERSION)
}

const DAMAGED: CommandError = CommandError::Fixed("ERR failed loading functions");

/// Returns the sources of the libraries in a payload of FUNCTION DUMP.
pub fn restore(payload: &[u8]) -> Result<Vec<Vec<u8>>, CommandError> {
    const WRONG: CommandError =
        CommandError::Fixed("ERR DUMP payload version or checksum are wrong");
    let body_bytes = payload.len().checked_sub(FOOTER_BYTES).ok_or(WRONG)?;
    let (body, footer) = payload.split_at(body_bytes);
    let version = u16::from_le_bytes([footer[0], footer[1]]);
    let (checked, checksum) = payload.split_at(payload.len() - size_of::<u64>());
    if !is_known(version) || CRC.checksum(checked).to_le_bytes() != *checksum {
        return Err(WRONG);
    }
    let mut rest = body;
    let mut texts = Vec::new();
    while let Some((mark, after)) = rest.split_first() {
        if *mark != MARK {
            return Err(CommandError::Fixed("ERR given type is not a function"));
        }
        rest = after;
        texts.push(read_string(&mut rest).ok_or(DAMAGED)?);
    }
    Ok(texts)
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

/// An RDB length prefix: either a length or the id of a special string encoding.
enum Length {
    Plain(usize),
    Packed(u8),
}

fn read_length(rest: &mut &[u8]) -> Option<Length> {
    let first = take(rest, 1)?[0];
    Some(match first >> 6 {
        0 => Length::Plain(usize::from(first)),
        1 => Length::Plain(usize::from(first & 0x3f) << 8 | usize::from(take(rest, 1)?[0])),
        2 if first == 0x80 => {
            let bytes = take(rest, 4)?.try_into().ok()?;
            Length::Plain(u32::from_be_bytes(bytes) as usize)
        }
        2 if first == 0x81 => {
            let bytes = take(rest, 8)?.try_into().ok()?;
            Length::Plain(usize::try_from(u64::from_be_bytes(bytes)).ok()?)
        }
        3 => Length::Packed(first & 0x3f),
        _ => return None,
    })
}

fn plain_length(rest: &mut &[u8]) -> Option<usize> {
    match read_length(rest)? {
        Length::Plain(length) => Some(length),
        Length::Packed(_) => None,
    }
}

fn read_string(rest: &mut &[u8]) -> Option<Vec<u8>> {
    /// The LZF encoding. The other special encodings are integers, which cannot be libraries.
    const COMPRESSED: u8 = 3;
    match read_length(rest)? {
        Length::Plain(length) => take(rest, length).map(<[u8]>::to_vec),
        Length::Packed(COMPRESSED) => {
            let packed = plain_length(rest)?;
            let length = plain_length(rest)?;
            decompress(take(rest, packed)?, length)
        }
        Length::Packed(_) => None,
    }
}

/// The maximum expansion ratio of LZF: a back-reference of three bytes yields up to 264.
const EXPANSION_MAX: usize = 88;

/// Decompresses LZF, which consists of literal runs and back-references: <http://oldhome.schmorp.de/marc/liblzf.html>.
fn decompress(packed: &[u8], length: usize) -> Option<Vec<u8>> {
    if length > packed.len().saturating_mul(EXPANSION_MAX) {
        return None;
    }
    let mut text = Vec::with_capacity(length);
    let mut rest = packed;
    while !rest.is_empty() {
        let control = usize::from(take(&mut rest, 1)?[0]);
        if control < 32 {
            text.extend_from_slice(take(&mut rest, control + 1)?);
        } else {
            let mut count = control >> 5;
            if count == 7 {
                count += usize::from(take(&mut rest, 1)?[0]);
            }
            let low = usize::from(take(&mut rest, 1)?[0]);
            let back = ((control & 0x1f) << 8 | low) + 1;
            let start = text.len().checked_sub(back)?;
            for at in start..start + count + 2 {
                text.push(text[at]);
            }
        }
        if text.len() > length {
            return None;
        }
    }
    (text.len() == length).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_dump_is_that_of_redis() {
        assert_eq!(dump([""; 0]), b"\n\0]\x9b\\@\x0f\x7f\xa2\xda");
    }

    #[test]
    fn dumps_round_trip_and_corrupt_ones_are_refused() {
        let long = "y".repeat(70_000);
        for text in ["", "short", &"z".repeat(63), &"z".repeat(64), &long] {
            let payload = dump([text, "other"]);
            let restored = restore(&payload).expect("sound");
            assert_eq!(restored, [text.as_bytes(), b"other"]);
            for at in (0..payload.len()).step_by(payload.len() / 50 + 1) {
                let mut damaged = payload.clone();
                damaged[at] ^= 0x40;
                assert!(restore(&damaged).is_err(), "byte {at}");
            }
        }
        assert!(restore(b"").is_err());
    }

    #[test]
    fn lzf_decompression_checks_bounds() {
        // The input is the literal "ab", then a back-reference with distance 2 and length 10.
        assert_eq!(decompress(b"\x01ab\xe0\x01\x01", 12).as_deref(), Some(&b"abababababab"[..]));
        for (packed, length) in [
            (&b"\x01ab\xe0\x01\x05"[..], 12),
            (b"\x05ab", 6),
            (b"\x01ab", 3),
            (b"\xe0", 9),
            (b"", 1),
        ] {
            assert_eq!(decompress(packed, length), None, "{packed:?}");
        }
    }
}
