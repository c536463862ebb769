//! This module decides which job runs next and which thread is woken. It has no lock and does no I/O.
//!
//! A thread sleeps only when no job may start, and only one thread is being woken at a time. That thread wakes the next
//! if jobs are left. So a lane pays for at most one wake-up however many jobs it submits, and a busy pool needs none.

use std::collections::VecDeque;

use ringlane_store::COLD_JOBS_MAX;

/// The threads of a node, and so the most reads and writes at the disk. Further ones wait.
pub const THREADS: usize = 16;
/// Writes start before reads, because late writes cost keys. This limit keeps the other threads free for reads.
const WRITERS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Read,
    Write,
}

/// Identifies a job until it has finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobId {
    pub lane: usize,
    kind: Kind,
    /// How many jobs of this kind were submitted before it.
    number: u64,
}

struct Lane {
    /// The jobs that wait or run, oldest first.
    unfinished: VecDeque<JobId>,
    /// `Queues::started` at the last call of `has_advanced`.
    started_before: [u64; 2],
}

/// The jobs of all lanes. It never allocates while each lane stays within `COLD_JOBS_MAX`.
pub struct Queues<T> {
    /// These two arrays are indexed by `Kind`.
    waiting: [VecDeque<(JobId, T)>; 2],
    started: [u64; 2],
    lanes: Vec<Lane>,
    writers: usize,
    /// The sleeping threads. The last one is woken first, because its caches are the warmest.
    idle: Vec<usize>,
    waking: Option<usize>,
}

impl<T> Queues<T> {
    pub fn new(lanes: usize) -> Self {
        let lane =
            |_| Lane { unfinished: VecDeque::with_capacity(COLD_JOBS_MAX), started_before: [0; 2] };
        Self {
            waiting: std::array::from_fn(|_| VecDeque::with_capacity(lanes * COLD_JOBS_MAX)),
            started: [0; 2],
            lanes: (0..lanes).map(lane).collect(),
            writers: 0,
            idle: Vec::with_capacity(THREADS),
            waking: None,
        }
    }

    pub fn push(&mut self, lane: usize, kind: Kind, job: T) {
        let waiting = &mut self.waiting[kind as usize];
        let id = JobId { lane, kind, number: self.started[kind as usize] + waiting.len() as u64 };
        waiting.push_back((id, job));
        self.lanes[lane].unfinished.push_back(id);
    }

    /// Gives a thread its next job. Without one, the thread must sleep until `thread_to_wake` names it.
    pub fn start(&mut self, thread: usize) -> Option<(JobId, T)> {
        self.waking.take_if(|waking| *waking == thread);
        // The wake-up may have been spurious.
        self.idle.retain(|idle| *idle != thread);
        let Some(kind) = self.next_kind() else {
            self.idle.push(thread);
            return None;
        };
        self.started[kind as usize] += 1;
        self.writers += usize::from(kind == Kind::Write);
        self.waiting[kind as usize].pop_front()
    }

    /// The thread that ran the job must call `start` next.
    pub fn finish(&mut self, id: JobId) {
        self.writers -= usize::from(id.kind == Kind::Write);
        let unfinished = &mut self.lanes[id.lane].unfinished;
        let position = unfinished.iter().position(|it| *it == id);
        unfinished.remove(position.expect("a job finishes once"));
    }

    /// The thread that the caller must wake after `push` or `start`.
    pub fn thread_to_wake(&mut self) -> Option<usize> {
        if self.waking.is_some() || self.next_kind().is_none() {
            return None;
        }
        self.waking = self.idle.pop();
        self.waking
    }

    /// Whether the oldest job of a lane has moved up in its queue, or has started, since the last call.
    pub fn has_advanced(&mut self, lane: usize) -> bool {
        let lane = &mut self.lanes[lane];
        let before = std::mem::replace(&mut lane.started_before, self.started);
        lane.unfinished.front().is_some_and(|oldest| {
            let kind = oldest.kind as usize;
            before[kind] <= oldest.number && before[kind] < self.started[kind]
        })
    }

    fn next_kind(&self) -> Option<Kind> {
        let is_waiting = |kind: Kind| !self.waiting[kind as usize].is_empty();
        if self.writers < WRITERS_MAX && is_waiting(Kind::Write) {
            Some(Kind::Write)
        } else {
            is_waiting(Kind::Read).then_some(Kind::Read)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asleep() -> Queues<()> {
        let mut queues = Queues::new(2);
        assert!((0..THREADS).all(|thread| queues.start(thread).is_none()));
        queues
    }

    /// Follows the chain of wake-ups, and returns the threads with their jobs.
    fn wake_all(queues: &mut Queues<()>) -> Vec<(usize, JobId)> {
        let mut running = Vec::new();
        while let Some(thread) = queues.thread_to_wake() {
            assert_eq!(queues.thread_to_wake(), None, "one thread is woken at a time");
            running.push((thread, queues.start(thread).unwrap().0));
        }
        running
    }

    #[test]
    fn neither_reads_nor_writes_starve() {
        for kinds in [[Kind::Read, Kind::Write], [Kind::Write, Kind::Read]] {
            let mut queues = asleep();
            for (lane, kind) in kinds.into_iter().enumerate() {
                (0..COLD_JOBS_MAX).for_each(|_| queues.push(lane, kind, ()));
            }
            let running = wake_all(&mut queues);
            let writers = running.iter().filter(|(_, id)| id.kind == Kind::Write).count();
            assert_eq!((running.len(), writers), (THREADS, WRITERS_MAX));
            for (thread, id) in running {
                queues.finish(id);
                assert_eq!(queues.start(thread).unwrap().0.kind, id.kind);
                assert_eq!(queues.thread_to_wake(), None);
            }
        }
    }

    #[test]
    fn a_thread_that_woke_by_itself_is_not_woken_while_it_works() {
        let mut queues = asleep();
        (0..2 * THREADS).for_each(|_| queues.push(0, Kind::Read, ()));
        queues.start(3).unwrap();
        let running = wake_all(&mut queues);
        assert_eq!(running.len(), THREADS - 1);
        assert!(running.iter().all(|(thread, _)| *thread != 3));
    }

    #[test]
    fn a_job_advances_only_until_it_runs() {
        let mut queues = asleep();
        for lane in [1, 1, 0, 1, 0] {
            queues.push(lane, Kind::Read, ());
        }
        for (thread, expected) in [true, true, true, false, false].into_iter().enumerate() {
            assert!(!queues.has_advanced(0));
            queues.start(thread).unwrap();
            assert_eq!(queues.has_advanced(0), expected, "{thread}");
        }
    }
}
