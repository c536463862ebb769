//! This module defines the command line of `ringlane region`.

use clap::{Arg, ArgAction, ArgMatches, Command};
use ringlane_settings::RegionLink;

use super::command::{Action, Region};
use crate::remote;

const AFTER_HELP: &str = "\
A link brings the writes of another region to this one, so each region must add all the others. In a cluster, any node \
will do. The options above select the server of this region; that server logs in to the other region with its settings \
region-user, region-password and region-ca-cert-file. See docs/regions.md.

Examples:
  ringlane region add eu rediss://cache.eu.example:6379
  ringlane region status";

const AFTER_ADD: &str = "\
If the link does not work, the exit code is 1. The link stays in place, and the server keeps trying. Adding a region again \
changes its address.";

/// Defines `ringlane region` with its subcommands.
pub fn command(name: &'static str) -> Command {
    // As in redis-cli, -h is the host.
    let command = |name, about| Command::new(name).about(about).disable_help_flag(true);
    let region = Arg::new("name").value_name("NAME").required(true).help("The other region's name");
    let address = Arg::new("address")
        .value_name("URL")
        .required(true)
        .help("Its main port, as redis://host:port, or as rediss://host:port for TLS");
    let json = Arg::new("json")
        .long("json")
        .action(ArgAction::SetTrue)
        .help("Print the resulting status as one line of JSON");
    command(name, "Inspect and manage the links to other regions")
        .after_help(AFTER_HELP)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .args(remote::options().chain([json]).map(|option| option.global(true)))
        .subcommands([
            command("add", "Add a link to another region, and check that it works")
                .after_help(AFTER_ADD)
                .args([&region, &address]),
            command("remove", "Remove a link, and stop keeping tombstones for that region")
                .arg(&region),
            command("status", "Show the state, lag, conflicts and resets of each link"),
        ])
}

pub fn read(matches: &ArgMatches) -> Result<Region, String> {
    let (name, options) = matches.subcommand().expect("clap requires a subcommand");
    let text = |name| options.get_one::<String>(name).expect("it is required");
    let action = match name {
        "add" => Action::Add(RegionLink::parse(text("name"), text("address"))?),
        "remove" => Action::Remove(text("name").clone()),
        "status" => Action::Status,
        _ => unreachable!("clap accepts no other subcommand"),
    };
    Ok(Region { server: remote::read(options)?, json: options.get_flag("json"), action })
}
