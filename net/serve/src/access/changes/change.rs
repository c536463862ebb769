//! This file defines the changes that clients can make to the users.

use ringlane_access::{AclError, DEFAULT_USER, Declarations, Users};
use ringlane_settings::{LiveSettings, Secret, with_declared};

/// It has no `Debug`, because it may hold passwords.
pub enum Change {
    Set {
        name: Vec<u8>,
        rules: Vec<Vec<u8>>,
    },
    Delete(Vec<Vec<u8>>),
    Load(Declarations),
    /// `CONFIG SET requirepass`, once the Raft log holds `default`.
    Requirepass(String),
}

impl Change {
    /// Returns the changed table and, for a deletion, the number of deleted users.
    pub fn apply(
        &self,
        users: &Users,
        live: &LiveSettings,
    ) -> Result<(Users, Option<usize>), AclError> {
        let changed = match self {
            Self::Set { name, rules } => users.with_rules(name, rules, live.acl_pubsub_default)?,
            Self::Delete(names) => {
                return users.without(names).map(|(users, count)| (users, Some(count)));
            }
            Self::Load(declared) => {
                with_declared(users, declared, live.requirepass.as_ref().map_or("", Secret::reveal))
            }
            Self::Requirepass(password) => users.with_requirepass(password.as_bytes()),
        };
        Ok((changed, None))
    }

    pub fn names_default_user(&self) -> bool {
        match self {
            Self::Set { name, .. } => name == DEFAULT_USER,
            Self::Delete(_) => false,
            Self::Load(declared) => declared.has_default(),
            Self::Requirepass(_) => true,
        }
    }
}
