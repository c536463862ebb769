//! Parses `CLASS REFUSED`, `CLASS RETRY` and `CLASS DISCARD`, which manage the writes that origins have refused.

use super::invalidate::check_key_count;
use crate::parse::{self, is};
use crate::{Args, CommandError};

const COUNT_DEFAULT: u16 = 100;
const COUNT_MAX: u16 = 1000;

/// An operation that every lane applies to those of its writes that an origin has refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RefusedJob {
    /// List the oldest refused writes, up to this count.
    List(u16),
    Retry(Selection),
    Discard(Selection),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    All,
    Keys(Vec<Vec<u8>>),
}

impl RefusedJob {
    /// Returns None for any other command than `CLASS REFUSED`, `CLASS RETRY` and `CLASS DISCARD`.
    pub(super) fn parse(args: Args<'_>) -> Result<Option<Self>, CommandError> {
        Ok(if is(&args[1], "refused") {
            Some(Self::List(count(args)?))
        } else if is(&args[1], "retry") {
            Some(Self::Retry(selection(args)?))
        } else if is(&args[1], "discard") {
            Some(Self::Discard(selection(args)?))
        } else {
            None
        })
    }
}

fn count(args: Args<'_>) -> Result<u16, CommandError> {
    match args.from(2) {
        [] => Ok(COUNT_DEFAULT),
        [option, count] if is(option, "count") => u16::try_from(parse::integer(count)?)
            .ok()
            .filter(|count| (1..=COUNT_MAX).contains(count))
            .ok_or_else(|| CommandError::Text(format!("ERR COUNT must be from 1 to {COUNT_MAX}"))),
        _ => Err(CommandError::Syntax),
    }
}

fn selection(args: Args<'_>) -> Result<Selection, CommandError> {
    match args.from(2) {
        [word] if is(word, "all") => Ok(Selection::All),
        [word, keys @ ..] if is(word, "keys") && !keys.is_empty() => {
            // `check_key_count` expects the keys at index 2, as in `INVALIDATE KEYS`, so the first argument is dropped.
            check_key_count(Args::new(args.from(1), &[]))?;
            Ok(Selection::Keys(keys.iter().map(|key| key.to_vec()).collect()))
        }
        _ => Err(CommandError::Syntax),
    }
}
