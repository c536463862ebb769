//! Recognizes the `user` line that Redis writes for an unrestricted `default` whenever it rewrites its file. Such a
//! line is only another way to state `requirepass`. It defines no user, so it leaves all channels open, may accompany
//! `aclfile`, and applies to one node of a cluster.

use std::fmt::Write;

use sha2::{Digest, Sha256};

/// What a line says of the password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Password<'a> {
    /// `nopass`, or nothing: `requirepass` alone counts.
    Unspecified,
    /// `>password`.
    Plain(&'a str),
    /// `#` and its SHA-256 in hex digits.
    Hashed(&'a str),
}

impl Password<'_> {
    pub(crate) fn agrees_with(self, requirepass: &str) -> bool {
        match self {
            Self::Unspecified => true,
            Self::Plain(password) => password == requirepass,
            Self::Hashed(hash) => {
                let mut digits = String::new();
                for byte in Sha256::digest(requirepass.as_bytes()) {
                    write!(digits, "{byte:02x}").expect("a string takes all");
                }
                digits.eq_ignore_ascii_case(hash)
            }
        }
    }
}

const HASH_DIGITS: usize = 64;

/// Reads `default on nopass sanitize-payload ~* &* +@all` and its like. Returns None for any other line.
pub(crate) fn parse(words: &[String]) -> Option<Password<'_>> {
    let mut words = words.iter().flat_map(|word| word.split_whitespace());
    words.next().filter(|name| *name == "default")?;
    let mut password = Password::Unspecified;
    // A new user has no permissions.
    let (mut on, mut keys, mut commands) = (false, false, false);
    for word in words {
        match word.to_ascii_lowercase().as_str() {
            "on" => on = true,
            "off" => on = false,
            "~*" | "allkeys" => keys = true,
            "resetkeys" => keys = false,
            "+@all" | "allcommands" => commands = true,
            "-@all" | "nocommands" => commands = false,
            "nopass" | "resetpass" => password = Password::Unspecified,
            "reset" => (on, keys, commands) = (false, false, false),
            "sanitize-payload"
            | "skip-sanitize-payload"
            | "&*"
            | "allchannels"
            | "resetchannels" => {}
            _ if password != Password::Unspecified => return None,
            _ => {
                password = match word.split_at_checked(1)? {
                    (">", plain) => Password::Plain(plain),
                    ("#", hash) if hash.len() == HASH_DIGITS => Password::Hashed(hash),
                    _ => return None,
                };
            }
        }
    }
    (on && keys && commands).then_some(password)
}
