//! Defines and parses the command line of `ringlane cluster`. `command.rs` runs the result.

use std::str::FromStr;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use ringlane_client::Endpoint;
use ringlane_cluster_control::{Layout, NODE_PORT_OFFSET};
use ringlane_settings::{parse_bytes, variable};

use super::apply::Apply;
use super::command::{Action, Asking};
use super::target::{NodePort, Target};
use crate::address::{Address, DEFAULT_PORT};
use crate::arguments::APPLY;
use crate::remote::{self, TlsArguments};
use crate::secrets;

const AFTER_HELP: &str = "\
You can ask any node; it forwards the request to the Raft leader when necessary. NODE is an address as the status \
shows it, a host name, or the beginning of a node id. The server's environment variables RINGLANE_PORT, \
RINGLANE_TLS_PORT, RINGLANE_NODE_PORT, RINGLANE_CLUSTER_PASSWORD and RINGLANE_REQUIREPASS also apply here. The \
connection is encrypted unless the node has node-tls no. With rediss:// or a TLS option, the node must also show its \
certificate, and a node with tls-cluster yes needs --cert. docs/cluster.md explains \
the status, and docs/operations.md has the procedures.

Examples:
  ringlane cluster status
  ringlane cluster status --wait              wait until a restarted node has caught up
  ringlane cluster drain cache2               move the data off cache2 before you remove it
  ringlane cluster apply ringlane.toml        give the cluster the classes and users of a changed file
  ringlane cluster layout single              make one node the primary of all keys
  ringlane cluster weights cache1=2 cache2=1  give cache1 twice the share of cache2";

/// The name, the summary and the further help of each subcommand.
const SUBCOMMANDS: [(&str, &str, &str); 9] = [
    ("status", "Show the cluster's health, its nodes and any warnings", ""),
    ("watch", "Show the status again whenever it changes", ""),
    (
        "found",
        "Bootstrap a cluster without waiting for missing nodes",
        "The nodes bootstrap a cluster by themselves once all nodes in --join are running. Run this at one node \
         only; the others then join its cluster.",
    ),
    (
        "drain",
        "Move a node's shards to the other nodes, and wait until that is done",
        "The drain continues if you interrupt this command. Replicas that no other node can take stay where they \
         are, and the output says what stopping the node would lose. Restarting the node cancels the drain.",
    ),
    (
        "remove",
        "Remove a node that will not come back",
        "Until a node is removed, the cluster assumes that it may return with its data. Shards whose only replica \
         was on the removed node restart empty.",
    ),
    (
        "weights",
        "Set each node's share of the data",
        "A plain number is relative to the nodes that you do not name, which count as 1 each. A size, as in \
         cache1=16gb, is relative to their maxmemory. A node keeps its weight when it restarts.",
    ),
    (
        "layout",
        "Show the cluster's layout, or change it",
        "With spread, every node is the primary of some shards. With single, one node is the primary of all keys and \
         behaves like a standalone server. A change loses no write, and commands wait for a moment while it is \
         made. If it cannot be made, the error says why and nothing changes.",
    ),
    (
        "clear-losses",
        "End the warning and the alert about shards that have lost their keys",
        "It changes no key. The next loss raises them again.",
    ),
    (
        "takeover",
        "Recover the cluster from this node after a majority of voters is lost for good",
        "The node that you ask starts a new generation of the cluster with the data that it has. All other nodes \
         discard their data and join it, so writes that only they have are lost. Run this at one node only, and \
         only if the lost voters will not return.",
    ),
];

/// Defines `ringlane cluster` with its subcommands.
pub fn command(name: &'static str) -> Command {
    Command::new(name)
        .about("Inspect and manage a cluster")
        .after_help(AFTER_HELP)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        // As in redis-cli, -h is the host.
        .disable_help_flag(true)
        .args(remote::options().chain(options()).map(|option| option.global(true)))
        .subcommands(SUBCOMMANDS.map(subcommand))
        // These hide the global options that `apply` does not have.
        .subcommand(Apply::command(APPLY).args(options().map(|option| option.hide(true))))
}

/// The options that select a server, for every command that connects to one.
pub fn endpoint() -> [Arg; 4] {
    [
        Arg::new("help").long("help").action(ArgAction::Help).help("Print help"),
        Arg::new("host")
            .short('h')
            .long("host")
            .value_name("HOST")
            .default_value("127.0.0.1")
            .help("Host of the server"),
        port("port").short('p').help("Main port of the server [default: 6379]"),
        Arg::new("pass")
            .short('a')
            .long("pass")
            .value_name("PASSWORD")
            .help("Password [variable: REDISCLI_AUTH, which keeps it out of the process list]"),
    ]
}

fn port(name: &'static str) -> Arg {
    let number = value_parser!(u16).range(1..);
    Arg::new(name).long(name).value_name("PORT").value_parser(number)
}

/// The options that only `ringlane cluster` has.
fn options() -> [Arg; 2] {
    [
        port("node-port").help("Node port of the server [default: port + 10000]"),
        Arg::new("json")
            .long("json")
            .action(ArgAction::SetTrue)
            .help("Print the status as one line of JSON"),
    ]
}

fn subcommand((name, about, more): (&'static str, &'static str, &'static str)) -> Command {
    let mut command = Command::new(name).about(about).disable_help_flag(true);
    if !more.is_empty() {
        command = command.long_about(format!("{about}. {more}"));
    }
    let argument = match name {
        "status" => Arg::new("wait")
            .long("wait")
            .value_name("SECONDS")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("60")
            .value_parser(value_parser!(u64))
            .help("Wait until the cluster is fully replicated and stable; fail after SECONDS [default: 60]"),
        "drain" | "remove" => {
            Arg::new("node").value_name("NODE").required(true).help("The node's address, host or id")
        }
        "weights" => Arg::new("weights")
            .value_name("NODE=N")
            .required(true)
            .num_args(1..)
            .value_parser(weight)
            .help("A node and its weight: a number relative to the other nodes, or a size"),
        "layout" => Arg::new("layout")
            .value_name("LAYOUT")
            .value_parser(Layout::ALL.map(Layout::name))
            .help("The new layout"),
        _ => return command,
    };
    command.arg(argument)
}

/// Parses `NODE=N`.
fn weight(text: &str) -> Result<(String, u64), String> {
    let (node, weight) = text.rsplit_once('=').ok_or("expected NODE=N, such as cache1=2")?;
    let weight = parse_bytes(weight).filter(|weight| *weight > 0);
    Ok((
        node.to_owned(),
        weight.ok_or("the weight must be a positive integer or a size such as 16gb")?,
    ))
}

/// Returns the command that the arguments describe.
///
/// # Errors
/// The URL is invalid, or the default node port would be above 65535.
pub fn read(matches: &ArgMatches) -> Result<Asking, String> {
    let (name, options) = matches.subcommand().expect("clap requires a subcommand");
    let node = || options.get_one::<String>("node").expect("it is required").clone();
    let text = |name: &str| options.get_one::<String>(name).cloned();
    Ok(Asking {
        target: Box::new(target(options)?),
        json: options.get_flag("json"),
        action: match name {
            "status" => {
                Action::Status { wait: options.get_one("wait").copied().map(Duration::from_secs) }
            }
            "watch" => Action::Watch,
            "found" => Action::Found,
            "drain" => Action::Drain { node: node() },
            "remove" => Action::Remove { node: node() },
            "weights" => Action::Weights {
                weights: options.get_many("weights").expect("it is required").cloned().collect(),
            },
            "layout" => Action::Layout { layout: text("layout") },
            "clear-losses" => Action::ClearLosses,
            "takeover" => Action::Takeover,
            APPLY => return Err(format!("put the options after `cluster {APPLY}`")),
            _ => unreachable!("clap accepts no other subcommand"),
        },
    })
}

fn target(options: &ArgMatches) -> Result<Target, String> {
    let text = |name: &str| options.get_one::<String>(name).cloned();
    let mut address = if let Some(url) = text("uri") {
        Address::read(&url)?
    } else {
        let tls_port = port_variable("tls-port").filter(|_| port_variable("port") == Some(0));
        let port =
            said(options, "port").or(tls_port.filter(|port| *port > 0)).unwrap_or(DEFAULT_PORT);
        Address::of(Endpoint::Tcp(text("host").expect("it has a default"), port))
    };
    let of_url =
        address.login.as_ref().map(|it| String::from_utf8_lossy(&it.password).into_owned());
    address.complete_login(text("user").as_deref(), &password(options)?);
    let tls = Some(TlsArguments::read(options)).filter(|tls| address.is_tls || tls.is_given());
    let Endpoint::Tcp(host, port) = address.endpoint else {
        return Err("a node port is reached only by TCP: give a host and a port".to_owned());
    };
    let node_port = match said(options, "node-port") {
        Some(port) => NodePort::Known(port),
        None if tls.is_some() => NodePort::OfTlsPort(port),
        None => NodePort::Known(port.checked_add(NODE_PORT_OFFSET).ok_or_else(|| {
            format!(
                "the default node port, {port} + {NODE_PORT_OFFSET}, is above 65535: pass the server's --node-port"
            )
        })?),
    };
    let password = match text("pass") {
        Some(password) => password,
        None => cluster_password()?.or(of_url).map_or_else(|| password(options), Ok)?,
    };
    let host = host.trim_matches(['[', ']']).to_owned();
    Ok(Target { host, node_port: node_port.into(), password, tls, login: address.login })
}

/// Returns the first password in `RINGLANE_CLUSTER_PASSWORD`.
fn cluster_password() -> Result<Option<String>, String> {
    let text = secrets::variable("cluster-password")?.unwrap_or_default();
    Ok(ringlane_settings::words(text.as_bytes()).unwrap_or_default().into_iter().next())
}

/// Returns the password from the command line or the environment, or an empty string if there is none.
///
/// # Errors
/// The variable of the server's password names a file that cannot be used.
pub fn password(matches: &ArgMatches) -> Result<String, String> {
    let given = matches.get_one::<String>("pass").cloned();
    match given.or_else(|| std::env::var("REDISCLI_AUTH").ok()) {
        Some(password) => Ok(password),
        None => Ok(secrets::variable("requirepass")?.unwrap_or_default()),
    }
}

/// Returns a port from the command line or from the server's environment variable. A variable that is not a port
/// number is ignored, because Kubernetes sets `RINGLANE_PORT` to a URL.
pub fn said(matches: &ArgMatches, name: &str) -> Option<u16> {
    matches.get_one(name).copied().or_else(|| port_variable(name)).filter(|port| *port > 0)
}

fn port_variable(name: &str) -> Option<u16> {
    u16::from_str(&std::env::var(variable(name)).ok()?).ok()
}
