//! This module queues the scripts that find all interpreters of their lane taken. Such a script holds its slots, as if it
//! were paused before its first instruction. That cannot deadlock, because of the scripts that have an interpreter,
//! only the one with the permit waits for slots.

use std::collections::VecDeque;

use ringlane_message::returns::CommandOwner;
use ringlane_script::LaneScripts;

use crate::lane::state::LaneState;

/// The waiting scripts, oldest first. Each offloaded command and each coordinator has at most one.
#[derive(Default)]
pub struct ScriptQueue(VecDeque<CommandOwner>);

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

/// Runs the first slice of the oldest waiting script, if an interpreter is free.
pub fn begin_next(state: &mut LaneState) {
    if !state.tasks.script_queue.is_due(&state.tasks.scripts) {
        return;
    }
    state.tasks.scripts.set_has_queue(false);
    match state.tasks.script_queue.0.pop_front().expect("one is due") {
        CommandOwner::Offload(index) => {
            let mut offload = state.tasks.offloads.under_way.take(index);
            if offload.is_request() {
                offload.now = state.store.now();
            }
            state.run_slice(index, offload);
        }
        CommandOwner::Coordinator(index) => state.advance_coordinator(index),
    }
    state.tasks.scripts.set_has_queue(!state.tasks.script_queue.0.is_empty());
}
