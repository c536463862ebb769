//! Decides whether a command reads so many compressed values that it has to be offloaded, before its handler runs.

use ringlane_base::Database;
use ringlane_store::Store;

use crate::cold::{ValueUse, value_use};
use crate::{Args, CommandSpec, HandlerLimits, Keys, Merge};

/// The store's units of work that take as long as one element of `HandlerLimits::claim`.
pub(crate) const UNITS_PER_ELEMENT: usize = 2;

/// A command with one key is never offloaded for this reason, because a long value has been decompressed before it runs.
#[inline(always)]
pub fn decompresses_much(
    store: &Store,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
    limits: HandlerLimits,
) -> bool {
    args.len() > 2
        && store.has_had_dictionaries()
        && spec.keys != Keys::First
        && exceeds_limit(store, spec, args, database, limits)
}

#[inline(never)]
fn exceeds_limit(
    store: &Store,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
    limits: HandlerLimits,
) -> bool {
    let mut units = 0;
    (spec.merge == Merge::Ordered || spec.may_be_given_much())
        && value_use(spec, args) == ValueUse::Bytes
        && spec.keys_of(args).any(|index| {
            units += store.decompression_units(&store.key(database, &args[index]));
            limits.claim(units / UNITS_PER_ELEMENT).is_err()
        })
}
