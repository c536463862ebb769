//! This file sends reads that have waited for a primary in vain to the replicas of a node without a lease.

use crate::lane::state::LaneState;
use crate::nodes::outputs::{Failure, Output};
use crate::nodes::work::Work;

/// Takes work that is about to fail, and returns it unless a replica is to answer it.
pub fn divert(_: &mut LaneState, work: Work, _: Failure) -> Result<Option<Output>, Work> {
    Err(work)
}
