//! Writes RESP commands under their current names.

use std::sync::OnceLock;

use crate::{put_all, put_number};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Get,
    Touch,
    Store,
    Count,
    Del,
    FlushDb,
    Invalidate,
    Scan,
    Info,
    Auth,
    Ping,
    Quit,
}

/// The names, in the order of `Command`.
const OWN_NAMES: [&str; Command::Quit as usize + 1] = [
    "MC.GET",
    "MC.TOUCH",
    "MC.STORE",
    "MC.COUNT",
    "DEL",
    "FLUSHDB",
    "INVALIDATE",
    "SCAN",
    "INFO",
    "AUTH",
    "PING",
    "QUIT",
];

type EncodedNames = [Vec<u8>; OWN_NAMES.len()];
static NAMES: OnceLock<EncodedNames> = OnceLock::new();

/// Makes all translators obey `rename-command`. `current_name` returns None for a disabled command. This has no effect
/// once a request has been translated.
pub fn use_command_names(current_name: fn(&'static str) -> Option<&'static str>) {
    NAMES.get_or_init(|| encode_names(current_name));
}

fn encode_names(current_name: fn(&'static str) -> Option<&'static str>) -> EncodedNames {
    OWN_NAMES.map(|own| {
        // Another command may have been given the name of a disabled one.
        let (disabled, mut encoded) = (format!("{own} (disabled)"), Vec::new());
        put_bulk(&mut encoded, current_name(own).unwrap_or(&disabled).as_bytes());
        encoded
    })
}

impl Command {
    /// Writes the name, which this many arguments must follow.
    #[inline]
    pub fn begin(self, arguments: usize, resp: &mut Vec<u8>) {
        debug_assert!(arguments < 9, "the count has one digit");
        let name = &NAMES.get_or_init(|| encode_names(Some))[self as usize];
        put_all(resp, [&[b'*', b'1' + arguments as u8, b'\r', b'\n'], name]);
    }

    pub fn put(self, arguments: &[&[u8]], resp: &mut Vec<u8>) {
        self.begin(arguments.len(), resp);
        for argument in arguments {
            put_bulk(resp, argument);
        }
    }
}

#[inline]
pub fn put_length(resp: &mut Vec<u8>, bytes: usize) {
    resp.push(b'$');
    put_number(resp, bytes as u64);
    resp.extend_from_slice(b"\r\n");
}

#[inline]
pub fn put_bulk(resp: &mut Vec<u8>, bytes: &[u8]) {
    put_length(resp, bytes.len());
    put_all(resp, [bytes, b"\r\n"]);
}

/// An option of the `MC` commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Letter {
    Flags = b'F',
    Ttl = b'T',
    IfMissing = b'N',
    Refresh = b'R',
    Cas = b'C',
    Delta = b'D',
    Initial = b'J',
    BytesMax = b'L',
    Add = b'E',
    Replace = b'X',
    Append = b'A',
    Prepend = b'P',
    Delete = b'K',
    Cancel = b'Q',
    ReportsCas = b'c',
    ReportsTtl = b't',
    ReportsSize = b's',
    ReportsUse = b'h',
    ReportsLease = b'w',
    OmitsValue = b'n',
    LeavesNoTrace = b'u',
    AmongMany = b'm',
    Invalidates = b'I',
    Empties = b'x',
    Decrements = b'd',
    Outdates = b'o',
}

/// The options of the command that is being put together. Each letter is added at most twice.
#[derive(Debug, Default)]
pub struct Letters(pub Vec<u8>);

impl Letters {
    #[inline]
    pub fn add(&mut self, letter: Letter) {
        self.0.push(letter as u8);
    }

    #[inline]
    pub fn add_if(&mut self, is_wanted: bool, letter: Letter) {
        if is_wanted {
            self.add(letter);
        }
    }

    #[inline]
    pub fn add_number(&mut self, letter: Letter, number: impl Into<u64>) {
        self.add(letter);
        put_number(&mut self.0, number.into());
    }

    #[inline]
    pub fn add_nonzero(&mut self, letter: Letter, number: impl Into<u64>) {
        if let number @ 1.. = number.into() {
            self.add_number(letter, number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disabled_command_is_not_sent_under_its_own_name() {
        let names = encode_names(|own| (own == "DEL").then_some("x"));
        assert_eq!(names[Command::Del as usize], b"$1\r\nx\r\n");
        assert_eq!(names[Command::FlushDb as usize], b"$18\r\nFLUSHDB (disabled)\r\n");
    }
}
