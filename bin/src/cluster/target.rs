//! Finds the node port that `ringlane cluster` asks, and connects to it with the given certificates.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringlane_client::{Connection, Endpoint, Login, elements, number};
use ringlane_cluster_control::{
    NODE_PORT_OFFSET, PlainOptions, Question, Reply, TlsPolicy, ask_with,
};
use ringlane_tls::node::Credentials;

use crate::remote::TlsArguments;

/// The limit for each step of the search for the node port.
const SEARCH_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Eq)]
pub struct Target {
    /// An IPv6 address has no brackets.
    pub host: String,
    pub node_port: Cell<NodePort>,
    pub password: String,
    /// If this is set, the node must show a certificate.
    pub tls: Option<TlsArguments>,
    /// The login for the TLS port.
    pub login: Option<Login>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodePort {
    Known(u16),
    /// Only the TLS port is known. The node port follows from it if the node has no plain port.
    OfTlsPort(u16),
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Target").field("host", &self.host).finish_non_exhaustive()
    }
}

impl Target {
    pub fn ask(&self, question: Question) -> Reply {
        let options = PlainOptions::new(&self.password).with_tls(self.policy()?);
        let host =
            if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        ask_with(&format!("{host}:{}", self.find_node_port()?), options, question)
    }

    /// Reads the certificate files.
    pub fn policy(&self) -> Result<TlsPolicy, String> {
        let Some(tls) = &self.tls else { return Ok(TlsPolicy::default()) };
        let config = ringlane_tls::client_config(&tls.trust(), tls.identity().as_ref());
        let config = config.map_err(|error| error.to_string())?;
        let name = tls.sni.as_ref().unwrap_or(&self.host);
        let name = name
            .clone()
            .try_into()
            .map_err(|_| format!("'{name}' is not a valid server name for TLS"))?;
        let credentials = Some(Credentials::Client(Arc::new(config), name));
        Ok(TlsPolicy { declines: false, checks_certificates: true, credentials })
    }

    fn find_node_port(&self) -> Result<u16, String> {
        let tls_port = match self.node_port.get() {
            NodePort::Known(port) => return Ok(port),
            NodePort::OfTlsPort(port) => port,
        };
        let is_open =
            |port: &u16| Endpoint::Tcp(self.host.clone(), *port).connect(SEARCH_MAX).is_ok();
        let port = match tls_port.checked_add(NODE_PORT_OFFSET).filter(is_open) {
            Some(port) => port,
            None => self.read_node_port(tls_port).map_err(|cause| {
                format!(
                    "cannot find the node port of {}:{tls_port} ({cause}): check that the node is running, or pass \
                     its --node-port",
                    self.host
                )
            })?,
        };
        self.node_port.set(NodePort::Known(port));
        Ok(port)
    }

    /// Asks the server at its TLS port.
    fn read_node_port(&self, tls_port: u16) -> Result<u16, String> {
        let endpoint = Endpoint::Tcp(self.host.clone(), tls_port);
        let endpoint = self.tls.clone().unwrap_or_default().secure(&endpoint)?;
        let connection = Connection::open(&endpoint, self.login.as_ref(), SEARCH_MAX);
        let mut connection = connection.map_err(|error| error.to_string())?;
        let mut setting = |name: &[u8]| -> Result<Option<u16>, String> {
            let pair = connection.call(&[b"CONFIG", b"GET", name]).and_then(elements);
            let value = pair.map_err(|error| error.to_string())?.pop();
            Ok(value.and_then(|it| number(it).ok()).filter(|port| *port > 0))
        };
        let derived = setting(b"port")?.unwrap_or(tls_port).checked_add(NODE_PORT_OFFSET);
        setting(b"node-port")?.or(derived).ok_or_else(|| "it has none".to_owned())
    }
}
