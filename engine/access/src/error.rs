//! Defines why users cannot be changed, in the words of Valkey. No error holds a password or its hash.

use ringlane_command::parse;
use ringlane_command::spec::REDACTED;

use crate::SHOWN_BYTES_MAX;

/// Why a change is refused. No user has changed. It is displayed as one line, without an error code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AclError(pub(crate) String);

impl From<Cause> for AclError {
    fn from(cause: Cause) -> Self {
        Self(cause.to_string())
    }
}

/// What is wrong with a rule or a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error("Syntax error")]
    Syntax,
    #[error("Unmatched parenthesis in selector definition")]
    UnmatchedParenthesis,
    #[error("Unknown command or category name in ACL")]
    UnknownName,
    #[error("Allowing first-arg of a subcommand is not supported")]
    FirstArgumentOfSubcommand,
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
         effect. Try 'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
         effect. Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    #[error(
        "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
    )]
    MalformedHash,
    #[error("The provided database ID is out of range")]
    DatabaseOutOfRange,
    #[error("Usernames can't contain spaces or null characters")]
    SpaceInName,
    #[error("The username has the same hash as another one; choose a different name")]
    IdTaken,
    /// What there is too much of, and its limit.
    #[error("Too many {0}: the limit is {1}")]
    TooMany(&'static str, usize),
}

pub fn check_limit(count: usize, limit: usize, what: &'static str) -> Result<(), Cause> {
    if count <= limit { Ok(()) } else { Err(Cause::TooMany(what, limit)) }
}

/// A cause with the rule that it is about. Commands, settings and ACL files each word it in their own way.
#[derive(Debug)]
pub struct RuleError {
    pub cause: Cause,
    /// The position of the rule, counted from 1. None if it is about the user as a whole.
    pub number: Option<usize>,
    /// The rule, if it can be shown.
    pub rule: Option<String>,
}

impl RuleError {
    /// Quotes the rule up to the first word that may be a password or a hash. An unknown word is not quoted at all,
    /// because it may be a password without its `>`.
    pub fn new(cause: Cause, number: usize, rule: &[u8]) -> Self {
        let is_known = cause != Cause::Syntax
            || matches!(
                rule,
                [b'+' | b'-' | b'~' | b'%' | b'&' | b'(', ..] | [b'd', b'b', b'=', ..]
            );
        let begins_word =
            |at: usize| at == 0 || rule[at - 1] <= b' ' || b"(\"'".contains(&rule[at - 1]);
        let rule = match (0..rule.len()).find(|&at| b"><#!".contains(&rule[at]) && begins_word(at))
        {
            Some(at) => shown(&[&rule[..=at], REDACTED].concat()),
            None => shown(rule),
        };
        Self { cause, number: Some(number), rule: is_known.then_some(rule) }
    }

    /// `place` is what the error calls a rule.
    pub fn in_place(self, place: &str) -> AclError {
        match (self.rule, self.number) {
            (Some(rule), _) if self.cause == Cause::UnmatchedParenthesis => {
                AclError(format!("Unmatched parenthesis in acl selector starting at '{rule}'."))
            }
            (Some(rule), _) => AclError(format!("Error in {place} '{rule}': {}", self.cause)),
            (None, Some(number)) => {
                AclError(format!("Error in {place} at position {number}: {}", self.cause))
            }
            (None, None) => self.cause.into(),
        }
    }
}

impl From<Cause> for RuleError {
    fn from(cause: Cause) -> Self {
        Self { cause, number: None, rule: None }
    }
}

pub fn shown(text: &[u8]) -> String {
    parse::printable(text, SHOWN_BYTES_MAX)
}
