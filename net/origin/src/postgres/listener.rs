//! This module keeps a LISTEN open on one node of the cluster, the primary of shard 0.

use std::rc::Rc;
use std::time::Duration;

use ringlane_serve::Lanes;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_postgres::Notification;

use super::connection::{Endpoint, execute};
use super::own_writes::{self, OwnWrites};
use crate::failure::{FailureLog, timed_out};
use crate::invalidation::Invalidator;

const ROLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// Without a probe, a lost connection would look like a quiet one.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Reconnecting empties the origin's classes, so a short `timeout` does not apply to this connection.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);

const DEAF: &str = "notifications do not arrive: listen needs a direct connection to the database, or a pooler in \
                    session mode";

pub async fn listen(
    mut endpoint: Endpoint,
    channel: String,
    lanes: Lanes,
    invalidator: Rc<Invalidator>,
) {
    endpoint.timeout = endpoint.timeout.max(TIMEOUT_MIN);
    let log = FailureLog::new(format!("LISTEN for origin {}", invalidator.origin()));
    let statement =
        format!("LISTEN \"{}\"; LISTEN {}", channel.replace('"', "\"\""), own_writes::CHANNEL);
    loop {
        wait_for_role(&lanes, true).await;
        tokio::select! {
            () = wait_for_role(&lanes, false) => {}
            Err(reason) = receive(&endpoint, &statement, &lanes, &invalidator, &log) => {
                log.failed(&reason);
                sleep(RECONNECT_PAUSE).await;
            }
        }
    }
}

async fn wait_for_role(lanes: &Lanes, is_primary: bool) {
    while lanes.leads_first_shard() != is_primary {
        sleep(ROLE_CHECK_INTERVAL).await;
    }
}

/// Connects, and passes notifications on until the connection fails.
async fn receive(
    endpoint: &Endpoint,
    statement: &str,
    lanes: &Lanes,
    invalidator: &Invalidator,
    log: &FailureLog,
) -> Result<std::convert::Infallible, String> {
    let limit = endpoint.timeout;
    let explain = |_| timed_out(limit);
    let connected = timeout(limit, endpoint.connect()).await.map_err(explain)?;
    let (client, mut driver) = connected.map_err(|error| error.reason)?;
    let (own_writes, has_heard) = (OwnWrites::default(), Notify::new());
    let work = async {
        timeout(limit, execute(&client, statement)).await.map_err(explain)??;
        // A pooler in transaction mode accepts LISTEN, and then passes nothing on.
        let heard = has_heard.notified();
        timeout(limit, notify_from_another_connection(endpoint)).await.map_err(explain)??;
        timeout(limit, heard).await.map_err(|_| DEAF)?;
        log.succeeded();
        invalidator.invalidate_classes("a new LISTEN has begun");
        loop {
            sleep(PROBE_INTERVAL).await;
            // Repeating LISTEN has no effect, and keeps the connection recognisable in `pg_stat_activity`.
            timeout(limit, execute(&client, statement)).await.map_err(explain)??;
        }
    };
    let on_notification = |notification: &Notification| {
        let (process, payload) = (notification.process_id(), notification.payload());
        if notification.channel() == own_writes::CHANNEL {
            own_writes.note(process, payload);
            has_heard.notify_waiters();
        } else if !own_writes.has_caused(lanes.identity(), process, payload) {
            invalidator.notify(payload);
        }
    };
    driver.run(work, on_notification).await
}

async fn notify_from_another_connection(endpoint: &Endpoint) -> Result<(), String> {
    let (client, mut driver) = endpoint.connect().await.map_err(|error| error.reason)?;
    driver.run(execute(&client, own_writes::END), |_| {}).await
}
