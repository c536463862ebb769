//! This module exports what links between regions need of a store. It is implemented in `engine/regions`.

use ringlane_base::Shard;
use ringlane_base::wire::Reader;

use crate::Store;

pub use ringlane_entries::classes::class::RegionMode;
pub use ringlane_entries::effects::regions::{Change, Step, Subject};
pub use ringlane_entries::effects::withheld::Withheld;
pub use ringlane_entries::metadata::{Dot, Incarnation};
pub use ringlane_regions::Comparison;
pub use ringlane_regions::Listing;
pub use ringlane_regions::RecentCursor;
pub use ringlane_regions::RegionStats;
pub use ringlane_regions::Summaries;
pub use ringlane_regions::{Allowance, Scan, Sent};
pub use ringlane_regions::{
    Announcement, JobProgress, PATTERN_BYTES_MAX, Pattern, Round, RoundId, RoundJob, RoundReply,
    Target,
};
pub use ringlane_regions::{CLOCK_AHEAD_MS_MAX, Merged, Refusal};
pub use ringlane_regions::{
    COUNTER_BYTES_MAX, Content, CopiedValue, Data, STATE_BYTES_MAX, State, VALUE_BYTES_MAX,
    check_effect,
};
pub use ringlane_regions::{INCARNATIONS_MAX, VersionVector};
pub use ringlane_regions::{Rule, holds};
#[cfg(feature = "planted")]
pub use ringlane_regions::{leave_out, left_out};

/// Compares a shard with that of another region in one go, as a link does in slices. It is for tests.
#[doc(hidden)]
pub fn compare(receiver: &mut Store, sender: &mut Store, shard: Shard) -> Comparison {
    let (mut listing, mut comparison) = (Vec::new(), Comparison::new(shard));
    let allowance = &mut { Allowance::UNLIMITED };
    let sent =
        Listing::new(shard).write(sender, receiver.regions.seen(shard), allowance, &mut listing);
    let read = comparison.read(receiver, &mut Reader::new(&listing), allowance);
    assert_eq!(
        (sent, read, comparison.evict(receiver, allowance)),
        (Sent::All, Ok(Sent::All), Sent::All)
    );
    comparison
}
