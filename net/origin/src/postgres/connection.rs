//! This module opens connections to PostgreSQL and drives their I/O.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use ringlane_settings::OriginSettings;
use ringlane_tls::client_config;
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::config::{Host, SslMode, SslNegotiation};
use tokio_postgres::{AsyncMessage, Client, Config, Connection, Notification};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::handshake::{Handshake, Socket, TlsSocket};
use super::limited::Limited;
use super::sqlstate::Cause;
use super::ssl_options::{Encryption, SslOptions};
use crate::failure::{one_line, root_cause};

const DEFAULT_PORT: u16 = 5432;

pub struct ConnectError {
    pub reason: String,
    pub cause: Cause,
}

/// The address and credentials of a database, and the limits of connections to it.
#[derive(Clone)]
pub struct Endpoint {
    config: Config,
    host: Host,
    encryption: Encryption,
    tls: MakeRustlsConnect,
    pub timeout: Duration,
    pub value_bytes_max: usize,
}

impl Endpoint {
    /// Errors do not quote the URL, which may hold a secret.
    pub fn new(url: &str, origin: &OriginSettings) -> Result<Self, String> {
        let (ssl, url) = SslOptions::take(url, origin.ca_file.as_deref())?;
        let mut config: Config =
            url.parse().map_err(|_| "the url has an invalid port, parameter or encoding")?;
        let ([host], []) = (config.get_hosts(), config.get_hostaddrs()) else {
            return Err("the url must name exactly one host, and no hostaddr".into());
        };
        let host = host.clone();
        if config.get_ssl_negotiation() == SslNegotiation::Direct
            && ssl.encryption != Encryption::Required
        {
            return Err(
                "sslnegotiation=direct needs sslmode=require, verify-ca or verify-full".into()
            );
        }
        let mut tls =
            client_config(&ssl.trust, ssl.identity.as_ref()).map_err(|error| error.to_string())?;
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        let tls = MakeRustlsConnect::new(tls);
        // PostgreSQL offers no TLS on a Unix socket, so libpq ignores `sslmode` there.
        let encryption =
            if matches!(host, Host::Tcp(_)) { ssl.encryption } else { Encryption::Never };
        if config.get_application_name().is_none() {
            config.application_name("ringlane");
        }
        let timeout = Duration::from_millis(origin.timeout_ms);
        Ok(Self { config, host, encryption, tls, timeout, value_bytes_max: origin.value_bytes_max })
    }

    pub async fn connect(&self) -> Result<(Client, Driver), ConnectError> {
        Box::pin(self.negotiate()).await.map_err(|ConnectError { reason, cause }| ConnectError {
            reason: format!("cannot connect: {reason}"),
            cause,
        })
    }

    /// As in libpq, `allow` and `prefer` try the other kind of connection if the first fails, since `pg_hba.conf` may
    /// accept only one.
    async fn negotiate(&self) -> Result<(Client, Driver), ConnectError> {
        let mode = match self.encryption {
            Encryption::Never | Encryption::Allowed => SslMode::Disable,
            Encryption::Preferred => SslMode::Prefer,
            Encryption::Required => SslMode::Require,
        };
        let used_tls = Cell::new(false);
        let first = match self.log_in(mode, &used_tls).await {
            Ok(connected) => return Ok(connected),
            Err(error) => error,
        };
        let (mode, how) = match self.encryption {
            Encryption::Allowed => (SslMode::Require, "with"),
            Encryption::Preferred if used_tls.get() => (SslMode::Disable, "without"),
            Encryption::Never | Encryption::Preferred | Encryption::Required => return Err(first),
        };
        let result = self.log_in(mode, &used_tls).await;
        result.map_err(|second| {
            if second.reason == first.reason {
                return first;
            }
            let cause = if second.cause == first.cause { first.cause } else { Cause::Other };
            ConnectError {
                reason: format!("{}; {how} TLS: {}", first.reason, second.reason),
                cause,
            }
        })
    }

    async fn log_in(
        &self,
        mode: SslMode,
        used_tls: &Cell<bool>,
    ) -> Result<(Client, Driver), ConnectError> {
        let socket = self.open_socket().await;
        let socket = socket
            .map_err(|error| ConnectError { reason: error.to_string(), cause: Cause::Other })?;
        let mut socket = Limited::new(socket, self.value_bytes_max);
        if mode != SslMode::Disable {
            socket.expect_tls_answer();
        }
        let host = if let Host::Tcp(name) = &self.host { name.as_str() } else { "" };
        let handshake = Handshake { tls: self.tls.clone(), host, has_begun: used_tls };
        let result = self.config.clone().ssl_mode(mode).connect_raw(socket, handshake).await;
        result.map(|(client, connection)| (client, Driver(connection))).map_err(|error| {
            ConnectError { reason: describe(&error), cause: Cause::of(&error).apart_from_data() }
        })
    }

    async fn open_socket(&self) -> io::Result<Socket> {
        let port = self.config.get_ports().last().copied().unwrap_or(DEFAULT_PORT);
        match &self.host {
            Host::Tcp(name) => {
                let socket = TcpStream::connect((name.as_str(), port)).await?;
                socket.set_nodelay(true)?;
                Ok(Box::new(socket))
            }
            Host::Unix(directory) => {
                let path = directory.join(format!(".s.PGSQL.{port}"));
                Ok(Box::new(UnixStream::connect(path).await?))
            }
        }
    }
}

/// The I/O half of a connection. It has no task of its own, so that its errors reach the caller, and dropping it closes
/// the socket at once.
pub struct Driver(Connection<Limited<Socket>, Limited<TlsSocket>>);

impl Driver {
    /// Runs `work`, which uses the connection's client, and passes on notifications meanwhile.
    pub async fn run<T>(
        &mut self,
        work: impl Future<Output = Result<T, String>>,
        on_notification: impl Fn(&Notification),
    ) -> Result<T, String> {
        tokio::select! {
            biased;
            result = work => result,
            reason = poll_fn(|context| self.poll_closed(context, &on_notification)) => Err(reason),
        }
    }

    /// Checks, without waiting, that the server has not closed an idle connection.
    pub fn is_open(&mut self) -> bool {
        self.poll_closed(&mut Context::from_waker(Waker::noop()), &|_| {}).is_pending()
    }

    fn poll_closed(
        &mut self,
        context: &mut Context<'_>,
        on_notification: &dyn Fn(&Notification),
    ) -> Poll<String> {
        loop {
            match ready!(self.0.poll_message(context)) {
                Some(Ok(AsyncMessage::Notification(it))) => on_notification(&it),
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(describe(&error)),
                None => return Poll::Ready("connection closed".to_owned()),
            }
        }
    }
}

pub async fn execute(client: &Client, sql: &str) -> Result<(), String> {
    client.batch_execute(sql).await.map_err(|error| describe(&error))
}

/// Leaves out the detail of a server's error, which may quote columns that clients of the cache cannot read.
pub fn describe(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(error) => one_line(&format!("SQLSTATE {}: {}", error.code().code(), error.message())),
        None => root_cause(error),
    }
}
