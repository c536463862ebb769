//! Asks another node whether it runs and hears a Raft leader. Only the leader knows that from the leases, and it may be
//! the node that has failed. A probe has its own connection and runs on its owner's runtime, so it never delays Raft.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringlane_cluster_core::referral::Endpoint;
use ringlane_cluster_core::wire::bytes_of;
use tokio::time::timeout;

use super::caller::read_answer;
use super::{Answer, Caller, Introduction, Purpose, Request, Stream, frame, node_address};
use crate::Options;

/// The reply names one address.
const ANSWER_BYTES_MAX: usize = 1024;

/// Asks one start of one node, again and again.
pub struct Probe {
    caller: Caller,
    stream: Option<Stream>,
}

impl Options {
    /// Returns a probe that connects as this node does.
    ///
    /// # Errors
    /// The thread for its TLS handshakes cannot be started.
    pub fn probe(&self) -> io::Result<Probe> {
        Ok(Probe { caller: Caller::new(Arc::clone(&self.live), self.source)?, stream: None })
    }
}

impl Probe {
    /// Returns a probe for a further node, which shares the thread for handshakes.
    #[must_use]
    pub fn another(&self) -> Self {
        Self { caller: self.caller.clone(), stream: None }
    }

    /// Whether the node hears a Raft leader. `None` if this start of it has ended, or does not answer in time.
    pub async fn hears_leader(&mut self, node: &Endpoint, within: Duration) -> Option<bool> {
        timeout(within, self.ask(node)).await.ok()?
    }

    /// The connection is kept only after a complete exchange.
    async fn ask(&mut self, node: &Endpoint) -> Option<bool> {
        // A running node may close a connection too, for example when it begins to require TLS.
        if let Some(stream) = self.stream.take()
            && let Some(hears) = self.exchange(stream).await
        {
            return Some(hears);
        }
        let introduction = Introduction { from: None, cluster: None, purpose: Purpose::Ask };
        let address = node_address(&node.address);
        let (stream, welcome) = self.caller.connect(&address, &introduction).await.ok()?;
        if welcome.identity == node.identity { self.exchange(stream).await } else { None }
    }

    async fn exchange(&mut self, mut stream: Stream) -> Option<bool> {
        frame::write(&mut stream, [&0u64.to_le_bytes(), &bytes_of(&Request::FindLeader)])
            .await
            .ok()?;
        let (_, answer) = read_answer(&frame::read(&mut stream, ANSWER_BYTES_MAX).await.ok()?)?;
        self.stream = Some(stream);
        Some(matches!(answer, Answer::Leader(Some(_))))
    }
}
