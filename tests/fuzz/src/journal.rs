//! This check requires that verifying a file of the journal agrees with reading it, and that a changed byte is never
//! read. The input is used as a file and as the content of a plain and a compressed frame, so that checksums do not mask
//! other faults.

use std::hash::{DefaultHasher, Hasher};
use std::io::Cursor;

use ringlane_base::Now;
use ringlane_base::wire::{Reader, Wire, bytes_of, read_whole};
use ringlane_journal::{Cause, Fault, FileHeader, FileId, FileReader, FrameHeader, Record};

/// Panics if the reader contradicts itself or the writer.
pub fn check(data: &[u8]) {
    read(data);

    // A real file has a random ID that clients do not know. With a fixed ID, the input could forge a frame header.
    let mut hasher = DefaultHasher::new();
    hasher.write(data);
    let (id, now) = (FileId(hasher.finish()), Now::default());
    let mut file = FileHeader { id, created_at: now, predecessor: None }.encode();
    let start = file.len() as u64;
    read(&[&file[..], &FrameHeader::compressed(data, start, now).encode(id, start), data].concat());
    file.extend(FrameHeader::new(&[data], start, now).encode(id, start));
    file.extend(data);
    let end = file.len() as u64;
    file.extend(FrameHeader::seal(end, now).encode(id, end));
    assert_eq!(read(&file), Some(vec![data.to_vec(), Vec::new()]));

    let at = data.iter().map(|&byte| usize::from(byte)).sum::<usize>() % end as usize;
    assert_eq!(read(&file[..at]), (at as u64 >= start).then(Vec::new), "a cut is a torn tail");
    file[at] ^= 1;
    assert_eq!(read(&file), None, "a change of synced bytes is damage");
}

fn open(file: &[u8]) -> Result<FileReader<Cursor<&[u8]>>, Fault> {
    FileReader::new(Cursor::new(file), file.len() as u64)
}

/// Returns the frames before any torn tail, or `None` if the file is damaged.
fn read(file: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut reader, mut frames) = (open(file).ok()?, Vec::new());
    loop {
        match reader.next_frame() {
            Ok(Some(records)) => {
                check_records(&records);
                frames.push(records);
            }
            // Verification looks only at checksums.
            Err(Fault { cause: Cause::BadCompression, .. }) => return None,
            Ok(None) | Err(_) => break,
        }
    }
    match open(file).and_then(FileReader::verify) {
        Ok(summary) => {
            assert_eq!(summary.end, reader.offset());
            assert_eq!(summary.torn_tail.is_some(), summary.end < file.len() as u64);
            Some(frames)
        }
        Err(fault) => {
            assert_eq!(fault.offset, reader.offset());
            None
        }
    }
}

fn check_records(records: &[u8]) {
    let mut reader = Reader::new(records);
    while let Ok(record) = Record::read(&mut reader) {
        assert_eq!(read_whole::<Record<'_>>(&bytes_of(&record)).as_ref(), Ok(&record));
    }
}
