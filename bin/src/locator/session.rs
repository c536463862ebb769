//! This module connects to the server that a `Locator` finds, and from there to its node port and to other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlane_client::{Connection, Endpoint, Error, Login, bytes, elements};
use ringlane_cluster_control::{NODE_PORT_OFFSET, NodeStatus};
use ringlane_resp::Value;
use ringlane_settings::{RenameRules, Settings};
use ringlane_store::Class;
use ringlane_tls::{Trust, rustls};

use super::{Locator, password_variable};
use crate::address::Address;
use crate::cluster::target::{NodePort, Target};
use crate::remote::{self, TlsArguments};

/// A server's settings by their names.
pub type Config = BTreeMap<String, String>;

/// How to reach a server and log in to it.
#[derive(Clone)]
pub struct Access<'a> {
    locator: &'a Locator,
    settings: &'a Settings,
    /// The address without its certificates.
    endpoint: Endpoint,
    is_tls: bool,
    login: Option<Login>,
    /// It applies to connecting and to each reply.
    timeout: Duration,
}

/// A connection that has logged in to a Ringlane server. Its errors are single lines.
pub struct Session<'a> {
    access: Access<'a>,
    renames: RenameRules,
    connection: Connection,
}

impl<'a> Access<'a> {
    pub fn new(
        locator: &'a Locator,
        settings: &'a Settings,
        timeout: Duration,
    ) -> Result<Self, String> {
        let mut address = locator.address(settings)?;
        address.complete_login(locator.user.as_deref(), &password_variable().unwrap_or_default());
        let Address { endpoint, is_tls, login, .. } = address;
        Ok(Self { locator, settings, endpoint, is_tls, login, timeout })
    }

    /// Leads to another node of the cluster with the same login. A password that was sent by TLS is never sent without
    /// it.
    pub fn to_node(&self, node: &NodeStatus) -> Result<Self, String> {
        let address = &node.address;
        let (host, port) = address
            .rsplit_once(':')
            .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)))
            .ok_or_else(|| format!("'{address}' is not an address"))?;
        let is_tls = self.is_tls || node.tls_port == Some(port);
        let port = if is_tls { node.tls_port } else { Some(port) };
        let port = port.ok_or_else(|| format!("{address} has no TLS port"))?;
        Ok(Self { endpoint: Endpoint::Tcp(host.to_owned(), port), is_tls, ..self.clone() })
    }

    /// The settings that this command has read, as CONFIG GET would give them.
    pub fn own_config(&self) -> Config {
        self.settings.get(&[b"*"]).into_iter().collect()
    }

    pub fn open(&self) -> Result<Session<'a>, String> {
        let Self { locator, settings, endpoint, is_tls, login, timeout } = self;
        let renames = settings.start().renames;
        let attempt = |endpoint: &Endpoint| log_in(endpoint, login.as_ref(), &renames, *timeout);
        let outcome = if *is_tls {
            let trust = locator.trust(settings);
            match attempt(&locator.secure(endpoint, &trust, settings)?) {
                // Each node may have a certificate of its own.
                Err(error)
                    if matches!(trust, Trust::Exactly(_))
                        && matches!(
                            error.tls_cause(),
                            Some(rustls::Error::InvalidCertificate(_))
                        ) =>
                {
                    attempt(&locator.secure(endpoint, &authority(settings), settings)?)
                }
                outcome => outcome,
            }
        } else {
            attempt(endpoint)
        };
        let (connection, info) = outcome.map_err(|error| remote::describe(endpoint, &error))?;
        if !text(info).is_ok_and(|info| info.contains("\nringlane_version:")) {
            return Err(format!("{endpoint} is not a Ringlane server"));
        }
        Ok(Session { access: self.clone(), renames, connection })
    }

    /// Returns the node port of this server, whose settings are `config`, or None if it is a standalone server.
    pub fn node_port(&self, config: &Config) -> Option<Target> {
        let setting = |name: &str| config.get(name).map(String::as_str).filter(|it| !it.is_empty());
        let port = |name: &str| setting(name)?.parse::<u16>().ok().filter(|port| *port > 0);
        setting("join")?;
        let main_port = port("port").or(port("tls-port"));
        let node_port = port("node-port").or(main_port?.checked_add(NODE_PORT_OFFSET))?;
        let passwords =
            setting("cluster-password").and_then(|it| ringlane_settings::words(it.as_bytes()).ok());
        let password = passwords.and_then(|it| it.into_iter().next());
        let password = password.or(setting("requirepass").map(str::to_owned)).unwrap_or_default();
        let host = match &self.endpoint {
            Endpoint::Tcp(host, _) | Endpoint::Tls(host, ..) => {
                host.trim_matches(['[', ']']).to_owned()
            }
            Endpoint::Unix(_) => self.locator.host_among(&self.settings.start().bind),
        };
        // The node proves that it knows the password. With `tls-cluster yes`, it wants a certificate in return.
        let tls = (setting("tls-cluster") == Some("yes")).then(|| {
            let (cert, key) =
                self.locator.identity(self.settings).map(|it| (it.cert, it.key)).unzip();
            TlsArguments { cert, key, insecure: true, ..TlsArguments::default() }
        });
        Some(Target {
            host,
            node_port: NodePort::Known(node_port).into(),
            password,
            tls,
            login: None,
        })
    }
}

impl Session<'_> {
    pub fn endpoint(&self) -> &Endpoint {
        &self.access.endpoint
    }

    /// Runs a command, and converts its reply with `read`.
    pub fn call<T>(
        &mut self,
        command: &'static str,
        arguments: &[&[u8]],
        read: impl FnOnce(Value) -> Result<T, Error>,
    ) -> Result<T, String> {
        let name = self.renames.apply(command).unwrap_or(command).as_bytes();
        let reply = self.connection.call(&[&[name], arguments].concat());
        reply
            .and_then(read)
            .map_err(|error| format!("{command} failed at {}: {error}", self.endpoint()))
    }

    pub fn info(&mut self) -> Result<String, String> {
        self.call("INFO", &[b"all"], text)
    }

    pub fn config(&mut self) -> Result<Config, String> {
        let words = self.call("CONFIG", &[b"GET", b"*"], texts)?;
        Ok(words.as_chunks().0.iter().map(|[name, value]| (name.clone(), value.clone())).collect())
    }

    /// Returns the lines of ACL LIST.
    pub fn users(&mut self) -> Result<Vec<Vec<u8>>, String> {
        self.call("ACL", &[b"LIST"], |reply| elements(reply)?.into_iter().map(bytes).collect())
    }

    /// In the layout `single`, this relays the connection, so that the primary answers all later commands.
    pub fn classes(&mut self) -> Result<Vec<Class>, String> {
        let lists: Vec<Vec<String>> = self
            .call("CLASS", &[b"LIST"], |reply| elements(reply)?.into_iter().map(texts).collect())?;
        let class = |list: &Vec<String>| {
            // The list begins with `name NAME prefix PREFIX`.
            let words = list.iter().enumerate().filter(|(at, _)| *at != 0 && *at != 2);
            Class::parse(&words.map(|(_, word)| word.as_str()).collect::<Vec<_>>()).map_err(
                |reason| {
                    format!(
                        "{} has a class that this version cannot read: {reason}",
                        self.endpoint()
                    )
                },
            )
        };
        lists.iter().map(class).collect()
    }
}

/// Connects and logs in. Returns the connection and its reply to `INFO server`, which shows that it has access.
pub fn log_in(
    endpoint: &Endpoint,
    login: Option<&Login>,
    renames: &RenameRules,
    timeout: Duration,
) -> Result<(Connection, Value), Error> {
    let name = |command| renames.apply(command).unwrap_or(command).as_bytes();
    let mut connection = Connection::open(endpoint, None, timeout)?;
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
        reply => Ok((connection, reply?)),
    }
}

/// Trusts the CA of the settings for any name, as the nodes do, or else the system's CAs.
fn authority(settings: &Settings) -> Trust {
    let options = &settings.live().tls;
    let mut paths = [&options.ca_cert_file, &options.ca_cert_dir].into_iter();
    paths
        .find(|path| !path.as_os_str().is_empty())
        .cloned()
        .map_or(Trust::System, Trust::CaForAnyName)
}

fn text(reply: Value) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&bytes(reply)?).into_owned())
}

fn texts(reply: Value) -> Result<Vec<String>, Error> {
    elements(reply)?.into_iter().map(text).collect()
}
