//! Finds the user of a request. A password or token comes first, then the client's certificate, and then `default` if
//! it needs no password.

use std::sync::Arc;
use std::time::Duration;

use ringlane_access::{DEFAULT_USER, User};
use ringlane_serve::{Credentials as Presented, Lanes, LoginError};
use ringlane_settings::LiveSettings;

use crate::guard::credentials::{Credentials, Scheme};
use crate::problem::Problem;
use crate::sender::Peer;

const NO_PASSWORD: &[u8] = b"NOAUTH Authentication required.";

/// How often a request checks whether the node has received its users.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How a request has proved its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    Password(Scheme),
    Certificate,
    /// The user needs no password, so anyone could have sent the request.
    None,
}

/// Waits while a node that has just started does not know its users, for at most a few seconds after its start.
pub async fn await_users(lanes: &Lanes) {
    while lanes.delays_logins() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// # Errors
/// The credentials are missing or wrong, or the node does not know its users yet.
pub fn authenticate(
    lanes: &Lanes,
    live: &LiveSettings,
    peer: &Peer,
    credentials: Option<&Credentials>,
) -> Result<(Arc<User>, Proof), Problem> {
    // A server without passwords and users ignores credentials, which may be meant for a proxy in front of it.
    let ignores_credentials =
        live.users.iter().len() == 1 && live.users.default_user().has_no_password();
    if let Some(Credentials { scheme, user, password }) =
        credentials.filter(|_| !ignores_credentials)
    {
        let presented = match scheme {
            Scheme::Token => Presented::Token(password),
            Scheme::Basic if user.is_empty() => {
                Presented::Password { name: DEFAULT_USER, password }
            }
            Scheme::Basic => Presented::Password { name: user, password },
        };
        let user = lanes.authenticate(live, presented, peer.address)?;
        if !user.has_no_password() {
            return Ok((user, Proof::Password(*scheme)));
        }
        // An arbitrary token names nobody, so it does not override a certificate.
        if *scheme == Scheme::Basic {
            return Ok((user, Proof::None));
        }
    }
    if let Some(name) = &peer.certificate_name
        && let Ok(user) = lanes.authenticate(live, Presented::Certificate(name), peer.address)
    {
        return Ok((user, Proof::Certificate));
    }
    match lanes.authenticate(live, Presented::None, peer.address) {
        Ok(user) => Ok((user, Proof::None)),
        Err(LoginError::Rejected) => Err(Problem::of_command(NO_PASSWORD)),
        Err(error @ LoginError::NotReady) => Err(error.into()),
    }
}
