//! This module decides whether a command on this lane's keys may run and be answered at once. The fast paths (`plain` and
//! `forwarded`) and the general path (`dispatch`) all ask here, so a new reason to wait is added only here.

use ringlane_base::Database;
use ringlane_cluster_copies::Level;
use ringlane_command::{Args, CommandSpec, Flags, Merge, RoutedKey};
use ringlane_message::parcel::Request;
use ringlane_store::{ClassUses, Classes, Store};

use crate::caching::policy::writes_through;
use crate::lane::state::LaneTasks;

/// Why a command cannot run and be answered at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Its reply may wait for data, replicas or an origin, so it must not hold up the replies to other requests.
    DelayedReply,
    /// Another command has locked one of its slots.
    LockedSlot,
    /// It needs memory, and the store has none.
    NoMemory,
}

/// A command that is about to run.
#[derive(Clone, Copy)]
pub struct Candidate<'a> {
    pub spec: &'a CommandSpec,
    pub args: Args<'a>,
    pub routed: Option<RoutedKey>,
    pub database: Database,
    pub level: Level,
}

impl<'a> Candidate<'a> {
    #[inline(always)]
    pub fn of(request: &Request, args: Args<'a>) -> Self {
        let Request { spec, routed, database, level, .. } = *request;
        Self { spec, args, routed, database, level }
    }

    /// Returns the first obstacle in the order of `Obstacle`.
    #[inline(always)]
    pub(super) fn obstacle(&self, store: &mut Store, tasks: &LaneTasks) -> Option<Obstacle> {
        if self.has_delayed_reply(store.classes()) {
            Some(Obstacle::DelayedReply)
        } else if tasks.locks.any() && self.needs_locked_slot(tasks) {
            Some(Obstacle::LockedSlot)
        } else {
            let lacks_memory = self.spec.flags.contains(Flags::DENYOOM) && store.refuses_writes();
            lacks_memory.then_some(Obstacle::NoMemory)
        }
    }

    #[inline(always)]
    pub fn has_delayed_reply(&self, classes: &Classes) -> bool {
        self.level != Level::Async
            || is_always_delayed(self.spec)
            || (classes.uses(ClassUses::WRITE_THROUGH)
                && writes_through(classes, self.spec, self.args, self.database))
    }

    #[inline]
    pub(super) fn needs_locked_slot(&self, tasks: &LaneTasks) -> bool {
        let has_one_key = self.spec.flags.contains(Flags::PLAIN) || self.args.len() == 2;
        match self.routed.filter(|_| has_one_key) {
            Some(key) => tasks.locks.is_closed(key.slot),
            None => tasks.held_slot_of(self.spec, self.args.from(0)).is_some(),
        }
    }
}

/// Whether any call of this command at the level `async` could meet an obstacle. A fast path asks this once for a group of
/// calls, because no command of a group changes the answer.
#[inline(always)]
pub(super) fn may_have_obstacle(spec: &CommandSpec, store: &Store, tasks: &LaneTasks) -> bool {
    is_always_delayed(spec)
        || store.classes().uses(ClassUses::WRITE_THROUGH)
        || tasks.locks.any()
        || spec.flags.contains(Flags::DENYOOM)
}

#[inline(always)]
fn is_always_delayed(spec: &CommandSpec) -> bool {
    spec.merge == Merge::BroadcastJoin
        || spec.flags.intersects(Flags::BLOCKING | Flags::JOB | Flags::LONG_POLL)
}
