//! This module parses the command line. Each setting is an option, and is parsed as Redis parses it: everything up to
//! the next option is its value. clap prints the help and parses the subcommands that take no settings.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use ringlane_settings::{Group, INCLUDE, Kind, ROWS, Row, nearest, row_named};

use crate::backup::{Backup, arguments as backup};
use crate::check::Check;
use crate::cli::arguments as cli;
use crate::cli::command::Cli;
use crate::cluster::apply::Apply;
use crate::cluster::arguments as cluster;
use crate::cluster::command::Asking;
use crate::doctor::Doctor;
use crate::help::{self, HELP};
use crate::import::{Import, arguments as import};
use crate::locator::Locator;
use crate::manual::Manual;
use crate::memcached_options;
use crate::ping::Ping;
use crate::plan::{Planning, arguments as plan};
use crate::region::arguments as region;
use crate::region::command::Region;
use crate::top::arguments as top;
use crate::top::command::Top;
use crate::warm::arguments as warm;
use crate::warm::command::Warm;

pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("SOURCE_COMMIT"), ")");

const REFERENCE: &str = "print-settings-reference";
const CONFIG: &str = "config";
const FILE: &str = "file";
const CLI: &str = "cli";
const IMPORT: &str = "import";
const BACKUP: &str = "backup";
const CLUSTER: &str = "cluster";
const REGION: &str = "region";
const PING: &str = "ping";
const DOCTOR: &str = "doctor";
pub const APPLY: &str = "apply";
const PLAN: &str = "plan";
const TOP: &str = "top";
const WARM: &str = "warm";
const CHECK: &str = "check";
const MANUAL: &str = "manual";
const DIRECTORY: &str = "directory";
/// Subcommands that take no settings.
const COMMANDS: [&str; 10] = [CLI, IMPORT, BACKUP, CLUSTER, REGION, TOP, WARM, CHECK, PLAN, MANUAL];

const AFTER_HELP: &str = "\
Every option is also an environment variable (RINGLANE_MAXMEMORY_POLICY for --maxmemory-policy) and \
a key in the settings file. The command line overrides variables, and variables override the file. \
In sizes, 1k is 1000 bytes and 1kb is 1024; m, mb, g and gb work the same way. docs/settings.md \
gives the ranges, marks the settings that CONFIG SET can change at run time, and lists the Redis \
and Valkey settings that are accepted but have no effect.

Examples:
  ringlane                                        use port 6379 on loopback, all cores and 80% of memory
  ringlane --maxmemory 2gb --lanes 4
  ringlane --bind '*' --requirepass \"$PASSWORD\"   accept clients from other hosts
  ringlane /etc/ringlane.toml --loglevel verbose
  ringlane /etc/redis/redis.conf                  use an existing Redis configuration
  ringlane --port 0                               listen on a free port and print it
  ringlane --join cache1,cache2,cache3 --requirepass \"$PASSWORD\"   form a cluster; run this on each host
  ringlane cli get greeting                       send a command
  ringlane cluster status                         show the health of the cluster
  ringlane doctor                                 check that the server or cluster is fit for production
  ringlane top                                    show live statistics
  ringlane region status                          show the links to other regions
  ringlane ping --ready                           check that the server is ready for clients
  ringlane check dump.rdb                         verify a snapshot and show what it holds
  ringlane backup --to backups/monday             back up this server or its whole cluster
  ringlane import --from backups/monday           restore that backup
  ringlane plan --data 200gb --value-size 1kb --requests 500k   estimate the nodes that a workload needs
  ringlane warm keys.txt                          load the listed keys from their origins
  ringlane import --from redis://old-host:6379    copy the keys of a running Redis or Valkey to this server";

/// What the command line asks for.
pub enum Request {
    /// Print this text and exit successfully.
    Print(String),
    /// Send commands to a server.
    Cli(Box<Cli>),
    /// Copy another server's keys.
    Import(Box<Import>),
    /// Back up a server or a cluster.
    Backup(Box<Backup>),
    /// Ask a node about its cluster.
    Ask(Asking),
    /// Show what a server is doing.
    Top(Top),
    /// Manage the links to other regions.
    Region(Region),
    /// Load keys from their origins.
    Warm(Warm),
    /// Verify an RDB file or a journal.
    Check(Check),
    /// Estimate the size of a cluster.
    Plan(Box<Planning>),
    /// Write the pages of the manual.
    Write(Box<Manual>),
    /// Talk to the server that has these settings.
    Visit(Visit, Box<Locator>, Given),
    Serve(Given),
}

/// The subcommands that take the server's settings, and find the server by them.
#[derive(Clone, Copy, Debug)]
pub enum Visit {
    Ping(Ping),
    Doctor(Doctor),
    Apply(Apply),
}

impl Visit {
    /// Returns the subcommand with which `words` begin, and the number of words that name it.
    fn named(words: &[OsString]) -> Option<(Self, usize)> {
        match words {
            [first, ..] if first == PING => Some((Self::Ping(Ping::default()), 1)),
            [first, ..] if first == DOCTOR => Some((Self::Doctor(Doctor::default()), 1)),
            [first, second, ..] if first == CLUSTER && second == APPLY => {
                Some((Self::Apply(Apply::default()), 2))
            }
            _ => None,
        }
    }

    fn flag(&mut self, word: &str) -> bool {
        match self {
            Self::Ping(ping) => ping.flag(word),
            Self::Doctor(doctor) => doctor.flag(word),
            Self::Apply(apply) => apply.flag(word),
        }
    }
}

/// The settings on the command line, and the other sources that it names.
#[derive(Debug, Default)]
pub struct Given {
    /// The settings' file.
    pub path: Option<PathBuf>,
    /// Whether standard input holds settings, too.
    pub input: bool,
    /// Name and value as given.
    pub settings: Vec<(String, String)>,
    /// Whether the program was started under the name of Redis's or Valkey's server.
    pub is_called_redis: bool,
}

/// Options that take no value and are not settings.
const OTHERS: [&str; 6] = ["--help", "-h", "--version", "-V", "-v", "--print-settings-reference"];
/// The program also answers to these names. Dockerfiles and Compose files put a name before the arguments.
const OWN_NAME: &str = "ringlane";
const SERVER_NAMES: [&str; 2] = ["redis-server", "valkey-server"];
const CLI_NAMES: [&str; 2] = ["redis-cli", "valkey-cli"];

/// Reads the arguments, the program's name first. The error is one line.
pub fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Request, String> {
    let (words, is_called_redis) = without_program(arguments.into_iter());
    let (mut visit, name_words) = Visit::named(&words).unzip();
    if visit.is_none()
        && words.first().is_some_and(|word| COMMANDS.iter().any(|command| word == command))
    {
        return with_clap(words);
    }
    if visit.is_none()
        && let Some(word) = words.first().and_then(|word| word.to_str())
        && is_meant_as_subcommand(word)
    {
        return match word {
            HELP => help_on(&words[1..]),
            "memcached" => Err(memcached_options::program_error()),
            _ => Err(help::unknown_subcommand(&command(), word)),
        };
    }
    let (mut given, mut locator) =
        (Given { is_called_redis, ..Given::default() }, Locator::default());
    let (name, mut rest) = words.split_at(name_words.unwrap_or(0));
    while let Some((word, after)) = rest.split_first() {
        rest = after;
        let text = word.to_str().unwrap_or_default();
        if visit.as_mut().is_some_and(|visit| visit.flag(text)) {
            continue;
        }
        if visit.is_some()
            && let Some(after) = locator.option(text, rest, &mut given.settings)?
        {
            rest = after;
        } else if text == "-h" && name.is_empty() {
            return help_on(&[]);
        } else if OTHERS.contains(&text) {
            let flag = if text == "-v" { OsString::from("-V") } else { word.clone() };
            return with_clap(name.iter().cloned().chain([flag]).collect());
        } else if text == "-" {
            given.input = true;
        } else if let Some(option) = text.strip_prefix("--") {
            rest = given.option(option, rest)?;
        } else if text.starts_with('-') {
            return Err(if visit.is_some() { not_listed(text) } else { unknown(text) });
        } else {
            given.file(word)?;
        }
    }
    Ok(match visit {
        Some(visit) => {
            locator.adjust(&mut given.settings);
            Request::Visit(visit, Box::new(locator), given)
        }
        None => Request::Serve(given),
    })
}

/// Returns the arguments after the program's name, and whether that name is one of `SERVER_NAMES`. Under one of
/// `CLI_NAMES`, they begin with that subcommand.
fn without_program(mut arguments: impl Iterator<Item = OsString>) -> (Vec<OsString>, bool) {
    let path = PathBuf::from(arguments.next().unwrap_or_default());
    let mut name = path.file_name().unwrap_or_default().to_owned();
    let mut words: Vec<OsString> = arguments.collect();
    let is_among = |word: &OsString, names: &[&str]| names.iter().any(|name| word == name);
    let is_program = |word: &OsString| {
        word == OWN_NAME || is_among(word, &SERVER_NAMES) || is_among(word, &CLI_NAMES)
    };
    if !is_among(&name, &CLI_NAMES) && words.first().is_some_and(is_program) {
        name = words.remove(0);
    }
    if is_among(&name, &CLI_NAMES) {
        words.insert(0, CLI.into());
    }
    (words, is_among(&name, &SERVER_NAMES))
}

/// Whether the first argument is a plain word that names no file.
fn is_meant_as_subcommand(word: &str) -> bool {
    let path = Path::new(word);
    word.chars().all(char::is_alphanumeric) && (path.is_dir() || !path.exists())
}

/// Answers `ringlane help`, which may be followed by a subcommand.
fn help_on(topic: &[OsString]) -> Result<Request, String> {
    let program = command();
    match topic.first().and_then(|word| word.to_str()) {
        None | Some(HELP | "-h" | "--help") => Ok(Request::Print(help::summary(&program))),
        Some(name) if program.find_subcommand(name).is_some() => {
            with_clap(topic.iter().cloned().chain(["--help".into()]).collect())
        }
        Some(word) => Err(help::unknown_subcommand(&program, word)),
    }
}

impl Given {
    fn file(&mut self, word: &OsStr) -> Result<(), String> {
        if self.path.is_some() {
            let word = word.display();
            return Err(format!(
                "unexpected argument '{word}': only one settings file can be given"
            ));
        }
        self.path = Some(word.into());
        Ok(())
    }

    /// Parses an option and its values, which may be in the same word (`--port=1`, `"--port 1"`) or in the following
    /// ones. Returns the remaining words.
    fn option<'a>(&mut self, option: &str, rest: &'a [OsString]) -> Result<&'a [OsString], String> {
        let (name, own) = split_option(option);
        let kind = match row_named(name) {
            Some(row) => row.kind,
            None if name == CONFIG || name == INCLUDE => Kind::Text,
            None => return Err(unknown(&format!("--{name}"))),
        };
        let mut values = match own.strip_prefix('=') {
            Some(value) => vec![value.to_owned()],
            None => ringlane_settings::words(own.as_bytes())
                .map_err(|reason| format!("option '--{name}': {reason}"))?,
        };
        let taken = words_taken(kind, !values.is_empty(), rest);
        for word in &rest[..taken] {
            let word =
                word.to_str().ok_or_else(|| format!("the value of --{name} is not valid UTF-8"))?;
            values.push(word.to_owned());
        }
        match (values.is_empty(), kind) {
            (false, _) => {}
            // As in Redis, where scripts leave out an empty value.
            (true, Kind::SavePoints) => values.push(String::new()),
            // This is for Redis's `--sentinel`, whose row decides whether it is accepted.
            (true, Kind::Only { .. }) => values.push("yes".to_owned()),
            (true, _) => return Err(format!("option '--{name}' needs a value")),
        }
        // `--bind ::1 ringlane.toml`: the last word is the file where it cannot belong to the value.
        if let ([others @ .., _], Some(last)) = (&values[..], rest[..taken].last())
            && self.path.is_none()
            && !kind.reads(&kind.join(&values))
            && !others.is_empty()
            && kind.reads(&kind.join(others))
        {
            self.file(last)?;
            values.pop();
        }
        let value = kind.join(&values);
        if name == CONFIG {
            self.file(OsStr::new(&value))?;
        } else {
            self.set(name, kind, value);
        }
        Ok(&rest[taken..])
    }

    /// `--bind 127.0.0.1 --bind ::1` adds up for lists; for a single value the last one counts.
    fn set(&mut self, name: &str, kind: Kind, value: String) {
        let earlier = self.settings.iter_mut().find(|(it, _)| kind.is_list() && it == name);
        match earlier {
            Some((_, earlier)) => *earlier = format!("{earlier} {value}"),
            None => self.settings.push((name.to_owned(), value)),
        }
    }
}

/// Splits an option, without its dashes, into its name and the rest of the word.
fn split_option(option: &str) -> (&str, &str) {
    let end = option.find(|it: char| it == '=' || it.is_whitespace()).unwrap_or(option.len());
    option.split_at(end)
}

/// Counts the words after an option that are its values. The first word always is one, unless it names another setting:
/// in `--requirepass $PASSWORD --appendonly no` the variable may have been empty.
fn words_taken(kind: Kind, has_value: bool, rest: &[OsString]) -> usize {
    let option = |word: &OsString| Some(word.to_str()?.strip_prefix("--")?.to_owned());
    let is_setting = |word: &OsString| {
        option(word).is_some_and(|option| row_named(split_option(&option).0).is_some())
    };
    let first = usize::from(!has_value && rest.first().is_some_and(|word| !is_setting(word)));
    if !kind.takes_words() || (first == 0 && !has_value) {
        return first;
    }
    let more = rest[first..].iter().take_while(|word| option(word).is_none() && *word != "-");
    first + more.count()
}

fn unknown(option: &str) -> String {
    if let Some(advice) = memcached_options::advice(option) {
        return format!("unknown option '{option}'; {advice}");
    }
    not_listed(option)
}

fn not_listed(option: &str) -> String {
    match nearest(option.trim_start_matches('-')) {
        Some(row) => format!("unknown option '{option}'; did you mean '--{}'?", row.name),
        None => format!("unknown option '{option}'; `ringlane --help` lists the options"),
    }
}

/// Parses a command line that has no settings.
fn with_clap(mut words: Vec<OsString>) -> Result<Request, String> {
    let first = words.first().and_then(|word| word.to_str()).unwrap_or_default().to_owned();
    let matches = match command()
        .try_get_matches_from(std::iter::once("ringlane".into()).chain(words.clone()))
    {
        Ok(matches) => matches,
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::DisplayHelp
                    | ErrorKind::DisplayVersion
                    | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            ) =>
        {
            return Ok(Request::Print(error.render().to_string()));
        }
        Err(error) => {
            // As in redis-cli, -h is the host, and asks for help if it has no value.
            let lacks_value = |at: &usize| {
                words.get(at + 1).is_none_or(|next| next.as_encoded_bytes().starts_with(b"-"))
            };
            let at = (0..words.len()).filter(|at| words[*at] == "-h").find(lacks_value);
            words[at.ok_or_else(|| one_line(&first, &error))?] = "--help".into();
            return with_clap(words);
        }
    };
    Ok(match matches.subcommand() {
        Some((CLI, matches)) => Request::Cli(Box::new(cli::read(matches)?)),
        Some((BACKUP, matches)) => Request::Backup(Box::new(backup::read(matches)?)),
        Some((CLUSTER, matches)) => Request::Ask(cluster::read(matches)?),
        Some((REGION, matches)) => Request::Region(region::read(matches)?),
        Some((TOP, matches)) => Request::Top(top::read(matches)?),
        Some((WARM, matches)) => Request::Warm(warm::read(matches)?),
        Some((PLAN, matches)) => Request::Plan(Box::new(plan::read(matches)?)),
        Some((CHECK, matches)) => Request::Check(Check::read(matches)),
        Some((MANUAL, matches)) => {
            let directory = matches.get_one::<PathBuf>(DIRECTORY).expect("it is required").clone();
            Request::Write(Box::new(Manual { command: command(), directory }))
        }
        Some((_, matches)) => Request::Import(Box::new(import::read(matches)?)),
        None => Request::Print(ringlane_settings::reference()),
    })
}

fn command() -> Command {
    let mut command = Command::new("ringlane")
        .version(VERSION)
        .disable_help_subcommand(true)
        .about("Ringlane is a distributed in-memory cache that works with any Redis client")
        .after_help(AFTER_HELP)
        .arg(
            Arg::new(FILE)
                .value_name("FILE")
                .value_parser(clap::value_parser!(PathBuf))
                .help("The settings file, in TOML or redis.conf format, which CONFIG REWRITE updates. Use `-` for standard input"),
        )
        .arg(
            Arg::new(CONFIG)
                .long(CONFIG)
                .value_name("FILE")
                .value_parser(clap::value_parser!(PathBuf))
                .help("Another way to name the settings file [variable: RINGLANE_CONFIG]"),
        )
        .arg(
            Arg::new(REFERENCE)
                .long(REFERENCE)
                .action(ArgAction::SetTrue)
                .help("Print docs/settings.md and exit"),
        );
    command = command
        .subcommand(cli::command(CLI))
        .subcommand(import::command(IMPORT))
        .subcommand(backup::command(BACKUP))
        .subcommand(cluster::command(CLUSTER))
        .subcommand(region::command(REGION))
        .subcommand(top::command(TOP))
        .subcommand(warm::command(WARM))
        .subcommand(Check::command(CHECK))
        .subcommand(plan::command(PLAN))
        .subcommand(Ping::command(PING))
        .subcommand(Doctor::command(DOCTOR))
        .subcommand(manual_command());
    for group in Group::ALL {
        for row in ROWS.iter().filter(|row| row.group == group) {
            command = command.arg(option(row));
        }
    }
    command
}

fn manual_command() -> Command {
    Command::new(MANUAL)
        .about("Write the man pages and the completions for bash, fish and zsh")
        .after_help(
            "For man, bash and fish to find them, use ~/.local/share, or /usr/local/share for all users.",
        )
        .arg(
            Arg::new(DIRECTORY)
                .value_name("DIRECTORY")
                .required(true)
                .value_parser(clap::value_parser!(PathBuf))
                .help("Where to create man/man1, bash-completion/completions, fish/vendor_completions.d and zsh/site-functions"),
        )
}

fn option(row: &'static Row) -> Arg {
    let default = match row.default.words() {
        "" => "empty",
        words => words,
    };
    let names = if let Kind::Choice(_) = row.kind {
        format!("one of: {}; ", row.kind.words())
    } else {
        String::new()
    };
    Arg::new(row.name)
        .long(row.name)
        .value_name(row.kind.placeholder())
        .action(ArgAction::Append)
        .allow_hyphen_values(true)
        .help_heading(row.group.title())
        .help(format!("{} [{names}default: {default}]", row.meaning))
}

/// Formats a subcommand's error as one line, without usage and colours.
fn one_line(command: &str, error: &clap::Error) -> String {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        Some(_) | None => None,
    };
    let argument = text(ContextKind::InvalidArg).unwrap_or_default();
    let help = format!("ringlane {command} --help");
    match error.kind() {
        ErrorKind::UnknownArgument if !argument.starts_with('-') => {
            format!("unexpected argument '{argument}'; see `{help}`")
        }
        ErrorKind::InvalidSubcommand => {
            let given = text(ContextKind::InvalidSubcommand).unwrap_or_default();
            // clap puts the most similar name last.
            if let Some(ContextValue::Strings(names)) = error.get(ContextKind::SuggestedSubcommand)
                && let Some(nearest) = names.last()
            {
                return format!("unknown subcommand '{given}'; did you mean '{nearest}'?");
            }
            format!("unknown subcommand '{given}'; see `{help}`")
        }
        ErrorKind::UnknownArgument => match text(ContextKind::SuggestedArg) {
            Some(nearest) => format!("unknown option '{argument}'; did you mean '{nearest}'?"),
            None => format!("unknown option '{argument}'; `{help}` lists the options"),
        },
        ErrorKind::MissingRequiredArgument => match error.get(ContextKind::InvalidArg) {
            Some(ContextValue::Strings(missing)) => {
                format!("{} is required; see `{help}`", missing.join(", "))
            }
            Some(_) | None => format!("a required argument is missing; see `{help}`"),
        },
        ErrorKind::InvalidValue if text(ContextKind::InvalidValue).is_none_or(|v| v.is_empty()) => {
            format!("option '{argument}' needs a value")
        }
        _ => {
            let rendered = error.render().to_string();
            let first = rendered.lines().next().unwrap_or_default();
            first.trim_start_matches("error: ").to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(Given { path, input, settings, .. }: &Given) -> String {
        let mut path = path.as_ref().map_or_default(|path| path.display().to_string());
        path.push_str(if *input { "-" } else { "" });
        let words: Vec<String> =
            settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
        format!("{path}:{}", words.join(","))
    }

    /// `line` is split as a shell splits it.
    fn parsed(line: &str) -> String {
        let words = ringlane_settings::words(line.as_bytes()).expect("its quotes are closed");
        match parse(std::iter::once("ringlane".to_owned()).chain(words).map(Into::into)) {
            Ok(Request::Print(text)) => text,
            Ok(Request::Serve(given)) => written(&given),
            Ok(Request::Visit(visit, locator, given)) => {
                let visit = match visit {
                    Visit::Ping(Ping::Answer) => String::new(),
                    Visit::Ping(Ping::BeReady) => "ready? ".to_owned(),
                    other => format!("{other:?} "),
                };
                format!("{visit}{}{}", locator.password_and_host(), written(&given))
            }
            Ok(Request::Write(manual)) => manual.directory.display().to_string(),
            Ok(Request::Cli(cli)) => format!("{cli:?}"),
            Ok(Request::Import(import)) => import.from,
            Ok(Request::Backup(it)) => format!("{} {}", it.source.endpoint, it.directory.display()),
            Ok(Request::Ask(asking)) => format!("{asking:?}"),
            Ok(Request::Region(region)) => format!("{:?}", region.action),
            Ok(Request::Top(top)) => format!("{top:?}"),
            Ok(Request::Plan(planning)) => format!("{planning:?}"),
            Ok(Request::Check(check)) => format!("{check:?}"),
            Ok(Request::Warm(warm)) => format!("{} {:?}", warm.server.endpoint, warm.file),
            Err(line) => format!("! {line}"),
        }
    }

    #[test]
    fn the_command_is_well_formed() {
        command().debug_assert();
    }

    #[test]
    fn ping_takes_what_the_server_takes() {
        for (line, expected) in [
            ("ping", ":"),
            ("ping --ready", "ready? :"),
            ("ping --port 1 --ready r.toml", "ready? r.toml:port=1"),
            ("ping --host cache2 --requirepass x", "cache2:requirepass=x"),
            ("ping --host=::1", "::1:"),
            ("ping --host", "! option '--host' needs a value"),
            ("ping -h cache2 -p 7000 -a x", "x@cache2:port=7000"),
            ("ping --tls -p 6380 --cacert ca.crt --cert=a.crt r.toml", "r.toml:"),
            ("ping --user ada -a x", "x@:"),
            ("ping --serving", "Ping(Serve) :"),
            ("ping --ready --serving", "ready? :"),
            ("doctor r.toml --json", "Doctor(Doctor { json: true }) r.toml:"),
            ("doctor --ready", "! unknown option '--ready'; `ringlane --help` lists the options"),
            (
                "cluster apply --copies 2 --dry-run",
                "Apply(Apply { is_dry_run: true, changes_layout: false, changes_password: false }) :copies=2",
            ),
            ("cluster -p 7000 apply", "! put the options after `cluster apply`"),
            ("ping --user default on nopass", ":user=default on nopass"),
            ("ping rediss://:secret@cache2", ":"),
            ("ping --redy", "! unknown option '--redy'; `ringlane --help` lists the options"),
            ("--ready", "! unknown option '--ready'; `ringlane --help` lists the options"),
            ("manual /usr/share", "/usr/share"),
            ("manual", "! <DIRECTORY> is required; see `ringlane manual --help`"),
        ] {
            assert_eq!(parsed(line), expected, "{line}");
        }
        assert!(parsed("ping --help").contains("ringlane ping --ready /etc"));
        assert!(parsed("cluster apply --help").contains("--change-layout"));
    }

    #[test]
    fn options_are_the_settings() {
        for (line, expected) in [
            ("", ":"),
            ("--maxmemory 1gb --port 0", ":maxmemory=1gb,port=0"),
            ("r.toml --timeout 5", "r.toml:timeout=5"),
            ("--config r.toml", "r.toml:"),
            ("--bind ::1 --bind -10.0.0.1", ":bind=::1 -10.0.0.1"),
            ("--port 1 --port=2", ":port=1,port=2"),
            ("--bind 127.0.0.1 ::1 --port 1", ":bind=127.0.0.1 ::1,port=1"),
            ("--bind ::1 r.toml", "r.toml:bind=::1"),
            ("--port 1 r.toml", "r.toml:port=1"),
            ("--save 60 1 --loglevel warning", ":save=60 1,loglevel=warning"),
            ("--save 60 1 --save 300 10", ":save=60 1 300 10"),
            ("--save --appendonly no", ":save=,appendonly=no"),
            ("--save \"\" r.conf", "r.conf:save="),
            ("--port 1 --save", ":port=1,save="),
            ("\"--loglevel warning\" \"--save 60 1\"", ":loglevel=warning,save=60 1"),
            ("--requirepass --secret", ":requirepass=--secret"),
            ("--requirepass=\"a b=c\"", ":requirepass=a b=c"),
            ("redis-server r.conf --hz 10", "r.conf:hz=10"),
            ("--include more.conf", ":include=more.conf"),
            ("-", "-:"),
            ("r.conf --port 1 -", "r.conf-:port=1"),
            ("--port", "! option '--port' needs a value"),
            ("--requirepass --appendonly no", "! option '--requirepass' needs a value"),
            ("-z 1", "! unknown option '-z'; `ringlane --help` lists the options"),
            (
                "-m 64",
                "! unknown option '-m'; use --maxmemory (docs/memcached.md translates memcached's options)",
            ),
            ("--slowlog-log-slower-than -1", ":slowlog-log-slower-than=-1"),
            ("--maxmemry 1", "! unknown option '--maxmemry'; did you mean '--maxmemory'?"),
            ("--zzz", "! unknown option '--zzz'; `ringlane --help` lists the options"),
            (
                "a.toml b.toml",
                "! unexpected argument 'b.toml': only one settings file can be given",
            ),
            ("warm -h cache2 -p 1 -", "cache2:1 None"),
            ("backup --to monday", "127.0.0.1:6379 monday"),
            ("backup", "! --to <DIR> is required; see `ringlane backup --help`"),
            (
                "backup --to redis://:secret@host",
                "! --to is the directory for the backup; give the server with --from",
            ),
            ("import", "! --from <URL> is required; see `ringlane import --help`"),
            (
                "import redis://old-host",
                "! unexpected argument 'redis://old-host'; see `ringlane import --help`",
            ),
            (
                "import --zzz",
                "! unknown option '--zzz'; `ringlane import --help` lists the options",
            ),
        ] {
            assert_eq!(parsed(line), expected, "{line:?}");
        }
        for version in ["--version", "-v", "-V"] {
            assert!(parsed(version).starts_with("ringlane "), "{version}");
        }
    }

    #[test]
    fn the_short_help_is_one_screen_and_names_the_console() {
        let help = parsed("help");
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() <= 80), "{help}");
        assert!(help.contains("/console") && help.contains("\n  doctor "), "{help}");
        assert_eq!(parsed("-h"), help);
        for topic in ["top", "ping", "cluster apply"] {
            assert_eq!(parsed(&format!("help {topic}")), parsed(&format!("{topic} --help")));
        }
    }

    #[test]
    fn a_mistyped_subcommand_gets_a_suggestion() {
        for (line, advice) in [
            ("tpo -p 1", "did you mean 'top'?"),
            ("clustr status", "did you mean 'cluster'?"),
            ("cluster stauts", "did you mean 'status'?"),
            ("PING", "did you mean 'ping'?"),
            ("hlep", "did you mean 'help'?"),
            ("help docter", "did you mean 'doctor'?"),
            ("console", "see `ringlane help`"),
        ] {
            let error = parsed(line);
            assert!(error.starts_with("! ") && error.ends_with(advice), "{line}: {error}");
        }
    }

    #[test]
    fn help_lists_every_setting_under_its_heading() {
        let help = parsed("--help");
        for row in ROWS {
            assert!(help.contains(&format!("--{} ", row.name)), "{}", row.name);
        }
        for group in Group::ALL {
            assert!(help.contains(&format!("\n{}:\n", group.title())));
        }
    }
}
