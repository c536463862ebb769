//! This module opens the connections to an HTTP origin, with or without TLS.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use ringlane_settings::OriginSettings;
use ringlane_tls::{Trust, client_config};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::{Service, ServiceExt};

use crate::failure::timed_out;

#[derive(Clone)]
pub struct Connector {
    plain: HttpConnector,
    tls: Option<HttpsConnector<HttpConnector>>,
    /// The pool may go on connecting after the call has ended, so connecting has its own limit.
    timeout: Duration,
}

impl Connector {
    /// With TLS, this reads the origin's `ca-file` or the system's certificates.
    pub fn new(is_tls: bool, origin: &OriginSettings) -> Result<Self, String> {
        let timeout = Duration::from_millis(origin.timeout_ms);
        let mut plain = HttpConnector::new();
        plain.set_nodelay(true);
        plain.set_connect_timeout(Some(timeout));
        plain.enforce_http(!is_tls);
        let trust = origin.ca_file.clone().map_or(Trust::System, Trust::Ca);
        let config = is_tls
            .then(|| client_config(&trust, None))
            .transpose()
            .map_err(|error| error.to_string())?;
        let tls = config.map(|config| HttpsConnector::from((plain.clone(), config)));
        Ok(Self { plain, tls, timeout })
    }
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<TcpStream>>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Self { plain, tls, timeout: limit } = self.clone();
        Box::pin(async move {
            match tls {
                Some(tls) => {
                    timeout(limit, tls.oneshot(url)).await.map_err(|_| timed_out(limit))?
                }
                None => Ok(MaybeHttpsStream::Http(plain.oneshot(url).await?)),
            }
        })
    }
}
