//! Looks commands up in the command table. A command is one row in its family's `rows.rs` and one handler. Arity
//! errors, routing, the merging of replies, `COMMAND`, help texts and the reference page all derive from the row.
//!
//! [`lookup`] finds a row by name, and [`resolve`] finds the row of a whole command or returns an error. Both take
//! names as clients send them, so they obey [`renames`]. [`find`] and [`resolve_own`] take the names of the rows.

use crate::rows::{COMMANDS, SUBCOMMAND_COUNT};
use crate::spec::CommandSpec;
use crate::{CommandError, compatibility, parse, renames};

pub use crate::rows::COMMAND_COUNT;

/// Every `CommandSpec::id`, of commands and subcommands, is below this.
pub const ID_COUNT: usize = COMMAND_COUNT + SUBCOMMAND_COUNT;

/// Every command, in the table's order: a command's `id` is its position.
pub fn all() -> &'static [CommandSpec] {
    &COMMANDS
}

/// Every command and every subcommand.
pub fn all_with_subcommands() -> impl Iterator<Item = &'static CommandSpec> {
    COMMANDS.iter().flat_map(|row| std::iter::once(row).chain(row.subcommands))
}

/// The commands that are not disabled, in the table's order.
pub fn enabled() -> impl Iterator<Item = &'static CommandSpec> {
    COMMANDS.iter().filter(|row| renames::is_enabled(row))
}

/// The commands that are not disabled, and their subcommands.
pub fn enabled_with_subcommands() -> impl Iterator<Item = &'static CommandSpec> {
    enabled().flat_map(|row| std::iter::once(row).chain(row.subcommands))
}

/// Finds a command by the name that clients use, ignoring case.
#[inline]
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    match renames::installed() {
        None => lookup_own(name),
        Some(renames) => renames.lookup(name),
    }
}

/// Finds a command by its name in the table, ignoring case and renames. This probes a small hash table and does not
/// allocate.
#[inline]
pub(crate) fn lookup_own(name: &[u8]) -> Option<&'static CommandSpec> {
    let wanted = Folded::of(name)?;
    let mut at = wanted.start();
    loop {
        let index = usize::from(INDEX[at]);
        if index == EMPTY {
            return None;
        }
        if NAMES[index] == wanted {
            return Some(&COMMANDS[index]);
        }
        at = (at + 1) % INDEX_LEN;
    }
}

/// Finds a command or subcommand by its name in the table, such as `get` or `config|get`.
pub fn find(full_name: &[u8]) -> Option<&'static CommandSpec> {
    find_by(full_name, lookup_own)
}

/// As [`find`], for a name that a client has sent.
pub fn find_current(full_name: &[u8]) -> Option<&'static CommandSpec> {
    find_by(full_name, lookup)
}

fn find_by(
    full_name: &[u8],
    lookup: impl Fn(&[u8]) -> Option<&'static CommandSpec>,
) -> Option<&'static CommandSpec> {
    match full_name.iter().position(|&byte| byte == b'|') {
        None => lookup(full_name),
        Some(bar) => lookup(&full_name[..bar])?.subcommand(&full_name[bar + 1..]),
    }
}

/// Returns the row of the command or subcommand that `args` calls, and checks its arity. `args` starts with the command
/// name.
#[inline]
pub fn resolve(args: &[&[u8]]) -> Result<&'static CommandSpec, CommandError> {
    resolve_by(args, lookup)
}

/// As [`resolve`], for a command under the name of its row, as nodes send it to each other.
#[inline]
pub fn resolve_own(args: &[&[u8]]) -> Result<&'static CommandSpec, CommandError> {
    resolve_by(args, lookup_own)
}

#[inline]
fn resolve_by(
    args: &[&[u8]],
    lookup: impl Fn(&[u8]) -> Option<&'static CommandSpec>,
) -> Result<&'static CommandSpec, CommandError> {
    let mut spec =
        args.first().and_then(|name| lookup(name)).ok_or_else(|| unknown_command(args))?;
    if !spec.subcommands.is_empty() && args.len() > 1 {
        spec = spec.subcommand(args[1]).ok_or_else(|| unknown_subcommand(spec, args[1]))?;
    }
    spec.check_arity(args.len())?;
    Ok(spec)
}

/// The most bytes of an unknown name, and of its arguments together, that an error quotes.
const UNKNOWN_BYTES_MAX: usize = 128;

/// The error for an unknown command, which quotes its first arguments.
#[cold]
pub fn unknown_command(args: &[&[u8]]) -> CommandError {
    let name = parse::shown(args.first().unwrap_or(&&b""[..]), UNKNOWN_BYTES_MAX);
    if let Ok(name) = str::from_utf8(&name)
        && let Some(reason) = compatibility::why_absent(name)
    {
        return CommandError::Text(format!("ERR unknown command '{name}': {reason}"));
    }
    let mut text = [b"ERR unknown command '", &name[..], b"'"].concat();
    if args.len() > 1 {
        text.extend(b", with args beginning with: ");
    }
    let mut quoted_bytes = 0;
    for argument in args.iter().skip(1) {
        if quoted_bytes >= UNKNOWN_BYTES_MAX {
            break;
        }
        let shown = parse::shown(argument, UNKNOWN_BYTES_MAX - quoted_bytes);
        quoted_bytes += argument.len().min(UNKNOWN_BYTES_MAX - quoted_bytes) + "'' ".len();
        text.extend([b"'", &shown[..], b"' "].concat());
    }
    CommandError::Bytes(text)
}

#[cold]
fn unknown_subcommand(container: &CommandSpec, name: &[u8]) -> CommandError {
    let name = parse::shown(name, UNKNOWN_BYTES_MAX);
    let help = format!("'. Try {} HELP.", container.name.to_ascii_uppercase());
    CommandError::Bytes([b"ERR unknown subcommand '", &name[..], help.as_bytes()].concat())
}

/// A command name of 1 to 24 bytes, in lower case and packed into integers, so that it compares in a few instructions.
/// `head` and `tail` may overlap.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Folded {
    head: u64,
    /// Bytes 8 to 15 of a name that is longer than 16 bytes, and otherwise 0.
    middle: u64,
    tail: u64,
    len: u8,
}

/// Converts eight ASCII bytes to lower case. Bytes below 64, such as a dot, are unchanged.
#[inline]
const fn fold(bytes: u64) -> u64 {
    bytes | (bytes & 0x4040_4040_4040_4040) >> 1
}

impl Folded {
    /// Returns `None` if the name is empty or longer than 24 bytes.
    #[inline]
    const fn of(name: &[u8]) -> Option<Self> {
        let len = name.len();
        let (head, tail) = if let (Some(head), Some(tail)) =
            (name.first_chunk::<8>(), name.last_chunk::<8>())
        {
            (u64::from_le_bytes(*head), u64::from_le_bytes(*tail))
        } else if let (Some(head), Some(tail)) = (name.first_chunk::<4>(), name.last_chunk::<4>()) {
            (u32::from_le_bytes(*head) as u64, u32::from_le_bytes(*tail) as u64)
        } else if let [first, .., last] = name {
            // Two or three bytes: first, second and last.
            (*first as u64 | (name[1] as u64) << 8, *last as u64)
        } else if let [only] = name {
            (*only as u64, 0)
        } else {
            return None;
        };
        let middle = if len <= 16 {
            0
        } else if len <= 24 {
            let (_, rest) = name.split_at(8);
            let Some(middle) = rest.first_chunk::<8>() else { return None };
            u64::from_le_bytes(*middle)
        } else {
            return None;
        };
        Some(Self { head: fold(head), middle: fold(middle), tail: fold(tail), len: len as u8 })
    }

    /// Returns the position in `INDEX` at which probing for this name starts.
    #[inline]
    const fn start(self) -> usize {
        let mixed = (self.head ^ self.tail.rotate_left(29) ^ self.len as u64)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed >> (64 - INDEX_BITS)) as usize
    }
}

const INDEX_BITS: u32 = 11;
const INDEX_LEN: usize = 1 << INDEX_BITS;
const EMPTY: usize = u16::MAX as usize;
const _: () = assert!(COMMAND_COUNT < EMPTY && COMMAND_COUNT * 4 <= INDEX_LEN);

static NAMES: [Folded; COMMAND_COUNT] = {
    let mut names = [Folded { head: 0, middle: 0, tail: 0, len: 0 }; COMMAND_COUNT];
    let mut at = 0;
    while at < COMMAND_COUNT {
        let name = COMMANDS[at].name.as_bytes();
        let mut byte = 0;
        while byte < name.len() {
            // Folding is exact for letters and dots. `_` collides only with the unprintable byte 0x7F.
            assert!(name[byte].is_ascii_lowercase() || matches!(name[byte], b'_' | b'.'));
            byte += 1;
        }
        names[at] = Folded::of(name).expect("1 to 24 letters");
        at += 1;
    }
    names
};

/// A hash table with open addressing, whose entries are positions in `COMMANDS` or `EMPTY`.
static INDEX: [u16; INDEX_LEN] = {
    let mut index = [EMPTY as u16; INDEX_LEN];
    let mut row = 0;
    while row < COMMAND_COUNT {
        let mut at = NAMES[row].start();
        while index[at] as usize != EMPTY {
            at = (at + 1) % INDEX_LEN;
        }
        index[at] = row as u16;
        row += 1;
    }
    index
};
