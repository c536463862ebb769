//! This crate has the table of all settings and their current values. It reads no socket, clock or environment
//! itself: the machine's resources, the command line, the variables and the file's contents are arguments.
//!
//! ```text
//! table ──▶ defaults ◀ file ◀ standard input ◀ RINGLANE_* ◀ command line    (each overrides the one before)
//!                 │
//!             Settings ──▶ CONFIG GET / SET / REWRITE, docs/settings.md, --help
//!                 └──────▶ Arc<LiveSettings> + version: what a lane reads in its turns
//! ```

mod catalog;
mod ceilings;
mod cold;
mod conf;
mod defaults;
mod definitions;
mod file;
mod inert;
mod kind;
mod live;
mod origin;
mod persistence;
mod reference;
mod regions;
mod renames;
mod section;
mod settings;
mod sources;
mod table;
mod tls;
mod toml;
mod units;
mod users;
mod web_address;

pub use catalog::Catalog;
pub use cold::{ColdSettings, TestValues};
pub use conf::{INCLUDE, byte_words, words};
pub use defaults::Defaults;
pub use file::RewriteError;
pub use inert::INERT;
pub use kind::{BindAddress, BufferLimit, BufferLimits, Invalid, Kind, Value, format_cores};
pub use live::{
    Advertise, AlertSettings, Bound, ClusterSettings, HttpPort, HttpSettings, Io, LiveSettings,
    LogLevel, Secret, SentinelSettings, StartSettings, UnixSocket,
};
pub use origin::{ORIGINS_MAX, OriginKind, OriginSettings};
pub use persistence::{DamagedFiles, Fsync, RdbFlavour};
pub use reference::reference;
pub use regions::definition::RegionCredentials;
pub use regions::{REGIONS_MAX, RegionAddress, RegionLink, Regions};
pub use renames::{Rename, RenameRules};
pub use settings::{SetError, Settings};
pub use sources::{Origin, SourceError, Sources, VARIABLE_PREFIX, nearest, variable};
pub use table::{
    ALIASES, Group, Id, Machine, Preset, READS_LAG_MS_MAX, ROWS, Row, When, all_rows, names_of,
    row_named,
};
pub use units::parse_bytes;
pub use users::{RECEIPTS, with_declared};
pub use web_address::WebAddress;
