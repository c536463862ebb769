//! This module keeps the loads of one origin within their part of `maxmemory`. The size of a value is known only once it has
//! arrived, so each call counts for the largest of the latest values.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_serve::{OriginAction, OriginAnswer, OriginJob};
use ringlane_settings::Settings;

/// How often a load that waits checks for room.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// With each smaller value, the expected size falls by this part.
const DECAY_PART: usize = 8;

pub struct LoadMemory {
    settings: Arc<Settings>,
    origins: usize,
    expected_bytes: Cell<usize>,
}

impl LoadMemory {
    /// `origins` is the number of all origins.
    pub fn new(settings: &Arc<Settings>, origins: usize) -> Self {
        Self { settings: Arc::clone(settings), origins, expected_bytes: Cell::new(0) }
    }

    /// Waits until there is room for the value of a load, but no longer than `wait_max`.
    pub async fn reserve(&self, job: &mut OriginJob, wait_max: Duration) {
        let (OriginAction::Load, Some(charge)) = (&job.action, &mut job.charge) else { return };
        let bytes_max = OriginJob::memory_bytes_max(self.settings.live().maxmemory, self.origins);
        let since = Instant::now();
        while !charge.try_add(self.expected_bytes.get(), bytes_max) && since.elapsed() < wait_max {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    pub fn note_answer(&self, job: &mut OriginJob, answer: &OriginAnswer) {
        if let (OriginAnswer::Loaded { value, .. }, Some(charge)) = (answer, &mut job.charge) {
            charge.set(value.len());
            let expected = self.expected_bytes.get();
            self.expected_bytes.set(value.len().max(expected - expected / DECAY_PART));
        }
    }
}
