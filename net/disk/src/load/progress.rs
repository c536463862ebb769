//! This module reports the progress of a load to the server and to the log.

use ringlane_base::Millis;

use crate::Host;

const REPORT_BYTES: u64 = 256 << 10;
const LOG_INTERVAL_MS: u64 = 5000;

pub struct Progress<'h> {
    host: &'h dyn Host,
    total: u64,
    reported: u64,
    logged_at: Millis,
}

impl<'h> Progress<'h> {
    pub fn begin(host: &'h dyn Host, total: u64) -> Self {
        host.note_progress(0, total);
        Self { host, total, reported: 0, logged_at: host.now().steady }
    }

    #[inline]
    pub fn note(&mut self, loaded: u64) {
        if loaded < self.reported + REPORT_BYTES {
            return;
        }
        self.reported = loaded;
        self.host.note_progress(loaded, self.total);
        let now = self.host.now().steady;
        if now.since(self.logged_at) >= LOG_INTERVAL_MS {
            self.logged_at = now;
            tracing::info!("loaded {} of {} MiB", loaded >> 20, self.total >> 20);
        }
    }

    pub fn end(self) {
        self.host.note_progress(self.total, self.total);
    }
}
