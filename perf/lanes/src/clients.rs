//! This module holds the clients of one lane in memory. Each sends its next batch as soon as the last one is answered.

use std::{ops::Range, time::Duration};

use anyhow::Result;
use ringlane_perf::workload::{CONNECTIONS_PER_LANE, Caller, Requests};

/// What the clients do, from when all of them are idle until they are idle again.
#[derive(Clone, Copy)]
pub struct Step<'a> {
    pub requests: &'a Requests,
    pub length: Length,
}

#[derive(Clone, Copy)]
pub enum Length {
    /// Instead of the load, they set each of so many keys once.
    Fill(u64),
    Time(Duration),
    /// The clients of each lane together send so many batches.
    Batches(u64),
}

pub struct Clients<'a> {
    callers: Vec<Caller>,
    step: Option<Step<'a>>,
    /// The numbers of the keys that are still to be set, or of the batches that are still to be sent.
    left: Range<u64>,
    /// The number of callers that wait for replies.
    waiting: usize,
}

impl<'a> Clients<'a> {
    pub fn new(lane: usize) -> Self {
        let seeds = lane * CONNECTIONS_PER_LANE..(lane + 1) * CONNECTIONS_PER_LANE;
        let callers = seeds.map(|seed| Caller::new(seed as u64)).collect();
        Self { callers, step: None, left: 0..0, waiting: 0 }
    }

    /// Begins a step, of which these are the clients at the lane `lane` out of `lanes`.
    pub fn begin(&mut self, step: Step<'a>, lane: u64, lanes: u64) {
        self.left = match step.length {
            Length::Fill(keys) => keys * lane / lanes..keys * (lane + 1) / lanes,
            Length::Time(_) => 0..u64::MAX,
            Length::Batches(batches) => 0..batches,
        };
        self.step = Some(step);
    }

    /// Lets them begin no further batch.
    pub fn stop(&mut self) {
        self.left = 0..0;
    }

    /// Whether they have sent everything, and have all replies.
    pub fn are_done(&self) -> bool {
        self.left.is_empty() && self.waiting == 0
    }

    /// Writes what a client has to send, and returns the number of bytes.
    pub fn write(&mut self, connection: usize, buffer: &mut [u8]) -> usize {
        let caller = &mut self.callers[connection];
        if caller.is_idle()
            && !self.left.is_empty()
            && let Some(Step { requests, length }) = self.step
        {
            match length {
                Length::Fill(_) => caller.begin_fill(requests, &mut self.left),
                Length::Time(_) | Length::Batches(_) => {
                    caller.begin(requests);
                    self.left.start += 1;
                }
            }
            self.waiting += 1;
        }
        let bytes = caller.send(buffer.len());
        buffer[..bytes.len()].copy_from_slice(bytes);
        bytes.len()
    }

    /// Checks replies, and returns the number of requests whose batch they complete.
    pub fn read(&mut self, connection: usize, bytes: &[u8]) -> Result<u64> {
        let answered = self.callers[connection].receive(bytes)?;
        self.waiting -= usize::from(answered > 0);
        Ok(answered)
    }
}
