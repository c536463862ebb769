//! This module applies `rename-command` to the command table, and logs which of the server's own clients are affected.

use ringlane_command::renames::{self, RenameError, Renames};
use ringlane_settings::Rename;

/// Commands that the server's own clients send under their current names, and what fails if one is
/// disabled.
const NEEDED: [(&str, &str); 2] = [
    ("AUTH", "`ringlane ping --ready` cannot log in while there is a password"),
    ("INFO", "/ready and `ringlane ping --ready` report the server as not ready"),
];

/// Renames commands for the whole process. Called once, before the server starts.
///
/// # Errors
/// A rename that cannot be applied. No command is renamed then.
pub fn rename_commands(all: &[Rename]) -> Result<(), RenameError> {
    let mut renames = Renames::default();
    for Rename { from, to } in all {
        renames.rename(from, to.as_deref())?;
    }
    renames.install();
    ringlane_memcached::use_command_names(renames::current_name);
    if renames::are_installed() {
        tracing::info!(
            "rename-command is in effect: HTTP routes, the console, `ringlane top` and `ringlane \
             import` report an error where they need a command that was renamed or disabled"
        );
    }
    for (command, loss) in NEEDED {
        if renames::current_name(command).is_none() {
            tracing::warn!("rename-command disables {command}, so {loss}");
        }
    }
    Ok(())
}
