//! Implements the libraries cjson, cmsgpack and struct for scripts. Each function reads its arguments from one `Tape`
//! (a flat list of values) and writes its results to another, so none depends on Lua.

pub mod json;
pub mod msgpack;
pub mod structs;

use crate::number;
use crate::tape::{Item, Tape};

/// The arguments, results and options of a call to a library function.
pub struct Scratch {
    /// The arguments, including their nested values.
    pub input: Tape,
    /// The number of arguments.
    pub arguments: usize,
    /// The Lua type name of each argument.
    pub types: Vec<&'static str>,
    /// The results, including their nested values.
    pub output: Tape,
    pub results: usize,
    /// The most items that `output` may hold.
    pub items_max: usize,
    /// The error message of a failed call.
    pub message: String,
    pub json: json::Options,
}

impl Default for Scratch {
    fn default() -> Self {
        Self {
            input: Tape::default(),
            arguments: 0,
            types: Vec::new(),
            output: Tape::default(),
            results: 0,
            items_max: usize::MAX,
            message: String::new(),
            json: json::Options::default(),
        }
    }
}

/// The error message for results with more than `Scratch::items_max` values.
pub const TOO_MANY_ITEMS: &str = "the result needs more memory than script-memory-limit allows";

/// Why a library function failed. The error message is in `Scratch::message`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The argument at this position is invalid.
    Argument(usize),
    Failed,
    /// The script has exceeded a limit or was killed.
    Stopped,
}

/// A callback that takes the work done, in steps of roughly ten nanoseconds, and returns whether the script must be
/// aborted.
pub type TimeCheck<'a> = &'a mut dyn FnMut(usize) -> bool;

pub const STEPS_PER_TIME_CHECK: usize = 1024;

/// The signature of a library function.
pub type Function = fn(&mut Scratch, TimeCheck<'_>) -> Result<(), Fault>;

impl Scratch {
    /// Resets the buffers for a call with the given number of arguments.
    pub fn clear(&mut self, arguments: usize) {
        self.input.clear();
        self.output.clear();
        self.arguments = arguments;
        self.results = 0;
        self.types.clear();
    }

    /// Stores an error message, and returns the fault for an invalid argument.
    pub fn bad_argument(&mut self, argument: usize, text: impl Into<String>) -> Fault {
        self.message = text.into();
        Fault::Argument(argument)
    }

    /// Returns the argument at a 1-based position as a number, converting a numeric string. The position indexes
    /// `input` directly, so no earlier argument may have nested values.
    ///
    /// # Errors
    /// The argument is missing or not numeric.
    pub fn number_argument(&mut self, argument: usize) -> Result<f64, Fault> {
        let item = self.input.items.get(argument - 1).copied();
        let number = match item {
            Some(Item::Number(value)) => Some(value),
            Some(item) => self.input.text_of(item).and_then(number::read),
            None => None,
        };
        number.ok_or_else(|| self.unexpected(argument, "number"))
    }

    /// Like `number_argument`, but returns `None` if the argument is missing or nil.
    ///
    /// # Errors
    /// The argument is present but not numeric.
    pub fn optional_number(&mut self, argument: usize) -> Result<Option<f64>, Fault> {
        let is_left_out = self.types.get(argument - 1).is_none_or(|kind| *kind == "nil");
        if is_left_out { Ok(None) } else { self.number_argument(argument).map(Some) }
    }

    /// Returns the fault for an argument of the wrong type.
    pub fn unexpected(&mut self, argument: usize, expected: &str) -> Fault {
        let got = self.types.get(argument - 1).unwrap_or(&"no value");
        self.message = format!("{expected} expected, got {got}");
        Fault::Argument(argument)
    }

    pub fn failed(&mut self, text: impl Into<String>) -> Fault {
        self.message = text.into();
        Fault::Failed
    }
}
