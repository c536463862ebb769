//! Reads and writes frames on a stream. Each frame starts with its length in four bytes.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Reads a frame of at most `bytes_max` bytes. It allocates as the bytes arrive, regardless of the announced length.
pub async fn read(from: &mut (impl AsyncRead + Unpin), bytes_max: usize) -> io::Result<Vec<u8>> {
    let length = from.read_u32_le().await?;
    if length as usize > bytes_max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame is too long"));
    }
    let mut bytes = Vec::new();
    let count = from.take(u64::from(length)).read_to_end(&mut bytes).await?;
    if count < length as usize { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes) }
}

/// Writes a frame that consists of these parts.
pub async fn write(to: &mut (impl AsyncWrite + Unpin), parts: [&[u8]; 2]) -> io::Result<()> {
    let mut bytes = Vec::new();
    append(&mut bytes, parts);
    send(to, &bytes).await
}

/// Appends a frame that consists of these parts.
pub fn append(bytes: &mut Vec<u8>, parts: [&[u8]; 2]) {
    let length = parts[0].len() + parts[1].len();
    bytes.reserve(4 + length);
    bytes.extend_from_slice(&(length as u32).to_le_bytes());
    for part in parts {
        bytes.extend_from_slice(part);
    }
}

/// Writes whole frames.
pub async fn send(to: &mut (impl AsyncWrite + Unpin), frames: &[u8]) -> io::Result<()> {
    to.write_all(frames).await?;
    to.flush().await
}
