//! Defines the limits on users, their rules and the log.

/// The most users, including `default`.
pub const USERS_MAX: usize = 16_384;
pub const NAME_BYTES_MAX: usize = 256;
/// The most passwords of one user.
pub const PASSWORDS_MAX: usize = 32;
/// A shorter password does not identify its user as a bearer token.
pub const TOKEN_BYTES_MIN: usize = 32;
/// The most selectors in parentheses that one user has.
pub const SELECTORS_MAX: usize = 1024;
/// The most key patterns of one selector, and the most patterns for tags and for channels.
pub const PATTERNS_MAX: usize = 16_384;
/// The most rules about commands and categories that one selector keeps.
pub const COMMAND_RULES_MAX: usize = 512;
/// The most bytes of one user's rules about commands, keys, channels and databases, as ACL LIST shows them.
pub const PERMISSION_BYTES_MAX: usize = 508 * 1024;
/// No user's line in ACL LIST or encoding is longer. This follows from the other limits.
pub const USER_BYTES_MAX: usize = 512 * 1024;
/// The most bytes of the rules in one command or line.
pub const INPUT_BYTES_MAX: usize = 1 << 20;
pub const PASSWORD_BYTES_MAX: usize = 64 * 1024;
/// The most bytes of the names and encodings of all users.
pub const TABLE_BYTES_MAX: usize = 16 << 20;
pub const FILE_BYTES_MAX: usize = 32 << 20;
/// Reading a file stops after this many errors.
pub const FILE_ERRORS_MAX: usize = 16;
/// The work that a selector spends on one key or channel. A pattern costs its length times that of the name, both
/// counted from its first wildcard, and does not match if that exceeds what is left. Exact names, patterns of the
/// form `prefix*`, and patterns whose beginning differs from the name cost nothing.
pub const MATCH_STEPS_MAX: usize = 1 << 20;
/// The log never holds more entries, whatever `acllog-max-len` says.
pub const LOG_ENTRIES_MAX: usize = 1024;
/// Errors and the log cut rules, keys, names and client information to this length.
pub const SHOWN_BYTES_MAX: usize = 1024;

/// The limits on one user that nodes have before protocol 6.
pub(crate) const LEGACY_SELECTORS_MAX: usize = 32;
pub(crate) const LEGACY_PATTERNS_MAX: usize = 512;
pub(crate) const LEGACY_PERMISSION_BYTES_MAX: usize = 28 * 1024;

// A hash is listed in 66 bytes, and the flags take less than 64.
const _: () =
    assert!(PERMISSION_BYTES_MAX + PASSWORDS_MAX * 66 + NAME_BYTES_MAX + 64 <= USER_BYTES_MAX);
// Whatever is listed or saved can be read again.
const _: () = assert!(USER_BYTES_MAX <= INPUT_BYTES_MAX && 2 * TABLE_BYTES_MAX <= FILE_BYTES_MAX);
