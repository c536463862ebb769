//! Defines the type codes of Redis's serialisation format. The code precedes a value and gives its type and
//! encoding. The source is the `RDB_TYPE_*` constants in <https://github.com/redis/redis/blob/unstable/src/rdb.h>.

use ringlane_store::TypeName;

use super::VERSION_VALKEY;

/// Selects whether expiring hash fields use Redis's or Valkey's encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Flavour {
    #[default]
    Redis,
    Valkey,
}

pub const TEXT: u8 = 0;
pub const LIST: u8 = 1;
pub const SET: u8 = 2;
/// A sorted set whose scores are encoded as strings.
pub const SORTED_TEXT_SCORES: u8 = 3;
pub const HASH: u8 = 4;
pub const SORTED: u8 = 5;
/// A module's value as the release candidates of Redis 4.0 wrote it. Only the module can find its end.
pub const MODULE_EARLY: u8 = 6;
pub const MODULE: u8 = 7;

pub const HASH_ZIPMAP: u8 = 9;
pub const LIST_ZIPLIST: u8 = 10;
pub const SET_INTSET: u8 = 11;
pub const SORTED_ZIPLIST: u8 = 12;
pub const HASH_ZIPLIST: u8 = 13;
/// A list of ziplists.
pub const LIST_ZIPLISTS: u8 = 14;
pub const STREAM_5: u8 = 15;
pub const HASH_LISTPACK: u8 = 16;
pub const SORTED_LISTPACK: u8 = 17;
/// A list whose nodes are listpacks or single long elements.
pub const LIST_LISTPACKS: u8 = 18;
pub const STREAM_7_0: u8 = 19;
pub const SET_LISTPACK: u8 = 20;
pub const STREAM_7_2: u8 = 21;
/// A hash with field expiries, from prereleases of Redis 7.4. Valkey 9 uses the same code for its own encoding.
pub const HASH_EXPIRY_EARLY: u8 = 22;
pub const HASH_LISTPACK_EXPIRY_EARLY: u8 = 23;
/// A hash whose field expiries are relative to the earliest one.
pub const HASH_EXPIRY: u8 = 24;
pub const HASH_LISTPACK_EXPIRY: u8 = 25;
pub const STREAM_8_6: u8 = 26;
pub const STREAM_8_8: u8 = 27;
pub const ARRAY: u8 = 28;

/// The type codes of all stream encodings.
pub const STREAMS: [u8; 5] = [STREAM_5, STREAM_7_0, STREAM_7_2, STREAM_8_6, STREAM_8_8];

/// Whether Ringlane supports this type code of this RDB version.
#[inline]
pub fn is_supported(code: u8, version: u16) -> bool {
    let last = if version == VERSION_VALKEY { HASH_EXPIRY_EARLY } else { STREAM_8_8 };
    code <= SORTED || (HASH_ZIPMAP..=last).contains(&code)
}

/// Names a type that Ringlane lacks.
pub fn unsupported_name(code: u8) -> String {
    match code {
        ARRAY => "array".to_owned(),
        MODULE | MODULE_EARLY => "module".to_owned(),
        _ => code.to_string(),
    }
}

/// The type of a value with a supported code.
#[inline]
pub fn type_name(code: u8) -> TypeName {
    match code {
        TEXT => TypeName::String,
        LIST | LIST_ZIPLIST | LIST_ZIPLISTS | LIST_LISTPACKS => TypeName::List,
        SET | SET_INTSET | SET_LISTPACK => TypeName::Set,
        SORTED_TEXT_SCORES | SORTED | SORTED_ZIPLIST | SORTED_LISTPACK => TypeName::SortedSet,
        _ if STREAMS.contains(&code) => TypeName::Stream,
        _ => TypeName::Hash,
    }
}
