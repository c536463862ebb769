//! Divides input into rules, and defines the options with which rules are read.

use crate::INPUT_BYTES_MAX;
use crate::error::{Cause, RuleError, check_limit};

/// The channels with which a new user or selector begins: `acl-pubsub-default`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PubsubDefault {
    #[default]
    ResetChannels,
    AllChannels,
}

/// Where rules come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A command or a file.
    Input(PubsubDefault),
    /// `User::encode`, possibly of a newer node. Commands and categories that are unknown here have no effect.
    Encoding,
}

/// Returns the rules, with the words of each selector joined into one.
pub fn rules(words: &[impl AsRef<[u8]>]) -> Result<Vec<Vec<u8>>, RuleError> {
    let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
    check_limit(words.iter().map(|word| word.len() + 1).sum(), INPUT_BYTES_MAX, "bytes of rules")?;
    let (mut rules, mut rest) = (Vec::new(), &words[..]);
    while let [first, ..] = rest {
        let last = if first.starts_with(b"(") {
            rest.iter().position(|word| word.ends_with(b")"))
        } else {
            Some(0)
        };
        let last = last
            .ok_or_else(|| RuleError::new(Cause::UnmatchedParenthesis, rules.len() + 1, first))?;
        rules.push(rest[..=last].join(&b' '));
        rest = &rest[last + 1..];
    }
    Ok(rules)
}

pub fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|&byte| byte == b' ')
}

/// Whether the text can be written to an ACL file as one word.
pub fn is_one_word(text: &[u8]) -> bool {
    !text.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}
