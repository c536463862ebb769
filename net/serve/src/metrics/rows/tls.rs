//! These rows are the INFO section `tls`. All but the last are shown only with `tls-port` or `http-tls`.

use std::time::{SystemTime, UNIX_EPOCH};

use ringlane_metrics::value::Value;
use ringlane_tls::HandshakeCounts;

use crate::metrics::table::Source::{Sum, Tls};
use crate::metrics::table::{Facts, Metric, metrics};

pub const TLS: &[Metric] = metrics! {
    "tls_port" Gauge Count Tls(|it| it.settings.tls().map(|_| u64::from(it.shared.tls_port).into())),
        "The main port for TLS, or 0 if only HTTP uses TLS.";
    "tls_certificate_expiry_seconds" Gauge Seconds Tls(|it| Some(until(it, it.settings.tls()?.expiry().earliest()))),
        "Time until the first of the server, client and CA certificates expires. It is negative after that."
        => "ringlane_tls_certificate_expiry_seconds";
    "tls_server_cert_expires_in_seconds" Gauge Seconds Tls(|it| Some(until(it, it.settings.tls()?.expiry().server))),
        "Time until the certificate in `tls-cert-file` expires."
        => "ringlane_tls_server_cert_expires_in_seconds";
    "tls_client_cert_expires_in_seconds" Gauge Seconds Tls(|it| Some(until(it, it.settings.tls()?.expiry().client?))),
        "Time until the certificate in `tls-client-cert-file` expires, if there is one."
        => "ringlane_tls_client_cert_expires_in_seconds";
    "tls_ca_cert_expires_in_seconds" Gauge Seconds Tls(|it| Some(until(it, it.settings.tls()?.expiry().ca?))),
        "Time until the CA certificate expires, if there is one."
        => "ringlane_tls_ca_cert_expires_in_seconds";
    "tls_handshakes_open" Gauge Count Tls(|it| Some(handshakes(it)?.open.into())),
        "Handshakes with clients that are in progress.";
    "tls_handshakes_full" Counter Count Tls(|it| Some(handshakes(it)?.full.into())),
        "Handshakes that began a new session.";
    "tls_handshakes_resumed" Counter Count Tls(|it| Some(handshakes(it)?.resumed.into())),
        "Handshakes that resumed a session.";
    "tls_handshakes_failed" Counter Count Tls(|it| Some(handshakes(it)?.failed.into())),
        "Handshakes that failed.";
    "tls_handshakes_timed_out" Counter Count Tls(|it| Some(handshakes(it)?.timed_out.into())),
        "Handshakes that did not finish in time.";
    "tls_handshakes_evicted" Counter Count Tls(|it| Some(handshakes(it)?.evicted.into())),
        "Silent handshakes that were closed to make room for new ones.";
    "tls_connection_errors" Counter Count Sum(|lane| lane.metrics.stats.tls_errors),
        "Client connections that were closed because of a TLS error after their handshake.";
};

fn handshakes(facts: &Facts<'_>) -> Option<HandshakeCounts> {
    Some(facts.shared.handshakes.as_ref()?.counts())
}

/// Returns the seconds until a certificate expires. They are rounded away from 0, which alerts take for "no certificate".
fn until(facts: &Facts<'_>, expiry: SystemTime) -> Value {
    let expiry = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let seconds = expiry as i64 - (facts.now.wall.0 / 1000) as i64;
    Value::Signed(if seconds > 0 { seconds } else { seconds - 1 })
}
