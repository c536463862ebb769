//! Two threads do the work that waits for a disk or for the Raft log, so that no lane has to. One of them has the jobs
//! on documents, in their order. A lane hands a job over and continues, and the result comes back through its inbox.

use std::io;
use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::returns::{ReplyPlace, Written};
use ringlane_settings::Settings;

use crate::documents::proposal::{Outcome, Proposal};
use crate::shared::inbox::Message;
use crate::shared::state::Shared;

/// The most jobs on settings, of all lanes together, that may wait for their thread.
const WAITING_MAX: usize = 64;
/// The most jobs on documents (users, classes and links) that may wait for their thread. Further ones are refused.
const WAITING_ON_DOCUMENTS_MAX: usize = 256;

type Task = Box<dyn FnOnce(&Shared, &Settings) -> Outcome + Send>;

enum Work {
    Run(Task),
    Commit(Proposal),
}

/// A job that may block on a disk or on the Raft log.
pub struct DiskJob {
    is_on_documents: bool,
    work: Work,
}

impl DiskJob {
    pub fn on_settings(work: impl FnOnce(&Settings) -> Outcome + Send + 'static) -> Self {
        Self { is_on_documents: false, work: Work::Run(Box::new(|_, settings| work(settings))) }
    }

    pub fn on_documents(work: impl FnOnce(&Shared, &Settings) -> Outcome + Send + 'static) -> Self {
        Self { is_on_documents: true, work: Work::Run(Box::new(work)) }
    }

    pub fn commit(proposal: Proposal) -> Self {
        Self { is_on_documents: true, work: Work::Commit(proposal) }
    }
}

struct Order {
    work: Work,
    lane: LaneId,
    ticket: ReplyPlace,
}

/// A handle to the threads, which end when the last lane has dropped it.
#[derive(Clone)]
pub struct DiskThread {
    on_settings: flume::Sender<Order>,
    on_documents: flume::Sender<Order>,
}

impl DiskThread {
    /// Starts the threads. From now on, a node of a cluster follows the documents in the Raft log.
    ///
    /// # Errors
    /// A thread could not be spawned.
    pub fn start(shared: Arc<Shared>, settings: Arc<Settings>) -> io::Result<Self> {
        if let Some(cluster_state) = &shared.cluster_state {
            cluster_state.documents().attach(Arc::clone(&settings));
        }
        Ok(Self {
            on_settings: spawn(
                "disk-jobs",
                WAITING_MAX,
                Arc::clone(&shared),
                Arc::clone(&settings),
            )?,
            on_documents: spawn("document-jobs", WAITING_ON_DOCUMENTS_MAX, shared, settings)?,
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
            let result = match work {
                Work::Run(task) => task(&shared, &settings),
                Work::Commit(proposal) => {
                    proposal.commit(shared.cluster_state.as_ref().expect("only nodes propose"))
                }
            };
            let written = Written { ticket, result };
            shared.send_back(lane, Message::Written(Box::new(written)));
        }
    })?;
    Ok(sender)
}

/// Stands in for the threads in a simulated node, whose jobs are all proposals.
#[cfg(test)]
pub struct SteppedProposer {
    orders: flume::Receiver<Order>,
    current: Option<Order>,
}

#[cfg(test)]
impl SteppedProposer {
    pub fn new() -> (Self, DiskThread) {
        let (queue, orders) = flume::bounded(WAITING_ON_DOCUMENTS_MAX);
        (
            Self { orders, current: None },
            DiskThread { on_settings: queue.clone(), on_documents: queue },
        )
    }

    pub fn step(&mut self, shared: &Shared) {
        let Some(mut order) = self.current.take().or_else(|| self.orders.try_recv().ok()) else {
            return;
        };
        let Work::Commit(proposal) = &mut order.work else { panic!("this job needs a thread") };
        match proposal.attempt(shared.cluster_state.as_ref().unwrap(), std::time::Duration::ZERO) {
            None => self.current = Some(order),
            Some(result) => {
                let written = Written { ticket: order.ticket, result };
                shared.send_back(order.lane, Message::Written(Box::new(written)));
            }
        }
    }
}

/// A lane's access to the threads.
pub struct DiskJobs {
    disk_thread: Option<DiskThread>,
    /// This lane's unfinished jobs in the queue for documents.
    on_documents: Vec<ReplyPlace>,
}

impl DiskJobs {
    /// Without the threads, every job is refused.
    pub fn new(disk_thread: Option<DiskThread>) -> Self {
        Self { disk_thread, on_documents: Vec::new() }
    }

    /// The jobs of all lanes that wait for their thread.
    pub fn waiting(&self) -> usize {
        self.disk_thread.as_ref().map_or(0, |it| it.on_settings.len() + it.on_documents.len())
    }

    /// Whether a connection has an unfinished job on documents. Its further jobs queue behind that one.
    pub fn has_job_of(&self, id: ConnectionId) -> bool {
        self.on_documents.iter().any(|ticket| ticket.connection == id)
    }

    /// Hands a job over. Returns false if too many wait.
    pub(super) fn send(&mut self, job: DiskJob, lane: LaneId, ticket: ReplyPlace) -> bool {
        let Some(threads) = &self.disk_thread else { return false };
        let is_on_documents = job.is_on_documents || self.has_job_of(ticket.connection);
        let queue = if is_on_documents { &threads.on_documents } else { &threads.on_settings };
        let is_sent = queue.try_send(Order { work: job.work, lane, ticket }).is_ok();
        self.on_documents.extend((is_sent && is_on_documents).then_some(ticket));
        is_sent
    }

    pub(super) fn note_done(&mut self, done: ReplyPlace) {
        self.on_documents
            .retain(|it| (it.connection, it.sequence) != (done.connection, done.sequence));
    }
}
