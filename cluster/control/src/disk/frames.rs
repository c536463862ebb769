//! Defines the layout of a node's files: a header that identifies the file, followed by frames. Each `fsync` covers one
//! frame, so only the last frame can be torn. If any other frame is incomplete, the file is damaged.
//!
//! ```text
//! head   | RLC 3 | kind 1 | format version 4 |
//! frame  | length 4 | checksum of the body 4 | checksum of these eight bytes 4 | body |
//! ```
//! Numbers are little-endian, checksums are CRC-32.

/// The format version of all files of a node, and those of a node file with a hash seed and with a protocol.
const FORMAT_VERSION: u32 = 1;
pub const FORMAT_VERSION_WITH_SEED: u32 = 2;
pub const FORMAT_VERSION_WITH_PROTOCOL: u32 = 3;

pub const HEAD_BYTES: usize = 8;
const FRAME_HEAD_BYTES: usize = 12;

/// What a frame may hold.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// A shorter run of zeros does not indicate a hole, because numbers contain many zeros.
const HOLE_BYTES_MIN: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Node,
    NodeWithSeed,
    NodeWithProtocol,
    Log,
    Table,
}

pub fn head(kind: Kind) -> [u8; HEAD_BYTES] {
    let (letter, format_version) = match kind {
        Kind::Node => (b'N', FORMAT_VERSION),
        Kind::NodeWithSeed => (b'N', FORMAT_VERSION_WITH_SEED),
        Kind::NodeWithProtocol => (b'N', FORMAT_VERSION_WITH_PROTOCOL),
        Kind::Log => (b'L', FORMAT_VERSION),
        Kind::Table => (b'T', FORMAT_VERSION),
    };
    let format_version = format_version.to_le_bytes();
    [
        b'R',
        b'L',
        b'C',
        letter,
        format_version[0],
        format_version[1],
        format_version[2],
        format_version[3],
    ]
}

/// The result of checking a file's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Head {
    Right,
    OtherFormatVersion(u32),
    Damaged,
}

pub fn read_head(file: &[u8], kind: Kind) -> Head {
    let expected = head(kind);
    match file.first_chunk::<HEAD_BYTES>() {
        Some(found) if *found == expected => Head::Right,
        Some([a, b, c, d, format_version @ ..]) if [*a, *b, *c, *d] == expected[..4] => {
            Head::OtherFormatVersion(u32::from_le_bytes(*format_version))
        }
        Some(_) | None => Head::Damaged,
    }
}

pub fn write_frame(body: &[u8], out: &mut Vec<u8>) {
    let begin = out.len();
    out.extend_from_slice(&(body.len() as u32).to_le_bytes());
    out.extend_from_slice(&crc32fast::hash(body).to_le_bytes());
    let check = crc32fast::hash(&out[begin..]);
    out.extend_from_slice(&check.to_le_bytes());
    out.extend_from_slice(body);
}

/// What is found at an offset of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next<'a> {
    Frame {
        body: &'a [u8],
        end: usize,
    },
    End,
    /// The last frame was only partly written, so its content was never acknowledged.
    Torn,
    Damaged,
}

pub fn next(file: &[u8], at: usize) -> Next<'_> {
    let rest = file.get(at..).unwrap_or_default();
    if rest.is_empty() {
        return Next::End;
    }
    let Some((length, checksum)) = frame_head(rest) else {
        // Without a length the end of this frame is unknown, so search the rest of the file for a valid frame.
        let whole = |from: usize| {
            let frame = &rest[from..];
            frame_head(frame).is_some_and(|(length, checksum)| {
                body(frame, length).is_some_and(|body| crc32fast::hash(body) == checksum)
            })
        };
        let torn = rest.len() < FRAME_HEAD_BYTES || has_hole(rest, at);
        return if torn && !(1..rest.len()).any(whole) { Next::Torn } else { Next::Damaged };
    };
    let Some(body) = body(rest, length) else { return Next::Torn };
    let end = at + FRAME_HEAD_BYTES + length;
    if crc32fast::hash(body) == checksum {
        Next::Frame { body, end }
    } else if end == file.len() && has_hole(body, at + FRAME_HEAD_BYTES) {
        Next::Torn
    } else {
        Next::Damaged
    }
}

/// The length and checksum of the body, if the head of the frame is whole.
fn frame_head(frame: &[u8]) -> Option<(usize, u32)> {
    let number = |at: usize| {
        let bytes = frame.get(at..at + 4)?.try_into().ok()?;
        Some(u32::from_le_bytes(bytes))
    };
    let (length, checksum, check) = (number(0)? as usize, number(4)?, number(8)?);
    (length <= BODY_BYTES_MAX && crc32fast::hash(&frame[..8]) == check)
        .then_some((length, checksum))
}

fn body(frame: &[u8], length: usize) -> Option<&[u8]> {
    frame.get(FRAME_HEAD_BYTES..FRAME_HEAD_BYTES + length)
}

/// Whether a sector of these bytes, which start at offset `at` of the file, was never written.
fn has_hole(mut bytes: &[u8], mut at: usize) -> bool {
    while !bytes.is_empty() {
        let (sector, rest) = bytes.split_at((SECTOR_BYTES - at % SECTOR_BYTES).min(bytes.len()));
        if sector.len() >= HOLE_BYTES_MIN && sector.iter().all(|byte| *byte == 0) {
            return true;
        }
        (at, bytes) = (at + sector.len(), rest);
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn file(bodies: &[Vec<u8>]) -> Vec<u8> {
        let mut file = head(Kind::Log).to_vec();
        for body in bodies {
            write_frame(body, &mut file);
        }
        file
    }

    /// The bodies, and what follows them.
    fn read(file: &[u8]) -> (Vec<Vec<u8>>, Next<'_>) {
        let (mut bodies, mut at) = (Vec::new(), HEAD_BYTES);
        loop {
            match next(file, at) {
                Next::Frame { body, end } => (at, ()) = (end, bodies.push(body.to_vec())),
                other => return (bodies, other),
            }
        }
    }

    /// Bodies without zeros, some longer than a sector.
    fn bodies() -> impl Strategy<Value = Vec<Vec<u8>>> {
        proptest::collection::vec(proptest::collection::vec(1..=u8::MAX, 1..1500), 1..5)
    }

    proptest! {
        #[test]
        fn a_frame_that_was_not_written_whole_is_torn_and_the_others_stay(
            bodies in bodies(),
            cut in any::<proptest::sample::Index>(),
        ) {
            let whole = file(&bodies);
            let before = file(&bodies[..bodies.len() - 1]).len();
            let cut = before + 1 + cut.index(whole.len() - before - 1);
            prop_assert_eq!(read(&whole), (bodies.clone(), Next::End));
            let (left, end) = read(&whole[..cut]);
            prop_assert_eq!((left, end), (bodies[..bodies.len() - 1].to_vec(), Next::Torn));
            // The file has its length, and the sectors from here on were never written.
            let from = cut.next_multiple_of(SECTOR_BYTES);
            if from + HOLE_BYTES_MIN <= whole.len() {
                let mut holed = whole;
                holed[from..].fill(0);
                let (left, end) = read(&holed);
                prop_assert_eq!((left.len(), end), (bodies.len() - 1, Next::Torn));
            }
        }

        #[test]
        fn any_other_change_is_damage(
            bodies in bodies(),
            at in any::<proptest::sample::Index>(),
            bit in 0..8u8,
        ) {
            let mut changed = file(&bodies);
            let at = HEAD_BYTES + at.index(changed.len() - HEAD_BYTES);
            changed[at] ^= 1 << bit;
            prop_assert_eq!(read(&changed).1, Next::Damaged);
        }
    }

    #[test]
    fn a_sector_that_is_gone_in_the_middle_is_damage() {
        let mut holed = file(&[vec![1; 600], vec![2; 600], vec![3; 600]]);
        holed[512..1024].fill(0);
        assert_eq!(read(&holed), (vec![], Next::Damaged));
        let mut holed = file(&[vec![1; 492], vec![2; 600]]);
        holed[512..].fill(0);
        assert_eq!(read(&holed), (vec![vec![1; 492]], Next::Torn));
    }

    #[test]
    fn headers_distinguish_other_format_versions_from_other_files() {
        let mut other = head(Kind::Log);
        assert_eq!(read_head(&other, Kind::Log), Head::Right);
        assert_eq!(read_head(&other, Kind::Table), Head::Damaged);
        assert_eq!(read_head(b"RLCL", Kind::Log), Head::Damaged);
        other[4] = 2;
        assert_eq!(read_head(&other, Kind::Log), Head::OtherFormatVersion(2));
    }
}
