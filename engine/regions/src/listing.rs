//! A *listing* tells another region what it needs instead of the tombstones that are gone. It has the summaries of a shard,
//! and then the versions of all values and counters that the shard holds. Those have survived the tombstones.

use ringlane_base::Shard;
use ringlane_base::wire::{Wire, choices};
use ringlane_entries::Name;
use ringlane_entries::metadata::Dot;

use super::slices::{Allowance, Scan, Sent};
use super::summaries::{Page, Place};
use super::vector::VersionVector;
use crate::Host;
use crate::operations::send::send_versions;

/// The bytes of a page that are encoded or joined in one unit of work.
pub(crate) const PAGE_BYTES_UNIT: usize = 64;

choices! {
    /// One element of a listing.
    Listed<'a> {
        0 Summary { page: Page }
        1 Value { key: Name<'a>, dot: Dot }
        /// `cells` has the ids of the cells that are not deleted.
        2 Counter { key: Name<'a>, cells: &'a [u8] }
    }
}

/// The sender's progress in a listing.
pub struct Listing {
    /// None once all summaries have been written.
    place: Option<Place>,
    scan: Scan,
}

impl Listing {
    pub fn new(shard: Shard) -> Self {
        Self { place: Some(Place::default()), scan: Scan::new(shard) }
    }

    /// Appends a whole listing for the flushes of an incarnation after this dot. No older value survives a flush.
    pub fn write_flushes(store: &impl Host, shard: Shard, after: Dot, out: &mut Vec<u8>) {
        store
            .regions()
            .summaries(shard)
            .flushes_after(after)
            .for_each(|page| Listed::Summary { page }.write(out));
    }

    /// Appends the next slice.
    pub fn write(
        &mut self,
        store: &mut impl Host,
        receiver_seen: &VersionVector,
        allowance: &mut Allowance,
        out: &mut Vec<u8>,
    ) -> Sent {
        while let Some(place) = &mut self.place {
            if allowance.is_spent() {
                return Sent::More;
            }
            let before = out.len();
            match store.regions().summaries(self.scan.shard).next_page(place, receiver_seen) {
                Some(page) => Listed::Summary { page }.write(out),
                None => self.place = None,
            }
            allowance.spend((out.len() - before) / PAGE_BYTES_UNIT);
            allowance.spend_bytes(out.len() - before);
        }
        send_versions(store, &mut self.scan, allowance, out)
    }
}
