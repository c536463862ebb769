//! Connections whose long outputs are equal share one copy. That bounds the memory of a popular reply which is built for
//! each client and cannot wait, such as that of a transaction (`docs/decisions/client-budget.md`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlane_io::reply_buffer::ReplyBuffer;

use crate::client_budget::SHORT_BYTES;

/// The number of recent lengths that are remembered.
const LENGTHS_MAX: usize = 4;
/// A longer output is not compared, because that would exceed a turn.
const OUTPUT_BYTES_MAX: usize = 8 << 20;
/// A node keeps an output for this long, because nobody counts it once its connection has sent it. The outputs of deferred
/// reads are kept until their queue is empty.
const AGE_MAX: Duration = Duration::from_millis(500);

/// The lengths of the latest long outputs of a node, or of the deferred reads of one key. A length that has occurred again has
/// its latest output.
#[derive(Default)]
pub struct EqualOutputs(Mutex<VecDeque<Recent>>);

struct Recent {
    length: usize,
    output: Option<Arc<ReplyBuffer>>,
    at: Instant,
}

/// What has become of an output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    Unshared,
    /// Later outputs may refer to it, so its connection has to count all of it.
    Original,
    /// It refers to an earlier output.
    Reference,
}

impl EqualOutputs {
    /// Replaces an output with a reference to an equal one, if there is one.
    pub fn share(&self, output: &mut ReplyBuffer) -> Sharing {
        let length = output.len();
        if length > OUTPUT_BYTES_MAX
            || output.bytes.len() + output.private_blob_bytes() <= SHORT_BYTES
        {
            return Sharing::Unshared;
        }
        let known = self.lock().iter().find(|it| it.length == length).map(|it| it.output.clone());
        let Some(latest) = known else {
            self.remember(length, None);
            return Sharing::Unshared;
        };
        output.freeze();
        let equal = latest.filter(|it| it.has_same_blobs(output));
        let mut references = ReplyBuffer::default();
        let source = equal.as_deref().unwrap_or(output);
        references.append(source, source.whole());
        let own = std::mem::replace(output, references);
        if equal.is_some() {
            return Sharing::Reference;
        }
        self.remember(length, Some(Arc::new(own)));
        Sharing::Original
    }

    /// Says that outputs of this length will be repeated, so that later ones may refer to the very first.
    pub fn expect(&self, length: usize) {
        if self.lock().iter().all(|it| it.length != length) && length > SHORT_BYTES {
            self.remember(length, None);
        }
    }

    pub(crate) fn forget_old(&self) {
        self.lock().retain(|it| it.at.elapsed() < AGE_MAX);
    }

    fn remember(&self, length: usize, output: Option<Arc<ReplyBuffer>>) {
        let mut recent = self.lock();
        recent.retain(|it| it.length != length);
        recent.truncate(LENGTHS_MAX - 1);
        recent.push_front(Recent { length, output, at: Instant::now() });
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Recent>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_io::reply_buffer::PIECE_BYTES;

    use super::*;
    use Sharing::{Original, Reference, Unshared};

    fn output(byte: u8, length: usize) -> ReplyBuffer {
        let mut output = ReplyBuffer::default();
        output.bytes.resize(length, byte);
        output.push_blob(vec![b'+'; 10].into());
        output.bytes.push(byte);
        output
    }

    #[test]
    fn only_equal_outputs_share_their_memory() {
        let outputs = EqualOutputs::default();
        let mut kept = Vec::new();
        for (byte, sharing) in
            [(1, Unshared), (1, Original), (1, Reference), (2, Original), (2, Reference)]
        {
            let (mut it, mut expected) = (output(byte, SHORT_BYTES), output(byte, SHORT_BYTES));
            assert_eq!(outputs.share(&mut it), sharing);
            assert_eq!(it.bytes.is_empty(), !kept.is_empty());
            it.freeze();
            expected.freeze();
            assert!(it.has_same_blobs(&expected) && it.len() == expected.len());
            kept.push(it);
        }
    }

    /// A helper thread splits its reply into pieces, and a lane does not. Either may run the same read.
    #[test]
    fn outputs_are_compared_by_their_bytes_however_they_are_split() {
        const LENGTH: usize = 3 * PIECE_BYTES + 100;
        let outputs = EqualOutputs::default();
        outputs.expect(output(1, LENGTH).len());
        for (piece_bytes, changed, sharing) in [
            (usize::MAX, None, Original),
            (PIECE_BYTES, None, Reference),
            (PIECE_BYTES, Some(LENGTH), Original),
            (usize::MAX, Some(LENGTH), Reference),
            (usize::MAX, Some(PIECE_BYTES), Original),
            (PIECE_BYTES, Some(PIECE_BYTES), Reference),
        ] {
            let mut it = output(1, LENGTH);
            if let Some(at) = changed {
                it.bytes[at] = 2;
            }
            it.cut_into_pieces(piece_bytes);
            assert_eq!(outputs.share(&mut it), sharing, "{piece_bytes} and {changed:?}");
        }
    }

    #[test]
    fn outputs_beyond_the_limits_are_left_alone() {
        let outputs = EqualOutputs::default();
        let many = (0..=LENGTHS_MAX).map(|more| SHORT_BYTES + more);
        for length in [100, 100, OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX]
            .into_iter()
            .chain(many.clone())
            .chain(many)
        {
            let mut it = output(1, length);
            assert!(outputs.share(&mut it) == Unshared && it.bytes.len() == length + 1);
        }
    }
}
