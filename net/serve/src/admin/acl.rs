//! This module implements ACL. The subcommands that change users or use the ACL file are in `acl_changes.rs`.

use std::sync::Arc;

use ringlane_access::{LogEntry, SelectorDescription, User};
use ringlane_command::{Args, CommandError, Reply, introspect, parse, table};
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_session::reply::{RespReply, quoted};

use crate::admin::acl_changes;
use crate::execute::served::{Served, Subcommand, done, ok, session};
use crate::lane::state::LaneState;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("cat", cat),
    ("deluser", acl_changes::delete_users),
    ("dryrun", dry_run),
    ("genpass", generate_password),
    ("getuser", get_user),
    ("list", |state, id, _| list(state, id, User::line)),
    ("load", acl_changes::load),
    ("log", log),
    ("save", acl_changes::save),
    ("setuser", acl_changes::set_user),
    ("users", |state, id, _| list(state, id, |user| user.name().to_vec())),
    ("whoami", |state, id, _| {
        let name = session(state, id).user_name().to_vec();
        done(state, id, |reply| reply.bulk(&name))
    }),
];

const PASSWORD_BITS_DEFAULT: i64 = 256;
const PASSWORD_BITS_MAX: i64 = 4096;
const LOG_ENTRIES_DEFAULT: usize = 10;

/// The categories, in Redis's order.
const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// `ACL CAT [category]`
fn cat(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let names: Vec<&'static str> = match args.from(2) {
        [] => CATEGORIES.to_vec(),
        [category] => {
            let category = CATEGORIES.iter().find(|name| parse::is(category, name));
            let category = category.ok_or_else(|| {
                let category = quoted(&args[2]);
                CommandError::Text(format!("ERR Unknown category '{category}'"))
            })?;
            table::enabled_with_subcommands()
                .filter(|row| {
                    introspect::category_names(row).iter().any(|it| it[1..] == **category)
                })
                .map(|row| row.name)
                .collect()
        }
        _ => return Err(too_many_arguments(args)),
    };
    done(state, id, |reply| {
        reply.array(names.len());
        for name in names {
            reply.bulk(name.as_bytes());
        }
    })
}

/// `ACL GETUSER username`
fn get_user(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let user = state.config.live.users.get(&args[2]).map(|user| user.describe());
    done(state, id, |reply| {
        let Some(user) = user else { return reply.null() };
        reply.map(3 + SELECTOR_FIELDS.len());
        reply.bulk(b"flags");
        reply.set(user.flags.len());
        for flag in &user.flags {
            reply.bulk(flag.as_bytes());
        }
        reply.bulk(b"passwords");
        reply.array(user.passwords.len());
        for hash in &user.passwords {
            reply.bulk(hash.as_bytes());
        }
        write_selector(reply, &user.root, &SELECTOR_FIELDS);
        reply.bulk(b"selectors");
        reply.array(user.selectors.len());
        for selector in &user.selectors {
            // Clients of Redis expect exactly three fields, so databases appear only if they are restricted.
            let fields = &SELECTOR_FIELDS[..if selector.databases == b"alldbs" { 3 } else { 4 }];
            reply.map(fields.len());
            write_selector(reply, selector, fields);
        }
    })
}

const SELECTOR_FIELDS: [&str; 4] = ["commands", "keys", "channels", "databases"];

fn write_selector(reply: &mut RespReply<'_>, selector: &SelectorDescription, fields: &[&str]) {
    let SelectorDescription { commands, keys, channels, databases } = selector;
    for (name, rules) in fields.iter().zip([commands, keys, channels, databases]) {
        reply.bulk(name.as_bytes());
        reply.bulk(rules);
    }
}

/// `ACL LIST` and `ACL USERS`
fn list(state: &mut LaneState, id: ConnectionId, describe: fn(&User) -> Vec<u8>) -> Served {
    let users = Arc::clone(&state.config.live.users);
    done(state, id, |reply| {
        reply.array(users.iter().len());
        users.iter().for_each(|user| reply.bulk(&describe(user)));
    })
}

/// `ACL DRYRUN username command [argument ...]`
fn dry_run(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let (database, words) = (session(state, id).database, args.from(3));
    let not_found =
        |what, name| CommandError::Text(format!("ERR {what} '{}' not found", quoted(name)));
    let user = state.config.live.users.get(&args[2]).ok_or_else(|| not_found("User", &args[2]))?;
    let spec = table::lookup(words[0]).and_then(|spec| match words.get(1) {
        Some(name) if !spec.subcommands.is_empty() => spec.subcommand(name),
        Some(_) | None => Some(spec),
    });
    let spec = spec.ok_or_else(|| not_found("Command", words[0]))?;
    spec.check_arity(words.len())?;
    let verdict = user.check_with_classes(spec, words, database, state.store.classes());
    match verdict.map_err(|denial| denial.explanation(user)) {
        Ok(()) => ok(state, id),
        Err(explanation) => done(state, id, |reply| reply.bulk(&explanation)),
    }
}

/// `ACL GENPASS [bits]`
fn generate_password(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let bits = match args.from(2) {
        [] => PASSWORD_BITS_DEFAULT,
        [bits] => parse::integer(bits)?,
        _ => return Err(too_many_arguments(args)),
    };
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Err(CommandError::Text(format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to {PASSWORD_BITS_MAX}"
        )));
    }
    let mut digits = vec![0; (bits as usize).div_ceil(4)];
    let filled = ringlane_tls::provider().secure_random.fill(&mut digits);
    filled
        .map_err(|_| CommandError::Fixed("ERR The system's random number generator has failed"))?;
    for digit in &mut digits {
        *digit = b"0123456789abcdef"[usize::from(*digit % 16)];
    }
    done(state, id, |reply| reply.bulk(&digits))
}

/// `ACL LOG [count | RESET]`
fn log(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let count = match args.from(2) {
        [] => LOG_ENTRIES_DEFAULT,
        [word] if parse::is(word, "reset") => {
            state.shared.denials.log().clear();
            return ok(state, id);
        }
        [count] => usize::try_from(parse::integer(count)?).unwrap_or(0),
        _ => return Err(too_many_arguments(args)),
    };
    let (shared, now_ms) = (Arc::clone(&state.shared), clock::now().wall.0);
    done(state, id, |reply| {
        let log = shared.denials.log();
        let entries = log.entries().take(count);
        reply.array(entries.len());
        entries.for_each(|entry| write_entry(reply, entry, now_ms));
    })
}

fn write_entry(reply: &mut RespReply<'_>, entry: &LogEntry, now_ms: u64) {
    let event = &entry.event;
    reply.map(10);
    reply.bulk(b"count");
    reply.integer(entry.count as i64);
    for (name, text) in [
        ("reason", event.denial.reason().name().as_bytes()),
        ("context", event.context.name().as_bytes()),
        ("object", event.denial.object()),
        ("username", &event.username),
    ] {
        reply.bulk(name.as_bytes());
        reply.bulk(text);
    }
    reply.bulk(b"age-seconds");
    reply.double(now_ms.saturating_sub(entry.updated_ms) as f64 / 1000.0);
    reply.bulk(b"client-info");
    reply.bulk(event.client_info.trim_ascii_end());
    for (name, number) in [
        ("entry-id", entry.id),
        ("timestamp-created", entry.created_ms),
        ("timestamp-last-updated", entry.updated_ms),
    ] {
        reply.bulk(name.as_bytes());
        reply.integer(number as i64);
    }
}

fn too_many_arguments(args: Args<'_>) -> CommandError {
    let name = quoted(&args[1]);
    CommandError::Text(format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try ACL HELP."
    ))
}
