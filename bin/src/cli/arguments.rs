//! This module defines the command line of `ringlane cli`. The options have the names that redis-cli gives them.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::net::IpAddr;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use ringlane_client::Endpoint;
use ringlane_tls::Trust;

use super::command::Cli;
use super::link::{FOREVER, Options};
use super::output::Form;
use crate::arguments::VERSION;
use crate::{remote, secrets};

const AFTER_HELP: &str = "\
Without a command, it reads one from each line of standard input. As with redis-cli, an error reply leaves the exit \
code at 0 unless -e is given. The server's variables RINGLANE_PORT and RINGLANE_REQUIREPASS also apply here, but that \
password is not sent to a server that -h, -s or -u names. Under the name redis-cli or valkey-cli, the program runs this \
subcommand.

Examples:
  ringlane cli set greeting hello
  ringlane cli -h cache2 -n 1 hgetall user:7
  ringlane cli -x set logo < logo.png";

const PASSWORD_WARNING: &str = "Warning: Using a password with '-a' or '-u' option on the command line interface may not be safe.";

/// Defines `ringlane cli` and its options.
pub fn command(name: &'static str) -> Command {
    let flag = |name: &'static str, help: &'static str| {
        Arg::new(name).action(ArgAction::SetTrue).help(help)
    };
    let long = |name, help| flag(name, help).long(name);
    let words = Arg::new("words").value_name("COMMAND").help("A command and its arguments");
    Command::new(name)
        .about("Send commands to a server, as redis-cli does")
        .after_help(AFTER_HELP)
        .version(VERSION)
        .disable_version_flag(true)
        // As in redis-cli, -h is the host.
        .disable_help_flag(true)
        .args_override_self(true)
        .args(remote::options())
        .mut_arg("pass", |password| password.allow_hyphen_values(true))
        .args([
            Arg::new("socket")
                .short('s')
                .value_name("PATH")
                .value_parser(value_parser!(PathBuf))
                .help("The server's Unix socket, instead of its host and port"),
            Arg::new("database")
                .short('n')
                .value_name("NUMBER")
                .value_parser(value_parser!(i64))
                .help("The database to select"),
            Arg::new("timeout")
                .short('t')
                .value_name("SECONDS")
                .value_parser(timeout)
                .help("The time limit for connecting [default: 0, which is none]"),
            flag("resp2", "Use RESP2, which is the default").short('2').overrides_with("resp3"),
            flag("resp3", "Use RESP3").short('3'),
            flag("cluster", "Follow the MOVED and ASK redirects of a cluster").short('c'),
            flag("errors", "Exit with 1 if the reply to COMMAND is an error").short('e'),
            flag("input", "Read the last argument of COMMAND from standard input").short('x'),
            long("raw", "Print replies as they are; the default unless the output is a terminal"),
            long("no-raw", "Print replies with their types, and quote strings")
                .overrides_with("raw"),
            long("no-auth-warning", "Do not warn about a password on the command line"),
            long("version", "Print version").short('v').action(ArgAction::Version),
            words.num_args(1..).trailing_var_arg(true).value_parser(value_parser!(OsString)),
        ])
}

pub fn read(matches: &ArgMatches) -> Result<Cli, String> {
    let is_given = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
    let variable = ["VALKEYCLI_AUTH", "REDISCLI_AUTH"].iter().find_map(|it| std::env::var(it).ok());
    let password = match matches.get_one::<String>("pass").cloned().or(variable) {
        Some(password) => password,
        None if ["host", "socket", "uri"].into_iter().any(is_given) => String::new(),
        None => secrets::variable("requirepass")?.unwrap_or_default(),
    };
    let mut server = remote::read_with(matches, &password)?;
    if let Some(path) = matches.get_one::<PathBuf>("socket") {
        server.endpoint = Endpoint::Unix(path.clone());
    }
    // redis-cli checks no name, and health checks rely on that, because certificates seldom name the loopback address.
    let tls = remote::TlsArguments::read(matches);
    if let (Endpoint::Tls(host, ..), Trust::Ca(path), None) =
        (&server.endpoint, tls.trust(), &tls.sni)
        && (host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback()))
    {
        let trust = Trust::CaForAnyName(path);
        server.endpoint = tls.secure_with(&server.endpoint, &trust, tls.identity().as_ref())?;
    }
    // In `redis://word@host`, redis-cli takes the word for the password.
    let has_one_word = matches.get_one::<String>("uri").is_some_and(|url| !url.contains(":@"));
    if let Some(login) = server.login.as_mut().filter(|it| it.password.is_empty())
        && has_one_word
        && !is_given("user")
    {
        login.password = login.user.take().unwrap_or_default();
    }
    let shows_password = is_given("pass")
        || (is_given("uri")
            && server.login.as_ref().is_some_and(|it| it.password != password.as_bytes()));
    let is_raw =
        matches.get_flag("raw") || !(matches.get_flag("no-raw") || io::stdout().is_terminal());
    let words = matches.get_many::<OsString>("words").into_iter().flatten();
    Ok(Cli {
        options: Options {
            endpoint: server.endpoint,
            login: server.login,
            database: matches.get_one("database").copied().or(server.database).unwrap_or(0),
            uses_resp3: matches.get_flag("resp3"),
            follows_redirects: matches.get_flag("cluster"),
            connect_timeout: matches.get_one("timeout").copied().unwrap_or(FOREVER),
        },
        words: words.map(|word| word.clone().into_vec()).collect(),
        form: if is_raw { Form::Raw } else { Form::Quoted },
        reads_last_word: matches.get_flag("input"),
        fails_on_error: matches.get_flag("errors"),
        warning: (shows_password && !matches.get_flag("no-auth-warning"))
            .then_some(PASSWORD_WARNING),
    })
}

fn timeout(text: &str) -> Result<Duration, &'static str> {
    let time = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let time = time.ok_or("expected a number of seconds, such as 2 or 0.5")?;
    Ok(if time.is_zero() { FOREVER } else { time.min(FOREVER) })
}
