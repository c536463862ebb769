//! This file says what the classes of its keys mean for the route and the consistency level of a command, and which
//! writes wait for earlier reads.

use ringlane_base::{Database, Shard, ShardSet, Slot};
use ringlane_cluster_copies::Level;
use ringlane_command::{Args, CommandSpec, Flags, Keys, Run, ServeCommand, table};
use ringlane_store::{Class, ClassUses, Classes, Consistency, WriteMode};

fn classes_of<'a>(
    classes: &'a Classes,
    spec: &CommandSpec,
    args: Args<'a>,
) -> impl Iterator<Item = &'a Class> {
    spec.keys_of(args).filter_map(move |index| Some(classes.find(&args[index])?.1))
}

/// The highest level that a class of the command's keys asks for.
#[inline]
pub fn class_level(classes: &Classes, spec: &CommandSpec, args: Args<'_>) -> Level {
    if !classes.uses(ClassUses::CONSISTENCY)
        || spec.flags.contains(Flags::UNCLASSED)
        || matches!(spec.run, Run::Serve(_))
    {
        return Level::Async;
    }
    match classes_of(classes, spec, args).map(|class| class.consistency).max().unwrap_or_default() {
        Consistency::Async => Level::Async,
        Consistency::Quorum => Level::Quorum,
        Consistency::Strong => Level::Strong,
    }
}

/// Whether the command's reply waits until an origin has its write.
#[inline]
pub fn writes_through(
    classes: &Classes,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
) -> bool {
    classes.uses(ClassUses::WRITE_THROUGH)
        && spec.flags.contains(Flags::REACHES_ORIGIN)
        && database == Database(0)
        && classes_of(classes, spec, args).any(|class| class.write == WriteMode::Through)
}

/// Whether a command of several keys runs as one request for each, because each may have to wait.
#[inline]
pub fn is_scattered(
    classes: &Classes,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
) -> bool {
    let loads = || {
        classes.uses(ClassUses::LOADS)
            && spec.flags.contains(Flags::AWAITS_FILL)
            && classes_of(classes, spec, args).any(|class| class.origin.is_some())
    };
    !matches!(spec.keys, Keys::None | Keys::First)
        && (spec.flags.contains(Flags::INVALIDATES)
            || loads()
            || writes_through(classes, spec, args, database))
}

/// Whether the command is GET or MGET, which a class may make wait.
#[inline]
pub fn is_plain_read(spec: &CommandSpec) -> bool {
    spec.flags.contains(Flags::AWAITS_FILL) && !spec.flags.contains(Flags::NO_MULTI)
}

/// Whether the command is GET.
#[inline]
pub fn may_take_lease(spec: &CommandSpec) -> bool {
    is_plain_read(spec) && spec.keys == Keys::First
}

/// The bit of a slot in the masks of a connection.
#[inline]
pub fn bit_of(slot: Slot) -> u64 {
    1 << (slot.index() % 64)
}

/// A connection's reads that may run again after its later commands, since it was last owed no reply.
#[derive(Default)]
pub struct LateReads {
    /// A bit for each slot, modulo 64, in which one may wait for an origin.
    loading: u64,
    /// The shards in which one waits for replicas, and is repeated after a failover.
    unconfirmed: Option<Box<ShardSet>>,
}

impl LateReads {
    /// Notes a read at the level `quorum` or `strong` in the layout `spread`.
    pub fn note_unconfirmed(&mut self, spec: &CommandSpec, args: Args<'_>) {
        self.unconfirmed.get_or_insert_default().extend(shards_of(spec, args));
    }

    #[inline]
    pub fn has_unconfirmed(&self) -> bool {
        self.unconfirmed.is_some()
    }

    #[inline(never)]
    fn changes_unconfirmed(&mut self, spec: &CommandSpec, args: Args<'_>, is_owed: bool) -> bool {
        self.unconfirmed.take_if(|_| !is_owed);
        let Some(shards) = &self.unconfirmed else { return false };
        let (spec, args) = if matches!(spec.run, Run::Serve(ServeCommand::With)) {
            let Ok(inner) = table::resolve(args.from(2)) else { return false };
            (inner, Args::new(args.from(2), args.blobs()))
        } else {
            (spec, args)
        };
        spec.may_replicate() && shards_of(spec, args).any(|shard| shards.has(shard))
    }
}

fn shards_of(spec: &CommandSpec, args: Args<'_>) -> impl Iterator<Item = Shard> {
    spec.keys_of(args).map(move |index| Shard::of(Slot::of(&args[index])))
}

/// Whether a write must wait for the replies that its connection `is_owed`, because an earlier read could see it. A read
/// that may wait for an origin is noted.
#[inline]
pub fn overtakes_read(
    classes: &Classes,
    spec: &CommandSpec,
    args: Args<'_>,
    reads: &mut LateReads,
    is_owed: bool,
) -> bool {
    if reads.has_unconfirmed() && reads.changes_unconfirmed(spec, args, is_owed) {
        return true;
    }
    let loading_slots = &mut reads.loading;
    if !classes.uses(ClassUses::LOADS) {
        return false;
    }
    if !is_owed {
        *loading_slots = 0;
    }
    let keys = spec.keys_of(args).map(|index| &args[index]);
    let mut bits = keys
        .filter(|key| classes.find(key).is_some_and(|it| it.1.origin.is_some()))
        .map(|key| bit_of(Slot::of(key)));
    if is_plain_read(spec) {
        bits.for_each(|bit| *loading_slots |= bit);
        return false;
    }
    *loading_slots != 0
        && (spec.may_replicate() || spec.runs_script())
        && bits.any(|bit| *loading_slots & bit != 0)
}

/// Whether no replica may answer a read of this key.
#[inline]
pub fn needs_primary(classes: &Classes, key: &[u8]) -> bool {
    classes.find(key).is_some_and(|(_, class)| class.needs_primary())
}
