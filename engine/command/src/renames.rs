//! Applies `rename-command` to the command table. The renames are installed once, before the first client connects,
//! and apply to the whole process, so that every lookup by name obeys them. The settings crate only parses the
//! rules.
//!
//! A command's *own* name is that of its row. Its *current* name is the one that clients must send.
//!
//! `table::lookup` and `table::resolve` take a command's name as clients send it, and obey `rename-command`.
//! `table::find` takes the name of a row, which is what nodes send each other.

use std::sync::OnceLock;

use crate::spec::CommandSpec;
use crate::{compatibility, table};

static INSTALLED: OnceLock<Renames> = OnceLock::new();

/// Why a rename is refused. Earlier renames stay in effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenameError {
    /// No command has this name, here or in Redis and Valkey.
    #[error("there is no command '{0}', or it has been renamed already")]
    Unknown(String),
    /// The name is that of a subcommand.
    #[error("'{0}' is a subcommand, and only whole commands can be renamed")]
    Subcommand(String),
    /// Another command is served under this name.
    #[error("'{0}' is the name of a command already")]
    Taken(String),
}

/// The renamed commands, each with its current name, or with `None` if it is disabled.
#[derive(Default)]
pub struct Renames(Vec<(&'static CommandSpec, Option<String>)>);

impl Renames {
    /// Gives the command that is now named `from` the name `to`, or disables it. A command of Redis
    /// or Valkey that does not exist here is accepted and stays absent.
    ///
    /// # Errors
    /// See [`RenameError`].
    pub fn rename(&mut self, from: &str, to: Option<&str>) -> Result<(), RenameError> {
        let Some(command) = self.lookup(from.as_bytes()) else {
            return match compatibility::why_absent(from) {
                _ if from.contains('|') => Err(RenameError::Subcommand(from.to_owned())),
                Some(_) => Ok(()),
                None => Err(RenameError::Unknown(from.to_owned())),
            };
        };
        if let Some(to) = to
            && self.lookup(to.as_bytes()).is_some_and(|other| other.id != command.id)
        {
            return Err(RenameError::Taken(to.to_owned()));
        }
        self.0.retain(|(other, _)| other.id != command.id);
        self.0.push((command, to.map(str::to_ascii_lowercase)));
        Ok(())
    }

    /// Installs these renames for the whole process.
    ///
    /// # Panics
    /// If renames have been installed before.
    pub fn install(self) {
        if !self.0.is_empty() {
            assert!(INSTALLED.set(self).is_ok(), "renames are installed once");
        }
    }

    /// Finds a command by its current name, ignoring case.
    #[inline(never)]
    pub(crate) fn lookup(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        let has_name = |current: &String| current.as_bytes().eq_ignore_ascii_case(name);
        let own =
            table::lookup_own(name).filter(|own| self.0.iter().all(|(it, _)| it.id != own.id));
        own.or_else(|| Some(self.0.iter().find(|(_, it)| it.as_ref().is_some_and(has_name))?.0))
    }
}

#[inline]
pub(crate) fn installed() -> Option<&'static Renames> {
    INSTALLED.get()
}

/// Whether any command is renamed or disabled.
#[inline]
pub fn are_installed() -> bool {
    installed().is_some()
}

/// Returns a command's name in the table. For a subcommand, returns that of its parent: `config` for `config|get`.
pub fn own_name(spec: &CommandSpec) -> &'static str {
    spec.name.split_once('|').map_or(spec.name, |(container, _)| container)
}

/// Returns the current name of the command that the table calls `own`, or `None` if it is disabled.
pub fn current_name(own: &'static str) -> Option<&'static str> {
    let renames = installed().map_or(&[][..], |renames| &renames.0);
    let found = renames.iter().find(|(command, _)| command.name.eq_ignore_ascii_case(own));
    found.map_or(Some(own), |(_, current)| current.as_deref())
}

/// Returns the name under which the server's own requests must call the command that the table calls `own`. For a
/// disabled command this is `own`, so that the resulting error names it.
pub fn name_to_send(own: &'static str) -> &'static [u8] {
    current_name(own).unwrap_or(own).as_bytes()
}

/// Whether renames are installed and `name` refers either to no command, or to a different command than it originally
/// did.
pub fn is_lost(name: &[u8]) -> bool {
    installed().is_some_and(|renames| {
        let own = table::lookup_own(name);
        renames.lookup(name).is_none_or(|found| own.is_some_and(|own| own.id != found.id))
    })
}

/// Whether clients can call this command or subcommand under some name.
pub fn is_enabled(spec: &CommandSpec) -> bool {
    current_name(own_name(spec)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renames_apply_one_after_the_other() {
        let mut renames = Renames::default();
        for (from, to) in [
            ("DEL", None),
            ("unlink", Some("del")),
            ("config", Some("first")),
            ("FIRST", Some("Second")),
            ("bgsave", None),
        ] {
            assert_eq!(renames.rename(from, to), Ok(()), "{from}");
        }
        for (name, expected) in [
            ("DEL", Some("unlink")),
            ("unlink", None),
            ("config", None),
            ("first", None),
            ("sECOND", Some("config")),
            ("get", Some("get")),
            ("", None),
        ] {
            assert_eq!(renames.lookup(name.as_bytes()).map(|spec| spec.name), expected, "{name}");
        }
        for (from, to, expected) in [
            ("config", None, RenameError::Unknown("config".to_owned())),
            ("flushal", None, RenameError::Unknown("flushal".to_owned())),
            ("client|kill", None, RenameError::Subcommand("client|kill".to_owned())),
            ("keys", Some("second"), RenameError::Taken("second".to_owned())),
            ("keys", Some("get"), RenameError::Taken("get".to_owned())),
        ] {
            assert_eq!(renames.rename(from, to), Err(expected));
        }
    }
}
