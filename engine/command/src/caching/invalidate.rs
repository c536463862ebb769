//! Implements `INVALIDATE KEYS`, and parses jobs, which are commands that every lane runs on its own keys
//! (`Flags::JOB`).

use ringlane_base::wire::read_whole;
use ringlane_store::Classes;
use ringlane_store::regions::Round;

use super::arguments::{check_tags, no_such_class};
use super::refused::RefusedJob;
use crate::parse::{self, is};
use crate::{Args, CommandError, Context};

/// The maximum number of keys in one `INVALIDATE KEYS`.
const KEYS_MAX: usize = 1024;

/// A parsed command that every lane runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    /// Invalidate these tags. The job first waits until every key has the tag that stands for its class.
    Tags(Vec<Vec<u8>>),
    Pattern(Vec<u8>),
    /// Apply invalidations that travel between regions.
    Round(Box<Round>),
    Refused(RefusedJob),
    /// Collect the statistics of key patterns for the `PATTERNS` command.
    Census,
    /// Wait until this version of the classes applies to all keys, and then reply with `count`, or with OK if it is
    /// None.
    Classes {
        version: u64,
        count: Option<i64>,
    },
}

impl Job {
    /// Validates a client's job before it is sent to the lanes, and refuses the internal `REGION INVALIDATE`.
    pub fn check_from_client(args: Args<'_>, classes: &Classes) -> Result<(), CommandError> {
        if args.get(1).is_some_and(|it| is(it, "invalidate")) {
            return Err(CommandError::Fixed("ERR REGION INVALIDATE is internal: use INVALIDATE"));
        }
        Self::parse(args, classes).map(drop)
    }

    /// Parses a command whose arity has been checked.
    pub fn parse(args: Args<'_>, classes: &Classes) -> Result<Self, CommandError> {
        if args.len() == 1 {
            Ok(Self::Census)
        } else if let Some(job) = RefusedJob::parse(args)? {
            Ok(Self::Refused(job))
        } else if is(&args[1], "tags") {
            check_tags(args.from(2))?;
            Ok(Self::Tags(args.from(2).iter().map(|tag| tag.to_vec()).collect()))
        } else if is(&args[1], "class") {
            let class = classes.named(&args[2]).ok_or_else(|| no_such_class(&args[2]))?;
            Ok(Self::Tags(vec![class.tag().to_vec()]))
        } else if is(&args[1], "match") {
            Ok(Self::Pattern(args[2].to_vec()))
        } else if is(&args[1], "invalidate") {
            read_whole(&args[2]).map(Self::Round).map_err(|_| CommandError::Syntax)
        } else if args.len() <= 4 {
            let version =
                u64::try_from(parse::integer(&args[2])?).map_err(|_| CommandError::NotAnInteger)?;
            Ok(Self::Classes { version, count: args.get(3).map(parse::integer).transpose()? })
        } else {
            Err(CommandError::Syntax)
        }
    }
}

/// The handler in the command table for jobs. Lanes run a `Job` without calling it, so it is reached only where jobs
/// cannot run, such as in a transaction, and always fails.
pub fn refuse_job(_: &mut Context<'_>) -> Result<(), CommandError> {
    Err(CommandError::Fixed("ERR Command not allowed inside a transaction"))
}

/// Checks the number of keys of `INVALIDATE KEYS`.
pub fn check_key_count(args: Args<'_>) -> Result<(), CommandError> {
    if args.from(2).len() > KEYS_MAX {
        return Err(CommandError::Text(format!("ERR too many keys: the limit is {KEYS_MAX}")));
    }
    Ok(())
}

/// `INVALIDATE KEYS key [key ...]`
pub fn keys(context: &mut Context<'_>) -> Result<(), CommandError> {
    check_key_count(context.args)?;
    let mut removed = 0;
    for index in 2..context.args.len() {
        let key = context.key(index);
        removed += i64::from(context.store.invalidate_key(&key));
    }
    context.reply.integer(removed);
    Ok(())
}
