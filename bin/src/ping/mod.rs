//! This module implements `ringlane ping`, the liveness and readiness check for supervisors and load balancers. It
//! finds the server's port, password and certificates by loading the same settings from the same sources as the server.

mod arguments;
mod http;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::time::Duration;

use ringlane_client::{Connection, Endpoint, Error, Login, bytes};
use ringlane_serve::metrics::readiness;
use ringlane_settings::{BindAddress, Secret, Settings, StartSettings};
use ringlane_tls::{IdentityFiles, TLS_REQUIRED, TlsOptions, Trust, rustls};

use crate::address::Address;
use crate::remote::{self, TlsArguments};

/// The timeout for connecting and for each reply. A lane that takes this long is unhealthy.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// The options of `ringlane ping`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ping {
    /// Whether clients are served, not only whether the server answers.
    pub ready: bool,
    /// None: this machine, at an address that the settings name.
    pub host: Option<String>,
    /// The value of `-p`.
    port: Option<u16>,
    /// A URL, which replaces the host and the port.
    address: Option<Address>,
    user: Option<String>,
    /// Whether `-a` or `--pass` has replaced `requirepass`.
    has_password: bool,
    tls: TlsArguments,
}

/// What a server that is alive has answered.
enum Answer {
    Info(String),
    /// A password or a certificate was refused, for this reason.
    Refusal(String),
}

impl Ping {
    /// Returns one line that reports success.
    ///
    /// # Errors
    /// Returns one line that describes the failure.
    pub fn run(&self, settings: &Settings) -> Result<String, String> {
        let mut address = self.locate(&settings.start())?;
        let variable = std::env::var("REDISCLI_AUTH")
            .ok()
            .filter(|_| self.user.is_some() && !self.has_password);
        let live = settings.live();
        let password = variable.as_deref().or(live.requirepass.as_ref().map(Secret::reveal));
        address.complete_login(self.user.as_deref(), password.unwrap_or_default());
        let endpoint = &address.endpoint;
        let readiness = match self.ask(&address, settings)? {
            Answer::Info(_) if !self.ready => return Ok(format!("{endpoint} answers\n")),
            // Restarting a server whose password or certificate has changed would cost its data.
            Answer::Refusal(reason) if !self.ready => {
                return Ok(format!("{endpoint} answers: {reason}\n"));
            }
            Answer::Info(info) => {
                readiness::read(&info).map(|it| it.map(str::to_owned)).map_err(str::to_owned)
            }
            Answer::Refusal(reason) => self
                .http_endpoint(settings)
                .and_then(|port| http::readiness(&port, ANSWER_TIME_MAX))
                .ok_or_else(|| format!("{endpoint} refused the readiness check: {reason}"))?,
        };
        let limit = readiness.map_err(|why_not| format!("{endpoint} is not ready: {why_not}"))?;
        Ok(format!("{endpoint} is {}\n", limit.as_deref().unwrap_or("ready")))
    }

    /// Returns the server's main port, or its Unix socket if it listens on nothing else. It returns the TLS port if
    /// there is no plain one, or if a TLS option is given.
    fn locate(&self, start: &StartSettings) -> Result<Address, String> {
        let mut address = match (&self.address, &start.unix_socket) {
            (Some(address), _) => address.clone(),
            (None, Some(socket)) if self.host.is_none() && start.bind.is_empty() => {
                Address::of(Endpoint::Unix(socket.path.clone()))
            }
            (None, _) => {
                let tls_port = self.port.or(start.tls_port).filter(|_| self.tls.is_given());
                let port = Some(tls_port.unwrap_or(start.port)).filter(|port| *port > 0);
                let port =
                    port.ok_or("port is 0, so the server's port is unknown; give it with --port")?;
                let mut address = Address::of(Endpoint::Tcp(self.host_among(&start.bind), port));
                address.is_tls = !start.has_plain_ports;
                address
            }
        };
        address.is_tls |= self.tls.is_given();
        Ok(address)
    }

    fn host_among(&self, bind: &[BindAddress]) -> String {
        self.host.clone().unwrap_or_else(|| nearest(bind).to_string())
    }

    fn ask(&self, address: &Address, settings: &Settings) -> Result<Answer, String> {
        let (start, live) = (settings.start(), settings.live());
        let (endpoint, login) = (&address.endpoint, address.login.as_ref());
        if !address.is_tls {
            return judge(endpoint, info(endpoint, login, &start));
        }
        let identity = self.identity(&live.tls);
        let secure = |trust: &Trust| self.tls.secure_with(endpoint, trust, identity.as_ref());
        if self.tls.trust() != Trust::System || live.tls.cert_file == Path::new("") {
            return judge(endpoint, info(&secure(&self.tls.trust())?, login, &start));
        }
        let doubt = match secure(&Trust::Exactly(live.tls.cert_file.clone()))
            .map(|it| info(&it, login, &start))
        {
            Ok(Err(error))
                if matches!(error.tls_cause(), Some(rustls::Error::InvalidCertificate(_))) =>
            {
                error.to_string()
            }
            Ok(outcome) => return judge(endpoint, outcome),
            Err(unreadable) => unreadable,
        };
        // The file may have changed since the server read it. An unverified server is never sent the password.
        judge(endpoint, info(&secure(&Trust::Anyone)?, None, &start))
            .map(|_| Answer::Refusal(doubt))
    }

    /// Returns the client certificate of the options, or else that of the settings if it is usable.
    fn identity(&self, options: &TlsOptions) -> Option<IdentityFiles> {
        let (cert, key) = if options.client_cert_file == Path::new("") {
            (&options.cert_file, &options.key_file)
        } else {
            (&options.client_cert_file, &options.client_key_file)
        };
        let configured = IdentityFiles { cert: cert.clone(), key: key.clone() };
        self.tls.identity().or_else(|| configured.load().is_ok().then_some(configured))
    }

    /// Returns the HTTP port, which reports readiness without a login. It is asked only if the port and the login come
    /// from the settings, which hold no usable password once the default user is disabled.
    fn http_endpoint(&self, settings: &Settings) -> Option<Endpoint> {
        if self.address.is_some() || self.port.is_some() || self.user.is_some() || self.has_password
        {
            return None;
        }
        let start = settings.start();
        let http = start.http.as_ref()?;
        let endpoint = Endpoint::Tcp(self.host_among(&http.bind), http.port);
        if !start.http_tls {
            return Some(endpoint);
        }
        // The request holds no secret.
        let trust = self.tls.cacert.as_ref().map_or(Trust::Anyone, |_| self.tls.trust());
        self.tls.secure_with(&endpoint, &trust, self.identity(&settings.live().tls).as_ref()).ok()
    }
}

/// Returns `INFO server`, in which every lane has a part.
fn info(
    endpoint: &Endpoint,
    login: Option<&Login>,
    start: &StartSettings,
) -> Result<String, Error> {
    let name = |command| start.renames.apply(command).unwrap_or(command).as_bytes();
    let mut connection = Connection::open(endpoint, None, ANSWER_TIME_MAX)?;
    let mut refusal = None;
    if let Some(Login { user, password }) = login {
        let words = [Some(name("AUTH")), user.as_deref(), Some(password)];
        match connection.call(&words.into_iter().flatten().collect::<Vec<_>>()) {
            // The default user may be disabled, while the certificate names another.
            Err(error) if user.is_none() && error.code() == Some("WRONGPASS") => {
                refusal = Some(error);
            }
            reply => drop(reply?),
        }
    }
    match connection.call(&[name("INFO"), b"server"]) {
        Err(error @ Error::Refused(_)) => Err(refusal.unwrap_or(error)),
        reply => Ok(String::from_utf8_lossy(&bytes(reply?)?).into_owned()),
    }
}

/// Tells the answers of a living server from failures.
fn judge(endpoint: &Endpoint, outcome: Result<String, Error>) -> Result<Answer, String> {
    match outcome {
        Ok(info) => Ok(Answer::Info(info)),
        // This does not come from the lanes, so it says nothing about their health.
        Err(Error::Refused(reply)) if reply == TLS_REQUIRED => {
            Err(format!("{endpoint} requires TLS; connect with rediss:// or --tls"))
        }
        Err(Error::Refused(reply)) => Ok(Answer::Refusal(reply)),
        Err(error) if matches!(error.tls_cause(), Some(rustls::Error::AlertReceived(_))) => {
            Ok(Answer::Refusal(error.to_string()))
        }
        Err(Error::Malformed) => {
            Err(format!("{endpoint} does not speak the Redis protocol; is it the HTTP port?"))
        }
        Err(error) if error.is_timeout() => {
            Err(format!("{endpoint} did not answer within {} s", ANSWER_TIME_MAX.as_secs()))
        }
        Err(error @ (Error::Io(_) | Error::Unexpected)) => Err(remote::describe(endpoint, &error)),
    }
}

/// Chooses the address at which to reach a local server that listens on `bind`.
fn nearest(bind: &[BindAddress]) -> IpAddr {
    let reached = |bound: &BindAddress| match bound.address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        address => address,
    };
    // This machine may lack the optional ones.
    let surest = bind.iter().min_by_key(|bound| (bound.optional, !reached(bound).is_loopback()));
    surest.map_or(Ipv4Addr::LOCALHOST.into(), reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_is_found_by_its_settings() {
        for (settings, host, expected) in [
            (&[][..], None, "127.0.0.1:6379"),
            (&[("port", "7000"), ("bind", "*")], None, "127.0.0.1:7000"),
            (&[("bind", "::*")], None, "::1:6379"),
            (&[("bind", "10.0.0.1 127.0.0.1")], None, "127.0.0.1:6379"),
            (&[("bind", "-127.0.0.1 10.0.0.1")], None, "10.0.0.1:6379"),
            (&[("bind", "10.0.0.1")], Some("cache2"), "cache2:6379"),
            (&[("port", "0"), ("unixsocket", "/run/r.sock")], None, "/run/r.sock"),
            (&[("port", "1"), ("unixsocket", "/run/r.sock")], None, "127.0.0.1:1"),
            (&[("port", "0")], None, "! port is 0"),
        ] {
            let arguments = settings.iter().map(|(name, text)| ((*name).into(), (*text).into()));
            let sources =
                ringlane_settings::Sources { arguments: arguments.collect(), ..Default::default() };
            let machine = crate::machine::probe(std::path::Path::new("/"));
            let settings = Settings::load(machine, &sources).expect("they are valid");
            let found =
                Ping { host: host.map(str::to_owned), ..Ping::default() }.locate(&settings.start());
            let found =
                found.map_or_else(|error| format!("! {error}"), |it| it.endpoint.to_string());
            assert!(found.starts_with(expected), "{found} for {expected}");
        }
    }
}
