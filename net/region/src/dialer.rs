//! This module opens the connections of one link. Its sessions share their DNS lookups and their failures, so that a
//! thousand of them do not flood a region that is down or has just come back.

use std::cell::RefCell;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use ringlane_settings::{RegionLink, Settings};
use ringlane_tls::rustls::pki_types::ServerName;
use ringlane_tls::rustls::sign::SingleCertAndKey;
use ringlane_tls::{IdentityFiles, LoadError, Trust, client_config};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;

use crate::connection::{Stream, log_in};
use crate::failure::Failure;

/// The most connections of a link that are being opened at a time. Further ones wait, and fail if one of these fails.
const ATTEMPTS_MAX: usize = 16;
/// The time limit from the DNS lookup to the end of the login. A slower attempt fails, and is repeated.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(4);
/// How long the addresses and certificates are used for new connections before they are read again.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(1);
/// The next address of a host is tried after this time, as RFC 8305 suggests.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

pub struct Dialer {
    link: RegionLink,
    settings: Arc<Settings>,
    attempts: Semaphore,
    lookup: Mutex<Lookup>,
    last_failure: RefCell<Option<(Instant, Failure)>>,
}

#[derive(Default)]
struct Lookup {
    /// A blocking task cannot be cancelled, so later attempts wait for the same one.
    running: Option<JoinHandle<Result<Route, Failure>>>,
    last: Option<(Instant, Route)>,
    count: usize,
}

#[derive(Clone)]
struct Route {
    addresses: Vec<SocketAddr>,
    tls: Option<TlsConnector>,
}

impl Dialer {
    pub fn new(link: RegionLink, settings: Arc<Settings>) -> Self {
        let attempts = Semaphore::new(ATTEMPTS_MAX);
        Self {
            link,
            settings,
            attempts,
            lookup: Mutex::default(),
            last_failure: RefCell::default(),
        }
    }

    pub fn link(&self) -> &RegionLink {
        &self.link
    }

    /// Returns a connection that has logged in. If another attempt fails while this one is queued, so does this one.
    pub async fn connect(&self) -> Result<Box<dyn Stream>, Failure> {
        let queued_at = Instant::now();
        let _permit = self.attempts.acquire().await;
        if let Some((at, failure)) = &*self.last_failure.borrow()
            && *at > queued_at
        {
            return Err(failure.clone());
        }
        self.attempt().await.inspect_err(|failure| {
            self.last_failure.replace(Some((Instant::now(), failure.clone())));
        })
    }

    async fn attempt(&self) -> Result<Box<dyn Stream>, Failure> {
        let deadline = Instant::now() + ATTEMPT_TIME_MAX;
        let route = timeout_at(deadline, self.route()).await.map_err(Failure::unresolved)??;
        let socket = timeout_at(deadline, connect_any(&route.addresses))
            .await
            .map_err(|_| Failure::Unreachable("the connection timed out".to_owned()))??;
        socket.set_nodelay(true)?;
        let mut stream: Box<dyn Stream> = match route.tls {
            Some(tls) => {
                let host = self.link.address.host.clone();
                let name = ServerName::try_from(host).map_err(Failure::unresolved)?;
                let handshake = timeout_at(deadline, tls.connect(name, socket)).await;
                Box::new(handshake.map_err(|_| Failure::NotTls)?.map_err(Failure::of_handshake)?)
            }
            None => Box::new(socket),
        };
        let (live, credentials) =
            (self.settings.live(), self.settings.region_credentials(&self.link.name));
        let login = log_in(&mut stream, live.regions.name().unwrap_or_default(), &credentials);
        timeout_at(deadline, login).await.map_err(|_| Failure::Silent)??;
        Ok(stream)
    }

    async fn route(&self) -> Result<Route, Failure> {
        let mut lookup = self.lookup.lock().await;
        let mut route = match &lookup.last {
            Some((at, route)) if at.elapsed() < ROUTE_AGE_MAX => route.clone(),
            Some(_) | None => {
                let (link, settings) = (self.link.clone(), Arc::clone(&self.settings));
                let begin = || spawn_blocking(move || Route::find(&link, &settings));
                let found = lookup.running.get_or_insert_with(begin).await;
                lookup.running = None;
                let route = found.map_err(Failure::unresolved)??;
                lookup.last = Some((Instant::now(), route.clone()));
                route
            }
        };
        // A node may accept connections and yet not serve, so each attempt begins with another address.
        lookup.count = (lookup.count + 1) % route.addresses.len().max(1);
        route.addresses.rotate_left(lookup.count);
        Ok(route)
    }
}

impl Route {
    /// This waits for DNS and for files.
    fn find(link: &RegionLink, settings: &Settings) -> Result<Self, Failure> {
        let tls = link.address.uses_tls.then(|| connector(&link.name, settings)).transpose();
        let tls = tls.map_err(Failure::Certificates)?;
        let addresses = (&*link.address.host, link.address.port).to_socket_addrs();
        Ok(Self { addresses: addresses.map_err(Failure::unresolved)?.collect(), tls })
    }
}

fn connector(region: &str, settings: &Settings) -> Result<TlsConnector, LoadError> {
    let trust = settings.region_credentials(region).ca_file.map_or(Trust::System, Trust::Ca);
    let options = settings.live().tls.clone();
    let files = IdentityFiles { cert: options.client_cert_file, key: options.client_key_file };
    let identity = match settings.tls() {
        Some(certificates) => Some(certificates.client_identity()),
        None if files.cert.as_os_str().is_empty() => None,
        None => Some(files.load()?),
    };
    let mut config = client_config(&trust, None)?;
    if let Some(identity) = identity {
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    }
    Ok(Arc::new(config).into())
}

/// Connects to the first address that accepts.
async fn connect_any(addresses: &[SocketAddr]) -> Result<TcpStream, Failure> {
    let (mut untried, mut attempts) = (addresses.iter(), JoinSet::new());
    let mut failure = Failure::Unresolved;
    loop {
        if let Some(address) = untried.next() {
            attempts.spawn(TcpStream::connect(*address));
        }
        match timeout(NEXT_ADDRESS_DELAY, attempts.join_next()).await {
            Ok(Some(Ok(Ok(socket)))) => return Ok(socket),
            Ok(Some(Ok(Err(error)))) => failure = Failure::Unreachable(error.to_string()),
            Ok(None) => return Err(failure),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use ringlane_settings::{Machine, Sources};
    use tokio::net::TcpListener;
    use tokio::task::LocalSet;

    use super::*;

    #[tokio::test]
    async fn many_sessions_make_few_attempts_at_a_region_that_fails() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let link = RegionLink::parse("eu", &format!("redis://{}", listener.local_addr().unwrap()));
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1 << 30 };
        let settings = Settings::load(machine, &Sources::default()).unwrap();
        let (dialer, sessions) =
            (Rc::new(Dialer::new(link.unwrap(), settings.into())), LocalSet::new());
        let mut results = JoinSet::new();
        for dialer in vec![dialer; ATTEMPTS_MAX * 3] {
            results.spawn_local_on(async move { dialer.connect().await.is_err() }, &sessions);
        }
        let mut accepted = 0;
        let hang_up = async {
            while listener.accept().await.is_ok() {
                accepted += 1;
            }
        };
        tokio::select! {
            failed = sessions.run_until(results.join_all()) => assert!(!failed.contains(&false)),
            () = hang_up => {}
        }
        assert_eq!(accepted, ATTEMPTS_MAX);
    }
}
