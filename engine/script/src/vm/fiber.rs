//! Runs a script on its own stack, so that it can be paused anywhere and resumed later. Unlike Lua's coroutines,
//! this also works inside a `pcall` or a C function. Lua's errors jump only within that stack.

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use super::{Bridge, Failure};

/// Bytes of address space; memory is taken as far as the stack is used. Lua nests 200 calls of C at most,
/// each of some ten kibibytes.
pub const STACK_BYTES: usize = 4 << 20;

/// Why a script was left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// Others are to be served.
    Time,
    /// It waits for the answer of a command that runs elsewhere.
    Command,
}

/// How a script came to stop.
pub enum Stop {
    Ended(Option<Failure>),
    Paused(Pause),
}

/// What a script says when it leaves its stack.
pub type Leave = Yielder<(), Pause>;

type Fiber = Coroutine<(), Pause, Option<Failure>, DefaultStack>;

/// The script's stack, at work or at rest.
#[derive(Default)]
pub struct Fibers {
    running: Option<Fiber>,
    spare: Option<DefaultStack>,
}

impl Fibers {
    /// Runs `script` on the stack, until it ends or is paused. None: there is no memory for a stack.
    ///
    /// # Safety
    /// Whatever `script` refers to lives until it has ended or this is dropped. What its frames own while it is
    /// paused leaks if it never goes on.
    pub unsafe fn begin(&mut self, script: impl FnOnce(&Leave) -> Option<Failure>) -> Option<Stop> {
        assert!(self.running.is_none(), "a state runs one script at a time");
        let stack = match self.spare.take() {
            Some(stack) => stack,
            None => DefaultStack::new(STACK_BYTES).ok()?,
        };
        // SAFETY: the caller vouches for what `script` refers to.
        let fiber = unsafe { Fiber::with_stack_unchecked(stack, |leave, ()| script(leave)) };
        self.running = Some(fiber);
        Some(self.resume())
    }

    /// Runs `work` on a stack, to its end: for what nests as deep as a script and is never paused. False, and it did
    /// not run: there is no memory for a stack.
    pub fn run_whole(&mut self, work: impl FnOnce()) -> bool {
        let stack = self.spare.take().or_else(|| DefaultStack::new(STACK_BYTES).ok());
        let Some(stack) = stack else { return false };
        // SAFETY: what `work` refers to outlives this call, which ends with `work`.
        let mut fiber: Coroutine<(), Pause, (), DefaultStack> =
            unsafe { Coroutine::with_stack_unchecked(stack, |_, ()| work()) };
        match fiber.resume(()) {
            CoroutineResult::Return(()) => self.spare = Some(fiber.into_stack()),
            CoroutineResult::Yield(_) => unreachable!("it has nothing to leave by"),
        }
        true
    }

    /// Unmaps the stack unless a script is on it.
    pub fn drop_spare(&mut self) {
        self.spare = None;
    }

    /// Goes on with the script that was paused.
    pub fn resume(&mut self) -> Stop {
        let mut fiber = self.running.take().expect("a script was paused");
        match fiber.resume(()) {
            CoroutineResult::Yield(pause) => {
                self.running = Some(fiber);
                Stop::Paused(pause)
            }
            CoroutineResult::Return(failure) => {
                self.spare = Some(fiber.into_stack());
                Stop::Ended(failure)
            }
        }
    }
}

impl Drop for Fibers {
    fn drop(&mut self) {
        if let Some(fiber) = &mut self.running {
            // SAFETY: as the caller of `begin` guarantees, nothing relies on what is dropped on the stack.
            unsafe { fiber.force_reset() };
        }
    }
}

/// Leaves the script until it is resumed. Nothing happens where no script runs on a stack of its own.
///
/// # Safety
/// On the stack of the script of this bridge. No reference to the bridge is held: others use it meanwhile.
pub unsafe fn pause(bridge: *mut Bridge, why: Pause) {
    // SAFETY: `leave` is the stack's own while it is set.
    unsafe {
        let leave = (*bridge).leave;
        if let Some(leave) = leave.as_ref() {
            leave.suspend(why);
        }
    }
}
