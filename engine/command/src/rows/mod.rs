//! Assembles the command table at compile time, and numbers its rows. A row describes one command, and a family is a
//! group of related commands, such as those on hashes.
//!
//! The rows of a family of data commands are in that family's directory, beside their handlers. The rows
//! of the commands about connections and the server are in this directory. `syntax.rs` describes how a
//! row is written.
//!
//! A row's number is only an index within this process. Nodes send each other command names, and no number
//! is stored, so rows and families may be added or reordered freely.

use crate::spec::{CommandSpec, Flags};

#[macro_use]
pub mod syntax;

mod pubsub;
mod regions;
mod server;
mod subcommands;
mod transactions;

/// Every family, in table order. A new family needs one line here.
const FAMILIES: &[&[CommandSpec]] = &[
    crate::strings::rows::STRINGS,
    crate::keys::rows::KEYS,
    crate::hash::rows::HASHES,
    crate::list::rows::LISTS,
    crate::set::rows::SETS,
    crate::sorted::rows::SORTED_SETS,
    crate::stream::rows::STREAMS,
    crate::bitmap::rows::BITMAPS,
    crate::hyperloglog::rows::HYPERLOGLOGS,
    crate::geo::rows::GEO,
    crate::script::rows::SCRIPTING,
    crate::caching::rows::CACHING,
    crate::memcached::rows::MEMCACHED,
    regions::REGIONS,
    transactions::TRANSACTIONS,
    pubsub::PUBSUB,
    server::SERVER,
];

/// The number of commands, not counting subcommands.
pub const COMMAND_COUNT: usize = {
    let (mut count, mut family) = (0, 0);
    while family < FAMILIES.len() {
        count += FAMILIES[family].len();
        family += 1;
    }
    count
};

/// The number of subcommands of all commands.
pub const SUBCOMMAND_COUNT: usize = {
    let (mut count, mut command) = (0, 0);
    while command < COMMAND_COUNT {
        count += declared(command).subcommands.len();
        command += 1;
    }
    count
};

const _: () = assert!(COMMAND_COUNT + SUBCOMMAND_COUNT <= u16::MAX as usize);

/// Every command. Its `id` is its position, and its `subcommands` are a part of [`SUBCOMMANDS`].
pub static COMMANDS: [CommandSpec; COMMAND_COUNT] = {
    let mut rows = [PLACEHOLDER; COMMAND_COUNT];
    let mut remaining: &[CommandSpec] = &SUBCOMMANDS;
    let mut id = 0;
    while id < COMMAND_COUNT {
        let row = declared(id);
        rows[id] = numbered(row, id);
        (rows[id].subcommands, remaining) = remaining.split_at(row.subcommands.len());
        id += 1;
    }
    rows
};

/// Every subcommand, in the order of the commands. The numbers follow those of all commands.
static SUBCOMMANDS: [CommandSpec; SUBCOMMAND_COUNT] = {
    let mut rows = [PLACEHOLDER; SUBCOMMAND_COUNT];
    let (mut position, mut command) = (0, 0);
    while command < COMMAND_COUNT {
        let mut remaining = declared(command).subcommands;
        while let [row, rest @ ..] = remaining {
            rows[position] = numbered(row, COMMAND_COUNT + position);
            position += 1;
            remaining = rest;
        }
        command += 1;
    }
    rows
};

/// The initial value of the arrays' elements, all of which are overwritten.
const PLACEHOLDER: CommandSpec = numbered(declared(0), 0);

/// The command at this position of the table, as its family declares it.
const fn declared(mut position: usize) -> &'static CommandSpec {
    let mut family = 0;
    while position >= FAMILIES[family].len() {
        position -= FAMILIES[family].len();
        family += 1;
    }
    &FAMILIES[family][position]
}

/// Copies a row, and adds its number and the flags that follow from its other fields.
const fn numbered(row: &CommandSpec, id: usize) -> CommandSpec {
    let flags = if row.is_plain() { row.flags.union(Flags::PLAIN) } else { row.flags };
    CommandSpec { id: id as u16, flags, ..*row }
}
