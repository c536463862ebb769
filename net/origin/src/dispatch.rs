//! This module turns the jobs of one origin into calls, within its limits on concurrency and time.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_serve::{Lanes, OriginAnswer, OriginJob, OriginState};
use ringlane_settings::OriginSettings;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::failure::{FailureLog, timed_out};
use crate::growth::Growth;
use crate::http::HttpOrigin;
use crate::load_memory::LoadMemory;
use crate::postgres::PostgresOrigin;

/// The longest that a job waits for a connection.
const QUEUED_MAX: Duration = Duration::from_secs(30);

pub enum Backend {
    Http(Box<HttpOrigin>),
    Postgres(Box<PostgresOrigin>),
}

impl Backend {
    /// An error is a failure that a later attempt may not have.
    async fn call(&self, job: &OriginJob, lanes: &Lanes) -> Result<OriginAnswer, String> {
        match self {
            Self::Http(service) => service.call(job).await,
            Self::Postgres(database) => database.call(job, lanes).await,
        }
    }
}

/// Decides when a job may become a call.
struct Admission {
    connections: Arc<Semaphore>,
    connections_max: usize,
    timeout: Duration,
    /// Whether the latest call has timed out. Waiting long is then pointless.
    is_timing_out: Cell<bool>,
}

impl Admission {
    fn new(connections_max: usize, timeout: Duration) -> Self {
        let connections = Arc::new(Semaphore::new(connections_max));
        Self { connections, connections_max, timeout, is_timing_out: Cell::new(false) }
    }

    /// The calls in progress.
    fn calls(&self) -> usize {
        self.connections_max - self.connections.available_permits()
    }

    fn wait_max(&self) -> Duration {
        if self.is_timing_out.get() { self.timeout } else { QUEUED_MAX }
    }

    /// Waits for a free connection. Returns None if the job has waited too long.
    async fn admit(&self, waited: impl Fn() -> Duration) -> Option<OwnedSemaphorePermit> {
        let left = self.wait_max().checked_sub(waited())?;
        let permit =
            timeout(left, Arc::clone(&self.connections).acquire_owned()).await.ok()?.ok()?;
        (waited() <= self.wait_max()).then_some(permit)
    }
}

pub struct Dispatcher {
    backend: Backend,
    admission: Admission,
    growth: Growth,
    memory: LoadMemory,
    lanes: Lanes,
    log: FailureLog,
}

impl Dispatcher {
    pub fn new(
        origin: &OriginSettings,
        backend: Backend,
        memory: LoadMemory,
        lanes: &Lanes,
    ) -> Self {
        let admission =
            Admission::new(origin.connections, Duration::from_millis(origin.timeout_ms));
        let log = FailureLog::new(format!("origin {}", origin.name));
        Self { backend, admission, growth: Growth::default(), memory, lanes: lanes.clone(), log }
    }

    pub async fn run(self: Rc<Self>, jobs: flume::Receiver<OriginJob>) {
        while let Ok(mut job) = jobs.recv_async().await {
            if let Some(permit) = self.admit(job.queued_at).await {
                self.memory.reserve(&mut job, self.admission.timeout).await;
                tokio::task::spawn_local(Rc::clone(&self).call(job, permit));
            } else {
                let waited_ms = job.queued_at.elapsed().as_millis();
                self.finish(job, Err(format!("all connections were busy for {waited_ms} ms")));
                // A long queue of overdue jobs must not delay other origins.
                tokio::task::yield_now().await;
            }
        }
    }

    /// The client of an HTTP origin does this by itself.
    pub async fn close_idle_connections(self: Rc<Self>) {
        if let Backend::Postgres(database) = &self.backend {
            database.close_idle_connections().await;
        }
    }

    /// Returns None if the job has waited too long.
    async fn admit(&self, queued_at: Instant) -> Option<OwnedSemaphorePermit> {
        let waited = || queued_at.elapsed();
        if let Backend::Postgres(database) = &self.backend {
            let left = self.admission.wait_max().checked_sub(waited())?;
            let usage = || database.usage(self.admission.calls());
            timeout(left, self.growth.wait(usage, waited)).await.ok()?;
        }
        self.admission.admit(waited).await
    }

    async fn call(self: Rc<Self>, job: OriginJob, _permit: OwnedSemaphorePermit) {
        let limit = self.admission.timeout;
        let result = timeout(limit, self.backend.call(&job, &self.lanes)).await;
        self.growth.note_end_of_call();
        self.admission.is_timing_out.set(result.is_err());
        self.finish(job, result.unwrap_or_else(|_| Err(timed_out(limit))));
    }

    fn finish(&self, mut job: OriginJob, result: Result<OriginAnswer, String>) {
        let answer = result.unwrap_or_else(OriginAnswer::Failed);
        self.memory.note_answer(&mut job, &answer);
        let reason = answer.reason().map(str::to_owned);
        match (self.lanes.finish_origin_job(job, answer), reason) {
            (OriginState::Failing, Some(reason)) => self.log.failed(&reason),
            (OriginState::Healthy, None) => self.log.succeeded(),
            (OriginState::Failing, None) | (OriginState::Healthy, Some(_)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    #[tokio::test]
    async fn a_job_waits_for_a_connection_only_until_its_limit() {
        let admission = Admission::new(1, TIMEOUT);
        let permit = admission.admit(|| Duration::ZERO).await.unwrap();
        assert!(admission.admit(|| QUEUED_MAX).await.is_none());
        drop(permit);
        assert!(admission.admit(|| QUEUED_MAX).await.is_some());
        assert!(admission.admit(|| QUEUED_MAX + TIMEOUT).await.is_none());
    }

    #[tokio::test]
    async fn only_recent_jobs_are_admitted_while_calls_time_out() {
        let admission = Admission::new(1, TIMEOUT);
        admission.is_timing_out.set(true);
        assert!(admission.admit(|| TIMEOUT * 2).await.is_none());
        assert!(admission.admit(|| TIMEOUT / 2).await.is_some());
    }
}
