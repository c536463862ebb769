//! Defines one row of the shard table: the members of a shard, which of them are in sync, and which is the primary.
//! Each change names the version that it was made for, and is refused if another change came first.
//!
//! ```text
//! add ─▶ full sync, catch up ─▶ in sync ─▶ (primary) ─▶ drop
//! ```
//! Two replicas on one node would fail together, so a node has at most one live assignment in a row.

use crate::ids::{Epoch, Member, Version};
use crate::rules::{Rule, holds};
use crate::settings::Copies;
use crate::wire::{Malformed, Reader, Wire, choices, fields, write_list};

/// The maximum size of a row: the current replicas, their replacements, and the assignments of dead starts.
pub const ASSIGNMENTS_MAX: usize = 16;

/// A replica assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub member: Member,
    /// The version of the row that made this assignment. A member that is removed and added again has a new assignment,
    /// to which nothing about the old one applies.
    pub since: Version,
    /// It has every acknowledged write, and can be promoted.
    pub in_sync: bool,
    /// It is to be removed as soon as it is not needed.
    pub leaves: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Row {
    /// Increases with each new primary and with each fence.
    pub epoch: Epoch,
    /// Increases with each change.
    pub version: Version,
    /// The version with which the shard last began empty.
    pub born: Version,
    pub primary: Option<Member>,
    /// The member that should become the primary once it can.
    pub preferred: Option<Member>,
    pub assignments: Vec<Assignment>,
    /// This is encoded with the layout, because the rows of protocol 2 do not have it.
    pub seal: Seal,
}

/// What the rest of the table says about a row. It can change while the row's version stays the same.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowContext {
    /// The members that are certainly dead.
    pub gone: Vec<Member>,
    /// See `zones::is_zone_guard`.
    pub zone_guards: Vec<Member>,
    pub copies: Copies,
}

impl RowContext {
    /// Whether a primary without in-sync replicas meets `quorum` and `strong`.
    pub fn is_one_enough(&self) -> bool {
        self.copies == Copies::ONE || !holds(Rule::AloneOnlyWithOneCopy)
    }
}

/// A row's part in a change of the layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Seal {
    #[default]
    Open,
    /// The primary takes no writes, and waits until all in-sync replicas have its changes.
    Wanted,
    /// All in-sync replicas have the same data.
    Done,
}

/// A change to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// No replica is left, so the shard starts empty with this member as its primary.
    Begin(Member),
    /// Adds a replica, which gets a full sync and then catches up.
    Add(Member),
    /// Marks a replica as in sync.
    InSync(Member),
    /// Marks a replica as out of sync. It stays and catches up, unless it is leaving or gone.
    Drop(Member),
    /// Removes a replica: at once if it is out of sync, and otherwise once it has been dropped.
    Leave(Member),
    /// Asks the primary to hand over to this member.
    Prefer(Member),
    /// Deposes a primary that is considered dead. A replica that has seen this refuses messages of the old epoch.
    Fence,
    /// Makes the member the primary, in an epoch that has had no primary yet.
    Promote(Member),
    /// The primary has stopped writing for a change of the layout, and all in-sync replicas have its changes.
    Seal,
    /// Marks all replicas but the primary as out of sync. Only in `single`, where a replica has no room to keep its old
    /// data during a full sync.
    DropAll,
    /// No in-sync member is left, so the shard continues with the replica of this member as its primary.
    Revive(Member),
    /// Gives up the data of nodes that are down, and otherwise acts like `Begin`. Before protocol 6, it needs `copies 1`.
    Abandon(Member),
    /// Undoes `Leave` for a replica that is still in sync.
    Stay(Member),
}

/// Why a change was refused. No member's role in the row has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Another change came first.
    Stale,
    /// The node is unknown, has been removed, or has restarted.
    NodeGone,
    /// The member has no assignment, or none of the required kind.
    NotThere,
    /// The change is already in effect.
    Already,
    /// Too few replicas would be in sync.
    TooFewLeft,
    /// The row or the list of nodes is full.
    Full,
}

impl Row {
    pub fn assignment(&self, member: Member) -> Option<&Assignment> {
        self.assignments.iter().find(|assignment| assignment.member == member)
    }

    /// The in-sync members, including the primary.
    pub fn in_sync(&self) -> impl Iterator<Item = Member> + Clone {
        self.assignments
            .iter()
            .filter(|assignment| assignment.in_sync)
            .map(|assignment| assignment.member)
    }

    /// Makes the change, or refuses it. `gone` says which members are certainly dead, also outside the row.
    pub fn step(
        &mut self,
        step: Step,
        context: &RowContext,
        gone: &dyn Fn(Member) -> bool,
    ) -> Result<(), Refusal> {
        let version = self.version.next();
        let result = self.change(step, version, context, gone);
        // A primary keeps its request open until the version changes, so a refusal must change the version too.
        let asked = matches!(
            step,
            Step::InSync(_) | Step::Drop(_) | Step::Promote(_) | Step::Seal | Step::DropAll
        );
        if result.is_ok() || asked {
            self.version = version;
        }
        if result.is_ok() && self.seal != Seal::Open {
            self.seal = if step == Step::Seal { Seal::Done } else { Seal::Wanted };
        }
        result
    }

    fn change(
        &mut self,
        step: Step,
        version: Version,
        context: &RowContext,
        gone: &dyn Fn(Member) -> bool,
    ) -> Result<(), Refusal> {
        match step {
            Step::Begin(member) => self.begin(member, version, gone)?,
            Step::Abandon(member) => self.begin(member, version, &|it| it != member || gone(it))?,
            Step::Revive(member) => self.revive(member, version, gone)?,
            Step::Add(member) => self.add(member, version, gone)?,
            Step::InSync(member) => {
                let may = self.primary.is_some();
                let assignment = self.assignment_mut(member)?;
                if gone(member) || !may {
                    return Err(Refusal::NodeGone);
                }
                if std::mem::replace(&mut assignment.in_sync, true) {
                    return Err(Refusal::Already);
                }
            }
            Step::Drop(member) => self.drop(member, context)?,
            Step::Leave(member) => {
                let assignment = self.assignment_mut(member)?;
                if std::mem::replace(&mut assignment.leaves, true) && assignment.in_sync {
                    return Err(Refusal::Already);
                }
            }
            Step::Stay(member) => {
                if !std::mem::take(&mut self.assignment_mut(member)?.leaves) {
                    return Err(Refusal::Already);
                }
            }
            Step::Prefer(member) => {
                self.assignment_mut(member)?;
                if self.preferred.replace(member) == Some(member) {
                    return Err(Refusal::Already);
                }
            }
            Step::Fence => self.fence(context)?,
            Step::Seal if self.seal == Seal::Wanted => {}
            Step::Seal => return Err(Refusal::NotThere),
            Step::DropAll => {
                let primary = self.primary.filter(|it| !gone(*it)).ok_or(Refusal::NodeGone)?;
                self.assignments.iter_mut().for_each(|it| it.in_sync = it.member == primary);
            }
            Step::Promote(member) => {
                if gone(member) || !self.assignment_mut(member)?.in_sync {
                    return Err(Refusal::NotThere);
                }
                match self.primary.replace(member) {
                    Some(before) if before == member => return Err(Refusal::Already),
                    Some(_) => self.epoch = self.epoch.next(),
                    None => {} // The fence has begun this epoch.
                }
                // The preferred member may have been passed over, so the planner chooses again from the new state.
                self.preferred = None;
            }
        }
        self.assignments.retain(|assignment| {
            assignment.in_sync || !(assignment.leaves || gone(assignment.member))
        });
        self.preferred = self.preferred.filter(|member| self.assignment(*member).is_some());
        Ok(())
    }

    fn assignment_mut(&mut self, member: Member) -> Result<&mut Assignment, Refusal> {
        self.assignments
            .iter_mut()
            .find(|assignment| assignment.member == member)
            .ok_or(Refusal::NotThere)
    }

    fn begin(
        &mut self,
        member: Member,
        version: Version,
        gone: &dyn Fn(Member) -> bool,
    ) -> Result<(), Refusal> {
        if gone(member) {
            return Err(Refusal::NodeGone);
        }
        let lives = self.in_sync().any(|member| !gone(member));
        if lives && holds(Rule::EmptyWhenAllGone) {
            return Err(Refusal::Already);
        }
        self.assignments
            .retain(|assignment| !assignment.in_sync && assignment.member.node != member.node);
        if self.assignments.len() >= ASSIGNMENTS_MAX {
            return Err(Refusal::Full);
        }
        self.assignments.push(Assignment { member, since: version, in_sync: true, leaves: false });
        (self.epoch, self.born, self.primary) = (self.epoch.next(), version, Some(member));
        Ok(())
    }

    fn revive(
        &mut self,
        member: Member,
        version: Version,
        gone: &dyn Fn(Member) -> bool,
    ) -> Result<(), Refusal> {
        let (epoch, born) = (self.epoch, self.born);
        // A member that is already assigned must keep its assignment, to which its data belongs.
        let since = self.assignment(member).map_or(version, |assignment| assignment.since);
        self.begin(member, since, gone)?;
        (self.born, self.preferred) = (born, None);
        if !holds(Rule::ReviveInNewEpoch) {
            self.epoch = epoch;
        }
        Ok(())
    }

    fn add(
        &mut self,
        member: Member,
        version: Version,
        gone: &dyn Fn(Member) -> bool,
    ) -> Result<(), Refusal> {
        if gone(member) {
            return Err(Refusal::NodeGone);
        }
        let here = |assignment: &Assignment| {
            assignment.member.node == member.node && !gone(assignment.member)
        };
        if self.assignments.iter().any(here) {
            return Err(Refusal::Already);
        }
        if self.assignments.len() >= ASSIGNMENTS_MAX {
            return Err(Refusal::Full);
        }
        self.assignments.push(Assignment { member, since: version, in_sync: false, leaves: false });
        Ok(())
    }

    fn drop(&mut self, member: Member, context: &RowContext) -> Result<(), Refusal> {
        let gone = |member| context.gone.contains(&member);
        if self.primary == Some(member) {
            return Err(Refusal::NotThere);
        }
        let left = self.in_sync().filter(|other| *other != member && !gone(*other)).count();
        let assignment = self.assignment_mut(member)?;
        if !assignment.in_sync {
            return Err(Refusal::Already);
        }
        if left < context.copies.in_sync_min() && !gone(member) && holds(Rule::KeepTwo) {
            return Err(Refusal::TooFewLeft);
        }
        assignment.in_sync = false;
        Ok(())
    }

    fn fence(&mut self, context: &RowContext) -> Result<(), Refusal> {
        let gone = |member| context.gone.contains(&member);
        let Some(primary) = self.primary else { return Err(Refusal::Already) };
        let others = self.in_sync().filter(|member| *member != primary && !gone(*member)).count();
        if others == 0 {
            return Err(Refusal::TooFewLeft);
        }
        let is_spare =
            others >= context.copies.in_sync_min() && !context.zone_guards.contains(&primary);
        if is_spare || gone(primary) {
            self.assignment_mut(primary)?.in_sync = false;
        }
        (self.primary, self.epoch) = (None, self.epoch.next());
        Ok(())
    }

    /// Whether a decoded row is consistent.
    fn is_sound(&self) -> bool {
        let counts =
            |member: Member| self.assignment(member).is_some_and(|assignment| assignment.in_sync);
        let twice = |(at, assignment): (usize, &Assignment)| {
            self.assignments[..at].iter().any(|other| other.member == assignment.member)
        };
        self.primary.is_none_or(counts)
            && self.preferred.is_none_or(|member| self.assignment(member).is_some())
            && !self.assignments.iter().enumerate().any(twice)
    }
}

fields! { Assignment { member, since, in_sync, leaves } }

impl Wire<'_> for Row {
    fn write(&self, out: &mut Vec<u8>) {
        self.epoch.write(out);
        self.version.write(out);
        self.born.write(out);
        self.primary.write(out);
        self.preferred.write(out);
        write_list(&self.assignments, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let row = Self {
            epoch: Wire::read(from)?,
            version: Wire::read(from)?,
            born: Wire::read(from)?,
            primary: Wire::read(from)?,
            preferred: Wire::read(from)?,
            assignments: from.list(ASSIGNMENTS_MAX)?,
            seal: Seal::Open,
        };
        if row.is_sound() { Ok(row) } else { Err(Malformed::Meaningless) }
    }
}

choices! {
    Step {
        0 Begin(member)
        1 Add(member)
        2 InSync(member)
        3 Drop(member)
        4 Leave(member)
        5 Prefer(member)
        6 Fence
        7 Promote(member)
        8 Seal
        9 DropAll
        10 Revive(member)
        11 Abandon(member)
        12 Stay(member)
    }
    Seal { 0 Open 1 Wanted 2 Done }
}
