//! This module implements `ringlane check`, which verifies an RDB file or a journal.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use ringlane_base::{Millis, Now};

const AFTER_HELP: &str = "\
Reads all of the file without loading it, and prints what it holds. The exit code is 1 if it is damaged, too new or \
unreadable. An unfinished write at the end of a journal is not damage.

--truncate discards every change from the damage on, so keys that were deleted or overwritten later come back. Copy the \
journal's directory first. A journal that a server is using is refused.";

#[derive(Debug)]
pub struct Check {
    path: PathBuf,
    truncates: bool,
}

impl Check {
    /// Defines `ringlane check` and its options.
    pub fn command(name: &'static str) -> Command {
        Command::new(name)
            .about("Verify an RDB file or a journal, and show what it holds")
            .after_help(AFTER_HELP)
            .arg(
                Arg::new("path")
                    .value_name("PATH")
                    .required(true)
                    .value_parser(value_parser!(PathBuf))
                    .help("An RDB file, a journal directory, or one file of a journal"),
            )
            .arg(Arg::new("truncate").long("truncate").action(ArgAction::SetTrue).help(
                "Cut a damaged journal off at the damage, so that a server can load the rest",
            ))
    }

    pub fn read(matches: &ArgMatches) -> Self {
        let path = matches.get_one::<PathBuf>("path").expect("it is required").clone();
        Self { path, truncates: matches.get_flag("truncate") }
    }

    pub fn run(&self) -> Result<(), String> {
        let now = Now::both(Millis(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64));
        let report = ringlane_disk::load::check(&self.path, self.truncates, now)?;
        print!("{report}");
        report.damage.map_or(Ok(()), Err)
    }
}
