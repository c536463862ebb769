//! This is the `ringlane` program. It reads the settings, starts the server, and stops it on request.
//!
//! Once all ports are open, it prints one line to standard output: `ready port=6379 lane-ports=7379,7380
//! http-port=8379`. Everything else goes to the log. If the server cannot start, the program prints the reason as one
//! line on standard error and exits with 1.

mod address;
mod address_space;
mod allocator;
mod arguments;
mod background;
mod backup;
mod boot;
mod check;
mod cli;
mod cluster;
mod columns;
mod container;
mod data_directory;
mod doctor;
mod ending;
mod help;
mod import;
mod info;
mod lane_count;
mod limits;
mod locator;
mod logs;
mod machine;
mod manual;
mod mapped;
mod memcached_options;
mod notices;
mod ping;
mod plan;
mod progress;
mod region;
mod reload;
mod remote;
mod secrets;
mod sentinel;
mod signals;
mod systemd;
mod top;
mod warm;

use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use address_space::AddressSpace;
use arguments::{Given, Request, Visit};
use background::Background;
use locator::Locator;
use ringlane_settings::{Settings, Sources};

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("ringlane: {reason}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), String> {
    let given = match arguments::parse(std::env::args_os())? {
        Request::Print(text) => return print(&text),
        Request::Cli(cli) => std::process::exit(cli.run()),
        Request::Import(import) => return print(&import.run()?),
        Request::Backup(backup) => return print(&backup.run()?),
        Request::Ask(asking) => return print(&asking.run()?),
        Request::Top(top) => return print(&top.run()?),
        Request::Region(region) => return print(&region.run()?),
        Request::Plan(planning) => return print(&planning.run()?),
        Request::Warm(warm) => return warm.run(),
        Request::Check(check) => return check.run(),
        Request::Write(manual) => return manual.write(),
        Request::Visit(visit, locator, given) => return run_visit(visit, &locator, given),
        Request::Serve(given) => given,
    };
    let is_called_redis = given.is_called_redis;
    let sources = sources(given)?;
    // A misspelled variable is an error, like a misspelled option, because the intended setting would be missing.
    if let Some(name) = sources.unknown_variables().first() {
        return Err(format!("the variable {name} is not a setting; see `ringlane --help`"));
    }
    let mut machine = machine::probe(Path::new("/"));
    let address_space = AddressSpace::probe(&mut machine, &sources)?;
    let settings = Settings::load(machine, &sources)
        .map_err(|error| memcached_options::explain(error.to_string(), &sources.file))?;
    // systemd follows the process that it started.
    let background = (settings.start().daemonize && !systemd::waits())
        .then(Background::enter)
        .transpose()
        .map_err(|error| format!("cannot daemonize: {error}"))?;
    let logs = logs::install(&settings)?;
    if let Some(address_space) = address_space {
        address_space.apply(&settings);
    }
    data_directory::check(&settings)?;
    boot::serve(&Arc::new(settings), sources, logs, background, is_called_redis)
}

fn run_visit(visit: Visit, locator: &Locator, given: Given) -> Result<(), String> {
    let settings = Settings::load_for_client(machine::probe(Path::new("/")), &sources(given)?);
    let settings = settings.map_err(|error| error.to_string())?;
    match visit {
        Visit::Ping(ping) => print(&ping.run(locator, &settings)?),
        Visit::Doctor(doctor) => doctor.run(locator, &settings),
        Visit::Apply(apply) => {
            let settings = settings.with_acl_file().map_err(|error| error.to_string())?;
            print(&apply.run(locator, &settings)?)
        }
    }
}

/// Writes to standard output. A reader such as `head` may close the pipe early, which is no failure.
fn print(text: &str) -> Result<(), String> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write to standard output: {error}"))
        }
        _ => Ok(()),
    }
}

/// Collects the sources of settings, and reads the settings file if one is named.
fn sources(given: Given) -> Result<Sources, String> {
    let Given { path, input: from_input, settings: arguments, .. } = given;
    let path = path.or_else(|| std::env::var_os(PATH_VARIABLE).map(PathBuf::from));
    let file = match &path {
        Some(path) => std::fs::read(path)
            .map_err(|error| format!("cannot read the settings in {}: {error}", path.display()))?,
        None => Vec::new(),
    };
    let mut input = Vec::new();
    if from_input {
        std::io::stdin()
            .read_to_end(&mut input)
            .map_err(|error| format!("cannot read the settings on standard input: {error}"))?;
    }
    // Absolute, so that REWRITE and INFO name the same file from anywhere.
    let path = path.map(|path| std::path::absolute(&path).unwrap_or(path));
    let mut variables = std::env::vars_os()
        .filter_map(|(name, text)| Some((name.into_string().ok()?, text.into_string().ok()?)))
        .filter(|(name, _)| name != PATH_VARIABLE)
        .collect();
    secrets::read_files(&mut variables)?;
    Ok(Sources { path, file, input, variables, arguments })
}

/// Names the settings file if the command line does not.
const PATH_VARIABLE: &str = "RINGLANE_CONFIG";
