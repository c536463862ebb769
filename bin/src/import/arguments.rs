//! This module defines the command line of `ringlane import`.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command};

use super::Import;
use crate::address::Address;
use crate::remote::{TLS_HEADING, TlsArguments, tls_options, user_option};

/// Defines `ringlane import` and its options.
pub fn command(name: &'static str) -> Command {
    let number = |name, value, text| Arg::new(name).long(name).value_name(value).help(text);
    Command::new(name)
        .about("Copy all keys from Redis, Valkey, Ringlane, a file or a backup")
        .after_help(
            "Keys keep their expiry. Between Ringlane servers they also keep their tags and sliding expiry, and \
             versioned keys get a new version. Writes to the source during the import may be missed. To avoid \
             that, use --follow, or point the application at the new server first, and import with --keep-existing so \
             that its new writes are kept.\n\nWith --follow, a Redis or Valkey source needs a Ringlane target. A Ringlane \
             server or cluster can be followed by Redis, Valkey, a Redis Cluster or Ringlane: each key is copied again \
             when it changes. Wait for `in step with the source`, stop the writes, and press Ctrl-C. The command then says \
             whether it is safe to switch.\n\nFunctions are copied only with --follow or from a file or a backup. Otherwise, use \
             FUNCTION DUMP on the source and FUNCTION RESTORE on the target.\n\nWith --state, running the same command again resumes \
             an interrupted import. Without it, the import starts over.\n\nAn address that begins with rediss:// uses \
             TLS, and --tls turns it on for both servers. The other TLS options apply to each server that uses TLS.",
        )
        .arg(
            number("from", "URL", "The source server, as redis://[user:password@]host:port[/database]; ?db=N also selects the database. \
                It may also be the directory of a backup, or the path of an RDB file, an append-only file or an appendonlydir")
                .required(true),
        )
        .arg(
            number("to", "URL", "The target server [default: redis://127.0.0.1:6379]")
                .default_value("redis://127.0.0.1:6379")
                .hide_default_value(true),
        )
        .arg(
            Arg::new("follow")
                .long("follow")
                .action(ArgAction::SetTrue)
                .conflicts_with_all(["match", "database", "keep-existing", "state"])
                .help("Keep the target in step with a Redis, Valkey or Ringlane server or cluster until interrupted"),
        )
        .arg(
            Arg::new("flush")
                .long("flush")
                .action(ArgAction::SetTrue)
                .conflicts_with("keep-existing")
                .help("Remove the target's keys and functions first; only with --follow, a file or a backup"),
        )
        .arg(
            Arg::new("skip-unsupported")
                .long("skip-unsupported")
                .action(ArgAction::SetTrue)
                .help("Skip and count the keys of types that the target lacks: the values of modules, arrays, and at Redis 7.0 hashes with expiring fields"),
        )
        .arg(number("match", "PATTERN", "Copy only the keys that match this glob pattern"))
        .arg(
            number("database", "N", "Copy only this database; may be repeated [default: all]")
                .action(ArgAction::Append)
                .value_parser(clap::value_parser!(i64).range(0..)),
        )
        .arg(
            Arg::new("keep-existing")
                .long("keep-existing")
                .action(ArgAction::SetTrue)
                .help("Keep keys that already exist on the target instead of replacing them"),
        )
        .arg(
            number("batch", "N", "The number of keys to request at a time [default: 500]")
                .default_value("500")
                .hide_default_value(true)
                .value_parser(clap::value_parser!(u64).range(1..=100_000)),
        )
        .arg(
            number("state", "FILE", "Record progress in this file, and resume from it")
                .value_parser(clap::value_parser!(PathBuf)),
        )
        .args(access_options())
}

pub fn read(matches: &ArgMatches) -> Result<Import, String> {
    let text = |name| matches.get_one::<String>(name).cloned();
    let import = Import {
        from: text("from").expect("it is required"),
        to: text("to").expect("it has a default"),
        source_tls: TlsArguments::read(matches),
        target_tls: target_tls(matches),
        user: text("user"),
        pattern: text("match"),
        databases: matches.get_many("database").unwrap_or_default().copied().collect(),
        keep_existing: matches.get_flag("keep-existing"),
        batch: usize::try_from(*matches.get_one::<u64>("batch").expect("it has a default"))
            .expect("bounded by its range"),
        state: matches.get_one::<PathBuf>("state").cloned(),
        follow: matches.get_flag("follow"),
        flush: matches.get_flag("flush"),
        skips_unsupported: matches.get_flag("skip-unsupported"),
    };
    check_access(&import)?;
    Ok(import)
}

/// The options for the login and for TLS.
fn access_options() -> impl Iterator<Item = Arg> {
    let target = |name: &'static str, value: &'static str| {
        let help = format!("Replaces --{} for the target", name.trim_start_matches("to-"));
        Arg::new(name).long(name).value_name(value).help(help).help_heading(TLS_HEADING)
    };
    tls_options().into_iter().chain([
        target("to-cacert", "FILE"),
        target("to-cert", "FILE"),
        target("to-key", "FILE").requires("to-cert"),
        target("to-sni", "NAME"),
        user_option().help("The ACL user for each address that has a password but names no user"),
    ])
}

/// Each of the target's own options implies TLS for it.
fn target_tls(matches: &ArgMatches) -> TlsArguments {
    let path = |name| matches.get_one::<String>(name).map(PathBuf::from);
    let mut target = TlsArguments::read(matches);
    if let cacert @ Some(_) = path("to-cacert") {
        target = TlsArguments { tls: true, cacert, insecure: false, ..target };
    }
    if let cert @ Some(_) = path("to-cert") {
        target = TlsArguments { tls: true, cert, key: path("to-key"), ..target };
    }
    if let sni @ Some(_) = matches.get_one("to-sni").cloned() {
        target = TlsArguments { tls: true, sni, ..target };
    }
    target
}

/// Refuses options that would have no effect, so that nobody takes a plain connection for a protected one.
fn check_access(import: &Import) -> Result<(), String> {
    let mut addresses = vec![Address::read(&import.to)?];
    if !import.is_from_file() {
        addresses.push(Address::read(&import.from)?);
    }
    if import.source_tls.is_given()
        && !import.target_tls.tls
        && !addresses.iter().any(|it| it.is_tls)
    {
        return Err(
            "the TLS options need --tls, or an address that begins with rediss://".to_owned()
        );
    }
    if import.user.is_some() && addresses.iter().all(|it| it.login.is_none()) {
        return Err(
            "--user needs an address with a password, such as redis://:password@host".to_owned()
        );
    }
    Ok(())
}
