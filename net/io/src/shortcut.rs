//! A shortcut carries the short requests and replies of a proxy's connection through memory, which saves four system
//! calls. The socket remains the connection: it carries whatever the shortcut does not, and tells of its end.
//!
//! ```text
//! task ─▶ Shortcut::ask ─▶ courier ═ one message for many requests ═▶ lane ─▶ Request::deliver
//! task ◀─ Shortcut::take ◀─ courier ◀═ one wake-up for each turn ════ lane ◀─ Shortcut::reply
//! ```
//!
//! A request goes one way or the other as a whole. Its replies take the shortcut until the first of them does not, so
//! the bytes in memory always come before those in the socket.

use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use ringlane_base::LaneId;

use crate::ring::{ConnectionId, RECEIVE_BUFFER_BYTES};

/// The longest request, and the most bytes of replies that wait in memory. A lane takes input that does not fill a
/// receive buffer even while it has no memory credit.
const BYTES_MAX: usize = RECEIVE_BUFFER_BYTES - 1;
/// The room that is reserved for a request, and then usually holds its replies.
const USUAL_BYTES: usize = 256;
/// The most requests in one message to a lane.
const REQUESTS_MAX: usize = 64;

/// The shortcut of one connection. The proxy and the lane each have a clone.
#[derive(Clone, Default)]
pub struct Shortcut(Arc<Mutex<Slot>>);

#[derive(Default)]
struct Slot {
    /// The lane that serves the connection, or is to serve it.
    lane: Option<LaneId>,
    /// The connection's id on that lane, which is known from its last reply.
    connection: Option<ConnectionId>,
    bytes: Vec<u8>,
    content: Content,
    /// No reply to the current request has gone through the socket.
    takes_replies: bool,
    /// The task that waits for the lane, and the courier of its thread.
    waiter: Option<(Waker, Arc<Courier>)>,
}

/// What the bytes of a slot are.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Content {
    #[default]
    Replies,
    Request,
    RefusedRequest,
}

/// What the proxy has found in a shortcut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    Replies,
    /// The lane has not taken the request, which must now be written to the socket.
    Refusal,
    /// Nothing has arrived yet. The task is woken when something does.
    Nothing,
}

impl Shortcut {
    /// Begins a request, after all earlier ones have been answered. Returns false if the request must be written to the
    /// socket. Output that the lane has sent unasked is appended to `input`.
    pub fn ask(&self, courier: &Courier, request: &[u8], input: &mut Vec<u8>) -> bool {
        let mut slot = lock(&self.0);
        slot.move_replies(input);
        slot.takes_replies = true;
        let address =
            slot.lane.zip(slot.connection).filter(|_| (1..=BYTES_MAX).contains(&request.len()));
        let Some((lane, connection)) = address else { return false };
        slot.bytes.reserve(request.len().max(USUAL_BYTES));
        slot.bytes.extend_from_slice(request);
        slot.content = Content::Request;
        drop(slot);
        courier.send(Request { lane, connection, shortcut: Some(self.clone()) });
        true
    }

    /// Appends the replies that have arrived to `input`. The caller may read the socket only after a call with
    /// `is_socket_readable` has returned `Found::Nothing`.
    pub fn take(
        &self,
        input: &mut Vec<u8>,
        is_socket_readable: bool,
        task: &Waker,
        courier: &Arc<Courier>,
    ) -> Found {
        let mut slot = lock(&self.0);
        // Otherwise a reply could enter the slot now, and its successor reach the socket before that is read.
        slot.takes_replies &= !is_socket_readable;
        if slot.content == Content::RefusedRequest {
            (slot.content, slot.bytes) = (Content::Replies, Vec::new());
            return Found::Refusal;
        }
        if slot.move_replies(input) {
            return Found::Replies;
        }
        slot.waiter = Some((task.clone(), Arc::clone(courier)));
        Found::Nothing
    }

    /// The lane that serves the connection, if one has been chosen.
    #[inline]
    pub fn lane(&self) -> Option<LaneId> {
        lock(&self.0).lane
    }

    /// Chooses the lane to which the socket will be handed.
    pub fn prefer(&self, lane: LaneId) {
        lock(&self.0).lane = Some(lane);
    }

    /// Offers the connection's next output, which is None if it must go through the socket. Returns whether it was
    /// taken. The lane must then wake the couriers in `to_wake` before it sleeps.
    pub fn reply(
        &self,
        lane: LaneId,
        connection: ConnectionId,
        output: Option<&[u8]>,
        to_wake: &mut Vec<Arc<Courier>>,
    ) -> bool {
        let mut slot = lock(&self.0);
        (slot.lane, slot.connection) = (Some(lane), Some(connection));
        let is_open = slot.takes_replies && slot.content == Content::Replies;
        let Some(output) = output.filter(|it| is_open && slot.bytes.len() + it.len() <= BYTES_MAX)
        else {
            slot.takes_replies = false;
            return false;
        };
        slot.bytes.extend_from_slice(output);
        let waiter = slot.waiter.take();
        drop(slot);
        if let Some((task, courier)) = waiter
            && courier.add_answered(task)
        {
            to_wake.push(courier);
        }
        true
    }
}

impl fmt::Debug for Shortcut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Shortcut").finish_non_exhaustive()
    }
}

impl Slot {
    /// Moves the waiting replies to `input`. Returns whether there were any.
    fn move_replies(&mut self, input: &mut Vec<u8>) -> bool {
        if self.content != Content::Replies || self.bytes.is_empty() {
            return false;
        }
        let replies = std::mem::take(&mut self.bytes);
        if input.is_empty() {
            *input = replies;
        } else {
            input.extend_from_slice(&replies);
        }
        true
    }
}

/// A request on its way to a lane. It is refused if it is dropped without having been delivered.
pub struct Request {
    lane: LaneId,
    pub connection: ConnectionId,
    /// None once it has been delivered.
    shortcut: Option<Shortcut>,
}

impl Request {
    /// Passes the bytes to `take` if the request belongs to the connection with this shortcut.
    pub fn deliver(mut self, to: &Shortcut, take: impl FnOnce(&[u8])) {
        if let Some(shortcut) = self.shortcut.take_if(|it| Arc::ptr_eq(&it.0, &to.0)) {
            let mut slot = lock(&shortcut.0);
            take(&slot.bytes);
            slot.bytes.clear();
            slot.content = Content::Replies;
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let Some(shortcut) = self.shortcut.take() else { return };
        let mut slot = lock(&shortcut.0);
        // The connection may have moved to another lane.
        (slot.content, slot.connection) = (Content::RefusedRequest, None);
        let waiter = slot.waiter.take();
        drop(slot);
        if let Some((task, _)) = waiter {
            task.wake();
        }
    }
}

/// Collects the requests and wake-ups of one thread's connections, so that they cross between threads in batches. Each
/// connection has at most one entry in each queue.
#[derive(Default)]
pub struct Courier(Mutex<Queues>);

#[derive(Default)]
struct Queues {
    requests: Vec<Request>,
    /// The tasks whose replies have arrived.
    answered: Vec<Waker>,
    /// The courier's own task, unless it has been woken.
    task: Option<Waker>,
}

impl Courier {
    /// Never ends. As a task, it runs after the tasks that were ready before it, and so finds all their requests.
    pub async fn run(&self, post: impl Fn(LaneId, Vec<Request>)) {
        let (mut requests, mut answered) = (Vec::new(), Vec::new());
        poll_fn(|context| {
            let mut queues = lock(&self.0);
            queues.task = Some(context.waker().clone());
            std::mem::swap(&mut queues.requests, &mut requests);
            std::mem::swap(&mut queues.answered, &mut answered);
            drop(queues);
            requests.sort_by_key(|request| request.lane.index());
            let mut rest = requests.drain(..).peekable();
            while let Some(lane) = rest.peek().map(|request| request.lane) {
                let for_lane = std::iter::from_fn(|| rest.next_if(|request| request.lane == lane));
                post(lane, for_lane.take(REQUESTS_MAX).collect());
            }
            answered.drain(..).for_each(Waker::wake);
            Poll::<()>::Pending
        })
        .await;
    }

    /// From another thread, this costs a system call.
    pub fn wake(&self) {
        let task = lock(&self.0).task.take();
        if let Some(task) = task {
            task.wake();
        }
    }

    fn send(&self, request: Request) {
        let mut queues = lock(&self.0);
        queues.requests.push(request);
        if queues.requests.len() == 1 {
            drop(queues);
            self.wake();
        }
    }

    /// Returns true for the first of a batch, whose lane must wake the courier.
    fn add_answered(&self, task: Waker) -> bool {
        let mut queues = lock(&self.0);
        queues.answered.push(task);
        queues.answered.len() == 1
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::pin;
    use std::task::Context;

    use super::*;

    const ID: ConnectionId = ConnectionId { index: 1, generation: 2 };

    fn reply(shortcut: &Shortcut, output: &[u8]) -> bool {
        shortcut.reply(LaneId(0), ID, Some(output), &mut Vec::new())
    }

    fn take(shortcut: &Shortcut, is_socket_readable: bool) -> (Found, Vec<u8>) {
        let mut input = Vec::new();
        (shortcut.take(&mut input, is_socket_readable, Waker::noop(), &Arc::default()), input)
    }

    /// A shortcut that has learnt its connection from output that went through the socket.
    fn known(lane: LaneId) -> Shortcut {
        let shortcut = Shortcut::default();
        assert!(!shortcut.reply(lane, ID, Some(b"unasked"), &mut Vec::new()));
        shortcut
    }

    fn messages(courier: &Courier) -> Vec<(LaneId, Vec<Request>)> {
        let posted = RefCell::new(Vec::new());
        let post = |lane, requests| posted.borrow_mut().push((lane, requests));
        assert!(pin!(courier.run(post)).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        posted.take()
    }

    #[test]
    fn no_reply_overtakes_one_in_the_socket() {
        let (shortcut, courier) = (known(LaneId(0)), Courier::default());
        let long = vec![b'x'; BYTES_MAX + 1];
        assert!(!shortcut.ask(&courier, &long, &mut Vec::new()));
        assert!(reply(&shortcut, b"a") && !reply(&shortcut, &long[1..]) && !reply(&shortcut, b"c"));
        assert_eq!(take(&shortcut, true), (Found::Replies, b"a".to_vec()));

        assert!(!shortcut.ask(&courier, &long, &mut Vec::new()));
        assert_eq!(take(&shortcut, true).0, Found::Nothing);
        assert!(!reply(&shortcut, b"a"), "the proxy is about to read the socket");
    }

    #[test]
    fn a_request_is_delivered_or_refused() {
        let (shortcut, courier, mut input) = (known(LaneId(0)), Courier::default(), Vec::new());
        let posted = || messages(&courier).remove(0).1.remove(0);
        assert!(shortcut.ask(&courier, b"first", &mut input));
        posted().deliver(&shortcut, |bytes| input.extend_from_slice(bytes));
        assert_eq!(std::mem::take(&mut input), b"first");

        assert!(reply(&shortcut, b"unasked"));
        assert!(shortcut.ask(&courier, b"second", &mut input));
        assert_eq!(input, b"unasked");
        assert!(!reply(&shortcut, b"unasked"), "the slot holds the request");
        posted().deliver(&Shortcut::default(), |_| panic!("that is another connection"));
        assert_eq!(take(&shortcut, false), (Found::Refusal, Vec::new()));
        assert!(!shortcut.ask(&courier, b"third", &mut input), "the connection is unknown");
    }

    #[test]
    fn requests_and_wake_ups_travel_in_batches() {
        let (courier, mut to_wake) = (Arc::new(Courier::default()), Vec::new());
        let lanes = [LaneId(1)].into_iter().chain([LaneId(0); REQUESTS_MAX + 1]).chain([LaneId(1)]);
        let shortcuts: Vec<Shortcut> = lanes.map(known).collect();
        for shortcut in &shortcuts {
            assert!(shortcut.ask(&courier, b"request", &mut Vec::new()));
            shortcut.take(&mut Vec::new(), false, Waker::noop(), &courier);
        }
        let posted = messages(&courier);
        let sizes: Vec<_> = posted.iter().map(|(lane, all)| (lane.index(), all.len())).collect();
        assert_eq!(sizes, [(0, REQUESTS_MAX), (0, 1), (1, 2)]);
        for request in posted.into_iter().flat_map(|(_, requests)| requests) {
            let (shortcut, lane) = (request.shortcut.clone().unwrap(), request.lane);
            request.deliver(&shortcut, |_| {});
            assert!(shortcut.reply(lane, ID, Some(b"reply"), &mut to_wake));
        }
        assert_eq!(to_wake.len(), 1);
    }
}
