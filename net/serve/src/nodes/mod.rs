//! This module joins the lanes of several nodes into one cache. A lane treats each lane of another node as one more
//! peer, numbered after the lanes of its own node, and sends it requests and transactions in the same way.
//!
//! ```text
//! table, lease, links ─▶ owner: a lane of this node ─▶ mailbox
//!                               a peer              ─▶ frame ─▶ link ─▶ frame ─▶ the same handler on the peer
//!                               none at present     ─▶ held, and routed again
//! ```
//! A request is forwarded only once. A lane that does not own its keys returns it, and the sender routes it again.
//!
//! Only `adapter` knows the lane. The other files can be read and tested without one: their types take an input, and
//! return what the lane has to do.
//!
//! | file | responsibility |
//! |---|---|
//! | `state.rs` | holds the parts below, and reads them for metrics |
//! | `calm.rs` | tells for how long those parts need no tick |
//! | `adapter/` | passes the lane's events to the parts, and applies their outputs |
//! | `outputs.rs` | what the parts ask the lane to do |
//! | `table.rs` | the cluster's table, the lease, handovers, and the owner of each shard |
//! | `role.rs` | whether the node runs, holds back or relays commands |
//! | `work.rs` | the units that are routed, and the slots of their keys |
//! | `routing.rs` | decides where work runs |
//! | `held.rs` | work whose shard has no owner at present |
//! | `patience.rs` | how long that work waits |
//! | `delays.rs` | the requests of peers that are held because replicas lag |
//! | `watchdog.rs` | finds the peers that are silent or slow |
//! | `doubt.rs` | whether clients may have given up while the lane could not serve |
//! | `blocking.rs` | the remaining timeout of a blocking command |
//! | `everywhere.rs` | commands on all shards |
//! | `transport.rs` | sends and receives messages over the links to peers |
//! | `peers.rs` | the numbers of the peers |
//! | `connectivity.rs` | decides when the links to one peer open and close |
//! | `publisher.rs` | published messages, and the nodes that may have missed some |
//! | `in_flight.rs` | the responses that one peer owes, and what happens if it is lost |
//! | `sent.rs` | the unanswered requests among those |
//! | `kept_replies.rs` | long replies that stay at their owner until the client has room |
//! | `link.rs` | the buffers and the life cycle of each connection |
//! | `channel.rs` | what a request link has instead of a socket if it runs over a shared link |
//! | `transport/channels.rs` | opens and closes these channels |
//! | `carrier.rs` | passes the bytes of channels between shared links and the lanes of this node |
//! | `compression.rs` | compresses the batches on replication links |
//! | `wire.rs` | the encoding of frames |
//! | `notes.rs` | the encoding of notes for client-side caching and reads from replicas |
//! | `reads.rs` | routes reads to the replicas on this node |
//! | `replication.rs` | drives the lane's replicas |
//! | `required_acks.rs` | replies that wait for acknowledgements from replicas |
//! | `replica_waits.rs` | WAIT and WAITAOF |
//! | `scripts.rs` | keeps scripts and functions the same on all nodes |
//! | `users.rs` | holds requests until this node's users are as new as their sender's |
//! | `revoked.rs` | the review of unanswered requests when the users change |
//! | `usage.rs` | reports key counts and unreachable nodes to the control plane |
//!
//! Two lanes of different nodes use one path for requests in both directions. A turn looks only at links with work, and
//! a tick at the peers that need attention and a fixed number of others.
//!
//! In the layout `single`, a store is active or *passive* as a whole, and the owners of all shards are lanes of the
//! same node. `is_spread` means that keys may be on other nodes, and `nodes.is_some()` only that there are replicas.

pub mod adapter;
mod blocking;
mod calm;
pub mod carrier;
mod channel;
mod compression;
mod connectivity;
mod delays;
mod doubt;
mod everywhere;
#[cfg(test)]
mod fixtures;
pub mod held;
mod in_flight;
mod kept_replies;
pub mod link;
mod notes;
mod publisher;

pub mod outputs;
mod patience;
mod peers;
pub mod reads;
mod replica_waits;
pub mod replication;
pub mod required_acks;
mod revoked;
pub mod role;
mod routing;
mod scripts;
pub mod sent;
pub mod shard_moves;
pub mod state;
mod table;
mod transport;
mod usage;
mod users;
mod watchdog;
pub mod wire;
pub mod work;
