//! Holds the state that the requests of one HTTP thread share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use ringlane_base::LaneId;
use ringlane_serve::{HttpNumbers, Lanes};
use ringlane_settings::{HttpSettings, Settings};

use crate::cluster::ClusterStatus;
use crate::live::{Live, LiveCache};
use crate::memory::Memory;
use crate::observe::Observed;
use crate::pool::Pool;
use crate::problem::Problem;
use crate::sender::Sender;

/// The state of one thread. The limits in `numbers` and the history in `observed` are those of the whole node.
pub struct State {
    pub settings: Arc<Settings>,
    pub lanes: Lanes,
    pub pool: Pool,
    pub memory: Arc<Memory>,
    pub numbers: Arc<HttpNumbers>,
    pub observed: Arc<Observed>,
    pub cluster: Option<ClusterStatus>,
    /// Whether META is known to be accepted. A cluster never undoes its upgrade.
    pub has_metadata: AtomicBool,
    live: Arc<LiveCache>,
}

impl State {
    /// The state of the first thread.
    pub fn new(settings: Arc<Settings>, lanes: Lanes, cluster: Option<ClusterStatus>) -> Self {
        let numbers = lanes.http_numbers();
        let live = Arc::new(LiveCache::new(Arc::clone(&settings)));
        let memory = Arc::new(Memory::new(Arc::clone(&live), &lanes));
        Self {
            pool: Pool::new(Arc::clone(&live), lanes.clone(), Arc::clone(&memory)),
            cluster,
            has_metadata: AtomicBool::new(false),
            numbers,
            observed: Arc::default(),
            settings,
            lanes,
            memory,
            live,
        }
    }

    /// The state of another lane's thread.
    pub fn for_lane(&self, lane: LaneId) -> Self {
        let own = Self::new(Arc::clone(&self.settings), self.lanes.clone(), self.cluster.clone());
        let memory = Arc::new(self.memory.for_thread(Arc::clone(&own.live)));
        let pool = self.pool.for_lane(lane, Arc::clone(&own.live), Arc::clone(&memory));
        Self { pool, memory, observed: Arc::clone(&self.observed), ..own }
    }

    pub fn live(&self) -> Arc<Live> {
        self.live.get()
    }

    /// Checks that the sender of the current request may run a command, without running it.
    ///
    /// # Errors
    /// The user may not, which is recorded in ACL LOG.
    pub fn require(&self, command: &[&[u8]]) -> Result<(), Problem> {
        let live = self.live();
        Sender::current(&live)?.require(command, &self.lanes, &live)
    }

    /// The longest wait for a lease or a lock. It is 90% of `http-timeout`, which leaves time for the reply.
    pub fn wait_ms_max(&self) -> u64 {
        u64::from(self.live().http.timeout_seconds) * 900
    }

    /// `http-timeout`.
    pub fn time_limit(&self) -> Duration {
        time_limit(&self.live().http)
    }
}

pub fn time_limit(http: &HttpSettings) -> Duration {
    Duration::from_secs(u64::from(http.timeout_seconds))
}

/// One unit of a resource that a setting limits, such as connections. It is released on drop.
pub struct Place {
    numbers: Arc<HttpNumbers>,
    taken: fn(&HttpNumbers) -> &AtomicUsize,
}

impl Place {
    /// `taken` selects the counter. Returns `None` at the limit, and counts that refusal.
    pub fn take(
        numbers: &Arc<HttpNumbers>,
        taken: fn(&HttpNumbers) -> &AtomicUsize,
        places_max: usize,
    ) -> Option<Self> {
        let more = |taken: usize| (taken < places_max).then_some(taken + 1);
        if taken(numbers).try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_err() {
            numbers.turned_away.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(Self { numbers: Arc::clone(numbers), taken })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        (self.taken)(&self.numbers).fetch_sub(1, Ordering::Relaxed);
    }
}
