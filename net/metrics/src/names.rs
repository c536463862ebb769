//! This module keeps command names in the letter case that clients used, for SLOWLOG and MONITOR. A request that
//! travels between lanes or waits for EXEC carries such a name by reference, without allocating.

use std::collections::HashMap;
use std::sync::{Mutex, OnceLock, PoisonError};

use ringlane_command::{CommandSpec, renames, table};

/// Names in mixed case that are remembered, over all lanes: each is kept for good. Further ones are
/// shown in small letters.
const MIXED_MAX: usize = 4096;

/// A row's name as clients send it, in small and in capital letters. For a subcommand it is the
/// name of its container: its own is an argument.
#[derive(Clone, Copy)]
struct Name {
    small: &'static [u8],
    capital: &'static [u8],
}

/// By the ids of the rows.
fn names() -> &'static [Name] {
    static NAMES: OnceLock<Vec<Name>> = OnceLock::new();
    NAMES.get_or_init(|| {
        let mut rows: Vec<&CommandSpec> = table::all_with_subcommands().collect();
        rows.sort_unstable_by_key(|row| row.id);
        let name = |row: &&CommandSpec| {
            let small = renames::name_to_send(renames::own_name(row));
            Name { small, capital: small.to_ascii_uppercase().leak() }
        };
        rows.iter().map(name).collect()
    })
}

/// A command's name behind a thin pointer, which keeps requests small.
pub type SentName = &'static &'static [u8];

/// The name of the command in small letters.
#[inline]
pub fn small(spec: &CommandSpec) -> SentName {
    &names()[usize::from(spec.id)].small
}

/// The name of the command as it was sent.
#[inline]
pub fn as_sent(spec: &CommandSpec, sent: &[u8]) -> SentName {
    let Name { small, capital } = &names()[usize::from(spec.id)];
    if sent == *capital {
        capital
    } else if sent == *small {
        small
    } else {
        mixed(sent, small)
    }
}

#[cold]
fn mixed(sent: &[u8], small: SentName) -> SentName {
    static MIXED: Mutex<Option<HashMap<&[u8], SentName>>> = Mutex::new(None);
    if !sent.eq_ignore_ascii_case(small) {
        return small;
    }
    let mut mixed = MIXED.lock().unwrap_or_else(PoisonError::into_inner);
    let mixed = mixed.get_or_insert_default();
    if let Some(known) = mixed.get(sent) {
        return known;
    }
    if mixed.len() >= MIXED_MAX {
        return small;
    }
    let name: &'static [u8] = Box::leak(sent.into());
    let name: SentName = Box::leak(Box::new(name));
    mixed.insert(name, name);
    name
}

/// The name of the row with this id.
pub fn command_name(id: u16) -> &'static str {
    static NAMES: OnceLock<Vec<&'static str>> = OnceLock::new();
    let names = NAMES.get_or_init(|| {
        let mut rows: Vec<&CommandSpec> = table::all_with_subcommands().collect();
        rows.sort_unstable_by_key(|row| row.id);
        rows.iter().map(|row| row.name).collect()
    });
    names[usize::from(id)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_letter_case() {
        let get = table::lookup(b"get").expect("a command");
        let list = table::find(b"client|list").expect("a subcommand");
        for (spec, sent) in [(get, "GET"), (get, "get"), (get, "gEt"), (list, "Client")] {
            assert_eq!(*as_sent(spec, sent.as_bytes()), sent.as_bytes());
        }
        assert_eq!(*as_sent(get, b"other"), b"get");
        assert_eq!(*small(list), b"client");
    }
}
