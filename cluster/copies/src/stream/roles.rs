//! Takes all lanes of a node through a promotion or a demotion, in rounds.
//!
//! A promoted node serves only when every lane has applied what it has received. A demoted node first finishes its
//! commands, which may still be on their way between lanes. It has finished when all lanes were idle in two rounds, and
//! none has received a message in between.

use ringlane_cluster_core::rules::{Rule, holds};

use super::message::{Outgoing, RoleStep, ToLane};

#[derive(Default)]
pub(super) struct Roles {
    round: u64,
    step: Option<RoleStep>,
    /// The lanes that have not answered in this round, and the sum of the others' counts.
    missing: u16,
    sum: u64,
    /// The sum of the previous round of draining.
    drained: Option<u64>,
}

impl Roles {
    pub fn promote(&mut self, has_every_write: bool, outgoing: &mut Outgoing) {
        self.begin(RoleStep::Promote { has_every_write }, outgoing);
        if !holds(Rule::ApplyBeforeServing) {
            self.begin(RoleStep::Open, outgoing);
        }
    }

    pub fn demote(&mut self, outgoing: &mut Outgoing) {
        self.drained = None;
        self.begin(RoleStep::Drain, outgoing);
    }

    pub fn on_done(&mut self, round: u64, count: u64, outgoing: &mut Outgoing) {
        if round != self.round {
            return;
        }
        self.missing -= 1;
        self.sum += count;
        match self.step.filter(|_| self.missing == 0) {
            Some(RoleStep::Promote { .. }) => self.begin(RoleStep::Open, outgoing),
            Some(RoleStep::Drain) => {
                let is_quiet = self.drained.replace(self.sum) == Some(self.sum);
                self.begin(if is_quiet { RoleStep::Demote } else { RoleStep::Drain }, outgoing);
            }
            Some(RoleStep::Open | RoleStep::Demote) | None => {}
        }
    }

    /// Returns true once for a demotion that is complete. If `needs_one_database`, it is not complete while other
    /// databases have keys.
    pub fn take_demoted(&mut self, needs_one_database: bool) -> bool {
        let is_done = self.missing == 0 && (self.sum == 0 || !needs_one_database);
        self.step.take_if(|step| *step == RoleStep::Demote && is_done).is_some()
    }

    fn begin(&mut self, step: RoleStep, outgoing: &mut Outgoing) {
        self.round += 1;
        (self.step, self.missing, self.sum) = (Some(step), outgoing.lanes, 0);
        outgoing.send_to_all(&ToLane::Role { round: self.round, step });
    }
}
