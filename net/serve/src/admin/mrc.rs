//! This module implements MRC, which estimates the hit ratio at other memory sizes (the miss-ratio curve), and the
//! lane's background work for it.

use ringlane_command::Reply;
use ringlane_io::clock;
use ringlane_message::ask::{Answer, Answers, Question};
use ringlane_metrics::sampling::LaneCurve;
use ringlane_session::reply::RespReply;
use ringlane_store::{Curve, MEMORY_FACTORS, PRESENT, Store};

use crate::execute::served::{Served, Step};
use crate::lane::state::{LaneBudget, LaneState};
use crate::shared::state::Shared;

/// References to sampled keys that one slice takes up, some 200 ns each.
pub const REFERENCES_PER_SLICE: usize = 256;

/// `MRC`.
#[allow(clippy::unnecessary_wraps, reason = "the form of commands")]
pub fn mrc() -> Served {
    Ok(Step::Ask(Question::Curve, finish))
}

fn finish(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let (mut curve, mut used) = (Curve::default(), 0);
    for lane in answers.by_lane.into_iter().map(Answer::curve) {
        curve += lane.curve.unwrap_or_default();
        used += lane.bytes as u64;
    }
    let memory = state.config.live.maxmemory.unwrap_or(used);
    reply.map(5);
    reply.bulk(b"policy");
    reply.bulk(state.config.live.policy.name().as_bytes());
    reply.bulk(b"maxmemory");
    reply.integer(memory as i64);
    reply.bulk(b"sampled-keys");
    reply.integer(curve.keys as i64);
    reply.bulk(b"sample-ratio");
    reply.double(if state.config.live.miss_ratio_curve { curve.rate() } else { 0.0 });
    reply.bulk(b"curve");
    let Some(hit_ratios) = curve.hit_ratios() else { return reply.array(0) };
    reply.array(hit_ratios.len());
    for (factor, hit_ratio) in MEMORY_FACTORS.into_iter().zip(hit_ratios) {
        reply.array(3);
        reply.double(factor);
        reply.integer((memory as f64 * factor) as i64);
        reply.double(hit_ratio);
    }
}

impl LaneState {
    /// Whether a slice of references to sampled keys waits.
    #[inline]
    pub fn has_sampled(&self) -> bool {
        self.store.unlearned() >= REFERENCES_PER_SLICE
    }

    /// Takes up a slice of references to sampled keys. Where that takes too much of the lane's time,
    /// fewer keys are sampled from then on.
    pub fn learn_sampled(&mut self) {
        let begun = clock::ticks();
        self.store.learn(REFERENCES_PER_SLICE, rooms(&self.budget, &self.shared));
        if self.metrics.sampler.is_over(self.store.now().steady.0) {
            self.store.begin_curve_period();
        }
        let took = clock::ticks().wrapping_sub(begun) / self.config.ticks_per_us;
        if self.metrics.sampler.took(took, self.metrics.stats.turns_us) {
            self.store.thin_sample();
        }
    }
}

impl LaneBudget {
    /// What the lane has learned.
    pub fn curve(&self, store: &mut Store, shared: &Shared) -> LaneCurve {
        store.learn(usize::MAX, rooms(self, shared));
        LaneCurve { curve: store.curve(), bytes: store.memory().total() }
    }
}

/// The bytes that the store could take with each of `MEMORY_FACTORS`: its part of what all lanes
/// could. None: there is no limit.
fn rooms(budget: &LaneBudget, shared: &Shared) -> Option<[usize; MEMORY_FACTORS.len()]> {
    let own = budget.store_share? as f64;
    let pools = shared.memory.pools().map(|bytes| bytes as f64);
    Some(pools.map(|pool| (own * pool / pools[PRESENT].max(1.0)) as usize))
}
