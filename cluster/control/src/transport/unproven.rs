//! Limits the connections at the node port that have not proven the password yet. At the limit the oldest is closed to
//! make room, so connections that stay silent cannot keep a node out.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// The most connections to the node port that have not authenticated. A further one closes the oldest.
const UNPROVEN_MAX: usize = 64;

/// No connection is closed for another before it is this old, so a burst of nodes that connect at once is only delayed.
const GRACE: Duration = Duration::from_millis(100);

/// Completes when the connection must be closed. Dropping it gives up the connection's place.
pub type Evicted = oneshot::Receiver<()>;

/// The unproven connections, oldest first, each with the time at which it was accepted.
#[derive(Default)]
pub struct Unproven(VecDeque<(Instant, oneshot::Sender<()>)>);

impl Unproven {
    /// Makes room for a connection, which takes `GRACE` at most.
    pub async fn admit(&mut self) -> Evicted {
        self.0.retain(|(_, evict)| !evict.is_closed());
        if self.0.len() >= UNPROVEN_MAX
            && let Some((since, mut evict)) = self.0.pop_front()
            && timeout_at(since + GRACE, evict.closed()).await.is_err()
        {
            // It may have finished at this very moment.
            let _ = evict.send(());
        }
        let (evict, evicted) = oneshot::channel();
        self.0.push_back((Instant::now(), evict));
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn at_the_limit_the_oldest_connection_is_closed_after_its_grace() {
        let (mut unproven, began) = (Unproven::default(), Instant::now());
        let mut connections = Vec::new();
        for _ in 0..UNPROVEN_MAX {
            connections.push(unproven.admit().await);
        }
        // One that has finished leaves room.
        connections.pop();
        connections.push(unproven.admit().await);
        assert!(connections.iter_mut().all(|evicted| evicted.try_recv().is_err()));

        connections.push(unproven.admit().await);
        assert!(began.elapsed() >= GRACE);
        assert_eq!(connections[0].try_recv(), Ok(()));
        assert!(connections[1..].iter_mut().all(|evicted| evicted.try_recv().is_err()));
    }
}
