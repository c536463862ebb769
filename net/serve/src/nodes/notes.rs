//! This file encodes the notes that pass between lanes of different nodes: those of client-side caching,
//! the keys that were read at replicas, and the flow and loss of published messages.

use bytes::Bytes;
use ringlane_base::{Database, LaneId};
use ringlane_cluster_core::wire::{Malformed, Reader, Wire, choices, write_bytes};
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::{Changed, Channels, Invalid, Kind, Note, Signal};

/// See the variants of `Note` and `Invalid`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerNote {
    Used(List<(u8, Name)>),
    Prefixes(List<(Name, bool)>),
    TrackerGone(ConnectionId),
    InvalidateRead {
        key: Name,
        by: List<ConnectionId>,
    },
    /// Each key comes with the receiver's connection that has changed it, if one has.
    InvalidatePrefixed(List<(Name, Option<ConnectionId>)>),
    InvalidateAll,
    /// Only under protocol 5.
    MessagesLost,
    /// This and the following notes require protocol 6.
    ChannelsLost {
        kind: Kind,
        name: Name,
        is_prefix: bool,
    },
    Signal(Signal),
}

choices! {
    PeerNote {
        0 Used(keys)
        1 Prefixes(changes)
        2 TrackerGone(connection)
        3 InvalidateRead { key, by }
        4 InvalidatePrefixed(keys)
        5 InvalidateAll
        6 MessagesLost
        7 ChannelsLost { kind, name, is_prefix }
        8 Signal(signal)
    }
}

/// A key or a prefix. Only its frame limits its length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name(Bytes);

/// Only its frame limits its length, so no memory is reserved for the items ahead of reading them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List<T>(Vec<T>);

impl PeerNote {
    /// Returns None for a note that does not travel in this form.
    pub fn of(note: Note) -> Option<Self> {
        Some(match note {
            Note::Used(keys) => {
                Self::Used(List(map(keys, |(database, key)| (database.0, Name(key.into())))))
            }
            Note::Prefixes(changes) => {
                Self::Prefixes(List(map(changes, |(prefix, is_added)| (Name(prefix), is_added))))
            }
            Note::TrackerGone(connection) => Self::TrackerGone(connection),
            Note::Invalidate(Invalid::Read { key, by, .. }) => {
                Self::InvalidateRead { key: Name(key), by: List(map(by, |it| it.connection)) }
            }
            Note::Invalidate(Invalid::Changed(keys)) => {
                Self::InvalidatePrefixed(List(map(keys, |it| {
                    (Name(it.key), it.writer.map(|(_, id)| id))
                })))
            }
            Note::InvalidateAll(_) => Self::InvalidateAll,
            Note::MessagesLost(None) => Self::MessagesLost,
            Note::MessagesLost(Some(Channels { kind, name, is_prefix })) => {
                Self::ChannelsLost { kind, name: Name(name), is_prefix }
            }
            Note::Signal(signal) => Self::Signal(signal),
            Note::Register { .. }
            | Note::Registered { .. }
            | Note::Publish { .. }
            | Note::Announce(_)
            | Note::Relay(_)
            | Note::Published { .. }
            | Note::Deliver(_)
            | Note::Burst(_)
            | Note::Delivered { .. }
            | Note::Show(..)
            | Note::Remember { .. }
            | Note::Redirect { .. }
            | Note::RedirectBroken { .. }
            | Note::Denied(..)
            | Note::Borrow(_)
            | Note::Lent(_)
            | Note::LateWrite(..)
            | Note::Overtaken(..)
            | Note::Wake => return None,
        })
    }

    pub fn into_note(self, receiver: LaneId) -> Note {
        match self {
            Self::Used(keys) => {
                Note::Used(map(keys.0, |(database, key)| (Database(database), key.0.into())))
            }
            Self::Prefixes(changes) => {
                Note::Prefixes(map(changes.0, |(prefix, is_added)| (prefix.0, is_added)))
            }
            Self::TrackerGone(connection) => Note::TrackerGone(connection),
            Self::InvalidateRead { key, by } => Note::Invalidate(Invalid::Read {
                key: key.0,
                by: map(by.0, Into::into),
                writer: None,
            }),
            Self::InvalidatePrefixed(keys) => {
                Note::Invalidate(Invalid::Changed(map(keys.0, |(key, writer)| Changed {
                    key: key.0,
                    writer: writer.map(|id| (receiver, id)),
                    // The layout `spread` has no other database.
                    database: Some(Database(0)),
                })))
            }
            Self::InvalidateAll => Note::InvalidateAll(None),
            Self::MessagesLost => Note::MessagesLost(None),
            Self::ChannelsLost { kind, name, is_prefix } => {
                Note::MessagesLost(Some(Channels { kind, name: name.0, is_prefix }))
            }
            Self::Signal(signal) => Note::Signal(signal),
        }
    }
}

/// Shortens notes for a link that is full: uses are dropped, and one flush replaces all invalidations.
pub fn shorten(notes: &mut Vec<Note>) {
    if notes.iter().any(|note| matches!(note, Note::Invalidate(_))) {
        notes.push(Note::InvalidateAll(None));
    }
    notes.retain(|note| !matches!(note, Note::Invalidate(_) | Note::Used(_)));
}

fn map<T, U>(items: Vec<T>, convert: impl FnMut(T) -> U) -> Vec<U> {
    items.into_iter().map(convert).collect()
}

impl Wire<'_> for Name {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(&self.0, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        from.bytes(usize::MAX).map(Bytes::copy_from_slice).map(Self)
    }
}

impl<'a, T: Wire<'a>> Wire<'a> for List<T> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.0.len() as u32).write(out);
        self.0.iter().for_each(|item| item.write(out));
    }

    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        (0..u32::read(from)?).map(|_| T::read(from)).collect::<Result<_, _>>().map(Self)
    }
}
