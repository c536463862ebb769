//! Runs a command that a script with undeclared keys calls directly on the stores of the lanes that own its keys. Such
//! a direct call saves fetching the keys to the script's scratch store.

use ringlane_base::Slot;
use ringlane_command::spec::Handler;
use ringlane_command::{Args, CommandError, CommandSpec, Keys, Merge, Reply, RoutedKey};
use ringlane_store::Store;

use crate::run::{Handling, Run};
use crate::tape::{Item, Tape};
use crate::undeclared_keys::{Needs, OnScratch};

/// Access to the stores of the node's lanes, which a script that holds the permit gets for one time slice.
pub trait LaneStores {
    /// Locks a slot for the script. Returns false if the slot or its store is not available now.
    fn hold(&mut self, slot: Slot) -> bool;

    /// Returns the store of a slot for which `hold` has returned true.
    fn store_of(&mut self, slot: Slot) -> &mut Store;
}

/// The store or stores on which a command that a script calls runs directly.
#[derive(Clone, Copy)]
pub enum DirectCall {
    /// The call runs on the store of this slot, which has all its keys.
    Whole(Slot),
    /// The call runs once for each key, on the store that has the key.
    ByKey,
}

impl Run<'_> {
    /// Decides whether a command can run directly on the lanes' stores, and locks its slots for that. Returns `None` if
    /// it has to run on the scratch store.
    pub(crate) fn plan_direct_call(
        &mut self,
        spec: &CommandSpec,
        args: Args<'_>,
        on_scratch: &OnScratch,
    ) -> Option<DirectCall> {
        let (stores, selected, limits) =
            (self.lane_stores.as_mut()?, self.state.database, self.limits);
        if spec.formed_keys.is_some()
            || on_scratch.has_stubs
            || spec.has_large_arguments(args, limits)
        {
            return None;
        }
        if spec.merge.is_by_key() {
            let mut others = args.from(1).iter().filter(|key| !on_scratch.contains(selected, key));
            let fits = spec.keys == Keys::All && args.len() <= limits.elements_at_once_max;
            return (fits && others.all(|key| stores.hold(Slot::of(key))))
                .then_some(DirectCall::ByKey);
        }
        let (mut first, mut fits) = (None, true);
        spec.visit_keys(args, selected, limits.databases, &mut |database, key| {
            let slot = Slot::of(key);
            fits &= *first.get_or_insert(slot) == slot && !on_scratch.contains(database, key);
        });
        first.filter(|slot| fits && stores.hold(*slot)).map(DirectCall::Whole)
    }

    pub(crate) fn call_directly(
        &mut self,
        call: DirectCall,
        spec: &'static CommandSpec,
        handler: Handler,
        args: Args<'_>,
        routed: Option<RoutedKey>,
        reply: &mut Tape,
    ) -> Result<(), CommandError> {
        let (database, limits) = (self.state.database, self.limits);
        let (stores, on_scratch) =
            self.lane_stores.as_mut().zip(self.on_scratch).expect("the call was planned");
        if let DirectCall::Whole(slot) = call {
            let store = stores.store_of(slot);
            let reads = store.reads();
            let outcome = handler(
                &mut Handling { store, database, limits, lookups: None }
                    .context(args, routed, reply),
            );
            if outcome != Err(CommandError::Offload) {
                return outcome;
            }
            // The command needs a helper thread, which takes its values from the scratch store, so fetch the keys
            // there. Undo the hits and misses of this attempt, because the command runs again.
            store.set_reads(reads);
            return self.wait_for(Needs::Keys(self.keys_of(spec, args)), spec, args);
        }
        let (keys, mut sum) = (args.from(1), 0);
        if spec.merge == Merge::Ordered {
            reply.array(keys.len());
        }
        for key in keys {
            let store = if on_scratch.contains(database, key) {
                &mut *self.store
            } else {
                stores.store_of(Slot::of(key))
            };
            let mut handling =
                Handling { store, database, limits: limits.unbounded(), lookups: None };
            handler(&mut handling.context(Args::new(&[&args[0], key], &[]), None, reply))?;
            if spec.merge == Merge::Sum
                && let Some(Item::Integer(count)) = reply.items.pop()
            {
                sum += count;
            }
        }
        if spec.merge == Merge::Sum {
            reply.integer(sum);
        }
        Ok(())
    }
}
