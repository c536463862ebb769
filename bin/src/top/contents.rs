//! This module reads the reply of PATTERNS, which says what the cache holds.

use std::collections::HashMap;

use ringlane_client::{Error, bytes, elements, number};
use ringlane_resp::Value;

/// The key patterns and the largest keys, both by size in descending order.
#[derive(Default)]
pub struct Contents {
    pub patterns: Vec<Pattern>,
    pub largest_keys: Vec<LargeKey>,
}

pub struct Pattern {
    pub database: u32,
    pub glob: String,
    pub keys: f64,
    pub bytes: f64,
    pub hits: f64,
    pub misses: f64,
    pub evictions: f64,
    pub keys_without_expiry: f64,
}

pub struct LargeKey {
    pub database: u32,
    pub name: String,
    pub kind: String,
    pub bytes: f64,
}

impl Contents {
    pub fn read(reply: Value) -> Result<Self, Error> {
        let mut fields = Fields::read(reply)?;
        let patterns = elements(fields.take("patterns")?)?.into_iter().map(pattern);
        let largest_keys = elements(fields.take("largest-keys")?)?.into_iter().map(large_key);
        Ok(Self {
            patterns: patterns.collect::<Result<_, _>>()?,
            largest_keys: largest_keys.collect::<Result<_, _>>()?,
        })
    }
}

fn pattern(map: Value) -> Result<Pattern, Error> {
    let mut fields = Fields::read(map)?;
    Ok(Pattern {
        database: number(fields.take("database")?)?,
        glob: escaped(&bytes(fields.take("pattern")?)?),
        keys: number(fields.take("keys")?)?,
        bytes: number(fields.take("bytes")?)?,
        hits: number(fields.take("hits")?)?,
        misses: number(fields.take("misses")?)?,
        evictions: number(fields.take("evictions")?)?,
        keys_without_expiry: number(fields.take("keys-without-expiry")?)?,
    })
}

fn large_key(map: Value) -> Result<LargeKey, Error> {
    let mut fields = Fields::read(map)?;
    Ok(LargeKey {
        database: number(fields.take("database")?)?,
        name: escaped(&bytes(fields.take("key")?)?),
        kind: escaped(&bytes(fields.take("type")?)?),
        bytes: number(fields.take("bytes")?)?,
    })
}

/// Writes a name as redis-cli does, unless it is plain text.
fn escaped(name: &[u8]) -> String {
    match std::str::from_utf8(name) {
        Ok(text) if !text.is_empty() && !text.contains(char::is_control) => text.to_owned(),
        Ok(_) | Err(_) => format!("\"{}\"", name.escape_ascii()),
    }
}

/// A map, which RESP2 sends as an array of names and values.
struct Fields(HashMap<Vec<u8>, Value>);

impl Fields {
    fn read(map: Value) -> Result<Self, Error> {
        let mut values = elements(map)?.into_iter();
        let mut fields = HashMap::new();
        while let (Some(name), Some(value)) = (values.next(), values.next()) {
            fields.insert(bytes(name)?, value);
        }
        Ok(Self(fields))
    }

    fn take(&mut self, name: &str) -> Result<Value, Error> {
        self.0.remove(name.as_bytes()).ok_or(Error::Unexpected)
    }
}
