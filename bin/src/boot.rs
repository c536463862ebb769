//! This module starts a server from its settings and runs it until it stops.

use std::io::Write;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{process, thread};

use ringlane_base::HashSeed;
use ringlane_cluster_control::Options;
use ringlane_http::{Http, HttpListeners};
use ringlane_origin::Origins;
use ringlane_serve::Server;
use ringlane_settings::{Settings, Sources};

use crate::background::Background;
use crate::cluster::node::{self, Node};
use crate::ending::{PidFile, SignalHandler};
use crate::lane_count;
use crate::limits;
use crate::logs::Destination;
use crate::mapped;
use crate::notices;
use crate::reload::Reloader;
use crate::sentinel;
use crate::signals::Signals;
use crate::systemd;
use crate::{allocator, import};

const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Serves until a signal or `SHUTDOWN` ends it. The error is one line that says what to change.
pub fn serve(
    settings: &Arc<Settings>,
    sources: Sources,
    logs: Destination,
    background: Option<Background>,
    is_called_redis: bool,
) -> Result<(), String> {
    panics_end_the_process();
    allocator::introduce();
    ringlane_serve::set_commit(env!("SOURCE_COMMIT"));
    let start = settings.start();
    ringlane_serve::rename_commands(start.renames.as_slice())
        .map_err(|error| format!("rename-command: {error}"))?;
    let origins = Origins::new(start.origins)?;
    log_ineffective_settings(settings);
    limits::check_machine(settings)?;
    lane_count::warn_if_too_many(settings);
    limits::raise(settings, start.lanes)?;
    // Before any thread starts, since threads inherit what is blocked.
    let signals = Signals::block();
    mapped::start_giving_back()
        .map_err(|error| format!("cannot start the thread that unmaps freed memory: {error}"))?;
    let reloader = Reloader::start(settings)
        .map_err(|error| format!("cannot start the thread that reloads certificates: {error}"))?;
    let http = match &start.http {
        Some(http) => {
            HttpListeners::open(http, start.tcp_backlog).map_err(|error| error.to_string())?
        }
        None => HttpListeners::none(),
    };
    let (server, node) = start_server(settings, sources)?;
    let (node, options) = node.unzip();
    let started = origins.start(settings, server.lanes());
    let announcer =
        match started.and_then(|()| sentinel::start(settings, &server, options.as_ref())) {
            Ok(announcer) => announcer,
            Err(reason) => {
                end(server);
                return Err(reason);
            }
        };
    let cluster = node.as_ref().map(Node::status);
    let http = match http.serve(settings, server.lanes(), cluster) {
        Ok(http) => http,
        Err(error) => {
            end(server);
            return Err(error.to_string());
        }
    };
    let node = node.map(Arc::new);
    let pidfile = PidFile::write(start.pidfile);
    let signal_handler = SignalHandler {
        signals,
        logs,
        reloader,
        pidfile: pidfile.clone(),
        stopper: server.stopper(),
        node: node.clone(),
        announcer,
        settings: Arc::clone(settings),
    };
    signal_handler.start().map_err(|error| format!("cannot start the signal thread: {error}"))?;
    let loaded = load_and_announce(&server, node.as_deref(), settings, || {
        announce(&server, &http, settings, is_called_redis);
        if let Some(Err(error)) = background.map(Background::ready) {
            tracing::warn!(%error, "could not detach from the command that started the server");
        }
    });
    if loaded != Ok(true) {
        server.stopper().stop();
    }
    // From here on this thread only waits.
    crate::allocator::flush_thread_cache();
    let failure = loaded.err().or(server.wait());
    http.end();
    systemd::notify("STOPPING=1");
    pidfile.remove();
    failure.or_else(|| node?.failure().map(str::to_owned)).map_or(Ok(()), Err)
}

/// A node that cannot load its journal waits for the other nodes. It announces itself before that, because whoever has started
/// it may start those only afterwards.
fn load_and_announce(
    server: &Server,
    node: Option<&Node>,
    settings: &Arc<Settings>,
    announce: impl FnOnce() + Send,
) -> Result<bool, String> {
    let mut announce = Some(announce);
    let is_serving = thread::scope(|scope| {
        let ((_loading, loaded), lanes, announce) =
            (mpsc::channel::<()>(), server.lanes(), &mut announce);
        let watch = move || {
            while loaded.recv_timeout(LOAD_POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(announce) = announce.take_if(|_| lanes.has_load_failed()) {
                    return announce();
                }
            }
        };
        if node.is_some() && settings.live().append_only {
            let watcher = thread::Builder::new().spawn_scoped(scope, watch);
            watcher.map_err(|error| {
                format!("cannot start the thread that watches the load: {error}")
            })?;
        }
        load(server, node, settings)
    })?;
    if let Some(announce) = announce.filter(|_| is_serving) {
        announce();
    }
    Ok(is_serving)
}

/// Loads the data, and begins to follow the setting `replicaof`. Returns false if the server was told to stop meanwhile.
fn load(server: &Server, node: Option<&Node>, settings: &Arc<Settings>) -> Result<bool, String> {
    let (lanes, _extension) = (server.lanes(), systemd::extend_timeout());
    let is_serving = node
        .map_or(Ok(()), Node::load_standalone_keys)
        .and_then(|()| server.load(&|log| import::load_log(log, &lanes)))
        .inspect_err(|_| systemd::forbid_restart())?;
    ringlane_region::start(settings, lanes.clone());
    if is_serving {
        import::replica::start(settings, lanes)?;
    }
    Ok(is_serving)
}

/// Starts the server and, if `join` is set, the node's control plane, whose options are returned with it.
fn start_server(
    settings: &Arc<Settings>,
    sources: Sources,
) -> Result<(Server, Option<(Node, Options)>), String> {
    let start = settings.start();
    let Some(cluster) = &start.cluster else {
        let server = ringlane_serve::start_unloaded(settings, None, start.directory)
            .map_err(|error| error.to_string())?;
        return Ok((server, None));
    };
    let (options, knows_cluster) = node::options(settings, sources, cluster)?;
    let directory = ringlane_cluster_control::directory(&start.directory, start.port);
    let server =
        ringlane_serve::start_unloaded(settings, Some(HashSeed(options.hash_seed)), directory)
            .map_err(|error| error.to_string())?;
    let adoption = start.adopts_keys.then(|| server.adoption(knows_cluster));
    match Node::start(&server, options.clone(), adoption) {
        Ok(node) => Ok((server, Some((node, options)))),
        Err(reason) => {
            end(server);
            Err(reason)
        }
    }
}

/// Stops a server after a later step of the start has failed.
fn end(server: Server) {
    server.stopper().stop();
    server.wait();
}

/// Logs the settings that have no effect, and warns about those that do not apply as given.
fn log_ineffective_settings(settings: &Settings) {
    let names = settings.without_effect();
    if !names.is_empty() {
        tracing::info!(
            "these settings have no effect in Ringlane (see docs/settings.md): {}",
            names.join(", ")
        );
    }
    if !settings.capped().is_empty() {
        tracing::warn!(
            "these settings were capped at their maximum: {}",
            settings.capped().join(", ")
        );
    }
    let start = settings.start();
    if start.adopts_keys && start.cluster.is_none() {
        tracing::info!("adopt-keys has no effect without --join");
    }
}

/// A lane that panicked leaves its keys unreachable, so the process ends with the reason.
fn panics_end_the_process() {
    std::panic::set_hook(Box::new(|panic| {
        tracing::error!("{panic}");
        // Logs may be off or in a file; the reason is wanted here as well.
        eprintln!("ringlane: {panic}\n{}", std::backtrace::Backtrace::force_capture());
        process::abort();
    }));
}

/// Reports that all ports are open: in the log, on standard output, and to systemd.
fn announce(server: &Server, http: &Http, settings: &Settings, is_called_redis: bool) {
    let socket = server.unix_socket().map(|path| path.display().to_string());
    let tls_addresses = server.tls_addresses().iter().map(|address| format!("{address} (TLS)"));
    let addresses = server.addresses().iter().map(ToString::to_string).chain(tls_addresses);
    let start = settings.start();
    let memcached_socket = start.memcached_socket.as_ref().map(|it| it.path.display().to_string());
    let addresses = addresses.chain(socket.clone()).chain(memcached_socket.clone());
    let addresses = addresses.collect::<Vec<_>>().join(" ");
    let list = |ports: &[u16]| {
        ports.iter().filter(|port| **port > 0).map(u16::to_string).collect::<Vec<_>>().join(",")
    };
    let lane_ports = list(server.lane_ports());
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        commit = env!("SOURCE_COMMIT"),
        lanes = start.lanes,
        lane_ports,
        maxmemory = settings.live().maxmemory.unwrap_or(0),
        policy = settings.live().policy.name(),
        "Ready to accept connections on {addresses}"
    );
    notices::log_retention(settings, is_called_redis);
    notices::log_reach(server, settings);
    let http = http.addresses().first();
    if let Some(address) = http {
        let scheme = if start.http_tls { "https" } else { "http" };
        tracing::info!("serving HTTP on {scheme}://{address}");
        let place = if address.ip().is_unspecified() {
            format!("localhost:{}", address.port())
        } else {
            address.to_string()
        };
        tracing::info!("the console is at {scheme}://{place}/console");
    }
    let port = server.addresses().first().map_or(0, std::net::SocketAddr::port);
    let mut output = std::io::stdout().lock();
    // A closed standard output must not stop the server.
    let http = http.map_or(String::new(), |address| format!(" http-port={}", address.port()));
    let tls = server.tls_addresses().first().map_or(String::new(), |address| {
        format!(" tls-port={} tls-lane-ports={}", address.port(), list(server.tls_lane_ports()))
    });
    let field = |name, port: Option<u16>| port.map_or(String::new(), |it| format!(" {name}={it}"));
    let [plain_port, tls_port] = server.memcached_ports();
    let memcached = field("memcached-port", plain_port)
        + &field("memcached-tls-port", tls_port)
        + &memcached_socket.map_or(String::new(), |path| format!(" memcached-unixsocket={path}"));
    let socket = socket.map_or(String::new(), |path| format!(" unixsocket={path}"));
    let _ =
        writeln!(output, "ready port={port} lane-ports={lane_ports}{http}{tls}{memcached}{socket}")
            .and_then(|()| output.flush());
    systemd::notify(&format!("READY=1\nSTATUS=serving on {addresses}"));
}
