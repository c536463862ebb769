//! This module checks progress. The clients of `jobs` keep the lanes busy, and each request must be answered within a
//! bounded number of turns. For a blocked command, they count from the moment at which a job is there for it.

use super::{Move, World};
use crate::lane::turn::harness::leaked_state;
use crate::lane::turn::simulation::jobs::Jobs;

/// The number of passes within which a reply must arrive. A lane has at most one turn in a pass.
const OWED_PASSES_MAX: u64 = 500;
/// The number of passes for which new jobs arrive.
const BUSY_PASSES: u64 = 2 * OWED_PASSES_MAX;
const PASSES_PER_TICK: u64 = 50;

impl World {
    /// Returns the number of jobs that were delivered.
    pub fn work_on_jobs(mut self) -> Result<usize, String> {
        let mut jobs = Jobs::new(self.random.fork());
        self.run_until_idle()?;
        self.ask(jobs.setup())?;
        self.clients = (0..jobs.clients()).map(|_| self.connect()).collect();
        let end = self.now + BUSY_PASSES;
        while self.now < end || jobs.unbalanced().is_some() {
            self.now += 1;
            self.move_clients(&mut jobs, self.now >= end)?;
            self.move_server()?;
            if self.now > end + BUSY_PASSES
                && let Some(unbalanced) = jobs.unbalanced()
            {
                return Err(format!("jobs are lost or duplicated\n{unbalanced}"));
            }
        }
        self.clients.clear();
        self.run_until_idle()?;
        match self.cluster.nodes[0].lanes.iter().find_map(leaked_state) {
            Some(what) => Err(format!("{what} after all clients have left")),
            None => Ok(jobs.delivered),
        }
    }

    fn move_clients(&mut self, jobs: &mut Jobs, is_ending: bool) -> Result<(), String> {
        for (at, client) in self.clients.iter_mut().enumerate() {
            client.read(self.now)?;
            if client.is_done() {
                for event in client.take_events() {
                    let (_, reply) = event.reply.expect("the client is done");
                    jobs.note_reply(&event.request, &reply, self.now)?;
                }
                jobs.pipeline(at, is_ending).into_iter().for_each(|it| client.queue(it));
            }
            client.write(usize::MAX, self.now)?;
            if let Some(event) = client.next_event()
                && self.now - event.sent_at > OWED_PASSES_MAX
                && let Some(since) = jobs.owed_since(at, &event.request, event.sent_at)
                && self.now - since > OWED_PASSES_MAX
            {
                return Err(format!("{} starves", event.request));
            }
        }
        Ok(())
    }

    /// Makes most of the server's moves once, in any order.
    fn move_server(&mut self) -> Result<(), String> {
        let lanes = 0..self.cluster.nodes[0].lanes.len();
        let of_lanes = lanes.flat_map(|at| [Move::Turn(at), Move::Upkeep(at), Move::Disk(at)]);
        let mut moves: Vec<Move> = of_lanes.chain([Move::Helper]).collect();
        moves.retain(|_| self.random.u8(..4) > 0);
        self.random.shuffle(&mut moves);
        if self.now.is_multiple_of(PASSES_PER_TICK) {
            self.tick();
        }
        moves.into_iter().try_for_each(|next| self.make(next).map(drop))
    }
}
