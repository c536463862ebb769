//! This module keeps a LISTEN open on one node of the cluster, the primary of shard 0.

use std::rc::Rc;
use std::time::Duration;

use ringlane_serve::Lanes;
use tokio::time::{sleep, timeout};

use super::connection::{Endpoint, execute};
use crate::failure::{FailureLog, timed_out};
use crate::invalidation::Invalidator;

const ROLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// Without a probe, a lost connection would look like a quiet one.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Reconnecting empties the origin's classes, so a short `timeout` does not apply to this connection.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);

pub async fn listen(
    mut endpoint: Endpoint,
    channel: String,
    lanes: Lanes,
    invalidator: Rc<Invalidator>,
) {
    endpoint.timeout = endpoint.timeout.max(TIMEOUT_MIN);
    let log = FailureLog::new(format!("LISTEN for origin {}", invalidator.origin()));
    let statement = format!("LISTEN \"{}\"", channel.replace('"', "\"\""));
    loop {
        wait_for_role(&lanes, true).await;
        tokio::select! {
            () = wait_for_role(&lanes, false) => {}
            Err(reason) = receive(&endpoint, &statement, &invalidator, &log) => {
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
    invalidator: &Invalidator,
    log: &FailureLog,
) -> Result<std::convert::Infallible, String> {
    let limit = endpoint.timeout;
    let explain = |_| timed_out(limit);
    let (client, mut driver) = timeout(limit, endpoint.connect()).await.map_err(explain)??;
    let work = async {
        timeout(limit, execute(&client, statement)).await.map_err(explain)??;
        log.succeeded();
        invalidator.invalidate_classes("a new LISTEN has begun");
        loop {
            sleep(PROBE_INTERVAL).await;
            // Repeating LISTEN has no effect, and keeps the connection recognisable in `pg_stat_activity`.
            timeout(limit, execute(&client, statement)).await.map_err(explain)??;
        }
    };
    driver.run(work, |payload| invalidator.notify(payload)).await
}
