//! Defines the settings of the control plane that may change while the node runs.

use std::fmt::{self, Debug};
use std::sync::Arc;

use ringlane_cluster_core::capacity::gauge::Goal;
use ringlane_cluster_core::control::LeaderOptions;
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_cluster_core::users::UsersChange;
use ringlane_cluster_core::zones::Zone;
use ringlane_cluster_core::{Layout, Topology};
use ringlane_tls::node::Credentials;

use crate::common_settings::CommonSettings;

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

/// What the gauge `cluster_nodes_wanted` needs to know besides the load.
#[derive(Clone, Copy, Debug)]
pub struct ScalingOptions {
    pub goal: Goal,
    /// The cores that the process may use. A CPU quota can make this a fraction.
    pub cores: f64,
}

pub trait LiveOptions: Debug + Send + Sync {
    /// The passwords of the node port, at least one. The node accepts any of them and calls with each in turn. With
    /// an empty one, nodes talk on one machine only.
    fn passwords(&self) -> Vec<String>;

    fn tls(&self) -> TlsPolicy;

    /// With None, the node reports no load.
    fn scaling(&self) -> Option<ScalingOptions> {
        None
    }

    /// This node's value, which applies to its own calls even before the Raft log has it.
    fn failure_timeout(&self) -> FailureTimeout {
        FailureTimeout::DEFAULT
    }

    fn common_settings(&self) -> CommonSettings {
        CommonSettings::default()
    }

    fn leader_options(&self) -> LeaderOptions {
        LeaderOptions::default()
    }

    fn zone(&self) -> Zone {
        Zone::default()
    }

    /// Makes the node's settings show the cluster's layout.
    fn adopt_layout(&self, _: Layout) {}

    /// The encoded cache classes and regions that this node was started with, if there were any.
    fn configured_classes(&self) -> Option<Arc<[u8]>>;

    /// Describes each of the classes, the users, `copies` and `layout` in which this node's configuration differs from
    /// the table. Each text completes the words "is configured with".
    fn unapplied(&self, _: &Topology) -> Vec<String> {
        Vec::new()
    }

    /// The name of the region and those of its links, as far as the configured ones differ from these encoded ones.
    fn differing_regions(&self, _: &[u8]) -> Vec<String> {
        Vec::new()
    }

    /// The users that this node was started with, if there were any, as a change of version 0.
    fn configured_users(&self) -> Option<UsersChange>;

    /// The oldest protocols whose nodes can read the configured classes, and the configured users.
    fn configured_protocols(&self) -> [u16; 2] {
        [3, 3]
    }

    /// The name of a restricted user that has a password of the node port.
    fn user_with_node_password(&self) -> Option<String> {
        None
    }
}

/// Options that are kept in memory, for a caller that has no settings of its own.
pub struct PlainOptions {
    password: String,
    classes: Option<Arc<[u8]>>,
    users: Option<UsersChange>,
    tls: TlsPolicy,
}

impl PlainOptions {
    pub fn new(password: &str) -> Self {
        Self {
            password: password.to_owned(),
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

    fn configured_classes(&self) -> Option<Arc<[u8]>> {
        self.classes.clone()
    }

    fn configured_users(&self) -> Option<UsersChange> {
        self.users.clone()
    }

    fn tls(&self) -> TlsPolicy {
        self.tls.clone()
    }
}
