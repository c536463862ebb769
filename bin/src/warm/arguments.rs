//! This module defines the command line of `ringlane warm`.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command, value_parser};

use super::command::Warm;
use crate::remote;

const BATCH_KEYS_MAX: i64 = 1024;

const AFTER_HELP: &str = "\
Sends GET for each key, so that the server loads the missing ones from the origins of their classes. In a cluster, any \
node will do. A key counts as loaded if it has a value, even one that was already cached. It counts as absent if its \
origin has no value, or if it is missing and has no origin. The exit code is 1 if any key failed.

The file may be in UTF-8, or in UTF-16 with a byte-order mark. Empty lines are skipped, and spaces are part of a key. \
A line may have up to 64 KiB.";

/// Defines `ringlane warm` and its options.
pub fn command(name: &'static str) -> Command {
    Command::new(name)
        .about("Load a list of keys from their origins into the cache")
        .after_help(AFTER_HELP)
        // As in redis-cli, -h is the host.
        .disable_help_flag(true)
        .args(remote::options())
        .arg(
            Arg::new("file")
                .value_name("FILE")
                .required(true)
                .value_parser(value_parser!(PathBuf))
                .help("A file with one key per line, or `-` for standard input"),
        )
        .arg(
            Arg::new("batch")
                .long("batch")
                .value_name("N")
                .default_value("32")
                .value_parser(value_parser!(u16).range(1..=BATCH_KEYS_MAX))
                .help("The number of keys to request at a time"),
        )
}

pub fn read(matches: &ArgMatches) -> Result<Warm, String> {
    Ok(Warm {
        server: remote::read(matches)?,
        file: matches.get_one::<PathBuf>("file").filter(|path| path.as_os_str() != "-").cloned(),
        batch: usize::from(*matches.get_one::<u16>("batch").expect("it has a default")),
    })
}
