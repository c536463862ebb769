//! This crate implements pub/sub, keyspace notifications and MONITOR.
//!
//! A message first goes to its channel's *sequencer*, a lane that knows how many subscribers each lane has. The
//! sequencer sends it once to each lane with subscribers, which encodes it once and copies it to their connections.
//! All channels of PUBLISH share one sequencer. The sequencer of a sharded channel is its *home lane*, which is
//! computed from the channel's slot.
//!
//! ```text
//! PUBLISH ─▶ sequencer (`registry`, `queues`) ─▶ each lane with subscribers ─▶ connections (`deliver`)
//!                 ▲ Register / Registered: a subscription is confirmed once the sequencer and the home lane have it
//! ```
//!
//! Patterns and the channels of keyspace notifications are registered on every lane, so any lane can find their
//! subscribers. No lane ever waits here: a late reply goes into a place that its connection has reserved.
//!
//! | File | Contents |
//! |---|---|
//! | `state.rs` | `PubSub`, which combines the other parts; start here |
//! | `state/subscribing.rs` | the registration of subscriptions on other lanes |
//! | `subscriptions.rs`, `request.rs` | the subscriptions of one connection, and its commands that change them |
//! | `agenda.rs` | whose subscriptions change next |
//! | `names.rs`, `small_map.rs` | the table of channels and patterns |
//! | `subscribers.rs` | this lane's subscribers, by channel and pattern |
//! | `placement.rs` | the home lane and the sequencer of a channel |
//! | `registry.rs` | the number of subscribers on each lane |
//! | `confirmations.rs` | replies to SUBSCRIBE and UNSUBSCRIBE that wait for other lanes |
//! | `deliver.rs` | encoding messages and writing them to subscribers |
//! | `queues.rs` | the bytes that are on their way to each lane, and the limits on them |
//! | `channel_set.rs` | the channels of lost messages |
//! | `notices.rs` | the messages of keyspace notifications |
//! | `monitor.rs` | MONITOR clients and their lines |
//!
//! The command handlers, and the code that writes to connections, are in `net/serve/src/pubsub`.

mod agenda;
mod channel_set;
mod confirmations;
mod deliver;
pub mod monitor;
mod names;
mod notices;
mod placement;
pub mod queues;
mod registry;
mod request;
mod small_map;
mod state;
mod subscribers;
mod subscriptions;

pub use agenda::CHANGES_PER_TURN;
pub use channel_set::ChannelSet;
pub use confirmations::{Acknowledgement, Confirmation, Departure};
pub use deliver::{DELIVERIES_PER_SLICE, Encoded, Sink};
pub use notices::ROUTED_NOTICES_MAX;
pub use registry::Registries;
pub use request::Request;
pub use state::PubSub;
pub use subscriptions::Subscriptions;
