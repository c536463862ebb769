//! Defines an effect group as it travels between stores. `ringlane_store` produces and applies its bytes.

use std::ops::Deref;
use std::sync::Arc;

use ringlane_base::Millis;
use ringlane_cluster_core::replication::{Body, BorrowedGroup, FRAME_BYTES, Message, Payload};
use ringlane_cluster_core::wire::{Malformed, Reader, Wire, write_bytes};

/// The maximum size of a group, which leaves room for the longest string.
pub const GROUP_BYTES_MAX: usize = 1 << 30;

/// A longer group is sent in parts ahead of its message. Most slices of a full sync are shorter.
pub const LONG_BYTES: usize = 192 << 10;
const _: () = assert!(LONG_BYTES > FRAME_BYTES);

/// The memory overhead of a group.
const BOOKS_BYTES: usize = 64;

/// An effect group. The replication log and all messages that contain it share its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub bytes: GroupBytes,
    /// When the group was made, on the local store's steady clock. Times in the group are relative to this, so
    /// resending it later does not shift them.
    pub made_at: Millis,
    /// The number of bytes that were sent ahead of its message.
    went_ahead: u32,
}

/// A short group takes one allocation. A long one keeps its buffer, because a copy would hold up the lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupBytes {
    Short(Arc<[u8]>),
    Long(Arc<Vec<u8>>),
}

impl Deref for GroupBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short(bytes) => bytes,
            Self::Long(bytes) => bytes,
        }
    }
}

impl GroupBytes {
    fn long(mut bytes: Vec<u8>) -> Self {
        bytes.shrink_to_fit();
        Self::Long(Arc::new(bytes))
    }
}

impl Group {
    /// Takes the buffer if the group is long, and copies it otherwise.
    pub fn take(buffer: &mut Vec<u8>, made_at: Millis) -> Self {
        if buffer.len() <= LONG_BYTES {
            return Self::short(buffer, made_at);
        }
        Self { bytes: GroupBytes::long(std::mem::take(buffer)), made_at, went_ahead: 0 }
    }

    fn short(bytes: &[u8], made_at: Millis) -> Self {
        Self { bytes: GroupBytes::Short(bytes.into()), made_at, went_ahead: 0 }
    }

    /// The number of bytes that were sent ahead of its message.
    pub fn went_ahead(&self) -> usize {
        self.went_ahead as usize
    }

    /// Fills in the bytes that were sent ahead.
    pub fn complete(&mut self, bytes: Vec<u8>) {
        (self.bytes, self.went_ahead) = (GroupBytes::long(bytes), 0);
    }
}

impl Payload for Group {
    fn bytes(&self) -> usize {
        BOOKS_BYTES + self.bytes.len()
    }

    fn copy_of(group: BorrowedGroup<'_>) -> Self {
        Self::short(group.bytes, group.made_at)
    }

    fn is_long(&self) -> bool {
        self.bytes.len() > LONG_BYTES
    }
}

/// | made at 8 | length 4 | bytes, unless they went ahead |
impl Wire<'_> for Group {
    fn write(&self, out: &mut Vec<u8>) {
        self.made_at.write(out);
        if self.is_long() {
            (self.bytes.len() as u32).write(out);
        } else {
            write_bytes(&self.bytes, out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (made_at, length) = (Wire::read(from)?, u32::read(from)?);
        if length as usize > GROUP_BYTES_MAX {
            return Err(Malformed::TooLong);
        }
        if length as usize > LONG_BYTES {
            return Ok(Self { went_ahead: length, ..Self::short(&[], made_at) });
        }
        Ok(Self::short(from.take(length as usize)?, made_at))
    }
}

/// The groups in a message.
pub fn groups_of(message: &mut Message<Group>) -> impl Iterator<Item = &mut Group> {
    let (frame, slice) = match &mut message.body {
        Body::Frame { groups, .. } => (Some(groups), None),
        Body::Slice(slice) => (None, Some(slice)),
        Body::Have(_) | Body::HaveOnDisk(..) => (None, None),
    };
    let groups = frame.into_iter().flatten().map(|group| &mut group.payload);
    groups.chain(slice.map(|slice| &mut slice.payload))
}

/// Converts times from the sender's steady clock to the local one, which is `ahead_ms` ahead.
///
/// # Errors
/// A group is missing.
pub fn set_clock(message: &mut Message<Group>, ahead_ms: i64) -> Result<(), Malformed> {
    for group in groups_of(message) {
        if group.went_ahead > 0 {
            return Err(Malformed::Meaningless);
        }
        group.made_at = Millis(group.made_at.0.saturating_add_signed(ahead_ms));
    }
    Ok(())
}
