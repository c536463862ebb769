//! This file bounds the replies of a server with a cold file or long compressed values. A reply shares a long value with
//! the store if that is plain, but owns any other, and a few bytes of requests can ask for many times `maxmemory`.

use ringlane_command::HandlerLimits;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_store::{COMPRESSED_VALUE_BYTES_MAX, Store};

/// One command may hold one part in this many of `maxmemory` in cold values, or these minimums for a node and a lane.
const COMMAND_PART: u64 = 4;
const COMMAND_BYTES_MIN: usize = 16 << 20;
const LANE_BYTES_MIN: usize = 4 << 20;
const _: () = assert!(COMPRESSED_VALUE_BYTES_MAX <= LANE_BYTES_MIN, "any one value can be read");
/// The reply for the longest value that can be cold, and for the longest that can be compressed.
const COLD_REPLY_BYTES_MAX: usize = (1 << 20) + 16;
const COMPRESSED_REPLY_BYTES_MAX: usize = COMPRESSED_VALUE_BYTES_MAX + 16;
const SLICE_KEYS_MIN: usize = 8;

/// The replies that a connection may wait for: at first, at most, and at most in bytes. Its further commands wait.
const WINDOW_FIRST: u16 = 16;
const WINDOW_MAX: usize = 512;
const WINDOW_BYTES_MAX: usize = 2 << 20;
/// The imports and long writes of a connection that may be on their way to other lanes, where they can no longer wait.
/// Its further commands wait.
const IMPORT_BYTES_MAX: usize = 128 << 10;

/// See `HandlerLimits::cold_bytes_max`. Only with a cold file do the lanes divide it, because their commands then wait for
/// the disk at the same time.
pub fn cold_bytes_max(maxmemory: Option<u64>, lanes: usize, has_cold_file: bool) -> usize {
    let lanes = if has_cold_file { lanes } else { 1 };
    maxmemory.map_or(usize::MAX, |bytes| {
        (((bytes / COMMAND_PART) as usize).max(COMMAND_BYTES_MIN) / lanes).max(LANE_BYTES_MIN)
    })
}

/// The keys that one slice of a bulk command may read.
pub fn slice_keys_max(limits: HandlerLimits) -> usize {
    limits.cold_bytes_max.div_ceil(2 * COLD_REPLY_BYTES_MAX).max(SLICE_KEYS_MIN)
}

/// Whether the parts of a reply that may be cold or compressed values exceed a limit.
pub fn parts_exceed(
    replies: &ReplyBuffer,
    parts: &[Option<Stretch>],
    bytes_max: usize,
    store: &Store,
) -> bool {
    let part_bytes_max =
        if store.has_had_long_values() { COMPRESSED_REPLY_BYTES_MAX } else { COLD_REPLY_BYTES_MAX };
    let lengths = parts.iter().flatten().map(|part| replies.len_of(*part));
    replies.len() > bytes_max
        && lengths.filter(|it| *it <= part_bytes_max).sum::<usize>() > bytes_max
}

/// Limits the replies that a connection waits for. It grows with each short reply, and shrinks at a long one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Window(u16);

impl Window {
    pub const UNLIMITED: Self = Self(u16::MAX);
    pub const FIRST: Self = Self(WINDOW_FIRST);

    #[inline]
    pub fn is_filled_by(self, replies: usize) -> bool {
        replies >= usize::from(self.0)
    }

    /// Whether so many replies would fill the window at its largest.
    #[inline]
    pub fn is_outgrown_by(self, replies: usize) -> bool {
        replies >= WINDOW_MAX && self != Self::UNLIMITED
    }

    /// Shrinks the window for an import or a long write of this many bytes.
    pub fn note_import(&mut self, bytes: usize) {
        if *self != Self::UNLIMITED {
            self.0 = usize::from(self.0).min(IMPORT_BYTES_MAX.div_ceil(bytes.max(1))) as u16;
        }
    }

    #[inline]
    pub fn note_reply(&mut self, reply: &ReplyBuffer, stretch: Stretch) {
        if *self != Self::UNLIMITED {
            let (grown, bytes) = ((usize::from(self.0) + 1).min(WINDOW_MAX), reply.len_of(stretch));
            self.0 = if grown * bytes > WINDOW_BYTES_MAX {
                WINDOW_BYTES_MAX.div_ceil(bytes)
            } else {
                grown
            } as u16;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_divide_the_limit_of_a_command_only_with_a_cold_file() {
        for (maxmemory_mb, has_cold_file, limit_mb) in
            [(256, false, 64), (32, false, 16), (256, true, 8), (32, true, 4)]
        {
            assert_eq!(cold_bytes_max(Some(maxmemory_mb << 20), 8, has_cold_file), limit_mb << 20);
        }
    }

    #[test]
    fn long_imports_shrink_a_window() {
        for (bytes, size) in [(0, 16), (16 << 10, 8), (1 << 20, 1)] {
            let mut window = Window::FIRST;
            window.note_import(bytes);
            assert!(window.is_filled_by(size) && !window.is_filled_by(size - 1), "{bytes}");
        }
    }

    #[test]
    fn a_window_follows_the_length_of_the_replies() {
        let mut window = Window::FIRST;
        for (bytes, count, size) in
            [(10, 1, 17), (10, 1000, 512), (1 << 20, 1, 2), (9 << 20, 1, 1), (64 << 10, 99, 32)]
        {
            let mut reply = ReplyBuffer::default();
            reply.push_blob(vec![0; bytes].into());
            (0..count).for_each(|_| window.note_reply(&reply, reply.whole()));
            assert!(
                window.is_filled_by(size) && !window.is_filled_by(size - 1),
                "{count} replies of {bytes} bytes"
            );
        }
    }
}
