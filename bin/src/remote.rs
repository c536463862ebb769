//! This module defines the options with which the subcommands reach a server: its address, the login and TLS. They
//! have the names that redis-cli gives them.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches};
use ringlane_client::{Endpoint, Error};
use ringlane_tls::rustls::{self, AlertDescription, CertificateError};
use ringlane_tls::{Connector, IdentityFiles, Trust};

use crate::address::{Address, DEFAULT_PORT};
use crate::cluster::arguments::{endpoint, password, said};

pub const TLS_HEADING: &str = "TLS";

/// The options that `read` takes.
pub fn options() -> impl Iterator<Item = Arg> {
    let uri = uri_option().conflicts_with_all(["host", "port"]);
    endpoint().into_iter().chain([user_option(), uri]).chain(tls_options())
}

pub fn user_option() -> Arg {
    Arg::new("user").long("user").value_name("NAME").help("The ACL user to log in as")
}

pub fn uri_option() -> Arg {
    Arg::new("uri")
        .short('u')
        .long("uri")
        .value_name("URL")
        .help("The server, as redis://[user:password@]host[:port], or as rediss://… for TLS")
}

pub fn tls_options() -> Vec<Arg> {
    let option = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).help(help).help_heading(TLS_HEADING)
    };
    vec![
        option("tls", "Connect with TLS").action(ArgAction::SetTrue),
        option("cacert", "Trust the CAs in this file or directory instead of the system's")
            .value_name("FILE")
            .alias("cacertdir"),
        option("cert", "Present this client certificate").value_name("FILE"),
        option("key", "The private key of --cert, unless it is in the same file")
            .value_name("FILE")
            .requires("cert"),
        option("sni", "The server name to send and verify instead of the host").value_name("NAME"),
        option("insecure", "Do not verify the server's certificate").action(ArgAction::SetTrue),
    ]
}

/// Returns the server that the `options` name. This reads the certificate files. Every TLS option implies `--tls`.
pub fn read(matches: &ArgMatches) -> Result<Address, String> {
    read_with(matches, &password(matches)?)
}

/// Works like `read`, with this password unless the URL has one.
pub fn read_with(matches: &ArgMatches, password: &str) -> Result<Address, String> {
    let text = |name| matches.get_one::<String>(name).cloned();
    let mut address = if let Some(url) = text("uri") {
        Address::read(&url)?
    } else {
        let port = said(matches, "port").unwrap_or(DEFAULT_PORT);
        Address::of(Endpoint::Tcp(text("host").expect("it has a default"), port))
    };
    let tls = TlsArguments::read(matches);
    if tls.is_given()
        && !matches.contains_id("port")
        && !matches.contains_id("uri")
        && let (Endpoint::Tcp(_, port), Some(tls_port)) =
            (&mut address.endpoint, tls_port_variable())
    {
        *port = tls_port;
    }
    address.complete_login(text("user").as_deref(), password);
    if address.is_tls || tls.is_given() {
        address.endpoint = tls.secure(&address.endpoint)?;
    }
    Ok(address)
}

fn tls_port_variable() -> Option<u16> {
    std::env::var(ringlane_settings::variable("tls-port"))
        .ok()?
        .parse()
        .ok()
        .filter(|port| *port > 0)
}

/// Formats an error with the server's address and a hint at the option that may help.
pub fn describe(endpoint: &Endpoint, error: &Error) -> String {
    let wants_password = matches!(error.code(), Some("NOAUTH" | "WRONGPASS"));
    let hint = if wants_password {
        Some("give the password with --pass or REDISCLI_AUTH")
    } else {
        tls_hint(error)
    };
    format!("{endpoint}: {error}{}", hint.map_or_default(|hint| format!("; {hint}")))
}

pub fn tls_hint(error: &Error) -> Option<&'static str> {
    match error.tls_cause()? {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            Some("name its CA with --cacert")
        }
        rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            Some("give the name in the certificate with --sni")
        }
        rustls::Error::InvalidCertificate(CertificateError::Other(_)) => {
            Some("to trust this certificate itself, give it as --cacert")
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
            Some("give one with --cert and --key")
        }
        _ => None,
    }
}

/// The values of the `tls_options`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsArguments {
    pub tls: bool,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub sni: Option<String>,
    pub insecure: bool,
}

impl TlsArguments {
    pub fn read(matches: &ArgMatches) -> Self {
        let path = |name| matches.get_one::<String>(name).map(PathBuf::from);
        Self {
            tls: matches.get_flag("tls"),
            cacert: path("cacert"),
            cert: path("cert"),
            key: path("key"),
            sni: matches.get_one("sni").cloned(),
            insecure: matches.get_flag("insecure"),
        }
    }

    pub fn is_given(&self) -> bool {
        *self != Self::default()
    }

    pub fn trust(&self) -> Trust {
        if self.insecure {
            Trust::Anyone
        } else {
            self.cacert.clone().map_or(Trust::System, Trust::Ca)
        }
    }

    pub fn identity(&self) -> Option<IdentityFiles> {
        let cert = self.cert.clone()?;
        Some(IdentityFiles { key: self.key.clone().unwrap_or_else(|| cert.clone()), cert })
    }

    /// Reads the files, and returns the same address with TLS.
    pub fn secure(&self, endpoint: &Endpoint) -> Result<Endpoint, String> {
        self.secure_with(endpoint, &self.trust(), self.identity().as_ref())
    }

    /// Works like `secure`, but with these certificates.
    pub fn secure_with(
        &self,
        endpoint: &Endpoint,
        trust: &Trust,
        identity: Option<&IdentityFiles>,
    ) -> Result<Endpoint, String> {
        let (Endpoint::Tcp(host, port) | Endpoint::Tls(host, port, _)) = endpoint else {
            return Err(format!("{endpoint} is a Unix socket, which does not use TLS"));
        };
        let connector = Connector::new(trust, identity, host, self.sni.as_deref());
        Ok(Endpoint::Tls(host.clone(), *port, connector.map_err(|error| error.to_string())?))
    }
}
