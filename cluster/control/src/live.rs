//! Defines the settings of the control plane that may change while the node runs.

use std::fmt::{self, Debug};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlane_cluster_core::Layout;
use ringlane_cluster_core::settings::{FORGET_AFTER_SECONDS, FailureTimeout, Setting};
use ringlane_cluster_core::users::{ClusterUsers, UsersChange};
use ringlane_tls::node::Credentials;

/// The settings that apply to the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    pub failure: FailureTimeout,
    /// 0 means never.
    pub forget_after_seconds: u32,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { failure: FailureTimeout::DEFAULT, forget_after_seconds: FORGET_AFTER_SECONDS }
    }
}

impl Timeouts {
    pub(crate) fn each(self) -> [Setting; 2] {
        [Setting::FailureTimeout(self.failure), Setting::ForgetAfter(self.forget_after_seconds)]
    }
}

/// How one side protects its connections to node ports.
#[derive(Clone, Debug, Default)]
pub struct TlsPolicy {
    /// `node-tls no`: TLS is used only where it is required.
    pub declines: bool,
    /// `tls-cluster yes`: the peer must show a certificate from the CA.
    pub checks_certificates: bool,
    /// These are shown whenever either side checks certificates.
    pub credentials: Option<Credentials>,
}

impl TlsPolicy {
    pub(crate) fn offers(&self) -> bool {
        !self.declines || self.checks_certificates
    }
}

pub trait LiveOptions: Debug + Send + Sync {
    /// The passwords of the node port, at least one. The node accepts any of them and calls with each in turn. With
    /// an empty one, nodes talk on one machine only.
    fn passwords(&self) -> Vec<String>;

    fn tls(&self) -> TlsPolicy;

    fn timeouts(&self) -> Timeouts;

    /// Adopts a cluster-wide value, so that the node shows the value that is in effect.
    fn adopt(&self, setting: Setting);

    /// Does the same for the layout.
    fn adopt_layout(&self, _: Layout) {}

    /// The encoded cache classes that this node was started with, if there were any.
    fn configured_classes(&self) -> Option<Arc<[u8]>>;

    /// The names of the classes in which the configured ones, if there are any, differ from these encoded ones.
    fn differing_classes(&self, _: &[u8]) -> Vec<String> {
        Vec::new()
    }

    /// The users that this node was started with, if there were any, as a change of version 0.
    fn configured_users(&self) -> Option<UsersChange>;

    /// The names of the users in which the configured ones, if there are any, differ from these.
    fn differing_users(&self, _: &ClusterUsers) -> Vec<String> {
        Vec::new()
    }

    /// The name of a restricted user that has a password of the node port.
    fn user_with_node_password(&self) -> Option<String> {
        None
    }
}

/// Options that are kept in memory, for a caller that has no settings of its own.
pub struct PlainOptions {
    password: String,
    timeouts: Mutex<Timeouts>,
    classes: Option<Arc<[u8]>>,
    users: Option<UsersChange>,
    tls: TlsPolicy,
}

impl PlainOptions {
    pub fn new(password: &str) -> Self {
        Self {
            password: password.to_owned(),
            timeouts: Mutex::default(),
            classes: None,
            users: None,
            tls: TlsPolicy::default(),
        }
    }

    #[must_use]
    pub fn with_classes(self, classes: &[u8]) -> Self {
        Self { classes: Some(classes.into()), ..self }
    }

    #[must_use]
    pub fn with_users(self, users: UsersChange) -> Self {
        Self { users: Some(users), ..self }
    }

    #[must_use]
    pub fn with_tls(self, tls: TlsPolicy) -> Self {
        Self { tls, ..self }
    }

    fn lock(&self) -> MutexGuard<'_, Timeouts> {
        self.timeouts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Debug for PlainOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlainOptions").finish_non_exhaustive()
    }
}

impl LiveOptions for PlainOptions {
    fn passwords(&self) -> Vec<String> {
        vec![self.password.clone()]
    }

    fn timeouts(&self) -> Timeouts {
        *self.lock()
    }

    fn configured_classes(&self) -> Option<Arc<[u8]>> {
        self.classes.clone()
    }

    fn configured_users(&self) -> Option<UsersChange> {
        self.users.clone()
    }

    fn tls(&self) -> TlsPolicy {
        self.tls.clone()
    }

    fn adopt(&self, setting: Setting) {
        match setting {
            Setting::FailureTimeout(timeout) => self.lock().failure = timeout,
            Setting::ForgetAfter(seconds) => self.lock().forget_after_seconds = seconds,
        }
    }
}
