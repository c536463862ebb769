//! Asks another node whether it runs and hears a Raft leader. Only the leader knows that from the leases, and it may be
//! the node that has failed. A probe has its own connection and runs on its owner's runtime, so it never delays Raft.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringlane_cluster_core::referral::Endpoint;
use ringlane_cluster_core::wire::{bytes_of, read_whole};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::Options;
use crate::transport::{Answer, Caller, Introduction, Purpose, Request, Stream, node_address};

/// The reply names one address.
const ANSWER_BYTES_MAX: u32 = 1024;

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
        let request = bytes_of(&(0u64, Request::FindLeader));
        let length = (request.len() as u32).to_le_bytes();
        stream.write_all(&[&length[..], &request].concat()).await.ok()?;
        stream.flush().await.ok()?;
        let length = stream.read_u32_le().await.ok().filter(|it| *it <= ANSWER_BYTES_MAX)?;
        let mut bytes = vec![0; length as usize];
        stream.read_exact(&mut bytes).await.ok()?;
        let (_, answer): (u64, Answer) = read_whole(&bytes).ok()?;
        self.stream = Some(stream);
        Some(matches!(answer, Answer::Leader(Some(_))))
    }
}
