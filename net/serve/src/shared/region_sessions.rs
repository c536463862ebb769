//! This module holds the queues between the lanes and the thread that connects to other regions. A session has one
//! connection, and ends when either side drops its end. A lane never waits for the thread.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ringlane_base::{Charge, Share};

/// The most new sessions that wait for the thread. Further ones fail, and are tried again later.
const NEW_SESSIONS_MAX: usize = 8192;
/// The most requests of one session that wait for the thread. With more, the session fails and is tried again.
pub const REQUESTS_MAX: usize = 128;
/// The most answers that wait for one lane. The thread then stops reading from that lane's connections.
pub const ANSWERS_MAX: usize = 32;
/// The answers that a node has begun to read and not yet merged may take this part of `maxmemory`, or these bytes if they are
/// more. One that has waited may exceed that by this factor, so that a slow link or a blocked lane does not stop the others.
const ANSWERS_PART: u64 = Share::RegionAnswers.part() as u64;
const ANSWER_BYTES_MIN: usize = 2 << 20;
const OVERDUE_FACTOR: usize = 4;
/// Shorter answers, such as heartbeats, never wait. The credit of their sessions bounds them.
const SHORT_ANSWER_BYTES: usize = 1 << 10;

/// The memory of the answers of all lanes.
#[derive(Default)]
pub struct AnswerMemory {
    bytes: Arc<AtomicUsize>,
    /// It is 0 without `maxmemory`.
    bytes_max: AtomicUsize,
}

impl AnswerMemory {
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn set_limit(&self, maxmemory: Option<u64>) {
        let part = |bytes| ((bytes / ANSWERS_PART) as usize).max(ANSWER_BYTES_MIN);
        self.bytes_max.store(maxmemory.map_or(0, part), Ordering::Relaxed);
    }

    /// The charge for the answers that a lane has taken out of its queue.
    pub fn charge(&self) -> Charge {
        Charge::new(&self.bytes, 0)
    }
}

/// The sessions that the lanes have opened and the thread has not taken yet.
pub struct NewSessions {
    sender: flume::Sender<RegionSession>,
    receiver: flume::Receiver<RegionSession>,
    memory: Arc<AnswerMemory>,
}

impl Default for NewSessions {
    fn default() -> Self {
        let (sender, receiver) = flume::bounded(NEW_SESSIONS_MAX);
        Self { sender, receiver, memory: Arc::default() }
    }
}

impl NewSessions {
    pub fn receiver(&self) -> flume::Receiver<RegionSession> {
        self.receiver.clone()
    }

    pub fn memory(&self) -> &AnswerMemory {
        &self.memory
    }

    /// Opens a session whose answers arrive in `answers` under this id. If the queue is full, it has already failed.
    pub fn open(&self, id: u64, region: &str, answers: &AnswerQueue) -> SessionHandle {
        let ((sender, requests), (open, closed)) =
            (flume::bounded(REQUESTS_MAX), flume::bounded(0));
        let (region, failure, lane) =
            (Arc::from(region), Arc::default(), Arc::clone(&answers.inlet));
        let handle = SessionHandle {
            region: Arc::clone(&region),
            requests: sender,
            failure: Arc::clone(&failure),
            _open: open,
        };
        let memory = Arc::clone(&self.memory);
        let session = RegionSession { id, region, requests, closed, failure, lane, memory };
        if let Err(full) = self.sender.try_send(session) {
            full.into_inner()
                .fail("Too many connections to other regions are being opened.".to_owned());
        }
        handle
    }
}

/// The lane's end of a session.
pub struct SessionHandle {
    region: Arc<str>,
    requests: flume::Sender<Vec<u8>>,
    failure: Arc<OnceLock<String>>,
    /// Dropping this ends `RegionSession::closed`.
    _open: flume::Sender<Infallible>,
}

impl SessionHandle {
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Queues an encoded command. The session fails if there is no room for it.
    pub fn send(&self, request: Vec<u8>) {
        if self.failure().is_none() && self.requests.try_send(request).is_err() {
            self.fail("The other region does not read its requests.");
        }
    }

    /// Marks the session as failed. Only the first reason is kept.
    pub fn fail(&self, reason: &str) {
        self.failure.get_or_init(|| reason.to_owned());
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }
}

/// The thread's end of a session.
pub struct RegionSession {
    id: u64,
    region: Arc<str>,
    requests: flume::Receiver<Vec<u8>>,
    closed: flume::Receiver<Infallible>,
    failure: Arc<OnceLock<String>>,
    lane: Arc<Inlet>,
    memory: Arc<AnswerMemory>,
}

impl RegionSession {
    /// The name of the link.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// The next encoded commands, or None if the lane has ended the session. It is safe to cancel.
    pub async fn next_request(&self) -> Option<Vec<u8>> {
        let mut commands = self.requests.recv_async().await.ok()?;
        self.requests.drain().for_each(|next| commands.extend(next));
        Some(commands)
    }

    /// Waits until the lane has ended the session.
    pub async fn closed(&self) {
        let Err(flume::RecvError::Disconnected) = self.closed.recv_async().await;
    }

    /// Counts an answer of this length before it is read. Returns None if the node has no room for it yet.
    pub fn reserve(&self, bytes: usize, is_overdue: bool) -> Option<Charge> {
        let bytes_max = match self.memory.bytes_max.load(Ordering::Relaxed) {
            max if max == 0 || bytes <= SHORT_ANSWER_BYTES => usize::MAX,
            max if is_overdue => max * OVERDUE_FACTOR,
            max => max,
        };
        Charge::within(&self.memory.bytes, bytes, bytes_max)
    }

    /// Passes the content of a bulk reply to the lane, and waits while the lane's queue is full.
    pub async fn deliver(&self, answer: Bytes, reserved: Charge) {
        let answer = Vec::from(answer);
        let charge = Charge::new(&self.lane.bytes, answer.capacity() + size_of::<Queued>());
        if self.lane.answers.send_async((self.id, answer, [charge, reserved])).await.is_ok() {
            (self.lane.wake)();
        }
    }

    /// Ends the session. The reason is one line that clients may see, so it must hold no secret.
    pub fn fail(self, reason: String) {
        self.failure.get_or_init(|| reason);
    }
}

impl Drop for RegionSession {
    fn drop(&mut self) {
        self.failure.get_or_init(|| "The connection has ended.".to_owned());
    }
}

/// The answers that wait for one lane.
pub struct AnswerQueue {
    answers: flume::Receiver<Queued>,
    inlet: Arc<Inlet>,
}

impl AnswerQueue {
    /// The thread calls `wake` after it has added an answer.
    pub fn new(wake: impl Fn() + Send + Sync + 'static) -> Self {
        let (sender, answers) = flume::bounded(ANSWERS_MAX);
        Self {
            answers,
            inlet: Arc::new(Inlet { answers: sender, bytes: Arc::default(), wake: Box::new(wake) }),
        }
    }

    /// It takes no lock while the queue is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes() == 0 || self.answers.is_empty()
    }

    /// Takes the next answer, with the id of its session.
    pub fn pop(&self) -> Option<(u64, Vec<u8>)> {
        self.answers.try_recv().ok().map(|(id, answer, _)| (id, answer))
    }

    /// The memory of the answers, including those that wait for room.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.inlet.bytes.load(Ordering::SeqCst)
    }
}

/// The charges are those of the lane and of the node.
type Queued = (u64, Vec<u8>, [Charge; 2]);

/// The thread's end of an `AnswerQueue`.
struct Inlet {
    answers: flume::Sender<Queued>,
    bytes: Arc<AtomicUsize>,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// Polls a future once, and cancels it if it has to wait.
    fn poll<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    fn open() -> (SessionHandle, RegionSession, AnswerQueue) {
        let (new, answers) = (NewSessions::default(), AnswerQueue::new(|| {}));
        (new.open(7, "eu", &answers), new.receiver.try_recv().unwrap(), answers)
    }

    #[test]
    fn each_side_notices_when_the_other_ends_a_session() {
        let (handle, session, _) = open();
        assert!(poll(session.closed()).is_pending());
        drop(handle);
        assert!(poll(session.closed()).is_ready());
        let (handle, session, _) = open();
        session.fail("Wrong password.".to_owned());
        assert_eq!(handle.failure(), Some("Wrong password."));
    }

    #[test]
    fn the_thread_waits_while_the_answers_are_not_taken() {
        let (_handle, session, answers) = open();
        for count in 1..=ANSWERS_MAX + 1 {
            assert_eq!(
                poll(session.deliver(vec![1; 1000].into(), session.reserve(1000, false).unwrap()))
                    .is_ready(),
                count <= ANSWERS_MAX
            );
        }
        assert!(answers.bytes() >= ANSWERS_MAX * 1000);
        assert_eq!(std::iter::from_fn(|| answers.pop()).count(), ANSWERS_MAX);
        assert_eq!(answers.bytes(), 0);
    }

    #[test]
    fn answers_wait_for_their_part_of_maxmemory() {
        let (_handle, session, _) = open();
        session.memory.set_limit(Some(256 << 20));
        let fill = |is_overdue| -> Vec<_> {
            std::iter::from_fn(|| session.reserve(1 << 20, is_overdue)).collect()
        };
        let (prompt, overdue) = (fill(false), fill(true));
        assert_eq!((prompt.len(), overdue.len()), (8, 24));
        assert!(session.reserve(SHORT_ANSWER_BYTES, false).is_some());
        drop((prompt, overdue));
        assert_eq!(session.memory.bytes(), 0);
    }

    #[test]
    fn a_session_fails_if_its_requests_are_not_taken() {
        let (handle, session, _) = open();
        for count in 1..=REQUESTS_MAX + 1 {
            handle.send(vec![1]);
            assert_eq!(handle.failure().is_none(), count <= REQUESTS_MAX);
        }
        assert_eq!(poll(session.next_request()), Poll::Ready(Some(vec![1; REQUESTS_MAX])));
    }

    #[test]
    fn a_session_fails_if_too_many_wait_for_the_thread() {
        let (new, answers) = (NewSessions::default(), AnswerQueue::new(|| {}));
        for count in 1..=NEW_SESSIONS_MAX + 1 {
            assert_eq!(new.open(1, "eu", &answers).failure().is_none(), count <= NEW_SESSIONS_MAX);
        }
    }
}
