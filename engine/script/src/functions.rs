//! Implements `FCALL` and the `FUNCTION` commands. Libraries belong to the whole server (`registry.rs`). A lane
//! runs a library's source once, when it first calls a function of a new version, and once more for each restricted user
//! (`isolation.rs`).

use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use ringlane_base::glob;
use ringlane_command::{CommandError, Context, Reply, parse};

use crate::flags::{self, FLAG_NAMES, ScriptFlags};
use crate::host::{Callable, LaneScripts};
use crate::libraries::Libraries;
use crate::library::{self, FunctionEntry, Library};
use crate::named::functions_declare_all_keys;
use crate::registry::{Edit, mentions_publish};
use crate::update::Stamp;
use crate::vm::{Function, LibraryState, Registered, Style, Vm};

/// The libraries and functions that an interpreter has loaded.
#[derive(Default)]
pub struct LaneFunctions {
    /// The `Registry::libraries_version` at which the libraries were last known to be current.
    version: u64,
    libraries: HashMap<Vec<u8>, LoadedLibrary>,
    /// The functions of those libraries that have been called, by their exact names.
    functions: HashMap<Vec<u8>, Rc<LoadedFunction>>,
}

impl LaneFunctions {
    pub fn release(self, vm: &mut Vm) {
        for function in self.libraries.values().flat_map(|loaded| &loaded.functions) {
            vm.release(function.callback);
        }
    }
}

struct LoadedLibrary {
    library: Arc<Library>,
    functions: Vec<Rc<LoadedFunction>>,
}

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
        if self.registry.libraries_version() != self.interpreter.functions.version {
            self.release_changed_libraries();
        }
        let function = match self.interpreter.functions.functions.get(&context.args[1]) {
            Some(function) => Rc::clone(function),
            None => self.find_function(&context.args[1])?,
        };
        let callable = Callable {
            function: function.callback,
            style: Style::Function,
            name: &function.name,
            flags: function.flags,
            declares_keys: function.declares_keys,
        };
        self.run(context, callable, read_only)
    }

    /// Returns whether the function `name` exists and its library satisfies `predicate`.
    pub(crate) fn is_library_of(&self, name: &[u8], predicate: fn(&Library) -> bool) -> bool {
        self.registry.with_libraries(|all| all.called(name).is_some_and(|(it, _)| predicate(it)))
    }

    /// Releases the loaded libraries that have been replaced or deleted.
    fn release_changed_libraries(&mut self) {
        let (version, names) = self.registry.changes_since(self.interpreter.functions.version);
        self.interpreter.functions.version = version;
        let all = || self.interpreter.functions.libraries.keys().cloned().collect();
        for name in names.unwrap_or_else(all) {
            let current = self.registry.with_libraries(|all| all.get(&name).cloned());
            self.release_unless(&name, current.as_ref());
        }
    }

    /// Releases the loaded library of this name, unless it is `current`.
    fn release_unless(&mut self, name: &[u8], current: Option<&Arc<Library>>) {
        let libraries = &mut self.interpreter.functions.libraries;
        if libraries
            .get(name)
            .zip(current)
            .is_some_and(|(it, current)| Arc::ptr_eq(&it.library, current))
        {
            return;
        }
        for function in libraries.remove(name).into_iter().flat_map(|it| it.functions) {
            self.interpreter.functions.functions.remove(function.name.as_bytes());
            self.vm().release(function.callback);
        }
    }

    /// Finds a function whose library is not loaded, or whose name is spelt in another case. For an unknown name, the
    /// libraries that have failed to load are tried again.
    fn find_function(&mut self, name: &[u8]) -> Result<Rc<LoadedFunction>, CommandError> {
        let listed = |all: &Libraries| {
            all.called(name).map(|(it, entry)| (Arc::clone(it), entry.name.clone()))
        };
        if let Some((library, spelling)) = self.registry.with_libraries(listed) {
            let functions = self.functions_of(&library)?;
            let at = functions.binary_search_by(|it| it.name.as_bytes().cmp(&spelling));
            let function = Rc::clone(&functions[at.map_err(|_| NOT_FOUND)?]);
            self.interpreter.functions.functions.insert(spelling, Rc::clone(&function));
            return Ok(function);
        }
        let mut absent = NOT_FOUND;
        for library in
            self.registry.with_libraries(|all| all.unexamined().cloned().collect::<Vec<_>>())
        {
            let is_it = |it: &&Rc<LoadedFunction>| it.name.as_bytes().eq_ignore_ascii_case(name);
            match self.functions_of(&library).map(|all| all.iter().find(is_it)) {
                Ok(Some(function)) => return Ok(Rc::clone(function)),
                Ok(None) => {}
                Err(error) => absent = error,
            }
        }
        Err(absent)
    }

    /// Returns the functions of a library in the order of their names, and loads it if necessary.
    fn functions_of(
        &mut self,
        library: &Arc<Library>,
    ) -> Result<&[Rc<LoadedFunction>], CommandError> {
        self.release_unless(&library.name, Some(library));
        if !self.interpreter.functions.libraries.contains_key(&library.name) {
            let functions = self.run_library(&library.text)?.into_iter().map(|entry| {
                Rc::new(LoadedFunction {
                    callback: entry.callback,
                    flags: ScriptFlags::of(entry.flags.iter().map(Vec::as_slice)),
                    name: String::from_utf8_lossy(&entry.name).into_owned(),
                    declares_keys: library.declares_keys,
                })
            });
            let loaded =
                LoadedLibrary { library: Arc::clone(library), functions: functions.collect() };
            self.interpreter.functions.libraries.insert(library.name.clone(), loaded);
        }
        Ok(&self.interpreter.functions.libraries[&library.name].functions)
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
        Ok(library_of(name, text, &registered))
    }

    /// Applies an edit to the libraries unless `check` fails, and queues the updates for other nodes.
    fn change_libraries(
        &mut self,
        edit: &Edit<'_>,
        check: impl FnOnce(&Libraries) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let update = self.registry.change_libraries((self.clocks.wall_us)(), edit, check)?;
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
        let library = self.examine(text).unwrap_or_else(|_| library_of(name, text, &[]));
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
        let there = self.registry.with_libraries(|all| all.get(name).cloned());
        match there.filter(|_| !replace) {
            Some(same) if self.repeats && same.text == text => {
                context.reply.bulk(name);
                return Ok(());
            }
            Some(_) => return Err(already_exists(name)),
            None => {}
        }
        let added = &[Arc::new(self.examine(text)?)];
        self.change_libraries(&Edit { added, ..Edit::default() }, |there| {
            check_added(there, added, replace)
        })?;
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
        self.change_libraries(&Edit { deleted: Some(name), ..Edit::default() }, |there| {
            there.get(name).map(|_| ()).ok_or(CommandError::Fixed("ERR Library not found"))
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
        self.change_libraries(&Edit { flushes: true, ..Edit::default() }, |_| Ok(()))?;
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
        for text in texts {
            let (name, _) = flags::of_library(&text)?;
            let has_it = |all: &Libraries| all.get(name).is_some_and(|it| it.text == text);
            if self.repeats && !flush && self.registry.with_libraries(has_it) {
                continue;
            }
            restored.push(Arc::new(self.examine(&text)?));
        }
        let none = Libraries::default();
        self.change_libraries(
            &Edit { flushes: flush, deleted: None, added: &restored },
            |there| check_added(if flush { &none } else { there }, &restored, replace),
        )?;
        context.reply.simple("OK");
        Ok(())
    }
}

fn already_exists(name: &[u8]) -> CommandError {
    CommandError::Text(format!("ERR Library '{}' already exists", String::from_utf8_lossy(name)))
}

fn library_of(name: &[u8], text: &[u8], functions: &[Registered]) -> Library {
    Library {
        name: name.to_vec(),
        text: text.to_vec(),
        functions: functions.iter().map(FunctionEntry::from).collect(),
        may_publish: mentions_publish(text),
        declares_keys: functions_declare_all_keys(text),
    }
}

/// Checks the libraries of one command. A new function's name must not be taken in any spelling. Versions before 0.4.0
/// have stored names that differ only in case, so those may arrive together, and their libraries may be replaced.
fn check_added(
    there: &Libraries,
    added: &[Arc<Library>],
    replace: bool,
) -> Result<(), CommandError> {
    let names: HashSet<_> = added.iter().map(|it| &it.name).collect();
    let (mut earlier, mut count) = (Libraries::default(), there.counts().libraries);
    for library in added {
        if there.get(&library.name).or(earlier.get(&library.name)).is_none() {
            count += 1;
            if count > LIBRARIES_MAX {
                return Err(CommandError::Fixed("ERR too many libraries"));
            }
        } else if !replace {
            // Unlike the error of FUNCTION LOAD, that of FUNCTION RESTORE does not quote the name.
            let name = String::from_utf8_lossy(&library.name);
            return Err(CommandError::Text(format!("ERR Library {name} already exists")));
        }
        earlier.remove(&library.name);
        for FunctionEntry { name, .. } in &library.functions {
            let is_replaced =
                there.spellings(name).any(|(of, it)| it.name == *name && names.contains(&of.name));
            let is_taken = there.spellings(name).any(|(of, _)| !names.contains(&of.name));
            if (is_taken && !is_replaced) || earlier.has_function(name) {
                let name = String::from_utf8_lossy(name);
                return Err(CommandError::Text(format!("ERR Function {name} already exists")));
            }
        }
        earlier.insert(library);
    }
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
