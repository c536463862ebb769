//! This module writes the reply to CLASS REFUSED. Each lane of the cluster that is a primary contributes its oldest
//! refused writes as a bulk string.
//!
//! ```text
//! part:  | format version 1 | count that was asked for 2 | entries |
//! entry: | key | length of the whole value 8 | the refused write, with the beginning of its value |
//! ```

use ringlane_base::wire::{Malformed, Reader, Wire, bytes_of};
use ringlane_command::merge::MISFIT;
use ringlane_command::{CommandError, Reply};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_resp::Value;
use ringlane_session::reply::RespReply;
use ringlane_store::Refused;

const FORMAT_VERSION: u8 = 1;

/// The bytes of a value that are shown.
const VALUE_BYTES_MAX: usize = 1024;

/// A lane adds no entry to a part of this size.
const PART_BYTES_MAX: usize = 2 << 20;

type Entry<'a> = (&'a [u8], (u64, Refused<'a>));

/// One lane's entries.
pub struct Part {
    bytes: Vec<u8>,
    left: u16,
}

impl Part {
    pub fn new(count: u16) -> Self {
        Self { bytes: bytes_of(&(FORMAT_VERSION, count)), left: count }
    }

    pub fn is_full(&self) -> bool {
        self.left == 0 || self.bytes.len() >= PART_BYTES_MAX
    }

    pub fn add(&mut self, key: &[u8], mut refused: Refused<'_>) {
        let value_bytes = refused.write.value.map_or(0, <[u8]>::len);
        refused.write.value = refused.write.value.map(|it| &it[..value_bytes.min(VALUE_BYTES_MAX)]);
        (key, (value_bytes as u64, refused)).write(&mut self.bytes);
        self.left -= 1;
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// Writes the oldest entries of all parts.
pub fn write(
    replies: &ReplyBuffer,
    parts: impl Iterator<Item = Stretch>,
    reply: &mut RespReply<'_>,
) {
    let parts: Vec<_> = match parts.map(|part| unwrap_part(replies, part)).collect() {
        Ok(parts) => parts,
        Err(error) => return reply.error_line(&error),
    };
    let (mut entries, mut count) = (Vec::new(), 0);
    for part in &parts {
        let Ok(wanted) = read_part(part, &mut entries) else { return reply.error_line(&MISFIT) };
        count = wanted;
    }
    entries.sort_unstable_by_key(|(key, (_, refused))| (refused.at, *key));
    entries.truncate(count.into());
    reply.array(entries.len());
    for entry in entries {
        write_entry(entry, reply);
    }
}

/// The content of a lane's bulk string, or its error.
pub(super) fn unwrap_part(replies: &ReplyBuffer, part: Stretch) -> Result<Vec<u8>, CommandError> {
    let mut encoded = Vec::new();
    replies.copy_stretch(part, &mut encoded);
    match Value::parse(&encoded) {
        Ok(Some((Value::Bulk(bytes), _))) => Ok(bytes),
        Ok(Some((Value::Error(text), _))) => {
            Err(CommandError::Text(String::from_utf8_lossy(&text).replace(['\r', '\n'], " ")))
        }
        Ok(_) | Err(_) => Err(MISFIT),
    }
}

/// Returns the count that was asked for.
fn read_part<'a>(part: &'a [u8], entries: &mut Vec<Entry<'a>>) -> Result<u16, Malformed> {
    let mut from = Reader::new(part);
    let (version, count): (u8, u16) = Wire::read(&mut from)?;
    if version != FORMAT_VERSION {
        return Err(Malformed::OtherFormatVersion(version));
    }
    while !from.is_empty() {
        entries.push(Wire::read(&mut from)?);
    }
    Ok(count)
}

fn write_entry((key, (value_bytes, refused)): Entry<'_>, reply: &mut RespReply<'_>) {
    let Refused { at, reason, write } = refused;
    reply.map(7);
    let version = write.stamp.to_string();
    for word in [b"key", key, b"origin", write.origin.as_bytes(), b"version", version.as_bytes()] {
        reply.bulk(word);
    }
    reply.bulk(b"refused_at");
    reply.integer(i64::try_from(at.0).unwrap_or(i64::MAX));
    reply.bulk(b"reason");
    reply.bulk(reason.as_bytes());
    reply.bulk(b"value");
    match write.value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    }
    reply.bulk(b"value_bytes");
    reply.integer(i64::try_from(value_bytes).unwrap_or(i64::MAX));
}

#[cfg(test)]
mod tests {
    use ringlane_base::Millis;
    use ringlane_store::{Stamp, Undelivered};

    use super::*;

    const REFUSED: Refused<'_> = Refused {
        at: Millis(7),
        reason: "no",
        write: Undelivered { stamp: Stamp(9), prefix_bytes: 1, origin: "db", value: Some(b"v") },
    };

    #[test]
    fn format_version_1_opens_and_nothing_else() {
        let mut sample = b"\x01\x05\0\x01k\x01\0\0\0\0\0\0\0\x01\x07\0\0\0\0\0\0\0\x02no\
            \x01\x09\0\0\0\0\0\0\0\x01\0\x02db\x01\x01v"
            .to_vec();
        let (mut part, mut entries) = (Part::new(5), Vec::new());
        part.add(b"k", REFUSED);
        assert_eq!(part.bytes(), sample);
        assert_eq!(read_part(&sample, &mut entries), Ok(5));
        assert_eq!(entries, [(&b"k"[..], (1, REFUSED))]);
        sample[0] = 2;
        assert!(read_part(&sample, &mut Vec::new()).is_err());
    }

    #[test]
    fn long_keys_fill_a_part_early() {
        let mut part = Part::new(5);
        part.add(&vec![b'k'; PART_BYTES_MAX], REFUSED);
        assert!(part.is_full());
    }
}
