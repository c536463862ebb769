//! This module finds a server's port, password and certificates by loading the same settings from the same sources as
//! the server. So `ping`, `doctor` and `cluster apply` need no options on the server's host or in its container.

mod arguments;
mod session;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use ringlane_client::Endpoint;
use ringlane_settings::{BindAddress, Secret, Settings, StartSettings};
use ringlane_tls::{IdentityFiles, Trust};

pub use self::session::{Access, Config, Session, log_in};
use crate::address::Address;
use crate::remote::TlsArguments;

/// The options that override what the settings say about the server.
#[derive(Clone, Default)]
pub struct Locator {
    /// With None, the server is on this machine, at an address that the settings name.
    host: Option<String>,
    /// The value of `-p`.
    port: Option<u16>,
    /// A URL, which replaces the host and the port.
    address: Option<Address>,
    user: Option<String>,
    password: Option<String>,
    tls: TlsArguments,
}

impl Locator {
    /// Returns the server's address with the login.
    pub fn address(&self, settings: &Settings) -> Result<Address, String> {
        let mut address = self.locate(&settings.start())?;
        let variable = password_variable().filter(|_| self.user.is_some());
        let live = settings.live();
        let password = self.password.as_deref().or(variable.as_deref());
        let password = password.or(live.requirepass.as_ref().map(Secret::reveal));
        address.complete_login(self.user.as_deref(), password.unwrap_or_default());
        Ok(address)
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

    /// Whether the server is the one on this machine, because no option names a host.
    pub fn is_local(&self) -> bool {
        self.host.is_none() && self.address.is_none()
    }

    fn host_among(&self, bind: &[BindAddress]) -> String {
        self.host.clone().unwrap_or_else(|| nearest(bind).to_string())
    }

    /// Returns what the options trust, or else exactly the certificate of the settings, or else the system's CAs.
    pub fn trust(&self, settings: &Settings) -> Trust {
        let own = &settings.live().tls.cert_file;
        match self.tls.trust() {
            Trust::System if own != Path::new("") => Trust::Exactly(own.clone()),
            trust => trust,
        }
    }

    /// Reads the certificates, and returns the same address with TLS.
    pub fn secure(
        &self,
        endpoint: &Endpoint,
        trust: &Trust,
        settings: &Settings,
    ) -> Result<Endpoint, String> {
        self.tls.secure_with(endpoint, trust, self.identity(settings).as_ref())
    }

    /// Returns the client certificate of the options, or else that of the settings if it is usable.
    fn identity(&self, settings: &Settings) -> Option<IdentityFiles> {
        let options = &settings.live().tls;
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
    pub fn http_endpoint(&self, settings: &Settings) -> Option<Endpoint> {
        let has_login = self.user.is_some() || self.password.is_some();
        if self.address.is_some() || self.port.is_some() || has_login {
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
        self.secure(&endpoint, &trust, settings).ok()
    }
}

fn password_variable() -> Option<String> {
    std::env::var("REDISCLI_AUTH").ok()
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

    impl Locator {
        pub fn password_and_host(&self) -> String {
            let password = self.password.as_ref().map(|it| format!("{it}@"));
            password.unwrap_or_default() + self.host.as_deref().unwrap_or_default()
        }
    }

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
            let found = Locator { host: host.map(str::to_owned), ..Locator::default() }
                .locate(&settings.start());
            let found =
                found.map_or_else(|error| format!("! {error}"), |it| it.endpoint.to_string());
            assert!(found.starts_with(expected), "{found} for {expected}");
        }
    }
}
