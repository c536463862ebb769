//! This module defines what the primary of the first shard sends to all lanes of its region, and their reply.

use ringlane_base::wire::{Malformed, Reader, Wire, fields, write_list};
use ringlane_entries::metadata::{Dot, Stamp};

use super::target::Target;
use crate::vector::VersionVector;

/// The second version adds `folded`, and is written only if that is not empty.
const FIRST_VERSION: u8 = 1;
const FOLDED_VERSION: u8 = 2;
pub const ROUND_ITEMS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub target: Target,
    pub dot: Dot,
    /// The region has not applied it before. Otherwise it only removes values by their versions, which can be repeated
    /// without harm.
    pub is_new: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// A series of rounds begins with all stored tombstones. A new one starts when a lane has missed a round.
    pub series: u64,
    pub number: u64,
    /// The series has brought all stored tombstones by the end of this round.
    pub is_complete: bool,
    /// All lanes of the region have applied the invalidations that this covers.
    pub applied: VersionVector,
    /// This covers the invalidations whose tombstones may be gone.
    pub forgotten: VersionVector,
}

fields! {
    Item { target, dot, is_new }
    Header { series, number, is_complete, applied, forgotten }
}

/// With a header, the lanes remember the items and apply the tags. Without one, they scan their keys for the items. One
/// round of each kind can be under way, so that a tag never waits for a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    pub(super) header: Option<Header>,
    pub(super) items: Vec<Item>,
    /// This covers the tags whose tombstones may have been folded.
    pub(super) folded: VersionVector,
}

impl Round {
    pub fn is_scan(&self) -> bool {
        self.header.is_none()
    }

    pub fn has_tags(&self) -> bool {
        self.items.iter().any(|it| !it.target.needs_scan())
    }

    /// Whether it may change keys, so that the lanes must wait for their replicas.
    pub fn has_items(&self) -> bool {
        !self.items.is_empty()
    }
}

impl Wire<'_> for Round {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(if self.folded.is_empty() { FIRST_VERSION } else { FOLDED_VERSION });
        self.header.write(out);
        write_list(&self.items, out);
        if !self.folded.is_empty() {
            self.folded.write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let version = u8::read(from)?;
        if !matches!(version, FIRST_VERSION | FOLDED_VERSION) {
            return Err(Malformed::OtherFormatVersion(version));
        }
        let (header, items) = (Wire::read(from)?, from.list(ROUND_ITEMS_MAX)?);
        let folded =
            if version == FOLDED_VERSION { Wire::read(from)? } else { VersionVector::default() };
        Ok(Self { header, items, folded })
    }
}

/// The clock of a lane that has applied a round. The greatest of the lanes' replies stands for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoundReply(pub i64);

impl RoundReply {
    /// The lane has applied this round, but has missed an earlier one.
    pub(super) const GAP: Self = Self(i64::MAX);

    pub(super) fn of(clock: Stamp) -> Self {
        Self(clock.0.min(i64::MAX as u64 - 1) as i64)
    }

    pub(super) fn clock(self) -> Option<Stamp> {
        u64::try_from(self.0).ok().filter(|_| self != Self::GAP).map(Stamp)
    }
}

/// What follows a step of an invalidation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobProgress {
    More,
    Waits,
    Done,
}

#[cfg(test)]
mod tests {
    use ringlane_base::Database;
    use ringlane_base::wire::{bytes_of, read_whole};

    use super::*;
    use crate::Pattern;

    fn pattern(glob: &str) -> Target {
        Target::Pattern(Pattern {
            database: Database(0),
            glob: glob.into(),
            allowed: vec!["*".into()],
        })
    }

    #[test]
    fn format_version_1_opens() {
        assert_eq!(Target::from_name(b"{06S}\0\x01\0\0\0t"), Some(Target::Tag("t".into())));
        let sample =
            b"\x01\0\x01\0\x01\0\x02\0\0\0a*\x01\x01\0\0\0*\x09\0\0\0\0\0\0\0\x07\0\0\0\x01";
        let round: Round = read_whole(sample).unwrap();
        assert_eq!((&round.items[0].target, round.items[0].dot.stamp), (&pattern("a*"), Stamp(9)));
        assert_eq!(bytes_of(&round), sample);
        assert!((0..sample.len()).all(|end| read_whole::<Round>(&sample[..end]).is_err()));
    }

    #[test]
    fn format_version_2_opens() {
        let dot = b"\x09\0\0\0\0\0\0\0\x07\0\0\0";
        let sample = [&b"\x02\0\x01\0\x03"[..], dot, b"\x01\x01\0", dot].concat();
        let round: Round = read_whole(&sample).unwrap();
        assert_eq!((&round.items[0].target, round.folded.newest()), (&Target::Tagged, Stamp(9)));
        assert_eq!(bytes_of(&round), sample);
    }
}
