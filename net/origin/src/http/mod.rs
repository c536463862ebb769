//! This module sends the requests to an HTTP origin.

mod connector;
mod freshness;
mod response;
mod url;

use std::cell::Cell;
use std::error::Error;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use ringlane_serve::{OriginAction, OriginAnswer, OriginJob};
use ringlane_settings::OriginSettings;

use self::connector::Connector;
use self::url::UrlTemplate;
use crate::failure::root_cause;

/// A connection is closed once it has been idle for this long, because a firewall may have dropped it.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The size of a connection's read buffer, which must hold all headers of a response.
const HEAD_BYTES_MAX: usize = 64 * 1024;
const USER_AGENT: &str = concat!("ringlane/", env!("CARGO_PKG_VERSION"));

pub struct HttpOrigin {
    client: Client<Connector, Full<Bytes>>,
    template: UrlTemplate,
    headers: HeaderMap,
    value_bytes_max: usize,
    /// The end of the pause for which the origin has last asked, and the status of that response.
    pause: Cell<Option<(Instant, StatusCode)>>,
}

impl HttpOrigin {
    pub fn new(
        url: &str,
        headers: &[(String, String)],
        origin: &OriginSettings,
    ) -> Result<Self, String> {
        let template = UrlTemplate::parse(url)?;
        let mut headers = parse_headers(headers)?;
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let connector = Connector::new(template.is_tls(), origin)?;
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(origin.connections)
            .http1_max_buf_size(HEAD_BYTES_MAX)
            .http1_title_case_headers(true)
            .build(connector);
        let value_bytes_max = origin.value_bytes_max;
        Ok(Self { client, template, headers, value_bytes_max, pause: Cell::new(None) })
    }

    pub async fn call(&self, job: &OriginJob) -> Result<OriginAnswer, String> {
        let url = match self.template.url_of(job.key()) {
            Ok(url) => url,
            Err(reason) => return Ok(OriginAnswer::Refused(reason)),
        };
        if let Some((end, status)) = self.pause.get()
            && Instant::now() < end
        {
            let code = status.as_u16();
            return Err(format!("HTTP status {code}, whose Retry-After has not passed yet"));
        }
        let mut result = self.client.request(self.request(job, url.clone())).await;
        // A server may close an idle connection just as it is reused. All three methods are idempotent.
        if result.as_ref().is_err_and(is_disconnection) {
            result = self.client.request(self.request(job, url)).await;
        }
        let response = result.map_err(|error| {
            let what = if error.is_connect() { "cannot connect" } else { "invalid answer" };
            format!("{what}: {}", root_cause(&error))
        })?;
        let status = response.status();
        if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
            && let Some(pause) = freshness::pause(response.headers(), SystemTime::now())
        {
            self.pause.set(self.pause.get().max(Some((Instant::now() + pause, status))));
        }
        response::answer(&job.action, response, self.value_bytes_max).await
    }

    fn request(&self, job: &OriginJob, url: Uri) -> Request<Full<Bytes>> {
        let mut headers = self.headers.clone();
        let (method, body) = match &job.action {
            OriginAction::Load => (Method::GET, Bytes::new()),
            OriginAction::Delete => (Method::DELETE, Bytes::new()),
            OriginAction::Store(value) => {
                let binary = HeaderValue::from_static("application/octet-stream");
                headers.entry(header::CONTENT_TYPE).or_insert(binary);
                headers.insert(header::CONTENT_LENGTH, value.len().into());
                (Method::PUT, value.clone())
            }
        };
        if method != Method::PUT {
            // Some frameworks would try to parse the empty body.
            headers.remove(header::CONTENT_TYPE);
        }
        if method != Method::GET {
            headers.insert("ringlane-version", job.stamp.0.into());
        }
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = url;
        *request.headers_mut() = headers;
        request
    }
}

fn parse_headers(pairs: &[(String, String)]) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let name: HeaderName = name.parse().map_err(|_| "a header has an invalid name")?;
        let value = value.parse().map_err(|_| format!("the header {name} has an invalid value"))?;
        headers.try_append(name, value).map_err(|_| "there are too many headers")?;
    }
    Ok(headers)
}

fn is_disconnection(error: &legacy::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<hyper::Error>());
    !error.is_connect() && cause.is_some_and(|cause| !cause.is_parse())
}
