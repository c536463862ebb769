//! Determines, without running it, whether a script or function has the `no-writes` flag.

use std::sync::Arc;

use ringlane_base::{ClientId, Database};
use ringlane_command::{
    Args, CommandError, CommandSpec, Context, HandlerLimits, Run, ScriptCommand, ScriptHost,
    ScriptSource, Waiting,
};
use ringlane_store::Store;

use crate::flags::{self, ScriptFlags};
use crate::registry::Registry;
use crate::tape::Tape;

/// Returns whether a command runs a script read-only, because of the `no-writes` flag or as an `_RO` command. `store`
/// is needed only to build a `Context`, and is not accessed.
pub fn writes_nothing(
    registry: &Arc<Registry>,
    spec: &CommandSpec,
    args: Args<'_>,
    store: &mut Store,
) -> bool {
    let (true, Run::Store(handler)) = (spec.runs_script(), spec.run) else { return false };
    let mut no_writes = NoWrites { registry: Arc::clone(registry), writes_nothing: false };
    let asked = handler(&mut Context {
        store,
        args,
        routed: None,
        database: Database(0),
        limits: HandlerLimits::default(),
        waiting: Waiting::Never,
        client: ClientId::NOBODY,
        scripts: Some(&mut no_writes),
        lookups: None,
        reply: &mut Tape::default(),
    });
    asked.is_ok() && no_writes.writes_nothing
}

/// A script host that only inspects the flags of a script, and does not run it.
struct NoWrites {
    registry: Arc<Registry>,
    writes_nothing: bool,
}

impl ScriptHost for NoWrites {
    fn run(
        &mut self,
        context: &mut Context<'_>,
        command: ScriptCommand,
    ) -> Result<(), CommandError> {
        let ScriptCommand::Run { source, read_only } = command else { return Ok(()) };
        let name = &context.args[1];
        let flags = match source {
            ScriptSource::Text => flags::of_script(name)?.0,
            ScriptSource::Sha1 => match self.registry.find_by_name(name) {
                Some(script) => flags::of_script(&script.text)?.0,
                None => ScriptFlags::default(),
            },
            ScriptSource::Function => self.flags_of_function(name),
        };
        self.writes_nothing = read_only || flags.no_writes;
        Ok(())
    }
}

impl NoWrites {
    fn flags_of_function(&self, name: &[u8]) -> ScriptFlags {
        self.registry.with_libraries(|libraries| {
            libraries.called(name).map_or_else(ScriptFlags::default, |(_, function)| {
                ScriptFlags::of(function.flags.iter().map(Vec::as_slice))
            })
        })
    }
}
