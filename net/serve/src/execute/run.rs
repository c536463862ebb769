//! This module runs a handler on a store, on any thread, and returns its reply and outcome. It knows nothing about
//! connections or other lanes.

use std::sync::Arc;

use ringlane_access::User;
use ringlane_command::caching::check_write;
use ringlane_command::compressed::exceeds_decompression_limit;
use ringlane_command::keys::keyspace::filtered_handler;
use ringlane_command::script::Scripts;
use ringlane_command::{
    Args, CommandError, CommandSpec, Context, Keys, Lookups, Merge, RoutedKey, Run, Waiting, merge,
};
use ringlane_io::reply_buffer::{Mark, ReplyBuffer};
use ringlane_message::exec_options::{ExecOptions, Outcome, USER_GONE};
use ringlane_script::{LaneScripts, check_formed_keys};
use ringlane_session::reply::RespReply;
use ringlane_store::Store;

/// The resources that a lane provides to a command besides the store.
pub struct Host<'a> {
    pub scripts: &'a mut LaneScripts,
    /// The user that `ExecOptions::user` names, or the error that says why the lane does not know it.
    pub user: Result<Arc<User>, &'static str>,
}

/// Runs a command that checks the rights of a restricted user as it runs.
#[cold]
fn call_restricted(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    routed: Option<RoutedKey>,
    options: &ExecOptions,
    host: Option<&mut Host<'_>>,
    out: &mut ReplyBuffer,
) -> Outcome {
    let (before, database) = (out.mark(), options.database);
    let checked = host
        .ok_or(CommandError::Fixed(USER_GONE))
        .and_then(|host| Ok((checked_user(host, spec, args, options)?, host)));
    let (user, host) = match checked {
        Ok(checked) => checked,
        Err(error) => return replace_with_error(out, before, &error, options),
    };
    let Some(handler) = filtered_handler(spec.merge) else {
        host.scripts.set_user(Some(user));
        let ran = run_whole(store, spec, args, routed, options, Some(&mut *host.scripts), out);
        host.scripts.set_user(None);
        return ran;
    };
    let mut context = Context {
        store,
        args,
        routed,
        database,
        limits: options.limits,
        waiting: Waiting::Never,
        client: options.client,
        scripts: None,
        lookups: None,
        reply: &mut RespReply::new(out, options.version),
    };
    match handler(&mut context, &|key| user.may_see(key, database)) {
        Ok(()) => Outcome::Fine,
        Err(error) => replace_with_error(out, before, &error, options),
    }
}

/// Returns the command's restricted user, if that user may read the keys that the command's patterns name (SORT's BY
/// and GET).
fn checked_user(
    host: &Host<'_>,
    spec: &CommandSpec,
    args: Args<'_>,
    options: &ExecOptions,
) -> Result<Arc<User>, CommandError> {
    let user = host.user.clone().map_err(CommandError::Fixed)?;
    check_formed_keys(&user, spec, args.from(0), options.database)?;
    Ok(user)
}

/// A command, and how its handler is applied to its keys. For one key of a split command, that is `Merge::Single`.
#[derive(Clone, Copy)]
struct Invocation<'a> {
    merge: Merge,
    spec: &'a CommandSpec,
}

/// Calls a command's handler as `merge` says, and writes its reply.
#[inline(always)]
fn call(
    store: &mut Store,
    Invocation { merge, spec }: Invocation<'_>,
    args: Args<'_>,
    routed: Option<RoutedKey>,
    options: &ExecOptions,
    scripts: Scripts<'_>,
    out: &mut ReplyBuffer,
) -> Outcome {
    let Run::Store(handler) = spec.run else {
        unreachable!("only commands on data run on a store");
    };
    let before = out.mark();
    if let Err(error) = check_write(store, spec, args, options.database) {
        return replace_with_error(out, before, &error, options);
    }
    let mut reply = RespReply::new(out, options.version);
    let mut context = Context {
        store,
        args,
        routed,
        database: options.database,
        limits: options.limits,
        waiting: options.waiting,
        client: options.client,
        scripts,
        lookups: None,
        reply: &mut reply,
    };
    match merge::run(merge, handler, &mut context) {
        Ok(()) => Outcome::Fine,
        Err(error) => replace_with_error(out, before, &error, options),
    }
}

/// Discards a handler's partial reply and writes its error instead, unless the handler has asked to be offloaded.
#[cold]
fn replace_with_error(
    out: &mut ReplyBuffer,
    from: Mark,
    error: &CommandError,
    options: &ExecOptions,
) -> Outcome {
    out.truncate(from);
    if *error == CommandError::Offload {
        return Outcome::Offload;
    }
    RespReply::new(out, options.version).error_line(error);
    Outcome::Failed
}

/// Runs one part of a command whose answer is merged with others (`Merged`).
#[inline]
pub fn run_part(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    routed: Option<RoutedKey>,
    options: &ExecOptions,
    host: &mut Host<'_>,
    out: &mut ReplyBuffer,
) -> Outcome {
    if options.user.is_some() {
        return call_restricted(store, spec, args, routed, options, Some(host), out);
    }
    let has_several_keys = spec.keys == Keys::All && args.len() > 2;
    let merge = if has_several_keys { spec.merge } else { Merge::Single };
    call(store, Invocation { merge, spec }, args, routed, options, None, out)
}

/// Runs a multi-key command for one of its keys. This needs neither a check of rights nor an interpreter.
#[inline(always)]
pub fn run_key(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    routed: Option<RoutedKey>,
    options: &ExecOptions,
    out: &mut ReplyBuffer,
) -> Outcome {
    let reads = store.reads();
    let ran =
        call(store, Invocation { merge: Merge::Single, spec }, args, routed, options, None, out);
    if ran == Outcome::Offload {
        store.set_reads(reads); // The reads are counted when the command runs again.
    }
    ran
}

/// Runs a command that names keys by patterns (SORT's BY and GET). Returns None, without any effect, if the values of
/// those keys must be looked up first.
pub fn run_looking_up(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    options: &ExecOptions,
    host: Option<&Host<'_>>,
    lookups: &mut Lookups,
    out: &mut ReplyBuffer,
) -> Option<Outcome> {
    let Run::Store(handler) = spec.run else {
        unreachable!("only commands on data run on a store");
    };
    let (before, reads) = (out.mark(), store.reads());
    if options.user.is_some()
        && let Err(error) = host
            .ok_or(CommandError::Fixed(USER_GONE))
            .and_then(|host| checked_user(host, spec, args, options))
    {
        return Some(replace_with_error(out, before, &error, options));
    }
    let mut reply = RespReply::new(out, options.version);
    let mut context = Context {
        store,
        args,
        routed: None,
        database: options.database,
        limits: options.limits,
        waiting: Waiting::Never,
        client: options.client,
        scripts: None,
        lookups: Some(lookups),
        reply: &mut reply,
    };
    let checked = check_write(context.store, spec, args, options.database);
    let Err(error) = checked.and_then(|()| handler(&mut context)) else {
        return Some(Outcome::Fine);
    };
    out.truncate(before);
    if matches!(error, CommandError::LooksUp | CommandError::Offload) {
        store.set_reads(reads); // The reads are counted when the command runs again.
    }
    match error {
        CommandError::LooksUp => None,
        CommandError::Offload => Some(Outcome::Offload),
        error => {
            RespReply::new(out, options.version).error_line(&error);
            Some(Outcome::Failed)
        }
    }
}

/// Runs a command whose keys are all in this store.
#[inline(always)]
pub fn run_here(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    routed: Option<RoutedKey>,
    options: &ExecOptions,
    mut host: Option<&mut Host<'_>>,
    out: &mut ReplyBuffer,
) -> Outcome {
    if let Some(host) = &mut host {
        host.scripts.set_on_replica(options.is_read_only);
    }
    if options.user.is_some() {
        return call_restricted(store, spec, args, routed, options, host, out);
    }
    run_whole(store, spec, args, routed, options, host.map(|it| &mut *it.scripts as _), out)
}

#[inline(always)]
fn run_whole(
    store: &mut Store,
    spec: &CommandSpec,
    args: Args<'_>,
    routed: Option<RoutedKey>,
    options: &ExecOptions,
    scripts: Scripts<'_>,
    out: &mut ReplyBuffer,
) -> Outcome {
    if spec.has_large_arguments(args, options.limits)
        || exceeds_decompression_limit(store, spec, args, options.database, options.limits)
    {
        return Outcome::Offload;
    }
    let reads = store.reads();
    let ran =
        call(store, Invocation { merge: spec.merge, spec }, args, routed, options, scripts, out);
    if ran == Outcome::Offload && !spec.runs_script() {
        store.set_reads(reads); // The reads are counted where the command runs.
    }
    ran
}
