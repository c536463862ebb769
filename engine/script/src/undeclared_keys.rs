//! Supports scripts that may use undeclared keys. Such a script runs on its lane like any other while the slots that it
//! uses belong to that lane and are unlocked, and it takes the permit before its first write. When it needs any other
//! slot, it is paused and continues on a scratch store, to which keys are fetched as it uses them. This module reports
//! what a script needs before a command can run, and the caller provides it.

use std::collections::{HashMap, HashSet};

use ringlane_base::{Database, SLOT_COUNT, Slot};
use ringlane_command::cold::uses_stub;
use ringlane_command::{Access, Args, CommandError, CommandSpec, FormedKeys, Merge, Run as Runs};

use crate::listing::Listing;
use crate::run::{HeavyCall, Run, StoreKind};
use crate::tape::Tape;

/// A key with its database.
pub type DatabaseKey = (Database, Box<[u8]>);

/// What a script needs before the command that it has called can run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The command would block the lane for too long, so it runs elsewhere.
    Time,
    /// The command's keys are on the script's own lane, but their cold values must first be read from the disk.
    Values,
    /// These keys must be fetched to a scratch store.
    Keys(Vec<DatabaseKey>),
    /// All slots of all lanes must be locked, because the command works on whole databases or forms keys from patterns.
    Everything,
    /// The script needs the permit, which another command holds. It has changed nothing yet, so it is aborted and later
    /// restarted from the beginning.
    Permit,
}

/// A lane's view of slot ownership and locks.
pub trait SlotAccess {
    /// Whether the lane owns all slots.
    fn is_alone(&self) -> bool;
    /// Whether the lane owns this slot, and the slot is not locked.
    fn is_free(&self, slot: Slot) -> bool;
    /// Whether no slot of the lane is locked.
    fn is_all_free(&self) -> bool;
    /// Takes the permit to use undeclared keys. Returns false if another command holds it.
    fn take_permit(&self) -> bool;
    fn give_back_permit(&self);
}

/// The slot access of a lane that owns all slots, with none locked.
pub struct AllFree;

impl SlotAccess for AllFree {
    fn is_alone(&self) -> bool {
        true
    }

    fn is_free(&self, _: Slot) -> bool {
        true
    }

    fn is_all_free(&self) -> bool {
        true
    }

    fn take_permit(&self) -> bool {
        true
    }

    fn give_back_permit(&self) {}
}

/// The slots that a script has touched on its lane, besides those of its declared keys.
#[derive(Debug, Default)]
pub struct Touched {
    /// A bitmap of the slots, which is allocated when the first is added.
    bits: Vec<u64>,
    /// The slots that the lane has not been asked to lock yet.
    new: Vec<Slot>,
    has_all: bool,
    are_all_held: bool,
}

impl Touched {
    fn contains(&self, slot: Slot) -> bool {
        self.has_all
            || self
                .bits
                .get(slot.index() / 64)
                .is_some_and(|word| word >> (slot.index() % 64) & 1 == 1)
    }

    fn add(&mut self, slot: Slot) {
        self.bits.resize(SLOT_COUNT / 64, 0);
        self.bits[slot.index() / 64] |= 1 << (slot.index() % 64);
        self.new.push(slot);
    }

    pub(crate) fn take_new(&mut self) -> Option<Vec<Slot>> {
        let new = std::mem::take(&mut self.new);
        (std::mem::replace(&mut self.are_all_held, self.has_all) == self.has_all).then_some(new)
    }
}

/// Whether a script holds the permit to use undeclared keys, and who releases it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    None,
    /// The script has taken the permit, and releases it when it ends.
    Own,
    /// The script's caller holds the permit.
    Given,
}

/// The keys whose values are on a scratch store, or that are known not to exist.
#[derive(Default)]
pub struct OnScratch {
    keys: HashMap<Database, HashSet<Box<[u8]>>>,
    /// Whether the slots of all lanes are locked for the script.
    pub has_all_slots: bool,
    /// Whether some keys were fetched as stubs, that is, without their values, which are cold and have stayed on disk.
    pub has_stubs: bool,
}

impl OnScratch {
    pub fn contains(&self, database: Database, key: &[u8]) -> bool {
        self.keys.get(&database).is_some_and(|keys| keys.contains(key))
    }

    pub fn add(&mut self, (database, key): DatabaseKey) {
        self.keys.entry(database).or_default().insert(key);
    }

    pub fn len(&self) -> usize {
        self.keys.values().map(HashSet::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes and returns all keys.
    pub fn take(&mut self) -> impl Iterator<Item = DatabaseKey> + use<> {
        let keys = std::mem::take(&mut self.keys).into_iter();
        keys.flat_map(|(database, keys)| keys.into_iter().map(move |key| (database, key)))
    }

    pub fn iter(&self) -> impl Iterator<Item = (Database, &[u8])> {
        self.keys
            .iter()
            .flat_map(|(database, keys)| keys.iter().map(move |key| (*database, &**key)))
    }
}

impl Run<'_> {
    /// Ensures that a command whose keys may be undeclared can run now.
    ///
    /// # Errors
    /// `CommandError::Offload` if the command must wait. `RunState::heavy` then says what it needs.
    #[cold]
    pub(crate) fn acquire_keys(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
    ) -> Result<(), CommandError> {
        let words = args.from(0);
        let everything = spec.is_on_databases()
            || spec.formed_keys(words.len(), |index| words[index]) == FormedKeys::Any;
        let wants = match self.state.scope.place {
            _ if matches!(spec.run, Runs::Serve(_)) => None, // PUBLISH needs no keys.
            StoreKind::Lane => self.needs_on_lane(spec, args, everything),
            StoreKind::Scratch => self.needs_on_scratch(spec, args, everything),
        };
        if wants.is_some() || spec.may_replicate() || spec.access == Access::Write {
            self.claim_permit(spec, args)?;
        }
        wants.map_or(Ok(()), |needs| self.wait_for(needs, spec, args))
    }

    /// Takes the permit if the script does not have it yet.
    fn claim_permit(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
    ) -> Result<(), CommandError> {
        if self.state.permission == Permission::None {
            if !self.slot_access.take_permit() {
                return self.wait_for(Needs::Permit, spec, args);
            }
            self.state.permission = Permission::Own;
        }
        Ok(())
    }

    /// Saves the command as pending and returns `CommandError::Offload`, which pauses the script until `needs` is met.
    pub(crate) fn wait_for(
        &mut self,
        mut needs: Needs,
        spec: &'static CommandSpec,
        args: Args<'_>,
    ) -> Result<(), CommandError> {
        if let Needs::Keys(keys) = &mut needs {
            // Each key appears once, because a value can be checked out only once.
            keys.sort_unstable();
            keys.dedup();
        }
        let args = args.from(0).iter().map(|arg| bytes::Bytes::copy_from_slice(arg)).collect();
        let database = self.state.database;
        self.state.heavy = Some(HeavyCall { spec, database, args, needs });
        Err(CommandError::Offload)
    }

    /// Returns the command's keys with their databases.
    pub(crate) fn keys_of(&self, spec: &CommandSpec, args: Args<'_>) -> Vec<DatabaseKey> {
        let mut keys = Vec::new();
        let (selected, databases) = (self.state.database, self.limits.databases);
        spec.visit_keys(args, selected, databases, &mut |database, key| {
            keys.push((database, key.into()));
        });
        keys
    }

    /// Returns what a command needs if the lane's own unlocked slots are not enough. Adds the undeclared slots that it
    /// can use to `KeyScope::touched`, so that they are locked if the script pauses.
    fn needs_on_lane(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
        everything: bool,
    ) -> Option<Needs> {
        let scope = &mut self.state.scope;
        if everything {
            scope.touched.has_all |= scope.alone && self.slot_access.is_all_free();
            return if scope.touched.has_all { None } else { Some(Needs::Everything) };
        }
        for index in spec.keys_of(args) {
            let slot = Slot::of(&args[index]);
            if !scope.touched.contains(slot) && scope.slots.binary_search(&slot).is_err() {
                if !self.slot_access.is_free(slot) {
                    return Some(Needs::Keys(self.keys_of(spec, args)));
                }
                scope.touched.add(slot);
            }
        }
        None
    }

    /// Remembers the reply to a SCAN or KEYS that has run on the lanes, so that the listed keys can be prefetched.
    pub(crate) fn note_listing(&mut self, call: &HeavyCall, reply: &Tape) {
        if matches!(call.spec.merge, Merge::Cursor | Merge::BroadcastJoin) {
            self.state.listing = Some(Box::new(Listing::new(call.database, reply)));
        }
    }

    /// Returns what a command needs before it can run on the scratch store, including keys that are worth prefetching.
    /// If the command can run directly on the lanes' stores instead, sets `direct_call` and returns `None`.
    fn needs_on_scratch(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
        everything: bool,
    ) -> Option<Needs> {
        let on_scratch =
            self.on_scratch.expect("a script with undeclared keys knows its scratch store");
        self.direct_call = None;
        if spec.is_on_databases() || (everything && !on_scratch.has_all_slots) {
            return Some(Needs::Everything);
        }
        let mut has_all = true;
        spec.visit_keys(args, self.state.database, self.limits.databases, &mut |database, key| {
            has_all = has_all && on_scratch.contains(database, key);
        });
        if has_all
            && !(on_scratch.has_stubs && uses_stub(self.store, spec, args, self.state.database))
        {
            return None;
        }
        self.direct_call = self.plan_direct_call(spec, args, on_scratch);
        if self.direct_call.is_some() {
            return None;
        }
        let mut keys = self.keys_of(spec, args);
        if let (Some(listing), Some(last)) = (&mut self.state.listing, keys.last()) {
            keys.extend(listing.keys_after(last));
        }
        Some(Needs::Keys(keys))
    }
}
