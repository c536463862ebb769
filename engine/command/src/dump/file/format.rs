//! Defines the opcodes of an RDB file, and the AUX fields that hold Ringlane's own data. Other servers ignore these
//! fields, and log them only at the level `debug`.

use ringlane_base::wire::{Malformed, Reader, Wire, read_whole};
use ringlane_store::{Attributes, Effect, KeyState, Stamp};

pub use crate::dump::rdb_type::Flavour;
use crate::dump::write::string;

/// The length of the signature with the version.
pub const HEAD_BYTES: usize = 9;

pub mod opcode {
    /// In Redis, the metadata that modules attach to the next key. In Valkey, a slot migration in progress.
    pub const KEY_META_OR_SLOT_IMPORT: u8 = 243;
    pub const SLOT_INFO: u8 = 244;
    pub const FUNCTION: u8 = 245;
    /// A library as the release candidates of Redis 7.0 wrote it.
    pub const FUNCTION_EARLY: u8 = 246;
    pub const MODULE_AUX: u8 = 247;
    pub const IDLE: u8 = 248;
    pub const FREQ: u8 = 249;
    pub const AUX: u8 = 250;
    pub const RESIZE_DATABASE: u8 = 251;
    pub const EXPIRY_MS: u8 = 252;
    pub const EXPIRY_SECONDS: u8 = 253;
    pub const SELECT_DATABASE: u8 = 254;
    pub const END: u8 = 255;
}

/// The names of AUX fields. A field whose encoding changes gets another name.
pub mod aux {
    /// The version of Ringlane that wrote the file. FREQ then holds eviction bits.
    pub const RINGLANE_VERSION: &[u8] = b"ringlane-ver";
    pub const VALKEY_VERSION: &[u8] = b"valkey-ver";
    /// `valkey` or `redis`: whose encoding of expiring hash fields the writer uses. A file without such fields would
    /// not show that otherwise.
    pub const FLAVOUR: &[u8] = b"ringlane-flavour";
    /// The result of `Classes::encode`. It precedes all keys.
    pub const CLASSES: &[u8] = b"ringlane-classes";
    /// The greatest stamp that was issued, in decimal digits. It follows all keys.
    pub const CLOCK: &[u8] = b"ringlane-clock";
    /// The `MetadataFields` of the next key.
    pub const METADATA: &[u8] = b"rl-meta";
    /// Used instead of `METADATA` for a key with memcached flags, because Ringlane 0.2.0 cannot decode such metadata.
    pub const METADATA_WITH_FLAGS: &[u8] = b"rl-meta2";
    /// Effects that restore version vectors, tombstones, summaries and counters. Those of a shard precede its keys.
    pub const REGIONS: &[u8] = b"rl-regions";
}

pub fn write_aux(name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.push(opcode::AUX);
    string(name, out);
    string(value, out);
}

/// The stamp, the attributes and the tags of a key.
pub type MetadataFields<'a> = (Option<Stamp>, (Attributes, &'a [u8]));

pub fn read_metadata(encoded: &[u8]) -> Result<MetadataFields<'_>, Malformed> {
    read_whole(encoded)
}

/// Checks that an `aux::REGIONS` field holds only valid effects on the state of regions, and none that changes a key.
pub fn check_region_effects(encoded: &[u8]) -> Result<(), Malformed> {
    let mut from = Reader::new(encoded);
    while !from.is_empty() {
        let effect = Effect::read(&mut from)?;
        if !matches!(
            effect,
            Effect::Record { .. } | Effect::Progress { .. } | Effect::Summary { .. }
        ) {
            return Err(Malformed::Meaningless);
        }
        ringlane_store::regions::check_effect(&effect)?;
    }
    Ok(())
}

/// The offset added to the eviction bits to get FREQ, so that an unused key has 5, like a new key in Redis.
pub const FREQ_OFFSET: u8 = 1;

/// Estimates eviction bits from Redis's logarithmic LFU counter, which is about 10 after 100 uses and 18 after 1,000.
pub fn bits_of_frequency(frequency: u8) -> u8 {
    KeyState::eviction_bits_of([5, 6, 10, 18].partition_point(|least| frequency >= *least) as u8)
}

pub fn bits_of_idle(seconds: u64) -> u8 {
    KeyState::eviction_bits_of([86_400, 3600, 600, 60].partition_point(|most| seconds < *most) as u8)
}
