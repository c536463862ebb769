//! This module tells which of two commands came first, also if they ran on different lanes. A blocked command needs
//! that to take from the key that was written first.

use ringlane_base::LaneId;

use crate::parcel::ReturnTo;
use crate::sequence::SequenceNumber;

/// A command's position in the order of its node. All writes of a transaction or script have the same.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moment {
    /// Twice the sequence number of its block. It is odd for a command that ran between two numbers.
    step: u64,
    lane: u16,
    /// It orders the moments of one lane.
    count: u64,
    /// The index of its connection and the position of its reply, which order a pipeline within one step.
    place: Option<(u32, u32)>,
}

impl Moment {
    /// Whether this moment is known to be earlier. Commands of two connections on two lanes may be simultaneous.
    pub fn is_before(&self, other: &Self) -> bool {
        if self.lane == other.lane {
            return self.count < other.count;
        }
        match self.place.zip(other.place).filter(|_| self.step == other.step) {
            Some((one, two)) => one.0 == two.0 && two.1.wrapping_sub(one.1).cast_signed() > 0,
            None => self.step < other.step,
        }
    }
}

/// Issues the moments of one lane.
#[derive(Default)]
pub struct Moments {
    present: Moment,
    /// The moment of the running command, if that has waited since it arrived.
    resumed: Option<Moment>,
}

impl Moments {
    /// Notes that the lane runs a block with this number.
    #[inline]
    pub fn enter_block(&mut self, lane: LaneId, number: SequenceNumber) {
        (self.present.lane, self.present.step) = (lane.0, 2 * number);
    }

    /// Notes that the lane has run all blocks up to this number.
    #[inline]
    pub fn leave_blocks(&mut self, lane: LaneId, number: SequenceNumber) {
        (self.present.lane, self.present.step) = (lane.0, 2 * number + 1);
    }

    /// Returns the moment of the running command, whose reply goes to `return_to` if that is known.
    #[inline]
    pub fn issue(&mut self, return_to: Option<ReturnTo>) -> Moment {
        self.present.count += 1;
        let place = return_to.and_then(|it| match it {
            ReturnTo::Place { connection, sequence } => Some((connection.index, sequence)),
            ReturnTo::Part { .. } | ReturnTo::Slice { .. } => None,
        });
        self.resumed.unwrap_or(Moment { place, ..self.present })
    }

    /// Makes `issue` return the moment of a command that arrived earlier. Returns the value to restore afterwards.
    #[inline]
    pub fn resume(&mut self, moment: Option<Moment>) -> Option<Moment> {
        std::mem::replace(&mut self.resumed, moment)
    }
}
