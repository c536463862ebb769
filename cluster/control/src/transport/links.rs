//! Keeps the control plane's connections to other nodes, one per node, opened on first use. A request to an unreachable
//! node fails quickly instead of waiting for it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlane_cluster_core::control::ControlMessage;
use ringlane_cluster_core::wire::bytes_of;
use ringlane_cluster_core::{NodeId, Start};
use tokio::io::{BufReader, ReadHalf, split};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::caller::read_answer;
use super::message::ANSWER_BYTES_MAX;
use super::{
    Answer, Introduction, Purpose, Refusal, Request, Shared, Stream, TransportError, frame, name,
};
use crate::event::Event;

/// The pause before reconnecting after a failure.
const REST: Duration = Duration::from_millis(100);

/// A connection without a reply for this long is reopened.
const SILENT_MAX: Duration = Duration::from_millis(1500);

/// Requests that are waiting share one write until it has this size.
const WRITE_BYTES: usize = 16 << 10;

/// How long writing a frame may take.
const WRITE_MAX: Duration = Duration::from_secs(1);

/// A connection that is unused for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The limit on requests that wait for a connection or a reply. A node's failure can cause a message for each shard.
const CALLS_MAX: usize = 4096;
const CALL_BYTES_MAX: usize = 16 << 20;

/// A queued request.
struct Call {
    bytes: Vec<u8>,
    /// `None` if the sender does not wait for the reply.
    answer: Option<oneshot::Sender<Answer>>,
}

/// The queue of requests to one node.
struct Queue {
    calls: mpsc::Sender<Call>,
    queued_bytes: Arc<AtomicUsize>,
}

#[derive(Clone)]
pub struct Links(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    queues: Mutex<BTreeMap<NodeId, Queue>>,
    addresses: Mutex<BTreeMap<NodeId, String>>,
    /// The start number that each node gave at its last connection.
    starts: Mutex<BTreeMap<NodeId, Start>>,
    /// The nodes whose last connection was plain.
    plain: Mutex<BTreeSet<NodeId>>,
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").finish_non_exhaustive()
    }
}

impl Links {
    pub fn new(shared: Arc<Shared>) -> Self {
        let (queues, addresses, starts, plain) = Default::default();
        Self(Arc::new(Inner { shared, queues, addresses, starts, plain }))
    }

    /// Records a node's current address.
    pub fn know(&self, node: NodeId, address: String) {
        lock(&self.0.addresses).insert(node, address);
    }

    pub fn address_of(&self, node: NodeId) -> Option<String> {
        lock(&self.0.addresses).get(&node).cloned()
    }

    /// The start number of the node's run that has answered most recently.
    pub fn start_of(&self, node: NodeId) -> Option<Start> {
        lock(&self.0.starts).get(&node).copied()
    }

    pub fn plain(&self) -> BTreeSet<NodeId> {
        lock(&self.0.plain).clone()
    }

    /// The addresses of all known nodes.
    pub fn addresses(&self) -> Vec<String> {
        lock(&self.0.addresses).values().cloned().collect()
    }

    /// Forgets nodes that are not there any more.
    pub fn retain(&self, stays: impl Fn(NodeId) -> bool) {
        lock(&self.0.queues).retain(|node, _| stays(*node));
        lock(&self.0.addresses).retain(|node, _| stays(*node));
        lock(&self.0.starts).retain(|node, _| stays(*node));
        lock(&self.0.plain).retain(|node| stays(*node));
    }

    /// Closes all connections, because this node has changed its cluster or generation.
    pub fn hang_up(&self) {
        lock(&self.0.queues).clear();
    }

    /// Closes the connection to one node, so that the next one is checked again.
    pub fn hang_up_on(&self, node: NodeId) {
        lock(&self.0.queues).remove(&node);
        lock(&self.0.plain).remove(&node);
    }

    /// Stretches a time limit by `failure-timeout`.
    pub fn stretch(&self, limit: Duration) -> Duration {
        self.0.shared.caller.stretch(limit)
    }

    /// Returns `None` if the request fails.
    pub async fn ask(&self, to: NodeId, request: &Request) -> Option<Answer> {
        let (answer, answered) = oneshot::channel();
        self.call(to, request, Some(answer));
        answered.await.ok()
    }

    /// Sends a message, which may be lost.
    pub fn tell(&self, to: NodeId, message: ControlMessage) {
        self.call(to, &Request::ControlMessage(message), None);
    }

    fn call(&self, to: NodeId, request: &Request, answer: Option<oneshot::Sender<Answer>>) {
        let bytes = bytes_of(request);
        let mut queues = lock(&self.0.queues);
        if queues.get(&to).is_none_or(|queue| queue.calls.is_closed()) {
            let (calls, taken) = mpsc::channel(CALLS_MAX);
            let queued_bytes = Arc::new(AtomicUsize::new(0));
            let calls_taken = Calls { taken, queued_bytes: Arc::clone(&queued_bytes) };
            // Fix the introduction now, so that a message of this generation never reaches another.
            let introduction = self.0.shared.introduction(Purpose::Speak { to });
            tokio::spawn(self.clone().tend(to, introduction, calls_taken));
            queues.insert(to, Queue { calls, queued_bytes });
        }
        let Some(queue) = queues.get(&to) else { return };
        let length = bytes.len();
        if queue.queued_bytes.load(Ordering::Relaxed) + length <= CALL_BYTES_MAX
            && queue.calls.try_send(Call { bytes, answer }).is_ok()
        {
            queue.queued_bytes.fetch_add(length, Ordering::Relaxed);
        }
    }

    /// Maintains the connection to one node while it is in use.
    async fn tend(self, to: NodeId, introduction: Introduction, mut calls: Calls) {
        while let Ok(Some(call)) = timeout(IDLE_MAX, calls.next()).await {
            match self.reach(to, &introduction).await {
                Ok(stream) => speak(stream, call, &mut calls, self.stretch(SILENT_MAX)).await,
                Err(error) => {
                    drop(call);
                    self.complain(to, &error);
                }
            }
            // Requests during the pause would fail too, so they are failed immediately.
            let rests_until = tokio::time::Instant::now() + REST;
            while let Ok(Some(_)) = tokio::time::timeout_at(rests_until, calls.next()).await {}
        }
    }

    async fn reach(
        &self,
        to: NodeId,
        introduction: &Introduction,
    ) -> Result<Stream, TransportError> {
        let address = self.address_of(to).ok_or(TransportError::Silent)?;
        let (stream, met) = self.0.shared.caller.connect(&address, introduction).await?;
        lock(&self.0.starts).insert(met.identity.node, met.identity.start);
        if stream.is_plain() {
            lock(&self.0.plain).insert(to);
        } else {
            lock(&self.0.plain).remove(&to);
        }
        Ok(stream)
    }

    /// Reports why a node could not be called, if an operator has to act on it.
    pub fn complain(&self, to: NodeId, error: &TransportError) {
        if matches!(error, TransportError::Refused(Refusal::Removed)) {
            let _ = self.0.shared.events.try_send(Event::Removed);
            return;
        }
        if let TransportError::Refused(Refusal::OtherGeneration(theirs)) = error {
            let _ = self.0.shared.events.try_send(Event::OtherGeneration(*theirs));
        }
        if error.lasts() {
            let address = self.address_of(to).unwrap_or_default();
            self.0
                .shared
                .warnings
                .raise(&format!("cannot connect to node {} at {address}: {error}", name(to)));
        }
    }
}

fn lock<T>(what: &Mutex<T>) -> MutexGuard<'_, T> {
    what.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The requests to one node, in order.
struct Calls {
    taken: mpsc::Receiver<Call>,
    queued_bytes: Arc<AtomicUsize>,
}

impl Calls {
    async fn next(&mut self) -> Option<Call> {
        self.taken.recv().await.inspect(|call| self.note_taken(call))
    }

    fn next_waiting(&mut self) -> Option<Call> {
        self.taken.try_recv().ok().inspect(|call| self.note_taken(call))
    }

    fn note_taken(&self, call: &Call) {
        self.queued_bytes.fetch_sub(call.bytes.len(), Ordering::Relaxed);
    }
}

/// The requests that were sent and not yet answered.
struct Open {
    answers: BTreeMap<u64, (Instant, Option<oneshot::Sender<Answer>>)>,
    heard_at: Instant,
}

impl Open {
    /// When the connection ends for silence or idleness, unless a request or a reply comes first.
    fn ends_at(&self, last_asked_at: Instant, silent_max: Duration) -> Instant {
        match self.answers.values().next() {
            Some((asked_at, _)) => self.heard_at.max(*asked_at) + silent_max,
            None => last_asked_at + IDLE_MAX,
        }
    }
}

/// Sends requests and receives replies until the connection breaks, stalls or becomes idle.
async fn speak(stream: Stream, first: Call, calls: &mut Calls, silent_max: Duration) {
    let (read, mut write) = split(stream);
    let open = Open { answers: BTreeMap::new(), heard_at: Instant::now() };
    let open = Arc::new(Mutex::new(open));
    let mut hears = tokio::spawn(hear(read, Arc::clone(&open)));
    let (mut next, mut number, mut asked_at) = (Some(first), 0u64, Instant::now());
    loop {
        let mut frames = Vec::new();
        while let Some(Call { bytes, answer }) = next.take() {
            (number, asked_at) = (number + 1, Instant::now());
            lock(&open).answers.insert(number, (asked_at, answer));
            frame::append(&mut frames, [&number.to_le_bytes(), &bytes]);
            if frames.len() < WRITE_BYTES {
                next = calls.next_waiting();
            }
        }
        if !frames.is_empty()
            && !matches!(timeout(WRITE_MAX, frame::send(&mut write, &frames)).await, Ok(Ok(())))
        {
            break;
        }
        let ends_at = lock(&open).ends_at(asked_at, silent_max);
        tokio::select! {
            _ = &mut hears => return,
            call = calls.next() => match call {
                Some(call) => next = Some(call),
                None => break,
            },
            () = tokio::time::sleep_until(ends_at.into()) => {}
        }
        let open = lock(&open);
        if Instant::now() >= open.ends_at(asked_at, silent_max) || open.answers.len() > CALLS_MAX {
            break;
        }
    }
    hears.abort();
}

async fn hear(read: ReadHalf<Stream>, open: Arc<Mutex<Open>>) {
    let mut read = BufReader::new(read);
    while let Ok(bytes) = frame::read(&mut read, ANSWER_BYTES_MAX).await {
        let Some((number, answer)) = read_answer(&bytes) else { return };
        let mut open = lock(&open);
        open.heard_at = Instant::now();
        if let Some((_, Some(waits))) = open.answers.remove(&number) {
            // The sender may have stopped waiting.
            let _ = waits.send(answer);
        }
    }
}
