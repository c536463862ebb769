//! Encodes the updates to scripts and libraries that the nodes of a cluster send each other:
//!
//! ```text
//! | kind 1 | for libraries, the stamp of the change: time 8, server 8 | source or name |
//! ```
//!
//! The numbers are sizes in bytes. Scripts need no stamp. A script is identified by its SHA-1, so one never replaces
//! another.

use bytes::Bytes;

/// The time of a library change and the server that made it. Stamps are unique, and the later one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The wall clock time, raised if necessary to be later than every change that the node knew of.
    pub time_us: u64,
    pub server: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptUpdate<'a> {
    /// A new script. `loaded` means that it came from SCRIPT LOAD, and so stays until SCRIPT FLUSH.
    Script {
        text: &'a [u8],
        loaded: bool,
    },
    ScriptsFlushed,
    Library {
        at: Stamp,
        text: &'a [u8],
    },
    LibraryDeleted {
        at: Stamp,
        name: &'a [u8],
    },
    /// All libraries older than `at` were deleted.
    LibrariesFlushed {
        at: Stamp,
    },
}

impl<'a> ScriptUpdate<'a> {
    pub fn to_bytes(self) -> Bytes {
        let (kind, at, text) = match self {
            Self::Script { text, loaded: false } => (0, None, text),
            Self::Script { text, loaded: true } => (1, None, text),
            Self::ScriptsFlushed => (2, None, &[][..]),
            Self::Library { at, text } => (3, Some(at), text),
            Self::LibraryDeleted { at, name } => (4, Some(at), name),
            Self::LibrariesFlushed { at } => (5, Some(at), &[][..]),
        };
        let mut out = Vec::with_capacity(1 + size_of::<Stamp>() + text.len());
        out.push(kind);
        if let Some(Stamp { time_us, server }) = at {
            out.extend_from_slice(&time_us.to_le_bytes());
            out.extend_from_slice(&server.to_le_bytes());
        }
        out.extend_from_slice(text);
        out.into()
    }

    /// Returns `None` for an update that this version does not understand.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        Some(match kind {
            0 | 1 => Self::Script { text: rest, loaded: *kind == 1 },
            2 if rest.is_empty() => Self::ScriptsFlushed,
            3..=5 => {
                let (time_us, rest) = rest.split_first_chunk()?;
                let (server, text) = rest.split_first_chunk()?;
                let time_us = u64::from_le_bytes(*time_us);
                let at = Stamp { time_us, server: u64::from_le_bytes(*server) };
                match kind {
                    3 => Self::Library { at, text },
                    4 => Self::LibraryDeleted { at, name: text },
                    _ if text.is_empty() => Self::LibrariesFlushed { at },
                    _ => return None,
                }
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_round_trip_and_malformed_ones_are_refused() {
        let (at, text) = (Stamp { time_us: 7, server: 1 << 40 }, &b"text"[..]);
        for update in [
            ScriptUpdate::Script { text, loaded: false },
            ScriptUpdate::Script { text: b"", loaded: true },
            ScriptUpdate::ScriptsFlushed,
            ScriptUpdate::Library { at, text },
            ScriptUpdate::LibraryDeleted { at, name: text },
            ScriptUpdate::LibrariesFlushed { at },
        ] {
            assert_eq!(ScriptUpdate::read(&update.to_bytes()), Some(update));
        }
        for bytes in [&b""[..], b"\x06", b"\x02x", b"\x03short", &[5; 18]] {
            assert_eq!(ScriptUpdate::read(bytes), None, "{bytes:?}");
        }
    }
}
