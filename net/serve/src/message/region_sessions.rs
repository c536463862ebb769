//! This module holds the queues between the lanes and the thread that connects to other regions. A session has one
//! connection, and ends when either side drops its end. A lane never waits for the thread.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

/// The most new sessions that wait for the thread. Further ones fail, and are tried again later.
const NEW_SESSIONS_MAX: usize = 8192;
/// The most requests of one session that wait for the thread.
pub const REQUESTS_MAX: usize = 128;
/// The most answers that wait for one lane. The thread then stops reading from that lane's connections.
pub const ANSWERS_MAX: usize = 32;

/// The sessions that the lanes have opened and the thread has not taken yet.
pub struct NewSessions {
    sender: flume::Sender<RegionSession>,
    receiver: flume::Receiver<RegionSession>,
}

impl Default for NewSessions {
    fn default() -> Self {
        let (sender, receiver) = flume::bounded(NEW_SESSIONS_MAX);
        Self { sender, receiver }
    }
}

impl NewSessions {
    pub fn receiver(&self) -> flume::Receiver<RegionSession> {
        self.receiver.clone()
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
        if let Err(full) =
            self.sender.try_send(RegionSession { id, region, requests, closed, failure, lane })
        {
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

    /// Passes the content of a bulk reply to the lane, and waits while the lane's queue is full.
    pub async fn deliver(&self, answer: Bytes) {
        let answer = Vec::from(answer);
        let charge = Charge::new(&self.lane.bytes, answer.capacity() + size_of::<Queued>());
        if self.lane.answers.send_async((self.id, answer, charge)).await.is_ok() {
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

type Queued = (u64, Vec<u8>, Charge);

/// The thread's end of an `AnswerQueue`.
struct Inlet {
    answers: flume::Sender<Queued>,
    bytes: Arc<AtomicUsize>,
    wake: Box<dyn Fn() + Send + Sync>,
}

/// Adds to a total for as long as it lives, so that a cancelled delivery is not counted for ever.
struct Charge {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Charge {
    fn new(total: &Arc<AtomicUsize>, bytes: usize) -> Self {
        total.fetch_add(bytes, Ordering::SeqCst);
        Self { total: Arc::clone(total), bytes }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::SeqCst);
    }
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
                poll(session.deliver(vec![1; 1000].into())).is_ready(),
                count <= ANSWERS_MAX
            );
        }
        assert!(answers.bytes() >= ANSWERS_MAX * 1000);
        assert_eq!(std::iter::from_fn(|| answers.pop()).count(), ANSWERS_MAX);
        assert_eq!(answers.bytes(), 0);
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
