//! Runs a script on its own stack (a fiber), so that it can be paused anywhere and resumed later. Unlike Lua's
//! coroutines, this also works inside a `pcall` or a C function. Lua's errors jump only within that stack.

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use super::{Bridge, Failure};

/// The virtual size of a script's stack. Only the used part takes memory. Lua nests at most 200 C calls, of roughly 10
/// KiB each.
pub const STACK_BYTES: usize = 4 << 20;

/// Why a script was paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The script has used up its time slice.
    Time,
    /// The script waits for the reply of a command that runs elsewhere.
    Command,
}

/// Why a script has returned control to its lane.
pub enum Stop {
    Ended(Option<Failure>),
    Paused(Pause),
}

/// The handle with which a script suspends its fiber.
pub type ScriptYielder = Yielder<(), Pause>;

type Fiber = Coroutine<(), Pause, Option<Failure>, DefaultStack>;

/// The fiber of the current script, or a spare stack for the next one.
#[derive(Default)]
pub struct Fibers {
    running: Option<Fiber>,
    spare: Option<DefaultStack>,
}

impl Fibers {
    /// Runs `script` on its own stack until it ends or pauses. Returns `None` if no stack can be allocated.
    ///
    /// # Safety
    /// Everything that `script` borrows must live until it ends or `self` is dropped. Values that its frames own leak
    /// if it is never resumed.
    pub unsafe fn begin(
        &mut self,
        script: impl FnOnce(&ScriptYielder) -> Option<Failure>,
    ) -> Option<Stop> {
        assert!(self.running.is_none(), "a state runs one script at a time");
        let stack = match self.spare.take() {
            Some(stack) => stack,
            None => DefaultStack::new(STACK_BYTES).ok()?,
        };
        // SAFETY: the caller guarantees that everything that `script` borrows lives long enough.
        let fiber = unsafe { Fiber::with_stack_unchecked(stack, |yielder, ()| script(yielder)) };
        self.running = Some(fiber);
        Some(self.resume())
    }

    /// Runs `work` to completion on a script's stack, for code that recurses as deeply as a script but never pauses.
    /// Returns false without running it if no stack can be allocated.
    pub fn run_to_completion(&mut self, work: impl FnOnce()) -> bool {
        let stack = self.spare.take().or_else(|| DefaultStack::new(STACK_BYTES).ok());
        let Some(stack) = stack else { return false };
        // SAFETY: `work` finishes within this call, so its borrows stay valid.
        let mut fiber: Coroutine<(), Pause, (), DefaultStack> =
            unsafe { Coroutine::with_stack_unchecked(stack, |_, ()| work()) };
        match fiber.resume(()) {
            CoroutineResult::Return(()) => self.spare = Some(fiber.into_stack()),
            CoroutineResult::Yield(_) => unreachable!("`work` has no yielder"),
        }
        true
    }

    /// Unmaps the stack unless a script is on it.
    pub fn drop_spare(&mut self) {
        self.spare = None;
    }

    /// Resumes the paused script.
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
            // SAFETY: the caller of `begin` guarantees that the values on the fiber's stack may be leaked.
            unsafe { fiber.force_reset() };
        }
    }
}

/// Suspends the script until it is resumed. Does nothing if no pausable script is running.
///
/// # Safety
/// The caller must run on the stack of this bridge's script. It must hold no reference to the bridge, which other code
/// uses during the pause.
pub unsafe fn pause(bridge: *mut Bridge, why: Pause) {
    // SAFETY: `yielder` is either null or points to the yielder of the current fiber.
    unsafe {
        let yielder = (*bridge).yielder;
        if let Some(yielder) = yielder.as_ref() {
            yielder.suspend(why);
        }
    }
}
