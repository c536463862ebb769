//! This module keeps a stream away from a server that would accept it, and then crash when it is read.
//!
//! Each entry of a listpack is followed by its length. For three lengths, Redis 8.8 and Valkey 9.1 use one byte less than
//! their predecessors and Ringlane do (redis/redis#15151, valkey-io/valkey#3601).

use ringlane_client::{Connection, Error, Pipeline, bytes, elements};

use super::payload::length;
use super::topology::Partition;

pub const REFUSAL: &str = "the key is a stream with a value of 16,378, 2,097,146 or 268,435,450 bytes, on which the target \
    could crash; delete that entry, or add --skip-unsupported to leave such keys out";

const STREAM_TYPES: [u8; 3] = [15, 19, 21];
const VALUE_BYTES: [u32; 3] = [16_378, 2_097_146, 268_435_450];
/// It begins an entry with a long string, and is followed by four bytes of length.
const LONG_STRING: u8 = 0xF0;
const COMPRESSED: u8 = 0xC3;

/// Whether an uncompressed payload is a stream with such a value in the old format.
pub fn is_affected(payload: &[u8]) -> bool {
    let is_such_entry = |(at, head): (usize, &[u8])| {
        let is_such = |bytes: &u32| {
            let after = payload.get(at + head.len() + *bytes as usize..).unwrap_or_default();
            head[1..] == bytes.to_le_bytes() && after.starts_with(&[0, 0xFF, 0xFF])
        };
        head[0] == LONG_STRING && VALUE_BYTES.iter().any(is_such)
    };
    payload.first().is_some_and(|it| STREAM_TYPES.contains(it))
        && payload.windows(5).enumerate().any(is_such_entry)
}

/// Has a server build such a stream itself, because its version does not show whether the change was backported. The stream
/// exists only within a transaction.
pub fn has_old_format(
    server: &mut Connection,
    partition: Option<&Partition>,
) -> Result<bool, Error> {
    let mut names = (0..u32::MAX).map(|number| format!("ringlane:import:{number}").into_bytes());
    let key = names.find(|key| partition.is_none_or(|it| it.has_key(key))).unwrap_or_default();
    let mut listpack_bytes = |value_bytes: u32| {
        let mut commands = Pipeline::default();
        commands.push(&[b"MULTI"]);
        commands.push(&[b"XADD", &key, b"1-1", b"f", &vec![b'v'; value_bytes as usize]]);
        commands.push(&[b"DUMP", &key]);
        commands.push(&[b"UNLINK", &key]);
        commands.push(&[b"EXEC"]);
        let replies = server.call_all(&commands)?.pop().and_then(|it| elements(it).ok());
        let payload = replies.and_then(|it| bytes(it.into_iter().nth(1)?).ok());
        Ok::<_, Error>(payload.and_then(|it| first_listpack_bytes(&it)))
    };
    let sizes = listpack_bytes(VALUE_BYTES[0] - 1)?.zip(listpack_bytes(VALUE_BYTES[0])?);
    Ok(sizes.is_some_and(|(shorter, longer)| longer.checked_sub(shorter) == Some(2)))
}

/// The payload begins with its type, the count of listpacks, and the first id as a string of 16 bytes.
fn first_listpack_bytes(payload: &[u8]) -> Option<u64> {
    let mut rest = payload.get(3 + 16..)?;
    if let Some(lengths) = rest.strip_prefix(&[COMPRESSED]) {
        rest = lengths;
        length(&mut rest)?;
    }
    length(&mut rest)
}
