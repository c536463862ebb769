//! This module checks all keys of a restricted user's bulk command in slices, before any of them is used. One selector
//! must allow all keys, so the selectors are tried one after the other.

use std::sync::Arc;

use ringlane_access::{Denial, User};
use ringlane_base::Database;
use ringlane_command::CommandSpec;
use ringlane_io::clock;
use smallvec::SmallVec;

use crate::execute::batch::OwnedCommand;

/// Arguments that are checked between two looks at the clock. The number is even, so that pairs stay together.
const WORDS_PER_STEP: usize = 16;

pub(super) struct BulkCheck {
    user: Arc<User>,
    selector: usize,
    /// The first argument that this selector has not allowed yet.
    next: usize,
    /// The most specific denial so far, and how far its selector came.
    denial: Option<(Denial, usize)>,
}

impl BulkCheck {
    pub fn new(user: Arc<User>) -> Self {
        Self { user, selector: 0, next: 1, denial: None }
    }

    /// Goes on until the clock's ticks reach `until`. Returns the verdict once there is one.
    pub fn slice(
        &mut self,
        spec: &CommandSpec,
        command: &OwnedCommand,
        database: Database,
        until: u64,
    ) -> Option<Result<(), Denial>> {
        loop {
            let end = command.args.len().min(self.next + WORDS_PER_STEP);
            let words: SmallVec<[&[u8]; 2 * WORDS_PER_STEP]> =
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
