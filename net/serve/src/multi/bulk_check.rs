//! This module checks all keys of a restricted user's bulk command in slices, before any of them is used. One selector
//! must allow all keys, so the selectors are tried one after the other.

use std::sync::Arc;

use ringlane_access::{Denial, User};
use ringlane_base::Database;
use ringlane_command::CommandSpec;
use ringlane_io::clock;
use smallvec::SmallVec;

use crate::execute::batch::OwnedCommand;

/// The number of arguments between checks of the time limit. It is even, so that pairs stay together.
const ARGS_PER_TIME_CHECK: usize = 16;

pub(super) struct BulkCheck {
    user: Arc<User>,
    selector: usize,
    /// The first argument that this selector has not allowed yet.
    next: usize,
    /// The most specific denial so far, and the argument index that its selector reached.
    denial: Option<(Denial, usize)>,
}

impl BulkCheck {
    pub fn new(user: Arc<User>) -> Self {
        Self { user, selector: 0, next: 1, denial: None }
    }

    /// Continues the check until the clock reaches `until`. Returns the result, or None if the check is unfinished.
    pub fn slice(
        &mut self,
        spec: &CommandSpec,
        command: &OwnedCommand,
        database: Database,
        until: u64,
    ) -> Option<Result<(), Denial>> {
        loop {
            let end = command.args.len().min(self.next + ARGS_PER_TIME_CHECK);
            let words: SmallVec<&[u8], { 2 * ARGS_PER_TIME_CHECK }> =
                (0..1).chain(self.next..end).map(|at| command.arg(at)).collect();
            match self.user.check_selector(self.selector, spec, &words, database) {
                Ok(()) if end == command.args.len() => return Some(Ok(())),
                Ok(()) => self.next = end,
                Err(denial) => {
                    let earlier = self
                        .denial
                        .take()
                        .filter(|(it, at)| (it.reason(), *at) >= (denial.reason(), end));
                    let best = earlier.unwrap_or((denial, end));
                    (self.selector, self.next) = (self.selector + 1, 1);
                    if self.selector == self.user.selector_count() {
                        return Some(Err(best.0));
                    }
                    self.denial = Some(best);
                }
            }
            if clock::ticks() >= until {
                return None;
            }
        }
    }
}
