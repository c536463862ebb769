//! This module opens connections to PostgreSQL and drives their I/O.

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use ringlane_settings::OriginSettings;
use tokio::io::{AsyncRead, AsyncWrite, Join};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::tls::NoTlsStream;
use tokio_postgres::{AsyncMessage, Client, Config, Connection, NoTls};

use super::limited::Limited;
use crate::failure::{one_line, root_cause};

const DEFAULT_PORT: u16 = 5432;

type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// The address and credentials of a database, and the limits of connections to it.
#[derive(Clone)]
pub struct Endpoint {
    config: Config,
    host: Host,
    pub timeout: Duration,
    pub value_bytes_max: usize,
}

impl Endpoint {
    /// Errors do not quote the URL, which may hold a secret.
    pub fn new(url: &str, origin: &OriginSettings) -> Result<Self, &'static str> {
        let mut config: Config =
            url.parse().map_err(|_| "the url has an invalid port, parameter or encoding")?;
        let ([host], []) = (config.get_hosts(), config.get_hostaddrs()) else {
            return Err("the url must name exactly one host, and no hostaddr");
        };
        let host = host.clone();
        if !matches!(config.get_ssl_mode(), SslMode::Disable | SslMode::Prefer) {
            return Err("the url requires TLS, which origins do not support");
        }
        config.ssl_mode(SslMode::Disable);
        if config.get_application_name().is_none() {
            config.application_name("ringlane");
        }
        let timeout = Duration::from_millis(origin.timeout_ms);
        Ok(Self { config, host, timeout, value_bytes_max: origin.value_bytes_max })
    }

    pub async fn connect(&self) -> Result<(Client, Driver), String> {
        let (reader, writer) =
            self.open_socket().await.map_err(|error| format!("cannot connect: {error}"))?;
        let socket = tokio::io::join(Limited::new(reader, self.value_bytes_max), writer);
        let result = self.config.connect_raw(socket, NoTls).await;
        let (client, connection) =
            result.map_err(|error| format!("cannot connect: {}", describe(&error)))?;
        let mut driver = Driver(connection);
        // The server would otherwise go on with a statement after its connection has been closed.
        let limit = format!("SET statement_timeout = {}", self.timeout.as_millis());
        driver.run(execute(&client, &limit), |_| {}).await?;
        Ok((client, driver))
    }

    async fn open_socket(&self) -> io::Result<(Reader, Writer)> {
        let port = self.config.get_ports().last().copied().unwrap_or(DEFAULT_PORT);
        match &self.host {
            Host::Tcp(name) => {
                let socket = TcpStream::connect((name.as_str(), port)).await?;
                socket.set_nodelay(true)?;
                let (reader, writer) = socket.into_split();
                Ok((Box::new(reader), Box::new(writer)))
            }
            Host::Unix(directory) => {
                let path = directory.join(format!(".s.PGSQL.{port}"));
                let (reader, writer) = UnixStream::connect(path).await?.into_split();
                Ok((Box::new(reader), Box::new(writer)))
            }
        }
    }
}

/// The I/O half of a connection. It has no task of its own, so that its errors reach the caller, and dropping it closes
/// the socket at once.
pub struct Driver(Connection<Join<Limited<Reader>, Writer>, NoTlsStream>);

impl Driver {
    /// Runs `work`, which uses the connection's client, and passes on the payloads of notifications meanwhile.
    pub async fn run<T>(
        &mut self,
        work: impl Future<Output = Result<T, String>>,
        on_notification: impl Fn(&str),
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
        on_notification: &dyn Fn(&str),
    ) -> Poll<String> {
        loop {
            match ready!(self.0.poll_message(context)) {
                Some(Ok(AsyncMessage::Notification(it))) => on_notification(it.payload()),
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
