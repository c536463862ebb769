//! This module keeps the replies of one connection in request order. A reply is written straight to the output, or into
//! a reserved place while an earlier reply from another lane is outstanding.

use std::collections::{BTreeSet, VecDeque};

use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_session::DataUse;

/// The place of a reply that could not be written at once.
#[derive(Clone, Copy, Debug)]
enum LateReply {
    /// Another lane owes it.
    Waiting,
    /// Its reply is in `held`.
    Held(Stretch),
    /// Another lane owes it, and the client does not want it.
    Muted,
    /// Its reply is in `held`, and goes out together with so many places after it: an array whose
    /// elements are written one by one, with nothing between them.
    GroupHead(Stretch, usize),
}

/// Replies that have not been handed to the kernel.
pub struct Replies {
    /// In the layout `single`, this is set while a reply has to wait for replicas. It says whether a majority is enough.
    required_acks: Option<bool>,
    /// What the commands of the unsent replies have done, while there is a journal.
    data_use: DataUse,
    /// Written replies, in order.
    pub output: ReplyBuffer,
    places: VecDeque<LateReply>,
    /// The sequence number of `places[0]`.
    first_place: u32,
    /// The number of places whose replies have yet to come.
    owed: u32,
    /// Those among them whose reads wait for leases.
    awaiting_leases: BTreeSet<u32>,
    /// Replies that are written, behind one that another lane owes.
    held: ReplyBuffer,
    /// The places behind a group of replies, while that group is written.
    behind_group: Option<VecDeque<LateReply>>,
    /// Messages that come after UNSUBSCRIBE and before its confirmation; they go out first.
    pub parting: Option<Box<ReplyBuffer>>,
    /// Where the newest reply in `output` begins.
    newest: Mark,
    /// The client has turned off the current reply (`CLIENT REPLY`). Pushes are still delivered.
    pub muted: bool,
    /// One of the outstanding replies is expected to take long.
    pub late: bool,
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
            parting: None,
            newest: ReplyBuffer::default().mark(),
            muted: false,
            late: false,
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

    /// The answer written to `reply_target` since `from` is complete. It is taken back if the client does not want it.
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
            let to = self.held.mark();
            self.places.push_back(LateReply::Held(Stretch { from, to }));
        }
    }

    /// Replies that other lanes owe, and those that wait behind them.
    pub fn places_waiting(&self) -> usize {
        self.places.len()
    }

    /// The same, but while reads wait for leases, only the other replies that have yet to come. The value for such a read
    /// may have to come from a later command of this connection.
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

    /// Adds a message that the client did not ask for, behind the replies that it is still owed: it
    /// may tell of a change to what one of them has read, and no reply is torn apart. It does not
    /// wait for the reply to a blocked command (`blocked`: the number of its place), which may
    /// never come and has read nothing.
    pub fn push(&mut self, message: &ReplyBuffer, blocked: Option<u32>) {
        if self.places.is_empty() || blocked == Some(self.first_place) {
            self.output.append(message, message.whole());
            // A message is no reply: `newest_len` must not count it.
            self.newest = self.output.mark();
            return;
        }
        if let Some(parting) = &mut self.parting {
            return parting.append(message, message.whole());
        }
        let from = self.held.mark();
        self.held.append(message, message.whole());
        let place = LateReply::Held(Stretch { from, to: self.held.mark() });
        self.behind_group.as_mut().unwrap_or(&mut self.places).push_back(place);
    }

    /// Bytes of the newest reply; 0 while another lane owes it.
    pub fn newest_len(&self) -> usize {
        match self.places.back() {
            None => self.output.len_since(self.newest),
            Some(LateReply::Held(stretch) | LateReply::GroupHead(stretch, _)) => {
                self.held.len_of(*stretch)
            }
            Some(LateReply::Waiting | LateReply::Muted) => 0,
        }
    }

    /// Whether the reply for this place has yet to come.
    #[inline]
    pub fn is_owed(&self, sequence: u32) -> bool {
        let place = self.places.get(sequence.wrapping_sub(self.first_place) as usize);
        matches!(place, Some(LateReply::Waiting | LateReply::Muted))
    }

    /// The sequence number of the first reply that has yet to come.
    pub fn next_owed(&self) -> u32 {
        let is_written = |it: &&LateReply| !matches!(it, LateReply::Waiting | LateReply::Muted);
        self.first_place.wrapping_add(self.places.iter().take_while(is_written).count() as u32)
    }

    /// The number that the next reserved place will have.
    pub fn next_place(&self) -> u32 {
        self.first_place.wrapping_add(self.places.len() as u32)
    }

    /// Reserves the place of an answer that comes later; returns its sequence number.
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

    /// Puts a reply into its reserved place, and lets out what may now go.
    pub fn fill_place(&mut self, sequence: u32, reply: &ReplyBuffer, stretch: Stretch) {
        let index = sequence.wrapping_sub(self.first_place) as usize;
        let wanted = match self.places.get(index) {
            Some(LateReply::Waiting) => true,
            Some(LateReply::Muted) => false,
            Some(LateReply::Held(_) | LateReply::GroupHead(..)) | None => {
                panic!("a reply came for a place that waits for none")
            }
        };
        self.note_filled(sequence);
        if index > 0 {
            let from = self.held.mark();
            if wanted {
                self.held.append(reply, stretch);
            }
            self.places[index] = LateReply::Held(Stretch { from, to: self.held.mark() });
            if matches!(self.places.front(), Some(LateReply::GroupHead(..))) {
                self.newest = self.output.mark();
                self.let_out();
            }
            return;
        }
        self.newest = self.output.mark();
        if wanted {
            self.output.append(reply, stretch);
        }
        self.places.pop_front();
        self.first_place = self.first_place.wrapping_add(1);
        self.let_out();
    }

    /// Moves replies that wait for no other any more into the output.
    fn let_out(&mut self) {
        while let Some(place) = self.places.front() {
            let stretch = match *place {
                LateReply::Held(stretch) => stretch,
                LateReply::GroupHead(stretch, following) if self.are_held(following) => stretch,
                LateReply::GroupHead(..) | LateReply::Waiting | LateReply::Muted => break,
            };
            self.output.append(&self.held, stretch);
            self.places.pop_front();
            self.first_place = self.first_place.wrapping_add(1);
        }
        if self.places.is_empty() {
            self.held.clear();
            self.late = false;
        }
    }

    /// As `fill_place` with the whole of a buffer, which is taken without copying if no reply
    /// stands before it.
    pub fn give_place(&mut self, sequence: u32, reply: &mut ReplyBuffer) {
        let next = sequence == self.first_place && self.output.is_empty();
        if next && matches!(self.places.front(), Some(LateReply::Waiting)) {
            std::mem::swap(&mut self.output, reply);
            reply.clear();
        }
        let stretch = Stretch { from: ReplyBuffer::default().mark(), to: reply.mark() };
        self.fill_place(sequence, reply, stretch);
    }

    /// Takes the beginning of a long reply before its place is filled, unless an earlier reply is still owed.
    pub fn take_beginning(&mut self, sequence: u32, reply: &mut ReplyBuffer) {
        if sequence == self.first_place {
            if matches!(self.places.front(), Some(LateReply::Waiting)) {
                self.output.append_all(reply);
            }
            reply.clear();
        }
    }

    /// Whether the replies of so many places after the first are written.
    fn are_held(&self, following: usize) -> bool {
        self.places.range(1..=following).all(|place| match place {
            LateReply::Held(_) | LateReply::GroupHead(..) => true,
            LateReply::Waiting | LateReply::Muted => false,
        })
    }

    /// Takes out the places behind a reserved one, so that replies which belong to that one can be
    /// written directly behind it; `end_group` puts them back, with what is pushed meanwhile. If the client does not
    /// want the one, it does not want the others.
    pub fn begin_group(&mut self, sequence: u32) {
        let index = sequence.wrapping_sub(self.first_place) as usize;
        self.muted = matches!(self.places[index], LateReply::Muted);
        self.behind_group = Some(self.places.split_off(index + 1));
    }

    /// Whether the replies of a group are being written.
    pub fn is_in_group(&self) -> bool {
        self.behind_group.is_some()
    }

    /// Fills the reserved place with the head of the replies that were written since `begin_group`.
    pub fn end_group(&mut self, sequence: u32, head: &[u8]) {
        let index = sequence.wrapping_sub(self.first_place) as usize;
        let following = self.places.len() - index - 1;
        let from = self.held.mark();
        if matches!(self.places[index], LateReply::Waiting) {
            self.held.bytes.extend_from_slice(head);
        }
        let stretch = Stretch { from, to: self.held.mark() };
        self.note_filled(sequence);
        self.places[index] = LateReply::GroupHead(stretch, following);
        self.places.extend(self.behind_group.take().into_iter().flatten());
        self.muted = false;
        if index == 0 {
            self.newest = self.output.mark();
            self.let_out();
        }
    }

    /// Makes the output wait for replicas, up to the reply to the next command.
    pub fn require_acks(&mut self, by_majority: bool) {
        *self.required_acks.get_or_insert(true) &= by_majority;
    }

    #[inline]
    pub fn note_data_use(&mut self, data_use: DataUse) {
        self.data_use = self.data_use.max(data_use);
    }

    /// What the commands of the output that has just been taken may have done.
    #[inline]
    pub fn take_data_use(&mut self) -> DataUse {
        if self.places.is_empty() { std::mem::take(&mut self.data_use) } else { self.data_use }
    }

    pub fn requires_acks(&self) -> bool {
        self.required_acks.is_some()
    }

    /// If the output that has just been taken has to wait for replicas, returns whether a majority is enough.
    #[inline]
    pub fn take_required_acks(&mut self) -> Option<bool> {
        if self.places.is_empty() { self.required_acks.take() } else { self.required_acks }
    }

    /// Bytes of the written output.
    pub fn len(&self) -> usize {
        self.output.len() + self.held.len()
    }

    /// True if no reply is written or owed.
    pub fn is_empty(&self) -> bool {
        self.places.is_empty() && self.output.is_empty()
    }

    /// The buffers that hold the replies.
    pub fn buffers(&self) -> [&ReplyBuffer; 2] {
        [&self.output, &self.held]
    }

    /// Memory that the places take.
    pub fn place_bytes(&self) -> usize {
        self.places.capacity() * size_of::<LateReply>()
    }

    /// Gives back the memory of empty buffers that have more than this.
    pub fn release_beyond(&mut self, keep_bytes_max: usize) {
        if self.held.is_empty() && self.held.bytes.capacity() > keep_bytes_max {
            self.held = ReplyBuffer::default();
        }
        if self.places.is_empty() && self.place_bytes() > keep_bytes_max {
            self.places = VecDeque::new();
        }
    }

    /// Gives back all memory. Everything must be empty.
    pub fn release(&mut self) {
        debug_assert!(self.is_empty(), "the client is owed something");
        self.output = ReplyBuffer::default();
        self.release_beyond(0);
    }
}

/// The state of a pending send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SendState {
    /// Nothing is with the kernel.
    #[default]
    Completed,
    /// The kernel sends as much as the socket takes at once, and reports only if bytes are left.
    Tried,
    /// The socket is full; a completion tells when the kernel has taken the bytes.
    Waiting,
    /// The bytes wait until the journal or the replicas have what they report.
    Unconfirmed,
    /// The bytes wait for their turn to be encrypted.
    Queued,
    /// There is no socket: a thread gets the reply.
    Given,
}

/// Bytes that are being sent. Untouched from submission to completion.
#[derive(Default)]
pub struct PendingSend {
    pub buffer: ReplyBuffer,
    /// Bytes that the kernel has taken.
    pub sent: usize,
    pub send_state: SendState,
    /// For vectored sends; boxed, since the kernel reads them where they are.
    pub pieces: Vec<libc::iovec>,
    pub header: Option<Box<libc::msghdr>>,
}

impl PendingSend {
    /// Bytes that the kernel has not taken yet.
    pub fn waiting(&self) -> usize {
        self.buffer.len() - self.sent
    }

    /// Takes over all written output. Returns false if there is none or a send is in progress.
    pub fn load(&mut self, replies: &mut Replies) -> bool {
        if self.send_state != SendState::Completed || replies.output.is_empty() {
            return false;
        }
        std::mem::swap(&mut self.buffer, &mut replies.output);
        self.sent = 0;
        true
    }

    /// Resets the completed send. Its buffer is reused, unless it is larger than `keep_bytes_max`.
    pub fn clear(&mut self, keep_bytes_max: usize) {
        self.buffer.clear();
        self.sent = 0;
        self.header = None;
        if self.buffer.bytes.capacity() > keep_bytes_max {
            self.buffer = ReplyBuffer::default();
        }
    }
}
