//! This module keeps the replies of one connection in request order. A reply is written straight to the output, or into
//! a reserved place while an earlier reply from another lane is outstanding.

use std::collections::{BTreeSet, VecDeque};

use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_message::exec_options::CommandNumber;
use ringlane_session::DataUse;
use ringlane_tracking::Unsent;

/// Copying a reply of up to this length a second time costs less than a mispredicted branch.
const SHORT_REPLY_BYTES_MAX: usize = 256;

/// An entry in the queue of replies that could not be written to the output at once. Such an entry is called a place.
#[derive(Debug)]
enum LateReply {
    /// The reply is outstanding from another lane.
    Waiting,
    /// The reply is in `held`, at this offset and with this length.
    Held(usize, u32),
    /// The same for a reply with large values, or one whose length does not fit.
    HeldLong(Box<Stretch>),
    /// The reply is outstanding, and will be discarded because of `CLIENT REPLY`.
    Muted,
    /// The header, in `held`, of an array whose elements are written one by one. It is released together with the given
    /// number of following places, so that no push can separate them.
    GroupHead(Box<Stretch>, u32),
    /// The end of a reply that invalidations may have to follow.
    Boundary,
}

// A deep pipeline has thousands of places, which should stay in the processor's cache.
const _: () = assert!(size_of::<LateReply>() == 16);

impl LateReply {
    /// Returns the place for what has been written to `held` since `from`.
    #[inline(always)]
    fn held_since(from: Mark, held: &ReplyBuffer) -> Self {
        let to = held.mark();
        match u32::try_from(to.bytes_before() - from.bytes_before()) {
            Ok(length) if from.blobs_before() == to.blobs_before() => {
                Self::Held(from.bytes_before(), length)
            }
            Ok(_) | Err(_) => Self::HeldLong(Box::new(Stretch { from, to })),
        }
    }

    /// Returns its range in `held`, if it has one.
    #[inline(always)]
    fn stretch(&self) -> Option<Stretch> {
        match self {
            Self::Held(at, length) => {
                let from = Mark::default().after(*at);
                Some(Stretch { from, to: from.after(*length as usize) })
            }
            Self::HeldLong(stretch) | Self::GroupHead(stretch, _) => Some(**stretch),
            Self::Waiting | Self::Muted | Self::Boundary => None,
        }
    }

    #[inline(always)]
    fn is_owed(&self) -> bool {
        matches!(self, Self::Waiting | Self::Muted)
    }
}

/// Replies that have not been handed to the kernel.
pub struct Replies {
    /// In the layout `single`, this is set while a reply has to wait for replicas. It says whether a majority is enough.
    required_acks: Option<bool>,
    /// Whether the commands of the unsent replies have read or written data. It is tracked only while there is a
    /// journal.
    data_use: DataUse,
    /// Written replies, in order.
    pub output: ReplyBuffer,
    places: VecDeque<LateReply>,
    /// The sequence number of `places[0]`.
    first_place: u32,
    /// The number of places whose replies have yet to come.
    owed: u32,
    /// The outstanding places whose reads are waiting for leases.
    awaiting_leases: BTreeSet<u32>,
    /// Finished replies that are queued behind an outstanding one.
    held: ReplyBuffer,
    /// While the elements of an array reply are written one by one, the places that follow that array; see
    /// `begin_group`.
    behind_group: Option<VecDeque<LateReply>>,
    /// Where the newest reply in `output` begins.
    newest: Mark,
    /// The client has turned off the current reply (`CLIENT REPLY`). Pushes are still delivered.
    pub muted: bool,
    /// One of the outstanding replies is expected to take long.
    pub late: bool,
    /// Set while invalidations are ordered with the other output, and the length of those that wait there.
    unsent: Option<Box<Unsent>>,
    invalidation_bytes: usize,
}

impl Default for Replies {
    fn default() -> Self {
        Self {
            required_acks: None,
            data_use: DataUse::None,
            output: ReplyBuffer::default(),
            places: VecDeque::new(),
            first_place: 0,
            owed: 0,
            awaiting_leases: BTreeSet::new(),
            held: ReplyBuffer::default(),
            behind_group: None,
            newest: ReplyBuffer::default().mark(),
            muted: false,
            late: false,
            unsent: None,
            invalidation_bytes: 0,
        }
    }
}

impl Replies {
    /// The buffer for the reply of the next command: the output, or `held` if earlier replies are
    /// still owed.
    #[inline]
    pub fn reply_target(&mut self) -> &mut ReplyBuffer {
        if self.places.is_empty() { &mut self.output } else { &mut self.held }
    }

    /// Completes the reply written to `reply_target` since `from`. It is discarded if `CLIENT REPLY` has muted it.
    #[inline]
    pub fn answer_written(&mut self, from: Mark) {
        if self.muted {
            self.reply_target().truncate(from);
        }
        self.reply_written(from);
    }

    /// Like `answer_written`, for output that `CLIENT REPLY` does not suppress.
    #[inline]
    pub fn reply_written(&mut self, from: Mark) {
        if self.places.is_empty() {
            self.newest = from;
        } else {
            self.places.push_back(LateReply::held_since(from, &self.held));
        }
    }

    /// Returns the number of outstanding replies, plus those that are queued behind them.
    pub fn places_waiting(&self) -> usize {
        self.places.len()
    }

    /// Like `places_waiting`, but while reads wait for leases, it counts only the other outstanding replies. The value
    /// that such a read waits for may have to come from a later command of this connection.
    #[inline]
    pub fn places_in_transit(&self) -> usize {
        match self.awaiting_leases.len() {
            0 => self.places.len(),
            awaiting => self.owed as usize - awaiting,
        }
    }

    /// Notes that the read at this place waits for a lease, unless it has been answered.
    pub fn note_awaiting_lease(&mut self, sequence: u32) {
        if self.is_owed(sequence) {
            self.awaiting_leases.insert(sequence);
        }
    }

    /// Queues a push message behind the outstanding replies, because it may report a change to data that one of them
    /// has read, and must not split a reply. It does not wait for the reply to a blocked command, which has read
    /// nothing and may never finish, or to subscription commands. `blocked` is the sequence number of that reply.
    pub fn push(&mut self, message: &ReplyBuffer, blocked: Option<u32>) {
        if self.places.is_empty() || blocked == Some(self.first_place) {
            self.output.append(message, message.whole());
            // A push is not a reply, so `newest_len` must not count it.
            self.newest = self.output.mark();
            return;
        }
        let from = self.held.mark();
        self.held.append(message, message.whole());
        let place = LateReply::held_since(from, &self.held);
        self.behind_group.as_mut().unwrap_or(&mut self.places).push_back(place);
    }

    /// Releases the pushes that have waited for the replies before a blocked command, once those are complete.
    pub fn release_pushes(&mut self, blocked: u32) {
        if blocked == self.first_place {
            self.places.retain(|place| {
                let is_push = !matches!(place, LateReply::GroupHead(..));
                let Some(stretch) = place.stretch().filter(|_| is_push) else { return true };
                self.output.append(&self.held, stretch);
                false
            });
        }
    }

    /// Whether there is anything to send.
    #[inline]
    pub fn has_output(&self) -> bool {
        !self.output.is_empty() || self.unsent.as_ref().is_some_and(|it| it.is_due())
    }

    /// Returns the length of the newest reply, or 0 while it is outstanding.
    pub fn newest_len(&self) -> usize {
        match self.places.back() {
            None => self.output.len_since(self.newest),
            Some(place) => place.stretch().map_or(0, |it| self.held.len_of(it)),
        }
    }

    /// Whether the reply for this place has yet to come.
    #[inline]
    pub fn is_owed(&self, sequence: u32) -> bool {
        let place = self.places.get(sequence.wrapping_sub(self.first_place) as usize);
        place.is_some_and(LateReply::is_owed)
    }

    /// Whether no reply or message is queued behind this outstanding one.
    pub fn is_last(&self, sequence: u32) -> bool {
        let later = sequence.wrapping_sub(self.first_place) as usize + 1;
        self.places.range(later..).all(|it| matches!(it, LateReply::Boundary))
    }

    /// Whether a reply before the place `sequence` has yet to come.
    pub fn is_owed_before(&self, sequence: u32) -> bool {
        (sequence.wrapping_sub(self.first_place) as i32) > 0
    }

    /// Returns the number of outstanding replies, without those of reads that wait for leases. Once a transaction writes
    /// its reply, only its commands about the server are left, and they do not count either.
    pub fn commands_in_progress(&self) -> usize {
        if self.is_in_group() || matches!(self.places.front(), Some(LateReply::GroupHead(..))) {
            return 0;
        }
        self.owed as usize - self.awaiting_leases.len()
    }

    /// The sequence number of the first reply that has yet to come.
    pub fn next_owed(&self) -> u32 {
        let is_written = |it: &&LateReply| !it.is_owed();
        self.first_place.wrapping_add(self.places.iter().take_while(is_written).count() as u32)
    }

    /// The number that the next reserved place will have.
    pub fn next_place(&self) -> u32 {
        self.first_place.wrapping_add(self.places.len() as u32)
    }

    /// Reserves a place for a reply that will arrive later, and returns its sequence number.
    pub fn reserve_place(&mut self) -> u32 {
        self.add_place(if self.muted { LateReply::Muted } else { LateReply::Waiting })
    }

    /// Like `reserve_place`, for output that `CLIENT REPLY` does not suppress.
    pub fn reserve_place_of_message(&mut self) -> u32 {
        self.add_place(LateReply::Waiting)
    }

    fn add_place(&mut self, place: LateReply) -> u32 {
        let sequence = self.next_place();
        self.places.push_back(place);
        self.owed += 1;
        sequence
    }

    #[inline]
    fn note_filled(&mut self, sequence: u32) {
        self.owed -= 1;
        if !self.awaiting_leases.is_empty() {
            self.awaiting_leases.remove(&sequence);
        }
    }

    /// Puts a reply into its reserved place, and moves all replies that are now in order to the output.
    pub fn fill_place(&mut self, sequence: u32, reply: &ReplyBuffer, stretch: Stretch) {
        let index = sequence.wrapping_sub(self.first_place) as usize;
        let wanted = match self.places.get(index) {
            Some(LateReply::Waiting) => true,
            Some(LateReply::Muted) => false,
            Some(_) | None => panic!("a reply came for a place that waits for none"),
        };
        self.note_filled(sequence);
        if index > 0 {
            let from = self.held.mark();
            if wanted {
                self.held.append(reply, stretch);
            }
            self.places[index] = LateReply::held_since(from, &self.held);
            if matches!(self.places.front(), Some(LateReply::GroupHead(..))) {
                self.newest = self.output.mark();
                self.flush_finished();
            }
            return;
        }
        self.newest = self.output.mark();
        if wanted {
            self.output.append(reply, stretch);
        }
        self.places.pop_front();
        self.first_place = self.first_place.wrapping_add(1);
        self.flush_finished();
    }

    /// Like `fill_place`, for several replies of a block that has no large values. Returns their number and the length of the last.
    ///
    /// The replies of several lanes interleave at random, so it cannot be predicted which of them lead the queue. Short ones
    /// are therefore all held first, and then moved to the output together.
    #[inline(always)]
    pub fn fill_places(
        &mut self,
        replies: &ReplyBuffer,
        answers: impl Iterator<Item = (u32, Stretch)>,
    ) -> (usize, usize) {
        let (mut count, mut last_bytes) = (0, 0);
        for (sequence, stretch) in answers {
            let (index, reply) =
                (sequence.wrapping_sub(self.first_place) as usize, replies.plain(stretch));
            (count, last_bytes) = (count + 1, reply.len());
            let may_lead = self.held.bytes.is_empty() || last_bytes > SHORT_REPLY_BYTES_MAX;
            match self.places.get_mut(index) {
                Some(place @ LateReply::Waiting) if index >= usize::from(may_lead) => {
                    // A record's length has 32 bits.
                    *place = LateReply::Held(self.held.bytes.len(), reply.len() as u32);
                    self.held.append_bytes(reply);
                    self.note_filled(sequence);
                }
                Some(_) | None => self.fill_place(sequence, replies, stretch),
            }
        }
        if self.places.front().is_some_and(|it| !it.is_owed()) {
            self.newest = self.output.mark();
            self.flush_finished();
        }
        (count, last_bytes)
    }

    /// Moves the finished replies at the front of the queue to the output.
    fn flush_finished(&mut self) {
        while let Some(place) = self.places.front() {
            match place {
                LateReply::Held(at, length) => {
                    self.output.append_bytes(&self.held.bytes[*at..][..*length as usize]);
                }
                LateReply::HeldLong(stretch) => self.output.append(&self.held, **stretch),
                LateReply::GroupHead(stretch, following) if self.are_held(*following) => {
                    self.output.append(&self.held, **stretch);
                }
                LateReply::GroupHead(..) | LateReply::Waiting | LateReply::Muted => break,
                LateReply::Boundary => self.note_boundary(),
            }
            self.places.pop_front();
            self.first_place = self.first_place.wrapping_add(1);
        }
        // A pipeline may always await some reply, and must not keep the copies of those that have left.
        if self.places.is_empty()
            || (self.places.len() == self.owed as usize && self.behind_group.is_none())
        {
            self.held.clear();
        }
        self.late &= !self.places.is_empty();
    }

    /// Like `fill_place` for a whole buffer, which is taken without copying if no reply precedes it.
    pub fn give_place(&mut self, sequence: u32, reply: &mut ReplyBuffer) {
        let next = sequence == self.first_place && self.output.is_empty();
        if next && matches!(self.places.front(), Some(LateReply::Waiting)) {
            std::mem::swap(&mut self.output, reply);
            reply.clear();
        }
        let stretch = Stretch { from: ReplyBuffer::default().mark(), to: reply.mark() };
        self.fill_place(sequence, reply, stretch);
    }

    /// Moves the first part of a long reply to the output before the rest is ready. Does nothing while an earlier reply
    /// is outstanding.
    pub fn write_partial_reply(&mut self, sequence: u32, reply: &mut ReplyBuffer) {
        if sequence == self.first_place {
            if matches!(self.places.front(), Some(LateReply::Waiting)) {
                self.output.append_all(reply);
            }
            reply.clear();
        }
    }

    /// Whether the `following` places after the first all have their replies.
    fn are_held(&self, following: u32) -> bool {
        !self.places.range(1..=following as usize).any(LateReply::is_owed)
    }

    /// Sets aside the places after the reserved place `sequence`, so that the elements of its reply can be written
    /// directly after it. `end_group` restores them, along with any pushes added meanwhile. If the reserved place is
    /// muted, so are the elements.
    pub fn begin_group(&mut self, sequence: u32) {
        let index = sequence.wrapping_sub(self.first_place) as usize;
        self.muted = matches!(self.places[index], LateReply::Muted);
        self.behind_group = Some(self.places.split_off(index + 1));
    }

    /// Whether `begin_group` has been called without its `end_group`.
    pub fn is_in_group(&self) -> bool {
        self.behind_group.is_some()
    }

    /// Fills the reserved place with the header for the replies that were written since `begin_group`.
    pub fn end_group(&mut self, sequence: u32, head: &[u8]) {
        let index = sequence.wrapping_sub(self.first_place) as usize;
        let following = self.places.len() - index - 1;
        let from = self.held.mark();
        if matches!(self.places[index], LateReply::Waiting) {
            self.held.bytes.extend_from_slice(head);
        }
        let stretch = Stretch { from, to: self.held.mark() };
        self.note_filled(sequence);
        self.places[index] = LateReply::GroupHead(Box::new(stretch), following as u32);
        self.places.extend(self.behind_group.take().into_iter().flatten());
        self.muted = false;
        if index == 0 {
            self.newest = self.output.mark();
            self.flush_finished();
        }
    }

    /// Makes all output up to and including the next command's reply wait for the replicas' acknowledgements.
    pub fn require_acks(&mut self, by_majority: bool) {
        *self.required_acks.get_or_insert(true) &= by_majority;
    }

    #[inline]
    pub fn note_data_use(&mut self, data_use: DataUse) {
        self.data_use = self.data_use.max(data_use);
    }

    /// Returns whether the commands whose output is about to be sent may have read or written data. The record is reset
    /// unless replies are still outstanding.
    #[inline]
    pub fn take_data_use(&mut self) -> DataUse {
        if self.places.is_empty() { std::mem::take(&mut self.data_use) } else { self.data_use }
    }

    pub fn requires_acks(&self) -> bool {
        self.required_acks.is_some()
    }

    /// If the output that is about to be sent has to wait for replicas, returns whether a majority is enough.
    #[inline]
    pub fn take_required_acks(&mut self) -> Option<bool> {
        if self.places.is_empty() { self.required_acks.take() } else { self.required_acks }
    }

    /// Bytes of the written output.
    pub fn len(&self) -> usize {
        self.output.len() + self.held.len() + self.invalidation_bytes
    }

    /// True if no reply is written or owed.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty() && !self.has_output()
    }

    /// The buffers that hold the replies.
    pub fn buffers(&self) -> [&ReplyBuffer; 2] {
        [&self.output, &self.held]
    }

    /// Returns the memory usage of the queue of places, in bytes.
    pub fn place_bytes(&self) -> usize {
        self.places.capacity() * size_of::<LateReply>()
            + self.unsent.as_ref().map_or(0, |it| it.memory_bytes())
    }

    /// Frees the empty buffers whose capacity exceeds `keep_bytes_max`.
    pub fn release_beyond(&mut self, keep_bytes_max: usize) {
        if self.held.is_empty() && self.held.bytes.capacity() > keep_bytes_max {
            self.held = ReplyBuffer::default();
        }
        if self.places.is_empty() && self.place_bytes() > keep_bytes_max {
            self.places = VecDeque::new();
            self.unsent.iter_mut().for_each(|it| it.shrink());
        }
    }

    /// Frees all buffers, which must be empty.
    pub fn release(&mut self) {
        debug_assert!(self.is_empty(), "the client is owed something");
        self.output = ReplyBuffer::default();
        self.release_beyond(0);
    }
}

/// The order of invalidations (`net/tracking/src/unsent.rs`).
impl Replies {
    #[inline]
    pub fn orders_invalidations(&self) -> bool {
        self.unsent.is_some()
    }

    /// Begins to order invalidations. None precedes the replies that are written or owed at the next `end_command`.
    pub fn order_invalidations(&mut self) {
        let unsent = self.unsent.get_or_insert_default();
        let queued = std::mem::take(unsent.usage());
        unsent.usage().is_floor = true;
        unsent.begin_command();
        *unsent.usage() = queued;
    }

    /// Stops ordering invalidations, unless some of them or their commands are left.
    pub fn stop_ordering_invalidations(&mut self) {
        self.unsent.take_if(|it| it.is_empty());
    }

    pub fn command_number(&self, is_queued: bool) -> CommandNumber {
        self.unsent.as_ref()?.number(is_queued)
    }

    pub fn with_unsent(&mut self, change: impl FnOnce(&mut Unsent)) {
        if let Some(unsent) = &mut self.unsent {
            change(unsent);
            self.invalidation_bytes = unsent.bytes();
        }
    }

    /// Marks the end of the last command's reply. As in `push`, the reply of a `blocked` command is not awaited.
    #[inline]
    pub fn end_command(&mut self, blocked: Option<u32>) {
        if !self.unsent.as_mut().is_some_and(|it| it.take_boundary()) {
            return;
        }
        if self.places.is_empty() || (blocked == Some(self.first_place) && self.places.len() == 1) {
            self.note_boundary();
        } else {
            self.behind_group.as_mut().unwrap_or(&mut self.places).push_back(LateReply::Boundary);
        }
    }

    #[cold]
    fn note_boundary(&mut self) {
        let unsent = self.unsent.as_mut().expect("it is kept while it has commands");
        unsent.note_boundary(self.output.mark());
    }
}

/// The state of a pending send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SendState {
    /// No send is in progress.
    #[default]
    Completed,
    /// A non-blocking send has been submitted. It produces a completion only if some bytes were not sent.
    Tried,
    /// The socket is full; a completion tells when the kernel has taken the bytes.
    Waiting,
    /// The replies are held until the journal or the replicas have the changes that they report, or until earlier
    /// invalidations have arrived.
    Unconfirmed,
    /// The bytes wait for their turn to be encrypted.
    Queued,
    /// There is no socket. The client is a thread of this process, which gets the reply through `Connection::caller`.
    Given,
}

/// Output that is being sent. It must not be modified between submission and completion.
#[derive(Default)]
pub struct PendingSend {
    pub buffer: ReplyBuffer,
    /// The outputs of other connections may refer to this buffer's memory.
    pub is_original: bool,
    /// Bytes that the kernel has taken.
    pub sent: usize,
    pub send_state: SendState,
    /// The slices and header of a vectored send. They are on the heap, because the kernel needs stable addresses.
    pub pieces: Vec<libc::iovec>,
    pub header: Option<Box<libc::msghdr>>,
}

impl PendingSend {
    /// Bytes that the kernel has not taken yet.
    pub fn waiting(&self) -> usize {
        self.buffer.len() - self.sent
    }

    /// Moves all output of `replies` into this send. Returns false if there is none or a send is in progress.
    pub fn load(&mut self, replies: &mut Replies) -> bool {
        if self.send_state != SendState::Completed || !replies.has_output() {
            return false;
        }
        std::mem::swap(&mut self.buffer, &mut replies.output);
        self.sent = 0;
        true
    }

    /// Resets the completed send. Its buffer is reused, unless it is larger than `keep_bytes_max`.
    pub fn clear(&mut self, keep_bytes_max: usize) {
        self.buffer.clear();
        (self.sent, self.is_original) = (0, false);
        self.header = None;
        if self.buffer.bytes.capacity() > keep_bytes_max {
            self.buffer = ReplyBuffer::default();
        }
    }
}
