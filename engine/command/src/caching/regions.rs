//! Refuses the writes that the class options `home` and `regions sum` do not allow.

use ringlane_base::number::parse_integer;
use ringlane_store::regions::RegionMode;
use ringlane_store::{Class, Key, Store};

use crate::{Args, CommandError, CommandSpec, Flags};

pub const NOT_A_COUNTER: CommandError = CommandError::Fixed(
    "ERR the class of this key has regions sum, so the key can only hold a 64-bit integer",
);

/// Whether `check_regions` may refuse a write in this class.
#[inline]
pub fn restricts_writes(class: &Class) -> bool {
    class.regions == RegionMode::Sum || class.home.is_some()
}

/// Checks a command's write of the key at `position`, which belongs to this class.
pub fn check_regions(
    store: &Store,
    class: &Class,
    spec: &CommandSpec,
    args: Args<'_>,
    position: usize,
) -> Result<(), CommandError> {
    if spec.flags.contains(Flags::UNCLASSED) {
        return Ok(());
    }
    if let Some(home) = store.foreign_home(class) {
        return Err(wrong_region(store, class, home));
    }
    if class.regions != RegionMode::Sum || spec.flags.contains(Flags::KEEPS_INTEGERS) {
        return Ok(());
    }
    if !spec.flags.intersects(Flags::SETS_NEXT | Flags::SETS_LAST) {
        return Err(CommandError::Text(format!(
            "ERR the class {} has regions sum, so {} cannot change its keys: use INCRBY, SET or DEL",
            class.name(),
            spec.name.to_ascii_uppercase().replace('|', " ")
        )));
    }
    let value =
        args.get(if spec.flags.contains(Flags::SETS_NEXT) { position + 1 } else { args.len() - 1 });
    if value.is_some_and(|it| parse_integer(it).is_none()) { Err(NOT_A_COUNTER) } else { Ok(()) }
}

/// Checks that a lock or a rate limit, which any region may write, does not replace a value that only another region
/// may write (the class option `home`).
pub fn check_unclassed(store: &Store, key: &Key<'_>) -> Result<(), CommandError> {
    if let Some((_, class)) = store.classes().find(key.bytes)
        && let Some(home) = store.foreign_home(class)
        && store.holds_shared_value(key)
    {
        return Err(wrong_region(store, class, home));
    }
    Ok(())
}

/// Refuses to rename, move or copy a non-integer from `from` to `to` if the class of `to` has `regions sum`.
pub fn check_carried(store: &mut Store, from: &Key<'_>, to: &Key<'_>) -> Result<(), CommandError> {
    if store.is_counter(to.bytes) && store.peek(from).is_some_and(|it| it.integer().is_none()) {
        return Err(NOT_A_COUNTER);
    }
    Ok(())
}

/// Builds a WRONGREGION error. The home region's name and address come first, so that a client can redirect.
#[cold]
fn wrong_region(store: &Store, class: &Class, home: &str) -> CommandError {
    let (address, remark) = store
        .region_address(home)
        .map_or(("-", ", to which this region has no link"), |it| (it, ""));
    CommandError::Text(format!(
        "WRONGREGION {home} {address} The class {} takes writes only in its home region{remark}.",
        class.name()
    ))
}
