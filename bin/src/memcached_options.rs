//! This module recognises memcached's options and settings files, so that the error about them can say what to use instead.

const GUIDE: &str = "docs/memcached.md";

/// The short and the long name of an option, and what takes its place.
const COUNTERPARTS: [(&str, &str, &str); 12] = [
    ("-m", "--memory-limit", "--maxmemory"),
    ("-p", "--port", "--port, or --memcached-port for memcached's protocols"),
    ("-l", "--listen", "--bind"),
    ("-s", "--unix-socket", "--memcached-unixsocket"),
    ("-a", "--unix-mask", "--unixsocketperm"),
    ("-c", "--conn-limit", "--maxclients"),
    ("-t", "--threads", "--lanes"),
    ("-I", "--max-item-size", "--memcached-item-max"),
    ("-M", "--disable-evictions", "--maxmemory-policy noeviction"),
    ("-d", "--daemon", "--daemonize yes"),
    ("-P", "--pidfile", "--pidfile"),
    ("-b", "--listen-backlog", "--tcp-backlog"),
];

/// The letters of memcached's other options.
const OTHER_LETTERS: &str = "ABCDFLNRSUWXYZefiknoruv";

/// The end of the message about an unknown option, if memcached has that option. A value may be attached, as in `-m64`.
pub fn advice(option: &str) -> Option<String> {
    let is_it =
        |(short, long, _): &&(&str, &str, &str)| option.starts_with(short) || option == *long;
    if let Some((.., counterpart)) = COUNTERPARTS.iter().find(is_it) {
        return Some(format!("use {counterpart} ({GUIDE} translates memcached's options)"));
    }
    option
        .strip_prefix('-')?
        .starts_with(|letter| OTHER_LETTERS.contains(letter))
        .then(|| format!("`ringlane --help` lists the options, and {GUIDE} translates memcached's"))
}

/// Adds advice to the error about a settings file, if the file is one of memcached. Debian's has an option on each line,
/// and Red Hat's has variables.
pub fn explain(error: String, file: &[u8]) -> String {
    let is_of_memcached = |line: &str| {
        line.starts_with("CACHESIZE=") || line.split_whitespace().next().and_then(advice).is_some()
    };
    if String::from_utf8_lossy(file).lines().any(is_of_memcached) {
        return format!(
            "{error}; this seems to be a file of memcached, whose options {GUIDE} translates"
        );
    }
    error
}

/// The error for a command line that begins with memcached's name.
pub fn program_error() -> String {
    format!("memcached's command line is not accepted; {GUIDE} translates its options")
}
