//! This module makes room for the last keys of a restore. A server that was full refuses some of its own keys, because the
//! import itself takes memory: buffers, the backlog for replicas, and the room that a node keeps after a burst.
//!
//! At the first OOM the target is put into `import-mode`, which allows a little more memory. Refused keys are sent again
//! for as long as some of them get in. A cache never answers OOM, so for it the mode begins before a large value, whose
//! buffers would evict many keys.

use std::time::{Duration, Instant};

use super::mode::ImportMode;
use crate::address::Address;

const LARGE_VALUE_BYTES: usize = 4 << 20;

const PAUSE: Duration = Duration::from_millis(100);

/// How long the target may refuse every key. A cluster node gives back the room of a burst within eight seconds.
const STALL_MAX: Duration = Duration::from_secs(10);

/// How long the mode outlasts the restore. A cache would otherwise evict keys for buffers that are about to be freed.
const LINGER: Duration = Duration::from_secs(2);

pub struct Overflow {
    /// It is taken when the mode begins.
    target: Option<Address>,
    /// Otherwise the target may have to evict its older keys.
    was_emptied: bool,
    mode: Option<ImportMode>,
    progressed_at: Instant,
}

impl Overflow {
    pub fn new(target: Address, was_emptied: bool) -> Self {
        Self { target: Some(target), was_emptied, mode: None, progressed_at: Instant::now() }
    }

    /// Notes the size of a command that is about to be sent.
    pub fn prepare_for(&mut self, bytes: usize) {
        if bytes >= LARGE_VALUE_BYTES && self.was_emptied {
            self.begin_mode();
        }
    }

    fn begin_mode(&mut self) {
        if let Some(target) = self.target.take() {
            // Without the right to run CONFIG SET, waiting may still be enough.
            self.mode = ImportMode::begin(target).ok();
        }
    }

    /// Waits before refused keys are sent again. Returns false if that has been in vain for too long.
    pub fn wait_for_room(&mut self, has_progressed: bool) -> bool {
        self.begin_mode();
        if has_progressed {
            self.progressed_at = Instant::now();
        }
        std::thread::sleep(PAUSE);
        self.progressed_at.elapsed() < STALL_MAX
    }
}

impl Drop for Overflow {
    fn drop(&mut self) {
        if self.mode.is_some() {
            std::thread::sleep(LINGER);
        }
    }
}
