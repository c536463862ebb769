//! Limits the total memory of request and response bodies to `http-memory-max`, and reserves it from the node's account.
//! Long bodies also count in the node's budget for clients, and wait for it (`long_requests.rs`).

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringlane_serve::{Account, HttpNumbers, Lanes, SHORT_BYTES, Standing};

use crate::live::LiveCache;
use crate::long_requests::{LongRequests, Ticket};
use crate::problem::Problem;

/// A shorter body neither reserves from the account nor waits for it.
const LONG_BYTES_MIN: usize = 16 << 10;
/// How often a body that waits for room looks at the account.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// One thread's access to the memory for bodies, which all requests of the node share.
#[derive(Clone)]
pub struct Memory {
    live: Arc<LiveCache>,
    numbers: Arc<HttpNumbers>,
    account: Arc<Account>,
    requests: Arc<LongRequests>,
}

impl Memory {
    /// The access of the first thread.
    pub fn new(live: Arc<LiveCache>, lanes: &Lanes) -> Self {
        let requests = LongRequests::new(lanes.client_budget());
        Self { live, numbers: lanes.http_numbers(), account: lanes.account(), requests }
    }

    /// The access of another thread.
    pub fn for_thread(&self, live: Arc<LiveCache>) -> Self {
        Self { live, ..self.clone() }
    }
}

/// The memory reserved for one buffer, which is released on drop.
pub struct Hold {
    memory: Arc<Memory>,
    bytes: usize,
    /// How many times a long buffer counts in the budget.
    copies: usize,
    /// The place of the request, once the buffer is long.
    ticket: Option<Arc<Ticket>>,
}

impl Hold {
    pub fn nothing(memory: &Arc<Memory>) -> Self {
        Self { memory: Arc::clone(memory), bytes: 0, copies: 1, ticket: None }
    }

    /// Like `nothing`, for the body of a request. The budget also covers its copies in the connection's buffer and in the
    /// commands for the lanes.
    pub fn for_upload(memory: &Arc<Memory>) -> Self {
        Self { memory: Arc::clone(memory), bytes: 0, copies: 3, ticket: None }
    }

    pub fn ticket(&self) -> Option<&Arc<Ticket>> {
        self.ticket.as_ref()
    }

    /// Waits until more may be put into the buffer. If its capacity is below the range, it grows to the end of the range,
    /// but stays short if it can.
    ///
    /// # Errors
    /// Other requests hold too much memory, or evictions cannot make room.
    pub async fn reserve(
        &mut self,
        buffer: &mut Vec<u8>,
        capacity: RangeInclusive<usize>,
    ) -> Result<(), Problem> {
        let (needed, ample) = capacity.into_inner();
        if needed > buffer.capacity() {
            let bytes = if needed <= SHORT_BYTES { ample.min(SHORT_BYTES) } else { ample };
            if bytes > SHORT_BYTES
                && let Some(ticket) = self.memory.requests.ticket()
            {
                // Boxed, so that short requests do not carry its state.
                Box::pin(ticket.wait_for_budget()).await;
            }
            self.grow_to(bytes)?;
            buffer.reserve_exact(bytes - buffer.len());
        }
        self.wait_for_room().await
    }

    /// Grows the reservation to `bytes` in total, without waiting.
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
        if numbers.held_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            numbers.turned_away.fetch_add(1, Ordering::Relaxed);
            let text = "HTTP requests are using all the memory that http-memory-max allows";
            return Err(Problem::busy(text));
        }
        let counted = self.counted_bytes();
        self.bytes = bytes;
        if bytes > SHORT_BYTES {
            self.memory.requests.budget.change(counted, self.counted_bytes());
            self.ticket = self.ticket.take().or_else(|| self.memory.requests.ticket());
        }
        if bytes >= LONG_BYTES_MIN {
            self.memory.account.reserve(more);
        }
        Ok(())
    }

    /// Its part of the budget.
    fn counted_bytes(&self) -> usize {
        if self.bytes > SHORT_BYTES { self.bytes * self.copies } else { 0 }
    }

    /// Lets a long body wait until the process has room for more of it. The account bounds the wait.
    ///
    /// # Errors
    /// Evictions cannot make room.
    async fn wait_for_room(&self) -> Result<(), Problem> {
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
        if self.bytes > SHORT_BYTES {
            self.memory.requests.budget.change(self.counted_bytes(), 0);
        }
    }
}
