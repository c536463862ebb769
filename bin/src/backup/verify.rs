//! This module checks an RDB file as `ringlane check` does, and measures it for the manifest in the same pass.

use std::fmt::Write;
use std::io::{self, Read};
use std::path::Path;

use ringlane_disk::load::{Verified, verify_rdb};
use sha2::{Digest, Sha256};

pub struct Contents {
    pub rdb: Verified,
    pub bytes: u64,
    /// In lower-case hexadecimal digits.
    pub sha256: String,
}

/// Reads the source to its end. `on_read` sees all bytes, and can end the reading. `path` is only for messages.
pub fn verify(
    path: &Path,
    source: impl Read,
    on_read: impl FnMut(&[u8]) -> io::Result<()>,
) -> Result<Contents, String> {
    let mut input = Measured { source, on_read, bytes: 0, hasher: Sha256::new() };
    let rdb = verify_rdb(path, &mut input)?;
    io::copy(&mut input, &mut io::sink())
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let mut sha256 = String::new();
    for byte in input.hasher.finalize() {
        write!(sha256, "{byte:02x}").expect("writing to a string");
    }
    Ok(Contents { rdb, bytes: input.bytes, sha256 })
}

struct Measured<R, F> {
    source: R,
    on_read: F,
    bytes: u64,
    hasher: Sha256,
}

impl<R: Read, F: FnMut(&[u8]) -> io::Result<()>> Read for Measured<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.source.read(buffer)?;
        self.bytes += length as u64;
        self.hasher.update(&buffer[..length]);
        (self.on_read)(&buffer[..length]).map(|()| length)
    }
}
