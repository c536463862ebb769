//! Checks the structure that ARCHITECTURE.md describes: the dependencies between crates, the order of the server's
//! modules, and that the engine uses no socket, thread, clock or async code.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The features of the store, which do not import each other.
const FEATURES: [&str; 4] =
    ["engine/caching", "engine/cold", "engine/compression", "engine/regions"];

/// Crates that do not know of sockets, threads, clocks or async, and what would bring them in.
const PURE: [&str; 17] = [
    "engine/codec",
    "engine/access",
    "engine/journal",
    "engine/base",
    "engine/values",
    "engine/entries",
    "engine/caching",
    "engine/cold",
    "engine/compression",
    "engine/regions",
    "engine/store",
    "engine/command",
    "engine/script",
    "net/resp",
    "cluster/core",
    "cluster/copies",
    "cluster/regions",
];
const IMPURE: [&str; 10] = [
    "std::net",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
    "SystemTime::now",
    "Instant::now",
    "async fn",
    "glommio",
    "tokio",
    "io_uring",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("bin is in the root").to_owned()
}

fn manifest(path: &Path) -> toml_edit::DocumentMut {
    let text = fs::read_to_string(path).expect("the manifest is readable");
    text.parse().expect("the manifest is TOML")
}

/// Returns the directories of all crates.
fn members() -> Vec<String> {
    let manifest = manifest(&root().join("Cargo.toml"));
    let members = manifest["workspace"]["members"].as_array().expect("a list of directories");
    members.iter().filter_map(|member| member.as_str()).map(str::to_owned).collect()
}

/// Returns the directories of our crates that a crate imports, apart from its tests.
fn dependencies(directory: &str) -> Vec<String> {
    let manifest_of = |directory: &str| manifest(&root().join(directory).join("Cargo.toml"));
    let own = manifest_of(directory);
    let is_imported = |other: &String| {
        let other = manifest_of(other);
        let name = other["package"]["name"].as_str().expect("a name");
        own["dependencies"].as_table_like().is_some_and(|table| table.contains_key(name))
    };
    members().into_iter().filter(is_imported).collect()
}

/// Returns the crates in the table of ARCHITECTURE.md, lowest first.
fn layers() -> Vec<String> {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("readable");
    let section = text.split("\n## ").find(|it| it.starts_with("Crates\n")).expect("the section");
    let cells = section.lines().filter_map(|line| line.strip_prefix("| `")?.split('|').next());
    cells
        .flat_map(|cell| cell.split(','))
        .map(|it| it.trim_matches(['`', ' ']).to_owned())
        .collect()
}

#[test]
fn a_crate_imports_only_lower_layers() {
    let layers = layers();
    for (position, directory) in layers.iter().enumerate() {
        for other in dependencies(directory) {
            assert!(layers[..position].contains(&other), "{directory} may not import {other}");
        }
    }
    assert!(dependencies("bin").contains(&"net/serve".to_owned()), "no import was found");
}

#[test]
fn the_features_of_the_store_do_not_import_each_other() {
    for directory in FEATURES {
        for other in dependencies(directory) {
            assert!(!FEATURES.contains(&other.as_str()), "{directory} may not import {other}");
        }
    }
}

#[test]
fn every_file_that_the_map_names_is_there() {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("readable");
    let files: Vec<PathBuf> = members().iter().flat_map(|it| sources(&root().join(it))).collect();
    // Between two backquotes: every second piece.
    let named = text.split('`').skip(1).step_by(2).map(Path::new);
    let named: Vec<&Path> = named.filter(|name| is_rust(name)).collect();
    assert!(named.len() > 40, "{named:?}");
    for name in named {
        assert!(files.iter().any(|file| file.ends_with(name)), "there is no {}", name.display());
    }
}

#[test]
fn every_crate_of_the_server_is_in_the_map() {
    let is_tool = |it: &String| ["benches", "perf", "tests"].iter().any(|top| it.starts_with(top));
    let members: BTreeSet<String> = members().into_iter().filter(|it| !is_tool(it)).collect();
    assert_eq!(members, layers().into_iter().collect());
}

/// Returns the numbered lines of a formatted file, without the items that are marked `#[cfg(test)]`.
fn lines_outside_tests(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // The indentation of the item that is being left out.
    let mut skipped = None;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let code = line.trim_start();
        let indentation = line.len() - code.len();
        if skipped.is_none() && code == "#[cfg(test)]" {
            skipped = Some(indentation);
        }
        let is_outside = skipped.is_none();
        let is_last = code.ends_with([';', '}', ',']) && !code.starts_with("//");
        skipped.take_if(|it| is_last && *it == indentation);
        is_outside
    })
}

#[test]
fn the_code_after_an_item_for_tests_is_still_checked() {
    let text = "a\n#[cfg(test)]\nuse b;\nc\n#[cfg(test)]\nmod d {\n    fn e() {}\n}\nf";
    assert_eq!(lines_outside_tests(text).collect::<Vec<_>>(), [(1, "a"), (4, "c"), (9, "f")]);
}

#[test]
fn the_engine_has_no_socket_thread_or_clock() {
    for directory in PURE {
        for other in dependencies(directory) {
            assert!(PURE.contains(&other.as_str()), "{directory} may not import {other}");
        }
        for file in sources(&root().join(directory).join("src")) {
            let text = fs::read_to_string(&file).expect("readable");
            for (number, line) in lines_outside_tests(&text) {
                let code = line.split("//").next().unwrap_or_default();
                for word in IMPURE {
                    let place = format!("{}:{number}", file.display());
                    assert!(!code.contains(word), "{place} uses {word}; make it an argument");
                }
            }
        }
    }
}

/// Every Rust file below a directory, of which there is at least one.
fn sources(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    collect(directory, &mut found);
    assert!(!found.is_empty(), "{} holds no Rust", directory.display());
    found
}

fn is_rust(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "rs")
}

/// Directories without Rust files, such as saved results, are fine.
fn collect(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            collect(&path, found);
        } else if is_rust(&path) {
            found.push(path);
        }
    }
}

#[test]
fn nothing_is_left_unfinished() {
    // Put together here, so that this file is not found by its own search.
    let unfinished = [["TO", "DO"], ["FIX", "ME"], ["unimple", "mented!"], ["#[ig", "nore"]];
    let unfinished = unfinished.map(|parts| parts.concat());
    for directory in members() {
        for file in sources(&root().join(directory)) {
            let text = fs::read_to_string(&file).expect("readable");
            for word in &unfinished {
                assert!(!text.contains(word.as_str()), "{} holds {word}", file.display());
            }
        }
    }
}

#[test]
fn every_test_file_is_compiled() {
    for directory in members() {
        let tests = root().join(&directory).join("tests/all");
        let Ok(main) = fs::read_to_string(tests.join("main.rs")) else { continue };
        for entry in fs::read_dir(&tests).expect("a directory") {
            let path = entry.expect("readable").path();
            let name = path.file_stem().expect("a name").to_string_lossy();
            let is_declared = name == "main" || main.contains(&format!("mod {name};"));
            assert!(is_declared, "{directory}/tests/all/main.rs lacks `mod {name};`");
        }
    }
    // The unit tests of a program with `test = false` would never run.
    let manifest = manifest(&root().join("perf/Cargo.toml"));
    let programs = manifest["bin"].as_array_of_tables().expect("a list of programs");
    for program in programs.iter().filter(|program| program.contains_key("test")) {
        let path = root().join("perf").join(program["path"].as_str().expect("a path"));
        let directory = path.parent().filter(|_| path.ends_with("main.rs"));
        for file in directory.map_or_else(|| vec![path.clone()], sources) {
            let text = fs::read_to_string(&file).expect("readable");
            assert!(
                !text.contains("#[test]"),
                "{} has tests: remove `test = false`",
                file.display()
            );
        }
    }
}

#[test]
fn the_seeds_of_every_fuzz_target_are_replayed_by_a_test() {
    let files = members().into_iter().flat_map(|directory| sources(&root().join(directory)));
    let texts: Vec<String> =
        files.map(|file| fs::read_to_string(file).expect("readable")).collect();
    for target in sources(&root().join("fuzz/fuzz_targets")) {
        let name = target.file_stem().expect("a file").to_string_lossy();
        let call = format!("replay_fuzz_seeds(\"{name}\"");
        assert!(texts.iter().any(|text| text.contains(&call)), "no test has {call}, ...)");
    }
}

/// The modules of the server, lowest first. A file may import from its own module and from those before it. Each
/// module has two layers. Files of the lower layer define a part of a lane's state and do not know the lane.
/// `LANE_STATE` assembles those parts, and files of the upper layer work on it.
const STATE_MODULES: [&str; 20] = [
    "io",
    "metrics",
    "shared",
    "replies",
    "cold",
    "access",
    "documents",
    "disk",
    "caching",
    "nodes",
    "regions",
    "execute",
    "pubsub",
    "tracking",
    "wait",
    "offload",
    "multi",
    "clients",
    "memory",
    "lane",
];
const LANE_STATE: &str = "lane/state";
const WORK_MODULES: [&str; 17] = [
    "access",
    "documents",
    "nodes",
    "execute",
    "metrics",
    "memory",
    "regions",
    "multi",
    "offload",
    "wait",
    "pubsub",
    "tracking",
    "caching",
    "disk",
    "cold",
    "admin",
    "lane",
];

/// Files that import each other in a circle. What a lane keeps of its work may name the lane itself.
const CIRCLE_FILES_MAX: usize = 4;

/// The files of a crate, each by its path from `src` without `.rs`, and the files that it imports.
fn imports_of(directory: &str) -> BTreeMap<String, BTreeSet<String>> {
    let directory = root().join(directory).join("src");
    let mut texts = BTreeMap::new();
    for file in sources(&directory) {
        let name = file.strip_prefix(&directory).expect("below it").with_extension("");
        let name = name.to_str().expect("ASCII");
        let text = fs::read_to_string(&file).expect("readable");
        let before_tests = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        texts.insert(name.trim_end_matches("/mod").to_owned(), before_tests.to_owned());
    }
    let is_file = |path: &[&str]| {
        let lengths = (1..=path.len()).rev();
        lengths.map(|length| path[..length].join("/")).find(|name| texts.contains_key(name))
    };
    let imports = texts.iter().map(|(name, text)| {
        let module: Vec<&str> = name.split('/').collect();
        let found = paths(text).into_iter().filter_map(|path| {
            let rest = path.iter().skip_while(|part| ["crate", "self", "super"].contains(part));
            let ups = path.iter().filter(|part| **part == "super").count();
            let from = if path[0] == "crate" { 0 } else { module.len().saturating_sub(ups) };
            let whole: Vec<&str> = module[..from].iter().chain(rest).copied().collect();
            is_file(&whole).filter(|file| file != name)
        });
        (name.clone(), found.collect())
    });
    imports.collect()
}

/// Every path in a text that begins in its own crate; of a group in braces the path of each member.
fn paths(text: &str) -> Vec<Vec<&str>> {
    let mut found = Vec::new();
    for begin in ["crate::", "self::", "super::"] {
        for (at, _) in text.match_indices(begin) {
            let before = text[..at].chars().next_back();
            if before.is_some_and(|it| it.is_alphanumeric() || it == '_' || it == ':' || it == '$')
            {
                continue;
            }
            let end = |it: char| !(it.is_alphanumeric() || it == '_' || it == ':');
            let plain = text[at..].split(end).next().unwrap_or_default();
            let head: Vec<&str> = plain.split("::").filter(|part| !part.is_empty()).collect();
            let group = text[at + plain.len()..].strip_prefix('{').unwrap_or_default();
            let group = group.split('}').next().unwrap_or_default();
            let members =
                group.split(',').map(|it| it.trim().split("::").next().unwrap_or_default());
            found.extend(members.map(|member| [&head[..], &[member]].concat()));
        }
    }
    found
}

/// The files that a file imports, directly or indirectly.
fn reached<'a>(
    imports: &'a BTreeMap<String, BTreeSet<String>>,
    from: &str,
) -> BTreeSet<&'a String> {
    let mut found = BTreeSet::new();
    let mut next: Vec<&String> = imports[from].iter().collect();
    while let Some(file) = next.pop() {
        if found.insert(file) {
            next.extend(&imports[file]);
        }
    }
    found
}

#[test]
fn no_file_of_the_server_imports_upwards() {
    let imports = imports_of("net/serve");
    let lane = LANE_STATE.to_owned();
    let works = |file: &str| reached(&imports, file).contains(&lane);
    let mut crossed = 0;
    for (file, others) in &imports {
        for other in others.iter().filter(|other| **other != lane) {
            if works(file) != works(other) {
                assert!(works(file), "{file} holds state and imports {other}, which works on it");
                continue;
            }
            let modules = if works(file) { &WORK_MODULES[..] } else { &STATE_MODULES };
            let place =
                |file: &str| modules.iter().position(|it| file.split('/').next() == Some(it));
            if let (Some(from), Some(to)) = (place(file), place(other)) {
                assert!(to <= from, "{file} imports {other}, whose module is above its own");
                crossed += usize::from(to < from);
            }
        }
    }
    assert!(crossed > 50, "hardly an import was found: {crossed}");
}

#[test]
fn few_files_of_the_server_import_each_other_in_a_circle() {
    let imports = imports_of("net/serve");
    for file in imports.keys() {
        let others = reached(&imports, file).into_iter();
        let circle: Vec<_> = others.filter(|it| reached(&imports, it).contains(file)).collect();
        assert!(circle.len() <= CIRCLE_FILES_MAX, "{circle:?}");
    }
}

#[test]
fn the_parts_of_a_lane_keep_their_fields_to_their_modules() {
    let directory = root().join("net/serve/src");
    // What is in `io` is no part of a lane: buffers, clocks and addresses, whoever uses them.
    let files =
        sources(&directory).into_iter().filter(|file| !file.starts_with(directory.join("io")));
    let texts = files.map(|file| fs::read_to_string(file).expect("readable"));
    let texts: Vec<String> = texts.collect();
    let body = |text: &str, name: &str| {
        let begin = text.split_once(&format!(" struct {name} {{\n"))?.1;
        begin.split_once("\n}").map(|(body, _)| body.to_owned())
    };
    let core = texts.iter().find_map(|text| body(text, "LaneState")).expect("the lane's state");
    // The groups of fields are defined beside it.
    let state = fs::read_to_string(directory.join("lane/state.rs")).expect("readable");
    let group = |line: &str| body(&state, line.split_once(": ")?.1.trim_end_matches(','));
    let core = core.lines().map(|line| group(line).unwrap_or_else(|| line.to_owned()));
    let core = core.collect::<Vec<_>>().join("\n");
    let fields = core.lines().filter(|line| !line.trim_start().starts_with("//"));
    let mut parts = 0;
    for (_, of) in fields.filter_map(|line| line.split_once(": ")) {
        let of = of.trim_start_matches("Option<").split(['<', '>', ',']).next().unwrap_or_default();
        let name = of.rsplit("::").next().unwrap_or_default();
        let Some(body) = texts.iter().find_map(|text| body(text, name)) else { continue };
        let open: Vec<&str> = body.lines().filter(|line| line.starts_with("    pub ")).collect();
        assert!(open.is_empty(), "{name} shows {open:?} to other modules");
        parts += 1;
    }
    assert!(parts > 12, "hardly a part was found: {parts}");
}
