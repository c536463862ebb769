//! This module compresses and decompresses the records of a frame.
//!
//! ```text
//! | length of the records 4 | zstd frame |
//! ```

use ringlane_base::wire::Wire;
use ringlane_codec::{Compressor, Decompressor};

use crate::Cause;

/// The range of the records' size in a compressed frame. The maximum bounds what a few bytes make a reader allocate.
pub const RECORDS_BYTES_MIN: usize = 4 << 10;
pub const RECORDS_BYTES_MAX: usize = 8 << 20;

/// Returns the content of a compressed frame, or `None` if the records are to stay as they are.
pub fn compress_records(records: &[u8], compressor: &mut Compressor) -> Option<Vec<u8>> {
    if !(RECORDS_BYTES_MIN..=RECORDS_BYTES_MAX).contains(&records.len()) {
        return None;
    }
    let mut content = Vec::new();
    (records.len() as u32).write(&mut content);
    compressor.compress(records, &[], &mut content).then_some(content)
}

pub fn decompress_records(
    content: &[u8],
    decompressor: &mut Decompressor,
) -> Result<Vec<u8>, Cause> {
    let (length, compressed) = content.split_first_chunk().ok_or(Cause::BadCompression)?;
    let length = u32::from_le_bytes(*length) as usize;
    if length > RECORDS_BYTES_MAX {
        return Err(Cause::BadCompression);
    }
    let mut records = vec![0; length];
    decompressor.decompress(compressed, &[], &mut records).map_err(|_| Cause::BadCompression)?;
    Ok(records)
}
