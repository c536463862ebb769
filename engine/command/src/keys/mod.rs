//! Implements the commands that test, delete, rename and copy keys of any type. Expiry is in `expiry`.

pub mod expiry;
pub mod keyspace;
pub mod object;
pub mod rows;
pub mod sort;

use ringlane_base::Database;
use ringlane_store::{Key, NoticeClasses, Removal};

use crate::caching::regions::check_carried;
use crate::parse::{self, is};
use crate::{Args, CommandError, Context};

/// Deletes a key, and queues the deletion for its origin if its class writes to one. Returns whether the key existed.
#[inline]
pub(crate) fn delete(context: &mut Context<'_>, key: &Key<'_>) -> bool {
    let removed = context.store.remove(key, Removal::Deleted);
    context.store.queue_for_origin(key, None);
    if removed {
        context.notify(NoticeClasses::GENERIC, "del", key);
    }
    removed
}

/// Implements `DEL` and `UNLINK`. It is called once per key.
pub fn del_one(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let removed = delete(context, &key);
    context.reply.integer(i64::from(removed));
    Ok(())
}

/// Implements `EXISTS`. It is called once per key.
pub fn exists_one(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let found = context.store.contains(&key) && !context.store.is_leased_to(&key, context.client);
    context.reply.integer(i64::from(found));
    Ok(())
}

/// Implements `TOUCH`. It is called once per key.
pub fn touch_one(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    let found = context.store.touch(&key);
    context.store.looked_up(&key, found);
    context.reply.integer(i64::from(found));
    Ok(())
}

/// `TYPE key`
pub fn type_of(context: &mut Context<'_>) -> Result<(), CommandError> {
    let key = context.key(1);
    // `object` does not mark the key as used. As in Redis, TYPE does not count as an access.
    let object = context.store.object(&key);
    context.store.looked_up(&key, object.is_some());
    let name = object.map_or("none", |object| object.type_name.name());
    context.reply.simple(name);
    Ok(())
}

/// `RENAME key newkey`
pub fn rename(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (from, to) = (context.key(1), context.new_key(2)?);
    context.store.expiry(&from).ok_or(CommandError::NoSuchKey)?;
    if from.bytes != to.bytes {
        check_carried(context.store, &from, &to)?;
        context.store.rename(&from, &to)?;
        context.notify(NoticeClasses::GENERIC, "rename_from", &from);
        context.notify(NoticeClasses::GENERIC, "rename_to", &to);
    }
    context.reply.simple("OK");
    Ok(())
}

/// `RENAMENX key newkey`
pub fn renamenx(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (from, to) = (context.key(1), context.new_key(2)?);
    context.store.expiry(&from).ok_or(CommandError::NoSuchKey)?;
    let free = from.bytes != to.bytes && context.store.peek_shape(&to).is_none();
    if free {
        check_carried(context.store, &from, &to)?;
        context.store.rename(&from, &to)?;
        context.notify(NoticeClasses::GENERIC, "rename_from", &from);
        context.notify(NoticeClasses::GENERIC, "rename_to", &to);
    }
    context.reply.integer(i64::from(free));
    Ok(())
}

/// Returns the destination database of MOVE, if it is valid.
pub fn move_database(args: Args<'_>, databases: u8) -> Option<Database> {
    parse::database(&args[2], databases).ok()
}

/// `MOVE key db`
pub fn move_key(context: &mut Context<'_>) -> Result<(), CommandError> {
    let database = parse::database(&context.args[2], context.limits.databases)?;
    if database == context.database {
        return Err(CommandError::SameObject);
    }
    let from = context.key(1);
    let to = Key { database, ..from };
    check_carried(context.store, &from, &to)?;
    let moved = context.store.peek_shape(&to).is_none() && context.store.rename(&from, &to)?;
    if moved {
        context.notify(NoticeClasses::GENERIC, "move_from", &from);
        context.notify(NoticeClasses::GENERIC, "move_to", &to);
    }
    context.reply.integer(i64::from(moved));
    Ok(())
}

/// Parses the options of COPY. Returns the destination database, and whether REPLACE was given.
fn copy_options(args: Args<'_>, databases: u8) -> Result<(Option<Database>, bool), CommandError> {
    let mut database = None;
    let mut replace = false;
    let mut rest = args.from(3).iter();
    while let Some(option) = rest.next() {
        if is(option, "replace") {
            replace = true;
        } else if is(option, "db") {
            let number = rest.next().ok_or(CommandError::Syntax)?;
            database = Some(parse::database(number, databases)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok((database, replace))
}

/// Returns the database of COPY's `DB` option, if all options are valid.
pub fn copy_database(args: Args<'_>, databases: u8) -> Option<Database> {
    copy_options(args, databases).ok()?.0
}

/// `COPY source destination [DB number] [REPLACE]`
pub fn copy(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (database, replace) = copy_options(context.args, context.limits.databases)?;
    let database = database.unwrap_or(context.database);
    let from = context.key(1);
    let to = Key { database, ..context.new_key(2)? };
    if from.bytes == to.bytes && from.database == to.database {
        return Err(CommandError::SameObject);
    }
    let exported = context.store.export(&from);
    context.store.looked_up(&from, exported.is_some());
    let copied = match exported {
        Some(exported) if replace || context.store.peek_shape(&to).is_none() => {
            check_carried(context.store, &from, &to)?;
            let (elements, bytes) = exported.value.shared();
            context.limits.claim_of(elements, elements, bytes)?;
            drop(exported);
            context.store.count_hit_if_cold(&from);
            context.store.copy(&from, &to)?;
            context.notify(NoticeClasses::GENERIC, "copy_to", &to);
            true
        }
        Some(_) | None => false,
    };
    context.reply.integer(i64::from(copied));
    Ok(())
}

/// Implements `RANDOMKEY` for this lane's store.
pub fn random(context: &mut Context<'_>) -> Result<(), CommandError> {
    match context.store.random_key(context.database).filter(|_| !context.store.is_passive()) {
        Some(key) => context.reply.bulk(&key),
        None => context.reply.null(),
    }
    Ok(())
}
