//! A `ReplyBuffer` holds encoded replies on their way to a client. Large values are kept by reference between the
//! bytes.

use bytes::Bytes;

use crate::short_copy::Room;

/// The size of the pieces into which a long reply is split. A slow reader's pending output is counted in pieces.
pub const PIECE_BYTES: usize = 64 << 10;

/// Replies of other lanes still arrive after their connection has been paused, and spare capacity counts towards
/// `maxmemory`. So from this size on, `append` grows a buffer by `1 / GROWTH_PART` instead of doubling it.
const DOUBLING_BYTES_MAX: usize = 4 << 20;
const GROWTH_PART: usize = 8;

/// Encoded replies. A large value is not copied, but kept by reference together with its offset.
#[derive(Debug, Default)]
pub struct ReplyBuffer {
    /// Everything but the large values.
    pub bytes: Vec<u8>,
    /// Large values and where in `bytes` each one belongs, in ascending order.
    blobs: Vec<(usize, Bytes)>,
    blob_bytes: usize,
}

/// A position in a `ReplyBuffer`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    bytes: usize,
    blobs: usize,
}

/// A range of a `ReplyBuffer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    pub from: Mark,
    pub to: Mark,
}

impl Mark {
    /// Returns the offset in `ReplyBuffer::bytes`.
    #[inline]
    pub fn bytes_before(self) -> usize {
        self.bytes
    }

    /// Returns the position advanced by `bytes`. There must be no large value in between.
    #[must_use]
    #[inline]
    pub fn after(self, bytes: usize) -> Self {
        Self { bytes: self.bytes + bytes, ..self }
    }

    /// Returns the number of large values before this position.
    #[inline]
    pub fn blobs_before(self) -> usize {
        self.blobs
    }

    /// Returns the position after `blobs` further large values, whose offsets must not exceed this one.
    #[must_use]
    #[inline]
    pub fn after_blobs(self, blobs: usize) -> Self {
        Self { blobs: self.blobs + blobs, ..self }
    }
}

impl ReplyBuffer {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.blobs.is_empty()
    }

    /// All bytes to send, large values included.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len() + self.blob_bytes
    }

    /// The memory that the buffer owns.
    #[inline]
    pub fn capacity_bytes(&self) -> usize {
        self.bytes.capacity() + self.blobs.capacity() * size_of::<(usize, Bytes)>()
    }

    /// Bytes of the large values, which are shared.
    #[inline]
    pub fn blob_bytes(&self) -> usize {
        self.blob_bytes
    }

    /// Returns the length of the longest large value, or 0 if there is none. This takes linear time.
    #[inline]
    pub fn longest_blob(&self) -> usize {
        self.blobs.iter().map(|(_, blob)| blob.len()).max().unwrap_or(0)
    }

    /// Appends a large value. Its header must already have been written to `bytes`.
    #[inline]
    pub fn push_blob(&mut self, blob: Bytes) {
        self.blob_bytes += blob.len();
        self.blobs.push((self.bytes.len(), blob));
    }

    #[inline]
    pub fn mark(&self) -> Mark {
        Mark { bytes: self.bytes.len(), blobs: self.blobs.len() }
    }

    /// The bytes of the large values that only this buffer keeps alive.
    pub fn unshared_blob_bytes(&self) -> usize {
        self.blobs.iter().filter(|(_, blob)| blob.is_unique()).map(|(_, blob)| blob.len()).sum()
    }

    /// Like `unshared_blob_bytes`, with the pieces of long replies, which share their memory only with each other.
    pub fn private_blob_bytes(&self) -> usize {
        let private = self.blobs.iter().filter(|(_, it)| it.len() == PIECE_BYTES || it.is_unique());
        private.map(|(_, blob)| blob.len()).sum()
    }

    /// Bytes of a stretch, large values included.
    #[inline]
    pub fn len_of(&self, stretch: Stretch) -> usize {
        let blobs = &self.blobs[stretch.from.blobs..stretch.to.blobs];
        let blob_bytes: usize = blobs.iter().map(|(_, blob)| blob.len()).sum();
        stretch.to.bytes - stretch.from.bytes + blob_bytes
    }

    /// Returns the number of bytes written since `from`.
    #[inline]
    pub fn len_since(&self, from: Mark) -> usize {
        self.len_of(Stretch { from, to: self.mark() })
    }

    /// The stretch from the beginning to the end.
    #[inline]
    pub fn whole(&self) -> Stretch {
        Stretch { from: Mark { bytes: 0, blobs: 0 }, to: self.mark() }
    }

    /// Removes everything written since `mark`.
    #[inline]
    pub fn truncate(&mut self, mark: Mark) {
        self.bytes.truncate(mark.bytes);
        let kept = mark.blobs.min(self.blobs.len());
        for (_, blob) in self.blobs.drain(kept..) {
            self.blob_bytes -= blob.len();
        }
    }

    /// Appends a stretch of another buffer; large values are shared.
    #[inline]
    pub fn append(&mut self, other: &Self, stretch: Stretch) {
        let base = self.bytes.len();
        self.append_bytes(other.plain(stretch));
        if stretch.from.blobs != stretch.to.blobs {
            self.append_blobs(other, stretch, base);
        }
    }

    #[inline(always)]
    pub fn append_bytes(&mut self, bytes: &[u8]) {
        if bytes.len() > self.bytes.capacity() - self.bytes.len() {
            self.grow(bytes.len());
        }
        let mut room = Room::new(&mut self.bytes, bytes.len());
        room.put(bytes);
        room.finish();
    }

    #[cold]
    fn grow(&mut self, added_bytes: usize) {
        if self.bytes.len() >= DOUBLING_BYTES_MAX {
            self.bytes.reserve_exact(added_bytes + self.bytes.len() / GROWTH_PART);
        } else {
            self.bytes.reserve(added_bytes);
        }
    }

    /// Appends the large values of a stretch whose bytes have been appended at `base`.
    #[inline(never)]
    fn append_blobs(&mut self, other: &Self, stretch: Stretch, base: usize) {
        for (offset, blob) in &other.blobs[stretch.from.blobs..stretch.to.blobs] {
            self.blob_bytes += blob.len();
            self.blobs.push((base + offset - stretch.from.bytes, blob.clone()));
        }
    }

    /// Appends all of another buffer and empties it.
    pub fn append_all(&mut self, other: &mut Self) {
        let base = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        for (offset, blob) in other.blobs.drain(..) {
            self.blobs.push((base + offset, blob));
        }
        self.blob_bytes += other.blob_bytes;
        other.clear();
    }

    /// All bytes in one piece; large values are copied.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.len());
        self.copy_stretch(self.whole(), &mut all);
        all
    }

    /// Splits the buffer into pieces that are shared, not copied, when they are appended elsewhere. Except for large
    /// values, each is at most `bytes_max` long.
    pub fn cut_into_pieces(&mut self, bytes_max: usize) {
        if self.bytes.len() <= bytes_max {
            return;
        }
        self.bytes.shrink_to_fit();
        let written = Bytes::from(std::mem::take(&mut self.bytes));
        let mut pieces = Vec::new();
        let mut from = 0;
        let end = written.len();
        let values = std::mem::take(&mut self.blobs).into_iter().map(|(at, blob)| (at, Some(blob)));
        for (to, value) in values.chain([(end, None)]) {
            while from < to {
                let piece_end = to.min(from + bytes_max);
                pieces.push((0, written.slice(from..piece_end)));
                from = piece_end;
            }
            pieces.extend(value.map(|value| (0, value)));
        }
        self.blobs = pieces;
        self.blob_bytes += end;
    }

    /// Makes the bytes written since the last large value a piece that is shared, not copied, when
    /// it is appended elsewhere. Fewer than `bytes_min` stay as they are.
    pub fn share_end(&mut self, bytes_min: usize) {
        let from = self.blobs.last().map_or(0, |(at, _)| *at);
        if self.bytes.len() - from >= bytes_min {
            let piece = self.bytes.split_off(from);
            self.push_blob(Bytes::from(piece));
        }
    }

    /// Copies all bytes of a stretch to `out`, including its large values.
    pub fn copy_stretch(&self, stretch: Stretch, out: &mut Vec<u8>) {
        let mut from = stretch.from.bytes;
        for (offset, blob) in &self.blobs[stretch.from.blobs..stretch.to.blobs] {
            out.extend_from_slice(&self.bytes[from..*offset]);
            out.extend_from_slice(blob);
            from = *offset;
        }
        out.extend_from_slice(&self.bytes[from..stretch.to.bytes]);
    }

    /// Returns at most `bytes_max` bytes from `skip` on. They are copied into `scratch` unless they are contiguous.
    pub fn part<'a>(&'a self, skip: usize, bytes_max: usize, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        let length = bytes_max.min(self.len() - skip);
        let (mut skip, mut from) = (skip, 0);
        let values = self.blobs.iter().map(|(at, blob)| (*at, &blob[..]));
        scratch.clear();
        for (to, value) in values.chain([(self.bytes.len(), &[][..])]) {
            for piece in [&self.bytes[from..to], value] {
                let rest = piece.get(skip..).unwrap_or_default();
                skip -= piece.len() - rest.len();
                if scratch.is_empty() && rest.len() >= length {
                    return &rest[..length];
                }
                scratch.extend_from_slice(&rest[..rest.len().min(length - scratch.len())]);
            }
            if scratch.len() == length {
                break;
            }
            from = to;
        }
        scratch
    }

    /// The bytes of a stretch, without its large values.
    #[inline]
    pub fn plain(&self, stretch: Stretch) -> &[u8] {
        &self.bytes[stretch.from.bytes..stretch.to.bytes]
    }

    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.blobs.clear();
        self.blob_bytes = 0;
    }

    #[inline]
    pub fn has_blobs(&self) -> bool {
        !self.blobs.is_empty()
    }

    /// Turns all bytes into large values without copying them, so that other buffers can share them.
    pub fn freeze(&mut self) {
        let Self { bytes, blobs, .. } = std::mem::take(self);
        let (bytes, mut from) = (Bytes::from(bytes), 0);
        for (offset, blob) in blobs.into_iter().chain([(bytes.len(), Bytes::new())]) {
            for piece in [bytes.slice(from..offset), blob].into_iter().filter(|it| !it.is_empty()) {
                self.push_blob(piece);
            }
            from = offset;
        }
    }

    /// Whether the large values of both buffers hold the same bytes, however those are split among them.
    pub fn has_same_blobs(&self, other: &Self) -> bool {
        let mut others = other.blobs.iter().map(|(_, blob)| &blob[..]);
        let mut theirs: &[u8] = &[];
        for mut own in self.blobs.iter().map(|(_, blob)| &blob[..]) {
            while !own.is_empty() {
                if theirs.is_empty() {
                    let Some(next) = others.next() else { return false };
                    theirs = next;
                }
                let length = own.len().min(theirs.len());
                if own[..length] != theirs[..length] {
                    return false;
                }
                (own, theirs) = (&own[length..], &theirs[length..]);
            }
        }
        self.blob_bytes == other.blob_bytes
    }

    /// Fills `pieces` with the I/O vectors for the bytes from `skip` on: at most `pieces_max` vectors, with at most
    /// `bytes_max` bytes in total.
    pub fn pieces(
        &self,
        skip: usize,
        pieces_max: usize,
        bytes_max: usize,
        pieces: &mut Vec<libc::iovec>,
    ) {
        pieces.clear();
        let (mut skip, mut room) = (skip, bytes_max);
        let mut from = 0;
        let mut add = |piece: &[u8], pieces: &mut Vec<libc::iovec>| {
            if skip >= piece.len() {
                skip -= piece.len();
                return;
            }
            let piece = &piece[std::mem::take(&mut skip)..];
            let piece = &piece[..piece.len().min(room)];
            if piece.is_empty() {
                return;
            }
            room -= piece.len();
            pieces.push(libc::iovec {
                iov_base: piece.as_ptr().cast_mut().cast(),
                iov_len: piece.len(),
            });
        };
        for (offset, blob) in &self.blobs {
            if pieces.len() + 2 > pieces_max {
                return;
            }
            add(&self.bytes[from..*offset], pieces);
            add(blob, pieces);
            from = *offset;
        }
        add(&self.bytes[from..], pieces);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flat(buffer: &ReplyBuffer, skip: usize) -> Vec<u8> {
        let mut pieces = Vec::new();
        buffer.pieces(skip, 1024, usize::MAX, &mut pieces);
        let mut all = Vec::new();
        for piece in pieces {
            // SAFETY: the pieces point into `buffer`, which is borrowed for longer.
            let bytes =
                unsafe { std::slice::from_raw_parts(piece.iov_base.cast::<u8>(), piece.iov_len) };
            all.extend_from_slice(bytes);
        }
        all
    }

    #[test]
    fn the_longest_large_value_is_told() {
        let mut buffer = ReplyBuffer::default();
        buffer.bytes.extend_from_slice(b"+OK");
        assert_eq!(buffer.longest_blob(), 0);
        buffer.push_blob(Bytes::from(vec![0; 300]));
        buffer.push_blob(Bytes::from(vec![0; 200]));
        assert_eq!((buffer.longest_blob(), buffer.len()), (300, 503));
    }

    #[test]
    fn the_pieces_equal_the_whole() {
        for bytes_max in [1, 2, 3, 100] {
            let mut buffer = ReplyBuffer::default();
            buffer.bytes.extend_from_slice(b"abcde");
            buffer.push_blob(Bytes::from_static(b"FGH"));
            buffer.push_blob(Bytes::from_static(b"I"));
            buffer.bytes.extend_from_slice(b"jk");
            let before = flat(&buffer, 0);
            buffer.cut_into_pieces(bytes_max);
            assert_eq!(flat(&buffer, 0), before);
            assert_eq!(buffer.len(), 11);
            assert_eq!(buffer.bytes.is_empty(), bytes_max < 100);
            assert!(buffer.longest_blob() <= bytes_max.max(3));
        }
    }

    #[test]
    fn sharing_a_buffer_while_it_is_written_keeps_its_content() {
        let (mut plain, mut shared) = (ReplyBuffer::default(), ReplyBuffer::default());
        for word in ["ab", "c", "defgh", "i", "jk"] {
            for buffer in [&mut plain, &mut shared] {
                buffer.bytes.extend_from_slice(word.as_bytes());
            }
            shared.share_end(3);
        }
        assert_eq!(flat(&shared, 0), flat(&plain, 0));
        assert_eq!((shared.len(), shared.blob_bytes(), shared.blobs.len()), (11, 11, 3));
        let mut other = ReplyBuffer::default();
        let whole = shared.whole();
        other.append(&shared, Stretch { from: whole.from.after(0), to: whole.to });
        assert_eq!(flat(&other, 2), b"cdefghijk");
        assert_eq!(other.bytes, b"");
    }

    #[test]
    fn large_values_keep_their_place() {
        let mut buffer = ReplyBuffer::default();
        buffer.bytes.extend_from_slice(b"ab");
        buffer.push_blob(Bytes::from_static(b"CDE"));
        buffer.bytes.extend_from_slice(b"fg");
        let middle = buffer.mark();
        buffer.push_blob(Bytes::from_static(b"HI"));
        buffer.bytes.extend_from_slice(b"j");
        assert_eq!(buffer.len(), 10);
        for (skip, bytes_max, expected) in [(0, 3, 3), (2, 2, 2), (1, 100, 9), (9, 1, 1)] {
            let mut pieces = Vec::new();
            buffer.pieces(skip, 1024, bytes_max, &mut pieces);
            let sum: usize = pieces.iter().map(|piece| piece.iov_len).sum();
            assert_eq!(sum, expected, "from {skip}, at most {bytes_max}");
        }
        for skip in 0..10 {
            assert_eq!(flat(&buffer, skip), &b"abCDEfgHIj"[skip..], "skip {skip}");
            for bytes_max in 1..12 {
                let expected = &b"abCDEfgHIj"[skip..(skip + bytes_max).min(10)];
                assert_eq!(buffer.part(skip, bytes_max, &mut vec![0]), expected);
            }
        }
        let mut other = ReplyBuffer::default();
        other.bytes.extend_from_slice(b"x");
        other.append(&buffer, Stretch { from: middle, to: buffer.mark() });
        assert_eq!(flat(&other, 0), b"xHIj");
        buffer.truncate(middle);
        assert_eq!(flat(&buffer, 0), b"abCDEfg");
        other.append_all(&mut buffer);
        assert_eq!(flat(&other, 0), b"xHIjabCDEfg");
        assert!(buffer.is_empty());
    }
}
