use std::iter;

use fastrand::Rng;
use ringlane_base::wire::{Malformed, Reader, Wire};

use crate::blocks::{HISTORY_BYTES, MISSES_MAX};
use crate::context::DICTIONARY_MAGIC;
use crate::{Assembler, BLOCK_BYTES_MAX, Backlog, Compressor, Decompressor};

#[derive(Default)]
struct Link {
    backlog: Backlog,
    assembler: Assembler,
    compressor: Compressor,
    decompressor: Decompressor,
    cost: usize,
}

impl Link {
    /// Checks that a message arrives, and returns its parts.
    fn carry(&mut self, message: &[u8]) -> Vec<Vec<u8>> {
        self.backlog.push(message.to_vec());
        let mut parts = Vec::new();
        while self.backlog.bytes() > 0 {
            let mut part = Vec::new();
            self.cost += self.backlog.write_part(Some(&mut self.compressor), &mut part);
            let arrived = self.read(&part, message.len()).unwrap();
            assert_eq!(arrived.as_deref(), (self.backlog.bytes() == 0).then_some(message));
            parts.push(part);
        }
        parts
    }

    fn read(&mut self, part: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>, Malformed> {
        self.assembler.read_part(part, &mut self.decompressor, bytes_max)
    }
}

fn json(id: u64) -> Vec<u8> {
    let token = id.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let rest = r#""locale":"en-GB","roles":["reader","editor"],"cart":{"items":[],"currency":"EUR"},"verified":true"#;
    format!(r#"{{"user_id":{id},"token":"{token:x}",{rest}}}"#).into_bytes()
}

fn noise(length: usize) -> Vec<u8> {
    let mut random = Rng::with_seed(1);
    iter::repeat_with(|| random.u8(..)).take(length).collect()
}

#[test]
fn lone_small_messages_shrink_by_their_history() {
    let mut link = Link::default();
    let sent: usize = (0..100).map(|id| link.carry(&json(id))[0].len()).sum();
    assert!(2 * sent < (0..100).flat_map(json).count(), "{sent}");
}

#[test]
fn messages_around_the_size_of_a_block_arrive() {
    let (mut link, text) = (Link::default(), (0..300).flat_map(json).collect::<Vec<_>>());
    for length in [1, BLOCK_BYTES_MAX - 1, BLOCK_BYTES_MAX, BLOCK_BYTES_MAX + 1, text.len()] {
        assert_eq!(link.carry(&text[..length]).len(), length.div_ceil(BLOCK_BYTES_MAX));
    }
}

#[test]
fn incompressible_data_costs_little_and_compression_resumes_after_it() {
    let (mut link, data) = (Link::default(), noise(100 * BLOCK_BYTES_MAX));
    assert_eq!(link.carry(&data).concat().len(), data.len() + 100 * 5);
    assert!(link.cost < data.len() / 3, "{}", link.cost);
    assert!((0..MISSES_MAX).any(|_| link.carry(&[0; 1000])[0].len() < 100));
}

#[test]
fn a_history_may_look_like_a_dictionary() {
    let (mut link, data) =
        (Link::default(), [&DICTIONARY_MAGIC[..], &noise(HISTORY_BYTES - 4)].concat());
    link.carry(&data);
    assert!(link.carry(&data)[0].len() < 200);
}

#[test]
fn a_part_cannot_yield_more_or_less_than_it_says() {
    let mut part = Link::default().carry(&[7; 1000]).remove(0);
    for (length, bytes_max, error) in [
        (1000, 999, Malformed::TooLong),
        (BLOCK_BYTES_MAX as u16 + 1, usize::MAX, Malformed::TooLong),
        (999, usize::MAX, Malformed::Meaningless),
        (1001, usize::MAX, Malformed::Meaningless),
    ] {
        part[..2].copy_from_slice(&length.to_le_bytes());
        assert_eq!(Link::default().read(&part, bytes_max), Err(error));
    }
}

#[test]
fn stored_parts_stay_readable() {
    let messages = [json(1), json(2), json(3).repeat(200)];
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/seeds/codec/parts");
    let (bytes, mut link) = (std::fs::read(path).unwrap(), Link::default());
    let mut from = Reader::new(&bytes);
    let parts = iter::from_fn(|| <&[u8]>::read(&mut from).ok());
    assert!(parts.filter_map(|part| link.read(part, usize::MAX).unwrap()).eq(messages));
}
