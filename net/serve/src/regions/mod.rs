//! This module runs a lane's part in the links between regions. The protocol is in `cluster/regions`.
//!
//! ```text
//! receiving lane ─▶ thread of net/region ── REGION PULL ──▶ any main port ─▶ sending lane
//!                ◀─                      ◀──── answer ─────               ◀─
//! ```
//!
//! | file | responsibility |
//! |---|---|
//! | `state.rs` | holds the protocol, and passes it settings, requests and answers |
//! | `sessions.rs` | the connections through which this lane receives |
//! | `slice.rs` | keeps the steps within their time |
//! | `outage.rs` | estimates how long an outage may last |
//! | `adapter.rs` | decides when the lane may send and write, and replies to `REGION PULL` |

pub mod adapter;
mod outage;
mod sessions;
pub mod slice;
pub mod state;
