//! Defines why access is denied, with Valkey's texts for clients, scripts, ACL DRYRUN and the log.

use ringlane_command::CommandSpec;

use crate::error::shown;
use crate::{SHOWN_BYTES_MAX, User};

/// What was denied. If selectors deny a command for different reasons, the last in this order is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Database,
    Command,
    Key,
    Auth,
    Channel,
    Certificate,
}

impl Reason {
    /// Its name in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Self::Database => "database",
            Self::Command => "command",
            Self::Key => "key",
            Self::Auth => "auth",
            Self::Channel => "channel",
            Self::Certificate => "tls-cert",
        }
    }
}

/// A refused command or login. It owns what it names, so it outlives the arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    reason: Reason,
    object: Box<[u8]>,
    /// The object is a tag, which the log and the counters treat as a key.
    is_tag: bool,
}

impl Denial {
    /// A failed login. `command` is AUTH or HELLO.
    pub fn auth(command: &[u8]) -> Self {
        Self::new(Reason::Auth, command)
    }

    /// A certificate that names an unknown or disabled user.
    pub fn certificate() -> Self {
        Self::new(Reason::Certificate, b"")
    }

    pub fn command(spec: &CommandSpec) -> Self {
        Self::new(Reason::Command, spec.name.as_bytes())
    }

    pub fn key(key: &[u8]) -> Self {
        Self::new(Reason::Key, key)
    }

    pub fn tag(tag: &[u8]) -> Self {
        Self { is_tag: true, ..Self::key(tag) }
    }

    pub fn new(reason: Reason, object: &[u8]) -> Self {
        Self { reason, object: object[..object.len().min(SHOWN_BYTES_MAX)].into(), is_tag: false }
    }

    pub fn reason(&self) -> Reason {
        self.reason
    }

    /// The command, key, channel or database, as ACL LOG shows it.
    pub fn object(&self) -> &[u8] {
        &self.object
    }

    /// The complete error for a client.
    pub fn error(&self, user: &User) -> String {
        format!("NOPERM {}", self.summary(user))
    }

    /// The complete error for a call that a script makes.
    pub fn error_in_script(&self, user: &User) -> String {
        format!("ERR ACL failure in script: {}", self.summary(user))
    }

    /// The complete error for a queued command that EXEC refuses.
    pub fn error_in_transaction(&self, _: &User) -> String {
        let detail = match self.reason {
            Reason::Command => " to execute the command or subcommand",
            Reason::Key => " to touch the specified keys",
            Reason::Channel => " to access one of the channels used as arguments",
            Reason::Database | Reason::Auth | Reason::Certificate => "",
        };
        format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
             command is no longer allowed for the following reason: no permission{detail}"
        )
    }

    /// The reply to ACL DRYRUN.
    pub fn explanation(&self, user: &User) -> Vec<u8> {
        let (before, after) = match self.reason {
            Reason::Database => ("access database ", ""),
            Reason::Command => ("run the '", "' command"),
            Reason::Key if self.is_tag => ("invalidate the '", "' tag"),
            Reason::Key => ("access the '", "' key"),
            Reason::Channel => ("access the '", "' channel"),
            Reason::Auth => ("log in with ", ""),
            Reason::Certificate => ("log in with a certificate", ""),
        };
        [
            b"User ",
            user.name(),
            b" has no permissions to ",
            before.as_bytes(),
            &self.object,
            after.as_bytes(),
        ]
        .concat()
    }

    fn summary(&self, user: &User) -> String {
        match self.reason {
            Reason::Database => "No permissions to access database".to_owned(),
            Reason::Key if self.is_tag => "No permissions to invalidate a tag".to_owned(),
            Reason::Key => "No permissions to access a key".to_owned(),
            Reason::Channel => "No permissions to access a channel".to_owned(),
            Reason::Command | Reason::Auth | Reason::Certificate => shown(&self.explanation(user)),
        }
    }
}
