//! A `Pool` keeps a lane's empty buffers for reuse. All destination lanes share it, so its size does not depend on
//! their number. It shrinks when its buffers are not used.

use ringlane_io::reply_buffer::ReplyBuffer;

/// The most memory that a pool keeps.
const BUSY_BYTES_MAX: usize = 512 << 10;
/// The most memory that a pool keeps in buffers that were not used for a whole tick.
pub const IDLE_BYTES_MAX: usize = 128 << 10;
/// A larger buffer is freed, because it would take the room of many others.
const ITEM_BYTES_MAX: usize = 128 << 10;

/// A buffer that a pool can keep.
pub trait Reusable {
    /// Removes the contents and keeps the memory.
    fn empty(&mut self);
    fn memory_bytes(&self) -> usize;
}

impl Reusable for ReplyBuffer {
    #[inline]
    fn empty(&mut self) {
        self.clear();
    }

    #[inline]
    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.capacity_bytes()
    }
}

/// A stack of empty buffers. The newest is reused first, because it is the most likely to be in the processor's cache.
pub struct Pool<T> {
    items: Vec<T>,
    bytes: usize,
    /// The number of items at the bottom of the stack that have not been taken since the last `trim`.
    unused: usize,
}

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self { items: Vec::new(), bytes: 0, unused: 0 }
    }
}

impl<T: Reusable> Pool<T> {
    #[inline]
    pub fn take(&mut self) -> Option<T> {
        let item = self.items.pop()?;
        self.bytes -= item.memory_bytes();
        self.unused = self.unused.min(self.items.len());
        Some(item)
    }

    /// Keeps a buffer if there is room, and frees it otherwise.
    #[inline]
    pub fn give(&mut self, mut item: T) {
        item.empty();
        let bytes = item.memory_bytes();
        if bytes <= ITEM_BYTES_MAX && self.bytes + bytes <= BUSY_BYTES_MAX {
            self.bytes += bytes;
            self.items.push(item);
        }
    }

    /// Frees buffers that have not been taken since the last call, as long as the pool exceeds `IDLE_BYTES_MAX`.
    pub fn trim(&mut self) {
        let mut freed = 0;
        while freed < self.unused && self.bytes > IDLE_BYTES_MAX {
            self.bytes -= self.items[freed].memory_bytes();
            freed += 1;
        }
        self.items.drain(..freed);
        self.unused = self.items.len();
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer(bytes: usize) -> ReplyBuffer {
        let mut buffer = ReplyBuffer::default();
        buffer.bytes = vec![1; bytes];
        buffer
    }

    fn full_pool() -> Pool<ReplyBuffer> {
        let mut pool = Pool::default();
        (0..1000).for_each(|_| pool.give(buffer(4000)));
        pool
    }

    #[test]
    fn a_pool_keeps_no_more_than_its_limits() {
        let mut pool = full_pool();
        assert!((BUSY_BYTES_MAX - 5000..=BUSY_BYTES_MAX).contains(&pool.bytes()));
        while let Some(buffer) = pool.take() {
            assert!(buffer.is_empty() && buffer.bytes.capacity() == 4000);
        }
        pool.give(buffer(ITEM_BYTES_MAX));
        assert_eq!(pool.bytes(), 0);
    }

    #[test]
    fn a_pool_shrinks_to_the_buffers_that_are_used() {
        let mut pool = full_pool();
        for _ in 0..3 {
            let used: Vec<ReplyBuffer> = (0..50).filter_map(|_| pool.take()).collect();
            assert_eq!(used.len(), 50);
            for buffer in used {
                pool.give(buffer);
            }
            pool.trim();
        }
        assert_eq!(pool.items.len(), 50);
        pool.trim();
        assert!((IDLE_BYTES_MAX - 5000..=IDLE_BYTES_MAX).contains(&pool.bytes()));
    }
}
