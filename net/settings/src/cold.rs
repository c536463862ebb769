//! Provides the settings of cold storage, and the switch with which tests compress or spill every string.

use std::path::PathBuf;

use crate::settings::Values;
use crate::table::Id;

/// The size of a lane's cold file if the test switch needs one and `cold-size` is not set.
const TEST_FILE_BYTES: u64 = 1 << 30;

/// Where cold values are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdSettings {
    /// The size of the cold files of all lanes together.
    pub bytes: u64,
    pub directory: PathBuf,
}

impl ColdSettings {
    pub(crate) fn of(values: &Values) -> Option<Self> {
        let bytes = match values.bytes(Id::ColdSize) {
            0 if values.test_switch.cold => TEST_FILE_BYTES * values.integer(Id::Lanes) as u64,
            0 => return None,
            bytes => bytes,
        };
        let directory = values.path(Id::ColdDir).unwrap_or_else(|| values.text(Id::Dir).into());
        let directory = if directory.as_os_str().is_empty() { ".".into() } else { directory };
        Some(Self { bytes, directory })
    }
}

/// The test switch. It applies mechanisms where the server would not choose them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TestValues {
    /// Strings are compressed without a class, even if that saves nothing.
    pub compressed: bool,
    /// Strings are spilled after each command.
    pub cold: bool,
    /// Lanes take guest turns at any load, and connections are not consolidated.
    pub guests: bool,
}

impl TestValues {
    /// The environment variable that sets the switch.
    pub const VARIABLE: &str = "RINGLANE_TEST_VALUES";

    /// Reads a comma-separated list of the fields' names.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut switch = Self::default();
        for word in text.split_terminator(',') {
            match word {
                "compressed" => switch.compressed = true,
                "cold" => switch.cold = true,
                "guests" => switch.guests = true,
                _ => return None,
            }
        }
        Some(switch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Machine, Settings, SourceError, Sources, StartSettings};

    fn start(file: &str, switch: &str) -> Result<StartSettings, SourceError> {
        let machine = Machine { cores: vec![0, 1], cpus: 2, memory_bytes: 1000 };
        let variables = vec![(TestValues::VARIABLE.to_owned(), switch.to_owned())];
        let sources = Sources { file: file.into(), variables, ..Sources::default() };
        Ok(Settings::load(machine, &sources)?.start())
    }

    #[test]
    fn the_directory_is_relative_to_dir() {
        for (lines, expected) in [
            ("", "."),
            ("cold-dir .", "."),
            ("dir /data", "/data"),
            ("dir /data\ncold-dir ssd", "/data/ssd"),
            ("dir /data\ncold-dir /ssd", "/ssd"),
        ] {
            assert_eq!(start(lines, "").unwrap().cold, None);
            let cold = start(&format!("cold-size 1gb\n{lines}"), "").unwrap().cold;
            assert_eq!(cold, Some(ColdSettings { bytes: 1 << 30, directory: expected.into() }));
        }
    }

    #[test]
    fn the_test_switch_needs_no_setting() {
        let both = start("lanes 3", "compressed,cold").unwrap();
        assert_eq!(both.test_values, TestValues { compressed: true, cold: true, guests: false });
        assert_eq!(both.cold.unwrap().bytes, 3 * TEST_FILE_BYTES);
        assert_eq!(start("", "compressed").unwrap().cold, None);
        assert!(start("", "warm").unwrap_err().to_string().contains(TestValues::VARIABLE));
    }
}
