//! Writes messages to this lane's subscribers. A message is encoded once for each protocol version and copied to every
//! subscriber. Consecutive messages to one channel form a *run* and are copied together. A message with many
//! subscribers is written in slices, and later messages wait behind it to preserve the order. While memory is tight, all
//! messages are written in slices.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_command::Reply;
use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::backlog::{Backlog, End};
use ringlane_message::notes::{Burst, Kind, Message, Source};
use ringlane_resp::{BLOB_BYTES_MIN, Version};
use ringlane_session::reply::RespReply;

use crate::notices;
use crate::subscribers::Subscribers;

/// How many connections a slice writes to before the lane polls its sockets again. Each takes about 50 ns.
pub const DELIVERIES_PER_SLICE: Threshold = Threshold::new(1024, 2).with_salt(31);
/// Finding the subscribers of a queued message and encoding it takes as long as this many deliveries.
const DELIVERIES_PER_MESSAGE: usize = 4;
/// Copying so many bytes counts as one more delivery, which also bounds the memory that a slice takes.
const DELIVERY_BYTES: usize = 128;
const RUN_MESSAGES_MAX: usize = 64;
/// A run ends after this many bytes of channel names and payloads, because each subscriber gets all of it at once.
const RUN_BYTES_MAX: usize = 8 << 10;

/// The destination of messages. In a server, this is the lane's connections.
pub trait Sink {
    fn write(&mut self, to: ConnectionId, messages: &mut Encoded<'_>);

    /// Counts messages that were dropped, and whose subscribers are therefore disconnected.
    fn count_dropped(&mut self, _messages: u64) {}

    /// Whether memory for output is short. Messages are then written in slices, so that each slice is sent or counted
    /// before the next is copied.
    fn is_memory_tight(&self) -> bool {
        false
    }
}

/// The messages that this lane has accepted but not yet written to all subscribers.
#[derive(Default)]
pub struct Delivery {
    run: Vec<Message>,
    run_bytes: usize,
    queue: Backlog<Queued>,
    /// All messages wait in the queue, where each is held once however many subscribers it has.
    pub(crate) is_paused: bool,
}

/// A queue entry that is complete, like all entries before it.
#[derive(Debug, PartialEq, Eq)]
pub enum Completed {
    /// A message or burst has reached all subscribers.
    Message { source: Source, cost: usize },
    /// The mark with this ticket has been reached.
    Mark(u32),
}

enum Queued {
    Message(Sliced),
    Burst(SlicedBurst),
    Mark(u32),
}

/// A message that is written in slices, or waits behind one.
struct Sliced {
    message: Message,
    /// The matching patterns whose subscribers still have to get it, each with the last one that has got it. None stands
    /// for the channel itself. They are looked up for the first slice.
    targets: Option<Vec<(Option<Bytes>, Option<ConnectionId>)>>,
}

struct SlicedBurst {
    burst: Arc<Burst>,
    /// The index of the next notice.
    next: usize,
    /// The unfinished messages of the notice before it.
    messages: Vec<Sliced>,
}

impl Delivery {
    /// Writes a message to all its subscribers. Returns false if it must be queued instead, because it has many
    /// subscribers, other messages are waiting or memory is tight.
    pub(crate) fn write_now(
        &mut self,
        message: &Message,
        to: &Subscribers,
        sink: &mut impl Sink,
    ) -> bool {
        self.end_run(to, sink);
        if self.must_queue(sink) || to.receivers(message) > DELIVERIES_PER_SLICE.get() {
            return false;
        }
        write_all(std::slice::from_ref(message), to, sink);
        true
    }

    /// Works like `write_now`, but may keep the message in a run. The caller must call `end_run` before anything else
    /// is written to a possible subscriber.
    pub(crate) fn write_soon(
        &mut self,
        message: &Message,
        to: &Subscribers,
        sink: &mut impl Sink,
    ) -> bool {
        // A client that is subscribed to a channel and to a matching pattern must get each message twice before the
        // next one, which rules out runs.
        if to.patterns() > 0 || self.must_queue(sink) {
            return self.write_now(message, to, sink);
        }
        if !self.fits_run(message) {
            self.end_run(to, sink);
        }
        if !self.has_run() && to.receivers(message) > DELIVERIES_PER_SLICE.get() {
            return false;
        }
        self.run_bytes += message.channel.len() + message.payload.len();
        self.run.push(message.clone());
        true
    }

    /// Writes the current run, if there is one.
    pub fn end_run(&mut self, to: &Subscribers, sink: &mut impl Sink) {
        if self.has_run() {
            write_all(&self.run, to, sink);
            self.run.clear();
            self.run_bytes = 0;
        }
    }

    pub fn enqueue(&mut self, message: Message) {
        self.queue.push(Queued::Message(Sliced { message, targets: None }));
    }

    pub fn enqueue_burst(&mut self, burst: Arc<Burst>) {
        self.queue.push(Queued::Burst(SlicedBurst { burst, next: 0, messages: Vec::new() }));
    }

    /// Queues a mark, which completes when all messages before it have been written.
    pub(crate) fn enqueue_mark(&mut self, ticket: u32) {
        self.queue.push(Queued::Mark(ticket));
    }

    /// Works on the first entry of the queue, and subtracts the connections that it visits from `budget`.
    pub(crate) fn write_next(
        &mut self,
        budget: &mut usize,
        to: &Subscribers,
        sink: &mut impl Sink,
    ) -> Option<Completed> {
        let mut first = self.queue.pop()?;
        let completed = match &mut first {
            Queued::Message(it) => it
                .write(budget, to, sink)
                .then(|| Completed::Message { source: it.message.source, cost: it.message.cost() }),
            Queued::Burst(it) => it
                .write(budget, to, sink)
                .then_some(Completed::Message { source: Source::Bursts, cost: it.burst.cost }),
            Queued::Mark(ticket) => Some(Completed::Mark(*ticket)),
        };
        if completed.is_none() {
            self.queue.put_back(first);
        }
        completed
    }

    #[inline]
    pub fn has_run(&self) -> bool {
        !self.run.is_empty()
    }

    #[inline]
    pub(crate) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    #[inline]
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    #[inline]
    pub fn end(&self) -> End {
        self.queue.end()
    }

    #[inline]
    pub fn has_passed(&self, end: End) -> bool {
        self.queue.has_passed(end)
    }

    fn must_queue(&self, sink: &impl Sink) -> bool {
        self.is_paused || self.has_queue() || sink.is_memory_tight()
    }

    fn fits_run(&self, message: &Message) -> bool {
        self.run.first().is_none_or(|first| {
            (first.kind, first.owner, &first.channel)
                == (message.kind, message.owner, &message.channel)
                && self.run.len() < RUN_MESSAGES_MAX
                && self.run_bytes < RUN_BYTES_MAX
        })
    }
}

impl Sliced {
    /// Writes the message to as many subscribers as the budget allows. Returns true when none are left.
    fn write(&mut self, budget: &mut usize, to: &Subscribers, sink: &mut impl Sink) -> bool {
        let message = &self.message;
        let copied_bytes = Some(message.payload.len()).filter(|it| *it < BLOB_BYTES_MIN);
        let cost = 1 + copied_bytes.unwrap_or(0) / DELIVERY_BYTES;
        let targets = self.targets.get_or_insert_with(|| {
            to.matching(message).map(|(pattern, _)| (pattern.cloned(), None)).collect()
        });
        while let Some((pattern, last)) = targets.last_mut() {
            let mut encoded = Encoded::new(std::slice::from_ref(message), pattern.as_ref());
            let (kind, name) = match &*pattern {
                Some(pattern) => (Kind::Pattern, pattern),
                None => (message.kind, &message.channel),
            };
            for id in to.after(kind, name, *last) {
                if *budget == 0 {
                    return false;
                }
                *budget = budget.saturating_sub(cost);
                sink.write(id, &mut encoded);
                *last = Some(id);
            }
            targets.pop();
        }
        *budget = budget.saturating_sub(DELIVERIES_PER_MESSAGE);
        true
    }
}

impl SlicedBurst {
    /// Writes as many notifications as the budget allows. Returns true when none are left.
    fn write(&mut self, budget: &mut usize, to: &Subscribers, sink: &mut impl Sink) -> bool {
        while *budget > 0 {
            if let Some(first) = self.messages.first_mut() {
                if first.write(budget, to, sink) {
                    self.messages.remove(0);
                }
                continue;
            }
            let Some((notice, owner)) = self.burst.notices.get(self.next) else { return true };
            let messages = notices::messages(notice, Some(*owner), self.burst.classes);
            self.messages.extend(messages.map(|message| Sliced { message, targets: None }));
            self.next += 1;
        }
        false
    }
}

/// Writes messages of one channel to all its subscribers.
fn write_all(messages: &[Message], to: &Subscribers, sink: &mut impl Sink) {
    for (pattern, ids) in to.matching(&messages[0]) {
        let mut encoded = Encoded::new(messages, pattern);
        for id in ids.keys() {
            sink.write(*id, &mut encoded);
        }
    }
}

/// Messages of one channel and one owner, encoded on first use for each protocol version.
pub struct Encoded<'a> {
    messages: &'a [Message],
    pattern: Option<&'a Bytes>,
    resp2: Option<ReplyBuffer>,
    resp3: Option<ReplyBuffer>,
}

impl<'a> Encoded<'a> {
    fn new(messages: &'a [Message], pattern: Option<&'a Bytes>) -> Self {
        Self { messages, pattern, resp2: None, resp3: None }
    }

    pub fn first(&self) -> &Message {
        &self.messages[0]
    }

    pub fn of(&mut self, version: Version) -> &ReplyBuffer {
        let place = match version {
            Version::Resp2 => &mut self.resp2,
            Version::Resp3 => &mut self.resp3,
        };
        let (messages, pattern) = (self.messages, self.pattern);
        place.get_or_insert_with(|| {
            let mut out = ReplyBuffer::default();
            for message in messages {
                write_message(&mut RespReply::new(&mut out, version), message, pattern);
            }
            out
        })
    }
}

fn write_message(reply: &mut RespReply<'_>, message: &Message, pattern: Option<&Bytes>) {
    match (pattern, message.kind) {
        (Some(pattern), _) => {
            reply.push_header(4);
            reply.bulk(b"pmessage");
            reply.bulk(pattern);
        }
        (None, Kind::Shard) => {
            reply.push_header(3);
            reply.bulk(b"smessage");
        }
        (None, Kind::Channel | Kind::Pattern) => {
            reply.push_header(3);
            reply.bulk(b"message");
        }
    }
    reply.bulk(&message.channel);
    reply.blob(&message.payload);
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::{bytes, id, message, words};

    use super::*;

    fn encoded(kind: Kind, pattern: Option<&'static str>, version: Version) -> String {
        let message = Message { kind, ..message("news", "hi") };
        let pattern = pattern.map(|text| Bytes::from_static(text.as_bytes()));
        let mut encoded = Encoded::new(std::slice::from_ref(&message), pattern.as_ref());
        String::from_utf8(encoded.of(version).bytes.clone()).expect("text")
    }

    /// Records each write as the connection's index, followed by the words that were written.
    impl Sink for Vec<String> {
        fn write(&mut self, to: ConnectionId, messages: &mut Encoded<'_>) {
            self.push(format!("{}: {}", to.index, words(&messages.of(Version::Resp3).bytes)));
        }
    }

    #[test]
    fn messages_are_encoded_as_in_redis() {
        use Version::{Resp2, Resp3};
        let rows = [
            (Kind::Channel, None, Resp2, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n"),
            (Kind::Channel, None, Resp3, ">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n"),
            (Kind::Shard, None, Resp3, ">3\r\n$8\r\nsmessage\r\n$4\r\nnews\r\n$2\r\nhi\r\n"),
            (
                Kind::Channel,
                Some("n*"),
                Resp2,
                "*4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n$4\r\nnews\r\n$2\r\nhi\r\n",
            ),
        ];
        for (kind, pattern, version, expected) in rows {
            assert_eq!(encoded(kind, pattern, version), expected);
        }
    }

    fn subscribers(count: usize) -> Subscribers {
        let mut subscribers = Subscribers::default();
        (0..count as u32).for_each(|at| subscribers.add(Kind::Channel, &bytes("a"), id(at)));
        subscribers
    }

    #[test]
    fn a_run_is_written_at_once_when_the_channel_changes() {
        let (mut delivery, to, mut sink) = (Delivery::default(), subscribers(1), Vec::new());
        for payload in ["1", "2"] {
            assert!(delivery.write_soon(&message("a", payload), &to, &mut sink));
        }
        assert_eq!(sink.len(), 0);
        assert!(delivery.write_soon(&message("b", "3"), &to, &mut sink));
        assert_eq!(sink, ["0: message a 1 message a 2"]);
    }

    #[test]
    fn a_message_is_queued_while_memory_is_tight() {
        struct Tight(Vec<String>);
        impl Sink for Tight {
            fn write(&mut self, to: ConnectionId, messages: &mut Encoded<'_>) {
                self.0.write(to, messages);
            }

            fn is_memory_tight(&self) -> bool {
                true
            }
        }

        let (mut delivery, to, mut sink) = (Delivery::default(), subscribers(1), Tight(Vec::new()));
        assert!(delivery.write_soon(&message("a", "1"), &to, &mut Vec::new()));
        assert!(!delivery.write_soon(&message("a", "2"), &to, &mut sink));
        assert!(!delivery.write_now(&message("a", "3"), &to, &mut sink));
        assert_eq!(sink.0, ["0: message a 1"]);
    }

    #[test]
    fn a_pattern_rules_out_runs() {
        let (mut delivery, mut to, mut sink) = (Delivery::default(), subscribers(1), Vec::new());
        to.add(Kind::Pattern, &bytes("?"), id(0));
        assert!(delivery.write_soon(&message("a", "1"), &to, &mut sink));
        assert_eq!(sink, ["0: message a 1", "0: pmessage ? a 1"]);
    }

    #[test]
    fn many_subscribers_are_written_in_slices_and_later_messages_wait() {
        let slice = DELIVERIES_PER_SLICE.get();
        let (mut delivery, mut sink) = (Delivery::default(), Vec::new());
        let (mut to, popular) = (subscribers(slice + 2), message("a", "1"));
        assert!(!delivery.write_now(&popular, &to, &mut sink));
        delivery.enqueue(popular.clone());
        delivery.enqueue_mark(7);
        assert!(!delivery.write_now(&message("b", "2"), &to, &mut sink));

        let mut budget = slice;
        assert_eq!(delivery.write_next(&mut budget, &to, &mut sink), None);
        assert_eq!((budget, sink.len()), (0, slice));
        to.remove(Kind::Channel, &bytes("a"), id(slice as u32 + 1));
        budget = slice;
        let completed = Completed::Message { source: Source::Clients, cost: popular.cost() };
        assert_eq!(delivery.write_next(&mut budget, &to, &mut sink), Some(completed));
        assert_eq!(sink[slice..], [format!("{slice}: message a 1")]);
        assert_eq!(delivery.write_next(&mut budget, &to, &mut sink), Some(Completed::Mark(7)));
    }
}
