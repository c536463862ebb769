//! Reads the users that an ACL file or the `user` lines of a settings file declare.

use std::sync::Arc;

use crate::error::{AclError, Cause, RuleError, check_limit, shown};
use crate::syntax::{self, PubsubDefault, Source};
use crate::{DEFAULT_USER, FILE_BYTES_MAX, FILE_ERRORS_MAX, User, Users};

const UNCHANGED: &str =
    "WARNING: ACL errors detected, no change to the previously active ACL rules was performed";

/// Valid users that fit into one table. Each declaration begins with no permissions, even that of `default`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declarations {
    users: Users,
    has_default: bool,
}

impl Declarations {
    /// Reads the text of an ACL file. Empty lines and those that begin with `#` are ignored.
    ///
    /// # Errors
    /// The reply to ACL LOAD, which gives `path` and the first mistake of each invalid line.
    pub fn parse_file(path: &str, text: &[u8], pubsub: PubsubDefault) -> Result<Self, AclError> {
        let path = shown(path.as_bytes());
        check_limit(text.len(), FILE_BYTES_MAX, "bytes in the file")
            .map_err(|cause| AclError(format!("{path}: {cause}. {UNCHANGED}")))?;
        let mut declared = Self::default();
        let lines = text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii).zip(1..);
        let errors: Vec<String> = lines
            .filter(|(line, _)| !matches!(line, [] | [b'#', ..]))
            .filter_map(|(line, number)| declared.add_line(line, &path, number, pubsub).err())
            .take(FILE_ERRORS_MAX)
            .collect();
        if errors.is_empty() {
            Ok(declared)
        } else {
            Err(AclError(format!("{}. {UNCHANGED}", errors.join(". "))))
        }
    }

    /// Adds the user of one `user` line in a settings file.
    ///
    /// # Errors
    /// The user is invalid or declared already, or a limit is exceeded.
    pub fn add(
        &mut self,
        name: &[u8],
        rules: &[impl AsRef<[u8]>],
        pubsub: PubsubDefault,
    ) -> Result<(), AclError> {
        if self.has(name) {
            return Err(AclError(format!(
                "Error in user declaration '{}': Duplicate user found. A user can only be defined once in config files",
                shown(name)
            )));
        }
        self.declare(name, rules, pubsub).map_err(|error| error.in_place("user declaration"))
    }

    pub fn has_default(&self) -> bool {
        self.has_default
    }

    pub fn is_empty(&self) -> bool {
        !self.has_default && self.users.iter().len() == 1
    }

    pub(crate) fn users(&self) -> &Users {
        &self.users
    }

    fn add_line(
        &mut self,
        line: &[u8],
        path: &str,
        number: usize,
        pubsub: PubsubDefault,
    ) -> Result<(), String> {
        let words: Vec<_> = syntax::words(line).map(<[u8]>::trim_ascii).collect();
        let [b"user", name, rules @ ..] = &words[..] else {
            return Err(format!(
                "{path}:{number} should start with user keyword followed by the username"
            ));
        };
        if self.has(name) {
            return Err(format!(
                "WARNING: Duplicate user '{}' found on line {number}",
                shown(name)
            ));
        }
        // Other rules are named by position, because they may be the rest of a password that contains a space.
        self.declare(name, rules, pubsub).map_err(|RuleError { cause, number: position, rule }| {
            match (rule, position) {
                (Some(rule), _) if cause == Cause::UnknownName => {
                    format!("{path}:{number}: Error in applying operation '{rule}': {cause}")
                }
                (_, Some(position)) => {
                    format!("{path}:{number}: Error in the rule at position {position}: {cause}")
                }
                (_, None) => format!("{path}:{number}: {cause}"),
            }
        })
    }

    fn has(&self, name: &[u8]) -> bool {
        if name == DEFAULT_USER { self.has_default } else { self.users.get(name).is_some() }
    }

    fn declare(
        &mut self,
        name: &[u8],
        rules: &[impl AsRef<[u8]>],
        pubsub: PubsubDefault,
    ) -> Result<(), RuleError> {
        let source = Source::Input(pubsub);
        self.users.insert(Arc::new(User::new(name, source)?.with_rules(rules, source)?))?;
        self.has_default |= name == DEFAULT_USER;
        Ok(())
    }
}
