//! This file collects what the execution of a batch leaves for `finish_batch`, because the batch is borrowed until then.

use ringlane_hooks::rule::{self, Rule};
use ringlane_io::ring::Ring;
use ringlane_resp::write_command;

use crate::execute::batch::{ArgumentBuffer, Batch, Planned};
use crate::execute::call::BulkCall;
use crate::metrics::stats::LaneStats;

/// The work that is left for `finish_batch`. It is empty between batches, and is kept only to reuse its allocations.
#[derive(Default)]
pub struct Unfinished {
    pub(super) cuts: Vec<Cut>,
    /// The bulk commands that must still take their bytes out of the batch, with their positions.
    pub(super) bulk_calls: Vec<(usize, BulkCall)>,
}

/// The point at which a batch stops executing a source. The source's later commands are planned again.
pub struct Cut {
    pub(super) source: u32,
    /// The offset in the source of the first skipped command, once execution has reached it.
    pub(super) from: Option<u32>,
    /// A command to retry before the remaining input, encoded again because some of its bytes were not in the source.
    pub(super) again: Vec<u8>,
}

impl Unfinished {
    /// Skips the connection's commands after this one, because they must wait for it. They are planned again later.
    #[cold]
    pub fn cut_behind(&mut self, command: &Planned) {
        self.cuts.push(Cut { source: command.source, from: None, again: Vec::new() });
    }

    /// Skips this command and its connection's later ones. They are planned again once the connection is unparked.
    #[cold]
    pub fn cut_before(&mut self, command: &Planned, batch: &Batch, ring: &Ring) {
        let mut room = ArgumentBuffer::new();
        let (words, blobs) = batch.arguments(command, ring, &mut room);
        // Long arguments were moved out of the input as they arrived, so a command that has any must be encoded again.
        let is_in_input = blobs.is_empty() || !rule::holds(Rule::EncodePostponedCommand);
        let (from, mut again) = (is_in_input.then_some(command.start), Vec::new());
        if from.is_none() {
            write_command(&mut again, words);
        }
        self.cuts.push(Cut { source: command.source, from, again });
    }

    /// Skips the connection's commands after this one, because the batch's time budget is used up. They are planned
    /// again later.
    #[cold]
    pub fn cut_for_time(&mut self, command: &Planned, stats: &mut LaneStats) {
        if self.cuts.iter().all(|cut| cut.source != command.source) {
            stats.batches_cut += u64::from(self.cuts.is_empty());
            self.cut_behind(command);
        }
    }

    /// Whether the batch has stopped executing this command's connection. The first skipped command is recorded as the
    /// point at which planning resumes.
    #[inline]
    pub fn is_cut(&mut self, command: &Planned) -> bool {
        let Some(cut) = self.cuts.iter_mut().find(|cut| cut.source == command.source) else {
            return false;
        };
        cut.from.get_or_insert(command.start);
        true
    }
}
