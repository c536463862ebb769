//! This module defines the ways in which a client can prove its user, on any port.

use std::sync::Arc;

use ringlane_access::{DEFAULT_USER, Denial, User, Users};

/// What a client presents. It has no `Debug`, because it holds passwords.
#[derive(Clone, Copy)]
pub enum Credentials<'a> {
    /// The client is `default`, if that user needs no password.
    None,
    Password {
        name: &'a [u8],
        password: &'a [u8],
    },
    /// An HTTP bearer token.
    Token(&'a [u8]),
    /// The name in a verified client certificate.
    Certificate(&'a [u8]),
}

/// Why a client has not been authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginError {
    /// The credentials match no enabled user.
    Rejected,
    /// The node has restarted, and its saved users may be out of date. The client can try again.
    NotReady,
}

impl LoginError {
    /// The RESP error.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Rejected => "WRONGPASS invalid username-password pair or user is disabled.",
            Self::NotReady => {
                "LOADING This node cannot authenticate clients until it has rejoined its cluster"
            }
        }
    }
}

impl<'a> Credentials<'a> {
    pub(super) fn user(self, users: &Users) -> Option<&Arc<User>> {
        let user = match self {
            Self::None => Some(users.default_user()).filter(|user| user.has_no_password()),
            Self::Password { name, password } => users.authenticate(name, password),
            Self::Token(token) => users.by_token(token),
            Self::Certificate(name) => users.get(name),
        };
        user.filter(|user| user.is_enabled())
    }

    /// The denial and the user name for ACL LOG, if the credentials are rejected.
    pub(super) fn failure(self, command: &[u8]) -> Option<(Denial, &'a [u8])> {
        match self {
            Self::None => None,
            Self::Password { name, .. } => Some((Denial::auth(command), name)),
            Self::Token(_) => Some((Denial::auth(command), DEFAULT_USER)),
            Self::Certificate(name) => Some((Denial::certificate(), name)),
        }
    }
}
