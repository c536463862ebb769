//! This module tells why a server in a container is out of reach. The log and `ringlane doctor` both report it, because
//! a health check inside the container passes all the same.

/// The variable by which images and several engines mark a container.
const VARIABLE: &str = "container";

pub fn is_inside() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|kind| !kind.is_empty())
}

/// What decides whether clients outside the container get in.
#[derive(Clone, Copy)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Reach {
    pub is_loopback_only: bool,
    /// The user `default` needs no password.
    pub is_open: bool,
    pub has_protected_mode: bool,
    pub is_in_cluster: bool,
}

impl Reach {
    /// Returns the problem and its remedy as sentences, or None if clients can connect.
    pub fn obstacle(self) -> Option<(&'static str, &'static str)> {
        const LOOPBACK: &str =
            "The server listens only on loopback, so no client outside its container can connect.";
        let is_protected = self.is_open && self.has_protected_mode;
        Some(match (self.is_loopback_only, is_protected) {
            (true, false) if !(self.is_open && self.is_in_cluster) => {
                (LOOPBACK, "Set the variable RINGLANE_BIND to *, and remove any --bind.")
            }
            (true, _) => (
                LOOPBACK,
                "Set the variables RINGLANE_BIND to * and RINGLANE_REQUIREPASS to a password, and remove any --bind.",
            ),
            (false, true) => (
                "No password is set, so protected mode refuses every client outside the container.",
                "Set the variable RINGLANE_REQUIREPASS to a password.",
            ),
            (false, false) => return None,
        })
    }
}
