//! Keeps one connection's floor, and decides where and when each of its reads runs.

use std::fmt;
use std::mem::take;

use ringlane_base::Millis;
use ringlane_cluster_core::rules::{Rule, holds};

use super::age::FloorAge;
use super::freshness::{FreshnessTable, Moment, Source};

/// How long a read waits for its replica before it goes to the primary.
pub const FRESH_WAIT_MS_MAX: u64 = 100;
/// After such a wait has failed, the connection's reads do not wait for this long. Otherwise every read of a pipeline
/// would wait in turn.
const NO_WAITS_MS: u64 = 1000;

/// The kinds of read that a connection can choose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reads {
    #[default]
    Primary,
    /// A read goes to the primary, and to any in-sync replica if that is silent or missing.
    Fallback,
    /// A read sees the connection's own writes, and all writes that are older than the maximum lag.
    Replica,
    /// It also sees everything that the connection's earlier reads saw or depended on.
    Causal,
}

impl Reads {
    pub const ALL: [Self; 4] = [Self::Primary, Self::Fallback, Self::Replica, Self::Causal];

    /// Whether the primary answers while all is well.
    #[inline]
    pub fn prefers_primary(self) -> bool {
        matches!(self, Self::Primary | Self::Fallback)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Fallback => "fallback",
            Self::Replica => "replica",
            Self::Causal => "causal",
        }
    }
}

/// What happens to a command. One that waits is routed again afterwards, and later commands wait behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Primary,
    /// Each key that has a replica on this node is read there.
    Replica,
    /// It waits until the connection's earlier commands have been answered.
    AwaitReplies,
    /// It waits until the source is fresh as of a later moment than `floor`, or until the deadline.
    AwaitFresh {
        source: Source,
        floor: Moment,
        deadline: Millis,
    },
}

/// Stands for everything that a connection has written or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    /// Identifies the process whose moment this is.
    process: u64,
    moment: Moment,
}

impl Token {
    /// `is_owed` means that earlier commands are unanswered. The token then stands for the moment of its use.
    pub fn new(process: u64, is_owed: bool, freshness: &FreshnessTable) -> Self {
        Self { process, moment: if is_owed { Moment(u64::MAX) } else { freshness.now() } }
    }

    pub fn parse(text: &[u8]) -> Option<Self> {
        let (process, moment) = str::from_utf8(text).ok()?.split_once('-')?;
        let number = |it: &str| u64::from_str_radix(it, 16).ok().filter(|_| it.len() == 16);
        Some(Self { process: number(process)?, moment: Moment(number(moment)?) })
    }
}

impl fmt::Display for Token {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}-{:016x}", self.process, self.moment.0)
    }
}

/// What a client has asked for explicitly, and a stale read would not give it.
#[derive(Clone, Copy, Debug, Default)]
struct Promises {
    lag: bool,
    token: bool,
    /// Reads that were sent under an earlier promise may be unanswered.
    earlier: bool,
}

/// One connection's state. While it reads from primaries, it need not be told of any command. In all methods, `is_owed`
/// means that earlier commands of the connection are unanswered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reader {
    reads: Reads,
    lag_ms_max: u32,
    promises: Promises,
    floor: Moment,
    /// A time after the floor last rose. It is taken only when another node is to answer a read.
    floor_time: Option<Millis>,
    /// The floor has to rise to the present once the commands that went to primaries have been answered.
    has_used_primary: bool,
    /// The floor has to rise to the last change of this replica.
    last_source: Option<Source>,
    /// A read at a replica may be unanswered.
    has_used_replica: bool,
    waits_since: Option<Millis>,
    no_waits_until: Millis,
}

impl Reader {
    pub fn new(reads: Reads, lag_ms_max: u32) -> Self {
        Self { reads, lag_ms_max, ..Self::default() }
    }

    pub fn reads(&self) -> Reads {
        self.reads
    }

    pub fn lag_ms_max(&self) -> u32 {
        self.lag_ms_max
    }

    /// Whether the connection's commands have to pass `route_read` and `route_write`.
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.reads.prefers_primary() || self.has_used_replica
    }

    pub fn choose(&mut self, reads: Reads, lag_ms_max: u32) {
        // The previous kind did not record everything that the new one has to see.
        self.has_used_primary |= reads != self.reads;
        self.promises.earlier |= !self.accepts_stale();
        self.promises.lag = false;
        // Only an active reader learns when that promise has been kept.
        self.has_used_replica |= reads == Reads::Fallback && self.promises.earlier;
        (self.reads, self.lag_ms_max) = (reads, lag_ms_max);
    }

    /// Notes that the client has named the maximum lag of the last `choose` itself.
    pub fn promise_lag(&mut self) {
        self.promises.lag = true;
    }

    /// Lets stale reads ignore the tokens so far, because the connection goes on for another client.
    pub fn release_tokens(&mut self) {
        self.promises.token = false;
    }

    /// Whether a node without a lease may answer the connection's next read from any complete replica.
    pub fn accepts_stale(&self) -> bool {
        self.reads != Reads::Causal && !self.promises.lag && !self.promises.token
    }

    /// Like `accepts_stale`, for all of the connection's unanswered reads.
    pub fn has_accepted_stale(&self) -> bool {
        self.accepts_stale() && !self.promises.earlier
    }

    /// Whether the connection's unanswered reads may go to a replica because their primary is silent.
    pub fn falls_back(&self) -> bool {
        self.reads == Reads::Fallback && self.has_accepted_stale()
    }

    /// Notes that one has done so, which the connection's next write must not overtake.
    pub fn note_fallback(&mut self) {
        self.has_used_replica = true;
    }

    /// Whether a read has just waited for its replica in vain.
    pub fn has_given_up(&self, now: Millis) -> bool {
        now < self.no_waits_until
    }

    /// Notes before a read whether earlier commands are unanswered. `route_read` includes this.
    #[inline]
    pub fn note_owed(&mut self, is_owed: bool) {
        self.promises.earlier &= is_owed;
    }

    /// Makes later reads see everything that the token stands for.
    pub fn read_after(&mut self, token: Token, process: u64, freshness: &FreshnessTable) {
        self.promises.token = true;
        let is_ours = token.process == process || !holds(Rule::ForeignTokenIsNow);
        let moment = if is_ours { token.moment.min(freshness.now()) } else { freshness.now() };
        (self.floor, self.floor_time) = (self.floor.max(moment), None);
    }

    #[inline]
    pub fn route_write(&mut self, is_owed: bool) -> Route {
        if self.has_used_replica && is_owed && holds(Rule::WriteAfterReads) {
            return Route::AwaitReplies;
        }
        self.has_used_replica = false;
        self.has_used_primary |= holds(Rule::FloorAtWrites);
        Route::Primary
    }

    /// `sources` has an item for each key, which is `None` if only the primary can answer for it.
    #[inline]
    pub fn route_read(
        &mut self,
        sources: impl Iterator<Item = Option<Source>>,
        is_owed: bool,
        freshness: &FreshnessTable,
        now: Millis,
    ) -> Route {
        self.note_owed(is_owed);
        let is_causal = self.reads == Reads::Causal;
        if is_owed && is_causal {
            return Route::AwaitReplies;
        }
        let is_behind_write = is_owed && self.has_used_primary && holds(Rule::ReadBehindWrite);
        if is_behind_write || self.reads.prefers_primary() {
            return Route::Primary;
        }
        self.raise_floor(freshness);
        let since = self.waits_since.take().unwrap_or(now);
        let oldest = Millis(since.0.saturating_sub(self.lag_ms_max.into()));
        let floor = if holds(Rule::FloorAtMaxLag) {
            self.floor.max(Moment::at(oldest))
        } else {
            self.floor
        };
        let (mut keys, mut last) = (0, None);
        for source in sources.inspect(|_| keys += 1).flatten() {
            if !freshness.is_fresh(source, floor) {
                return self.wait(source, floor, since, now);
            }
            last = Some(source);
        }
        if is_causal && holds(Rule::FloorAtReads) {
            (self.last_source, self.has_used_primary) = (last, last.is_none() || keys > 1);
        }
        self.has_used_replica |= last.is_some();
        if last.is_some() { Route::Replica } else { Route::Primary }
    }

    /// Follows `route_read` for a read with keys whose nearest replica is on another node. A causal read cannot go there,
    /// because its floor would have to rise to the present afterwards. `now` may be old, but `clock` must not be.
    pub fn route_to_other_node(&mut self, now: Millis, clock: impl FnOnce() -> Millis) -> FloorAge {
        if self.reads != Reads::Replica || self.has_used_primary {
            return FloorAge::default();
        }
        let since_floor_ms = now.since(*self.floor_time.get_or_insert_with(clock));
        let age = FloorAge::of(since_floor_ms.min(self.lag_ms_max.into()));
        self.has_used_replica |= age.allows_other_nodes();
        age
    }

    #[inline]
    fn raise_floor(&mut self, freshness: &FreshnessTable) {
        if take(&mut self.has_used_primary) {
            (self.floor, self.floor_time) = (freshness.now(), None);
        }
        if let Some(source) = self.last_source.take() {
            self.floor = self.floor.max(freshness.changed_at(source));
        }
    }

    #[cold]
    fn wait(&mut self, source: Source, floor: Moment, since: Millis, now: Millis) -> Route {
        let deadline = since.plus(FRESH_WAIT_MS_MAX);
        if now >= deadline {
            self.no_waits_until = now.plus(NO_WAITS_MS);
        }
        if now < self.no_waits_until {
            self.has_used_primary = self.reads == Reads::Causal;
            return Route::Primary;
        }
        self.waits_since = Some(since);
        Route::AwaitFresh { source, floor, deadline }
    }
}
