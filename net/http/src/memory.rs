//! Limits the total memory of request and response bodies to `http-memory-max`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringlane_serve::HttpNumbers;

use crate::live::LiveCache;
use crate::problem::Problem;

/// One thread's access to the memory account, which all requests of the node share.
pub struct Memory {
    live: Arc<LiveCache>,
    numbers: Arc<HttpNumbers>,
}

impl Memory {
    pub fn new(live: Arc<LiveCache>, numbers: Arc<HttpNumbers>) -> Self {
        Self { live, numbers }
    }
}

/// The memory reserved for one buffer, which is released on drop.
pub struct Hold {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Hold {
    pub fn nothing(memory: &Arc<Memory>) -> Self {
        Self { memory: Arc::clone(memory), bytes: 0 }
    }

    /// Grows the reservation to `bytes` in total.
    ///
    /// # Errors
    /// Other requests hold too much memory. The reservation is unchanged.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Problem> {
        let more = bytes.saturating_sub(self.bytes);
        if more == 0 {
            return Ok(());
        }
        let limit = self.memory.live.get().http.memory_bytes_max;
        let add = |held: usize| held.checked_add(more).filter(|held| *held <= limit);
        let numbers = &self.memory.numbers;
        if numbers.held_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            numbers.turned_away.fetch_add(1, Ordering::Relaxed);
            let text = "HTTP requests are using all the memory that http-memory-max allows";
            return Err(Problem::busy(text));
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.memory.numbers.held_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
