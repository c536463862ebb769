//! This file encodes the frames on a trunk. `docs/cluster-formats.md` describes them.
//!
//! frame: | kind 1 | channel 4 | count 4 | `count` bytes, for `Open` and `Data` |

use ringlane_base::wire::{Malformed, Reader, Wire};

use crate::ring::buffers::RECEIVE_BUFFER_BYTES;

/// The longest session of a relayed client, as on a socket of its own.
pub const SESSION_BYTES_MAX: usize = 1 << 20;
/// The most data in one frame, which fills one receive buffer.
pub const DATA_BYTES_MAX: usize = RECEIVE_BUFFER_BYTES;
const _: () = assert!(DATA_BYTES_MAX == 8 << 10, "other nodes rely on this length");

const HEADER_BYTES: usize = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// The relaying node opens a channel for the client with this session.
    Open(&'a [u8]),
    Data(&'a [u8]),
    /// The number of additional data bytes that the receiver of this frame may send.
    Credit(u32),
    /// The number of bytes for which the sender lacks credit.
    Wants(u32),
    /// The sender sends no more data, but still receives.
    End,
    /// The sender has forgotten the channel.
    Close,
    /// This frame and its response concern the trunk, and name no channel.
    Ping,
    Pong,
}

impl<'a> Frame<'a> {
    /// Appends the frame for the channel with this number.
    #[inline]
    pub fn write(self, number: u32, out: &mut Vec<u8>) {
        let (kind, count, bytes): (u8, u32, &[u8]) = match self {
            Self::Open(session) => (0, session.len() as u32, session),
            Self::Data(bytes) => (1, bytes.len() as u32, bytes),
            Self::Credit(count) => (2, count, &[]),
            Self::Wants(count) => (3, count, &[]),
            Self::End => (4, 0, &[]),
            Self::Close => (5, 0, &[]),
            Self::Ping => (6, 0, &[]),
            Self::Pong => (7, 0, &[]),
        };
        kind.write(out);
        number.write(out);
        count.write(out);
        out.extend_from_slice(bytes);
    }

    /// Reads the first frame, and returns it with the number of its channel.
    ///
    /// # Errors
    /// `Malformed::Short` means that the rest of the frame has not arrived. After any other error the trunk is useless.
    #[inline]
    pub fn read(bytes: &'a [u8]) -> Result<(u32, Self), Malformed> {
        let from = &mut Reader::new(bytes);
        let (kind, number, count) = (u8::read(from)?, u32::read(from)?, u32::read(from)?);
        let frame = match (kind, count as usize) {
            (0, length @ ..=SESSION_BYTES_MAX) => Self::Open(from.take(length)?),
            (1, length @ 1..=DATA_BYTES_MAX) => Self::Data(from.take(length)?),
            (2, _) => Self::Credit(count),
            (3, _) => Self::Wants(count),
            (4, 0) => Self::End,
            (5, 0) => Self::Close,
            (6, 0) => Self::Ping,
            (7, 0) => Self::Pong,
            _ => return Err(Malformed::Meaningless),
        };
        Ok((number, frame))
    }

    /// The length of the encoded frame.
    #[inline]
    pub fn length(self) -> usize {
        HEADER_BYTES
            + if let Self::Open(bytes) | Self::Data(bytes) = self { bytes.len() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_keep_their_bytes_and_a_part_of_one_is_short() {
        for (frame, bytes) in [
            (Frame::Open(b"s"), &b"\x00\x07\0\0\0\x01\0\0\0s"[..]),
            (Frame::Data(b"ab"), b"\x01\x07\0\0\0\x02\0\0\0ab"),
            (Frame::Credit(258), b"\x02\x07\0\0\0\x02\x01\0\0"),
            (Frame::Wants(3), b"\x03\x07\0\0\0\x03\0\0\0"),
            (Frame::End, b"\x04\x07\0\0\0\0\0\0\0"),
            (Frame::Close, b"\x05\x07\0\0\0\0\0\0\0"),
            (Frame::Ping, b"\x06\x07\0\0\0\0\0\0\0"),
            (Frame::Pong, b"\x07\x07\0\0\0\0\0\0\0"),
        ] {
            let mut written = Vec::new();
            frame.write(7, &mut written);
            assert_eq!((&written[..], frame.length()), (bytes, bytes.len()));
            assert_eq!(Frame::read(bytes), Ok((7, frame)));
            assert!(
                (0..bytes.len()).all(|end| Frame::read(&bytes[..end]) == Err(Malformed::Short))
            );
        }
    }

    #[test]
    fn unknown_empty_and_overlong_frames_are_refused() {
        for (kind, count) in [(8, 0), (1, 0), (1, DATA_BYTES_MAX + 1), (0, SESSION_BYTES_MAX + 1)] {
            let bytes = [&[kind, 0, 0, 0, 0][..], &(count as u32).to_le_bytes()].concat();
            assert_eq!(Frame::read(&bytes), Err(Malformed::Meaningless));
        }
    }
}
