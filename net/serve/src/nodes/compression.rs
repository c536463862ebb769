//! This file compresses the batches on replication links, a bounded amount in each turn. Those links carry only keys and
//! values. Users and passwords travel on other connections, which are never compressed.

use std::collections::VecDeque;

use ringlane_cluster_copies::MESSAGE_BYTES_MAX;
use ringlane_cluster_core::batch::BATCH_FORMAT_VERSION;
use ringlane_cluster_core::wire::Malformed;
use ringlane_cluster_core::{NodeId, Topology};
use ringlane_codec::{COMPRESSIBLE_BYTES_MIN, Compressor, Decompressor, Totals};
use ringlane_io::ring::ConnectionId;

use crate::nodes::link::{Link, Links, write_frame};

/// The first byte of a frame that has a part of a compressed batch. A plain batch has its own version there.
pub const COMPRESSED_VERSION: u8 = 2;
const _: () = assert!(COMPRESSED_VERSION != BATCH_FORMAT_VERSION);

/// A turn begins no further block after this cost. It is enough for the slice that a full sync reads in a turn.
const TURN_COST_MAX: usize = 36 << 10;

/// Compression lags once it has not caught up for this many turns. What exceeds `LAG_BYTES` on a link then leaves as it
/// is, so that a lack of CPU time does not make a replica fall out of sync.
const LAG_TURNS: u32 = 256;
const LAG_BYTES: usize = 128 << 10;

/// glibc makes a longer copy with `rep movsb`. That is ten times slower on AMD's processors if the target lies a few bytes
/// further into its page than the source, as a frame's content does.
const COPIED_BYTES_MAX: usize = 2000;

/// What the links of a lane share.
#[derive(Default)]
pub struct LinkCompression {
    is_on: bool,
    compressor: Compressor,
    decompressor: Decompressor,
    /// The links that have a backlog, in the order in which they are served.
    waiting: VecDeque<ConnectionId>,
    turns_behind: u32,
    totals: Totals,
}

/// Whether the nodes are not known to share a zone.
pub fn is_compressed_between(topology: &Topology, nodes: [NodeId; 2]) -> bool {
    let [first, second] = nodes.map(|node| topology.zone_of(node));
    first.is_none() || first != second
}

impl LinkCompression {
    pub fn set_on(&mut self, is_on: bool) {
        self.is_on = is_on;
    }

    /// It covers the batches that are sent in the compressed format.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Writes a batch to a link, or queues it for `work` if the link `is_eligible` for compression.
    #[inline]
    pub fn send(&mut self, link: &mut Link, batch: Vec<u8>, is_eligible: impl FnOnce() -> bool) {
        if link.backlog().bytes() > 0 {
            link.backlog().push(batch);
        } else if self.is_on && batch.len() >= COMPRESSIBLE_BYTES_MIN && is_eligible() {
            link.backlog().push(batch);
            self.waiting.push_back(link.id());
        } else {
            write_frame(link.output(), |out| {
                out.reserve(batch.len());
                batch.chunks(COPIED_BYTES_MAX).for_each(|it| out.extend_from_slice(it));
            });
        }
    }

    #[inline]
    pub fn is_due(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Does one turn's work on the backlogs, a block of each link at a time.
    pub fn work(&mut self, links: &mut Links) {
        let mut cost = 0;
        while cost < TURN_COST_MAX
            && let Some(id) = self.waiting.pop_front()
        {
            let Some(link) = links.get(id) else { continue };
            let lags = self.turns_behind >= LAG_TURNS && link.backlog().bytes() > LAG_BYTES;
            let compressor = (self.is_on && !lags).then_some(&mut self.compressor);
            let (backlog, output) = link.backlog_and_output();
            let (waiting_bytes, start) = (backlog.bytes(), output.len());
            write_frame(output, |out| {
                out.push(COMPRESSED_VERSION);
                cost += backlog.write_part(compressor, out);
            });
            self.totals.add(waiting_bytes - backlog.bytes(), output.len() - start);
            if backlog.bytes() > 0 {
                self.waiting.push_back(id);
            }
        }
        self.turns_behind = if self.is_due() { self.turns_behind.saturating_add(1) } else { 0 };
    }

    /// Takes a part, and returns the batch that it completes.
    ///
    /// # Errors
    /// The part is malformed, and the link is to be closed.
    pub fn receive(&mut self, link: &mut Link, part: &[u8]) -> Result<Option<Vec<u8>>, Malformed> {
        link.assembler().read_part(part, &mut self.decompressor, MESSAGE_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use ringlane_base::{LaneId, Millis};
    use ringlane_cluster_core::interface::Carries;
    use ringlane_codec::BLOCK_BYTES_MAX;

    use super::*;

    /// A link whose output comes back to it.
    struct Loop {
        compression: LinkCompression,
        links: Links,
        id: ConnectionId,
    }

    impl Loop {
        fn new() -> Self {
            let (mut links, (socket, _)) = (Links::default(), UnixStream::pair().unwrap());
            let id = links.insert(LaneId(1), Carries::Shards, socket.into(), Millis(0));
            Self {
                compression: LinkCompression { is_on: true, ..LinkCompression::default() },
                links,
                id,
            }
        }

        fn send(&mut self, length: usize) {
            self.compression.send(self.links.get(self.id).unwrap(), vec![1; length], || true);
        }

        /// Runs a turn, and returns the lengths of the batches that arrive.
        fn turn(&mut self) -> Result<Vec<usize>, Malformed> {
            self.compression.work(&mut self.links);
            let link = self.links.get(self.id).unwrap();
            let bytes = std::mem::take(link.output());
            link.take_in(&bytes, Millis(0));
            let (mut frames, mut lengths) = (link.take_input(), Vec::new());
            while let Some(frame) = frames.next()? {
                lengths.extend(match frame {
                    [COMPRESSED_VERSION, part @ ..] => {
                        self.compression.receive(link, part)?.map(|it| it.len())
                    }
                    _ => Some(frame.len()),
                });
            }
            Ok(lengths)
        }
    }

    #[test]
    fn a_turn_is_bounded_and_no_batch_overtakes_another() {
        let mut link = Loop::new();
        for length in [10, 200_000, 20] {
            link.send(length);
        }
        assert_eq!(link.turn(), Ok(vec![10]));
        assert!(link.compression.totals.input_bytes as usize <= TURN_COST_MAX + BLOCK_BYTES_MAX);
        assert!(link.links.has_output(), "the lane must not sleep");
        link.compression.set_on(false);
        link.send(3000);
        assert_eq!(link.turn(), Ok(vec![200_000, 20, 3000]));
        assert!(!link.compression.is_due() && !link.links.has_output());
    }

    #[test]
    fn the_excess_stays_plain_once_compression_lags() {
        let mut link = Loop::new();
        for turn in 0..LAG_TURNS + 50 {
            link.send(4 * BLOCK_BYTES_MAX);
            let before = link.compression.totals.output_bytes;
            link.turn().unwrap();
            assert!(turn >= LAG_TURNS || link.compression.totals.output_bytes - before < 1000);
        }
        assert!(link.links.get(link.id).unwrap().waiting() <= LAG_BYTES);
    }

    #[test]
    fn a_batch_beyond_the_limit_is_refused() {
        let mut link = Loop::new();
        link.send(MESSAGE_BYTES_MAX + 1);
        assert_eq!((0..20).find_map(|_| link.turn().err()), Some(Malformed::TooLong));
    }
}
