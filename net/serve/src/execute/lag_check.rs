//! This module parks the connections that write to a shard whose replicas lag.

use ringlane_base::{Shard, ShardSet, Slot};
use ringlane_command::{CommandSpec, Flags, Run, ServeCommand, table};

use crate::clients::connection::Connection;
use crate::clients::parked::{Parked, Wait};
use crate::execute::call::{Admission, Call};
use crate::execute::disk_checks::park_write;

/// With more arguments or queued writes than this, a command waits without a look at its keys.
const CHECKED_MAX: usize = 256;

#[cold]
pub(super) fn park_for_lag(
    parked: &mut Parked,
    connection: &mut Connection,
    call: &Call<'_>,
    shards: &ShardSet,
) -> Admission {
    let Call { spec, args, .. } = *call;
    let is_affected = match &connection.transaction {
        Some(transaction) if spec.flags.contains(Flags::RUNS_QUEUED) => {
            let mut writes = transaction.writing().enumerate();
            writes.any(|(count, (spec, words))| {
                count >= CHECKED_MAX || may_touch(spec, &words, shards)
            })
        }
        _ if matches!(spec.run, Run::Serve(ServeCommand::With)) => {
            table::resolve(args.from(2)).is_ok_and(|inner| may_touch(inner, args.from(2), shards))
        }
        _ => may_touch(spec, args.from(0), shards),
    };
    if is_affected { park_write(parked, connection, spec, Wait::Lag) } else { Ok(()) }
}

/// A command without keys, such as FLUSHALL, may write to any shard.
fn may_touch(spec: &CommandSpec, words: &[&[u8]], shards: &ShardSet) -> bool {
    let mut keys = spec.key_positions(words.len(), |index| words[index]).peekable();
    words.len() > CHECKED_MAX
        || keys.peek().is_none()
        || keys.any(|at| shards.has(Shard::of(Slot::of(words[at]))))
}
