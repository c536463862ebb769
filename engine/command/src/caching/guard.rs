//! Refuses the writes that the class of a key does not allow, before their handlers run.

use ringlane_base::Database;
use ringlane_store::{
    ClassSet, ClassUses, DATABASES_MAX, Holder, Key, LeaseTerms, Lookup, OUTBOX_PREFIX, Store,
    WriteMode,
};

use super::leases::origin_error;
use super::regions::{check_regions, restricts_writes};
use crate::{Access, Args, CommandError, CommandSpec, Flags, Keys};

const OUTBOX_IS_READ_ONLY: CommandError =
    CommandError::Fixed("ERR the key holds writes that wait for an origin, and is read-only");

/// Checks that the classes of a command's keys allow its writes.
///
/// # Errors
/// Fails if the command would bypass a key's origin, write outside the key's home region, or store a non-integer in a
/// class of counters. Also fails if a key has no URL at the origin, or its class has no memory left. A command that has
/// already been accepted as a whole (`Store::set_admitted`) is never refused.
#[inline(always)]
pub fn check_write(
    store: &Store,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
) -> Result<(), CommandError> {
    check_write_across_lanes(store, ClassSet(0), spec, args, database)
}

/// Like `check_write`, for a command that also writes on other lanes. `full_elsewhere` holds the classes that have no
/// memory left on those lanes.
///
/// # Errors
/// As for `check_write`.
#[inline(always)]
pub fn check_write_across_lanes(
    store: &Store,
    full_elsewhere: ClassSet,
    spec: &CommandSpec,
    args: Args<'_>,
    database: Database,
) -> Result<(), CommandError> {
    if may_refuse(store, spec) && !is_unrestricted(store, spec, args) {
        return check_keys(store, full_elsewhere, spec, args, database);
    }
    Ok(())
}

/// Whether some class could make `check_write` refuse this command.
#[inline(always)]
pub fn may_refuse(store: &Store, spec: &CommandSpec) -> bool {
    store
        .classes()
        .uses(ClassUses::ORIGIN_WRITES | ClassUses::SHARES | ClassUses::SUMS | ClassUses::HOME)
        && spec.access == Access::Write
}

/// Returns true if no class can refuse the command. This fast check saves most commands from iterating over their keys.
#[inline]
fn is_unrestricted(store: &Store, spec: &CommandSpec, args: Args<'_>) -> bool {
    spec.keys == Keys::First
        && !store.classes().uses(ClassUses::ORIGIN_WRITES | ClassUses::SHARES)
        && !store.classes().find(&args[1]).is_some_and(|(_, class)| restricts_writes(class))
}

#[inline(never)]
fn check_keys(
    store: &Store,
    full_elsewhere: ClassSet,
    spec: &CommandSpec,
    args: Args<'_>,
    selected: Database,
) -> Result<(), CommandError> {
    if spec.runs_script() || spec.flags.contains(Flags::INVALIDATES) || store.is_admitted() {
        return Ok(());
    }
    let full = ClassSet(store.write_policy().full_classes.0 | full_elsewhere.0);
    for (number, index) in spec.keys_of(args).enumerate() {
        if spec.writes_key(number) {
            check_key(
                store,
                full,
                spec,
                spec.key_database(args, index, selected, DATABASES_MAX),
                args,
                index,
            )?;
        }
    }
    let target = spec
        .second_database
        .filter(|_| spec.keys == Keys::First)
        .and_then(|read| read(args, DATABASES_MAX));
    target.map_or(Ok(()), |database| check_key(store, full, spec, database, args, 1))
}

fn check_key(
    store: &Store,
    full: ClassSet,
    spec: &CommandSpec,
    database: Database,
    args: Args<'_>,
    position: usize,
) -> Result<(), CommandError> {
    let key = &args[position];
    if database == Database(0) && key.starts_with(OUTBOX_PREFIX) {
        return Err(OUTBOX_IS_READ_ONLY);
    }
    let Some((index, class)) = store.classes().find(key) else {
        return Ok(());
    };
    check_regions(store, class, spec, args, position)?;
    let has_outbox = class.write != WriteMode::No && database == Database(0);
    if has_outbox && !spec.flags.intersects(Flags::REACHES_ORIGIN | Flags::CACHE_ONLY) {
        return Err(CommandError::Text(format!(
            "ERR the class {} writes to an origin, so {} cannot change its keys: use SET or DEL",
            class.name(),
            spec.name.to_ascii_uppercase().replace('|', " ")
        )));
    }
    if has_outbox && store.serves_importer() {
        return Err(CommandError::Text(format!(
            "ERR the class {} writes to an origin, so an import cannot change its keys",
            class.name()
        )));
    }
    let reaches_origin = has_outbox && spec.flags.contains(Flags::REACHES_ORIGIN);
    if reaches_origin {
        store.write_policy().check_url(class, key).map_err(|reason| origin_error(&reason))?;
    }
    let needs_memory = spec.flags.contains(Flags::DENYOOM) || reaches_origin;
    if needs_memory && !spec.flags.contains(Flags::UNCLASSED) && full.has(index) {
        let limit = match (has_outbox, class.is_kept && class.share_percent > 0) {
            (true, true) => "its share of maxmemory, or outbox-max",
            (true, false) => "outbox-max",
            (false, true) => "its share of maxmemory",
            (false, false) => return Ok(()),
        };
        return Err(CommandError::Text(format!(
            "OOM the class {} has reached {limit}",
            class.name()
        )));
    }
    Ok(())
}

/// Checks that a conditional write, such as SET NX, may go ahead after the cached state has met its condition.
///
/// # Errors
/// Fails if the key is not cached but may have a value at its origin, which the write would overwrite.
#[inline]
pub(crate) fn check_condition(store: &mut Store, key: &Key<'_>) -> Result<(), CommandError> {
    let terms = LeaseTerms { holder: Holder::Origin, lease_ms: 0, stale_ms: 0, only_looks: true };
    if store.classes().write_mode(key.database, key.bytes) == WriteMode::No
        || store.peek_shape(key).is_some()
        || store.lease(key, terms) == Lookup::Absent
    {
        return Ok(());
    }
    Err(CommandError::Fixed(
        "ERR the key is not cached, and its origin may have a value: GET it before a conditional write, \
         and raise the class's absent-ttl if more time passes between the two",
    ))
}
