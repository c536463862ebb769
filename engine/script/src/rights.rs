//! Checks the commands that a restricted user's script calls.

use std::sync::Arc;

use ringlane_access::{Denial, User};
use ringlane_base::Database;
use ringlane_command::keys::sort;
use ringlane_command::{CommandError, CommandSpec};

/// The most denied calls of one run that are kept for ACL LOG.
pub const DENIALS_MAX: usize = 32;

/// The ACL rights of one script execution, and its denied calls. A script is atomic, so it keeps the rights that its
/// user had when it began.
pub struct Rights {
    user: Arc<User>,
    denials: Vec<Denial>,
}

impl Rights {
    pub(crate) fn new(user: Arc<User>) -> Self {
        Self { user, denials: Vec::new() }
    }

    pub fn user(&self) -> &User {
        &self.user
    }

    /// Returns the first `DENIALS_MAX` denied calls, in order.
    pub fn denials(&self) -> &[Denial] {
        &self.denials
    }

    /// Answers `redis.acl_check_cmd`. As in Valkey, the command may be incomplete, such as `get` or `set key`.
    pub(crate) fn would_allow(
        &self,
        spec: &CommandSpec,
        words: &[&[u8]],
        database: Database,
    ) -> bool {
        let least = spec.arity.least();
        if words.len() >= least {
            return self.user.check(spec, words, database).is_ok();
        }
        if words.len() <= spec.name.split('|').count() {
            return self.user.may_run(spec);
        }
        let mut complete = words.to_vec();
        complete.resize(least, words[words.len() - 1]);
        self.user.check(spec, &complete, database).is_ok()
    }

    /// Checks a call whose arity is valid, and records it if it is denied.
    pub(crate) fn check(
        &mut self,
        spec: &CommandSpec,
        words: &[&[u8]],
        database: Database,
    ) -> Result<(), CommandError> {
        let Err(denial) = self.user.check(spec, words, database) else {
            return check_formed_keys(&self.user, spec, words, database);
        };
        let error = CommandError::Text(denial.error_in_script(&self.user));
        if self.denials.len() < DENIALS_MAX {
            self.denials.push(denial);
        }
        Err(error)
    }
}

/// Checks that the user may read the keys that a command forms from patterns. As in Valkey, a refusal is not recorded
/// in ACL LOG.
///
/// # Errors
/// The command is a SORT with BY or GET, and the user may not read all keys.
pub fn check_formed_keys(
    user: &User,
    spec: &CommandSpec,
    words: &[&[u8]],
    database: Database,
) -> Result<(), CommandError> {
    if spec.formed_keys.is_none() || user.may_read_formed_keys(spec, words, database) {
        return Ok(());
    }
    sort::refuse_patterns(words)
}
