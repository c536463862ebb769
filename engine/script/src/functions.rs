//! Implements `FCALL` and the `FUNCTION` commands. Libraries belong to the whole server (`registry.rs`). A lane
//! runs a library's source once, when it first calls a function of a new version, and once more for each restricted user
//! (`isolation.rs`).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ringlane_base::glob;
use ringlane_command::{CommandError, Context, Reply, parse};

use crate::flags::{self, FLAG_NAMES, ScriptFlags};
use crate::host::{Callable, LaneScripts};
use crate::library::{self, FunctionEntry, Library};
use crate::named::functions_declare_all_keys;
use crate::registry::Draft;
use crate::update::Stamp;
use crate::vm::{Function, LibraryState, Registered, Style, Vm};

/// The libraries and functions that an interpreter has loaded.
#[derive(Default)]
pub struct LaneFunctions {
    /// The `Registry::libraries_version` at which the libraries were loaded.
    version: u64,
    libraries: Vec<LoadedLibrary>,
    /// The functions by lowercase name, because Redis looks them up case-insensitively. If several names differ only in
    /// case, a call runs the one that it spells exactly, or else the first.
    functions: HashMap<Vec<u8>, Vec<LoadedFunction>>,
    /// The error of a library that failed to load. Loading is retried when an unknown function is called.
    failed: Option<CommandError>,
}

impl LaneFunctions {
    pub fn release(self, vm: &mut Vm) {
        for function in self.libraries.iter().flat_map(|loaded| &loaded.functions) {
            vm.release(function.callback);
        }
    }
}

struct LoadedLibrary {
    library: Arc<Library>,
    functions: Vec<Registered>,
}

#[derive(Clone)]
struct LoadedFunction {
    callback: Function,
    flags: ScriptFlags,
    name: String,
    /// Whether the function accesses only the keys that are passed to it.
    declares_keys: bool,
}

const NOT_FOUND: CommandError = CommandError::Fixed("ERR Function not found");

/// The most libraries that a server may have.
const LIBRARIES_MAX: usize = 10_000;

impl LaneScripts {
    /// `FCALL` and `FCALL_RO`.
    pub(crate) fn call_function(
        &mut self,
        context: &mut Context<'_>,
        read_only: bool,
    ) -> Result<(), CommandError> {
        let name = context.args[1].to_ascii_lowercase();
        self.refresh_functions(&name);
        let LaneFunctions { functions, failed, .. } = &self.interpreter.functions;
        let absent = || failed.clone().unwrap_or(NOT_FOUND);
        let spellings = functions.get(&name).ok_or_else(absent)?;
        let exact = spellings[1..].iter().find(|it| *it.name.as_bytes() == context.args[1]);
        let function = exact.unwrap_or(&spellings[0]).clone();
        let callable = Callable {
            function: function.callback,
            style: Style::Function,
            name: &function.name,
            flags: function.flags,
            declares_keys: function.declares_keys,
        };
        self.run(context, callable, read_only)
    }

    /// Returns whether the function `name` exists and the source of its library satisfies `predicate`.
    pub(crate) fn is_library_of(&self, name: &[u8], predicate: fn(&[u8]) -> bool) -> bool {
        let (_, libraries) = self.registry.libraries();
        let is_it = |entry: &FunctionEntry| entry.name.eq_ignore_ascii_case(name);
        let spellings = libraries.iter().flat_map(|library| {
            library.functions.iter().filter(|it| is_it(it)).map(move |it| (&it.name, library))
        });
        let called = spellings.min_by_key(|&(spelling, _)| (spelling != name, spelling));
        called.is_some_and(|(_, library)| predicate(&library.text))
    }

    /// Loads new libraries and releases deleted ones. `wanted` is the function that is about to be called.
    fn refresh_functions(&mut self, wanted: &[u8]) {
        let LaneFunctions { version, functions, failed, .. } = &self.interpreter.functions;
        // There may be many restricted users, so each loads only the libraries that it calls.
        let loads_all = self.user.is_none();
        let is_complete = (loads_all && failed.is_none()) || functions.contains_key(wanted);
        if self.registry.libraries_version() == *version && is_complete {
            return;
        }
        let (version, libraries) = self.registry.libraries();
        let mut kept = Vec::new();
        for loaded in std::mem::take(&mut self.interpreter.functions.libraries) {
            if libraries.iter().any(|library| Arc::ptr_eq(library, &loaded.library)) {
                kept.push(loaded);
            } else {
                for function in loaded.functions {
                    self.vm().release(function.callback);
                }
            }
        }
        let (mut failed, mut skipped) = (None, Vec::new());
        for library in libraries {
            let has_wanted =
                library.functions.iter().any(|it| it.name.eq_ignore_ascii_case(wanted));
            let is_needed = loads_all || has_wanted || library.functions.is_empty();
            if kept.iter().any(|loaded| Arc::ptr_eq(&loaded.library, &library)) {
                continue;
            }
            if !is_needed {
                skipped.push(library);
                continue;
            }
            match self.run_library(&library.text) {
                Ok(functions) => kept.push(LoadedLibrary { library, functions }),
                Err(error) => failed = Some(error),
            }
        }
        let mut functions = by_lowercase_name(&kept);
        // A name counts as loaded only with all its spellings.
        for entry in skipped.iter().flat_map(|library| &library.functions) {
            functions.remove(&entry.name.to_ascii_lowercase());
        }
        self.interpreter.functions = LaneFunctions { version, libraries: kept, functions, failed };
    }

    /// Runs a library's source, and returns the functions that it registers, sorted by name.
    fn run_library(&mut self, text: &[u8]) -> Result<Vec<Registered>, CommandError> {
        let (_, start) = flags::of_library(text)?;
        let vm = self.vm();
        let chunk =
            vm.compile(&text[start..], c"@user_function", Style::Library).map_err(|failure| {
                CommandError::Text(format!("ERR Error compiling function: {}", failure.text))
            })?;
        let registered = vm.load_library(chunk);
        vm.release(chunk);
        let mut registered = registered.map_err(|failure| {
            CommandError::Text(format!("ERR Error registering functions: {}", failure.text))
        })?;
        registered.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(registered)
    }

    /// Runs a library's source to validate it and list its functions.
    fn examine(&mut self, text: &[u8]) -> Result<Library, CommandError> {
        let (name, _) = flags::of_library(text)?;
        // The source may come from any user, so it must neither see nor change the state that scripts have left.
        let before = self.vm().replace_state(LibraryState::seeded(0));
        let registered = self.run_library(text);
        self.vm().replace_state(before);
        let registered = registered?;
        for function in &registered {
            self.vm().release(function.callback);
        }
        if registered.is_empty() {
            return Err(CommandError::Fixed("ERR No functions registered"));
        }
        Ok(Library {
            name: name.to_vec(),
            text: text.to_vec(),
            functions: registered.iter().map(FunctionEntry::from).collect(),
        })
    }

    /// Applies `change` to the libraries, and queues the updates for other nodes. Nothing changes if `change` fails.
    fn change_libraries(
        &mut self,
        change: impl FnOnce(&mut Draft) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let update = self.registry.change_libraries((self.clocks.wall_us)(), change)?;
        self.queue_updates(update);
        Ok(())
    }

    /// Restores a library from an RDB file. It gets the oldest timestamp, so any other change of that library wins.
    /// Returns false if `text` is not a library.
    pub fn restore_library(&mut self, text: &[u8]) -> bool {
        self.receive_library(Stamp { time_us: 1, server: 0 }, text)
    }

    /// Records a library received from another node. Returns false if `text` is not a library.
    pub(crate) fn receive_library(&mut self, at: Stamp, text: &[u8]) -> bool {
        let Ok((name, _)) = flags::of_library(text) else { return false };
        if self.registry.knows_library(name, at) {
            return true;
        }
        // A library that fails to load is still kept, so that it can be sent to other nodes and FCALL can report the
        // error.
        let library = self.examine(text).unwrap_or_else(|_| Library {
            name: name.to_vec(),
            text: text.to_vec(),
            functions: Vec::new(),
        });
        self.registry.receive_library(name, at, Some(Arc::new(library)));
        true
    }

    /// `FUNCTION LOAD [REPLACE] code`.
    pub(crate) fn load_library(&mut self, context: &mut Context<'_>) -> Result<(), CommandError> {
        let (replace, text) = match context.args.from(2) {
            [text] => (false, *text),
            [word, text] if parse::is(word, "replace") => (true, *text),
            [word, ..] => {
                let word = parse::printable(word, 128);
                return Err(CommandError::Text(format!("ERR Unknown option given: {word}")));
            }
            [] => return Err(CommandError::WrongArity("function|load")),
        };
        let (name, _) = flags::of_library(text)?;
        let there = self.registry.libraries().1.into_iter().find(|one| one.name == name);
        match there.filter(|_| !replace) {
            Some(same) if self.repeats && same.text == text => {
                context.reply.bulk(name);
                return Ok(());
            }
            Some(_) => return Err(already_exists(name)),
            None => {}
        }
        let library = Arc::new(self.examine(text)?);
        self.change_libraries(|draft| add_all(&mut draft.libraries, vec![library], replace))?;
        context.reply.bulk(name);
        Ok(())
    }

    /// `FUNCTION DELETE library`.
    pub(crate) fn delete_library(&mut self, context: &mut Context<'_>) -> Result<(), CommandError> {
        let name = context.args.get(2).expect("arity was checked");
        if self.repeats && self.registry.was_deleted(name) {
            context.reply.simple("OK");
            return Ok(());
        }
        self.change_libraries(|Draft { libraries, .. }| {
            let before = libraries.len();
            libraries.retain(|library| library.name != name);
            if libraries.len() == before {
                return Err(CommandError::Fixed("ERR Library not found"));
            }
            Ok(())
        })?;
        context.reply.simple("OK");
        Ok(())
    }

    /// `FUNCTION FLUSH [ASYNC | SYNC]`.
    pub(crate) fn flush_libraries(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        match context.args.from(2) {
            [] => {}
            [how] if parse::is(how, "async") || parse::is(how, "sync") => {}
            [_] => {
                let text = "ERR FUNCTION FLUSH only supports SYNC|ASYNC option";
                return Err(CommandError::Fixed(text));
            }
            _ => {
                let text = "ERR unknown subcommand or wrong number of arguments for 'FLUSH'. Try FUNCTION HELP.";
                return Err(CommandError::Fixed(text));
            }
        }
        self.change_libraries(|draft| {
            draft.flush();
            Ok(())
        })?;
        context.reply.simple("OK");
        Ok(())
    }

    /// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`.
    pub(crate) fn list_libraries(&self, context: &mut Context<'_>) -> Result<(), CommandError> {
        let mut pattern = None;
        let mut with_code = false;
        let mut words = context.args.from(2).iter();
        while let Some(word) = words.next() {
            if !with_code && parse::is(word, "withcode") {
                with_code = true;
            } else if pattern.is_none() && parse::is(word, "libraryname") {
                let text = "ERR library name argument was not given";
                pattern = Some(*words.next().ok_or(CommandError::Fixed(text))?);
            } else {
                let word = parse::printable(word, 128);
                return Err(CommandError::Text(format!("ERR Unknown argument {word}")));
            }
        }
        let (_, mut libraries) = self.registry.libraries();
        libraries.retain(|library| {
            pattern.is_none_or(|pattern| {
                glob::matches(&pattern.to_ascii_lowercase(), &library.name.to_ascii_lowercase())
            })
        });
        context.reply.array(libraries.len());
        for library in &libraries {
            write_library(library, with_code, context.reply);
        }
        Ok(())
    }

    /// `FUNCTION DUMP`.
    pub(crate) fn dump_libraries(&self, context: &mut Context<'_>) {
        let (_, libraries) = self.registry.libraries();
        context.reply.bulk(&library::dump(libraries.iter().map(|it| &it.text[..])));
    }

    /// `FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]`.
    pub(crate) fn restore_libraries(
        &mut self,
        context: &mut Context<'_>,
    ) -> Result<(), CommandError> {
        let (flush, replace) = match context.args.from(3) {
            [] => (false, false),
            [policy] if parse::is(policy, "append") => (false, false),
            [policy] if parse::is(policy, "flush") => (true, false),
            [policy] if parse::is(policy, "replace") => (false, true),
            [_] => {
                return Err(CommandError::Fixed(
                    "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
                ));
            }
            _ => {
                let text = "ERR unknown subcommand or wrong number of arguments for 'RESTORE'. Try FUNCTION HELP.";
                return Err(CommandError::Fixed(text));
            }
        };
        let texts = library::restore(&context.args[2])?;
        let mut restored = Vec::new();
        let there = self.registry.libraries().1;
        for text in texts {
            if self.repeats && !flush && there.iter().any(|library| library.text == text) {
                continue;
            }
            restored.push(Arc::new(self.examine(&text)?));
        }
        self.change_libraries(|draft| {
            if flush {
                draft.flush();
            }
            add_all(&mut draft.libraries, restored, replace)
        })?;
        context.reply.simple("OK");
        Ok(())
    }
}

fn already_exists(name: &[u8]) -> CommandError {
    CommandError::Text(format!("ERR Library '{}' already exists", String::from_utf8_lossy(name)))
}

/// Returns the value of `LaneFunctions::functions`.
fn by_lowercase_name(libraries: &[LoadedLibrary]) -> HashMap<Vec<u8>, Vec<LoadedFunction>> {
    let mut functions = HashMap::<_, Vec<LoadedFunction>>::new();
    for loaded in libraries {
        let declares_keys = functions_declare_all_keys(&loaded.library.text);
        for entry in &loaded.functions {
            let flags = ScriptFlags::of(entry.flags.iter().map(Vec::as_slice));
            let name = String::from_utf8_lossy(&entry.name).into_owned();
            let spellings = functions.entry(entry.name.to_ascii_lowercase()).or_default();
            let place = spellings.partition_point(|it| it.name < name);
            spellings.insert(
                place,
                LoadedFunction { callback: entry.callback, flags, name, declares_keys },
            );
        }
    }
    functions
}

/// Adds the libraries of one command, unless a new function's name is taken in any spelling. Versions before 0.4.0 have
/// stored names that differ only in case, so those may arrive together, and their libraries may be replaced.
fn add_all(
    libraries: &mut Vec<Arc<Library>>,
    added: Vec<Arc<Library>>,
    replace: bool,
) -> Result<(), CommandError> {
    let names: HashSet<_> = added.iter().map(|it| &it.name).collect();
    let (replaced, staying): (Vec<_>, Vec<_>) =
        libraries.iter().partition(|it| names.contains(&it.name));
    let known: HashSet<_> =
        replaced.iter().flat_map(|it| &it.functions).map(|it| &it.name).collect();
    for entry in added.iter().flat_map(|it| &it.functions).filter(|it| !known.contains(&it.name)) {
        let mut others = staying.iter().flat_map(|it| &it.functions);
        if others.any(|other| other.name.eq_ignore_ascii_case(&entry.name)) {
            return Err(function_exists(entry));
        }
    }
    added.into_iter().try_for_each(|library| add(libraries, library, replace))
}

fn function_exists(entry: &FunctionEntry) -> CommandError {
    let name = String::from_utf8_lossy(&entry.name);
    CommandError::Text(format!("ERR Function {name} already exists"))
}

/// Adds a library unless its name, or the exact name of one of its functions, is taken.
fn add(
    libraries: &mut Vec<Arc<Library>>,
    library: Arc<Library>,
    replace: bool,
) -> Result<(), CommandError> {
    let there = libraries.iter().position(|one| one.name == library.name);
    match there {
        Some(_) if !replace => {
            // Unlike the error of FUNCTION LOAD, that of FUNCTION RESTORE does not quote the name.
            let name = String::from_utf8_lossy(&library.name);
            return Err(CommandError::Text(format!("ERR Library {name} already exists")));
        }
        Some(index) => {
            libraries.remove(index);
        }
        None if libraries.len() >= LIBRARIES_MAX => {
            return Err(CommandError::Fixed("ERR too many libraries"));
        }
        None => {}
    }
    let taken = |entry: &&FunctionEntry| {
        libraries.iter().flat_map(|one| &one.functions).any(|one| one.name == entry.name)
    };
    if let Some(entry) = library.functions.iter().find(taken) {
        return Err(function_exists(entry));
    }
    libraries.push(library);
    Ok(())
}

fn write_library(library: &Library, with_code: bool, reply: &mut dyn Reply) {
    reply.map(3 + usize::from(with_code));
    reply.bulk(b"library_name");
    reply.bulk(&library.name);
    reply.bulk(b"engine");
    reply.bulk(b"LUA");
    reply.bulk(b"functions");
    reply.array(library.functions.len());
    for entry in &library.functions {
        reply.map(3);
        reply.bulk(b"name");
        reply.bulk(&entry.name);
        reply.bulk(b"description");
        match &entry.description {
            Some(text) => reply.bulk(text),
            None => reply.null(),
        }
        reply.bulk(b"flags");
        let flags: Vec<_> = FLAG_NAMES
            .iter()
            .filter(|name| entry.flags.iter().any(|flag| flag == name.as_bytes()))
            .collect();
        reply.set(flags.len());
        for flag in flags {
            reply.simple(flag);
        }
    }
    if with_code {
        reply.bulk(b"library_code");
        reply.bulk(&library.text);
    }
}
