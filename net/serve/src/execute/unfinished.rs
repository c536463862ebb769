//! This file collects what the execution of a batch leaves for `finish_batch`, because the batch is borrowed until then.

use ringlane_hooks::rule::{self, Rule};
use ringlane_io::ring::Ring;
use ringlane_resp::write_command;

use crate::execute::batch::{ArgumentRoom, Batch, Planned};
use crate::execute::call::BulkCall;
use crate::metrics::stats::LaneStats;

/// It is empty between two batches, and is kept only for its memory.
#[derive(Default)]
pub struct Unfinished {
    pub(super) cuts: Vec<Cut>,
    /// The bulk commands that need their bytes, with their positions in the batch.
    pub(super) bulk_calls: Vec<(usize, BulkCall)>,
}

/// A command behind which nothing of its source is executed: the commands planned there are planned
/// again.
pub struct Cut {
    pub(super) source: u32,
    /// Where the command behind it begins in the source, once that one has come up.
    pub(super) from: Option<u32>,
    /// A command that comes again before the rest, and whose bytes were not all in the source.
    pub(super) again: Vec<u8>,
}

impl Unfinished {
    /// Cuts the batch behind a command that its connection must wait for, though later ones were
    /// planned.
    #[cold]
    pub fn cut_behind(&mut self, command: &Planned) {
        self.cuts.push(Cut { source: command.source, from: None, again: Vec::new() });
    }

    /// Cuts the batch before a command: it is planned again once its connection is unparked.
    #[cold]
    pub fn cut_before(&mut self, command: &Planned, batch: &Batch, ring: &Ring) {
        let mut room = ArgumentRoom::new();
        let (words, blobs) = batch.arguments(command, ring, &mut room);
        // Long arguments were taken from the input as they came.
        let is_in_input = blobs.is_empty() || !rule::holds(Rule::EncodePostponedCommand);
        let (from, mut again) = (is_in_input.then_some(command.start), Vec::new());
        if from.is_none() {
            write_command(&mut again, words);
        }
        self.cuts.push(Cut { source: command.source, from, again });
    }

    /// Cuts the batch behind a command because it has taken long enough: the rest of this
    /// connection's commands waits.
    #[cold]
    pub fn cut_for_time(&mut self, command: &Planned, stats: &mut LaneStats) {
        if self.cuts.iter().all(|cut| cut.source != command.source) {
            stats.batches_cut += u64::from(self.cuts.is_empty());
            self.cut_behind(command);
        }
    }

    /// Whether a command is behind a cut, so that it is not executed now.
    #[inline]
    pub fn is_cut(&mut self, command: &Planned) -> bool {
        let Some(cut) = self.cuts.iter_mut().find(|cut| cut.source == command.source) else {
            return false;
        };
        cut.from.get_or_insert(command.start);
        true
    }
}
