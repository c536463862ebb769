//! This module authenticates the clients of other threads, such as those of HTTP and Sentinel, and logs their denials.

use std::net::SocketAddr;
use std::sync::Arc;

use ringlane_access::{Denial, LogContext, LogEvent, User};
use ringlane_io::address::Address;
use ringlane_settings::LiveSettings;

use crate::access::credentials::{Credentials, LoginError};
use crate::lanes::Lanes;

impl Lanes {
    /// Whether logins should wait, because the node has just started and does not know its current users yet.
    pub fn delays_logins(&self) -> bool {
        !self.shared().may_authenticate() && self.shared().may_delay_login()
    }

    /// Returns the user of these credentials. Wrong ones are recorded in ACL LOG.
    ///
    /// # Errors
    /// They match no enabled user, or the node does not know its current users yet.
    pub fn authenticate(
        &self,
        live: &LiveSettings,
        credentials: Credentials<'_>,
        client: SocketAddr,
    ) -> Result<Arc<User>, LoginError> {
        if !self.shared().may_authenticate() {
            return Err(LoginError::NotReady);
        }
        let user = credentials.user(&live.users);
        if user.is_none()
            && let Some((denial, name)) = credentials.failure(b"AUTH")
        {
            self.log(live, name, denial, client);
        }
        user.cloned().ok_or(LoginError::Rejected)
    }

    /// Records in ACL LOG that the calling thread has refused a request.
    pub fn log_denial(
        &self,
        live: &LiveSettings,
        user: &User,
        denial: &Denial,
        client: SocketAddr,
    ) {
        self.log(live, user.name(), denial.clone(), client);
    }

    fn log(&self, live: &LiveSettings, name: &[u8], denial: Denial, client: SocketAddr) {
        let client_info = format!("addr={}", Address::from(client)).into_bytes();
        let event = LogEvent {
            denial,
            context: LogContext::TopLevel,
            username: name.to_vec(),
            client_info,
        };
        self.shared().denials.record(event, live.acl_log_entries_max);
    }
}
