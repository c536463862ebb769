//! Implements the scripting commands by passing them to the lane's interpreter, after the checks that need no
//! interpreter. The interpreter itself is a `ScriptHost`, which a higher crate implements.

pub mod rows;

use crate::{CommandError, Context, parse};

/// How a command identifies the script to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptSource {
    /// Argument 1 is the source code.
    Text,
    /// Argument 1 is the SHA-1 digest of a cached script.
    Sha1,
    /// Argument 1 is the name of a function.
    Function,
}

/// A command that the interpreter executes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptCommand {
    /// Runs a script. Argument 2 is the number of keys that follow it, and the rest are the script's arguments.
    Run {
        source: ScriptSource,
        read_only: bool,
    },
    ScriptExists,
    ScriptFlush,
    ScriptLoad,
    ScriptShow,
    FunctionDelete,
    FunctionDump,
    FunctionFlush,
    FunctionList,
    FunctionLoad,
    FunctionRestore,
}

/// A lane's interpreter.
pub trait ScriptHost {
    /// Runs a scripting command whose arity and number of keys have been checked.
    ///
    /// # Errors
    /// Returns the error reply if the command fails. As in Redis, a failed script's writes are not rolled back.
    fn run(
        &mut self,
        context: &mut Context<'_>,
        command: ScriptCommand,
    ) -> Result<(), CommandError>;
}

/// A lane's interpreter, borrowed for one command.
pub type Scripts<'a> = Option<&'a mut (dyn ScriptHost + 'static)>;

fn run_on_host(context: &mut Context<'_>, command: ScriptCommand) -> Result<(), CommandError> {
    const NO_INTERPRETER: CommandError = CommandError::Fixed("ERR scripts cannot be run here");
    if let ScriptCommand::Run { source, .. } = command {
        check_keys(context, source)?;
    }
    let host = context.scripts.take().ok_or(NO_INTERPRETER)?;
    host.run(context, command)
}

/// Checks `numkeys` against the number of arguments.
fn check_keys(context: &Context<'_>, source: ScriptSource) -> Result<(), CommandError> {
    let keys = parse::integer(&context.args[2]).map_err(|error| match source {
        ScriptSource::Text | ScriptSource::Sha1 => error,
        ScriptSource::Function => CommandError::Fixed("ERR Bad number of keys provided"),
    })?;
    if keys < 0 {
        return Err(CommandError::Fixed("ERR Number of keys can't be negative"));
    }
    if keys as usize > context.args.len() - 3 {
        let text = "ERR Number of keys can't be greater than number of args";
        return Err(CommandError::Fixed(text));
    }
    Ok(())
}

macro_rules! host_handlers {
    ($($(#[$doc:meta])* $name:ident => $command:expr;)*) => {
        $($(#[$doc])* pub fn $name(context: &mut Context<'_>) -> Result<(), CommandError> {
            run_on_host(context, $command)
        })*
    };
}

use ScriptSource::{Function, Sha1, Text};

host_handlers! {
    /// `EVAL script numkeys [key ...] [arg ...]`.
    eval => ScriptCommand::Run { source: Text, read_only: false };
    /// `EVAL_RO`: EVAL without commands that write.
    eval_ro => ScriptCommand::Run { source: Text, read_only: true };
    /// `EVALSHA sha1 numkeys [key ...] [arg ...]`.
    evalsha => ScriptCommand::Run { source: Sha1, read_only: false };
    /// `EVALSHA_RO`: EVALSHA without commands that write.
    evalsha_ro => ScriptCommand::Run { source: Sha1, read_only: true };
    /// `FCALL function numkeys [key ...] [arg ...]`.
    fcall => ScriptCommand::Run { source: Function, read_only: false };
    /// `FCALL_RO`: FCALL of functions that write nothing.
    fcall_ro => ScriptCommand::Run { source: Function, read_only: true };
    /// `SCRIPT EXISTS sha1 [sha1 ...]`.
    script_exists => ScriptCommand::ScriptExists;
    /// `SCRIPT FLUSH [ASYNC | SYNC]`.
    script_flush => ScriptCommand::ScriptFlush;
    /// `SCRIPT LOAD script`.
    script_load => ScriptCommand::ScriptLoad;
    /// `SCRIPT SHOW sha1` (Valkey).
    script_show => ScriptCommand::ScriptShow;
    /// `FUNCTION DELETE library`.
    function_delete => ScriptCommand::FunctionDelete;
    /// `FUNCTION DUMP`.
    function_dump => ScriptCommand::FunctionDump;
    /// `FUNCTION FLUSH [ASYNC | SYNC]`.
    function_flush => ScriptCommand::FunctionFlush;
    /// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`.
    function_list => ScriptCommand::FunctionList;
    /// `FUNCTION LOAD [REPLACE] code`.
    function_load => ScriptCommand::FunctionLoad;
    /// `FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]`.
    function_restore => ScriptCommand::FunctionRestore;
}
