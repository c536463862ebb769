//! This file limits the memory of the deferred reads that another client has forced to run. One write can force a thousand
//! of them, and their replies pile up until their clients read them.
//!
//! Equal replies share one copy. If the replies for a collection differ, and the remaining ones would take more memory than
//! the collection, a helper thread copies it. The reads then leave their queue with that *old value*, and wait for a fetch.

use std::collections::HashMap;

use ringlane_base::{KeyHash, Now};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_memory::{EqualOutputs, Sharing};
use ringlane_message::parcel::{Named, Request};
use ringlane_resp::Version;
use ringlane_store::Exported;

/// The number of keys whose replies a queue remembers. At this limit it forgets them all.
const KEYS_MAX: usize = 1024;
/// The replies for a key count as different once so many of them take memory of their own.
const DIFFERENT_REPLIES_MIN: usize = 2;

/// A collection as it was at the time `now`.
pub struct OldValue {
    pub key: Named,
    pub value: Exported,
    pub now: Now,
}

/// The replies of the forced reads in one queue. None stands for reads of several keys.
#[derive(Default)]
pub struct ForcedReplies(HashMap<Option<KeyHash>, RepliesOfKey>);

/// Replies for different keys or protocols often have the same length, and would displace each other in one comparison.
#[derive(Default)]
struct RepliesOfKey {
    outputs: HashMap<Version, EqualOutputs>,
    /// The number and the total length of the replies that take memory of their own.
    different: usize,
    different_bytes: usize,
}

impl ForcedReplies {
    /// Lets a reply share its memory with an equal one, or else counts it.
    pub fn add(&mut self, request: &Request, reply: &mut ReplyBuffer) {
        let key = request.routed.map(|key| key.hash);
        if self.0.len() == KEYS_MAX && !self.0.contains_key(&key) {
            self.0.clear();
        }
        let replies = self.0.entry(key).or_default();
        let earlier = replies.outputs.entry(request.version).or_default();
        earlier.expect(reply.len());
        if earlier.share(reply) != Sharing::Reference {
            replies.different += 1;
            replies.different_bytes += reply.len();
        }
    }

    /// If the replies for a key have differed since this last returned a length, returns their mean length.
    pub fn take_mean_bytes(&mut self, key: KeyHash) -> Option<usize> {
        let replies =
            self.0.get_mut(&Some(key)).filter(|it| it.different >= DIFFERENT_REPLIES_MIN)?;
        Some(std::mem::take(&mut replies.different_bytes) / std::mem::take(&mut replies.different))
    }
}
