//! Makes the requests that have a long body wait for the node's budget for clients, and disconnects stalled clients while
//! others wait. A request has one place in the queue for all its bodies, so that it never waits for itself.
//!
//! The oldest request always proceeds. So do the others of its connection, because the streams of HTTP/2 share a window.
//! Once the oldest has stalled, so does one request at a time that has come later.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, HashSet};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlane_serve::{ClientBudget, SPARE_AFTER_MS, STALL_MS_MAX};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

const STALL_TIME_MAX: Duration = Duration::from_millis(STALL_MS_MAX);
/// How often the queue is searched for stalled clients, unless it is empty.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a waiting request looks whether the lanes' clients have freed a part of the budget.
const BUDGET_CHECK_INTERVAL: Duration = Duration::from_millis(20);

tokio::task_local! {
    /// The request that is being served.
    static CURRENT: Current;
}

struct Current {
    client: Arc<Client>,
    /// Set once the request has had a long body.
    ticket: OnceCell<Arc<Ticket>>,
    /// How long it has waited for the budget.
    waited: Cell<Duration>,
}

/// One HTTP connection.
pub struct Client {
    address: SocketAddr,
    dismissal: Notify,
}

impl Client {
    pub fn new(address: SocketAddr) -> Arc<Self> {
        Arc::new(Self { address, dismissal: Notify::new() })
    }

    /// Serves one of its requests.
    pub fn serve<F: Future>(self: Arc<Self>, serving: F) -> impl Future<Output = F::Output> {
        let current = Current { client: self, ticket: OnceCell::new(), waited: Cell::default() };
        CURRENT.scope(current, serving)
    }

    /// Returns once the connection must be closed.
    pub async fn dismissed(&self) {
        self.dismissal.notified().await;
    }
}

/// Returns `None` if the work takes longer than `limit`, apart from the time that it waits for the budget.
pub async fn within<F: Future>(limit: Duration, mut work: Pin<&mut F>) -> Option<F::Output> {
    let waited = || CURRENT.try_with(|current| current.waited.get()).unwrap_or_default();
    let (mut left, mut credited) = (limit, waited());
    loop {
        if let Ok(output) = timeout(left, work.as_mut()).await {
            return Some(output);
        }
        left = waited().saturating_sub(credited);
        if left.is_zero() {
            return None;
        }
        credited += left;
    }
}

/// What a request is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaits {
    Server,
    Budget,
    /// The client has not sent or read more of the body since then.
    Client(Instant),
}

struct Entry {
    client: Arc<Client>,
    awaits: Awaits,
}

#[derive(Default)]
struct Queue {
    /// The requests, in the order in which their first body became long.
    entries: BTreeMap<u64, Entry>,
    next_number: u64,
    /// The last number at the time when an oldest request was first found stalled.
    last_before_stall: Option<u64>,
    /// The later request that may exceed the budget too, while it is in the queue.
    spare: Option<u64>,
    /// A task is running `LongRequests::watch`.
    is_watched: bool,
}

impl Queue {
    fn push(&mut self, client: Arc<Client>) -> u64 {
        self.next_number += 1;
        self.entries.insert(self.next_number, Entry { client, awaits: Awaits::Server });
        self.next_number
    }

    fn entry(&mut self, number: u64) -> &mut Entry {
        self.entries.get_mut(&number).expect("an entry lives as long as its ticket")
    }

    /// Whether a request may exceed the budget.
    fn is_first(&self, number: u64) -> bool {
        let client = &self.entries[&number].client;
        self.entries.values().next().is_some_and(|first| Arc::ptr_eq(&first.client, client))
    }

    /// Whether a request may exceed the budget beside the oldest, because that has stalled.
    fn takes_spare(&mut self, number: u64, now: Instant) -> bool {
        let oldest = self.entries.values().next().map(|it| it.awaits);
        if matches!(oldest, Some(Awaits::Client(since)) if now >= since + Duration::from_millis(SPARE_AFTER_MS))
        {
            self.last_before_stall.get_or_insert(self.next_number);
        }
        self.spare.take_if(|it| !self.entries.contains_key(it));
        self.last_before_stall.is_some_and(|last| number > last)
            && *self.spare.get_or_insert(number) == number
    }

    /// Returns the clients to disconnect. `is_awaited`: a client of a lane waits for memory.
    fn stalled(&mut self, now: Instant, is_awaited: bool) -> Vec<Arc<Client>> {
        let waiting = self.entries.values().filter(|entry| entry.awaits == Awaits::Budget);
        let waiting: HashSet<_> = waiting.map(|entry| entry.client.address).collect();
        let mut stalled = Vec::new();
        for Entry { client, awaits } in self.entries.values_mut() {
            let Awaits::Client(since) = awaits else { continue };
            if waiting.contains(&client.address) {
                // Its waiting request may be what holds up this one.
                *since = now;
            } else if (is_awaited || !waiting.is_empty()) && now >= *since + STALL_TIME_MAX {
                stalled.push(Arc::clone(client));
            }
        }
        stalled
    }
}

/// The requests with a long body, of all threads.
pub struct LongRequests {
    pub budget: Arc<ClientBudget>,
    queue: Mutex<Queue>,
    /// Notified when a request leaves the queue.
    departure: Notify,
}

impl LongRequests {
    pub fn new(budget: Arc<ClientBudget>) -> Arc<Self> {
        Arc::new(Self { budget, queue: Mutex::default(), departure: Notify::new() })
    }

    /// Returns the place of the current request, which joins the queue if necessary. The messages of an event stream
    /// belong to no request, and get none.
    pub fn ticket(self: &Arc<Self>) -> Option<Arc<Ticket>> {
        let of = |current: &Current| {
            Arc::clone(current.ticket.get_or_init(|| self.join(Arc::clone(&current.client))))
        };
        CURRENT.try_with(of).ok()
    }

    fn join(self: &Arc<Self>, client: Arc<Client>) -> Arc<Ticket> {
        let mut queue = self.queue();
        if !std::mem::replace(&mut queue.is_watched, true) {
            tokio::spawn(Arc::clone(self).watch());
        }
        Arc::new(Ticket { requests: Arc::clone(self), number: queue.push(client) })
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Disconnects stalled clients until the queue is empty.
    async fn watch(self: Arc<Self>) {
        loop {
            sleep(STALL_CHECK_INTERVAL).await;
            let stalled = {
                let mut queue = self.queue();
                if queue.entries.is_empty() {
                    (queue.is_watched, queue.last_before_stall) = (false, None);
                    return;
                }
                queue.stalled(Instant::now(), self.budget.is_awaited())
            };
            if let Some(oldest) = stalled.first() {
                tracing::warn!(
                    "The HTTP client {} was disconnected, because it had not sent or read more of a long body for {} \
                     seconds while other clients waited for memory. Stalled requests ended with it: {}.",
                    oldest.address,
                    STALL_TIME_MAX.as_secs(),
                    stalled.len() - 1,
                );
            }
            for client in stalled {
                client.dismissal.notify_one();
            }
        }
    }
}

/// A request's place in the queue, which it leaves on drop.
pub struct Ticket {
    requests: Arc<LongRequests>,
    number: u64,
}

impl Ticket {
    /// Waits until the request may take more memory.
    pub async fn wait_for_budget(&self) {
        let mut since = Instant::now();
        loop {
            let departure = self.requests.departure.notified();
            if !self.requests.budget.is_spent() || self.may_exceed(since) {
                break;
            }
            self.set(Awaits::Budget);
            // Either outcome calls for another look.
            let _ = timeout(BUDGET_CHECK_INTERVAL, departure).await;
            let now = Instant::now();
            let waited = now.duration_since(std::mem::replace(&mut since, now));
            // Without a current request, there is no time limit to extend.
            let _ = CURRENT.try_with(|current| current.waited.set(current.waited.get() + waited));
        }
        self.awaits_server();
    }

    fn may_exceed(&self, now: Instant) -> bool {
        let mut queue = self.requests.queue();
        queue.is_first(self.number) || queue.takes_spare(self.number, now)
    }

    /// From now on, it is up to the client to send or read more.
    pub fn awaits_client(&self) {
        self.set(Awaits::Client(Instant::now()));
    }

    /// The client has done its part for now.
    pub fn awaits_server(&self) {
        self.set(Awaits::Server);
    }

    fn set(&self, awaits: Awaits) {
        self.requests.queue().entry(self.number).awaits = awaits;
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.requests.queue().entries.remove(&self.number);
        self.requests.departure.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a queue of three requests, of which the first and the last share the connection from port 1.
    fn three_requests() -> (Queue, [u64; 3]) {
        let [one, two] = [1, 2].map(|port| Client::new(SocketAddr::from(([127, 0, 0, 1], port))));
        let mut queue = Queue::default();
        let numbers = [Arc::clone(&one), two, one].map(|client| queue.push(client));
        (queue, numbers)
    }

    #[test]
    fn only_the_connection_of_the_oldest_request_exceeds_the_budget() {
        let (mut queue, numbers) = three_requests();
        assert_eq!(numbers.map(|number| queue.is_first(number)), [true, false, true]);
        queue.entries.remove(&numbers[0]);
        assert!(queue.is_first(numbers[1]) && !queue.is_first(numbers[2]));
    }

    #[test]
    fn one_later_request_at_a_time_passes_a_stalled_one() {
        let ((mut queue, numbers), start) = (three_requests(), Instant::now());
        let late = start + Duration::from_millis(SPARE_AFTER_MS);
        queue.entry(numbers[0]).awaits = Awaits::Client(start);
        assert!(!queue.takes_spare(numbers[1], late));
        let later =
            [3, 4].map(|port| queue.push(Client::new(SocketAddr::from(([127, 0, 0, 1], port)))));
        assert_eq!(later.map(|it| queue.takes_spare(it, late)), [true, false]);
        queue.entries.remove(&later[0]);
        assert!(queue.takes_spare(later[1], late));
    }

    #[test]
    fn a_client_is_stalled_only_while_others_wait() {
        use Awaits::{Budget, Server};
        let start = Instant::now();
        let (silent, late) = (Awaits::Client(start), start + STALL_TIME_MAX);
        for (states, now, is_awaited, expected) in [
            ([silent, Server, Server], late, false, 0),
            ([silent, Server, Server], late, true, 1),
            ([silent, Budget, Server], late, false, 1),
            ([silent, Budget, Server], start, true, 0),
            ([silent, Budget, Budget], late, true, 0),
            ([Server, Budget, Server], late, true, 0),
        ] {
            let (mut queue, numbers) = three_requests();
            for (number, awaits) in numbers.into_iter().zip(states) {
                queue.entry(number).awaits = awaits;
            }
            assert_eq!(queue.stalled(now, is_awaited).len(), expected, "{states:?}");
        }
    }
}
