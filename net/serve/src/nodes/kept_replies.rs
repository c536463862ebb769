//! This file keeps the replies for another node that exceed their allowance (`replies/mod.rs`) although their requests have
//! run. Most of them share a long string with the store, which a link would have to copy.

use std::collections::HashMap;

use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::parcel::Parcel;
use ringlane_resp::Version;

use crate::nodes::sent::RequestId;
use crate::nodes::wire::{address_of, depth_of, id_of};
use crate::replies::allowance::UNASKED_BYTES_MAX;
use crate::replies::deferred::CLIENT_GONE;

/// Beyond this, replies whose values have since changed are sent without a fetch. Eviction cannot free them, and a lane
/// that waits for memory reads no fetch.
const UNSHARED_BYTES_MAX: usize = 4 << 20;

/// The replies that a lane has offered to one peer.
#[derive(Default)]
pub struct KeptReplies {
    replies: HashMap<RequestId, ReplyBuffer>,
    /// Replies have been added since the last `take_unshared`.
    has_grown: bool,
}

impl KeptReplies {
    /// Takes the replies that are to be offered out of a parcel, and passes the length of each to `offer`.
    pub fn keep_long(&mut self, parcel: &mut Parcel, mut offer: impl FnMut(RequestId, usize)) {
        let Parcel { replies, answers, .. } = parcel;
        answers.retain(|&(address, stretch)| {
            let bytes = replies.len_of(stretch);
            let is_offered = bytes * depth_of(address) > UNASKED_BYTES_MAX;
            if is_offered {
                self.replies.entry(id_of(address)).or_default().append(replies, stretch);
                self.has_grown = true;
                offer(id_of(address), bytes);
            }
            !is_offered
        });
    }

    /// Returns the answer to a fetch. A short error replaces a reply that is not wanted.
    pub fn take(&mut self, id: RequestId, is_wanted: bool) -> Option<Box<Parcel>> {
        let reply = self.replies.remove(&id)?;
        if self.replies.is_empty() {
            self.replies.shrink_to_fit();
        }
        let mut parcel = Box::<Parcel>::default();
        if is_wanted {
            parcel.answers.push((address_of(id), reply.whole()));
            parcel.replies = reply;
        } else {
            parcel.refuse(address_of(id), Version::Resp2, &CLIENT_GONE);
        }
        Some(parcel)
    }

    /// Takes the replies whose values the store has dropped, if they exceed `UNSHARED_BYTES_MAX`.
    pub fn take_unshared(&mut self, send: impl FnMut(Box<Parcel>)) {
        self.has_grown = false;
        let bytes: usize = self.replies.values().map(ReplyBuffer::unshared_blob_bytes).sum();
        if bytes > UNSHARED_BYTES_MAX {
            let unshared = self.replies.iter().filter(|(_, it)| it.unshared_blob_bytes() > 0);
            let mut ids: Vec<RequestId> = unshared.map(|(id, _)| *id).collect();
            ids.sort_unstable();
            ids.into_iter().filter_map(|id| self.take(id, true)).for_each(send);
        }
    }

    pub fn has_grown(&self) -> bool {
        self.has_grown
    }

    pub fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn replies_are_kept_only_while_the_store_has_their_values() {
        let mut store: Vec<bytes::Bytes> = (0..8).map(|_| vec![0; MB].into()).collect();
        let mut kept = KeptReplies::default();
        for (number, value) in (0..).zip(&store) {
            kept.replies
                .entry(RequestId { parcel: number, position: 0 })
                .or_default()
                .push_blob(value.clone());
        }
        for (stored, expected) in [(8, 0), (4, 0), (3, 5), (0, 0)] {
            store.truncate(stored);
            let mut sent = 0;
            kept.take_unshared(|_| sent += 1);
            assert_eq!(sent, expected);
        }
    }
}
