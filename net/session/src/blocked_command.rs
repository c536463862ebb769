//! A session keeps a copy of its blocking command, which may wait on another lane or node, so that the command can be
//! checked again when the users change.

use ringlane_base::wire::{Reader, Wire};
use ringlane_command::{CommandError, CommandSpec, Run};

/// A buffer that has grown beyond this is not kept for reuse.
const KEEP_BYTES_MAX: usize = 1024;

#[derive(Default)]
pub struct BlockedCommand {
    spec: Option<&'static CommandSpec>,
    words: Vec<u8>,
    refusal: Option<CommandError>,
}

impl BlockedCommand {
    pub fn begin(&mut self, spec: &'static CommandSpec, words: &[&[u8]]) {
        self.end();
        self.spec = Some(spec);
        for word in words {
            word.write(&mut self.words);
        }
    }

    #[inline]
    pub fn end(&mut self) {
        (self.spec, self.refusal) = (None, None);
        self.words.clear();
        self.words.shrink_to(KEEP_BYTES_MAX);
    }

    /// The command, if it is still waiting and has not been refused.
    pub fn waiting(&self) -> Option<(&'static CommandSpec, Vec<&[u8]>)> {
        let spec = self.spec?;
        let mut from = Reader::new(&self.words);
        Some((spec, std::iter::from_fn(|| <&[u8]>::read(&mut from).ok()).collect()))
    }

    /// Whether it is still waiting, has not been refused, and runs on a store.
    pub fn takes_from_keys(&self) -> bool {
        self.spec.is_some_and(|spec| matches!(spec.run, Run::Store(_)))
    }

    /// Sets the error with which the command is answered once it has been unblocked.
    pub fn refuse(&mut self, error: CommandError) {
        (self.spec, self.refusal) = (None, Some(error));
    }

    #[inline]
    pub fn refusal(&self) -> Option<&CommandError> {
        self.refusal.as_ref()
    }
}
