//! Identifies the sender of the request that is being served. The lanes check its commands, and this module checks the
//! permissions for what they do not see.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::StatusCode;
use ringlane_access::{Denial, User};
use ringlane_base::Database;
use ringlane_command::table;
use ringlane_serve::{Lanes, LoginError};
use ringlane_settings::LiveSettings;

use crate::problem::Problem;

tokio::task_local! {
    /// The other end of the request's connection.
    pub static PEER: Peer;
    /// Set once the guard has admitted the request.
    pub static SENDER: Sender;
}

/// What is known about a client before its first request.
#[derive(Clone)]
pub struct Peer {
    pub address: SocketAddr,
    pub is_tls: bool,
    /// The user name in its certificate.
    pub certificate_name: Option<Arc<[u8]>>,
}

/// What an admitted request may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    ReadWrite,
    /// For a GET or HEAD that a browser may have sent because of a link or a redirect.
    ReadOnly,
}

/// An authenticated client.
#[derive(Clone)]
pub struct Sender {
    pub address: SocketAddr,
    pub user: Arc<User>,
    pub permission: Permission,
}

impl Sender {
    /// The sender of the request that is being served.
    ///
    /// # Errors
    /// Its user has been deleted or disabled since the request began, during a long upload for example.
    pub fn current(live: &LiveSettings) -> Result<Self, Problem> {
        let sender = SENDER.try_with(|sender| sender.updated(live)).ok().flatten();
        sender.ok_or_else(|| LoginError::Rejected.into())
    }

    /// Returns this sender with its user's latest rules, or `None` if that user has been deleted or disabled.
    pub fn updated(&self, live: &LiveSettings) -> Option<Self> {
        let user = live.users.successor(&self.user).filter(|user| user.is_enabled())?;
        Some(Self { user: Arc::clone(user), ..*self })
    }

    /// Checks a command that a route has built, under its original name.
    ///
    /// # Errors
    /// The user may not run it.
    pub fn check(&self, command: &[&[u8]]) -> Result<(), Denial> {
        if self.user.is_unrestricted() {
            return Ok(());
        }
        match table::resolve_own(command) {
            Ok(spec) => self.user.check(spec, command, Database(0)),
            // The lanes refuse a malformed command whoever sends it.
            Err(_) => Ok(()),
        }
    }

    /// # Errors
    /// The user may not run the command, which is recorded in ACL LOG.
    pub fn require(
        &self,
        command: &[&[u8]],
        lanes: &Lanes,
        live: &LiveSettings,
    ) -> Result<(), Problem> {
        self.check(command).map_err(|denial| {
            lanes.log_denial(live, &self.user, &denial, self.address);
            Problem::of_command(denial.error(&self.user).as_bytes())
        })
    }
}

/// Whether the current request may change data.
pub fn may_write() -> bool {
    SENDER.try_with(|sender| sender.permission == Permission::ReadWrite).unwrap_or(false)
}

/// # Errors
/// The current request may only read.
pub fn check_write() -> Result<(), Problem> {
    let text = "a GET from a browser's address bar, or with Basic credentials, may not change data; send a \
                command by POST, or use a Bearer token";
    if may_write() { Ok(()) } else { Err(Problem::new(StatusCode::FORBIDDEN, text)) }
}

/// Whether the sender of the current request may run a command that the route can do without.
pub fn may_run(command: &[&[u8]]) -> bool {
    SENDER.try_with(|sender| sender.check(command).is_ok()).unwrap_or(false)
}
