//! This module runs one attempt of a blocking command, on any store.

use ringlane_command::caching::check_write;
use ringlane_command::{Args, CommandError, Context, Flags, Reply, Run, Wait, Waiting};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::parcel::{Parcel, Request};
use ringlane_session::reply::RespReply;
use ringlane_store::Store;

/// The kind of attempt that a blocking command makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    First,
    Again,
    /// The last attempt, at the timeout. The command replies even if no data is available.
    Last,
}

/// Runs one attempt of a blocking command.
///
/// # Errors
/// Returns the condition to wait for if no data is available yet.
pub fn run_waiting(
    store: &mut Store,
    request: &Request,
    args: Args<'_>,
    options: ExecOptions,
    attempt: Attempt,
    out: &mut ReplyBuffer,
) -> Result<Outcome, Box<Wait>> {
    let Run::Store(handler) = request.spec.run else { unreachable!("only commands on data wait") };
    let (start, reads) = (out.mark(), store.reads());
    let mut reply = RespReply::new(out, options.version);
    let mut context = Context {
        store,
        args,
        routed: request.routed,
        database: options.database,
        limits: options.limits,
        waiting: if attempt == Attempt::Last { Waiting::Over } else { Waiting::Allowed },
        client: options.client,
        scripts: None,
        lookups: None,
        reply: &mut reply,
    };
    let checked = check_write(context.store, request.spec, args, options.database);
    let Err(error) = checked.and_then(|()| handler(&mut context)) else { return Ok(Outcome::Fine) };
    out.truncate(start);
    match error {
        CommandError::Blocked(wait) => Err(wait),
        CommandError::Offload => {
            store.set_reads(reads); // The reads are counted where the command runs.
            Ok(Outcome::Offload)
        }
        // A key of the wrong type has not woken the command, so it does not spoil the timeout either.
        CommandError::WrongType
            if attempt == Attempt::Last
                && !request.spec.flags.intersects(Flags::QUORUM | Flags::AWAITS_FILL) =>
        {
            RespReply::new(out, options.version).null_array();
            Ok(Outcome::Fine)
        }
        error => {
            RespReply::new(out, options.version).error_line(&error);
            Ok(Outcome::Failed)
        }
    }
}

/// Returns a command that has blocked, with the arguments for its further attempts.
pub(super) fn for_retries(command: Box<Parcel>, wait: &Wait) -> Box<Parcel> {
    let Some(arguments) = &wait.arguments else { return command };
    let words: Slices<'_> = arguments.iter().map(|argument| &argument[..]).collect();
    Parcel::of_one(command.requests[0], Args::new(&words, &[]))
}
