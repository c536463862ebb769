//! This module raises the resource limits of the process before anything is opened, and checks the settings against
//! them.

use ringlane_cluster_control::capacity::links::NodeLinks;
use ringlane_cluster_control::{Copies, Layout};
use ringlane_settings::{Settings, format_cores};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// File descriptors besides those of clients: the standard streams, the log, the listeners, and each lane's rings,
/// eventfds and executor.
const FILES_RESERVED: u64 = 64;
const FILES_PER_LANE: u64 = 32;

/// The descriptors that an HTTP connection needs in addition to a client's: its own socket, and one end of the socket
/// pair that leads to the lanes.
const FILES_PER_HTTP_CONNECTION: u64 = 2;
/// Connections of HTTP for which the reserve has room.
const HTTP_CONNECTIONS_MIN: u64 = 8;

/// TLS handshakes have this many descriptors of their own. Further ones use those that are meant for their clients.
const FILES_FOR_HANDSHAKES: u64 = 1024;
/// With fewer descriptors than this, no client could be served.
const FILES_NEEDED: u64 = 16;
const FILES_NEEDED_PER_LANE: u64 = 10;

/// Raises the limit of open files and of locked memory (rings) to what is allowed, and lowers
/// `maxclients` with a warning when its connections would not fit. HTTP gets what clients leave.
///
/// # Errors
/// So few files may be opened that the server could not start: one line that says what to change.
pub fn raise(settings: &Settings, lanes: usize) -> Result<(), String> {
    let links = settings.start().cluster.map_or(0, |it| files_for_links(it.join.len(), lanes));
    let sentinel = settings.start().sentinel.map_or(0, |_| crate::sentinel::connections_max());
    let origins: u64 = settings.start().origins.iter().map(|it| it.connections as u64 + 1).sum();
    let tls = settings.tls().map_or(0, |_| files_for_tls(settings.start().bind.len(), lanes));
    let own = files_of_lanes(lanes) + links + sentinel + origins + tls;
    let wanted = settings.live().maxclients as u64 + own;
    let has_http = settings.start().http.is_some();
    let http = if has_http { settings.live().http.connections_max as u64 } else { 0 };
    // A client that is relayed in the layout `single` takes a second descriptor. Any cluster may change to that layout.
    let relays = settings.start().cluster.map_or(0, |_| settings.live().maxclients as u64);
    let useful = wanted + relays + http * FILES_PER_HTTP_CONNECTION;
    let files = raise_one(
        Resource::Nofile,
        useful + settings.tls().map_or(0, |_| ringlane_tls::FILES_WANTED),
    );
    if files < wanted + relays
        && settings.start().cluster.is_some_and(|it| it.layout == Layout::Single.name())
    {
        tracing::warn!(
            "the limit of open files is {files}, which is too low to relay all of maxclients to the primary; \
             raise it with `ulimit -n {0}` (systemd: LimitNOFILE={0})",
            wanted + relays
        );
    }
    raise_one(Resource::Memlock, ringlane_serve::LOCKED_BYTES_PER_LANE * lanes as u64);
    if files >= wanted {
        leave_to_http(settings, files, (files - wanted) / FILES_PER_HTTP_CONNECTION);
        return Ok(());
    }
    let needed = FILES_NEEDED + FILES_NEEDED_PER_LANE * lanes as u64 + links;
    if files < needed {
        return Err(format!(
            "the limit of open files is {files}, and {lanes} lanes need {needed} before the first \
             client: raise it with `ulimit -n {wanted}` (systemd: LimitNOFILE={wanted}), or use \
             fewer --lanes"
        ));
    }
    let clients = files.saturating_sub(wanted - settings.live().maxclients as u64).max(1);
    tracing::warn!(
        "the limit of open files is {files}, so maxclients was lowered to {clients} from {}; \
         raise it with `ulimit -n {wanted}` (systemd: LimitNOFILE={wanted})",
        settings.live().maxclients
    );
    settings
        .set(&[("maxclients", &clients.to_string())])
        .expect("smaller than a value that was accepted, at least 1");
    leave_to_http(settings, files, HTTP_CONNECTIONS_MIN);
    Ok(())
}

/// The descriptors of a standalone server without clients.
pub fn files_of_lanes(lanes: usize) -> u64 {
    FILES_RESERVED + FILES_PER_LANE * lanes as u64
}

/// The connections to other nodes in the layout `spread` with the most copies, to which any cluster may change. It
/// assumes as many nodes as `--join` names, three at least, with as many lanes as this one.
fn files_for_links(names: usize, lanes: usize) -> u64 {
    let [.., most] = Copies::ALL;
    NodeLinks::of(Layout::Spread, names.max(3), lanes, most.count()).total() as u64
}

/// The TLS listeners, and the handshakes in progress, which do not count as clients yet. Under a low limit these
/// get at most a quarter of it, and further ones wait in the listen queue when descriptors run out.
fn files_for_tls(addresses: usize, lanes: usize) -> u64 {
    let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    (addresses * (lanes + 1)) as u64 + FILES_FOR_HANDSHAKES.min(limit / 4)
}

/// Lowers `http-connections-max` to what the limit of open files has room for.
fn leave_to_http(settings: &Settings, files: u64, left: u64) {
    let left = left.max(HTTP_CONNECTIONS_MIN);
    if settings.start().http.is_none() || settings.live().http.connections_max as u64 <= left {
        return;
    }
    tracing::info!(
        "the limit of open files is {files}, so http-connections-max was lowered to {left}"
    );
    settings
        .set(&[("http-connections-max", &left.to_string())])
        .expect("smaller than a value that was accepted, at least 1");
}

/// Checks the settings against the CPUs of this process. CPUs outside its affinity mask are an error, and more lanes
/// than CPUs cause a warning.
///
/// # Errors
/// One line that says what to change.
pub fn check_machine(settings: &Settings) -> Result<(), String> {
    let (start, machine) = (settings.start(), settings.machine());
    let absent: Vec<usize> =
        start.cores.iter().copied().filter(|core| !machine.cores.contains(core)).collect();
    if !absent.is_empty() {
        return Err(format!(
            "bad value for cores: this process may not run on CPU {}, only on {}",
            format_cores(&absent),
            format_cores(&machine.cores)
        ));
    }
    let cpus = match start.cores.len() {
        0 => machine.cpus,
        chosen => machine.cpus.min(chosen),
    };
    if start.lanes > cpus {
        tracing::warn!(
            "{} lanes share {cpus} CPUs, so clients wait whenever their lane waits for a CPU; \
             use --lanes {cpus}",
            start.lanes
        );
    }
    Ok(())
}

/// Raises the soft limit to the hard one, and the hard one to `wanted` if permitted. Returns the resulting limit.
fn raise_one(resource: Resource, wanted: u64) -> u64 {
    let limit = getrlimit(resource);
    let hard = limit.maximum;
    if hard.is_some_and(|hard| hard < wanted) {
        let raised = Rlimit { current: Some(wanted), maximum: Some(wanted) };
        if setrlimit(resource, raised).is_ok() {
            return wanted;
        }
    }
    // Some sandboxes refuse this, so the limit is read back.
    let _ = setrlimit(resource, Rlimit { current: hard, maximum: hard });
    getrlimit(resource).current.unwrap_or(u64::MAX)
}
