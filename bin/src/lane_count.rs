//! This module warns if there are too many lanes for `maxmemory`, at the start and whenever that limit changes.

use std::sync::atomic::{AtomicU64, Ordering};

use ringlane_settings::{LiveSettings, Settings};

/// With less of `maxmemory` than this for each lane, the lanes' own memory displaces a large part of the keys.
const LANE_BYTES_MIN: u64 = 8_000_000;

pub fn warn_if_too_many(settings: &Settings) {
    let (lanes, seen) = (settings.start().lanes as u64, AtomicU64::new(0));
    let check = move |live: &LiveSettings| {
        let limit = live.maxmemory.unwrap_or(0);
        let fitting = (limit / LANE_BYTES_MIN).max(1);
        if seen.swap(limit, Ordering::Relaxed) != limit && limit > 0 && fitting < lanes {
            tracing::warn!(
                "{lanes} lanes are too many for a maxmemory of {limit} bytes, because each takes some of \
                 it from the keys; use --lanes {fitting}, or a maxmemory of at least {}mb",
                (lanes * LANE_BYTES_MIN).div_ceil(1 << 20)
            );
        }
    };
    settings.follow(check);
}
