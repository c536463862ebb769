//! Provides the types of the settings for snapshots, the journal and `replicaof`, and reads them from the values.

use std::path::Path;

use crate::kind::{Invalid, Value, is_host};
use crate::settings::Values;
use crate::table::{Id, ROWS};

/// Why `replicaof` is refused on a node that has `join`.
pub(crate) const REPLICA_IN_CLUSTER: &str = "a cluster node cannot be a replica of another server. \
    Copy that server's keys with `ringlane import --follow --from redis://HOST:PORT` instead";

/// When the journal is synced to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// Before each reply.
    Always,
    EverySecond,
    /// Rarely, and no write waits for it.
    No,
}

impl Fsync {
    pub(crate) fn of(values: &Values) -> Self {
        match values.choice(Id::Appendfsync) {
            "always" => Self::Always,
            "no" => Self::No,
            _ => Self::EverySecond,
        }
    }
}

/// Whose encoding a snapshot uses for hashes with expiring fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RdbFlavour {
    /// No source was followed, so it is that of the file that was loaded, and otherwise Redis's.
    Auto,
    Redis,
    Valkey,
}

impl RdbFlavour {
    pub(crate) fn of(values: &Values) -> Self {
        let named = |id| match values.choice(id) {
            "redis" => Some(Self::Redis),
            "valkey" => Some(Self::Valkey),
            _ => None,
        };
        named(Id::RdbFlavour).or(named(Id::ImportFlavour)).unwrap_or(Self::Auto)
    }
}

/// What the server does at startup with a file that it cannot load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedFiles {
    /// `Stop` for the journal of a standalone server, and `SetAside` for any other file.
    Auto,
    /// It renames the file and starts empty.
    SetAside,
    /// It refuses to start.
    Stop,
}

impl DamagedFiles {
    pub(crate) fn of(values: &Values) -> Self {
        match values.choice(Id::DamagedFiles) {
            "set-aside" => Self::SetAside,
            "stop" => Self::Stop,
            _ => Self::Auto,
        }
    }
}

/// The pairs of seconds and changes in `save`.
pub(crate) fn save_points(values: &Values) -> Vec<(u64, u64)> {
    let numbers: Vec<u64> = values.text(Id::Save).split(' ').flat_map(str::parse).collect();
    numbers.as_chunks().0.iter().map(|&[seconds, changes]| (seconds, changes)).collect()
}

/// The name of a file in `dir`. These settings have always accepted any text, so a path stands for its last
/// component, and a text without one stands for the default.
pub(crate) fn file_name(values: &Values, id: Id) -> String {
    let name = Path::new(values.text(id)).file_name().and_then(|name| name.to_str());
    name.unwrap_or(ROWS[id as usize].default.words()).to_owned()
}

/// The host and port in `replicaof`.
pub(crate) fn primary(values: &Values) -> Option<(String, u16)> {
    let (host, port) = values.text(Id::Replicaof).split_once(' ')?;
    Some((host.to_owned(), port.parse().ok()?))
}

pub(crate) fn parse_primary(text: &str) -> Result<Value, Invalid> {
    match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        [] => Ok(Value::Text(String::new())),
        [no, one] if no.eq_ignore_ascii_case("no") && one.eq_ignore_ascii_case("one") => {
            Ok(Value::Text(String::new()))
        }
        [host, port] if is_host(host) && port.parse::<u16>().is_ok() => {
            Ok(Value::Text(format!("{host} {port}")))
        }
        _ => Err(Invalid("argument must be a host and a port, separated by a space".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::{Machine, Settings, SourceError, Sources, all_rows};

    fn load(file: &str, path: Option<PathBuf>) -> Result<Settings, SourceError> {
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 1000 };
        Settings::load(machine, &Sources { path, file: file.into(), ..Sources::default() })
    }

    /// The settings of the next start, after `change` and `CONFIG REWRITE`.
    fn restarted(name: &str, file: &str, change: impl FnOnce(&Settings)) -> Settings {
        let path = std::env::temp_dir().join(format!("ringlane-{name}-{}", std::process::id()));
        std::fs::write(&path, file).unwrap();
        let settings = load(file, Some(path.clone())).unwrap();
        change(&settings);
        settings.rewrite().unwrap();
        let file = std::fs::read_to_string(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        load(&file, None).unwrap()
    }

    #[test]
    fn only_save_lines_give_save_points() {
        for (file, expected) in [
            ("", &[][..]),
            ("port 7", &[]),
            ("save 900 1\nsave 60 0", &[(900, 1), (60, 0)]),
            ("save 900 1\nsave \"\"\nsave +5 02", &[(5, 2)]),
            ("save = [[900, 1], [60, 5]]", &[(900, 1), (60, 5)]),
        ] {
            let live = load(file, None).unwrap().live();
            assert_eq!(live.save_points, expected, "{file}");
            assert!(!live.append_only && !live.stops_writes_on_save_error);
        }
    }

    #[test]
    fn any_file_name_is_accepted_and_stays_in_the_directory() {
        for (text, expected) in [
            ("a b.rdb", "a b.rdb"),
            ("/data/a.rdb", "a.rdb"),
            ("../a.rdb", "a.rdb"),
            ("..", "dump.rdb"),
            ("", "dump.rdb"),
        ] {
            let settings = load(&format!("dbfilename '{text}'"), None).unwrap();
            assert_eq!(settings.start().rdb_file_name, expected);
            assert_eq!(settings.get(&[b"dbfilename"])[0].1, text);
        }
    }

    #[test]
    fn no_client_changes_where_files_are_written() {
        for file in ["port 7\n", "port = 7\n"] {
            for text in ["other", "a\ndir other", "http://a/\ndir other", "a\"\rdir = \"other"] {
                let after = restarted("paths", file, |settings| {
                    for row in all_rows() {
                        // Most settings refuse the text. The rest must write it as one value.
                        let _ = settings.set(&[(row.name, text)]);
                    }
                    let _ = settings.set_replica_of(Some((text.to_owned(), 1)));
                });
                assert_eq!(after.start(), load(file, None).unwrap().start(), "{text:?}");
            }
        }
    }

    #[test]
    fn the_primary_survives_a_rewrite() {
        for file in ["port 7", "slaveof old 1", "replicaof NO ONE", "replicaof = [\"old\", 1]"] {
            for primary in [Some(("::1".to_owned(), 6379)), None] {
                let after = restarted("primary", file, |settings| {
                    let version = settings.version();
                    settings.set_replica_of(primary.clone()).unwrap();
                    assert!(settings.version() > version);
                    assert_eq!(settings.live().replica_of, primary);
                });
                assert_eq!(after.live().replica_of, primary, "{file}");
            }
        }
    }

    #[test]
    fn a_primary_needs_a_host_a_port_and_a_standalone_server() {
        for file in ["replicaof a", "replicaof a:1", "replicaof a 65536", "replicaof a 1 2"] {
            assert!(load(file, None).unwrap_err().to_string().contains("a host and a port"));
        }
        let refused = load("replicaof a 1\njoin b", None).unwrap_err().to_string();
        assert!(refused.contains("line 1") && refused.ends_with(REPLICA_IN_CLUSTER), "{refused}");
        let node = load("replicaof \"\"\njoin b", None).unwrap();
        assert!(node.set_replica_of(Some(("a".to_owned(), 1))).is_err());
        assert_eq!(node.set_replica_of(None), Ok(()));
    }

    #[test]
    fn the_password_of_the_primary_is_not_printed() {
        let settings = load("masterauth hunter2", None).unwrap();
        assert_eq!(settings.live().primary_password.as_deref(), Some("hunter2"));
        assert!(!format!("{settings:?}").contains("hunter2"));
    }
}
