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
    let part_bytes_max = if store.compression().has_had_long_values() {
        COMPRESSED_REPLY_BYTES_MAX
    } else {
        COLD_REPLY_BYTES_MAX
    };
    let lengths = parts.iter().flatten().map(|part| replies.len_of(*part));
    replies.len() > bytes_max
        && lengths.filter(|it| *it <= part_bytes_max).sum::<usize>() > bytes_max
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
}
