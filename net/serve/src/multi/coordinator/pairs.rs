//! This module lets a coordinated MSET do without the scratch store. It reads nothing, so its key-value pairs travel in
//! the messages that unlock its keys, and each lane writes its own. Whatever could refuse the command is checked before
//! the first lane is asked.

use ringlane_command::{Args, CommandSpec};
use ringlane_hooks::rule::{self, Rule};
use ringlane_message::slots::keys::KeyList;
use ringlane_store::{AccessOptions, Expiry, KEY_BYTES_MAX, NoticeClasses, Store, WriteContext};

/// Whether the lanes may write the pairs of this command themselves. Otherwise its handler runs on the scratch store,
/// where it refuses a key that is too long, and emits notifications in the order of the keys and before the reply.
pub(super) fn can_travel(spec: &CommandSpec, args: Args<'_>, store: &Store) -> bool {
    spec.overwrites_pairs()
        && !store.is_noticed(NoticeClasses::STRING | NoticeClasses::NEW)
        && args.from(1).iter().step_by(2).all(|key| key.len() <= KEY_BYTES_MAX)
}

/// Writes this lane's pairs of an MSET. The client has already been answered, so they are written even if they exceed
/// the memory limit.
pub(super) fn write(store: &mut Store, keys: &KeyList, access_options: AccessOptions) {
    let is_admitted = rule::holds(Rule::ReleaseIsNeverRefused);
    store.with_context(WriteContext { access_options, is_admitted, ..store.context() }, |store| {
        for (key, value) in keys.pairs() {
            let is_written = store.set(&key, value, Expiry::Never).is_ok();
            assert!(is_written || !is_admitted, "the system is out of memory for a slab cell");
            store.queue_for_origin(&key, Some(value));
        }
    });
}
