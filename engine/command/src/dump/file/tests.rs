//! Tests the parts of the RDB format that only old servers or modules write, and invalid files. The tests of snapshots
//! cover the rest.

use std::io::{self, Read};

use ringlane_base::wire::{bytes_of, read_whole};

use super::*;
use crate::dump::read::{self, Restored};

const END: &[u8] = b"\xff\0\0\0\0\0\0\0\0";

/// A reader that returns one byte at a time. After the last, it fails with `WouldBlock`, like an idle socket.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        buffer[0] = *self.0.split_off_first().ok_or(io::ErrorKind::WouldBlock)?;
        Ok(1)
    }
}

fn items(source: impl Read) -> Result<Vec<String>, ReadError> {
    let (mut reader, mut items) = (Reader::new(source)?, Vec::new());
    while let Some(item) = reader.next_item()? {
        items.push(match item {
            Item::Entry(entry) => {
                assert!(entry.is_valid());
                assert_eq!(read_whole(&bytes_of(&entry)), Ok(entry));
                let (key, expiry) = (entry.key.escape_ascii(), entry.expiry.map(|at| at.0));
                format!("{} {key} {expiry:?} {:?}", entry.database, entry.eviction_bits)
            }
            Item::Library(source) => String::from_utf8_lossy(source).into(),
            Item::Unsupported { name, key, .. } => {
                format!("{name} {:?}", key.map(String::from_utf8_lossy))
            }
            Item::Classes(_) | Item::Clock(_) | Item::Regions(_) | Item::Aux { .. } => continue,
        });
    }
    Ok(items)
}

#[test]
fn early_versions_open() {
    let zipmap = b"\x09\x01\x01f\x01\x02v..\xff";
    let file = [
        &b"REDIS0002\xfe\x03\xfd\x02\0\0\0\x09\x01h"[..],
        zipmap,
        b"\x03\xc0\x07\x02\x01a\x031.5\x01b\xfe",
        b"\x0e\x01l\x01\x0d\x0d\0\0\0\x0a\0\0\0\x01\0\0\xf2\xff",
        b"\x0f\x01s\0\0\x05\0\x01\x01g\0\0\0\x01\x01c\0\0\0\0\0\0\0\0\0\xff",
    ];
    assert_eq!(
        items(Trickle(&file.concat())).unwrap(),
        ["3 h Some(2000) None", "3 7 None None", "3 l None None", "3 s None None"]
    );
    assert_eq!(
        read::body(9, zipmap, 2),
        Some(Restored::Hash(vec![(b"f".into(), b"v".into(), None)]))
    );
}

#[test]
fn modules_are_skipped_and_reported() {
    let module = b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x02\x02\x03....\x04........\x05\x01x\0";
    let file = [
        &b"REDIS0014\xf7"[..],
        module,
        b"\xf4\x01\x02\x03\xfc\x09\0\0\0\0\0\0\0\x07\x01j",
        module,
        b"\xf9\xff\xf3\x01name\x02\x05\0\0\x01k\x01v\xf6\x01l\x03LUA\x01\x01d\x04code",
        END,
    ];
    assert_eq!(
        items(Trickle(&file.concat())).unwrap(),
        [
            "ReJSON-RL None",
            "ReJSON-RL Some(\"j\")",
            "key metadata None",
            "0 k None Some(11)",
            "#!LUA name=l\ncode"
        ]
    );
    let file = [b"VALKEY080\xf3\x03job\x01\x01\x02\xf8\x80\x01\0\0\0\0\x01k\x01v", END].concat();
    assert_eq!(items(&file[..]).unwrap(), ["0 k None Some(0)"]);
}

#[test]
fn an_array_is_skipped_with_its_expiry() {
    let array = b"\x1c\x01a\x04\x01\x09\0\0\x01x\x01\x01........\x02\x02........\x09\x03\x01y";
    let file = [&b"REDIS0014\xfc\x09\0\0\0\0\0\0\0"[..], array, b"\0\x01k\x01v", END].concat();
    assert_eq!(items(Trickle(&file)).unwrap(), ["array Some(\"a\")", "0 k None None"]);
}

#[test]
fn the_checksum_tells_a_new_type_from_a_wrong_byte() {
    let mut file = [&b"REDIS0014\x63"[..], &vec![7; 300_000], b"\xff"].concat();
    file.extend(crate::dump::CRC.checksum(&file).to_le_bytes());
    let cause = |file: &[u8]| Reader::of_whole_file(file).unwrap().next_item().err().unwrap().cause;
    assert!(matches!(cause(&file), Cause::UnknownType(99)));
    assert!(matches!(cause(&file[..12]), Cause::Truncated));
    file[9] = 98;
    assert!(matches!(cause(&file), Cause::Checksum));
}

#[test]
fn empty_collections_are_recognised() {
    let ziplists = b"\x0e\x01k\x01\x0b\x0b\0\0\0\x0a\0\0\0\0\0\xff";
    for (item, is_empty) in [
        (&b"\x02\x01k\0"[..], true),
        (ziplists, true),
        (b"\x02\x01k\x01\0", false),
        (b"\0\x01k\0", false),
    ] {
        let file = [b"REDIS0009", item].concat();
        let mut reader = Reader::new(&file[..]).unwrap();
        let Some(Item::Entry(entry)) = reader.next_item().unwrap() else { panic!("{item:?}") };
        assert_eq!(entry.is_empty(), is_empty, "{item:?}");
    }
}

#[test]
fn errors_name_their_cause_and_offset() {
    for (file, expected) in [
        (&b"*1\r\n$4\r\nPING"[..], "the signature of an RDB file is missing at offset 0"),
        (b"REDIS0080", "RDB version 80 is not supported at offset 0"),
        (b"REDIS0014\xfe\0\x1d", "a value has the unknown type 29 at offset 11"),
        (b"REDIS0014\x1c\x01k\x01\0\0\x04", "an array is invalid at offset 9"),
        (b"VALKEY080\x17", "a value has the unknown type 23 at offset 9"),
        (b"REDIS0010\0\x80\x40\0\0\0", "the file ends too early at offset 9"),
        (b"REDIS0010\0\x80\x40\0\0\x01", "the length of a string is invalid at offset 9"),
        (b"REDIS0010\xfa\x07rl-meta\x01\x09", "the metadata of a key is invalid at offset 9"),
        (b"REDIS0010\xff12345678", "the checksum is wrong at offset 9"),
    ] {
        assert_eq!(items(file).unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_long_value_passes_and_what_follows_the_file_is_handed_back() {
    let mut file = [
        &b"REDIS0010\0\x01k\x80\x01\0\0\0"[..],
        &vec![7; 1 << 24],
        &b"\0\x01k\x01v".repeat(40_000),
        b"\xff",
    ]
    .concat();
    file.extend(crate::dump::CRC.checksum(&file).to_le_bytes());
    let log = [&file[..], b"commands"].concat();
    let mut reader = Reader::new(&log[..]).unwrap();
    while reader.next_item().unwrap().is_some() {}
    assert_eq!(reader.consumed(), file.len() as u64);
    let (ahead, rest) = reader.into_rest();
    assert_eq!([&ahead, rest].concat(), b"commands");
}
