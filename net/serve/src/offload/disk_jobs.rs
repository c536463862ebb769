//! Two threads do the work that waits for a disk or for the Raft log, so that no lane has to. One of them has the jobs
//! on users, in their order. A lane hands a job over and continues, and the result comes back through its inbox.

use std::io;
use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_settings::Settings;

use crate::io::ring::ConnectionId;
use crate::message::inbox::Message;
use crate::message::returns::{Finished, Ticket, Written};
use crate::message::shared::Shared;

/// The most jobs on settings, of all lanes together, that may wait for their thread.
const WAITING_MAX: usize = 64;
/// The same for jobs on users.
const WAITING_ON_USERS_MAX: usize = 256;

/// The error is the client's reply.
type Outcome = Result<Finished, String>;
type Work = Box<dyn FnOnce(&Shared, &Settings) -> Outcome + Send>;

/// Work that may wait.
pub struct DiskJob {
    is_on_users: bool,
    work: Work,
}

impl DiskJob {
    pub fn on_settings(work: impl FnOnce(&Settings) -> Outcome + Send + 'static) -> Self {
        Self { is_on_users: false, work: Box::new(|_, settings| work(settings)) }
    }

    pub fn on_users(work: impl FnOnce(&Shared, &Settings) -> Outcome + Send + 'static) -> Self {
        Self { is_on_users: true, work: Box::new(work) }
    }
}

struct Order {
    work: Work,
    lane: LaneId,
    ticket: Ticket,
}

/// A handle to the threads, which end when the last lane has gone.
#[derive(Clone)]
pub struct DiskThread {
    on_settings: flume::Sender<Order>,
    on_users: flume::Sender<Order>,
}

impl DiskThread {
    /// Starts the threads. From now on, a node of a cluster follows the users in the Raft log.
    ///
    /// # Errors
    /// The system gives no further thread.
    pub fn start(shared: Arc<Shared>, settings: Arc<Settings>) -> io::Result<Self> {
        if let Some(cluster_state) = &shared.cluster_state {
            cluster_state.users().attach(Arc::clone(&settings));
        }
        Ok(Self {
            on_settings: spawn(
                "disk-jobs",
                WAITING_MAX,
                Arc::clone(&shared),
                Arc::clone(&settings),
            )?,
            on_users: spawn("user-jobs", WAITING_ON_USERS_MAX, shared, settings)?,
        })
    }
}

fn spawn(
    name: &str,
    waiting_max: usize,
    shared: Arc<Shared>,
    settings: Arc<Settings>,
) -> io::Result<flume::Sender<Order>> {
    let (sender, orders) = flume::bounded(waiting_max);
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        for Order { work, lane, ticket } in orders {
            let written = Written { ticket, result: work(&shared, &settings) };
            shared.send_back(lane, Message::Written(Box::new(written)));
        }
    })?;
    Ok(sender)
}

/// A lane's access to the threads.
pub struct DiskJobs {
    disk_thread: Option<DiskThread>,
    /// This lane's unfinished jobs in the queue for users.
    on_users: Vec<Ticket>,
}

impl DiskJobs {
    /// Without the threads, every job is refused.
    pub fn new(disk_thread: Option<DiskThread>) -> Self {
        Self { disk_thread, on_users: Vec::new() }
    }

    /// The jobs of all lanes that wait for their thread.
    pub fn waiting(&self) -> usize {
        self.disk_thread.as_ref().map_or(0, |it| it.on_settings.len() + it.on_users.len())
    }

    /// Whether a connection has an unfinished job on users. Its further jobs queue behind that one.
    pub fn has_job_of(&self, id: ConnectionId) -> bool {
        self.on_users.iter().any(|ticket| ticket.connection == id)
    }

    /// Hands a job over. Returns false if too many wait.
    pub(super) fn send(&mut self, job: DiskJob, lane: LaneId, ticket: Ticket) -> bool {
        let Some(threads) = &self.disk_thread else { return false };
        let is_on_users = job.is_on_users || self.has_job_of(ticket.connection);
        let queue = if is_on_users { &threads.on_users } else { &threads.on_settings };
        let is_sent = queue.try_send(Order { work: job.work, lane, ticket }).is_ok();
        self.on_users.extend((is_sent && is_on_users).then_some(ticket));
        is_sent
    }

    pub(super) fn note_done(&mut self, done: Ticket) {
        self.on_users.retain(|it| (it.connection, it.sequence) != (done.connection, done.sequence));
    }
}
