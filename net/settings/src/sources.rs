//! Loads the values from their sources, each of which overrides the previous ones: the defaults, the file, standard
//! input, `RINGLANE_*` variables and the command line.

use std::fmt;
use std::path::PathBuf;

use crate::cold::TestValues;
use crate::conf::{self, INCLUDE};
use crate::defaults::{ALL_ADDRESSES, Defaults};
use crate::definitions::{Definitions, is_definition};
use crate::file::{self, Entry};
use crate::kind::Invalid;
use crate::persistence::REPLICA_IN_CLUSTER;
use crate::settings::Values;
use crate::table::{Group, Id, Machine, ROWS, Row, all_rows, names_of, row_named};
use crate::tls;
use crate::users::{UserTable, lines};

/// What the names of variables begin with.
pub const VARIABLE_PREFIX: &str = "RINGLANE_";

/// The variable of a setting: `maxmemory-policy` is `RINGLANE_MAXMEMORY_POLICY`.
pub fn variable(name: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// All sources of values other than the defaults.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The file's path, for REWRITE and for messages. None: no file.
    pub path: Option<PathBuf>,
    /// What the file holds, in TOML or as `redis.conf`.
    pub file: Vec<u8>,
    /// What standard input holds, in the same formats, where it is asked for.
    pub input: Vec<u8>,
    /// Name and value of environment variables; those without our prefix are passed over.
    pub variables: Vec<(String, String)>,
    /// Name of the setting and value, as the command line gave them.
    pub arguments: Vec<(String, String)>,
}

/// Where a value was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    File { path: String, line: usize },
    Variable(String),
    Argument(String),
}

impl Origin {
    /// Whether nobody gave the value: it is a default of a file's format or of the setting `defaults`.
    fn is_presumed(&self) -> bool {
        matches!(self, Self::File { line: 0, .. })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line } => write!(formatter, "{path}, line {line}"),
            Self::Variable(name) => write!(formatter, "variable {name}"),
            Self::Argument(name) => write!(formatter, "command line, --{name}"),
        }
    }
}

/// Why the settings cannot be loaded; one line that says what to change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The file cannot be understood.
    #[error("{path}, line {line}: {reason}")]
    Malformed { path: String, line: usize, reason: String },
    /// A file that another one includes cannot be read.
    #[error("cannot include {path} ({origin}): {reason}")]
    Include { path: String, origin: Origin, reason: String },
    /// A class, an origin, a user or a password is wrong. The reason quotes no secret.
    #[error("{origin}: {reason}")]
    Definition { origin: Origin, reason: String },
    /// The certificates or the ACL file cannot be loaded. The text names the file and the cause.
    #[error("{0}")]
    Unusable(String),
    #[error("unknown setting '{name}' ({origin}); {}", suggestion(.name))]
    Unknown { name: String, origin: Origin },
    #[error("bad value '{value}' for {name} ({origin}): {reason}")]
    Invalid { name: &'static str, value: String, origin: Origin, reason: String },
}

/// Says what to do about an unknown setting.
fn suggestion(name: &str) -> String {
    match nearest(name) {
        Some(row) => format!("did you mean '{}'?", row.name),
        None => "`ringlane --help` lists them".to_owned(),
    }
}

impl Sources {
    /// Overrides `values` by what was said.
    pub(crate) fn apply(
        &self,
        values: &mut Values,
        machine: &Machine,
    ) -> Result<Differing, SourceError> {
        let path = self.path.as_ref().map_or_default(|path| path.display().to_string());
        let mut entries = file::entries(&path, &self.file, true)?;
        entries.extend(file::entries(INPUT, &self.input, self.path.is_none())?);
        for name in all_rows().filter(|row| row.has_variable()).flat_map(names_of) {
            let variable = variable(name);
            if let Some((_, text)) = self.variables.iter().find(|(found, _)| *found == variable)
                && !is_service_link(text)
            {
                let (name, text) = (name.to_owned(), text.clone());
                entries.push(Entry { name, text, origin: Origin::Variable(variable) });
            }
        }
        for (name, text) in &self.arguments {
            let origin = Origin::Argument(name.clone());
            if name.eq_ignore_ascii_case(INCLUDE) {
                entries.extend(conf::included(text, &origin)?);
            } else {
                entries.push(Entry { name: name.clone(), text: text.clone(), origin });
            }
        }
        // A misspelled keyword is reported first, because it also leaves an origin undefined.
        let definitions = Definitions::of(&entries);
        let names_primary = |entry: &&Entry| {
            row_named(&entry.name).is_some_and(|row| row.position == Id::Replicaof as usize)
        };
        let primary_origin = entries.iter().rfind(names_primary).map(|entry| entry.origin.clone());
        let selected = Defaults::selected_by(&entries, machine)?.entries();
        let mut differing = apply([selected, entries.clone()].concat(), values, machine)?;
        differing.has_redis_file = entries.iter().any(|entry| entry.origin.is_presumed());
        if let Some(origin) = primary_origin
            && [Id::Replicaof, Id::Join].iter().all(|id| !values.text(*id).is_empty())
        {
            return Err(SourceError::Invalid {
                name: ROWS[Id::Replicaof as usize].name,
                value: values.text(Id::Replicaof).to_owned(),
                origin,
                reason: REPLICA_IN_CLUSTER.to_owned(),
            });
        }
        values.definitions = definitions?;
        values.users = UserTable::new(&lines::declarations(&entries, values)?, values);
        values.test_switch = self.test_values()?;
        Ok(differing)
    }

    fn test_values(&self) -> Result<TestValues, SourceError> {
        let variable = self.variables.iter().find(|(name, _)| name == TestValues::VARIABLE);
        TestValues::parse(variable.map_or("", |(_, text)| text)).ok_or_else(|| {
            SourceError::Definition {
                origin: Origin::Variable(TestValues::VARIABLE.to_owned()),
                reason: "the value must be `compressed`, `cold` or `compressed,cold`".to_owned(),
            }
        })
    }

    /// Variables with our prefix that no setting and none of our tools has: most likely a typing error.
    pub fn unknown_variables(&self) -> Vec<&str> {
        self.variables
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| name.starts_with(VARIABLE_PREFIX))
            // Kubernetes sets RINGLANE_SERVICE_HOST, RINGLANE_PORT_6379_TCP and their like.
            .filter(|name| !name.contains("_SERVICE_") && !name.contains("_PORT_"))
            .filter(|name| !TOOL_VARIABLES.contains(name))
            .filter(|name| !all_rows().flat_map(names_of).any(|known| variable(known) == *name))
            .collect()
    }
}

/// What the tests and the measuring tools read, which start servers: no settings.
const TOOL_VARIABLES: [&str; 6] = [
    "RINGLANE_BINARY",
    "RINGLANE_PERF_BINARIES",
    "RINGLANE_PERF_PASSWORD",
    "RINGLANE_TEST_STRIPES",
    TestValues::VARIABLE,
    "RINGLANE_TRACES",
];

/// Kubernetes sets `RINGLANE_PORT=tcp://10.0.0.1:6379` in every pod beside a service named ringlane.
fn is_service_link(text: &str) -> bool {
    text.starts_with("tcp://") || text.starts_with("udp://")
}

/// What messages call standard input.
const INPUT: &str = "standard input";

/// The settings that were given, and those of them that do not apply as given.
#[derive(Clone, Debug, Default)]
pub(crate) struct Differing {
    /// Names of settings that have no effect, each once.
    pub without_effect: Vec<String>,
    /// `name value` of each setting that was capped at its maximum.
    pub capped: Vec<String>,
    /// The positions of the settings that were given.
    given: Vec<usize>,
    /// Whether the settings came from a file in Redis's format.
    pub has_redis_file: bool,
}

impl Differing {
    pub(crate) fn was_given(&self, id: Id) -> bool {
        self.given.contains(&(id as usize))
    }
}

/// Overrides `values` by these entries, in their order. Classes and origins are skipped.
pub(crate) fn apply(
    entries: Vec<Entry>,
    values: &mut Values,
    machine: &Machine,
) -> Result<Differing, SourceError> {
    let mut differing = Differing::default();
    let mut without_tls_port = Vec::new();
    for Entry { name, mut text, origin } in entries.into_iter().filter(|it| !is_definition(it)) {
        let Some(row) = row_named(&name) else {
            return Err(SourceError::Unknown { name, origin });
        };
        differing.given.extend((!origin.is_presumed()).then_some(row.position));
        if let Some(most) = row.kind.capped(&text) {
            differing.capped.push(format!("{name} {most}"));
            text = most;
        }
        if row.is(Id::User)
            && let Some(password) = lines::requirepass(&text)
        {
            let row = &ROWS[Id::Requirepass as usize];
            values
                .put(row, &password, machine)
                .map_err(|invalid| refusal(row, password, origin.clone(), invalid))?;
        }
        values.put(row, &text, machine).map_err(|invalid| refusal(row, text, origin, invalid))?;
        let needs_tls = tls::is_option(row) || row.is(Id::TlsReplication);
        if row.group == Group::Inert && !differing.without_effect.contains(&name) {
            differing.without_effect.push(name);
        } else if needs_tls && !without_tls_port.contains(&name) {
            without_tls_port.push(name);
        }
    }
    if !tls::is_used(values) {
        differing.without_effect.extend(without_tls_port);
    }
    if !values.text(Id::Join).is_empty() && !differing.was_given(Id::Bind) {
        bind_for_cluster(values, machine);
    }
    Ok(differing)
}

fn refusal(row: &Row, value: String, origin: Origin, Invalid(reason): Invalid) -> SourceError {
    let secrets =
        [Id::User, Id::Requirepass, Id::ClusterPassword, Id::Primaryauth, Id::RegionPassword];
    if secrets.into_iter().any(|id| row.is(id)) {
        return SourceError::Definition {
            origin,
            reason: format!("bad value for {}: {reason}", row.name),
        };
    }
    let reason = match row.kind.example() {
        Some(example) => format!("{reason}; write it like {example}"),
        None => reason,
    };
    SourceError::Invalid { name: row.name, value, origin, reason }
}

/// Cluster nodes listen on all addresses if they have a password, and otherwise on loopback, whatever the format of
/// the file.
fn bind_for_cluster(values: &mut Values, machine: &Machine) {
    let row = &ROWS[Id::Bind as usize];
    let has_password =
        [Id::Requirepass, Id::ClusterPassword].iter().any(|id| !values.text(*id).is_empty());
    let text = if has_password { ALL_ADDRESSES.to_owned() } else { row.default.text(machine) };
    values.put(row, &text, machine).expect("addresses, held by a test");
}

/// The setting whose name is at most two edits away, and fewer than half of its letters.
pub fn nearest(name: &str) -> Option<&'static Row> {
    const EDITS_MAX: usize = 2;
    let name = name.to_ascii_lowercase().replace('_', "-");
    all_rows()
        .map(|row| (edits(row.name.as_bytes(), name.as_bytes()), row))
        .filter(|(edits, _)| *edits <= EDITS_MAX && 2 * edits < name.len())
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, row)| row)
}

/// Levenshtein distance.
fn edits(a: &[u8], b: &[u8]) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.iter().enumerate() {
            let replaced = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Settings;

    fn machine() -> Machine {
        Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 }
    }

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    fn sources(file: &str, variables: &[(&str, &str)], arguments: &[(&str, &str)]) -> Sources {
        Sources {
            path: Some("r.toml".into()),
            file: file.into(),
            input: Vec::new(),
            variables: pairs(variables),
            arguments: pairs(arguments),
        }
    }

    #[test]
    fn each_source_overrides_the_one_before() {
        let file = "timeout = 1\nmaxclients = 1\nport = 1\nprotected-mode = false\n\
                    bind = [\"::1\", \"10.0.0.1\"]\nmaxmemory = \"1kb\"";
        let variables =
            [("RINGLANE_MAXCLIENTS", "2"), ("RINGLANE_PORT", "2"), ("RINGLANE_MAXMEMORY", "2kb")];
        let sources = sources(file, &variables, &[("port", "3")]);
        let settings = Settings::load(machine(), &sources).expect("valid");
        for (name, value) in [
            ("timeout", "1"),
            ("maxclients", "2"),
            ("port", "3"),
            ("protected-mode", "no"),
            ("bind", "::1 10.0.0.1"),
            ("maxmemory", "2048"),
            ("databases", "16"),
        ] {
            assert_eq!(settings.get(&[name.as_bytes()]), pairs(&[(name, value)]));
        }
    }

    #[test]
    fn a_file_in_redis_format_has_the_default_bind_of_redis() {
        for (file, arguments, expected) in [
            ("port 7", &[][..], "0.0.0.0 -::"),
            ("port 7\nbind 10.0.0.1", &[], "10.0.0.1"),
            ("port 7", &[("bind", "127.0.0.1")], "127.0.0.1"),
            ("port = 7", &[], "127.0.0.1 -::1"),
            ("# nothing", &[], "127.0.0.1 -::1"),
        ] {
            let settings =
                Settings::load(machine(), &sources(file, &[], arguments)).expect("valid");
            assert_eq!(settings.get(&[b"bind"]), pairs(&[("bind", expected)]), "{file:?}");
        }
    }

    #[test]
    fn nodes_of_one_cache_listen_to_other_hosts_once_they_have_a_password() {
        let (join, password) = (("join", "cache1,cache2"), ("requirepass", "secret"));
        for (file, arguments, expected) in [
            ("", &[join, password][..], "0.0.0.0 -::"),
            ("", &[join], "127.0.0.1 -::1"),
            ("port 7", &[join], "127.0.0.1 -::1"),
            ("port 7", &[join, password], "0.0.0.0 -::"),
            ("bind 10.0.0.1", &[join, password], "10.0.0.1"),
            ("", &[join, password, ("bind", "::1")], "::1"),
            ("", &[password], "127.0.0.1 -::1"),
        ] {
            let settings =
                Settings::load(machine(), &sources(file, &[], arguments)).expect("valid");
            assert_eq!(settings.get(&[b"bind"]), pairs(&[("bind", expected)]), "{arguments:?}");
        }
    }

    #[test]
    fn a_file_of_redis_evicts_no_key_that_it_does_not_say() {
        for (file, arguments, expected) in [
            ("port 7", &[][..], "noeviction"),
            ("maxmemory-policy allkeys-lru", &[], "allkeys-lru"),
            ("port 7", &[("maxmemory-policy", "adaptive")], "adaptive"),
            ("port = 7", &[], "adaptive"),
            ("", &[("save", "60 1")], "adaptive"),
        ] {
            let settings =
                Settings::load(machine(), &sources(file, &[], arguments)).expect("valid");
            let policy = settings.get(&[b"maxmemory-policy"]);
            assert_eq!(policy, pairs(&[("maxmemory-policy", expected)]), "{file:?}");
        }
    }

    #[test]
    fn more_than_there_can_be_is_capped_at_the_start() {
        let file = "databases 1000\nproto-max-bulk-len 1gb\nclient-query-buffer-limit 8gb\n\
                    timeout 2147483647\nhash-max-listpack-entries 2000000\n\
                    hash-max-listpack-value 4gb\nstream-node-max-bytes 2mb";
        let settings = Settings::load(machine(), &sources(file, &[], &[])).expect("valid");
        let capped =
            ["databases 128", "proto-max-bulk-len 512mb", "client-query-buffer-limit 4095mb"];
        assert_eq!(settings.capped(), capped);
        assert_eq!(settings.get(&[b"databases"]), pairs(&[("databases", "128")]));
        let port = Settings::load(machine(), &sources("port 70000", &[], &[]));
        assert!(port.is_err());
    }

    #[test]
    fn a_threshold_beyond_its_range_is_kept_and_acts_as_the_limit() {
        let settings = Settings::load(machine(), &sources("", &[], &[])).expect("valid");
        for (name, value) in [
            ("hash-max-listpack-entries", "9223372036854775807"),
            ("hash-max-listpack-value", "4294967296"),
            ("list-max-listpack-size", "-6"),
            ("timeout", "2147483647"),
        ] {
            settings.set(&[(name, value)]).expect("Redis accepts it");
            assert_eq!(settings.get(&[name.as_bytes()]), pairs(&[(name, value)]));
        }
        assert!(settings.set(&[("timeout", "-1")]).is_err());
        let values = settings.values();
        assert_eq!(values.integer(Id::HashMaxListpackEntries), 1_000_000);
        assert_eq!(values.bytes(Id::HashMaxListpackValue), 1 << 20);
        assert_eq!(values.integer(Id::ListMaxListpackSize), -5);
    }

    #[test]
    fn mistakes_are_reported_in_one_line() {
        for (file, variables, arguments, expected) in [
            (
                "port = 1\nmaxmemry = 1",
                &[][..],
                &[][..],
                "unknown setting 'maxmemry' (r.toml, line 2); did you mean 'maxmemory'?",
            ),
            (
                "port = 1\n\nmaxmemory = \"lots\"",
                &[],
                &[],
                "bad value 'lots' for maxmemory (r.toml, line 3): argument must be a memory or percent value; write it like 100mb, 1gb or 80%",
            ),
            (
                "",
                &[],
                &[("script-memory-limit", "1xb")],
                "bad value '1xb' for script-memory-limit (command line, --script-memory-limit): \
                 argument must be a memory value; write it like 64kb, 100mb or 1gb",
            ),
            ("port = 1\nport", &[], &[], "r.toml, line 2: "),
            ("[section]\nport = 1", &[], &[], "unknown setting 'section' (r.toml, line 1)"),
            (
                "",
                &[("RINGLANE_LANES", "0")],
                &[],
                "bad value '0' for lanes (variable RINGLANE_LANES): argument must be between 1 and 256 inclusive",
            ),
            (
                "",
                &[],
                &[("port", "http")],
                "bad value 'http' for port (command line, --port): argument couldn't be parsed into an integer",
            ),
        ] {
            let error = Settings::load(machine(), &sources(file, variables, arguments))
                .expect_err("refused")
                .to_string();
            assert!(error.starts_with(expected), "{error:?} against {expected:?}");
            assert!(!error.contains('\n'), "{error:?}");
        }
    }

    #[test]
    fn variables_of_others_are_told_apart() {
        let variables = [
            ("PATH", "/bin"),
            ("RINGLANE_PORT", "tcp://10.0.0.1:6379"),
            ("RINGLANE_SERVICE_HOST", "10.0.0.1"),
            ("RINGLANE_MAXMEMRY", "1"),
        ];
        let sources = sources("", &variables, &[]);
        assert_eq!(sources.unknown_variables(), ["RINGLANE_MAXMEMRY"]);
        let settings = Settings::load(machine(), &sources).expect("the link is passed over");
        assert_eq!(settings.start().port, 6379);
    }
}
