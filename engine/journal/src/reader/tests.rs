use std::io::Cursor;

use ringlane_codec::Compressor;

use super::*;
use crate::compression::{RECORDS_BYTES_MAX, RECORDS_BYTES_MIN};
use crate::{FileId, compress_records};

const ID: FileId = FileId(0x0123_4567_89AB_CDEF);
const FIRST: u64 = FILE_HEADER_BYTES as u64;

/// Builds a file in which every frame was synced before the next one was written.
fn file(frames: &[&[u8]]) -> Vec<u8> {
    let mut bytes = FileHeader { id: ID, created_at: Now::default(), predecessor: None }.encode();
    for records in frames {
        let offset = bytes.len() as u64;
        bytes.extend(FrameHeader::new(&[records], offset, Now::default()).encode(ID, offset));
        bytes.extend(*records);
    }
    bytes
}

fn open(bytes: &[u8]) -> Result<FileReader<Cursor<&[u8]>>, Fault> {
    FileReader::new(Cursor::new(bytes), bytes.len() as u64)
}

#[test]
fn a_frame_may_be_larger_than_the_window() {
    let records: Vec<u8> = (0..3 * WINDOW_BYTES).map(|at| (at % 251) as u8).collect();
    let bytes = file(&[&records, b""]);
    let mut reader = open(&bytes).unwrap();
    for expected in [Some(records), Some(Vec::new()), None] {
        assert_eq!(reader.next_frame().unwrap(), expected);
    }
}

#[test]
fn the_proof_of_a_sync_is_found_across_the_edge_of_a_window() {
    for length in WINDOW_BYTES - 2 * FRAME_HEADER_BYTES - 2..WINDOW_BYTES - FRAME_HEADER_BYTES + 2 {
        let mut bytes = file(&[&vec![0; length], b""]);
        bytes[FILE_HEADER_BYTES] ^= 1;
        assert_eq!(open(&bytes).unwrap().verify().unwrap_err().offset, FIRST);
    }
}

#[test]
fn frames_inside_a_torn_value_prove_nothing() {
    let mut bytes = file(&[&file(&[b"one", b"two"])]);
    bytes.pop();
    assert_eq!(open(&bytes).unwrap().verify().unwrap().end, FIRST);
}

#[test]
fn a_length_is_checked_against_the_file_before_memory_is_taken() {
    for length in [1, 1 << 32, 1 << 60, u64::MAX] {
        let mut bytes = file(&[]);
        let frame = FrameHeader { length, ..FrameHeader::new(&[], 0, Now::default()) };
        bytes.extend(frame.encode(ID, FIRST));
        assert!(matches!(open(&bytes).unwrap().next_frame().unwrap_err().cause, Cause::Truncated));
    }
}

#[test]
fn an_unknown_flag_is_never_a_torn_tail() {
    let mut bytes = file(&[b""]);
    let frame = &mut bytes[FILE_HEADER_BYTES..];
    frame[40] = 4;
    let checksum = crc32fast::hash(&[&frame[..45], &FIRST.to_le_bytes()].concat());
    frame[45..].copy_from_slice(&checksum.to_le_bytes());
    assert!(matches!(open(&bytes).unwrap().verify().unwrap_err().cause, Cause::UnknownFlags(4)));
}

#[test]
fn a_stored_file_of_version_1_stays_readable() {
    let bytes = include_bytes!("../../../../fuzz/seeds/journal/complete");
    let summary = open(bytes).unwrap().verify().unwrap();
    let predecessor = crate::Predecessor { id: FileId(7), bytes: 900, is_same_process: true };
    assert_eq!((summary.header.id, summary.header.predecessor), (ID, Some(predecessor)));
    assert_eq!((summary.written_at.wall.0, summary.written_at.steady.0), (2_000, 20));
    assert_eq!(summary.sealed_at, Some(bytes.len() as u64));
}

fn compressed_file(content: &[u8]) -> Vec<u8> {
    [
        &file(&[])[..],
        &FrameHeader::compressed(content, 0, Now::default()).encode(ID, FIRST),
        content,
    ]
    .concat()
}

#[test]
fn only_records_within_the_limits_are_compressed() {
    let compressor = &mut Compressor::default();
    for length in [RECORDS_BYTES_MIN - 1, RECORDS_BYTES_MAX + 1] {
        assert_eq!(compress_records(&vec![7; length], compressor), None);
    }
    for records in [vec![7; RECORDS_BYTES_MIN], vec![7; RECORDS_BYTES_MAX]] {
        let bytes = compressed_file(&compress_records(&records, compressor).unwrap());
        assert_eq!(open(&bytes).unwrap().next_frame().unwrap(), Some(records));
    }
}

#[test]
fn a_compressed_frame_with_a_wrong_or_excessive_length_is_damage() {
    for (stated, real) in
        [(4999, 5000), (5001, 5000), (RECORDS_BYTES_MAX + 1, RECORDS_BYTES_MAX + 1)]
    {
        let mut content = (stated as u32).to_le_bytes().to_vec();
        assert!(Compressor::default().compress(&vec![7; real], &[], &mut content));
        let fault = open(&compressed_file(&content)).unwrap().next_frame().unwrap_err();
        assert!(matches!(fault, Fault { offset: FIRST, cause: Cause::BadCompression }));
    }
}
