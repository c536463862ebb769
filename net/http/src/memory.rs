//! Limits the total memory of request and response bodies to `http-memory-max`, and reserves it from the node's account.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringlane_serve::{Account, HttpNumbers, Standing};

use crate::live::LiveCache;
use crate::problem::Problem;

/// A shorter body neither reserves from the account nor waits for it.
const LONG_BYTES_MIN: usize = 16 << 10;
/// How often a body that waits for room looks at the account.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// One thread's access to the memory for bodies, which all requests of the node share.
pub struct Memory {
    live: Arc<LiveCache>,
    numbers: Arc<HttpNumbers>,
    account: Arc<Account>,
}

impl Memory {
    pub fn new(live: Arc<LiveCache>, numbers: Arc<HttpNumbers>, account: Arc<Account>) -> Self {
        Self { live, numbers, account }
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
        if bytes >= LONG_BYTES_MIN {
            self.memory.account.reserve(more);
        }
        Ok(())
    }

    /// Lets a long body wait until the process has room for more of it. The account bounds the wait.
    ///
    /// # Errors
    /// Evictions cannot make room.
    pub async fn wait_for_room(&self) -> Result<(), Problem> {
        let Memory { account, numbers, .. } = &*self.memory;
        if self.bytes < LONG_BYTES_MIN {
            return Ok(());
        }
        loop {
            if account.standing() == Standing::Exhausted {
                numbers.turned_away.fetch_add(1, Ordering::Relaxed);
                return Err(Problem::busy(
                    "the server has reached maxmemory, and cannot make room",
                ));
            } else if account.has_room() {
                return Ok(());
            }
            tokio::time::sleep(ROOM_CHECK_INTERVAL).await;
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.memory.numbers.held_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
