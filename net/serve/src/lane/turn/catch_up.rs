//! This module reserves whole turns for applying replication frames when a lane's replicas fall behind. A turn that has
//! spent its time on requests reads only one frame of each link, so a busy lane would otherwise accept writes faster than
//! it replicates those of other nodes. Their primaries would then leave the cheap path of appends.

/// A replica is behind while its link has this many unread bytes.
pub(super) const BEHIND_BYTES_MIN: usize = 64 << 10;

/// Requests wait for at most this many turns in a row.
const TURNS_MAX: u8 = 4;

#[derive(Default)]
pub(super) struct CatchUp {
    is_behind: bool,
    turns: u8,
}

impl CatchUp {
    /// Notes whether frames for replicas have been left unread.
    #[inline]
    pub fn set_behind(&mut self, is_behind: bool) {
        self.is_behind = is_behind;
    }

    /// Returns whether this turn should read only the frames for replicas.
    #[inline]
    pub fn takes_turn(&mut self) -> bool {
        self.turns = if self.is_behind && self.turns < TURNS_MAX { self.turns + 1 } else { 0 };
        self.turns > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_get_a_turn_even_if_the_replicas_stay_behind() {
        let mut catch_up = CatchUp::default();
        catch_up.set_behind(true);
        assert_eq!([(); 6].map(|()| catch_up.takes_turn()), [true, true, true, true, false, true]);
        catch_up.set_behind(false);
        assert!(!catch_up.takes_turn());
    }
}
