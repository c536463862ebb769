//! This module defends against cross-protocol scripting: a web page can make a browser send a `POST` request with
//! commands in its body to a server that the user can reach. The request line or the `Host:` header closes the
//! connection.

use ringlane_io::address::Address;
use ringlane_store::Store;
use tracing::warn;

use crate::lane::state::LaneMetrics;

/// Milliseconds between two warnings of one lane.
const WARNING_INTERVAL_MS: u64 = 60_000;

/// Whether a command's name is the start of an HTTP request line or header.
pub fn is_web_request(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

impl LaneMetrics {
    /// Logs a web request, at most once a minute.
    #[cold]
    pub fn warn_of_web_request(&mut self, store: &Store, peer: Address) {
        let now = store.now().steady.0;
        self.stats.web_requests += 1;
        if now.saturating_sub(self.stats.web_warned_ms) < WARNING_INTERVAL_MS {
            return;
        }
        self.stats.web_warned_ms = now;
        warn!(
            %peer,
            "Possible SECURITY ATTACK detected. A client sent POST or Host: as a command. A web page \
             may be making a browser send requests to this port (cross protocol scripting). The \
             connection was closed."
        );
    }
}
