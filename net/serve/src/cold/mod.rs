//! This module lets commands wait for cold values without holding up their lane. They wait for long compressed values in
//! the same way, and under the same limits, while the store decompresses those in slices.
//!
//! | What needs a value | How it waits |
//! |---|---|
//! | a request, or a part of one | in its client's queue, without a lock (`queues`, `execute/cold.rs`) |
//! | a transaction or script that has begun | offloaded, with its slots locked (`offload/cold.rs`) |
//! | a command over several lanes | for the grant of each lane (`grant_holds`) |
//! | a blocked command | as if its slot were locked |
//!
//! Each has a `hold` on its values, and `fetches` knows what to resume when they have arrived. `writers` delays writes
//! while the disk lags, and `replies` bounds the memory of replies. `adapter` drives all this, and the store's I/O.

pub mod adapter;
pub mod fetches;
pub mod grant_holds;
pub mod hold;
pub mod queues;
pub mod replies;
pub mod writers;
