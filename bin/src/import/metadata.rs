//! This module carries a key's tags, flags, sliding expiry and versioning from one Ringlane to another. DUMP has Redis's
//! format, which has no room for them, so they are read with META and written as options of RESTORE.

use ringlane_client::{Connection, Error, bytes, elements, number};
use ringlane_resp::Value;
use ringlane_store::Metadata;

/// Whether a server has META, and with it the options of RESTORE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Support {
    Yes,
    No,
    /// It refuses META for now with this error, as a cluster does during an upgrade.
    NotYet(String),
}

impl Support {
    pub fn of(server: &mut Connection) -> Result<Self, Error> {
        match server.info("server") {
            Ok(info) if info.contains("ringlane_version:") => {}
            // A proxy may disconnect a client that sends an unknown command.
            Ok(_) | Err(Error::Refused(_) | Error::Unexpected) => return Ok(Self::No),
            Err(error) => return Err(error),
        }
        // The key does not have to exist.
        match server.call(&[b"META", b"ringlane:import"]) {
            Ok(_) => Ok(Self::Yes),
            Err(error) => match error.code() {
                Some("ERR") => Ok(Self::No),
                Some("TRYAGAIN") => Ok(Self::NotYet(error.to_string())),
                Some(_) | None => Err(error),
            },
        }
    }
}

/// Converts a reply of META to options of RESTORE. `expires` says whether the key will be restored with a TTL.
pub fn restore_options(meta: Value, expires: bool) -> Result<Vec<Vec<u8>>, Error> {
    let (mut sliding_ms, mut is_versioned, mut tags) = (0_i64, false, Vec::new());
    let flags = flags(&meta);
    let mut fields = elements(meta)?.into_iter();
    while let (Some(name), Some(value)) = (fields.next(), fields.next()) {
        if matches!(value, Value::Null | Value::NullArray) {
            continue;
        }
        match &bytes(name)?[..] {
            b"sliding" => sliding_ms = number(value)?,
            b"version" => is_versioned = true,
            b"tags" => tags = elements(value)?.into_iter().map(bytes).collect::<Result<_, _>>()?,
            _ => {}
        }
    }
    // The target assigns its own classes.
    tags.retain(|tag| !tag.starts_with(b"class:"));
    Ok(options(if expires { sliding_ms } else { 0 }, is_versioned, flags, tags))
}

/// Finds the flags in a reply of META, which leaves out flags of 0.
pub fn flags(meta: &Value) -> u32 {
    let Value::Array(fields) = meta else { return 0 };
    let found = fields.chunks(2).find_map(|field| match field {
        [Value::Bulk(name), Value::Integer(flags)] if name[..] == *b"flags" => Some(*flags),
        _ => None,
    });
    found.and_then(|flags| flags.try_into().ok()).unwrap_or(0)
}

/// A sliding expiry.
pub struct Sliding {
    pub span_ms: i64,
    pub left_ms: i64,
}

/// Finds the sliding expiry in a reply of META, which is null for a key that is missing.
pub fn sliding(meta: Value) -> Result<Option<Sliding>, Error> {
    let Value::Array(fields) = meta else { return Ok(None) };
    let (mut span_ms, mut left_ms) = (None, None);
    let mut fields = fields.into_iter();
    while let (Some(name), Some(value)) = (fields.next(), fields.next()) {
        match (&bytes(name)?[..], value) {
            (b"sliding", Value::Integer(ms)) => span_ms = Some(ms),
            (b"ttl", Value::Integer(ms)) => left_ms = Some(ms),
            _ => {}
        }
    }
    Ok(span_ms.zip(left_ms).map(|(span_ms, left_ms)| Sliding { span_ms, left_ms }))
}

/// Whether these options of RESTORE make an expiry slide.
pub fn slides(options: &[Vec<u8>]) -> bool {
    options.first().is_some_and(|option| option == b"SLIDING")
}

/// Converts the metadata that an RDB file holds to options of RESTORE.
pub fn options_of(metadata: &Metadata, expires: bool) -> Vec<Vec<u8>> {
    let sliding_ms = metadata.attributes.sliding_ms.filter(|_| expires).unwrap_or(0);
    options(
        sliding_ms.into(),
        metadata.stamp.is_some(),
        metadata.attributes.flags,
        metadata.tags().map(<[u8]>::to_vec).collect(),
    )
}

fn options(sliding_ms: i64, is_versioned: bool, flags: u32, tags: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut options: Vec<Vec<u8>> = Vec::new();
    if sliding_ms > 0 {
        options.extend(["SLIDING".into(), sliding_ms.to_string().into()]);
    }
    if is_versioned {
        options.push("VERSIONED".into());
    }
    if flags != 0 {
        options.extend(["FLAGS".into(), flags.to_string().into()]);
    }
    if !tags.is_empty() {
        options.extend(["TAGS".into(), tags.len().to_string().into()]);
        options.extend(tags);
    }
    options
}
