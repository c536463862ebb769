//! Decides whether a command reads so many compressed values that it has to be offloaded, before its handler runs.

use ringlane_base::Database;
use ringlane_store::Store;

use crate::cold::{ValueUse, value_use};
use crate::{Args, CommandSpec, HandlerLimits, Keys, Merge};

/// The number of `Store::decompression_units` that count as one element towards the offload threshold.
pub(crate) const UNITS_PER_ELEMENT: usize = 2;

/// Whether decompressing the command's values would exceed the offload threshold. This is never true of a single-key
/// command, because a long value is decompressed before the command runs.
#[inline(always)]
pub fn exceeds_decompression_limit(
    store: &Store,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
    limits: HandlerLimits,
) -> bool {
    args.len() > 2
        && store.compression().has_had_dictionaries()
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
    (spec.merge == Merge::Ordered || spec.may_offload_for_arguments())
        && value_use(spec, args) == ValueUse::Bytes
        && spec.keys_of(args).any(|index| {
            units += store.decompression_units(&store.key(database, &args[index]));
            limits.claim(units / UNITS_PER_ELEMENT).is_err()
        })
}
