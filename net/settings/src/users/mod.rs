//! Keeps the table of ACL users. It begins with the users of `aclfile` or of the `user` lines. On a standalone server,
//! ACL commands change it directly. In a cluster the users of the Raft log replace it, except that `default` remains
//! this node's own until the log holds that user.

mod acl_file;
pub(crate) mod lines;
pub(crate) mod section;
mod shorthand;
#[cfg(test)]
mod tests;
mod toml;

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlane_access::{AclError, DEFAULT_USER, Declarations, PubsubDefault, UserId, Users};

pub(crate) use self::acl_file::read as read_acl_file;
use crate::settings::{Settings, Values};
use crate::table::Id;

/// The name of a record among the users in the Raft log that lists the latest changes. No user can have this name.
pub const RECEIPTS: &[u8] = b" receipts";

#[derive(Clone, Default)]
pub(crate) struct UserTable {
    current: Arc<Users>,
    /// The users of this server's configuration, with the latest `requirepass`.
    configured: Arc<Users>,
    /// Whether the configuration defines `default`.
    declares_default: bool,
    /// Whether the Raft log holds `default`.
    shares_default: bool,
}

impl UserTable {
    pub(crate) fn new(declared: &Declarations, values: &Values) -> Self {
        let users = with_declared(&Users::default(), declared, values.text(Id::Requirepass));
        // In a cluster, version 0 means that the Raft log holds no users.
        let current = Arc::new(if values.is_in_cluster() { users.with_version(0) } else { users });
        let configured = Arc::clone(&current);
        Self {
            current,
            configured,
            declares_default: declared.has_default(),
            shares_default: false,
        }
    }

    pub(crate) fn current(&self) -> &Arc<Users> {
        &self.current
    }

    pub(crate) fn shares_default(&self) -> bool {
        self.shares_default
    }

    /// The table after `requirepass` has changed in `values`.
    pub(crate) fn with_requirepass(&self, values: &Values) -> Self {
        let password = values.text(Id::Requirepass).as_bytes();
        let mut table = self.clone();
        table.configured = Arc::new(self.configured.with_requirepass(password));
        if !self.shares_default {
            let version = self.current.version() + u64::from(!values.is_in_cluster());
            table.current = Arc::new(self.current.with_requirepass(password).with_version(version));
        }
        table
    }
}

/// Replaces all users. `requirepass` applies unless the declarations protect `default` themselves, so that a file of
/// users never opens a server that has a password.
pub fn with_declared(users: &Users, declared: &Declarations, requirepass: &str) -> Users {
    let users = users.with_declared(declared);
    if users.default_user().has_no_password() {
        users.with_requirepass(requirepass.as_bytes())
    } else {
        users
    }
}

pub(crate) fn pubsub_default(values: &Values) -> PubsubDefault {
    match values.choice(Id::AclPubsubDefault) {
        "allchannels" => PubsubDefault::AllChannels,
        _ => PubsubDefault::ResetChannels,
    }
}

impl Settings {
    /// Replaces the users of a standalone server atomically. `change` runs under the lock of the settings, so it must
    /// not call any method here but `live` and `version`.
    pub fn update_users<T>(
        &self,
        change: impl FnOnce(&Users) -> Result<(Users, T), AclError>,
    ) -> Result<T, AclError> {
        let mut values = self.values();
        let (users, outcome) = change(&values.users.current)?;
        values.users.current = Arc::new(users);
        self.publish(values);
        Ok(outcome)
    }

    /// Installs the users of the Raft log. Returns an error for each user that is unreadable and therefore disabled.
    pub fn adopt_users<'a>(
        &self,
        version: u64,
        encoded: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Vec<AclError> {
        let encoded: Vec<_> = encoded.into_iter().filter(|(name, _)| *name != RECEIPTS).collect();
        let shares_default = encoded.iter().any(|(name, _)| *name == DEFAULT_USER);
        // The rules are compiled without the lock, which lanes take too.
        let UserTable { current, configured, .. } = self.values().users.clone();
        let own = configured.default_user().encode();
        let own = (!shares_default).then_some((DEFAULT_USER, &own[..]));
        let (mut users, errors) = match version {
            0 => ((*configured).clone(), Vec::new()),
            _ => current.with_encoded(version, encoded.iter().copied().chain(own)),
        };
        let mut values = self.values();
        if !shares_default && !Arc::ptr_eq(&configured, &values.users.configured) {
            users = users.with_requirepass(values.text(Id::Requirepass).as_bytes());
        }
        (values.users.current, values.users.shares_default) = (Arc::new(users), shares_default);
        self.publish(values);
        errors
    }

    /// Whether the configuration defines `default` by more than `requirepass`.
    pub fn declares_default_user(&self) -> bool {
        self.values().users.declares_default
    }

    /// The names and encoded rules of the users that the configuration defines, if there are any.
    pub fn configured_users(&self) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
        let UserTable { configured, declares_default, .. } = self.values().users.clone();
        let users =
            configured.iter().filter(|user| declares_default || user.id() != UserId::DEFAULT);
        let encoded: Vec<_> = users.map(|user| (user.name().to_vec(), user.encode())).collect();
        (!encoded.is_empty()).then_some(encoded)
    }

    /// The names of the users in which the Raft log differs from the configuration, if that defines any.
    pub fn differing_users<'a>(
        &self,
        encoded: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Vec<String> {
        let UserTable { current, configured, declares_default, .. } = self.values().users.clone();
        if configured.iter().len() == 1 && !declares_default {
            return Vec::new();
        }
        let (logged, _) =
            current.with_encoded(0, encoded.into_iter().filter(|(name, _)| *name != RECEIPTS));
        let names: BTreeSet<&[u8]> =
            configured.iter().chain(logged.iter()).map(|user| user.name()).collect();
        names
            .into_iter()
            .filter(|name| declares_default || *name != DEFAULT_USER)
            .filter(|name| {
                configured.get(name).map(|it| it.rules()) != logged.get(name).map(|it| it.rules())
            })
            .map(|name| String::from_utf8_lossy(name).into_owned())
            .collect()
    }
}
