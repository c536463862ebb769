//! This module checks the parser of the records of a cold file. It accepts only what the writer writes, and only in
//! the place for which that was written.

use ringlane_store::COLD_KEY_BYTES_MAX;
use ringlane_store::cold_record::{Parsed, Place, Record, checksum};

const PLACE: Place = Place { offset: 0, sequence: 1 };

pub fn check(data: &[u8]) {
    if let Parsed::Record(record) = Record::parse(data, PLACE) {
        let mut written = vec![0; record.bytes()];
        record.write(&vec![0; record.value_len], PLACE, &mut written);
        assert_eq!(written[..record.value_start()], data[..record.value_start()]);
    }
    check_round_trip(data);
}

/// A fuzzer seldom guesses a checksum, so the input is also made into a record, which is then cut and damaged.
fn check_round_trip(data: &[u8]) {
    let Some((&[physical, key_len, position, mask], rest)) = data.split_first_chunk() else {
        return;
    };
    let rest = &rest[..rest.len().min(COLD_KEY_BYTES_MAX)];
    let (key, value) = rest.split_at(rest.len() * usize::from(key_len) / 255);
    let record = Record { physical, key, value_len: value.len() };
    let mut bytes = vec![0; record.bytes()];
    let expected = record.write(value, PLACE, &mut bytes);
    assert_eq!(Record::parse(&bytes, Place { sequence: 2, ..PLACE }), Parsed::Damaged);

    let position = bytes.len() * usize::from(position) / 256;
    let when_cut =
        if position < record.value_start() { Parsed::Incomplete } else { Parsed::Record(record) };
    assert_eq!(Record::parse(&bytes[..position], PLACE), when_cut);

    bytes[position] ^= mask;
    let is_intact = Record::parse(&bytes, PLACE) == Parsed::Record(record)
        && checksum(PLACE.seed(key), &bytes[record.value_start()..]) == expected;
    assert_eq!(is_intact, mask == 0);
}
