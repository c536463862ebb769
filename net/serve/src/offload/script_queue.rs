//! This module queues the scripts that find all interpreters of their lane taken. Such a script holds its slots, as if it
//! were paused before its first instruction. That cannot deadlock, because of the scripts that have an interpreter,
//! only the one with the permit waits for slots.

use std::collections::VecDeque;

use ringlane_message::returns::CommandOwner;
use ringlane_script::LaneScripts;

/// The waiting scripts, oldest first. Each offloaded command and each coordinator has at most one.
#[derive(Default)]
pub struct ScriptQueue(pub(super) VecDeque<CommandOwner>);

impl ScriptQueue {
    pub fn push(&mut self, whose: CommandOwner, scripts: &mut LaneScripts) {
        self.0.push_back(whose);
        scripts.set_has_queue(true);
    }

    #[inline]
    pub fn is_due(&self, scripts: &LaneScripts) -> bool {
        !self.0.is_empty() && scripts.has_interpreter()
    }
}
