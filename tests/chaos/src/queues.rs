//! This module runs producers and blocked workers, and checks that planned work neither loses nor repeats a job.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::Result;
use ringlane_perf::{
    client::{Client, Reply},
    zipf::Random,
};

use crate::{
    connection::{Connection, command},
    history::Level,
};

const QUEUES: u64 = 2;
const WAIT_SECONDS: &str = "0.05";

static LAST_JOB: AtomicU64 = AtomicU64::new(0);

/// An acknowledged LPUSH. Times are nanoseconds since the run began.
#[derive(Clone, Copy, Debug)]
struct Push {
    job: u64,
    called_at: u64,
    answered_at: u64,
}

/// What the producers and workers saw in one round.
#[derive(Debug, Default)]
pub struct QueueHistory {
    pushes: Vec<Push>,
    /// Each job that a worker has received, with the time.
    deliveries: Vec<(u64, u64)>,
}

impl QueueHistory {
    pub fn add(&mut self, other: Self) {
        self.pushes.extend(other.pushes);
        self.deliveries.extend(other.deliveries);
    }

    /// Counts the jobs that are still queued as delivered at this time.
    pub fn add_queued(&mut self, client: &mut Client, at: u64) -> Result<()> {
        for queue in 0..QUEUES {
            if let Reply::Array(jobs) = client.command(&format!("LRANGE jobs:{queue} 0 -1"))? {
                self.deliveries.extend(jobs.iter().filter_map(job_in).map(|job| (job, at)));
            }
        }
        Ok(())
    }

    /// Checks that each job that entered and left its queue during the failure-free period `calm` was delivered exactly
    /// once, and returns the number of such jobs. A job has left once a later job of its queue was delivered.
    pub fn check(&self, calm: &Range<u64>) -> Result<usize, String> {
        let mut deliveries: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (job, at) in &self.deliveries {
            deliveries.entry(*job).or_default().push(*at);
        }
        let times = |push: &Push| deliveries.get(&push.job).map_or(&[][..], Vec::as_slice);
        let mut checked = 0;
        for queue in 0..QUEUES {
            let pushes = self
                .pushes
                .iter()
                .filter(|it| it.job % QUEUES == queue && it.called_at >= calm.start);
            let delivered =
                pushes.clone().filter(|it| times(it).iter().any(|at| calm.contains(at)));
            let last_at = delivered.map(|it| it.called_at).max().unwrap_or(0);
            for push in pushes.filter(|it| it.answered_at < last_at) {
                let (count, seconds) = (times(push).len(), push.answered_at as f64 / 1e9);
                if count != 1 {
                    return Err(format!(
                        "job {}, acknowledged at {seconds:.3} s, was delivered {count} times",
                        push.job
                    ));
                }
                checked += 1;
            }
        }
        Ok(checked)
    }
}

pub fn push(connection: &mut Connection) {
    let (job, called_at) = (LAST_JOB.fetch_add(1, Ordering::Relaxed), connection.clock.now());
    if connection
        .call(Level::Async, command(&format!("LPUSH jobs:{} {job}", job % QUEUES)))
        .is_some()
    {
        let answered_at = connection.clock.now();
        connection.history.queues.pushes.push(Push { job, called_at, answered_at });
    }
}

pub fn pop(connection: &mut Connection, random: &mut Random) {
    let request = command(&format!("BRPOP jobs:{} {WAIT_SECONDS}", random.below(QUEUES)));
    if let Some(Reply::Array(pair)) = connection.call(Level::Async, request)
        && let Some(job) = pair.last().and_then(job_in)
    {
        connection.history.queues.deliveries.push((job, connection.clock.now()));
    }
}

fn job_in(reply: &Reply) -> Option<u64> {
    reply.text()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_or_repeated_job_is_found_unless_a_failure_may_be_the_cause() {
        let check = |delivered: &[u64], calm| {
            let push = |job| Push { job, called_at: job, answered_at: job + 1 };
            let deliveries = delivered.iter().map(|job| (*job, job + 2)).collect();
            QueueHistory { pushes: [10, 20, 30].map(push).into(), deliveries }.check(&calm)
        };
        assert_eq!(check(&[10, 20, 30], 0..40), Ok(2));
        assert!(check(&[10, 30], 0..40).unwrap_err().ends_with("0 times"));
        assert!(check(&[10, 20, 20, 30], 0..40).unwrap_err().ends_with("2 times"));
        assert_eq!([check(&[10, 30], 0..31), check(&[10, 30], 21..40)], [Ok(0), Ok(0)]);
    }
}
