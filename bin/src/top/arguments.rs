//! This module defines the command line of `ringlane top`.

use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

use super::command::Top;
use crate::remote;

/// Defines `ringlane top` and its options.
pub fn command(name: &'static str) -> Command {
    Command::new(name)
        .about("Show live statistics of a running server")
        .after_help("Press q to quit.")
        // As in redis-cli, -h is the host.
        .disable_help_flag(true)
        .args(remote::options())
        .arg(
            Arg::new("interval")
                .short('i')
                .long("interval")
                .value_name("SECONDS")
                .default_value("2")
                .value_parser(value_parser!(u64).range(1..=3600))
                .help("The time between updates"),
        )
        .arg(
            Arg::new("once").long("once").action(ArgAction::SetTrue).help(
                "Print one page and exit; this is the default when the output is not a terminal",
            ),
        )
}

pub fn read(matches: &ArgMatches) -> Result<Top, String> {
    Ok(Top {
        server: remote::read(matches)?,
        interval: Duration::from_secs(*matches.get_one("interval").expect("it has a default")),
        once: matches.get_flag("once"),
    })
}
