//! Sends alert notifications to a webhook, in the format of Prometheus's Alertmanager. A receiver that hangs delays
//! only later notifications. Those wait in a bounded queue, beyond which they are dropped and counted.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::http::Request;
use axum::http::header::{CONTENT_TYPE, HOST, USER_AGENT};
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use ringlane_serve::{AlertState, HttpNumbers, Phase};
use ringlane_settings::{Settings, WebAddress};
use ringlane_tls::rustls::pki_types::ServerName;
use ringlane_tls::{Trust, client_config, explain};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::observe::alerts::{SEVERITY, title};
use crate::watched::Socket;

/// The number of notifications that can wait while one is sent.
const NOTICES_MAX: usize = 32;
/// The maximum number of attempts to deliver one notification.
const ATTEMPTS_MAX: u32 = 3;
/// The time limit for one attempt, from the name lookup to the response.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(1);

/// The sender of notifications.
pub struct Webhook {
    notices: Sender<String>,
    numbers: Arc<HttpNumbers>,
}

impl Webhook {
    /// Starts the sender. Each notification goes to the current value of `alert-webhook`.
    pub fn start(settings: Arc<Settings>, numbers: Arc<HttpNumbers>) -> Self {
        let (notices, waiting) = channel(NOTICES_MAX);
        tokio::spawn(send_all(waiting, settings, Arc::clone(&numbers)));
        Self { notices, numbers }
    }

    /// Queues a notification that an alert has fired or was resolved. It never blocks.
    pub fn tell(&self, alert: &AlertState, instance: &str) {
        if self.notices.try_send(notice(alert, instance).to_string()).is_err() {
            self.numbers.notices_dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

async fn send_all(
    mut waiting: Receiver<String>,
    settings: Arc<Settings>,
    numbers: Arc<HttpNumbers>,
) {
    while let Some(notice) = waiting.recv().await {
        for attempt in 1..=ATTEMPTS_MAX {
            let Some(address) = settings.live().alerts.webhook.clone() else { break };
            let sent = timeout(ATTEMPT_TIME_MAX, post(&address, &notice)).await;
            match sent.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
                Ok(()) => {
                    numbers.notices_sent.fetch_add(1, Ordering::Relaxed);
                    break;
                }
                Err(error) if attempt == ATTEMPTS_MAX => {
                    numbers.notices_dropped.fetch_add(1, Ordering::Relaxed);
                    tracing::warn!(%error, "cannot deliver a notification to alert-webhook: check its URL and the \
                         receiver");
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}

async fn connect(address: &WebAddress) -> io::Result<Box<dyn Socket>> {
    let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
    if !address.is_tls {
        return Ok(Box::new(stream));
    }
    // Notifications are rare, so the system's certificates are read each time instead of being kept in memory.
    let config =
        spawn_blocking(|| client_config(&Trust::System, None)).await?.map_err(io::Error::other)?;
    let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
    match TlsConnector::from(Arc::new(config)).connect(name, stream).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(io::Error::other(explain(&error.downcast()?))),
    }
}

/// Posts a body. Redirects are not followed, and count as failures.
async fn post(address: &WebAddress, body: &str) -> io::Result<()> {
    let stream = connect(address).await?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let request = Request::post(&address.path)
        .header(HOST, address.authority())
        .header(USER_AGENT, "ringlane")
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::copy_from_slice(body.as_bytes())))
        .map_err(io::Error::other)?;
    // The connection ends with this function, whatever comes of it.
    let mut connections = JoinSet::new();
    connections.spawn(connection);
    let status = sender.send_request(request).await.map_err(io::Error::other)?.status();
    if status.is_success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("the receiver responded with {status}")))
    }
}

/// Version 4 of <https://prometheus.io/docs/alerting/latest/configuration/#webhook_config>, with one alert.
fn notice(alert: &AlertState, instance: &str) -> Value {
    let AlertState { name, phase, since_unix_ms, fired_unix_ms, value, threshold, summary } = alert;
    let time = |unix_ms: u64| {
        let time = DateTime::from_timestamp_millis(unix_ms as i64).unwrap_or_default();
        time.to_rfc3339_opts(SecondsFormat::Millis, true)
    };
    let (status, ends) = match phase {
        Phase::Firing => ("firing", "0001-01-01T00:00:00Z".to_owned()),
        Phase::Ok | Phase::Pending => ("resolved", time(*since_unix_ms)),
    };
    let labels = json!({"alertname": title(name), "instance": instance, "severity": SEVERITY});
    let annotations = json!({
        "summary": summary,
        "value": value.map_or(String::new(), |value| value.to_string()),
        "threshold": threshold.to_string(),
    });
    let key = format!("{instance}/{name}");
    json!({
        "version": "4",
        "groupKey": key,
        "truncatedAlerts": 0,
        "status": status,
        "receiver": "ringlane",
        "groupLabels": labels,
        "commonLabels": labels,
        "commonAnnotations": annotations,
        "externalURL": "",
        "alerts": [{
            "status": status,
            "labels": labels,
            "annotations": annotations,
            "startsAt": time(*fired_unix_ms),
            "endsAt": ends,
            "generatorURL": "",
            "fingerprint": key,
        }],
    })
}

#[cfg(test)]
mod tests {
    use ringlane_settings::{Machine, Sources};

    use super::*;

    #[tokio::test]
    async fn what_finds_no_room_is_dropped_and_counted() {
        // This listener accepts connections and never responds.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is left");
        let hook = format!("http://{}", listener.local_addr().expect("bound"));
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1 << 30 };
        let arguments = vec![("alert-webhook".to_owned(), hook)];
        let sources = Sources { arguments, ..Sources::default() };
        let settings = Arc::new(Settings::load(machine, &sources).expect("settings are right"));
        let numbers = Arc::new(HttpNumbers::default());
        let webhook = Webhook::start(settings, Arc::clone(&numbers));
        let alert = AlertState {
            name: "memory",
            phase: Phase::Firing,
            since_unix_ms: 1_798_081_200_000,
            fired_unix_ms: 1_798_081_200_000,
            value: Some(0.97),
            threshold: 0.95,
            summary: "It is full.",
        };
        for _ in 0..NOTICES_MAX {
            webhook.tell(&alert, "cache1:6379");
        }
        assert_eq!(numbers.notices_dropped.load(Ordering::Relaxed), 0);
        webhook.tell(&alert, "cache1:6379");
        assert_eq!(numbers.notices_dropped.load(Ordering::Relaxed), 1);
        let text = notice(&alert, "cache1:6379").to_string();
        assert!(text.contains(r#""startsAt":"2026-12-24T03:00:00.000Z""#), "{text}");
    }
}
