//! This module defines the command line of `ringlane backup`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command, value_parser};

use super::Backup;
use crate::address::Address;
use crate::cluster::arguments::{endpoint, password};
use crate::remote::{TlsArguments, tls_options, user_option};

const AFTER_HELP: &str = "\
Downloads a new snapshot from the server, or from each node that is the primary of some shards, and verifies it. The \
backup has all databases, functions and classes, and every write that the primaries had when it began. Shards that \
move or fail over meanwhile are fetched again from their new primary. If a shard cannot be fetched, the exit code is 1 \
and no files are left.

Restore it with `ringlane import --from DIR`. An address that begins with rediss:// uses TLS, as does each TLS option.";

/// Defines `ringlane backup` and its options.
pub fn command(name: &'static str) -> Command {
    let option = |name, value, text| Arg::new(name).long(name).value_name(value).help(text);
    Command::new(name)
        .about("Make a verified backup of a server or of a whole cluster")
        .after_help(AFTER_HELP)
        .arg(
            option("to", "DIR", "The directory for the backup, which must be new or empty")
                .required(true)
                .value_parser(value_parser!(PathBuf)),
        )
        .arg(
            option(
                "from",
                "URL",
                "The server or any node of the cluster, as redis://[user:password@]host[:port]",
            )
            .default_value("redis://127.0.0.1:6379"),
        )
        .arg(
            option(
                "timeout",
                "SECONDS",
                "Give up after this long without a missing shard arriving",
            )
            .default_value("60")
            .value_parser(value_parser!(u32)),
        )
        .arg(user_option())
        .args(endpoint().into_iter().filter(|option| option.get_id() == "pass"))
        .args(tls_options())
}

/// This reads the certificate files.
pub fn read(matches: &ArgMatches) -> Result<Backup, String> {
    let text = |name| matches.get_one::<String>(name).map(String::as_str);
    let mut source = Address::read(text("from").expect("it has a default"))?;
    if source.database.is_some() {
        return Err("a backup has all databases; remove the database from the address".to_owned());
    }
    source.complete_login(text("user"), &password(matches)?);
    let tls = TlsArguments::read(matches);
    if source.is_tls || tls.is_given() {
        source.endpoint = tls.secure(&source.endpoint)?;
    }
    let directory = matches.get_one::<PathBuf>("to").expect("it is required").clone();
    // `import --to` takes an address, so this mistake is likely. The address may hold a password.
    if directory.to_string_lossy().contains("://") {
        return Err("--to is the directory for the backup; give the server with --from".to_owned());
    }
    let seconds = *matches.get_one::<u32>("timeout").expect("it has a default");
    Ok(Backup { source, directory, timeout: Duration::from_secs(seconds.into()) })
}
