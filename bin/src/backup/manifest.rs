//! This module defines the manifest of a backup, which docs/disk-formats.md describes. It touches no file.

use ringlane_base::{SHARD_COUNT, ShardSet};
use ringlane_disk::snapshot::{format_shards, parse_shards};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A backup is complete once it has this file.
pub const NAME: &str = "backup.json";
/// The name of the manifest from the start of a backup until its end.
pub const INCOMPLETE_NAME: &str = "backup.incomplete";
/// This is enough for a file for each shard.
pub const BYTES_MAX: u64 = 1 << 20;
const VERSION: u64 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    version: u64,
    /// The address that was given, without its login.
    source: String,
    /// The Unix time in seconds at which the backup began.
    began_at: u64,
    /// Functions and classes are restored from the last one, which is among the newest.
    files: Vec<Part>,
}

/// One RDB file of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub struct Part {
    pub name: String,
    pub bytes: u64,
    pub sha256: String,
    /// The number of keys in `shards`.
    pub keys: u64,
    /// The shards that are restored from this file. It may hold further ones.
    #[serde(serialize_with = "write_shards", deserialize_with = "read_shards")]
    pub shards: ShardSet,
}

/// The only field that later versions are sure to have.
#[derive(Deserialize)]
struct Head {
    version: u64,
}

impl Manifest {
    pub fn new(source: String, began_at: u64, files: Vec<Part>) -> Self {
        let manifest = Self { version: VERSION, source, began_at, files };
        assert_eq!(manifest.check(), Ok(()));
        manifest
    }

    /// # Errors
    /// Returns the rest of a sentence that begins with the file's path.
    pub fn decode(text: &[u8]) -> Result<Self, String> {
        if text.len() as u64 > BYTES_MAX {
            return Err("is damaged: it is larger than 1 MiB".to_owned());
        }
        // Editors on Windows add a byte-order mark.
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let damaged = |error: serde_json::Error| format!("is damaged: {error}");
        let Head { version } = serde_json::from_slice(text).map_err(damaged)?;
        if version > VERSION {
            return Err(format!(
                "has version {version}, and this release reads only version {VERSION}; restore it with a newer release"
            ));
        }
        let manifest: Self = serde_json::from_slice(text).map_err(damaged)?;
        manifest.check().map_err(|fault| format!("is damaged: {fault}"))?;
        Ok(manifest)
    }

    pub fn encode(&self) -> String {
        serde_json::to_string_pretty(self).expect("a manifest can be serialised") + "\n"
    }

    pub fn files(&self) -> &[Part] {
        &self.files
    }

    /// The name of the file, if there is only one.
    pub fn only_name_mut(&mut self) -> Option<&mut String> {
        if let [only] = &mut self.files[..] { Some(&mut only.name) } else { None }
    }

    fn check(&self) -> Result<(), String> {
        if self.version != VERSION {
            return Err(format!("there is no version {}", self.version));
        }
        let mut listed = ShardSet::default();
        for Part { name, shards, .. } in &self.files {
            if name.is_empty() || name.contains('/') {
                return Err(format!(
                    "'{}' is not the name of a file beside it",
                    name.escape_debug()
                ));
            }
            if let Some(shard) = (listed & *shards).iter().next() {
                return Err(format!("it lists shard {} twice", shard.number()));
            }
            listed = listed | *shards;
        }
        if listed != ShardSet::ALL {
            return Err(format!("it lists only {} of {SHARD_COUNT} shards", listed.len()));
        }
        Ok(())
    }
}

fn write_shards<S: Serializer>(shards: &ShardSet, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format_shards(*shards))
}

fn read_shards<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ShardSet, D::Error> {
    parse_shards(&String::deserialize(deserializer)?)
        .ok_or_else(|| de::Error::custom("invalid list of shards"))
}
